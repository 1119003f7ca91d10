//! Charts of traffic, as SVG. Each has two lines over a faint fill. Time that was not measured is a gap.

use std::fmt::Write;

use gfs_proto::overview::{TrafficCurve, TrafficPoint};
use maud::{Html, html};

use crate::look::values::rough;

/// Neighbouring points are averaged until a line has at most this many: more would only be noise.
const POINTS_MAX: u64 = 120;
/// A young cluster has no whole hour to show. Its charts cover the shortest of these times that has all points.
const SHORT_SPANS_MS: [u64; 2] = [300_000, 1_200_000];
/// The least distance between the labels of two lines, in percent of the height.
const LABEL_DISTANCE: f64 = 12.0;

pub(crate) struct Line {
    pub(crate) label: &'static str,
    pub(crate) class: &'static str,
    pub(crate) value: fn(&TrafficPoint) -> f64,
}

pub(crate) struct Chart {
    pub(crate) title: &'static str,
    pub(crate) lines: [Line; 2],
    pub(crate) show: fn(f64) -> String,
    /// The factor between two units of the values: 1024 for bytes.
    pub(crate) unit_step: f64,
}

#[derive(Clone, Copy, PartialEq, Debug)]
struct Sample {
    /// The number of its step since 1970. Samples whose numbers are not adjacent have a gap between them.
    number: u64,
    at_ms: u64,
    /// From 0 to 100.
    x: f64,
    values: [f64; 2],
}

/// The time that the charts of this curve cover.
fn span_ms(curve: &TrafficCurve) -> u64 {
    let measured = curve.points.first().map_or(0, |first| curve.end_ms.saturating_sub(first.at_ms));
    let fits = |span: &u64| measured <= *span && curve.step_ms.saturating_mul(20) <= *span;
    SHORT_SPANS_MS.into_iter().find(fits).unwrap_or(curve.span_ms).max(1)
}

impl Chart {
    fn samples(&self, curve: &TrafficCurve) -> Vec<Sample> {
        let (span, step) = (span_ms(curve), curve.step_ms.max(1));
        let step = step.saturating_mul((span / step).div_ceil(POINTS_MAX).max(1));
        let sample = |points: &[TrafficPoint]| {
            let at_ms = points[points.len() - 1].at_ms;
            let age = curve.end_ms.saturating_sub(at_ms.saturating_add(curve.step_ms));
            let mean = |line: &Line| {
                points.iter().map(|point| (line.value)(point).max(0.0)).sum::<f64>() / points.len() as f64
            };
            let x = 100.0 - (100.0 * age as f64 / span as f64).min(100.0);
            Sample { number: at_ms / step, at_ms, x, values: self.lines.each_ref().map(mean) }
        };
        curve.points.chunk_by(|one, next| one.at_ms / step == next.at_ms / step).map(sample).collect()
    }

    /// A round number for the top of the chart, whose half is round too.
    fn top_for(&self, highest: f64) -> f64 {
        let unit = self.unit_step.powf(highest.max(1.0).log(self.unit_step).floor());
        let tops = [2.0, 4.0, 6.0, 10.0, 20.0, 40.0, 60.0, 100.0, 200.0, 400.0, 600.0, 800.0];
        unit * tops.into_iter().find(|top| top * unit >= highest).unwrap_or(self.unit_step)
    }

    pub(crate) fn draw(&self, curve: &TrafficCurve) -> Html {
        let samples = self.samples(curve);
        let top = self.top_for(samples.iter().flat_map(|sample| sample.values).fold(0.0, f64::max));
        let y = |value: f64| 100.0 - 100.0 * value / top;
        // The script shows these under the pointer.
        let readings = samples.iter().map(|Sample { at_ms, x, values: [first, second], .. }| {
            format!(
                "{at_ms}|{x:.1}|{:.1}|{:.1}|{}|{}",
                y(*first),
                y(*second),
                (self.show)(*first),
                (self.show)(*second)
            )
        });
        let span = span_ms(curve);
        // Color is for meaning: errors that never happen are not red.
        let class = |index: usize| {
            if samples.iter().any(|sample| sample.values[index] > 0.0) {
                self.lines[index].class
            } else {
                "grey"
            }
        };
        html! {
            figure.card.chart {
                figcaption { (self.title) }
                div.plot tabindex="0" role="group" aria-label={ (self.title) ": the arrow keys read the values" } data-readings=(readings.collect::<Vec<_>>().join(";")) {
                    svg aria-hidden="true" {
                        @for share in [0.0, 0.5, 1.0] {
                            @let height = format!("{}%", y(share * top));
                            line.grid x1="0" x2="100%" y1=(height) y2=(height) {}
                            text.scale x="-8" y=(height) dy="4" { @if share == 0.0 { "0" } @else { ((self.show)(share * top).replace(".0", "").replace("/s", "")) } }
                        }
                        svg viewBox="0 0 100 100" preserveAspectRatio="none" {
                            @for index in 0..self.lines.len() {
                                @let [stroke, fill] = paths(&samples, |sample| y(sample.values[index]));
                                path.area.(class(index)) d=(fill) {}
                                path.line.(class(index)) d=(stroke) {}
                            }
                        }
                        @if let Some(last) = samples.last() {
                            @for (index, height) in apart(last.values.map(y)).into_iter().enumerate() {
                                text.end.(class(index)) x="100%" dx="8" y=(format!("{height:.1}%")) dy="4" { (self.lines[index].label) }
                            }
                        } @else {
                            text.middle x="50%" y="32%" { "Not measured yet" }
                        }
                        text x="0" y="100%" dy="20" { (rough(span)) " ago" }
                        text.scale x="100%" y="100%" dy="20" { "now" }
                    }
                }
            }
        }
    }
}

/// The outlines of a line and of the area below it. A single point is a line without length, which shows as a dot.
fn paths(samples: &[Sample], y: impl Fn(&Sample) -> f64) -> [String; 2] {
    let (mut stroke, mut fill) = (String::new(), String::new());
    for run in samples.chunk_by(|one, next| one.number + 1 == next.number) {
        let points: String = run.iter().map(|sample| format!("L{:.2} {:.1}", sample.x, y(sample))).collect();
        let (first, last) = (&run[0], &run[run.len() - 1]);
        write!(stroke, "M{:.2} {:.1}{points}", first.x, y(first)).ok();
        write!(fill, "M{:.2} 100{points}L{:.2} 100z", first.x, last.x).ok();
    }
    [stroke, fill]
}

/// Moves two heights apart, so that their labels don't overlap.
fn apart([first, second]: [f64; 2]) -> [f64; 2] {
    if (first - second).abs() >= LABEL_DISTANCE {
        return [first, second];
    }
    let lower = (f64::midpoint(first, second) + LABEL_DISTANCE / 2.0).min(100.0);
    if first <= second { [lower - LABEL_DISTANCE, lower] } else { [lower, lower - LABEL_DISTANCE] }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmeasured_time_is_a_gap_and_not_zero() {
        let line = || Line { label: "calls", class: "first", value: |point| point.calls };
        let chart =
            Chart { title: "Calls", lines: [line(), line()], show: |_| String::new(), unit_step: 1000.0 };
        let mut curve = TrafficCurve::default();
        (curve.end_ms, curve.span_ms, curve.step_ms) = (3_600_000, 3_600_000, 10_000);
        for at_ms in [3_320_000, 3_590_000] {
            let mut point = TrafficPoint::default();
            (point.at_ms, point.calls) = (at_ms, 5.0);
            curve.points.push(point);
        }
        let [stroke, _] = paths(&chart.samples(&curve), |sample| sample.values[0]);
        assert_eq!(stroke, "M10.00 5.0L10.00 5.0M100.00 5.0L100.00 5.0");
    }
}
