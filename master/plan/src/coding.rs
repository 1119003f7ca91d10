//! Decides whether a chunk is coded or turned back into replicas, and says why it waits (docs/develop/decisions/0104).

use std::fmt;
use std::time::Duration;

use gfs_proto::coding::{Code, Layout};
use gfs_proto::fault;
use gfs_proto::text::{count_of, show_rough_duration};

/// A chunk below this part of the chunk size is not worth twice as many pieces at the masters.
const SHORT_DIVISOR: u32 = 256;
/// Writes change the modification time of their file within this time.
const QUIET_MS: u64 = 2000;
/// A chunk that a write has turned back rests this many times `after`, up to the next limit.
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(600);

/// What is known of a chunk that is stored as replicas, and whose directory has a code.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicatedChunk {
    pub length: u32,
    /// `None` if the replicas take the space of their length.
    pub space: Option<ReplicaSpace>,
    pub goal: u32,
    /// The chunk has not been written for this long.
    pub idle: Duration,
    pub is_leased: bool,
    /// A grant or a copy on write is unfinished, or the final length is not recorded.
    pub is_changing: bool,
    pub lacks_replica: bool,
    pub turned_back_ago: Option<Duration>,
}

/// The space of each replica of a chunk that has holes, or shares bytes with other chunks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ReplicaSpace {
    /// The bytes outside its holes.
    pub data_bytes: u32,
    /// The part of them that no other chunk needs.
    pub own_bytes: u32,
}

impl ReplicaSpace {
    /// The space of a replica that shares none of its bytes.
    pub fn unshared(data_bytes: u32) -> Self {
        Self { data_bytes, own_bytes: data_bytes }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Ends a lease that its writer no longer uses.
    Revoke,
    Code(Code),
    /// Turns a chunk back, and gives it another code at once.
    Recode(Code),
    TurnBack,
}

/// Why a chunk is not stored as its directory says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wait {
    TooShort,
    Sparse,
    SharesBytes,
    NoSaving { code: Code, goal: u32 },
    SaferAsReplicas { code: Code, goal: u32 },
    Recent { left: Duration },
    Changing,
    NeedsRepair,
    TurnedBack { left: Duration },
    TooFewServers { code: Code, have: usize },
    FewerRacks { code: Code, survived: u32, wanted: u32 },
    OtherCode { has: Code },
    Shared,
    NoRoom { goal: u32 },
    DeletionsStopped,
    Counting,
    Failed(String),
    Queued,
    Running,
}

/// Whether `goal` replicas survive more lost servers than the shards of this code.
pub fn are_replicas_safer(code: Code, goal: u32) -> bool {
    goal > u32::from(code.parity()) + 1
}

/// Fails if a chunk stays replicated however cold it gets.
pub fn check_worth_coding(
    layout: Layout,
    space: Option<ReplicaSpace>,
    goal: u32,
    chunk_bytes: u32,
) -> Result<(), Wait> {
    let (code, length) = (layout.code(), layout.length());
    // Guard coded_less_safe: coding must not lower the number of servers that may fail.
    if are_replicas_safer(code, goal) {
        return Err(Wait::SaferAsReplicas { code, goal });
    }
    if length > 0 && fault::tunable_value("code_short_chunks", 0) != 0 {
        return Ok(());
    }
    if u32::from(code.shards()) >= goal * u32::from(code.data()) {
        return Err(Wait::NoSaving { code, goal });
    }
    let is_worth = |data_bytes: u32, freed: u32| {
        layout.stored_bytes_with_holes(data_bytes) < u64::from(freed) * u64::from(goal)
            && data_bytes >= chunk_bytes / SHORT_DIVISOR
    };
    let ReplicaSpace { data_bytes, own_bytes } = space.unwrap_or(ReplicaSpace::unshared(length));
    if !is_worth(length, length) {
        Err(Wait::TooShort)
    } else if !is_worth(data_bytes, data_bytes) {
        Err(Wait::Sparse)
    } else if !is_worth(data_bytes, own_bytes) {
        Err(Wait::SharesBytes)
    } else {
        Ok(())
    }
}

impl ReplicatedChunk {
    /// The next step towards shards, if there are servers for them.
    pub fn next_step(&self, code: Code, after: Duration, chunk_bytes: u32) -> Result<Step, Wait> {
        // This comes first, because the length is taken from the replicas.
        if self.lacks_replica {
            return Err(Wait::NeedsRepair);
        }
        check_worth_coding(Layout::new(code, self.length), self.space, self.goal, chunk_bytes)?;
        let quiet = Duration::from_millis(fault::tunable_value("coding_quiet_ms", QUIET_MS));
        let cold_after = if self.is_leased { after.saturating_add(quiet) } else { after };
        if self.idle < cold_after {
            return Err(Wait::Recent { left: cold_after.saturating_sub(self.idle) });
        }
        let rest = after.saturating_mul(REST_FACTOR).max(quiet).min(REST_MAX);
        match self.turned_back_ago {
            Some(ago) if ago < rest => Err(Wait::TurnedBack { left: rest.saturating_sub(ago) }),
            _ if self.is_leased => Ok(Step::Revoke),
            _ if self.is_changing => Err(Wait::Changing),
            _ => Ok(Step::Code(code)),
        }
    }
}

impl Wait {
    /// The name in JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Self::TooShort => "too_short",
            Self::Sparse => "sparse",
            Self::SharesBytes => "shares_bytes",
            Self::NoSaving { .. } => "no_saving",
            Self::SaferAsReplicas { .. } => "safer_as_replicas",
            Self::Recent { .. } => "recent",
            Self::Changing => "changing",
            Self::NeedsRepair => "needs_repair",
            Self::TurnedBack { .. } => "turned_back",
            Self::TooFewServers { .. } => "too_few_servers",
            Self::FewerRacks { .. } => "fewer_racks",
            Self::OtherCode { .. } => "other_code",
            Self::Shared => "shared",
            Self::NoRoom { .. } => "no_room",
            Self::DeletionsStopped => "deletions_stopped",
            Self::Counting => "counting",
            Self::Failed(_) => "failed",
            Self::Queued => "queued",
            Self::Running => "running",
        }
    }

    /// Whether the cluster can't do what a directory asks for, so that an operator should look.
    pub fn is_blocked(&self) -> bool {
        matches!(self, Self::TooFewServers { .. } | Self::FewerRacks { .. } | Self::NoRoom { .. })
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rounded_up =
            |left: &Duration| show_rough_duration(left.saturating_add(Duration::from_millis(999)));
        match self {
            Self::TooShort => f.write_str("Too short to gain from erasure coding."),
            Self::Sparse => f.write_str("It consists mostly of holes, so shards would save no space."),
            Self::SharesBytes => f.write_str(
                "Its replicas share their bytes with a snapshot or a copy, so shards would save no space.",
            ),
            Self::NoSaving { code, goal } => write!(f, "{code} takes no less space than replication={goal}."),
            Self::SaferAsReplicas { code, goal } => write!(
                f,
                "{goal} replicas survive more lost servers than {code}. Choose a code with more parity shards, or accept \
                 that with `gfs set -R DIRECTORY replication={}`.",
                code.parity() + 1
            ),
            Self::Recent { left } => write!(f, "Written recently. Coding begins in {}.", rounded_up(left)),
            Self::Changing => f.write_str("A write, a copy or a move has to finish first."),
            Self::NeedsRepair => f.write_str("A missing or damaged replica has to be repaired first."),
            Self::TurnedBack { left } => {
                write!(f, "Converted to replicas recently. Coding begins in {}.", rounded_up(left))
            }
            Self::TooFewServers { code, have } => write!(
                f,
                "{code} needs {} chunkservers, but only {have} can take a shard. Start, add or upgrade chunkservers, make \
                 room, or choose a code with fewer shards.",
                code.shards()
            ),
            Self::FewerRacks { code, survived, wanted } => write!(
                f,
                "{code} would survive the loss of {} instead of {wanted}. Add racks, or accept that with \
                 `gfs set DIRECTORY racks={survived}`.",
                count_of((*survived).into(), "rack")
            ),
            Self::OtherCode { has } => write!(
                f,
                "It stays coded as {has}, because a snapshot or a copy in another directory requires that code."
            ),
            Self::Shared => f.write_str(
                "Shared with a snapshot, a copy or an old version, so code=none does not convert it to replicas.",
            ),
            Self::NoRoom { goal } => write!(
                f,
                "Converting shards to replicas needs {} with free space. Start or add one, or free some space.",
                count_of((*goal).into(), "chunkserver")
            ),
            Self::DeletionsStopped => f.write_str("Deletions are stopped: `gfs cluster status` says why."),
            Self::Counting => f.write_str("The chunkservers are still reporting to the leader."),
            Self::Failed(error) => write!(f, "The last conversion failed, and will be retried: {error}."),
            Self::Queued => f.write_str(
                "Queued. Conversions use a tenth of the repair rate (`gfs cluster set --repair-rate`).",
            ),
            Self::Running => f.write_str("Being converted."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: u32 = 64 << 20;
    const HOUR: Duration = Duration::from_secs(3600);

    fn cold() -> ReplicatedChunk {
        ReplicatedChunk { length: CHUNK, goal: 3, idle: HOUR, ..ReplicatedChunk::default() }
    }
    fn with_space(data_bytes: u32, own_bytes: u32) -> ReplicatedChunk {
        ReplicatedChunk { space: Some(ReplicaSpace { data_bytes, own_bytes }), ..cold() }
    }

    fn step(chunk: ReplicatedChunk, code: &str, after: Duration) -> Result<Step, &'static str> {
        chunk.next_step(code.parse().unwrap(), after, CHUNK).map_err(|wait| wait.name())
    }

    #[test]
    fn only_cold_whole_and_long_chunks_are_coded() {
        let shortest = ReplicatedChunk { length: CHUNK / 256, ..cold() };
        assert_eq!(step(shortest, "4+2", HOUR), Ok(Step::Code("4+2".parse().unwrap())));
        for (chunk, reason) in [
            (ReplicatedChunk { length: CHUNK / 256 - 1, ..cold() }, "too_short"),
            (with_space(16 << 10, 16 << 10), "sparse"),
            (with_space(CHUNK / 8, CHUNK / 8), "sparse"),
            (with_space(CHUNK, 0), "shares_bytes"),
            (with_space(CHUNK, CHUNK / 2), "shares_bytes"),
            (ReplicatedChunk { goal: 1, ..cold() }, "no_saving"),
            (ReplicatedChunk { idle: HOUR / 2, ..cold() }, "recent"),
            (ReplicatedChunk { is_changing: true, ..cold() }, "changing"),
            (ReplicatedChunk { lacks_replica: true, ..cold() }, "needs_repair"),
            (ReplicatedChunk { turned_back_ago: Some(REST_MAX / 2), ..cold() }, "turned_back"),
        ] {
            assert_eq!(step(chunk, "4+2", HOUR), Err(reason));
        }
    }

    #[test]
    fn code_that_survives_less_than_replicas_waits() {
        assert_eq!(step(cold(), "2+1", HOUR), Err("safer_as_replicas"));
        assert!(step(ReplicatedChunk { goal: 2, ..cold() }, "2+1", HOUR).is_ok());
    }

    #[test]
    fn headers_count_against_the_saving() {
        let check =
            |length| check_worth_coding(Layout::new("2+2".parse().unwrap(), length), None, 3, 1 << 20);
        assert_eq!([check(64 << 10), check(128 << 10)], [Err(Wait::TooShort), Ok(())]);
    }

    #[test]
    fn lease_is_revoked_only_after_its_writes_end() {
        let leased =
            |seconds| ReplicatedChunk { is_leased: true, idle: Duration::from_secs(seconds), ..cold() };
        assert_eq!(step(leased(1), "4+2", Duration::ZERO), Err("recent"));
        assert_eq!(step(leased(2), "4+2", Duration::ZERO), Ok(Step::Revoke));
    }

    #[test]
    fn chunk_rests_after_it_was_turned_back() {
        let rests = |seconds, after| {
            let turned_back_ago = Some(Duration::from_secs(seconds));
            step(ReplicatedChunk { turned_back_ago, ..cold() }, "4+2", Duration::from_secs(after)).is_err()
        };
        assert!(rests(1, 0) && rests(29, 3) && rests(599, 99));
        assert!(!rests(2, 0) && !rests(30, 3) && !rests(600, 99));
    }
}
