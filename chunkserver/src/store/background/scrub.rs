//! The scrubber of one disk: verifies all its replicas from the device, pass after pass, and so finds damage in rarely
//! read chunks (GFS §5.2). Its position is in the file `health`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use gfs_proto::id::ChunkHandle;
use gfs_proto::pb;
use gfs_proto::size::BLOCK_BYTES;
use gfs_proto::time::{UnixMs, to_millis};

use crate::store::ReplicaState;
use crate::store::disk::chunk_table::Slot;
use crate::store::disk::health::{HealthState, RunningPass};
use crate::store::disk::state::Disk;
use crate::store::formats::checksums;
use crate::store::formats::health::ScrubPosition;
use crate::store::replicas::read::ReadFrom;
use crate::store::replicas::verify::{PIECE_BLOCKS, verify_blocks};
use crate::store::types::error::Result;

/// The work of one step. Each chunk costs a block more than its bytes, for the seek.
const STEP_COST: u64 = (PIECE_BLOCKS * BLOCK_BYTES) as u64;
/// The lowest rates during a pass, in bytes per second.
const IDLE_RATE: u64 = 4 << 20;
const IN_USE_RATE: u64 = 1 << 20;
/// A disk counts as in use for this long after a client's call.
const IN_USE: Duration = Duration::from_secs(1);
/// The longest pause between two steps.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often the rest of a pass is measured again, because replicas come and go.
const MEASURE_PERIOD: Duration = Duration::from_secs(60);
/// Measuring walks all replicas, so a disk with many of them is measured less often.
const MEASURE_PERIOD_PER_REPLICA: Duration = Duration::from_millis(1);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubReport {
    /// Chunks that were read to their end.
    pub chunks: u64,
    pub bytes: u64,
    /// Blocks whose checksum does not match.
    pub corrupt: Vec<(ChunkHandle, u32)>,
}

impl ScrubReport {
    fn cost(&self) -> u64 {
        cost_of(self.bytes, self.chunks)
    }
}

fn cost_of(bytes: u64, chunks: u64) -> u64 {
    bytes + chunks * u64::from(BLOCK_BYTES)
}

/// Does one step. Returns the time from its start until the next one.
pub(crate) fn step(disk: &Disk, now: UnixMs, period: Duration) -> Result<Duration> {
    measure_if_due(disk, now);
    if is_resting(&disk.health.state.lock(), now, period) {
        return Ok(PAUSE_MAX.min(period / 10));
    }
    let mut report = ScrubReport::default();
    let has_ended = scrub(disk, STEP_COST, now, &mut report)?;
    if has_ended {
        return Ok(PAUSE_MAX.min(period / 10));
    }
    let mut state = disk.health.state.lock();
    if disk.health.is_in_use.swap(false, Ordering::Relaxed) {
        state.pass.in_use_until = now.plus(IN_USE);
    }
    let micros = report.cost().saturating_mul(1_000_000) / rate(&state, now, period);
    Ok(Duration::from_micros(micros).min(PAUSE_MAX))
}

/// Whether the next pass can still wait. A small disk is read in a short time, and then left alone for most of the period.
fn is_resting(HealthState { record, pass, .. }: &HealthState, now: UnixMs, period: Duration) -> bool {
    let ScrubPosition { handle, offset, began_at, last_ended_at, is_requested, .. } = record.scrub;
    let is_between_passes = last_ended_at.raw() > 0 && handle.raw() == 0 && offset == 0 && !is_requested;
    let takes = Duration::from_secs(pass.cost_of_all / IDLE_RATE).max(period / 10);
    is_between_passes && now.since(began_at).saturating_add(takes) < period / 5 * 4
}

/// In bytes of cost per second. A pass is to end after four fifths of the period, which leaves room for outages. If it
/// is late, it hurries, but not beyond what a pass within a tenth of the period would take.
fn rate(state: &HealthState, now: UnixMs, period: Duration) -> u64 {
    let HealthState { record, pass, .. } = state;
    let per_second = |cost: u64, time: Duration| {
        u64::try_from(u128::from(cost) * 1000 / time.as_millis().max(1)).unwrap_or(u64::MAX)
    };
    let planned = period / 5 * 4;
    let left = planned.saturating_sub(now.since(record.scrub.began_at)).max(period / 10);
    let needed = per_second(pass.cost_left, left).max(per_second(pass.cost_of_all, planned));
    let is_in_use = (Duration::from_millis(1)..=IN_USE).contains(&pass.in_use_until.since(now));
    match (is_in_use, record.scrub.is_requested) {
        (false, true) => u64::MAX,
        (true, false) => needed.max(IN_USE_RATE),
        (false, false) | (true, true) => needed.max(IDLE_RATE),
    }
}

/// Verifies replicas until the work in `report` reaches `cost`, which counts the bytes plus one block for each chunk.
/// Returns true if the pass over the disk has ended first.
pub(crate) fn scrub(disk: &Disk, cost: u64, now: UnixMs, report: &mut ScrubReport) -> Result<bool> {
    while report.cost() < cost {
        // Guard parity_never_scrubbed: the position survives restarts. Parity shards sort last, and no client reads them.
        let position = disk.health.state.lock().record.scrub;
        let next = disk
            .chunks
            .read()
            .range(position.handle..)
            .next()
            .map(|(handle, slot)| (handle, matches!(slot, Slot::Idle(_))));
        let Some((handle, was_idle)) = next else {
            end_pass(disk, position, now);
            return Ok(true);
        };
        let Some(chunk) = disk.chunk(handle) else { continue };
        let first = if chunk.handle == position.handle { checksums::block_of(position.offset) } else { 0 };
        let blocks = first..first + PIECE_BLOCKS;
        let bytes = verify_blocks(disk, &chunk, blocks.clone(), ReadFrom::Device)?;
        drop(chunk);
        if was_idle {
            disk.chunks.write().unload(handle);
        }
        let corrupt = disk.damaged.of(handle).corrupt;
        report.corrupt.extend(blocks.clone().filter(|at| corrupt.contains(*at)).map(|at| (handle, at)));
        metrics::counter!("gfs_scrubbed_bytes_total").increment(bytes.into());
        let has_more = bytes == PIECE_BLOCKS * BLOCK_BYTES;
        let (bytes, chunks) = (u64::from(bytes), u64::from(!has_more));
        (report.bytes, report.chunks) = (report.bytes + bytes, report.chunks + chunks);
        let HealthState { record, pass, .. } = &mut *disk.health.state.lock();
        // An operator may have started a new pass meanwhile.
        if record.scrub == position {
            record.scrub.handle = ChunkHandle::from_raw(handle.raw().wrapping_add(chunks));
            record.scrub.offset = if has_more { checksums::start_of(blocks.end) } else { 0 };
            record.scrub.verified_bytes = position.verified_bytes.saturating_add(bytes);
            pass.bytes_left = pass.bytes_left.saturating_sub(bytes);
            pass.cost_left = pass.cost_left.saturating_sub(cost_of(bytes, chunks));
        }
    }
    Ok(false)
}

fn end_pass(disk: &Disk, position: ScrubPosition, now: UnixMs) {
    let HealthState { record, pass, .. } = &mut *disk.health.state.lock();
    if record.scrub != position {
        return;
    }
    if position.is_requested {
        tracing::info!(disk = %disk.name(), bytes = position.verified_bytes, "requested scrub ended");
    }
    let last_began_at = position.began_at;
    record.scrub =
        ScrubPosition { began_at: now, last_began_at, last_ended_at: now, ..ScrubPosition::default() };
    *pass = RunningPass { measured_at: None, bytes_left: position.verified_bytes, ..*pass };
}

/// Begins a pass at full speed, unless such a pass is running.
pub(crate) fn request_pass(disk: &Disk, now: UnixMs) {
    let HealthState { record, pass, .. } = &mut *disk.health.state.lock();
    let ScrubPosition { last_began_at, last_ended_at, verified_bytes, is_requested, .. } = record.scrub;
    if !is_requested {
        let from_start = ScrubPosition { last_began_at, last_ended_at, ..ScrubPosition::default() };
        record.scrub = ScrubPosition { began_at: now, is_requested: true, ..from_start };
        *pass = RunningPass {
            measured_at: None,
            bytes_left: pass.bytes_left.saturating_add(verified_bytes),
            ..*pass
        };
    }
}

pub(crate) fn status(state: &HealthState, now: UnixMs, period: Duration) -> pb::ScrubStatus {
    let scrub = state.record.scrub;
    let since = if scrub.last_ended_at.raw() > 0 { scrub.last_ended_at } else { scrub.began_at };
    pb::ScrubStatus {
        period_ms: to_millis(period),
        last_began_at: scrub.last_began_at.raw(),
        last_ended_at: scrub.last_ended_at.raw(),
        began_at: scrub.began_at.raw(),
        verified_bytes: scrub.verified_bytes,
        total_bytes: scrub.verified_bytes.saturating_add(state.pass.bytes_left),
        requested: scrub.is_requested,
        overdue: since.raw() > 0 && now.since(since) > period,
    }
}

fn measure_if_due(disk: &Disk, now: UnixMs) {
    let replicas = u32::try_from(disk.chunks.read().len()).unwrap_or(u32::MAX);
    let period = MEASURE_PERIOD.max(MEASURE_PERIOD_PER_REPLICA * replicas);
    let position = {
        let HealthState { record, pass, .. } = &mut *disk.health.state.lock();
        // This is the disk's first pass, or the date was set back.
        if record.scrub.began_at.raw() == 0 || record.scrub.began_at > now {
            record.scrub.began_at = now;
        }
        if pass.measured_at.is_some_and(|at| at <= now && now.since(at) < period) {
            return;
        }
        record.scrub
    };
    let (mut bytes_left, mut cost_left, mut cost_of_all) = (0, 0, 0);
    for ReplicaState { handle, length, .. } in disk.replica_states() {
        cost_of_all += cost_of(length.into(), 1);
        if handle >= position.handle {
            let done = if handle == position.handle { position.offset } else { 0 };
            let left = u64::from(length.saturating_sub(done));
            (bytes_left, cost_left) = (bytes_left + left, cost_left + cost_of(left, 1));
        }
    }
    let HealthState { record, pass, .. } = &mut *disk.health.state.lock();
    if record.scrub == position {
        *pass = RunningPass { measured_at: Some(now), bytes_left, cost_left, cost_of_all, ..*pass };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// The day on which a pass over a disk of this size ends, if its server is down for the first days.
    fn last_day(bytes: u64, days_down: u32) -> u32 {
        let mut state = HealthState::default();
        (state.pass.cost_left, state.pass.cost_of_all) = (bytes, bytes);
        let is_done = |day: &u32| {
            let now = UnixMs::default().plus(DAY * *day);
            state.pass.in_use_until = now.plus(IN_USE);
            let verified = rate(&state, now, 30 * DAY) * DAY.as_secs();
            state.pass.cost_left = state.pass.cost_left.saturating_sub(verified);
            state.pass.cost_left == 0
        };
        (days_down..1000).find(is_done).unwrap() + 1
    }

    #[test]
    fn a_pass_ends_within_the_period_although_clients_never_pause() {
        for (terabytes, days_down) in [(20, 0), (100, 0), (20, 7), (20, 15)] {
            let day = last_day(terabytes * 1_000_000_000_000, days_down);
            assert!((23..=28).contains(&day), "{terabytes} TB, {days_down} days down: day {day}");
        }
    }

    #[test]
    fn a_small_disk_rests_for_most_of_the_period() {
        let first_day = |gigabytes: u64| {
            let (mut state, ended) = (HealthState::default(), UnixMs::from_raw(1));
            (state.record.scrub.last_ended_at, state.record.scrub.began_at) = (ended, ended);
            state.pass.cost_of_all = gigabytes << 30;
            (0..30).find(|day| !is_resting(&state, ended.plus(DAY * *day), 30 * DAY))
        };
        assert_eq!([1, 4000, 20_000].map(first_day), [Some(21), Some(13), Some(0)]);
    }

    #[test]
    fn a_requested_pass_yields_to_clients() {
        let (mut state, now) = (HealthState::default(), UnixMs::from_raw(1000));
        state.record.scrub.is_requested = true;
        state.pass.in_use_until = now.plus(IN_USE);
        assert_eq!(rate(&state, now, 30 * DAY), IDLE_RATE);
        assert_eq!(rate(&state, now.plus(IN_USE), 30 * DAY), u64::MAX);
    }
}
