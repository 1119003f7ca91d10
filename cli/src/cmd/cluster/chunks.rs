//! `gfs chunks`

use anyhow::Result;
use gfs_client::fs::{Code, File, StoredChunk};
use gfs_client::{Chunk, Comparison, ReplicaSums, Server};

use crate::args::Chunks;
use crate::connection::session::Session;
use crate::exit::{self, PartialFailure};
use crate::files::patterns::{PathUse, expand_to_one_path};
use crate::output::json::json_structs;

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
        session.print(&ChunkJson::new(&chunk.chunk, chunk.code), || as_text(&chunk))?;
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
        session.print(&ComparisonJson::new(&compared), || comparison_as_text(&compared))?;
    }
    let all = chunks.len() as u64;
    match (corrupt, incomplete) {
        (0, 0) => Ok(()),
        (0, failed) => Err(PartialFailure { failed, all, given_up: false, code: exit::UNAVAILABLE }.into()),
        (failed, _) => Err(PartialFailure { failed, all, given_up: false, code: exit::CORRUPTION }.into()),
    }
}

json_structs! {
    struct ComparedReplicaJson<'a> from (replica: &'a ReplicaSums) {
        server: u64 = replica.server.id.raw(),
        address: &'a str = &replica.server.address,
        length: u32 = replica.length,
        sealed: bool = replica.sealed,
        error: Option<String> = replica.error.as_ref().map(ToString::to_string),
    }

    struct ComparisonJson<'a> from (compared: &'a Comparison) {
        index: u32 = compared.chunk.index.raw(),
        handle: u64 = compared.chunk.handle.raw(),
        version: u64 = compared.chunk.version.raw(),
        goal: u32 = compared.chunk.goal,
        verdict: &'a str = describe_comparison(compared),
        differing_blocks: Vec<u32> = compared.differing_blocks(),
        replicas: Vec<ComparedReplicaJson<'a>> =
            compared.replicas.iter().map(ComparedReplicaJson::new).collect(),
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

json_structs! {
    struct ReplicaJson<'a> from (server: &'a Server, chunk: &Chunk) {
        server: u64 = server.id.raw(),
        address: &'a str = &server.address,
        rack: &'a str = &server.rack,
        primary: bool = Some(server.id) == chunk.primary,
    }

    struct ChunkJson<'a> from (chunk: &'a Chunk, code: Option<Code>) {
        index: u32 = chunk.index.raw(),
        handle: u64 = chunk.handle.raw(),
        version: u64 = chunk.version.raw(),
        goal: u32 = chunk.goal,
        code: Option<String> = code.map(|code| code.to_string()),
        replicas: Vec<ReplicaJson<'a>> =
            chunk.replicas.iter().map(|server| ReplicaJson::new(server, chunk)).collect(),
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
