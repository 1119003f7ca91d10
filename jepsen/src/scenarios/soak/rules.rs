//! Judges the samples of a soak test: each gauge must level off under load, and return when everything is deleted.
//!
//! - **Levels off.** The samples under load are cut into quarters, and the first quarter is the warm-up. The level of a quarter
//!   is its lower quartile: a leak lifts even the low values, and bursts of work don't. A gauge fails if it has risen by more
//!   than its tolerance from the second quarter to the last, and is still rising. A single early step is no leak.
//! - **Returns.** The last sample may exceed that of the empty, idle cluster only by what the process may keep.
//!
//! The tolerances don't depend on the time, so a longer run finds slower leaks.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::gauges::{Gauge, Kind, Owner, Sample};

const MIB: u64 = 1 << 20;
/// With fewer samples in a quarter, its lower quartile would be a matter of chance.
const QUARTER_SAMPLES_MIN: usize = 4;

/// How far a gauge may rise.
#[derive(Clone, Copy)]
struct Tolerance {
    /// From the second quarter to the last one.
    growth: u64,
    /// From the empty cluster to the emptied one.
    kept: u64,
}

fn tolerance(kind: Kind, gauge: Gauge) -> Tolerance {
    let (growth, kept) = match (gauge, kind) {
        // RocksDB's write buffers fill over hours at this load, and deletions fill them too: 32 MiB for the Raft log, 64 MiB for the state.
        (Gauge::Memory, Kind::Master) => (96 * MIB, 128 * MIB),
        // The allocator keeps freed memory between the blocks that are in use.
        (Gauge::Memory, _) => (16 * MIB, 48 * MIB),
        // A chunkserver keeps the files of its replicas open, and their number varies.
        // Its write-ahead log grows from one open file to eight, and never shrinks.
        (Gauge::Descriptors, Kind::Chunkserver) => (48, 12 + 7),
        // Connections between the 12 servers and their clients come and go.
        (Gauge::Descriptors, _) => (12, 12),
        // Pools start threads on demand.
        (Gauge::Threads, _) => (6, 6),
        // The Raft log and the audit log grow to 1 GiB each by design (docs/run/sizing.md), but only by some MiB in a run.
        (Gauge::Overhead, Kind::Master) => (256 * MIB, 256 * MIB),
        // The write-ahead log grows to 257 MiB with use, and stays.
        (Gauge::Overhead, _) => (260 * MIB, 260 * MIB),
        // Snapshots, the trash and the standby's copies have up to three old versions of the largest file, with three replicas each.
        // In the end, only the blocks of directories and a few small files of gfs are left.
        (Gauge::Data, _) => (600 * MIB, 2 * MIB),
        // A snapshot of all files has about 800 rows, and up to four come and go. In the end, the sessions of the last ten minutes are left.
        (Gauge::Rows, _) => (3200, 300),
    };
    Tolerance { growth, kept }
}

/// All samples of a run.
#[derive(Default)]
pub(super) struct Usage {
    /// Before the first file is stored.
    pub(super) empty: Sample,
    /// Under load, after the upgrade.
    pub(super) loaded: Vec<Sample>,
    /// After everything was deleted.
    pub(super) emptied: Vec<Sample>,
}

/// What the rules need to know about one gauge.
struct Course {
    empty: u64,
    /// The levels of the last three quarters; `None` with too few samples.
    levels: Option<[u64; 3]>,
    end: Option<u64>,
    tolerance: Tolerance,
}

impl Course {
    fn keeps_growing(&self) -> bool {
        let Tolerance { growth, .. } = self.tolerance;
        // A steady leak has half of its growth in the last step.
        self.levels.is_some_and(|[second, third, last]| last > second + growth && last > third + growth / 4)
    }

    fn stays_high(&self) -> bool {
        self.end.is_some_and(|end| end > self.empty + self.tolerance.kept)
    }

    fn describe(&self, gauge: Gauge) -> String {
        let unit = if matches!(gauge, Gauge::Memory | Gauge::Overhead | Gauge::Data) { MIB } else { 1 };
        let show =
            |value: Option<u64>| value.map_or("-".into(), |value| ((value + unit / 2) / unit).to_string());
        let (second, last) = (self.levels.map(|it| it[0]), self.levels.map(|it| it[2]));
        format!("{} {}>{} {}", show(Some(self.empty)), show(second), show(last), show(self.end))
    }
}

fn levels(values: &[u64]) -> Option<[u64; 3]> {
    let length = values.len() / 4;
    let level = |quarters_left: usize| {
        let mut quarter = values[values.len() - quarters_left * length..][..length].to_vec();
        *quarter.select_nth_unstable(length / 4).1
    };
    (length >= QUARTER_SAMPLES_MIN).then(|| [3, 2, 1].map(level))
}

impl Usage {
    fn courses(&self) -> impl Iterator<Item = (&Owner, Gauge, Course)> {
        self.loaded.first().into_iter().flat_map(|first| first.0.keys()).map(|key| {
            let value = |sample: &Sample| sample.0.get(key).copied();
            let course = Course {
                empty: value(&self.empty).unwrap_or(0),
                levels: levels(&self.loaded.iter().filter_map(value).collect::<Vec<_>>()),
                end: self.emptied.last().and_then(value),
                tolerance: tolerance(key.0.kind, key.1),
            };
            (&key.0, key.1, course)
        })
    }

    pub(super) fn has_returned(&self) -> bool {
        !self.emptied.is_empty() && !self.courses().any(|(.., course)| course.stays_high())
    }

    pub(super) fn findings(&self) -> Vec<String> {
        let mut findings = Vec::new();
        if self.loaded.len() < 4 * QUARTER_SAMPLES_MIN {
            findings.push(format!("{} samples are too few to show a trend", self.loaded.len()));
        }
        for (Owner { name, .. }, gauge, course) in self.courses() {
            let figures = course.describe(gauge);
            if course.keeps_growing() {
                findings.push(format!("{gauge:?} of {name} does not level off: {figures}"));
            }
            if course.stays_high() {
                findings.push(format!("{gauge:?} of {name} does not return: {figures}"));
            }
        }
        findings
    }

    /// A line for each process and each cluster.
    pub(super) fn table(&self) -> String {
        let mut lines = BTreeMap::<&Owner, [String; 5]>::new();
        for (owner, gauge, course) in self.courses() {
            let column = match gauge {
                Gauge::Memory => 0,
                Gauge::Descriptors => 1,
                Gauge::Threads => 2,
                Gauge::Overhead | Gauge::Data => 3,
                Gauge::Rows => 4,
            };
            let mark = if course.keeps_growing() || course.stays_high() { " !" } else { "" };
            lines.entry(owner).or_default()[column] = course.describe(gauge) + mark;
        }
        let heading = ["memory, MiB", "descriptors", "threads", "disk, MiB", "rows"].map(String::from);
        let named = lines.into_iter().map(|(owner, cells)| (owner.name.as_str(), cells));
        let mut table =
            "each cell: when empty, second quarter>last quarter under load, after the deletion".to_owned();
        for (name, cells) in [("", heading)].into_iter().chain(named) {
            let cells = cells.map(|cell| format!("{cell:<19}")).concat();
            table.extend(["\n", format!("{name:<23}{cells}").trim_end()]);
        }
        table
    }

    /// A line for each gauge in each phase, with all its samples.
    pub(super) fn csv(&self) -> String {
        let mut csv = String::new();
        for key @ (Owner { name, .. }, gauge) in self.empty.0.keys() {
            for (phase, samples) in [("loaded", &self.loaded), ("emptied", &self.emptied)] {
                let values: Vec<_> =
                    samples.iter().filter_map(|it| Some(it.0.get(key)?.to_string())).collect();
                writeln!(csv, "{name},{gauge:?},{phase},{}", values.join(",")).ok();
            }
        }
        csv
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The findings for a gateway that has 10 descriptors when it is idle. Their tolerance is 12.
    fn findings(samples: u64, loaded: impl Fn(u64) -> u64, end: u64) -> Vec<String> {
        let sample = |value| Sample([((Owner::gateway("gateway"), Gauge::Descriptors), value)].into());
        let loaded = (0..samples).map(|index| sample(loaded(index))).collect();
        let usage = Usage { empty: sample(10), loaded, emptied: vec![sample(500), sample(end)] };
        assert_eq!(usage.has_returned(), !usage.findings().iter().any(|it| it.contains("return")));
        usage.findings()
    }

    fn levels_off(loaded: impl Fn(u64) -> u64) -> bool {
        findings(400, loaded, 10).is_empty()
    }

    #[test]
    fn warm_up_bursts_and_an_early_step_are_no_leak() {
        assert!(levels_off(|index| index.min(100) * 5), "a warm-up");
        assert!(levels_off(|index| 20 + index % 30 * 10), "a sawtooth");
        assert!(levels_off(|index| if index > 300 && index % 3 > 0 { 900 } else { 20 }), "late bursts");
        assert!(levels_off(|index| if index < 190 { 20 } else { 90 }), "an early step");
        assert!(levels_off(|index| 500 - index), "a decline");
    }

    #[test]
    fn steady_growth_is_a_leak_even_below_bursts() {
        assert!(!levels_off(|index| 20 + index / 10));
        assert!(!levels_off(|index| 20 + index / 10 + index % 2 * 900), "below bursts");
        assert!(!levels_off(|index| 20 + index / 70 * 10), "at each kill");
        assert!(!levels_off(|index| 20 + index.saturating_sub(280)), "from late on");
    }

    #[test]
    fn longer_run_finds_a_slower_leak() {
        assert_eq!(findings(400, |index| 20 + index / 50, 10), [""; 0]);
        assert_eq!(findings(4000, |index| 20 + index / 50, 10).len(), 1);
    }

    #[test]
    fn gauge_must_return_to_its_idle_value() {
        assert_eq!(findings(400, |_| 90, 22), [""; 0]);
        assert_eq!(findings(400, |_| 90, 23), ["Descriptors of gateway does not return: 10 90>90 23"]);
    }

    #[test]
    fn run_with_too_few_samples_does_not_pass() {
        assert_eq!(findings(15, |_| 20, 10), ["15 samples are too few to show a trend"]);
    }
}
