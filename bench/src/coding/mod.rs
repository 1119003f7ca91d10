//! Measures erasure coding, on clusters that it starts itself.
//!
//! May use: `baselines`, `large_objects`, `machine`, `rivals`, `s3`, `table`, `timing`.

mod coded_files;
mod encoder;
mod lost_drive;

use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::fs::Gfs;
use gfs_tests::{eventually, explain_chunks, is_fully_coded};

use crate::table::{Round, Table};
use crate::{Arguments, Workload};

/// Coding is paced, and begins only after a chunk's lease has ended.
const CODING_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) async fn run(arguments: &Arguments, table: &mut Table) -> Result<()> {
    if arguments.wants(Workload::Encoder) {
        encoder::run(arguments.rounds.max(1), table)?;
    }
    if arguments.wants(Workload::Coding) {
        Box::pin(coded_files::run(arguments, table)).await?;
    }
    if arguments.wants(Workload::LostDrive) {
        Box::pin(lost_drive::run(arguments, table)).await?;
    }
    Ok(())
}

fn beside(ours: f64, limit: f64) -> Round {
    Round { ours, limit, times_ms: None, cost: 0.0 }
}

async fn wait_until_replicas_are_deleted(fs: &Gfs, path: &str) -> Result<()> {
    eventually(&format!("{path} has only shards"), CODING_TIMEOUT, async || {
        let chunks = explain_chunks(fs, path).await?;
        ensure!(chunks.iter().all(is_fully_coded), "{chunks:?}");
        Ok(())
    })
    .await
}
