//! Decodes a coded chunk on the servers that are to have its replicas, or those of a copy (docs/develop/decisions/0099).

use std::collections::BTreeSet;

use futures::future::join_all;
use gfs_plan::placement::{Candidate, Urgency, pick_failing_servers, pick_servers};
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;
use gfs_proto::{Error, Result, pb};
use gfs_state::CodedForm;
use gfs_state::lookup::read;

use super::pieces::PieceOrders;
use crate::cluster::{Cluster, NewReplicas};

/// How many times servers are chosen. Each later round replaces the servers that have failed.
const ROUNDS_MAX: usize = 3;
/// The shards survived the loss of a server, so the replicas must, too, whatever `--min-replicas` says.
const REPLICAS_MIN: u32 = 2;

#[derive(Clone, Copy, Debug)]
pub(crate) enum DecodePurpose<'a> {
    /// A client waits, so fewer replicas than the goal will do.
    Write,
    /// The chunk stays coded unless it gets all its replicas.
    FullGoal,
    /// As for a write, but the servers make this copy instead of a replica of the chunk.
    Copy(&'a pb::CopyReplicaRequest),
}

/// Returns the servers that have the decoded content on their disks, at least one.
pub(crate) async fn decode_on_servers(
    orders: PieceOrders<'_>,
    coded: &CodedForm,
    purpose: DecodePurpose<'_>,
    avoid: &BTreeSet<ServerId>,
) -> Result<Vec<ServerId>> {
    let PieceOrders { context, reign, chunk } = orders;
    let handle = chunk.handle;
    let chunk_bytes = read::settings(&*context.log.view())?.chunk_bytes.raw();
    let for_write = chunk.goal.min(read::min_replicas(&*context.log.view())?.max(REPLICAS_MIN));
    let (least, copy) = match purpose {
        DecodePurpose::Write => (for_write, None),
        DecodePurpose::FullGoal => (chunk.goal, None),
        DecodePurpose::Copy(copy) => (for_write, Some(copy.clone())),
    };
    let length = copy.as_ref().and_then(|copy| copy.length).unwrap_or(coded.length);
    let request = pb::DecodeChunkRequest { copy, ..orders.decode_request(coded)? };
    // Without a writer, room for the replica itself is enough.
    let is_background = matches!(purpose, DecodePurpose::FullGoal);
    let chunk_bytes =
        if is_background { Candidate::chunk_bytes_for(length).min(chunk_bytes) } else { chunk_bytes };
    let wanted = NewReplicas { members: &chunk.members, goal: chunk.goal, chunk_bytes, salt: handle.raw() };
    let mut targets = Targets { wanted, least: least.max(1), tried: avoid.clone(), decoded: Vec::new() };
    for _ in 0..ROUNDS_MAX {
        let servers = context.soft.with(|cluster, _, now| targets.pick_next(cluster, now))?;
        let decoding =
            servers.iter().map(|server| context.servers.decode_chunk(reign, *server, request.clone()));
        let replies = join_all(decoding).await;
        let mut source_error = None;
        for (server, reply) in servers.into_iter().zip(replies) {
            match reply {
                Ok(reply) if reply.length == length => targets.decoded.push(server),
                Ok(reply) => {
                    tracing::debug!(%handle, %server, reply.length, "decoded chunk has a wrong length")
                }
                Err(Error::StaleTerm { .. }) => return Err(Error::NotLeader { leader: None }),
                Err(error) => {
                    tracing::debug!(%handle, %server, %error, "chunkserver failed to decode a chunk");
                    if !matches!(
                        error,
                        Error::Unavailable { .. }
                            | Error::WrongServer { .. }
                            | Error::DiskFull { .. }
                            | Error::MemberFailed { .. }
                            | Error::Busy { .. }
                    ) {
                        source_error = Some(error);
                    }
                }
            }
        }
        // Other servers would read the same shards.
        if let Some(error) = source_error.filter(|_| targets.decoded.is_empty()) {
            return Err(Error::unavailable(format!(
                "chunk {handle} can't be decoded from its erasure-coded shards now ({error}): see `gfs fsck`"
            )));
        }
    }
    targets.check_is_enough(targets.decoded.len())?;
    Ok(targets.decoded)
}

/// The servers that decode a chunk.
struct Targets<'a> {
    wanted: NewReplicas<'a>,
    least: u32,
    tried: BTreeSet<ServerId>,
    decoded: Vec<ServerId>,
}

impl Targets<'_> {
    /// Picks servers for the replicas that are still missing. Fails if they would be too few, before they do any work.
    fn pick_next(&mut self, cluster: &mut Cluster, now: Moment) -> Result<Vec<ServerId>> {
        let missing = (self.wanted.goal as usize).saturating_sub(self.decoded.len());
        let mut candidates = cluster.nearby_candidates(self.wanted, &self.tried, now);
        candidates.retain(|candidate| cluster.servers.knows_shards(candidate.server));
        let racks: Vec<&str> =
            self.decoded.iter().filter_map(|id| Some(cluster.server(*id)?.rack.as_str())).collect();
        let mut picked = pick_servers(&candidates, &racks, missing, Urgency::Now, self.wanted.salt);
        let lacking = (self.least as usize).saturating_sub(self.decoded.len() + picked.len());
        picked.extend(pick_failing_servers(&candidates, lacking, self.wanted.salt));
        self.check_is_enough(self.decoded.len() + picked.len())?;
        cluster.servers.count_placements(&picked);
        self.tried.extend(&picked);
        Ok(picked)
    }

    fn check_is_enough(&self, servers: usize) -> Result<()> {
        let alive = u32::try_from(servers).unwrap_or(u32::MAX);
        if alive >= self.least { Ok(()) } else { Err(Error::NotEnoughServers { wanted: self.least, alive }) }
    }
}
