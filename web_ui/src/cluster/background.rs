//! The end of the overview: the leader's background work, recent changes of health checks, and gateways and mounts.

use gfs_proto::overview::{BackgroundTask, ClusterOverview, Color, DoorOverview, FindingChange, Light};
use gfs_proto::text::{count_of, show_count};
use maud::{Html, html};

use crate::look::parts::{self, ROWS_MAX, fact};
use crate::look::values::{moment, name, rough, sentence};

/// `gfs cluster status --since 1d` lists all changes.
const CHANGES_MAX: usize = 8;
/// Tasks that are shown at once. The others unfold.
const TASKS_SHOWN_MAX: usize = 4;

pub(super) fn show(overview: &ClusterOverview, changes: Option<&[FindingChange]>) -> Html {
    let now = overview.measured_at_ms;
    let when = |at: Option<u64>, never: &str| {
        at.map_or_else(|| html! { span.muted { (never) } }, |at| moment(at, now))
    };
    html! {
        div #background .pair {
            section {
                header.section { h2 { "Background work" } }
                div.card {
                    @if overview.tasks.is_empty() { p.padded.muted { "This leader reports no tasks." } } @else { (tasks(overview)) }
                }
            }
            div.stack {
                section {
                    header.section { h2 { "Safety" } }
                    dl.card.padded.facts {
                        (fact("Last backup", when(overview.backup_at_ms, "none known")))
                        (fact("Masters' states found equal", when(overview.compared_at_ms, "not yet")))
                        (fact("Access", if overview.closed { "only with a token" } else { "open to everybody" }))
                        @if overview.version > 0 { (fact("Cluster version", overview.version)) }
                    }
                }
                @if let Some(changes) = changes { (recent_changes(changes, now)) }
            }
        }
        @if !overview.doors.is_empty() { (interfaces(&overview.doors)) }
    }
}

fn tasks(overview: &ClusterOverview) -> Html {
    let mut tasks: Vec<&BackgroundTask> = overview.tasks.iter().collect();
    tasks.sort_by_key(|task| std::cmp::Reverse((color_of(task, overview), task.failures)));
    let (first, more) = tasks.split_at(tasks.len().min(TASKS_SHOWN_MAX));
    html! {
        (task_table(first, overview))
        @if !more.is_empty() { details { summary { (more.len()) " more" } (task_table(more, overview)) } }
    }
}

fn task_table(tasks: &[&BackgroundTask], overview: &ClusterOverview) -> Html {
    html! {
        table {
            thead { tr { th.grow { "Task" } th.number { "Last success" } th.number.wide { "Failures" } } }
            tbody { @for task in tasks { (task_row(task, overview)) } }
        }
    }
}

fn color_of(task: &BackgroundTask, overview: &ClusterOverview) -> Color {
    let finding = overview
        .findings
        .iter()
        .find(|finding| finding.is(Light::TaskFailing) && finding.subject == task.name);
    match finding {
        Some(finding) => finding.color(),
        None if task.failures_in_a_row > 0 => Color::Yellow,
        None if task.since_success_ms.is_none() => Color::Grey,
        None => Color::Green,
    }
}

fn task_row(task: &BackgroundTask, overview: &ClusterOverview) -> Html {
    html! {
        tr {
            td.grow { div.lead title=(task.name) {
                (parts::sign(color_of(task, overview)))
                div {
                    (sentence(if task.purpose.is_empty() { &task.name } else { &task.purpose }))
                    @if task.failures_in_a_row > 0 { small { (count_of(task.failures_in_a_row, "failure")) " in a row: " (name(&task.last_error)) } }
                }
            } }
            td.number.muted { (task.since_success_ms.map_or_else(|| "not yet".to_owned(), |ms| format!("{} ago", rough(ms)))) }
            td.number.wide.muted[task.failures == 0] title=(task.last_error) { (show_count(task.failures)) }
        }
    }
}

fn recent_changes(changes: &[FindingChange], now_ms: u64) -> Html {
    let newest = changes.iter().rev().filter_map(|change| Some((change.at_ms, change.finding.as_ref()?)));
    html! {
        section {
            header.section { h2 { "Recent changes" } }
            div.card.padded {
                @if changes.is_empty() { p.muted { "No health check has failed or recovered in the last day." } } @else {
                    ol.changes {
                        @for (at_ms, finding) in newest.take(CHANGES_MAX) {
                            li {
                                (parts::sign(finding.color()))
                                p { @if finding.color() == Color::Green { strong { "Ended: " } } (sentence(&finding.text)) }
                                (moment(at_ms, now_ms))
                            }
                        }
                    }
                }
                @if changes.len() > CHANGES_MAX { (parts::command("gfs cluster status --since 1d")) }
            }
        }
    }
}

fn interfaces(interfaces: &[DoorOverview]) -> Html {
    let mut interfaces: Vec<&DoorOverview> = interfaces.iter().collect();
    interfaces.sort_by_key(|interface| interface.errors == 0);
    html! {
        section #doors {
            header.section { h2 { "Gateways and mounts" } @if interfaces.len() > ROWS_MAX { span.muted { (ROWS_MAX) " of " (interfaces.len()) } } }
            div.card { table {
                thead { tr { th.grow { "Name" } th.wide { "Release" } th.number.wide { "Last report" } th.number.wide { "Calls" } th.number { "Errors" } } }
                tbody { @for interface in interfaces.iter().take(ROWS_MAX) { tr {
                    td.grow.cut { span.tag { (name(&interface.kind)) } " " (name(&interface.name)) }
                    td.wide.muted { span.short { (name(&interface.release)) } }
                    td.number.wide.muted { (rough(interface.silent_ms)) " ago" }
                    td.number.wide { (show_count(interface.calls)) }
                    td.number.muted[interface.errors == 0] { (show_count(interface.errors)) }
                } } }
            } }
        }
    }
}
