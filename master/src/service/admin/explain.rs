//! `gfs explain`: puts into words what the repair knows about the chunks of a file.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_plan::coding::Wait;
use gfs_plan::health::{Health, ReplicaState};
use gfs_proto::coding::Layout;
use gfs_proto::id::{ChunkIndex, EntryId, ServerId};
use gfs_proto::text::{show_bytes, show_rough_duration};
use gfs_proto::{Result, pb};
use gfs_raft::ReadView;
use gfs_state::Chunk;
use gfs_state::lookup::read;

use super::diagnosis::DiagnosisService;
use super::fsck::state_to_message;
use crate::cluster::Obstacle;
use crate::leader::repair::explain::{ChunkExplanation, Intake, Problem, RepairStep};
use crate::service::audit::note_lookup_by_id;
use crate::service::chunk_tokens::read_chunk_page;

/// Maximum number of chunks in one answer.
const PAGE_CHUNKS: usize = 1024;

impl DiagnosisService {
    pub(super) async fn explain_page(&self, request: pb::ExplainRequest) -> Result<pb::Explanation> {
        self.context.require_leadership()?;
        let (file, first) = (EntryId::from_raw(request.file), ChunkIndex::from_raw(request.first));
        note_lookup_by_id("explain", file);
        let page = |view: &ReadView| read_chunk_page(view, file, first, PAGE_CHUNKS);
        let ((chunk_count, page), _) = self.context.read_state(None, page).await?;
        let (indexes, chunks): (Vec<ChunkIndex>, Vec<Chunk>) = page.into_iter().unzip();
        let repairer = &self.context.leader.duties().repairer;
        let mut explained = repairer.explain_chunks(&chunks)?;
        for chunk in &mut explained {
            // The leader keeps the last report of a forgotten server, even after its pieces were replaced.
            chunk.replicas.retain(|piece| piece.member || piece.state != ReplicaState::Missing);
        }
        let mut servers: BTreeSet<ServerId> =
            explained.iter().flat_map(|chunk| &chunk.replicas).map(|replica| replica.server).collect();
        if explained
            .iter()
            .any(|chunk| matches!(chunk.trouble, Some((_, RepairStep::NoServer | RepairStep::Busy))))
        {
            let all = read::servers(&self.context.view())?;
            servers.extend(all.iter().filter(|row| !row.is_forgotten()).map(|row| row.server));
        }
        let describe = |server: ServerId| {
            let known = self.context.soft.describe_server(server);
            let mut described = pb::ExplainedServer::default();
            (described.id, described.address, described.rack) = (known.server, known.address, known.rack);
            described.obstacle = describe_intake(repairer.intake_of(server)?);
            Ok(described)
        };
        let servers = servers.into_iter().map(describe).collect::<Result<_>>()?;
        let places: Vec<_> = indexes.iter().map(|index| (file, *index)).collect();
        let waits = self.context.leader.duties().coder.explain(&places)?;
        let chunks = indexes.into_iter().zip(&chunks).zip(explained);
        let mut reply = pb::Explanation::default();
        reply.chunks = chunks
            .map(|((index, chunk), explained)| {
                describe_chunk(index, chunk, explained, waits.get(&(file, index)))
            })
            .collect();
        (reply.chunk_count, reply.servers) = (chunk_count, servers);
        Ok(reply)
    }
}

fn describe_chunk(
    index: ChunkIndex,
    chunk: &Chunk,
    explained: ChunkExplanation,
    wait: Option<&Wait>,
) -> pb::ExplainedChunk {
    let mut described = pb::ExplainedChunk::default();
    (described.index, described.handle, described.goal) = (index.raw(), chunk.handle.raw(), chunk.goal);
    if let Some(coded) = chunk.coded() {
        described.code = coded.code.to_string();
        described.stored_bytes = Layout::new(coded.code, coded.length).stored_bytes();
        described.replicated_bytes = u64::from(coded.length) * u64::from(chunk.goal);
    }
    if let Some(wait) = wait {
        (described.coding, described.coding_text) = (wait.name().to_owned(), wait.to_string());
    }
    for known in explained.replicas {
        let mut replica = pb::ExplainedReplica::default();
        (replica.server, replica.state) = (known.server.raw(), state_to_message(known.state).into());
        replica.shard = known.shard.map(u32::from);
        described.replicas.push(replica);
    }
    if let Some((problem, step)) = explained.trouble {
        let piece = if chunk.coded().is_some() { "shard" } else { "replica" };
        let (repair, text) = describe_step(problem, &step, piece);
        let text = chunk.coded().and_then(|_| text_for_shards(problem, &step)).map_or(text, str::to_owned);
        (described.problem, described.repair, described.repair_text) =
            (problem_name(problem).into(), repair.into(), text);
    }
    described
}

fn problem_name(problem: Problem) -> &'static str {
    match problem {
        Problem::Unhealthy(Health::Lost) => "lost",
        Problem::Unhealthy(Health::Waiting) => "waiting",
        Problem::Unhealthy(Health::Away) => "away",
        Problem::Unhealthy(Health::BelowGoal | Health::Healthy) => "below_goal",
        Problem::Surplus => "surplus",
        Problem::Draining(_) => "draining",
        Problem::Misplaced(_) => "misplaced",
    }
}

/// The name of a step, and its sentence.
fn describe_step(problem: Problem, step: &RepairStep, piece: &str) -> (&'static str, String) {
    let (name, text) = match step {
        RepairStep::Running(copy) if !copy.also_from.is_empty() => {
            ("running", "Repair is rebuilding a shard from the others.")
        }
        RepairStep::Running(copy) if !copy.to.is_empty() => {
            let to: Vec<String> = copy.to.iter().map(ToString::to_string).collect();
            return ("running", format!("Repair is copying from {} to {}.", copy.from, to.join(" and ")));
        }
        RepairStep::Delayed(left) => {
            let left = show_rough_duration(*left + Duration::from_millis(999));
            return (
                "delayed",
                format!(
                    "Repair begins in {left}, unless the missing {piece} comes back first (`gfs cluster set --lost-after`)."
                ),
            );
        }
        RepairStep::Failed(error) => {
            return ("failed", format!("The last repair failed, and will be retried: {error}."));
        }
        RepairStep::Running(_) => ("running", "Repair is under way."),
        RepairStep::Counting => {
            ("counting", "Repair waits a few seconds, until the chunkservers have reported to the leader.")
        }
        RepairStep::Granting => ("granting", "Repair waits a moment: the chunk is getting a new primary."),
        RepairStep::NoSource if problem == Problem::Unhealthy(Health::Away) => (
            "no_source",
            "Repair has nothing to copy from. Start one of the chunkservers that are down, or move its disks to another.",
        ),
        RepairStep::NoSource if problem == Problem::Unhealthy(Health::Waiting) => (
            "decision",
            "Repair waits for an administrator to choose a replica: `gfs fsck` shows the command.",
        ),
        RepairStep::NoSource => (
            "no_source",
            "Repair has nothing to copy from. `gfs fsck` shows an administrator whether an older replica is left; if not, `gfs get --salvage` fetches what is intact.",
        ),
        RepairStep::DeletionsStopped => (
            "deletions_stopped",
            "The change waits until deletions resume: `gfs cluster status` says why they are stopped.",
        ),
        RepairStep::Maintenance => (
            "maintenance",
            "Repair waits for a chunkserver in maintenance: `gfs server list` shows for how long.",
        ),
        RepairStep::MoveDelayed { is_leased: true } => {
            ("delayed", "The move waits up to a minute, because a client may be writing.")
        }
        RepairStep::MoveDelayed { is_leased: false } => ("delayed", "The move begins within ten seconds."),
        RepairStep::NoServer if matches!(problem, Problem::Misplaced(_)) => {
            ("no_server", "The move waits, because no chunkserver of another rack can take a replica.")
        }
        RepairStep::NoServer => (
            "no_server",
            "Repair waits, because no chunkserver can take a replica. Start or add one, or make room.",
        ),
        RepairStep::Behind => ("behind", "Repair waits for chunks that have fewer replicas left."),
        RepairStep::Busy => (
            "busy",
            "Repair waits for other copies between the chunkservers (`gfs cluster set --repair-rate`).",
        ),
        RepairStep::Next => ("next", "Repair is about to begin."),
    };
    (name, text.to_owned())
}

/// The sentences that differ for a coded chunk.
fn text_for_shards(problem: Problem, step: &RepairStep) -> Option<&'static str> {
    match (problem, step) {
        (Problem::Unhealthy(Health::Lost), RepairStep::NoSource) => Some(
            "Repair has too few intact shards, and deletes none. Bring back any missing disks; otherwise `gfs get --salvage` fetches what can be read.",
        ),
        (Problem::Unhealthy(Health::Away), RepairStep::NoSource) => Some(
            "Repair has too few shards to rebuild the others, and deletes none. Bring back the missing chunkservers or their disks.",
        ),
        (Problem::Unhealthy(_) | Problem::Draining(_), RepairStep::NoServer) => Some(
            "Repair waits, because each shard needs a chunkserver of its own. Start or add one, or make room.",
        ),
        (Problem::Misplaced(_), RepairStep::NoServer) => {
            Some("The move waits for another chunkserver with room in a rack that has fewer shards.")
        }
        (_, RepairStep::Granting) => Some("Repair waits a moment: the chunk is getting a new version."),
        (_, RepairStep::Behind) => Some("Repair waits for chunks that are at greater risk."),
        _ => None,
    }
}

fn describe_intake(intake: Intake) -> String {
    match intake {
        Intake::Open => String::new(),
        Intake::Busy => "is busy with other copies".to_owned(),
        Intake::LastResort => "has only failing disks (see `gfs disk list`)".to_owned(),
        Intake::Closed(Obstacle::Unknown) => "has not responded since the leader started".to_owned(),
        Intake::Closed(Obstacle::Starting) => "has not reported its free space yet".to_owned(),
        Intake::Closed(Obstacle::Stopped) => "is not running".to_owned(),
        Intake::Closed(Obstacle::Silent(time)) => {
            format!("has not responded for {}", show_rough_duration(time))
        }
        Intake::Closed(Obstacle::Suspect) => "has just failed to answer the leader".to_owned(),
        Intake::Closed(Obstacle::Draining) => "is being drained".to_owned(),
        Intake::Closed(Obstacle::DisksDraining) => {
            "has only disks that are being drained (see `gfs disk list`)".to_owned()
        }
        Intake::Closed(Obstacle::NoDisk) => "has no disk that works".to_owned(),
        Intake::Closed(Obstacle::Unreachable) => {
            "can't be reached at the address that it advertises".to_owned()
        }
        Intake::Closed(Obstacle::Full { free_bytes, needed_bytes }) => {
            format!("is full: {} are free, {} are needed", show_bytes(free_bytes), show_bytes(needed_bytes))
        }
    }
}
