//! The four tiles of the overview: space, files, throughput, and what may fail next.

use gfs_proto::overview::{ClusterOverview, Color};
use gfs_proto::text::{show_bytes, show_count};
use maud::{Html, ToHtml, html};

use crate::look::parts::{self, fact};
use crate::look::values::{bytes_a_second, count_a_second};

const UNKNOWN: &str = "unknown";

pub(super) fn show(overview: &ClusterOverview) -> Html {
    html! { section #tiles aria-label="Numbers" { (space(overview)) (files(overview)) (throughput(overview)) (spare(overview)) } }
}

/// `value` is a number, and the words after it.
fn tile(title: &str, value: Option<String>, picture: impl ToHtml, facts: Html) -> Html {
    let words = value.as_deref().map(|value| value.split_once(' ').unwrap_or((value, "")));
    html! {
        div.card.tile {
            h2 { (title) }
            p.figure { @if let Some((number, unit)) = words { (number) " " small { (unit) } } @else { span.muted { (UNKNOWN) } } }
            (picture)
            dl.facts { (facts) }
        }
    }
}

fn keyed_fact(class: &str, label: &str, value: impl ToHtml) -> Html {
    html! { div { dt { span.swatch.(class) {} (label) } dd { (value) } } }
}

fn space(overview: &ClusterOverview) -> Html {
    // The leader knows the length of the trash, but not the replicas of each file in it.
    let trash = overview
        .trash_bytes
        .map(|bytes| bytes.saturating_mul(overview.replication.into()).min(overview.replica_bytes));
    let files = overview.replica_bytes - trash.unwrap_or(0);
    let own = overview.replica_bytes.saturating_add(overview.free_bytes);
    let live = overview.chunkservers.iter().filter(|server| server.alive);
    let all = live.clone().map(|server| server.total_bytes).fold(0, u64::saturating_add).max(own);
    let usable = usable_bytes(live.map(|server| server.free_bytes).collect(), overview.replication as usize);
    let facts = html! {
        (keyed_fact("first", "Files, all replicas", show_bytes(files)))
        (keyed_fact("second", "Trash", trash.map_or_else(|| UNKNOWN.to_owned(), show_bytes)))
        (keyed_fact("grey", "Other data", show_bytes(all - own)))
        (fact("Free on disks", show_bytes(overview.free_bytes)))
    };
    let bar = parts::bar(&[("first", files), ("second", trash.unwrap_or(0)), ("grey", all - own)], all);
    tile("Space", (overview.replication > 0).then(|| format!("{} usable", show_bytes(usable))), bar, facts)
}

/// How many bytes of files fit on servers with this free space. A server takes only one replica of a chunk, so the
/// largest servers may never fill.
fn usable_bytes(mut free: Vec<u64>, replicas: usize) -> u64 {
    free.sort_unstable();
    let replicas = replicas.min(free.len());
    let without_largest = |count: usize| {
        free[..free.len() - count].iter().copied().fold(0, u64::saturating_add) / (replicas - count) as u64
    };
    (0..replicas).map(without_largest).min().unwrap_or(0)
}

fn files(overview: &ClusterOverview) -> Html {
    let (unreadable, few) = (overview.chunks_unreadable, overview.chunks_below_goal);
    let counted = unreadable.zip(few).map(|(unreadable, few)| (unreadable, few.saturating_sub(unreadable)));
    let bar = match counted {
        // Even one bad chunk among millions gets a visible piece.
        Some((unreadable, few)) => {
            let [unreadable, few] =
                [unreadable, few].map(|bad| if bad == 0 { 0 } else { bad.max(overview.chunks / 50) });
            let whole = overview.chunks.saturating_sub(unreadable.saturating_add(few));
            parts::bar(&[("green", whole), ("yellow", few), ("red", unreadable)], overview.chunks)
        }
        None => parts::bar(&[], 0),
    };
    let facts = html! {
        @match counted {
            Some((0, 0)) => (keyed_fact("green", "Healthy chunks", show_count(overview.chunks))),
            Some((0, few)) => (keyed_fact("yellow", "Chunks to repair", show_count(few))),
            Some((unreadable, _)) => (keyed_fact("red", "Unreadable chunks", show_count(unreadable))),
            None => (fact("Chunks", show_count(overview.chunks))),
        }
        (fact("Directories", show_count(overview.directories)))
    };
    tile("Files", Some(show_count(overview.files)), bar, facts)
}

fn throughput(overview: &ClusterOverview) -> Html {
    let Some(now) = &overview.traffic else { return tile("Throughput", None, parts::bar(&[], 0), html! {}) };
    let [read, written] = [now.read_bytes, now.written_bytes].map(crate::look::values::whole);
    let facts = html! {
        (keyed_fact("first", "Read", bytes_a_second(now.read_bytes)))
        (keyed_fact("second", "Written", bytes_a_second(now.written_bytes)))
    };
    let bar = html! { div title={ "Calls: " (count_a_second(now.calls)) } { (parts::bar(&[("first", read), ("second", written)], read.saturating_add(written))) } };
    tile("Throughput", Some(bytes_a_second(now.read_bytes + now.written_bytes)), bar, facts)
}

fn spare(overview: &ClusterOverview) -> Html {
    let show = |spare: Option<u32>| match spare {
        None => parts::state(Color::Grey, UNKNOWN),
        Some(0) => parts::state(Color::Yellow, "none"),
        Some(spare) => html! { "any " (spare) },
    };
    let least = overview
        .spare_masters
        .zip(overview.spare_chunkservers)
        .map(|(masters, servers)| masters.min(servers));
    let value = least.map(|least| format!("{least} {}", if least == 1 { "server" } else { "servers" }));
    let facts = html! { (fact("Masters", show(overview.spare_masters))) (fact("Chunkservers", show(overview.spare_chunkservers))) };
    let caption = if least == Some(0) { "the next failure may do harm" } else { "can be lost without harm" };
    tile("Fault tolerance", value, html! { p.caption { (caption) } }, facts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_space_needs_a_server_for_each_replica() {
        assert_eq!(usable_bytes(vec![90; 4], 3), 120);
        assert_eq!(usable_bytes(vec![1000, 10, 20], 3), 10);
        assert_eq!(usable_bytes(vec![1000, 10, 20], 2), 30);
        assert_eq!(usable_bytes(Vec::new(), 3), 0);
    }
}
