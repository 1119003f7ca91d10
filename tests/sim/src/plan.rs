//! The parameters of one run, drawn from its seed.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use gfs_master::raft::ScaleThresholds;
use gfs_proto::coding::Code;
use gfs_proto::fault;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::hosts::{ROOT_GROUP, Role};
use crate::nemesis::Fault;

/// Largest error of a clock's rate, in parts per million. The clocks of two hosts then differ by less than a
/// tenth, which the fence allows for (guard *slow_clock*).
const RATE_PPM_MAX: i64 = 40_000;

/// Pause between two snapshots in most runs.
const SNAPSHOTS_PAUSE: Duration = Duration::from_millis(700);

/// Largest offset of the deliberately wrong clock.
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// Wall time at the start of a run: 2026.
const EPOCH_MS: u64 = 1_767_225_600_000;
/// The same in a secured cluster. Clients check certificates by the machine's clock, which starts at 1970 here, and a
/// certificate is valid from a day before it was signed.
const SECURED_EPOCH_MS: u64 = 12 * 3_600_000;

/// The path of the volumes that are made and removed during a run, one after the other.
const PASSING_PATH: &str = "/passing/volume";

/// The volumes of a run. The root group is group 0, then come the lasting volumes, then the passing ones.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volumes {
    /// Number of volumes that exist from the start of the clients to the end.
    pub(crate) lasting: usize,
    /// Number of masters of each of them.
    pub(crate) masters: usize,
    /// Maximum number of volumes that are made and removed while faults happen. Each has one master.
    pub(crate) passing: usize,
    pub(crate) is_secured: bool,
}

/// The kinds of runs beside the usual one.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Variant {
    /// Have two metadata volumes, and make and remove others. Odd seeds have a secured cluster.
    #[arg(long)]
    pub(crate) volumes: bool,
    /// Have only transient faults of disks, on all servers at once. Odd seeds have one replica.
    #[arg(long, conflicts_with = "volumes")]
    disk_errors: bool,
    /// Give all files this erasure code, such as 2+2, with after=0s. They have three replicas until then.
    #[arg(long)]
    pub(crate) code: Option<Code>,
}

impl Variant {
    pub(crate) fn flags(self) -> impl Iterator<Item = String> {
        let kind = self.volumes.then_some("--volumes").or(self.disk_errors.then_some("--disk-errors"));
        kind.map(str::to_owned).into_iter().chain(self.code.map(|code| format!("--code={code}")))
    }

    pub(crate) fn apply(self, plan: Plan) -> Plan {
        let chunkservers = plan.chunkservers.max(self.code.map_or(0, |code| code.shards().into()));
        let plan = Plan { code: self.code, chunkservers, ..plan };
        match self {
            Self { volumes: true, .. } => plan.with_volumes(),
            Self { disk_errors: true, .. } => plan.with_disk_errors(),
            Self { .. } => plan,
        }
    }
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// How long clients work while faults happen.
    pub(crate) time: Duration,
    pub(crate) masters: usize,
    /// A master whose wall clock may be off by up to a year: the others outvote it (decision 0023).
    pub(crate) liar: Option<String>,
    /// Whether masters and shadows have another address after each crash.
    pub(crate) moves: bool,
    pub(crate) shadows: usize,
    pub(crate) chunkservers: usize,
    pub(crate) scale: ScaleThresholds,
    /// Number of data directories of each chunkserver.
    pub(crate) disks: usize,
    pub(crate) chunk_bytes: u64,
    /// Number of replicas of a chunk.
    pub(crate) replication: u32,
    pub(crate) trash: Duration,
    /// How long the session of a silent client lives.
    pub(crate) session: Duration,
    /// Number of hosts on which the clients run.
    pub(crate) client_hosts: usize,
    /// Number of clients of each workload.
    pub(crate) clients: u64,
    /// A workload that runs beside those of every seed.
    pub(crate) extra_workload: Option<&'static str>,
    /// Pause of a client after each operation.
    pub(crate) think: Duration,
    /// Pause between two snapshots of the clients' files.
    pub(crate) snapshots: Duration,
    /// Kinds of faults that may happen.
    pub(crate) faults: BTreeSet<Fault>,
    /// Time from the start of the clients to the loss of the only server that still serves some chunks.
    /// `None` if this never happens.
    pub(crate) last_lost: Option<Duration>,
    /// Mean pause between two faults.
    pub(crate) pause: Duration,
    /// Shortest and longest latency of a message.
    pub(crate) latency: (Duration, Duration),
    /// The step of simulated time: messages arrive at the start of a host's next step.
    pub(crate) tick: Duration,
    /// Shortest and longest time that a disk takes for one batch of operations.
    pub(crate) disk: (Duration, Duration),
    pub(crate) heartbeat: Duration,
    pub(crate) election: (Duration, Duration),
    pub(crate) checkpoint_every: u64,
    pub(crate) log_keep: u64,
    /// Size and number of the segments of a chunkserver's log.
    pub(crate) segment_bytes: u32,
    pub(crate) segments: u32,
    pub(crate) buffer_bytes: u64,
    /// Mean pause until further fail points are armed; `None` if that never happens, as in builds without
    /// fail points.
    pub(crate) points: Option<Duration>,
    pub(crate) volumes: Option<Volumes>,
    pub(crate) code: Option<Code>,
}

fn millis(dice: &mut StdRng, range: std::ops::RangeInclusive<u64>) -> Duration {
    Duration::from_millis(dice.random_range(range))
}

/// Draws the length of a step. Most runs take long steps, because each step costs time even if nothing
/// happens, and the order of events matters more than the time between them.
///
/// This function and the next ones have their own random generators, so that none of these choices changes
/// the rest of the plan.
fn tick(seed: u64) -> Duration {
    let choices = [1, 2, 4, 4];
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x71C4);
    Duration::from_millis(choices.choose(dice).copied().unwrap_or(1))
}

/// In most seeds, sessions outlive the run. In the others, a client that is cut off for a while loses its
/// session.
fn session(seed: u64) -> Duration {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x5E55);
    if dice.random_bool(0.7) { gfs_master::SESSION_DEFAULT } else { millis(dice, 4_000..=20_000) }
}

/// Draws the pause between snapshots. After a snapshot every chunk needs a new grant, so leases are extended
/// only if the pauses are long.
fn snapshots(seed: u64) -> Duration {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x54A9);
    if dice.random_bool(0.6) { SNAPSHOTS_PAUSE } else { millis(dice, 5_000..=60_000) }
}

/// Draws the time from the start of the clients to the loss of the only server that still serves some chunks.
/// In a third of the longer runs, two servers reboot, and then the third server with the same chunks is lost
/// with its disks. This never happens together with bit rot, which may leave only one good copy.
fn last_lost(seed: u64, time: Duration, faults: &BTreeSet<Fault>) -> Option<Duration> {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x1057);
    let begins = millis(dice, 1_000..=5_000);
    let happens = dice.random_bool(1.0 / 3.0) && time >= LAST_LOST_TIME_MIN;
    (happens && !faults.contains(&Fault::BitRot)).then_some(begins)
}

/// Chooses a master with a wrong clock, in half of the seeds with at least three masters.
fn liar(seed: u64, masters: usize) -> Option<String> {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x11A6);
    (masters >= 3 && dice.random_bool(0.5)).then(|| format!("master-{}", dice.random_range(1..=masters)))
}

/// A second runtime has real threads, so only the fault runs try it.
fn scale(seed: u64) -> ScaleThresholds {
    let lowered = ScaleThresholds::as_if(gfs_jepsen::scale_of_seed(seed).unwrap_or_default());
    ScaleThresholds { second_runtime_above: ScaleThresholds::default().second_runtime_above, ..lowered }
}

/// Whether masters move, in a quarter of the seeds.
fn moves(seed: u64) -> bool {
    StdRng::seed_from_u64(seed ^ 0x30E5).random_bool(0.25)
}

/// Draws a workload whose connections break after a short while, or the one with older requests. Half of the seeds
/// have one, and half of the others have `ends`.
fn extra_workload(seed: u64) -> Option<&'static str> {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x4E74);
    ["retry", "retry-cells", "retry-names", "retry-files", "older-names"]
        .choose(dice)
        .copied()
        .filter(|_| dice.random_bool(0.5))
        .or_else(|| dice.random_bool(0.5).then_some("ends"))
}

/// Minimum length of a run that loses the only server that still serves some chunks.
const LAST_LOST_TIME_MIN: Duration = Duration::from_secs(15);

/// If the segments of a log are smaller than this, the log has at least three of them.
const SEGMENT_OF_TWO_BYTES_MIN: u32 = 128 << 10;
const SEGMENTS_SMALL_MIN: u32 = 3;

/// In half of the seeds the segments are much smaller than in production, so that a short run fills and
/// reuses a chunkserver's log.
fn segment_bytes(seed: u64, drawn_mib: u64) -> u32 {
    let dice = &mut StdRng::seed_from_u64(seed ^ 0x5E69);
    let bytes = if dice.random_bool(0.5) { 64 << dice.random_range(10..=12) } else { drawn_mib << 20 };
    u32::try_from(bytes).unwrap_or(1 << 20)
}

/// The number of segments of a log. With only two tiny segments, the log would accept no append, because
/// segments in use are never reused.
fn segments(seed: u64, drawn: u32) -> u32 {
    if segment_bytes(seed, 1) < SEGMENT_OF_TWO_BYTES_MIN { drawn.max(SEGMENTS_SMALL_MIN) } else { drawn }
}

/// Whether the cluster is secured, if the seed runs with volumes.
pub(crate) fn has_secured_cluster(seed: u64) -> bool {
    seed % 2 == 1
}

/// The command that runs a seed.
pub(crate) fn command(seed: u64, time: Duration, variant: Variant) -> String {
    let flags: String = variant.flags().flat_map(|flag| [" ".to_owned(), flag]).collect();
    let features = if fault::BUILT { " --features gfs-sim/faults" } else { "" };
    format!(
        "cargo run --release --bin gfs-sim{features} -- run --seed {seed} --time {}ms{flags} --keep",
        time.as_millis()
    )
}

impl Plan {
    /// Draws the parameters of a run from its seed.
    pub(crate) fn draw(seed: u64, time: Duration) -> Self {
        let mut dice = StdRng::seed_from_u64(seed ^ 0x51E0_0D1C_E5EE_D000);
        let dice = &mut dice;
        let pick = |dice: &mut StdRng, choices: &[u64]| choices.choose(dice).copied().unwrap_or(1);
        let heartbeat = millis(dice, 50..=150);
        let election_min = heartbeat * dice.random_range(3..=5);
        let checkpoint_every = pick(dice, &[50, 100, 300, 2_000]);
        let masters = usize::try_from(pick(dice, &[1, 3, 3, 3, 3, 5])).unwrap_or(3);
        let mut plan = Self {
            seed,
            time,
            masters,
            liar: liar(seed, masters),
            moves: moves(seed),
            shadows: usize::from(dice.random_range(0..4) == 0),
            chunkservers: dice.random_range(4..=6),
            scale: scale(seed),
            disks: dice.random_range(1..=2),
            chunk_bytes: pick(dice, &[1, 1, 1, 2]) << 20,
            replication: 3,
            trash: millis(dice, 5_000..=60_000),
            session: session(seed),
            client_hosts: dice.random_range(2..=3),
            clients: dice.random_range(2..=4),
            extra_workload: extra_workload(seed),
            think: millis(dice, 20..=200),
            snapshots: snapshots(seed),
            faults: Fault::ALL.into_iter().filter(|_| dice.random_bool(0.5)).collect(),
            last_lost: None,
            pause: millis(dice, 500..=4_000),
            latency: (millis(dice, 0..=1), millis(dice, 2..=20)),
            tick: tick(seed),
            disk: (Duration::from_micros(dice.random_range(50..=500)), millis(dice, 1..=10)),
            heartbeat,
            election: (election_min, election_min * 7 / 4),
            checkpoint_every,
            log_keep: checkpoint_every * dice.random_range(0..=3),
            segment_bytes: segment_bytes(seed, pick(dice, &[1, 2, 4])),
            segments: segments(seed, dice.random_range(2..=4)),
            buffer_bytes: pick(dice, &[4, 16, 128]) << 20,
            // Drawn last, so that the rest of the plan is the same in builds without fail points.
            points: (fault::BUILT && dice.random_bool(0.75)).then(|| millis(dice, 200..=2_000)),
            volumes: None,
            code: None,
        };
        plan.last_lost = last_lost(seed, time, &plan.faults);
        plan
    }

    /// The same plan with two lasting volumes and some passing ones.
    pub(crate) fn with_volumes(self) -> Self {
        let masters = if StdRng::seed_from_u64(self.seed ^ 0x7015).random_bool(0.25) { 1 } else { 3 };
        let is_secured = has_secured_cluster(self.seed);
        let volumes = Some(Volumes { lasting: 2, masters, passing: 4, is_secured });
        // A clock can't be a year slow in 1970.
        let liar = self.liar.filter(|_| !is_secured);
        Self { volumes, liar, ..self }
    }

    /// The same cluster with only transient faults of disks. Other faults restart servers, which would hide the need for it.
    fn with_disk_errors(self) -> Self {
        let replication = if self.seed % 2 == 1 && self.code.is_none() { 1 } else { 3 };
        let faults = BTreeSet::from([Fault::Transient]);
        Self { replication, faults, last_lost: None, points: None, moves: false, ..self }
    }

    /// A cluster without faults, in which each group has three masters, and all times are fixed.
    pub(crate) fn for_counts(groups: usize) -> Self {
        let millisecond = Duration::from_millis(1);
        let volumes = Volumes { lasting: groups - 1, masters: 3, passing: 0, is_secured: false };
        Self {
            masters: 3,
            moves: false,
            shadows: 0,
            chunkservers: 3,
            disks: 1,
            session: gfs_master::SESSION_DEFAULT,
            faults: BTreeSet::new(),
            latency: (millisecond, millisecond),
            tick: millisecond,
            disk: (millisecond, millisecond),
            heartbeat: 100 * millisecond,
            election: (400 * millisecond, 700 * millisecond),
            checkpoint_every: 2_000,
            points: None,
            volumes: (groups > 1).then_some(volumes),
            ..Self::draw(0, Duration::ZERO)
        }
    }

    /// The command that repeats the run.
    pub(crate) fn command(&self) -> String {
        command(
            self.seed,
            self.time,
            Variant { volumes: self.volumes.is_some(), disk_errors: self.has_disk_errors(), code: self.code },
        )
    }

    pub(crate) fn has_disk_errors(&self) -> bool {
        self.faults.contains(&Fault::Transient)
    }

    pub(crate) fn is_secured(&self) -> bool {
        self.volumes.is_some_and(|volumes| volumes.is_secured)
    }

    pub(crate) fn epoch_ms(&self) -> u64 {
        if self.is_secured() { SECURED_EPOCH_MS } else { EPOCH_MS }
    }

    /// The root group and the lasting volumes.
    pub(crate) fn lasting_groups(&self) -> Range<usize> {
        ROOT_GROUP..1 + self.volumes.map_or(0, |volumes| volumes.lasting)
    }

    pub(crate) fn passing_groups(&self) -> Range<usize> {
        let first = self.lasting_groups().end;
        first..first + self.volumes.map_or(0, |volumes| volumes.passing)
    }

    /// The top directory of a group.
    pub(crate) fn path_of(&self, group: usize) -> String {
        if group == ROOT_GROUP { "/".to_owned() } else { self.prefix_of(group) }
    }

    /// What stands before an absolute path to move it into a group.
    pub(crate) fn prefix_of(&self, group: usize) -> String {
        match group {
            ROOT_GROUP => String::new(),
            _ if self.passing_groups().contains(&group) => PASSING_PATH.to_owned(),
            _ => format!("/vol{group}"),
        }
    }

    /// Whether a server may end by itself in this run: fail points cause arbitrary errors, and a chunkserver
    /// can't start on a full or failing disk.
    pub(crate) fn may_end(&self, role: Role) -> bool {
        let ill = [Fault::DiskFull, Fault::DiskError].iter().any(|fault| self.faults.contains(fault));
        self.points.is_some() || (role == Role::Chunkserver && ill)
    }

    /// Largest jump of a wall clock, in milliseconds. If clocks jumped by half the lifetime of a session,
    /// clients would do nothing but open sessions.
    pub(crate) fn jump_ms_max(&self) -> i64 {
        i64::try_from((self.session * 2 / 5).as_millis()).unwrap_or(0)
    }

    /// Offsets of the deliberately wrong clock, in milliseconds: larger than those of all other clocks, up to
    /// a year.
    pub(crate) fn lie_ms(&self) -> std::ops::RangeInclusive<i64> {
        self.jump_ms_max()..=YEAR_MS
    }

    /// The rate error of a host's clock, in parts per million.
    pub(crate) fn rate_ppm(&self, host: u64) -> i64 {
        if !self.faults.contains(&Fault::Clock) {
            return 0;
        }
        StdRng::seed_from_u64(self.seed ^ host.wrapping_mul(0xC10C_4A7E))
            .random_range(-RATE_PPM_MAX..=RATE_PPM_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_six_seeds_lower_each_threshold_of_scale() {
        let scales: Vec<_> = (7..13).map(|seed| Plan::draw(seed, Duration::ZERO).scale).collect();
        let passed = |scale: &ScaleThresholds| {
            [scale.neighbours_above, scale.crowded_above, scale.very_crowded_above]
                .iter()
                .filter(|limit| **limit < 4)
                .count()
        };
        assert_eq!(scales.iter().map(passed).collect::<BTreeSet<_>>(), BTreeSet::from([0, 1, 2, 3]));
    }

    #[test]
    fn only_fail_points_and_bad_disks_may_end_a_server() {
        let quiet =
            Plan { faults: BTreeSet::from([Fault::Kill]), points: None, ..Plan::draw(1, Duration::ZERO) };
        let ill = Plan { faults: BTreeSet::from([Fault::DiskFull]), ..quiet.clone() };
        let armed = Plan { points: Some(Duration::from_secs(1)), ..quiet.clone() };
        for role in [Role::Master, Role::Shadow, Role::Chunkserver] {
            assert!(!quiet.may_end(role) && armed.may_end(role));
            assert_eq!(ill.may_end(role), role == Role::Chunkserver);
        }
    }
}
