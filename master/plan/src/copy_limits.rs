//! Limits how much each server copies: the bytes per second, and the number of copies at one time. Sending
//! and receiving are counted separately, because networks carry both at once.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::Moment;

/// Number of slots for copies in the whole cluster: at least this many, and `SLOTS_PER_SERVER` for each server.
const SLOTS_MAX: usize = 256;
const SLOTS_PER_SERVER: usize = 8;
/// Maximum number of copies in the whole cluster. Each needs a grant, and clients must get grants, too.
const COPIES_MAX: usize = 3072;
/// Number of slots for the copies that one server sends, and for those that it receives. There are many, because copies
/// of small chunks mostly wait for syncs.
const SLOTS_PER_SERVER_MAX: usize = 64;
/// A copy of up to one block takes one slot: such replicas share their syncs. A larger one has a file of its own to
/// sync, and takes this many.
const LARGE_COPY_SLOTS: usize = 4;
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

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Direction {
    Out,
    In,
}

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
    if bytes <= BLOCK_BYTES.into() { 1 } else { LARGE_COPY_SLOTS }
}

impl PlannedCopy {
    pub fn slots(&self) -> usize {
        slots_for(self.bytes)
    }

    fn bytes_by_server(&self) -> impl Iterator<Item = (ServerId, Direction, u64)> {
        let sent = self.bytes.saturating_mul(self.to.len() as u64);
        let received = self.bytes.saturating_mul(1 + self.also_from.len() as u64);
        let senders = (!self.to.is_empty()).then_some(&self.from).into_iter().chain(&self.also_from);
        let out = senders.map(move |server| (*server, Direction::Out, sent));
        out.chain(self.to.iter().map(move |server| (*server, Direction::In, received)))
    }
}

#[derive(Debug, Default)]
pub struct CopyTraffic {
    lanes: BTreeMap<(ServerId, Direction), ServerTraffic>,
    /// They outlast the lanes, which end whenever their last copy does.
    windows: BTreeMap<(ServerId, Direction), u64>,
    slots: usize,
    copies: usize,
    servers: usize,
}

/// The copies that one server sends, or those that it receives.
#[derive(Debug, Default)]
struct ServerTraffic {
    /// When the bytes of all copies begun so far will have been transferred, at the allowed rate.
    busy_until: Moment,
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
    pub fn can_start_copy(&self, server: ServerId, direction: Direction, now: Moment) -> bool {
        self.lanes.get(&(server, direction)).is_none_or(|lane| {
            let window = self.windows.get(&(server, direction)).unwrap_or(&WINDOW_FIRST);
            let is_full = lane.slots >= SLOTS_PER_SERVER_MAX || lane.bytes >= *window;
            !is_full && lane.busy_until.since(now) < AHEAD
        })
    }

    /// Records the start of a copy: its servers count as busy for as long as its bytes take at `bytes_per_second`.
    pub fn start_copy(&mut self, copy: &PlannedCopy, bytes_per_second: u64, now: Moment) {
        self.slots += copy.slots();
        self.copies += 1;
        for (server, direction, bytes) in copy.bytes_by_server() {
            let lane = self.lanes.entry((server, direction)).or_default();
            lane.slots += copy.slots();
            lane.bytes = lane.bytes.saturating_add(bytes);
            let micros = u128::from(bytes) * 1_000_000 / u128::from(bytes_per_second.max(1));
            let takes = Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX));
            lane.busy_until = lane.busy_until.max(now).plus(takes);
        }
    }

    pub fn finish_copy(&mut self, copy: &PlannedCopy, began: Moment, now: Moment) {
        self.slots = self.slots.saturating_sub(copy.slots());
        self.copies = self.copies.saturating_sub(1);
        for (server, direction, bytes) in copy.bytes_by_server() {
            let Some(lane) = self.lanes.get_mut(&(server, direction)) else { continue };
            let window = self.windows.entry((server, direction)).or_insert(WINDOW_FIRST);
            if now.since(began) > QUICK {
                *window = (*window / 2).max(WINDOW_MIN);
            } else if lane.bytes >= *window {
                // Only a full window shows that the server can take more.
                *window = window.saturating_add(bytes).min(WINDOW_MAX);
            }
            lane.slots = lane.slots.saturating_sub(copy.slots());
            lane.bytes = lane.bytes.saturating_sub(bytes);
            if lane.slots == 0 && lane.busy_until <= now {
                self.lanes.remove(&(server, direction));
            }
        }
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
                traffic.finish_copy(&copy, began, now);
            }
            // Each copy has another sender, so only the limits of the receiver matter.
            for from in 10.. {
                if !traffic.can_start_copy(server(2), Direction::In, now) {
                    break;
                }
                let next = copy(from, &[2], bytes);
                traffic.start_copy(&next, rate, now);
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
        assert_eq!(copies(1, 10), 64 * 6);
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
        traffic.start_copy(&copy(1, &[2, 3], MIB), MIB, now);
        let second = |seconds| Moment::from_start(Duration::from_secs(seconds));
        let free = |traffic: &CopyTraffic, direction| {
            [(1, Direction::Out), (2, Direction::In)]
                .map(|(raw, own)| traffic.can_start_copy(server(raw), own, direction))
        };
        assert_eq!(
            [free(&traffic, now), free(&traffic, second(1)), free(&traffic, second(2))],
            [[false, false], [false, true], [true, true]]
        );
        assert!(traffic.can_start_copy(server(1), Direction::In, now), "server 1 may receive while it sends");
        traffic.finish_copy(&copy(1, &[2, 3], MIB), now, second(2));
        assert!(traffic.lanes.is_empty() && traffic.free_slots() == SLOTS_MAX);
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
        traffic.start_copy(&copy(1, &[], MIB), 1, Moment::default());
        assert!(traffic.can_start_copy(server(1), Direction::Out, Moment::default()));
        assert_eq!(traffic.free_slots(), SLOTS_MAX - LARGE_COPY_SLOTS);
    }
}
