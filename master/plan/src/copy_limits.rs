//! The budget of each server for background work: the bytes per second, and how much may be under way at one time. Repair, drains,
//! coding and rebalancing share it, in this order. Sending and receiving are counted separately, because networks carry both at
//! once.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::pacing::RateLimiter;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;

/// Number of slots for copies in the whole cluster: at least this many, and `SLOTS_PER_SERVER` for each server.
const SLOTS_MAX: usize = 1024;
const SLOTS_PER_SERVER: usize = 32;
/// Maximum number of copies in the whole cluster. Each needs a grant, and clients must get grants, too.
const COPIES_MAX: usize = 3072;
/// Number of slots for the copies that one server sends, and for those that it receives. There are many, because copies
/// of small chunks mostly wait for syncs.
const SLOTS_PER_SERVER_MAX: usize = 256;
/// A copy of up to one block takes one slot: such replicas share their syncs. A larger one has a file of its own to sync.
const SMALL_COPY_SLOTS: usize = 2;
const LARGE_COPY_SLOTS: usize = 16;
/// The grants of replicas up to this size share their log entries.
pub const SMALL_COPY_BYTES: u64 = 1 << 20;
/// A replica of at least this size is copied before its grant, so that writers don't wait for the copy. For a smaller one, the
/// additional calls would take longer than the copy itself.
pub const PREFETCHED_BYTES_MIN: u32 = 2 * BLOCK_BYTES;
/// The window is the total size of the copies that one server may have under way; a single copy may be larger. It grows
/// while copies end within `QUICK`, and halves after a slower one. So copies don't crowd each other and the clients out of a
/// slow link or disk.
const WINDOW_FIRST: u64 = 8 << 20;
const WINDOW_MIN: u64 = 4 * BLOCK_BYTES as u64;
const WINDOW_MAX: u64 = 128 << 20;
const QUICK: Duration = Duration::from_secs(5);
/// A copy may begin this long before the bandwidth limit allows it. Repairs are planned only periodically, so
/// otherwise the server would be idle until the next planning run.
const AHEAD: Duration = Duration::from_millis(300);

/// Less urgent work stays away from a server for this long after more urgent work, whose next copy may be about to begin.
const RESERVED_FOR: Duration = Duration::from_millis(500);
/// After coding or rebalancing was overdue, it rests this many times as long, up to the limit. That leaves a slow server to clients.
const REST_FACTOR: u32 = 8;
pub const REST_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Direction {
    Out,
    In,
}

/// What a copy is for, the most urgent first. A server begins no copy while it works on a more urgent one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Priority {
    Repair,
    /// Also other moves that make a chunk safer.
    Drain,
    Coding,
    Rebalancing,
}

/// The bytes that one server sends or receives for a copy.
pub type Transfer = (ServerId, Direction, u64);

/// A planned copy: one server sends a replica to others.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PlannedCopy {
    pub from: ServerId,
    /// Further servers that send as much, because a shard is computed from several others.
    pub also_from: Vec<ServerId>,
    /// The servers that receive the replica. If there are none, the repair copies nothing and only removes a replica.
    pub to: Vec<ServerId>,
    pub bytes: u64,
}

pub fn slots_for(bytes: u64) -> usize {
    if bytes <= BLOCK_BYTES.into() {
        1
    } else if bytes <= SMALL_COPY_BYTES {
        SMALL_COPY_SLOTS
    } else {
        LARGE_COPY_SLOTS
    }
}

impl PlannedCopy {
    pub fn slots(&self) -> usize {
        slots_for(self.bytes)
    }

    fn bytes_by_server(&self) -> impl Iterator<Item = Transfer> {
        let sent = self.bytes.saturating_mul(self.to.len() as u64);
        let received = self.bytes.saturating_mul(1 + self.also_from.len() as u64);
        let senders = (!self.to.is_empty()).then_some(&self.from).into_iter().chain(&self.also_from);
        let out = senders.map(move |server| (*server, Direction::Out, sent));
        out.chain(self.to.iter().map(move |server| (*server, Direction::In, received)))
    }
}

#[derive(Debug, Default)]
pub struct CopyTraffic {
    lanes: BTreeMap<(ServerId, Direction, Priority), Lane>,
    windows: BTreeMap<(ServerId, Direction), u64>,
    slots: usize,
    copies: usize,
    servers: usize,
}

/// The copies of one priority that a server sends, or those that it receives.
#[derive(Debug, Default)]
struct Lane {
    /// Until when the last copy keeps less urgent ones away.
    reserved_until: Moment,
    bandwidth: RateLimiter,
    slots: usize,
    bytes: u64,
}

impl CopyTraffic {
    /// Copies may begin while there are free slots.
    pub fn free_slots(&self) -> usize {
        SLOTS_MAX
            .max(SLOTS_PER_SERVER * self.servers)
            .saturating_sub(self.slots)
            .min(COPIES_MAX.saturating_sub(self.copies))
    }

    pub fn set_server_count(&mut self, servers: usize) {
        self.servers = servers;
    }

    /// Whether a server may begin another copy in this direction.
    pub fn can_start_copy(
        &self,
        server: ServerId,
        direction: Direction,
        priority: Priority,
        now: Moment,
    ) -> bool {
        let window = self.windows.get(&(server, direction)).unwrap_or(&WINDOW_FIRST);
        let mut lanes =
            self.lanes.range((server, direction, Priority::Repair)..=(server, direction, priority));
        lanes.all(|((_, _, other), lane)| {
            let has_room = match *other == priority {
                true => lane.slots < SLOTS_PER_SERVER_MAX && lane.bytes < *window,
                false => lane.slots == 0 && lane.reserved_until <= now,
            };
            has_room && lane.bandwidth.backlog(now) < AHEAD
        })
    }

    /// Records the start of a copy: its servers count as busy for as long as its bytes take at `bytes_per_second`.
    pub fn start_copy(&mut self, copy: &PlannedCopy, priority: Priority, bytes_per_second: u64, now: Moment) {
        self.slots += copy.slots();
        self.copies += 1;
        self.start(copy.bytes_by_server(), Share { priority, slots: copy.slots() }, bytes_per_second, now);
    }

    pub fn finish_copy(&mut self, copy: &PlannedCopy, priority: Priority, ended: Ended) {
        self.slots = self.slots.saturating_sub(copy.slots());
        self.copies = self.copies.saturating_sub(1);
        self.finish(copy.bytes_by_server(), Share { priority, slots: copy.slots() }, ended);
    }

    pub(crate) fn start(
        &mut self,
        transfers: impl Iterator<Item = Transfer>,
        Share { priority, slots }: Share,
        bytes_per_second: u64,
        now: Moment,
    ) {
        for (server, direction, bytes) in transfers {
            let lane = self.lanes.entry((server, direction, priority)).or_default();
            lane.slots += slots;
            lane.bytes = lane.bytes.saturating_add(bytes);
            lane.bandwidth.reserve(bytes, bytes_per_second, now);
        }
    }

    pub(crate) fn finish(
        &mut self,
        transfers: impl Iterator<Item = Transfer>,
        Share { priority, slots }: Share,
        Ended { due, now, has_failed }: Ended,
    ) {
        for (server, direction, bytes) in transfers {
            let Some(lane) = self.lanes.get_mut(&(server, direction, priority)) else { continue };
            let window = self.windows.entry((server, direction)).or_insert(WINDOW_FIRST);
            if now > due {
                *window = (*window / 2).max(WINDOW_MIN);
                if priority >= Priority::Coding {
                    let rest = now.since(due).saturating_mul(REST_FACTOR).min(REST_MAX);
                    lane.bandwidth.pause_until(now.plus(rest));
                }
            } else if lane.bytes >= *window {
                // Only a full window shows that the server can take more.
                *window = window.saturating_add(bytes).min(WINDOW_MAX);
            }
            lane.slots = lane.slots.saturating_sub(slots);
            lane.bytes = lane.bytes.saturating_sub(bytes);
            // Repairs that keep failing must not keep all other work away.
            if !has_failed {
                lane.reserved_until = now.plus(RESERVED_FOR);
            }
        }
    }
}

/// What a copy takes of each of its servers, beside bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    pub(crate) priority: Priority,
    pub(crate) slots: usize,
}

/// How a copy has ended.
#[derive(Clone, Copy, Debug)]
pub struct Ended {
    /// When it should have ended at the latest.
    pub due: Moment,
    pub now: Moment,
    pub has_failed: bool,
}

impl Ended {
    pub fn of_copy(began: Moment, now: Moment, has_failed: bool) -> Self {
        Self { due: began.plus(QUICK), now, has_failed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn server(raw: u64) -> ServerId {
        ServerId::from_raw(raw)
    }
    fn copy(from: u64, to: &[u64], bytes: u64) -> PlannedCopy {
        PlannedCopy {
            from: server(from),
            also_from: Vec::new(),
            to: to.iter().copied().map(server).collect(),
            bytes,
        }
    }

    /// How many bytes server 2 receives in a minute, if each copy takes this long and the next copy is always
    /// waiting.
    fn received(bytes: u64, rate: u64, takes: Duration) -> u64 {
        let (mut traffic, mut sent) = (CopyTraffic::default(), 0);
        let mut running: Vec<(Moment, PlannedCopy)> = Vec::new();
        for step in 0..600 {
            let now = Moment::from_start(Duration::from_millis(100 * step));
            for (began, copy) in running.extract_if(.., |(began, _)| began.plus(takes) <= now) {
                traffic.finish_copy(&copy, Priority::Repair, Ended::of_copy(began, now, false));
            }
            // Each copy has another sender, so only the limits of the receiver matter.
            for from in 10.. {
                if !traffic.can_start_copy(server(2), Direction::In, Priority::Repair, now) {
                    break;
                }
                let next = copy(from, &[2], bytes);
                traffic.start_copy(&next, Priority::Repair, rate, now);
                sent += bytes;
                running.push((now, next));
            }
        }
        sent
    }

    #[test]
    fn server_receives_at_the_set_rate() {
        let rate = 50 * MIB;
        for bytes in [MIB, 8 * MIB, 64 * MIB] {
            let sent = received(bytes, rate, Duration::from_millis(50));
            let most = 60 * rate + bytes + rate / 2;
            assert!((60 * rate - bytes..=most).contains(&sent), "{bytes}: {sent} of {}", 60 * rate);
        }
    }

    #[test]
    fn slow_server_gets_few_copies_at_a_time() {
        // There is no limit on the rate, only on the bytes and the number of copies at one time.
        let copies = |bytes, seconds| received(bytes, u64::MAX, Duration::from_secs(seconds)) / bytes;
        assert_eq!(copies(64 * MIB, 10), 6);
        assert_eq!(copies(1 << 30, 10), 6);
        assert_eq!(copies(MIB, 10), 8 + 5);
        assert_eq!(copies(1, 10), 256 * 6);
    }

    #[test]
    fn quick_server_soon_gets_more_copies_at_a_time() {
        let copies = |bytes| received(bytes, u64::MAX, Duration::from_secs(1)) / bytes;
        assert_eq!(copies(64 * MIB), 1 + 59 * 2);
        assert!(copies(MIB) > 50 * 16);
    }

    #[test]
    fn bytes_sent_count_once_per_receiver() {
        let (mut traffic, now) = (CopyTraffic::default(), Moment::default());
        traffic.start_copy(&copy(1, &[2, 3], MIB), Priority::Repair, MIB, now);
        let second = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let free = |traffic: &CopyTraffic, direction| {
            [(1, Direction::Out), (2, Direction::In)]
                .map(|(raw, own)| traffic.can_start_copy(server(raw), own, Priority::Repair, direction))
        };
        assert_eq!(
            [free(&traffic, now), free(&traffic, second(1)), free(&traffic, second(2))],
            [[false, false], [false, true], [true, true]]
        );
        assert!(
            traffic.can_start_copy(server(1), Direction::In, Priority::Repair, now),
            "server 1 may receive while it sends"
        );
        traffic.finish_copy(&copy(1, &[2, 3], MIB), Priority::Repair, Ended::of_copy(now, second(2), false));
        assert!(
            traffic.lanes.values().all(|lane| lane.slots == 0 && lane.bytes == 0)
                && traffic.free_slots() == SLOTS_MAX
        );
    }

    #[test]
    fn receiver_of_a_computed_shard_pays_for_all_senders() {
        let computed = PlannedCopy { also_from: vec![server(2)], ..copy(1, &[3], MIB) };
        let charged = computed.bytes_by_server().map(|(server, _, bytes)| (server.raw(), bytes / MIB));
        assert_eq!(charged.collect::<Vec<_>>(), [(1, 1), (2, 1), (3, 2)]);
    }

    #[test]
    fn removing_a_replica_takes_up_no_bandwidth() {
        let mut traffic = CopyTraffic::default();
        traffic.start_copy(&copy(1, &[], MIB), Priority::Repair, 1, Moment::default());
        assert!(traffic.can_start_copy(server(1), Direction::Out, Priority::Repair, Moment::default()));
        assert_eq!(traffic.free_slots(), SLOTS_MAX - SMALL_COPY_SLOTS);
    }

    #[test]
    fn only_more_urgent_work_keeps_a_copy_waiting() {
        let all = [Priority::Repair, Priority::Drain, Priority::Coding, Priority::Rebalancing];
        let (large, began) = (copy(1, &[2], 64 * MIB), Moment::default());
        for (running, has_failed) in all.into_iter().flat_map(|running| [(running, false), (running, true)]) {
            let mut traffic = CopyTraffic::default();
            let open = |traffic: &CopyTraffic, now| {
                all.map(|it| traffic.can_start_copy(server(2), Direction::In, it, now))
            };
            traffic.start_copy(&large, running, u64::MAX, began);
            assert_eq!(open(&traffic, began), all.map(|it| it < running));
            traffic.finish_copy(&large, running, Ended::of_copy(began, began, has_failed));
            assert_eq!(open(&traffic, began), all.map(|it| it <= running || has_failed));
            assert_eq!(open(&traffic, began.plus(RESERVED_FOR)), [true; 4]);
        }
    }
}
