//! Measures appends of small records to one file and to many files. Each record is synced on three replicas.

use anyhow::Result;
use bytes::Bytes;

use crate::table::Table;
use crate::timing::Calls;
use crate::{Bench, baselines};

const RECORD_BYTES: usize = 4096;
const DIRECTORY: &str = "/bench/append";

/// Measures appends by `appenders` clients in parallel, to this many files.
pub(crate) async fn run(bench: &Bench, appenders: usize, files: usize, table: &mut Table) -> Result<()> {
    let bare = baselines::synced_log(&bench.directory, RECORD_BYTES, appenders, bench.duration / 2)?;
    let appends = prepare_appends(bench, appenders, files).await?;
    let round = bench.operations(bare, appends.repeat_for(bench.duration)).await?;
    table.add(appends.name, "ops/s", "3 logs at once, one fdatasync for all waiting", round);
    bench.client().await?.remove(DIRECTORY).recursive().await?;
    Ok(())
}

/// Creates the files, and returns the calls that append to them.
pub(crate) async fn prepare_appends(bench: &Bench, appenders: usize, file_count: usize) -> Result<Calls> {
    let client = bench.client().await?;
    client.create_dir(DIRECTORY).parents().await?;
    let mut files = Vec::new();
    for _ in 0..file_count {
        let file = client.create(format!("{DIRECTORY}/{}", rand::random::<u64>())).replication(3).await?;
        // The first record creates the chunk and its lease, which are not measured.
        file.append_padded(Bytes::from_static(b"first")).await?;
        files.push(file);
    }
    let record = Bytes::from(baselines::noise(RECORD_BYTES));
    let shape = if file_count == 1 { "one file".to_owned() } else { format!("{file_count} files") };
    Ok(Calls::new(&format!("append 4 KiB synced to {shape}"), appenders, move |appender, _| {
        let (file, record) = (files[appender % files.len()].clone(), record.clone());
        async move { Ok(file.append_padded(record).await.map(drop)?) }
    }))
}
