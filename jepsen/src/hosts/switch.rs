//! Decides what happens to a packet between two hosts. Pure: packets and times are arguments.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::packet;

/// Maximum time that a packet waits for a host of limited bandwidth. Packets that would wait longer are
/// dropped, so that TCP adapts its rate.
const DEVICE_QUEUE_MAX: Duration = Duration::from_millis(100);
/// Maximum number of bytes that wait for one host. Further packets are dropped, as in a real switch.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// When a packet is due that its link holds back.
const HELD: Duration = Duration::MAX;

/// The fault of a link in one direction. The default is no fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkFault {
    /// All packets are dropped silently.
    pub(crate) cut: bool,
    /// All packets wait until the faults are removed, and then arrive in order.
    pub(crate) holds: bool,
    /// Delay of each packet.
    pub(crate) delay: Duration,
    /// Maximum extra delay of a packet. The delay is random, so packets overtake each other.
    pub(crate) jitter: Duration,
    /// Lost packets per thousand.
    pub(crate) lost: u32,
    /// Duplicated packets per thousand.
    pub(crate) doubled: u32,
    /// Packets per thousand with a flipped bit that TCP detects.
    pub(crate) corrupted: u32,
    /// Packets per thousand with a flipped bit that TCP does not detect.
    pub(crate) forged: u32,
    /// Bandwidth, if limited.
    pub(crate) bytes_per_second: Option<u32>,
}

/// Describes the first packet that links with the fault `holds` hold back. Earlier packets are delivered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldStart {
    /// Bytes that this packet contains.
    pub(crate) marker: &'static [u8],
    /// How many packets with the marker are still delivered before the hold begins.
    pub(crate) passing: u32,
}

/// What to do with an incoming packet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Deliver the packet to this host now.
    Deliver(usize),
    /// Nothing: the packet was queued or dropped.
    Keep,
}

/// All links and their queued packets. Hosts are identified by numbers.
#[derive(Debug)]
pub(super) struct Switch {
    faults: BTreeMap<(usize, usize), LinkFault>,
    /// The packet that a hold is waiting for; `None` if holds take effect at once.
    pub(super) hold_start: Option<HoldStart>,
    waiting: BinaryHeap<Reverse<Waiting>>,
    waiting_bytes: BTreeMap<usize, usize>,
    /// For each link of limited bandwidth, the time when it will have sent its last queued packet.
    free_at: BTreeMap<(usize, usize), Duration>,
    /// The network devices of hosts with limited bandwidth.
    devices: BTreeMap<usize, Device>,
    came: u64,
    dice: StdRng,
}

/// A network device of limited bandwidth, which all links of its host share.
#[derive(Debug)]
struct Device {
    bytes_per_second: u32,
    /// Time when the last packet that the host has sent will have left this device.
    sent_at: Duration,
    /// Time when the last packet on its way to the host will have passed this device.
    received_at: Duration,
}

/// Queues a packet behind earlier ones. Returns the time when the packet will have been sent, or `None` if
/// the queue is full.
fn queue(free_at: &mut Duration, bytes: usize, bytes_per_second: u32, now: Duration) -> Option<Duration> {
    let start = (*free_at).max(now);
    if start > now + DEVICE_QUEUE_MAX {
        return None;
    }
    *free_at = start + Duration::from_secs_f64(bytes as f64 / f64::from(bytes_per_second.max(1)));
    Some(*free_at)
}

/// A queued packet, ordered by due time, then by arrival.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiting {
    due: Duration,
    came: u64,
    to: usize,
    packet: Vec<u8>,
}

impl Switch {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            faults: BTreeMap::new(),
            hold_start: None,
            waiting: BinaryHeap::new(),
            waiting_bytes: BTreeMap::new(),
            free_at: BTreeMap::new(),
            devices: BTreeMap::new(),
            came: 0,
            dice: StdRng::seed_from_u64(seed),
        }
    }

    /// Sets the fault of the link from one host to another.
    pub(super) fn set(&mut self, from: usize, to: usize, fault: LinkFault) {
        self.free_at.remove(&(from, to));
        if fault == LinkFault::default() {
            self.faults.remove(&(from, to));
        } else {
            self.faults.insert((from, to), fault);
        }
    }

    /// Limits the total bandwidth of a host's links, in each direction.
    pub(super) fn limit(&mut self, host: usize, bytes_per_second: u32) {
        let device = Device { bytes_per_second, sent_at: Duration::ZERO, received_at: Duration::ZERO };
        self.devices.insert(host, device);
    }

    /// Removes all faults.
    pub(super) fn clear(&mut self) {
        self.faults.clear();
        self.hold_start = None;
        self.devices.clear();
        self.free_at.clear();
        let release = |Reverse(packet): Reverse<Waiting>| {
            Reverse(Waiting { due: if packet.due == HELD { Duration::ZERO } else { packet.due }, ..packet })
        };
        self.waiting = self.waiting.drain().map(release).collect();
    }

    /// Takes a packet that a host has sent.
    pub(super) fn take(&mut self, from: usize, to: usize, packet: &mut [u8], now: Duration) -> Fate {
        let Some(arrives_at) = self.pass_devices(from, to, packet.len(), now) else {
            return Fate::Keep;
        };
        let Some(fault) = self.faults.get(&(from, to)).copied() else {
            if arrives_at == now {
                return Fate::Deliver(to);
            }
            self.wait(arrives_at, Duration::ZERO, to, packet);
            return Fate::Keep;
        };
        if fault.cut || self.hits(fault.lost) {
            return Fate::Keep;
        }
        if fault.holds && self.has_hold_begun(packet) {
            self.wait(HELD, Duration::ZERO, to, packet);
            return Fate::Keep;
        }
        if self.hits(fault.corrupted) {
            packet::corrupt(packet, &mut self.dice);
        }
        if self.hits(fault.forged) {
            packet::forge(packet, &mut self.dice);
        }
        let mut due = arrives_at + fault.delay;
        if let Some(speed) = fault.bytes_per_second {
            let through = Duration::from_secs_f64(packet.len() as f64 / f64::from(speed.max(1)));
            let free_at = self.free_at.entry((from, to)).or_default();
            *free_at = (*free_at).max(arrives_at) + through;
            due = *free_at + fault.delay;
        }
        if self.hits(fault.doubled) {
            self.wait(due, fault.jitter, to, packet);
        }
        if due == now && fault.jitter.is_zero() {
            return Fate::Deliver(to);
        }
        self.wait(due, fault.jitter, to, packet);
        Fate::Keep
    }

    fn has_hold_begun(&mut self, packet: &[u8]) -> bool {
        if let Some(HoldStart { marker, passing }) = self.hold_start
            && packet.windows(marker.len()).any(|bytes| bytes == marker)
        {
            self.hold_start = passing.checked_sub(1).map(|passing| HoldStart { marker, passing });
        }
        self.hold_start.is_none()
    }

    /// Returns the time when a packet will have passed the devices of both hosts; `None` if it is dropped.
    fn pass_devices(&mut self, from: usize, to: usize, bytes: usize, now: Duration) -> Option<Duration> {
        let mut at = now;
        if let Some(Device { bytes_per_second, sent_at, .. }) = self.devices.get_mut(&from) {
            at = queue(sent_at, bytes, *bytes_per_second, at)?;
        }
        if let Some(Device { bytes_per_second, received_at, .. }) = self.devices.get_mut(&to) {
            at = queue(received_at, bytes, *bytes_per_second, at)?;
        }
        Some(at)
    }

    /// The next packet that is due.
    pub(super) fn due(&mut self, now: Duration) -> Option<(usize, Vec<u8>)> {
        self.waiting.peek().filter(|first| first.0.due <= now)?;
        let Reverse(first) = self.waiting.pop()?;
        if let Some(bytes) = self.waiting_bytes.get_mut(&first.to) {
            *bytes = bytes.saturating_sub(first.packet.len());
        }
        Some((first.to, first.packet))
    }

    /// When the next packet is due.
    pub(super) fn next_due(&self) -> Option<Duration> {
        self.waiting.peek().map(|first| first.0.due)
    }

    fn wait(&mut self, due: Duration, jitter: Duration, to: usize, packet: &[u8]) {
        let bytes = self.waiting_bytes.entry(to).or_default();
        if *bytes + packet.len() > WAITING_BYTES_MAX {
            return;
        }
        *bytes += packet.len();
        self.came += 1;
        let due = due + jitter.mul_f64(self.dice.random());
        self.waiting.push(Reverse(Waiting { due, came: self.came, to, packet: packet.to_vec() }));
    }

    fn hits(&mut self, of_a_thousand: u32) -> bool {
        of_a_thousand > 0 && self.dice.random_range(0..1000) < of_a_thousand
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Sends packets `0..count` from host 0 to host 1, one per millisecond; returns which arrive, and when.
    fn send(fault: LinkFault, count: u8) -> Vec<(u8, Duration)> {
        let mut switch = Switch::new(7);
        switch.set(0, 1, fault);
        let mut arrived = Vec::new();
        let mut now = Duration::ZERO;
        for number in 0..count {
            let mut packet = [number; 100];
            if switch.take(0, 1, &mut packet, now) == Fate::Deliver(1) {
                arrived.push((packet[0], now));
            }
            now += MS;
        }
        while let Some(due) = switch.next_due() {
            let (to, packet) = switch.due(due).unwrap();
            assert_eq!(to, 1);
            arrived.push((packet[0], due));
        }
        arrived
    }

    #[test]
    fn a_cut_drops_packets_in_one_direction() {
        assert_eq!(send(LinkFault::default(), 3), [(0, Duration::ZERO), (1, MS), (2, 2 * MS)]);
        assert_eq!(send(LinkFault { cut: true, ..LinkFault::default() }, 3), []);
        let mut switch = Switch::new(7);
        switch.set(0, 1, LinkFault { cut: true, ..LinkFault::default() });
        assert_eq!(switch.take(1, 0, &mut [1], Duration::ZERO), Fate::Deliver(0));
        switch.clear();
        assert_eq!(switch.take(0, 1, &mut [1], Duration::ZERO), Fate::Deliver(1));
    }

    #[test]
    fn held_packets_arrive_in_order_after_the_fault() {
        let mut switch = Switch::new(7);
        switch.set(0, 1, LinkFault { holds: true, ..LinkFault::default() });
        (0..3).for_each(|number| assert_eq!(switch.take(0, 1, &mut [number], MS), Fate::Keep));
        assert_eq!(switch.due(60_000 * MS), None);
        switch.clear();
        let arrived: Vec<_> = std::iter::from_fn(|| switch.due(MS)).map(|(_, packet)| packet[0]).collect();
        assert_eq!(arrived, [0, 1, 2]);
    }

    #[test]
    fn a_hold_can_begin_at_a_marked_packet() {
        let mut switch = Switch::new(7);
        switch.hold_start = Some(HoldStart { marker: &[9], passing: 1 });
        switch.set(0, 1, LinkFault { holds: true, ..LinkFault::default() });
        let is_held = [9, 0, 9, 0].map(|byte| switch.take(0, 1, &mut [0, byte], MS) == Fate::Keep);
        assert_eq!(is_held, [false, false, true, true]);
    }

    #[test]
    fn delay_keeps_the_order_and_jitter_does_not() {
        let delayed = send(LinkFault { delay: 20 * MS, ..LinkFault::default() }, 100);
        assert!(delayed.iter().enumerate().all(|(at, (number, _))| at == usize::from(*number)));
        assert_eq!(delayed[5].1, 25 * MS);
        let shaken = send(LinkFault { delay: 20 * MS, jitter: 20 * MS, ..LinkFault::default() }, 100);
        assert_eq!(shaken.len(), 100);
        assert!(!shaken.is_sorted_by_key(|(number, _)| *number));
        assert!(shaken.iter().all(|(number, at)| {
            let took = *at - u32::from(*number) * MS;
            (20 * MS..=40 * MS).contains(&took)
        }));
    }

    #[test]
    fn loss_and_duplication_match_their_rates() {
        let left = send(LinkFault { lost: 300, ..LinkFault::default() }, 200).len();
        assert!((100..180).contains(&left), "{left}");
        let with_doubles = send(LinkFault { doubled: 300, ..LinkFault::default() }, 200).len();
        assert!((220..300).contains(&with_doubles), "{with_doubles}");
    }

    #[test]
    fn a_slow_link_limits_bandwidth() {
        // Each packet has 100 bytes and takes 10 ms, and a new one is sent every millisecond.
        let slow = send(LinkFault { bytes_per_second: Some(10_000), ..LinkFault::default() }, 10);
        assert_eq!(slow.last(), Some(&(9, 100 * MS)));
    }

    #[test]
    fn links_of_a_limited_host_share_its_bandwidth() {
        let mut switch = Switch::new(7);
        switch.limit(1, 100_000);
        let mut packet = [0; 1000];
        // Each packet takes 10 ms, whichever host sends it, and the queue holds packets for 100 ms.
        let sent = (0..30).filter(|number| {
            switch.take(2 + number % 2, 1, &mut packet, Duration::ZERO);
            switch.waiting.len() == number + 1
        });
        assert_eq!(sent.count(), 11);
        assert_eq!(switch.take(2, 3, &mut packet, Duration::ZERO), Fate::Deliver(3));
        let arrived: Vec<Duration> =
            std::iter::from_fn(|| switch.next_due().inspect(|due| drop(switch.due(*due)))).collect();
        assert_eq!((arrived[0], arrived[10]), (10 * MS, 110 * MS));
        switch.clear();
        assert_eq!(switch.take(2, 1, &mut packet, Duration::ZERO), Fate::Deliver(1));
    }

    #[test]
    fn the_queue_of_a_host_is_bounded() {
        let mut switch = Switch::new(7);
        switch.set(0, 1, LinkFault { delay: 1000 * MS, ..LinkFault::default() });
        let mut packet = vec![0; 1 << 20];
        for _ in 0..20 {
            switch.take(0, 1, &mut packet, Duration::ZERO);
        }
        assert_eq!(std::iter::from_fn(|| switch.due(2000 * MS)).count(), 8);
        switch.take(0, 1, &mut packet, 2000 * MS);
        assert!(switch.next_due().is_some(), "delivered packets free the queue");
    }
}
