//! Sets erasure codes, waits for coded files, and finds their pieces.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_client::fs::{Changes, Coding, Gfs};
use gfs_proto::coding::Code;
use gfs_proto::pb::{ExplainedChunk, ReplicaState};

use crate::wait::{TIMEOUT, eventually};

/// Does what `gfs set DIRECTORY code=.. after=0s` does.
///
/// # Errors
/// The masters refuse, or don't answer.
pub async fn set_code(fs: &Gfs, directory: &str, code: Code) -> Result<()> {
    fs.change(directory, Changes::new().coding(Coding::new(code).after(Duration::ZERO))).await?;
    Ok(())
}

/// The first chunks of a file, as `gfs explain` shows them.
///
/// # Errors
/// The file is missing, or the masters don't answer.
pub async fn explain_chunks(fs: &Gfs, path: &str) -> Result<Vec<ExplainedChunk>> {
    Ok(fs.admin().explain(fs.open(path).await?.id(), 0).await?.chunks)
}

/// Whether a chunk has each shard whole on a server of its own, and no other piece on a live server.
pub fn is_fully_coded(chunk: &ExplainedChunk) -> bool {
    let Ok(code) = chunk.code.parse::<Code>() else { return false };
    let whole = || chunk.replicas.iter().filter(|piece| piece.state() == ReplicaState::Whole);
    let indexes: BTreeSet<u32> = whole().filter_map(|piece| piece.shard).collect();
    let servers: BTreeSet<u64> = whole().map(|piece| piece.server).collect();
    let present = chunk.replicas.iter().filter(|piece| piece.state() != ReplicaState::Away);
    [indexes.len(), servers.len(), present.count()] == [usize::from(code.shards()); 3]
}

/// Waits until all chunks of a file are coded, and their replicas are deleted.
///
/// # Errors
/// That doesn't happen in time. The error says why a chunk waits.
pub async fn wait_until_coded(fs: &Gfs, path: &str) -> Result<Vec<ExplainedChunk>> {
    eventually(&format!("{path} has only shards"), TIMEOUT, async || {
        let chunks = explain_chunks(fs, path).await?;
        ensure!(!chunks.is_empty() && chunks.iter().all(is_fully_coded), "{chunks:?}");
        Ok(chunks)
    })
    .await
}
