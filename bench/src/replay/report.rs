//! What a replay has found: times beside those of the logs, different results, and what it has left out.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::call_log::Gaps;
use gfs_proto::text::escape_controls;
use serde::Serialize;

use super::player::Played;

/// Maximum number of different results that are described.
const DIFFERENCES_MAX: usize = 20;

#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Entries that were made first.
    pub(super) existing: usize,
    pub(super) logged_seconds: f64,
    replayed_seconds: f64,
    pub(super) calls: BTreeMap<String, CallTimes>,
    pub(super) differences: Vec<String>,
    pub(super) skipped: BTreeMap<&'static str, u64>,
    gaps: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tree: Option<Vec<String>>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct CallTimes {
    count: u64,
    different: u64,
    /// At the logged server.
    logged: Percentiles,
    /// At the replay's client.
    replayed: Percentiles,
}

#[derive(Debug, Default, Serialize)]
struct Percentiles {
    p50_ms: f64,
    p99_ms: f64,
    #[serde(skip)]
    times: Vec<Duration>,
}

impl Percentiles {
    fn compute(&mut self) {
        self.times.sort_unstable();
        let at = |percent: usize| {
            self.times.get(self.times.len() * percent / 100).map_or(0.0, |time| time.as_secs_f64() * 1000.0)
        };
        (self.p50_ms, self.p99_ms) = (at(50), at(99));
    }
}

impl Report {
    pub(super) fn new(existing: usize, skipped: BTreeMap<&'static str, u64>, gaps: Gaps) -> Self {
        Self { existing, skipped, gaps: gaps.describe(), ..Self::default() }
    }

    pub(super) fn add(&mut self, Played { step, took, difference }: Played) {
        let times = self.calls.entry(step.call.clone()).or_default();
        times.count += 1;
        times.different += u64::from(difference.is_some());
        times.logged.times.push(Duration::from_micros(step.ended_us - step.began_us));
        times.replayed.times.push(took);
        if let Some(difference) = difference.filter(|_| self.differences.len() < DIFFERENCES_MAX) {
            self.differences.push(format!("{} (began_us {}): {difference}", step.call, step.began_us));
        }
    }

    pub(super) fn finish(&mut self, took: Duration) {
        self.replayed_seconds = took.as_secs_f64();
        self.calls
            .values_mut()
            .flat_map(|times| [&mut times.logged, &mut times.replayed])
            .for_each(Percentiles::compute);
    }

    pub(super) fn to_text(&self) -> String {
        let mut lines = vec![
            format!(
                "made {} entries first; replayed {:.1} s of calls in {:.1} s",
                self.existing, self.logged_seconds, self.replayed_seconds
            ),
            String::new(),
            format!(
                "{:20} {:>8} {:>9} {:>21} {:>21}",
                "call", "count", "different", "logged p50, p99 ms", "replayed p50, p99 ms"
            ),
        ];
        lines.extend(self.calls.iter().map(|(call, CallTimes { count, different, logged, replayed })| {
            let [logged, replayed] =
                [logged, replayed].map(|times| format!("{:10.2} {:10.2}", times.p50_ms, times.p99_ms));
            format!("{call:20} {count:8} {different:9} {logged} {replayed}")
        }));
        lines.push(String::new());
        lines.extend(self.skipped.iter().map(|(why, count)| format!("left out {count} calls {why}")));
        lines.extend(self.gaps.clone());
        lines.extend(self.differences.iter().map(|difference| format!("different: {difference}")));
        lines.extend(self.tree.iter().flatten().cloned());
        lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
    }
}
