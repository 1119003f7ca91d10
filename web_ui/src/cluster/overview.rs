//! The first screen. From the top: is all data there, what must I do, is there room, what may fail next?

use gfs_proto::overview::{ClusterOverview, Color, FindingChange, TrafficCurve};
use gfs_proto::text::count_of;
use maud::{Html, html};

use super::{background, coding, health_checks, racks, tiles, volumes};
use crate::look::chart::{Chart, Line};
use crate::look::icons::Icon;
use crate::look::values::{bytes_a_second, count_a_second};
use crate::viewer::Viewer;

const CHARTS: [Chart; 2] = [
    Chart {
        title: "Bytes a second",
        lines: [
            Line { label: "read", class: "first", value: |point| point.read_bytes },
            Line { label: "written", class: "second", value: |point| point.written_bytes },
        ],
        show: bytes_a_second,
        unit_step: 1024.0,
    },
    Chart {
        title: "Calls a second",
        lines: [
            Line { label: "calls", class: "first", value: |point| point.calls },
            Line { label: "errors", class: "red", value: |point| point.errors },
        ],
        show: count_a_second,
        unit_step: 1000.0,
    },
];

/// What has happened before the overview. Older masters don't know it.
pub(super) struct History {
    pub(super) is_day: bool,
    pub(super) curve: Option<TrafficCurve>,
    pub(super) changes: Option<Vec<FindingChange>>,
}

pub(super) fn hero(color: Color, headline: &str, text: &str) -> Html {
    html! {
        header.hero.(color.name()) {
            span.beacon role="img" aria-label=(color.word()) { (Icon::of(color)) }
            div { h1 { @for sentence in headline.split_inclusive(". ") { span { (sentence.trim_end()) } " " } } p.muted { (text) } }
        }
    }
}

pub(super) fn show(overview: &ClusterOverview, viewer: &Viewer, history: &History) -> Html {
    html! {
        (hero(overview.color(), &overview.headline(), &describe(overview)))
        (health_checks::list(overview, viewer))
        // Without a leader all numbers are unknown, and zeros would be lies.
        @if !overview.leader.is_empty() {
            (tiles::show(overview))
            @if let Some(curve) = &history.curve {
                section #traffic {
                    header.section {
                        h2 { "Traffic" }
                        nav.tabs aria-label="Time of the charts" {
                            a href="./" data-stay aria-current=[(!history.is_day).then_some("true")] { "Hour" }
                            a href="./?span=day" data-stay aria-current=[history.is_day.then_some("true")] { "Day" }
                        }
                    }
                    div.pair { @for chart in &CHARTS { (chart.draw(curve)) } }
                }
            }
            @if let Some(totals) = &overview.coding { (coding::show(totals)) }
            (volumes::show(overview))
            (racks::show(overview))
            (background::show(overview, history.changes.as_deref()))
        }
    }
}

/// The size of the cluster in one line.
pub(super) fn describe(overview: &ClusterOverview) -> String {
    if overview.leader.is_empty() {
        return "Nothing else is known until a leader answers.".to_owned();
    }
    let shadows = overview.masters.iter().filter(|master| master.role == "shadow").count();
    let mut parts = vec![count_of((overview.masters.len() - shadows) as u64, "master")];
    parts.extend((shadows > 0).then(|| count_of(shadows as u64, "shadow")));
    let volumes = volumes::listed(overview).len();
    parts.extend((volumes > 0).then(|| count_of(volumes as u64, "volume")));
    let servers = count_of(overview.chunkservers.len() as u64, "chunkserver");
    parts.push(match racks::by_rack(overview).len() {
        0 | 1 => servers,
        racks => format!("{servers} in {racks} racks"),
    });
    parts.extend((overview.replication > 0).then(|| count_of(overview.replication.into(), "replica")));
    parts.join(" \u{b7} ")
}
