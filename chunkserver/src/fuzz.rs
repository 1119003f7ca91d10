//! Fuzz targets of this crate (`fuzz/src/lib.rs` says how they are run).

mod orders;

use std::time::Duration;

use bytes::Bytes;
use gfs_fuzz::{Dice, Target};
use gfs_proto::frame::{Frame, Head, Kind as FrameKind};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, Epoch, RequestId, Serial, ServerId, Term};
use gfs_proto::link::Peer;
use gfs_proto::pb::{self, MutationKind};
use gfs_proto::size::{CHUNK_BYTES_MIN, ChunkBytes};
use gfs_proto::time::Moment;
use prost::Message;

use crate::codec::fuzz as codec;
use crate::data;
use crate::replica::{
    ApplyTurn, ChangeNumber, ChunkPosition, ChunkValidation, CommitState, Decision, Fence, Grant,
    HeartbeatAnswer, OrderedMutation, Participation, Replica, ReplicaSummary, Request, Step, StoredRequest,
};
use crate::requests::grant;
use crate::store::{Content, fuzz as store};

/// Memory limit of the targets `disk` and `health`, which hold the undamaged disk images and a recovered disk.
const DISK_BYTES_HELD: usize = 48 << 20;

/// Memory limit of the target `segment`, which holds the segments of a log and the part that a replay reads
/// ahead.
const READ_AHEAD_BYTES_HELD: usize = 3 << 20;

/// Memory limit of the targets `orders` and `copies`, which hold a whole server with its log and files.
const SERVER_BYTES_HELD: usize = 16 << 20;

/// Memory limit of the target `shard_coding`, which holds a chunk and all its shards.
const SHARDS_BYTES_HELD: usize = 6 << 20;

/// All targets of this crate.
pub const TARGETS: &[Target] = &[
    Target::new("log_record", store::log_record),
    Target::new("segment", store::segment).holding(READ_AHEAD_BYTES_HELD),
    Target::new("disk", store::disk).holding(DISK_BYTES_HELD),
    Target::new("health", store::health).holding(DISK_BYTES_HELD),
    Target::new("requests", requests),
    Target::new("replica", replica),
    Target::new("orders", orders::orders).holding(SERVER_BYTES_HELD),
    Target::new("copies", orders::copies).holding(SERVER_BYTES_HELD),
    Target::new("shard_header", codec::shard_header),
    Target::new("shard_coding", codec::shard_coding).holding(SHARDS_BYTES_HELD),
];

/// The server under test.
const US: ServerId = ServerId::from_raw(1);
const CHUNK: ChunkHandle = ChunkHandle::from_raw(7);

/// Parses gRPC messages and the metadata of frames: each is refused, or converted without loss.
pub fn requests(data: &[u8]) {
    let mut dice = Dice::new(data);
    let kinds = [
        FrameKind::Push,
        FrameKind::Write,
        FrameKind::Append,
        FrameKind::Apply,
        FrameKind::Fetch,
        FrameKind::Read,
    ];
    let mut head = Head::new(kinds[dice.index(kinds.len())], 1);
    (head.offset, head.length, head.deadline_ms) =
        (dice.small_number(), dice.small_number(), dice.small_number());
    let bytes = Bytes::copy_from_slice(dice.rest());
    // Use the first chunk version: with any other, the server refuses a draft or its parts before it reads them.
    let of_draft = Head { kind: FrameKind::DraftPart, version: ChunkVersion::NONE.next(), ..head.clone() };
    for head in [head, of_draft] {
        data::fuzz_parse(&Frame { head, meta: bytes.clone(), crcs: Vec::new() });
    }
    if let Ok(request) = pb::StoreVersionRequest::decode(bytes.clone())
        && let Ok(grant) = grant::parse_grant(&request)
    {
        let members: Vec<u64> = request.members.iter().map(|member| member.server).collect();
        assert!(grant.members.iter().map(|member| member.server.raw()).eq(members));
        assert_eq!((grant.version.raw(), grant.primary.raw()), (request.version, request.primary));
        if let Ok(participation) = Replica::decide_participation(US, CHUNK, None, &grant) {
            assert!(participation != Participation::AlreadyStored && grant.primary().is_some());
        }
    }
    let contents = [
        pb::AdoptRequest::decode(bytes.clone()).ok().and_then(|request| request.content),
        pb::CollectReply::decode(bytes).ok().and_then(|reply| reply.content),
    ];
    for message in contents.into_iter().flatten() {
        let content = Content::from(message);
        assert_eq!(Content::from(pb::Content::from(&content)), content);
    }
}

/// Sends a replica arbitrary orders of leaders, primaries and clients, and checks that it stays consistent.
pub fn replica(data: &[u8]) {
    let mut dice = Dice::new(data);
    let mut bench = Bench {
        replica: Replica::from_disk(
            US,
            CHUNK,
            held(&mut dice),
            CommitState::committed_if(dice.coin()),
            ChunkValidation::default(),
        ),
        fence: Fence::new(Epoch::from_raw(1)),
        now: 0,
    };
    while !dice.is_empty() {
        bench.now += dice.below(256);
        match dice.below(4) {
            0 => bench.leader(&mut dice),
            1 => bench.client(&mut dice),
            2 => bench.member(&mut dice),
            _ => bench.reader(&mut dice),
        }
        bench.check();
    }
}

struct Bench {
    replica: Replica,
    fence: Fence,
    now: u64,
}

/// A random version, mostly near the replica's.
fn version(dice: &mut Dice<'_>, near: ChunkVersion) -> ChunkVersion {
    match dice.below(8) {
        0 => ChunkVersion::from_raw(dice.number()),
        1 => ChunkVersion::from_raw(near.raw().wrapping_add(1)),
        2 => ChunkVersion::from_raw(near.raw().wrapping_sub(1)),
        _ => near,
    }
}
fn server(dice: &mut Dice<'_>) -> ServerId {
    ServerId::from_raw(dice.below(4))
}
fn held(dice: &mut Dice<'_>) -> ReplicaSummary {
    let version = ChunkVersion::from_raw(1 + dice.below(4));
    let end = ChunkPosition {
        serial: Serial::from_raw(dice.below(8)),
        length: dice.small_number() % (CHUNK_BYTES_MIN + 1),
        sealed: dice.coin(),
    };
    ReplicaSummary { version, adopted: version, end, partial: dice.below(8) == 0, restored: false }
}

impl Bench {
    fn moment(&self) -> Moment {
        Moment::from_start(Duration::from_millis(self.now))
    }

    fn leader(&mut self, dice: &mut Dice<'_>) {
        let here = self.replica.summary();
        let asked = version(dice, here.version);
        match dice.below(7) {
            0 => self.store(dice, asked),
            1 => drop(self.replica.grant_to_reconcile(asked)),
            2 => {
                if let Ok(Step::Pending(())) = self.replica.adoption_status(asked) {
                    let end = ChunkPosition { serial: Serial::default(), ..held(dice).end };
                    self.replica.on_adopted(
                        ReplicaSummary { adopted: asked, end, partial: false, ..here },
                        dice.coin(),
                    );
                }
            }
            3 => drop(self.replica.mark_reconciled(asked)),
            4 => drop(self.replica.activate(asked)),
            5 => drop(self.replica.exclude(asked, self.moment())),
            _ => {
                let answer = HeartbeatAnswer {
                    leader: dice.below(4) > 0,
                    term: Term::from_raw(dice.number()),
                    epoch: Epoch::from_raw(dice.below(3)),
                    sent: Moment::from_start(Duration::from_millis(dice.number())),
                    reported: ChangeNumber(dice.number()),
                    denied: (0..dice.below(3)).map(|_| ChunkHandle::from_raw(dice.below(9))).collect(),
                };
                self.fence.apply_heartbeat_answer(answer, self.moment());
            }
        }
    }

    fn store(&mut self, dice: &mut Dice<'_>, asked: ChunkVersion) {
        let before = self.replica.summary();
        let member = |server| Peer { server, address: String::new() };
        let members = (0..dice.below(4)).map(|_| member(server(dice))).collect();
        let grant = Grant {
            version: asked,
            members,
            base: (0..dice.below(4)).map(|_| server(dice)).collect(),
            primary: server(dice),
            writer: dice.coin(),
            keeps_readers: dice.coin(),
            fresh: dice.coin(),
            accepted: dice.coin(),
            chunk_bytes: ChunkBytes::try_from(CHUNK_BYTES_MIN).unwrap_or(ChunkBytes::DEFAULT),
        };
        let Ok(participation) = Replica::decide_participation(US, CHUNK, Some(before.version), &grant) else {
            return;
        };
        assert!(asked >= before.version, "a version goes back");
        let empty = ReplicaSummary { version: asked, ..ReplicaSummary::default() };
        let held = match participation {
            Participation::AlreadyStored => return,
            Participation::Fresh => ReplicaSummary { adopted: asked, ..empty },
            Participation::Base => ReplicaSummary { version: asked, ..before },
            Participation::Joiner => ReplicaSummary { partial: true, ..empty },
        };
        self.replica.on_version_stored(grant, participation, held, self.moment());
    }

    fn client(&mut self, dice: &mut Dice<'_>) {
        let asked = version(dice, self.replica.summary().version);
        let (kind, offset) = match dice.below(4) {
            0 => (MutationKind::Write, dice.small_number()),
            1 => (MutationKind::Sync, 0),
            _ => (MutationKind::Append, 0),
        };
        let id = RequestId { client: ClientId::from_raw(dice.below(3)), sequence: dice.below(16) };
        let recorded = StoredRequest {
            offset: (dice.below(8) == 0).then(|| dice.small_number()),
            given_up: dice.below(8) == 0,
            entry_count: dice.index(200_000),
        };
        let request = Request {
            id,
            kind,
            offset,
            length: 1 + dice.small_number() % 100_000,
            only_extends: dice.below(8) == 0,
        };
        match self.replica.decide_request(asked, request, recorded) {
            Ok(Decision::Ordered(order) | Decision::Seal(order)) => {
                assert!(
                    u64::from(order.offset) + u64::from(order.length) <= u64::from(CHUNK_BYTES_MIN),
                    "an order past the end of the chunk"
                );
                self.replica.record_ordered(&order);
            }
            Ok(Decision::Known(_) | Decision::Sealed(_)) | Err(_) => {}
        }
        let _answered = self.replica.request_outcome(asked, id, recorded);
    }

    fn member(&mut self, dice: &mut Dice<'_>) {
        let here = self.replica.summary();
        let asked = version(dice, here.version);
        let serial = match dice.below(4) {
            0 => Serial::from_raw(dice.number()),
            _ => Serial::from_raw(here.end.serial.raw() + dice.below(3)),
        };
        match dice.below(4) {
            0 => drop(self.replica.record_acknowledgement(asked, serial, server(dice))),
            1 => {
                let failed = crate::replica::FailedMember { server: server(dice), silent: dice.coin() };
                self.replica.record_member_failure(asked, failed);
                drop(self.replica.take_failure_error_once(asked));
            }
            2 => self.replica.mark_committed(asked, serial),
            _ => {
                if let Ok(ApplyTurn::Now) = self.replica.decide_when_to_apply(asked, serial) {
                    // Stay within the smallest chunk, because the store refuses longer writes.
                    let offset = dice.small_number() % CHUNK_BYTES_MIN;
                    let length = dice.small_number() % (CHUNK_BYTES_MIN - offset);
                    let kind = MutationKind::Write;
                    self.replica.record_applied(&OrderedMutation {
                        serial,
                        kind,
                        offset,
                        length,
                        request: None,
                    });
                }
            }
        }
    }

    fn reader(&mut self, dice: &mut Dice<'_>) {
        let asked = version(dice, self.replica.summary().version);
        let query = crate::replica::ReadQuery {
            version: asked,
            offset: dice.small_number(),
            length: dice.small_number(),
            asked: dice.coin(),
            max_age: Duration::from_secs(dice.small_number().into()),
        };
        if self.replica.decide_read(query, &self.fence, self.moment()).is_ok() {
            assert!(!self.replica.summary().partial);
        }
        let _committed = self.replica.committed_position(asked, &self.fence, self.moment());
    }

    /// Checks what must hold after every step.
    fn check(&self) {
        let end = self.replica.summary().end;
        if let Some(committed) = self.replica.progress().committed_position() {
            assert!(committed.serial <= end.serial && committed.length <= end.length);
        }
        if let Some(primary) = self.replica.primary() {
            assert!(primary.committed_serial() <= end.serial, "more is committed than was ordered");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_targets_accept_corpus_and_random_inputs() {
        TARGETS.iter().for_each(gfs_fuzz::check);
    }
}
