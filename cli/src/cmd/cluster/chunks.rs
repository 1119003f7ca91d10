//! `gfs chunks`

use anyhow::Result;
use gfs_client::fs::{File, StoredChunk};
use gfs_client::{Chunk, Comparison, ReplicaSums, Server};
use serde::Serialize;

use crate::args::Chunks;
use crate::connection::session::Session;
use crate::exit::{self, PartialFailure};
use crate::files::patterns::{PathUse, expand_to_one_path};

/// Maximum number of differing blocks that a line of text lists; JSON has all.
const BLOCKS_SHOWN: usize = 16;

pub(crate) async fn run(session: &Session, args: &Chunks) -> Result<()> {
    let path = &*expand_to_one_path(&session.fs, &args.path, PathUse::Look).await?;
    let admin = session.fs.admin();
    let file = session.fs.open(path).await?;
    if args.verify {
        return verify_replicas(session, &file, &admin.chunks(&file).await?).await;
    }
    for chunk in admin.stored_chunks(&file).await? {
        session.print(&as_json(&chunk), || as_text(&chunk))?;
    }
    Ok(())
}

async fn verify_replicas(session: &Session, file: &File, chunks: &[Chunk]) -> Result<()> {
    let mut corrupt = 0;
    let mut incomplete = 0;
    for chunk in chunks {
        let compared = session.fs.admin().compare_replicas(file, chunk.index).await?;
        corrupt += u64::from(compared.is_corrupt());
        incomplete += u64::from(!compared.is_complete());
        session.print(&comparison_as_json(&compared), || comparison_as_text(&compared))?;
    }
    let all = chunks.len() as u64;
    match (corrupt, incomplete) {
        (0, 0) => Ok(()),
        (0, failed) => Err(PartialFailure { failed, all, given_up: false, code: exit::UNAVAILABLE }.into()),
        (failed, _) => Err(PartialFailure { failed, all, given_up: false, code: exit::CORRUPTION }.into()),
    }
}

#[derive(Serialize)]
struct ComparedReplicaJson<'a> {
    server: u64,
    address: &'a str,
    length: u32,
    sealed: bool,
    error: Option<String>,
}

#[derive(Serialize)]
struct ComparisonJson<'a> {
    index: u32,
    handle: u64,
    version: u64,
    goal: u32,
    verdict: &'a str,
    differing_blocks: Vec<u32>,
    replicas: Vec<ComparedReplicaJson<'a>>,
}

fn comparison_as_json(compared: &Comparison) -> ComparisonJson<'_> {
    let replicas = compared.replicas.iter().map(|replica| ComparedReplicaJson {
        server: replica.server.id.raw(),
        address: &replica.server.address,
        length: replica.length,
        sealed: replica.sealed,
        error: replica.error.as_ref().map(ToString::to_string),
    });
    ComparisonJson {
        index: compared.chunk.index.raw(),
        handle: compared.chunk.handle.raw(),
        version: compared.chunk.version.raw(),
        goal: compared.chunk.goal,
        verdict: describe_comparison(compared),
        differing_blocks: compared.differing_blocks(),
        replicas: replicas.collect(),
    }
}

fn describe_comparison(compared: &Comparison) -> &'static str {
    match (compared.is_corrupt(), compared.is_complete()) {
        (true, _) => "corrupt",
        (false, false) => "incomplete",
        (false, true) => "alike",
    }
}

fn comparison_as_text(compared: &Comparison) -> String {
    let replica = |replica: &ReplicaSums| {
        let error = replica.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
        format!("{} {} bytes{error}", replica.server.id, replica.length)
    };
    let replicas: Vec<String> = compared.replicas.iter().map(replica).collect();
    let differing: Vec<String> =
        compared.differing_blocks().iter().take(BLOCKS_SHOWN).map(ToString::to_string).collect();
    let label = if differing.is_empty() { "" } else { "; blocks that differ: " };
    let blocks = differing.join(" ");
    let Chunk { index, handle, version, .. } = compared.chunk;
    format!(
        "{index} {handle} {version}  {}: {}{label}{blocks}",
        describe_comparison(compared),
        replicas.join(", ")
    )
}

#[derive(Serialize)]
struct ReplicaJson<'a> {
    server: u64,
    address: &'a str,
    rack: &'a str,
    primary: bool,
}

#[derive(Serialize)]
struct ChunkJson<'a> {
    index: u32,
    handle: u64,
    version: u64,
    goal: u32,
    code: Option<String>,
    replicas: Vec<ReplicaJson<'a>>,
}

fn as_json(StoredChunk { chunk, code, .. }: &StoredChunk) -> ChunkJson<'_> {
    let replicas = chunk.replicas.iter().map(|server| ReplicaJson {
        server: server.id.raw(),
        address: &server.address,
        rack: &server.rack,
        primary: Some(server.id) == chunk.primary,
    });
    ChunkJson {
        index: chunk.index.raw(),
        handle: chunk.handle.raw(),
        version: chunk.version.raw(),
        goal: chunk.goal,
        code: code.map(|code| code.to_string()),
        replicas: replicas.collect(),
    }
}

fn as_text(StoredChunk { chunk, code, .. }: &StoredChunk) -> String {
    let name = |server: &Server| {
        let star = if Some(server.id) == chunk.primary { "*" } else { "" };
        format!("{}@{}{star}", server.id, server.address)
    };
    let replicas: Vec<String> = chunk.replicas.iter().map(name).collect();
    let here = chunk.replicas.len();
    let goal = chunk.goal as usize;
    let remark = match code {
        Some(code) => format!("  (coded {code}, shards on {here} of {} servers)", code.shards()),
        None if here < goal => format!("  ({here} of {goal} replicas)"),
        None => String::new(),
    };
    format!("{} {} {}  {}{remark}", chunk.index, chunk.handle, chunk.version, replicas.join(" "))
}
