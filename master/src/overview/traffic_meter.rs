//! Turns the totals that servers report into rates, and keeps the curves of the last hour and day.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use gfs_proto::id::{MasterId, ServerId};
use gfs_proto::overview::{TrafficCurve, TrafficPoint};
use gfs_proto::pb::TrafficTotals;
use gfs_proto::time::{Moment, UnixMs};

/// A rate needs two reports that are at least this far apart.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A server that has not reported for this long has no traffic.
const SILENCE: Duration = Duration::from_secs(6);
const HOUR: Scale = Scale { span_ms: 3_600_000, step_ms: 10_000 };
const DAY: Scale = Scale { span_ms: 86_400_000, step_ms: 300_000 };

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Source {
    Master(MasterId),
    Chunkserver(ServerId),
}

/// Read bytes, written bytes, calls and errors, each in a second.
#[derive(Clone, Copy, Debug, Default)]
struct Rates([f64; 4]);

impl Rates {
    #[expect(clippy::cast_precision_loss, reason = "rates are for people")]
    fn between(earlier: Report, later: Report) -> Self {
        let list =
            |totals: TrafficTotals| [totals.read_bytes, totals.written_bytes, totals.calls, totals.errors];
        let (before, after) = (list(earlier.totals), list(later.totals));
        let has_restarted = before.iter().zip(after).any(|(before, after)| after < *before);
        let before = if has_restarted { [0; 4] } else { before };
        let seconds = later.at.since(earlier.at).as_secs_f64();
        Self(std::array::from_fn(|at| (after[at] - before[at]) as f64 / seconds))
    }

    fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] + other.0[at]))
    }

    fn to_point(self, at_ms: u64) -> TrafficPoint {
        let mut point = TrafficPoint::default();
        point.at_ms = at_ms;
        [point.read_bytes, point.written_bytes, point.calls, point.errors] = self.0;
        point
    }
}

#[derive(Clone, Copy, Debug)]
struct Report {
    at: Moment,
    totals: TrafficTotals,
}

#[derive(Debug)]
struct SourceState {
    /// The report at which `rates` ended.
    sampled: Report,
    latest: Report,
    rates: Option<Rates>,
}

#[derive(Clone, Copy)]
struct Scale {
    span_ms: u64,
    step_ms: u64,
}

/// The samples of one step of a curve.
#[derive(Debug)]
struct Bucket {
    at_ms: u64,
    sum: Rates,
    samples: u32,
}

#[derive(Debug, Default)]
struct Curve(VecDeque<Bucket>);

impl Curve {
    fn add(&mut self, scale: Scale, rates: Rates, now: UnixMs) {
        let at_ms = now.raw() - now.raw() % scale.step_ms;
        // Points in the future are left from a clock that was wrong.
        self.0.retain(|bucket| bucket.at_ms <= at_ms && at_ms - bucket.at_ms < scale.span_ms);
        match self.0.back_mut().filter(|last| last.at_ms == at_ms) {
            Some(last) => (last.sum, last.samples) = (last.sum.plus(rates), last.samples.saturating_add(1)),
            None => self.0.push_back(Bucket { at_ms, sum: rates, samples: 1 }),
        }
    }

    fn to_message(&self, scale: Scale, now: UnixMs) -> TrafficCurve {
        let average = |bucket: &Bucket| {
            Rates(bucket.sum.0.map(|sum| sum / f64::from(bucket.samples))).to_point(bucket.at_ms)
        };
        let mut curve = TrafficCurve::default();
        (curve.end_ms, curve.span_ms, curve.step_ms) = (now.raw(), scale.span_ms, scale.step_ms);
        curve.points = self.0.iter().map(average).collect();
        curve
    }
}

/// Has an entry for each registered chunkserver and each master that has reported lately.
#[derive(Debug, Default)]
pub(crate) struct TrafficMeter {
    sources: BTreeMap<Source, SourceState>,
    /// On the root group's leader: the calls at the masters of volumes, and when they were noted.
    of_volumes: Option<(Moment, Rates)>,
    latest: Option<TrafficPoint>,
    hour: Curve,
    day: Curve,
}

impl TrafficMeter {
    pub(crate) fn record(&mut self, source: Source, totals: TrafficTotals, at: Moment) {
        let report = Report { at, totals };
        self.sources
            .entry(source)
            .or_insert(SourceState { sampled: report, latest: report, rates: None })
            .latest = report;
    }

    pub(crate) fn record_volumes(&mut self, point: TrafficPoint, at: Moment) {
        self.of_volumes =
            Some((at, Rates([point.read_bytes, point.written_bytes, point.calls, point.errors])));
    }

    /// Computes the rates since the last sample, and adds their sum to the curves.
    pub(crate) fn sample(&mut self, now: Moment, date: UnixMs) {
        self.sources.retain(|_, source| now.since(source.latest.at) < SILENCE);
        for source in self.sources.values_mut() {
            if source.latest.at.since(source.sampled.at) >= INTERVAL_MIN {
                source.rates = Some(Rates::between(source.sampled, source.latest));
                source.sampled = source.latest;
            }
        }
        let of_volumes = self.of_volumes.filter(|(at, _)| now.since(*at) < SILENCE).map(|(_, rates)| rates);
        let sum =
            self.sources.values().filter_map(|source| source.rates).chain(of_volumes).reduce(Rates::plus);
        self.latest = sum.map(|sum| sum.to_point(date.raw()));
        if let Some(sum) = sum {
            self.hour.add(HOUR, sum, date);
            self.day.add(DAY, sum, date);
        }
    }

    pub(crate) fn latest(&self) -> Option<TrafficPoint> {
        self.latest
    }

    pub(crate) fn latest_of(&self, source: Source) -> Option<TrafficPoint> {
        Some(self.sources.get(&source)?.rates?.to_point(self.latest?.at_ms))
    }

    pub(crate) fn curve(&self, is_day: bool, now: UnixMs) -> TrafficCurve {
        if is_day { self.day.to_message(DAY, now) } else { self.hour.to_message(HOUR, now) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVER: Source = Source::Chunkserver(ServerId::from_raw(1));

    /// Reports this total of read bytes at this second, and samples. Returns the rate.
    fn report(meter: &mut TrafficMeter, second: u64, read_bytes: u64) -> Option<f64> {
        let now = Moment::from_start(Duration::from_secs(second));
        meter.record(SERVER, TrafficTotals { read_bytes, ..TrafficTotals::default() }, now);
        meter.sample(now, UnixMs::from_raw(second * 1000));
        meter.latest().map(|point| point.read_bytes)
    }

    #[test]
    fn first_report_and_restart_make_no_spike() {
        let mut meter = TrafficMeter::default();
        assert_eq!(report(&mut meter, 0, 1 << 40), None);
        assert_eq!(report(&mut meter, 2, (1 << 40) + 100), Some(50.0));
        assert_eq!(report(&mut meter, 4, 10), Some(5.0));
    }

    #[test]
    fn curves_have_averages_and_gaps_and_a_limit() {
        let mut meter = TrafficMeter::default();
        for (second, total) in [(0, 0), (2, 20), (4, 80), (35, 80)] {
            report(&mut meter, second, total);
        }
        let points = meter.curve(false, UnixMs::default()).points;
        assert_eq!(
            points.iter().map(|point| (point.at_ms, point.read_bytes)).collect::<Vec<_>>(),
            [(0, 20.0), (30_000, 0.0)]
        );
        for second in (40..100_000).step_by(10) {
            report(&mut meter, second, 80);
        }
        assert_eq!(
            [false, true].map(|is_day| meter.curve(is_day, UnixMs::default()).points.len()),
            [360, 288]
        );
    }

    #[test]
    fn silent_server_has_no_traffic() {
        let mut meter = TrafficMeter::default();
        report(&mut meter, 0, 0);
        report(&mut meter, 2, 100);
        meter.sample(Moment::from_start(Duration::from_secs(60)), UnixMs::default());
        assert_eq!((meter.latest(), meter.latest_of(SERVER)), (None, None));
    }
}
