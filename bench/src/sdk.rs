//! Measures the calls of `gfs_client::fs` beside those of older releases, which are the limit of each row.

#![allow(deprecated, reason = "this file measures the deprecated calls")]

use std::time::Instant;

use anyhow::{Result, ensure};
use bytes::Bytes;
use gfs_client::fs::Gfs;
use gfs_client::{Client, PutOptions};
use tokio::io::AsyncWriteExt;

use crate::table::Table;
use crate::timing::{Calls, closed_loop};
use crate::{Bench, baselines};

const PIECE_BYTES: usize = 1 << 20;
const SMALL_FILE_BYTES: usize = 12 << 10;
const RECORD_BYTES: usize = 4096;
/// Number of tasks that store files or append records at the same time.
const TASKS: usize = 16;

pub(crate) async fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    let client = bench.client().await?.client().clone();
    streams(bench, &client, table).await?;
    client.mkdir_all("/bench/sdk").await?;
    small_files(bench, &client, table).await?;
    records(bench, &client, table).await?;
    let [new, replaced] = prepare_new_and_replaced_files(bench).await?;
    bench.compare_in_turns(&replaced, &new, "a new file", table).await?;
    Ok(client.delete_tree("/bench/sdk").await?)
}

async fn streams(bench: &Bench, client: &Client, table: &mut Table) -> Result<()> {
    let fs = client.fs();
    client.mkdir_all("/bench/stream").await?;
    let old = write_older_stream(client, bench.stream_bytes).await?;
    let round = bench.throughput(old, write_stream(&fs, bench.stream_bytes)).await?;
    table.add("Gfs: write a stream with AsyncWrite".into(), "GB/s", "the older Writer", round);
    let old = read_older_stream(client, bench.stream_bytes).await?;
    let round = bench.throughput(old, read_stream(&fs, bench.stream_bytes)).await?;
    table.add("Gfs: read a stream".into(), "GB/s", "the older Reader", round);
    Ok(client.delete_tree("/bench/stream").await?)
}

async fn write_older_stream(client: &Client, bytes: u64) -> Result<f64> {
    let data = baselines::noise(PIECE_BYTES);
    let client = client.clone();
    let started = Instant::now();
    let write = tokio::spawn(async move {
        let mut writer = client.create("/bench/stream/old", 3).await?.writer(0);
        for _ in 0..bytes / PIECE_BYTES as u64 {
            writer.write(&data).await?;
        }
        writer.finish().await
    });
    ensure!(write.await?? == bytes, "the file's length differs from the bytes written");
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}

async fn read_older_stream(client: &Client, bytes: u64) -> Result<f64> {
    let client = client.clone();
    let started = Instant::now();
    let read = tokio::spawn(async move {
        let mut reader = client.open("/bench/stream/old").await?.reader(0).await?;
        let mut read = 0;
        while let Some(piece) = reader.next().await? {
            read += piece.len() as u64;
        }
        anyhow::Ok(read)
    });
    ensure!(read.await?? == bytes, "the file's length differs from the bytes read");
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}

async fn write_stream(fs: &Gfs, bytes: u64) -> Result<f64> {
    let data = baselines::noise(PIECE_BYTES);
    let fs = fs.clone();
    let started = Instant::now();
    // In a task, as the older calls are measured.
    let write = tokio::spawn(async move {
        let mut writer = fs.create("/bench/stream/new").replication(3).await?.writer(0);
        for _ in 0..bytes / PIECE_BYTES as u64 {
            writer.write_all(&data).await?;
        }
        writer.finish().await
    });
    ensure!(write.await?? == bytes, "the file's length differs from the bytes written");
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}

async fn read_stream(fs: &Gfs, bytes: u64) -> Result<f64> {
    let fs = fs.clone();
    let started = Instant::now();
    let read = tokio::spawn(async move {
        let mut reader = fs.open("/bench/stream/new").await?.reader(..);
        while reader.next().await?.is_some() {}
        anyhow::Ok(reader.position())
    });
    ensure!(read.await?? == bytes, "the file's length differs from the bytes read");
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}

async fn small_files(bench: &Bench, client: &Client, table: &mut Table) -> Result<()> {
    let content = Bytes::from(baselines::noise(SMALL_FILE_BYTES));
    // Replacing costs more than before, because the new file keeps the attributes of the old one.
    for (name, replaces) in
        [("Gfs: write new files of 12 KiB", false), ("Gfs: replace files of 12 KiB", true)]
    {
        let path = |calls: &str, task: usize, count| match replaces {
            true => format!("/bench/sdk/{calls}-{task}"),
            false => format!("/bench/sdk/{calls}-{task}-{count}"),
        };
        let old = closed_loop(TASKS, bench.duration, |task, count| {
            let (client, content, path) = (client.clone(), content.clone(), path("old", task, count));
            let options = PutOptions { replace: true, ..PutOptions::default() };
            async move { Ok(client.put(&content[..], &path, options, |_| {}).await.map(drop)?) }
        });
        let new = closed_loop(TASKS, bench.duration, |task, count| {
            let write = client.fs().write(path("new", task, count), &content);
            async move { Ok(write.await.map(drop)?) }
        });
        let round = bench.operations(old.await?.per_second, new).await?;
        table.add(format!("{name}, {TASKS} at once"), "ops/s", "Client::put", round);
    }
    Ok(())
}

/// The calls of one client that stores new files, and of one that replaces its file.
pub(crate) async fn prepare_new_and_replaced_files(bench: &Bench) -> Result<[Calls; 2]> {
    let prepare = async |what, name_of: fn(u64) -> u64| {
        let client = bench.client().await?;
        let directory = format!("/bench/sdk/{}", rand::random::<u64>());
        client.create_dir(&directory).parents().await?;
        let content = Bytes::from(baselines::noise(SMALL_FILE_BYTES));
        anyhow::Ok(Calls::new(what, 1, move |_, number| {
            let write = client.write(format!("{directory}/{}", name_of(number)), &content);
            async move { Ok(write.await.map(drop)?) }
        }))
    };
    Ok([
        prepare("Gfs: write a new file of 12 KiB", |number| number).await?,
        prepare("Gfs: replace a file of 12 KiB", |_| 0).await?,
    ])
}

async fn records(bench: &Bench, client: &Client, table: &mut Table) -> Result<()> {
    let record = Bytes::from(baselines::noise(RECORD_BYTES));
    let file = client.create("/bench/sdk/records", 3).await?;
    let log = client.fs().log("/bench/sdk/log").replication(3).await?;
    // The first record creates the chunk and its lease, which are not measured.
    file.append_record(b"first").await?;
    log.append("first").await?;
    let old = closed_loop(TASKS, bench.duration, |_, _| {
        let (file, record) = (file.clone(), record.clone());
        async move { Ok(file.append_record(&record).await.map(drop)?) }
    });
    let new = closed_loop(TASKS, bench.duration, |_, _| {
        let (log, record) = (log.clone(), record.clone());
        async move { Ok(log.append(record).await.map(drop)?) }
    });
    let round = bench.operations(old.await?.per_second, new).await?;
    table.add(format!("Gfs: append 4 KiB to a log, {TASKS} at once"), "ops/s", "File::append_record", round);
    Ok(())
}
