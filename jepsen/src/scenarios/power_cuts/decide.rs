//! Chunks that wait for an operator's decision after a power cut: the masters must list what each replica
//! holds, and a decision must restore the chunk with the chosen content on every replica
//! (docs/develop/decisions/0020).

use std::time::Instant;

use anyhow::{Result, bail};
use gfs_client::fs::{Admin, File, Gfs};
use gfs_client::{CheckedChunk, CheckedReplica, ChunkHealth, Error};
use gfs_proto::id::{ChunkHandle, ChunkIndex, ChunkVersion, ServerId};

use super::judge::{AGAIN, TIMEOUT, replica, with_retries};

/// What became of a chunk that could not be read.
pub(super) enum Decided {
    /// The chunk became readable without a decision.
    Healed,
    /// The chunk waited for a decision, which restored it with the content of one replica.
    By,
    /// A broken promise, as a sentence.
    Broken(String),
}

/// If an unreadable chunk waits for an operator's decision, accepts one of its replicas, then checks that the
/// chunk is restored.
pub(super) async fn decide(client: &Gfs, file: &File, path: &str, index: u32) -> Result<Decided> {
    let Some(chunk) = waiting(client, file, index).await? else { return Ok(Decided::Healed) };
    let name = format!("{path} #{index} c{} v{}", chunk.handle, chunk.version);
    let members = || chunk.replicas.iter().filter(|replica| replica.member);
    let silent = members().filter(|replica| replica.inspected.is_none()).count();
    if silent > 0 || members().count() == 0 {
        return Ok(Decided::Broken(format!(
            "silent: {name} waits for a decision, and {silent} replicas don't report what they hold"
        )));
    }
    let Some((server, length)) = members().filter_map(|replica| most(replica, &chunk)).max_by_key(|it| it.0)
    else {
        return Ok(Decided::Broken(format!(
            "stuck: {name} waits for a decision, and no replica can be chosen: {:?}",
            chunk.replicas
        )));
    };
    let server = ServerId::from_raw(server.2);
    let handle = ChunkHandle::from_raw(chunk.handle);
    let version = ChunkVersion::from_raw(chunk.version);
    let late = ChunkVersion::from_raw(chunk.version.wrapping_sub(1));
    if client.admin().accept_replica(handle, late, server, &[]).await.is_ok() {
        return Ok(Decided::Broken(format!(
            "blind: the masters accept a decision about {name} that names the outdated version {late}"
        )));
    }
    if let Err(error) = client.admin().accept_replica(handle, version, server, &[]).await {
        return Ok(Decided::Broken(format!(
            "stuck: {name} waits for a decision, but the masters reject the replica on {server}: {error}"
        )));
    }
    Ok(match check(&client.admin(), file, index, length).await {
        Ok(()) => Decided::By,
        Err(error) => Decided::Broken(format!(
            "not restored: {name}, though the replica on {server} was accepted: {error}"
        )),
    })
}

/// The chunk if it waits for a decision; `None` if it can be read.
async fn waiting(client: &Gfs, file: &File, index: u32) -> Result<Option<CheckedChunk>> {
    let until = Instant::now() + TIMEOUT;
    let start = u64::from(index) * u64::from(file.chunk_bytes().raw());
    loop {
        let page = client.admin().check_chunks(file.id(), index).await?;
        let known = page.unhealthy.into_iter().find(|chunk| chunk.index == index);
        if let Some(known) = known.filter(|chunk| page.counted && chunk.health() == ChunkHealth::Waiting) {
            return Ok(Some(client.admin().inspect_chunk(ChunkHandle::from_raw(known.handle)).await?));
        }
        if file.read_at(start, 1).await.is_ok() {
            return Ok(None);
        }
        if Instant::now() > until {
            bail!("chunk {index} can't be read, and does not wait for a decision");
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Returns how much acknowledged content a replica has, as a sort key, and the length of the replica.
fn most(replica: &CheckedReplica, chunk: &CheckedChunk) -> Option<((u64, u64, u64), u32)> {
    let here = replica.inspected.as_ref()?;
    let fits = here.present && here.partial && !here.corrupt && here.adopted >= chunk.confirmed;
    let server = replica.replica.as_ref()?.server;
    fits.then_some(((here.adopted, here.serial, server), here.length))
}

/// Checks that the chunk has all its replicas, and that they are equal and have the decided length.
async fn check(admin: &Admin, file: &File, index: u32, length: u32) -> gfs_client::Result<()> {
    with_retries(TIMEOUT, async || {
        let chunks = admin.chunks(file).await?;
        let chunk = chunks.iter().find(|chunk| chunk.index == ChunkIndex::from_raw(index));
        let chunk = chunk.ok_or_else(|| Error::unavailable("the chunk is gone"))?;
        if chunk.replicas.len() < chunk.goal as usize {
            let there = chunk.replicas.len();
            let goal = chunk.goal;
            return Err(Error::unavailable(format!("the chunk has {there} of {goal} replicas")));
        }
        let mut first = None;
        for server in &chunk.replicas {
            let bytes = replica(admin, file, chunk.index, server).await?;
            if bytes.len() != length as usize {
                return Err(Error::internal(format!(
                    "{} holds {} bytes, not {length}",
                    server.id,
                    bytes.len()
                )));
            }
            if *first.get_or_insert_with(|| bytes.clone()) != bytes {
                return Err(Error::internal(format!(
                    "{} holds other bytes than the first replica",
                    server.id
                )));
            }
        }
        Ok(())
    })
    .await
}
