//! Measures writing large files to three replicas, and reading them.

use std::time::Instant;

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;

use crate::table::Table;
use crate::{Bench, Workload, baselines};

const PIECE_BYTES: usize = 1 << 20;

/// Writes files with this many streams in parallel, reads them, and removes them.
pub(crate) async fn write_and_read(
    bench: &Bench,
    streams: usize,
    table: &mut Table,
    is_wanted: impl Fn(Workload) -> bool,
) -> Result<()> {
    let each = bench.stream_bytes / streams as u64;
    let client = bench.client().await?;
    client.create_dir("/bench/stream").parents().await?;
    if is_wanted(Workload::Write) {
        let bare =
            bench.limit(async { baselines::three_files(&bench.directory, bench.stream_bytes) }).await?;
        let round = bench.throughput(bare, write(&client, streams, each)).await?;
        let name = format!("write, {streams} stream{}, synced at the end", plural(streams));
        table.add(name, "GB/s", "3 files at once, page cache, fdatasync", round);
    } else {
        write(&client, streams, each).await?;
    }
    if is_wanted(Workload::Read) {
        let bare =
            bench.limit(async { baselines::sendfile(&bench.directory, bench.stream_bytes, streams) }).await?;
        // Some machines evict clean pages although memory is free.
        read(&client, streams, each).await?;
        let round = bench.throughput(bare, read(&client, streams, each)).await?;
        let name = format!("read, {streams} stream{}, cached", plural(streams));
        table.add(name, "GB/s", "sendfile over loopback, unchecked", round);
    }
    client.remove("/bench/stream").recursive().await?;
    Ok(())
}

pub(crate) async fn write(client: &Gfs, streams: usize, each: u64) -> Result<f64> {
    let data = baselines::noise(PIECE_BYTES);
    let started = Instant::now();
    let writes = (0..streams).map(|stream| {
        let client = client.clone();
        let data = data.clone();
        tokio::spawn(async move {
            let mut writer = client.create(path(stream)).replication(3).await?.writer(0);
            for _ in 0..each / PIECE_BYTES as u64 {
                writer.write_slice(&data).await?;
            }
            ensure!(writer.finish().await? == each, "the file's length differs from the bytes written");
            Ok(())
        })
    });
    for write in futures::future::try_join_all(writes).await? {
        write?;
    }
    Ok(baselines::gigabytes(each * streams as u64, started.elapsed()))
}

pub(crate) async fn read(client: &Gfs, streams: usize, each: u64) -> Result<f64> {
    let started = Instant::now();
    let reads = (0..streams).map(|stream| {
        let client = client.clone();
        tokio::spawn(async move {
            let mut reader = client.open(path(stream)).await?.reader(..);
            let mut bytes = 0;
            while let Some(piece) = reader.next().await? {
                bytes += piece.len() as u64;
            }
            ensure!(bytes == each, "read {bytes} bytes of {each}");
            Ok(())
        })
    });
    for read in futures::future::try_join_all(reads).await? {
        read?;
    }
    Ok(baselines::gigabytes(each * streams as u64, started.elapsed()))
}

fn path(stream: usize) -> String {
    format!("/bench/stream/{stream}")
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
