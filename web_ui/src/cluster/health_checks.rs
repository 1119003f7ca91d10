//! The failing health checks, the worst first, each with the command that mends it.

use gfs_proto::overview::{ClusterOverview, Finding, Light};
use maud::{Html, html};

use crate::look::parts;
use crate::look::values::{rough, sentence};
use crate::viewer::Viewer;

/// Health checks that are shown at once. The others unfold.
const SHOWN_MAX: usize = 5;
const ABOUT_CHUNKS: [Light; 5] = [
    Light::ChunksLost,
    Light::ChunksUndecided,
    Light::ChunksUnreadable,
    Light::ChunksBelowGoal,
    Light::ChunksMisplaced,
];

pub(super) fn list(overview: &ClusterOverview, viewer: &Viewer) -> Html {
    let (first, more) = overview.findings.split_at(overview.findings.len().min(SHOWN_MAX));
    let row = |finding| row(finding, overview.measured_at_ms, viewer);
    html! {
        @if !first.is_empty() {
            section #findings .card aria-label="Health checks" {
                @for finding in first { (row(finding)) }
                @if !more.is_empty() {
                    details { summary { (more.len()) " more" } @for finding in more { (row(finding)) } }
                }
            }
        }
    }
}

fn row(finding: &Finding, now_ms: u64, viewer: &Viewer) -> Html {
    let color = finding.color();
    let names = match viewer.is_admin() {
        true if finding.is(Light::Quota) => Some(("quotas", "Show the directories")),
        // The search leaves out the trash.
        true if finding.subject == "trash" || finding.subject.starts_with("trash in /") => None,
        true if ABOUT_CHUNKS.iter().any(|light| finding.is(*light)) => Some(("affected", "Show the files")),
        _ => None,
    };
    html! {
        article.finding data-light=(finding.light) data-color=(color.name()) {
            (parts::sign(color))
            div {
                p.text { (sentence(&finding.text)) }
                div.steps {
                    @if !finding.advice.is_empty() { p.muted { (sentence(&finding.advice)) } }
                    @if !finding.command.is_empty() { (parts::command(&finding.command)) }
                    @if let Some((link, label)) = names { a href=(link) { (label) } }
                }
            }
            p.since {
                span.word.(color.name()) { (color.word()) }
                @if finding.since_ms > 0 { " for " (rough(now_ms.saturating_sub(finding.since_ms))) }
            }
        }
    }
}
