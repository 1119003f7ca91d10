//! The table of volumes with their masters, and the note on the page of a volume's own master.

use gfs_proto::overview::{ClusterOverview, Light, MasterOverview};
use gfs_proto::pb::VolumeOverview;
use gfs_proto::text::{escape_controls, show_count};
use maud::{Html, html};

use super::servers::master_state;
use crate::look::parts;
use crate::look::values::{moment, name, rough};

/// The volume, if this is the overview of one volume instead of a whole cluster. The master of a volume marks that by a
/// single row with the overview's own leader.
fn own_volume(overview: &ClusterOverview) -> Option<&VolumeOverview> {
    overview.volumes.first().filter(|volume| volume.leader == overview.leader)
}

/// The volumes of a whole cluster.
pub(super) fn listed(overview: &ClusterOverview) -> &[VolumeOverview] {
    if own_volume(overview).is_some() { &[] } else { &overview.volumes }
}

pub(super) fn own_note(overview: &ClusterOverview) -> Html {
    html! {
        @if let Some(volume) = own_volume(overview) {
            p #own-volume .note.accent { span {
                "This master serves only the metadata volume " strong { (name(&volume.path)) } ". The files, masters and health checks here are those of that volume. "
                code { "gfs ui" } " and the masters of the root group show the whole cluster."
            } }
        }
    }
}

pub(super) fn show(overview: &ClusterOverview) -> Html {
    let mut volumes: Vec<&VolumeOverview> = listed(overview).iter().collect();
    volumes.sort_by_key(|volume| std::cmp::Reverse(volume.color()));
    html! {
        @if !volumes.is_empty() {
            section #volumes {
                header.section { h2 { "Metadata volumes" } }
                div.card { table {
                    thead { tr {
                        th.grow { "Volume" } th { "State" } th.wide { "Masters" } th.number.wide { "Files" }
                        th.number.extra { "Chunks" } th.number.extra { "Last backup" }
                    } }
                    tbody { @for volume in volumes { (row(volume, overview)) } }
                } }
            }
        }
    }
}

fn row(volume: &VolumeOverview, overview: &ClusterOverview) -> Html {
    // A volume that has not answered this leader has no figures, and zeros would be lies.
    let known = |value: Html| html! { @if volume.masters.is_empty() { "\u{2013}" } @else { (value) } };
    let backup =
        volume.backup_at_ms.map_or_else(|| html! { "none known" }, |at| moment(at, overview.measured_at_ms));
    html! {
        tr {
            td.grow.cut title=(escape_controls(&volume.path)) { strong { (name(&volume.path)) } }
            td { (parts::state(volume.color(), &state(volume, overview))) }
            td.wide { (known(html! { div.members { @for master in &volume.masters { (member(master, volume)) } } })) }
            td.number.wide { (known(html! { (show_count(volume.files)) })) }
            td.number.extra { (known(html! { (show_count(volume.chunks)) })) }
            td.number.extra.muted { (known(backup)) }
        }
    }
}

fn state(volume: &VolumeOverview, overview: &ClusterOverview) -> String {
    let is_unmeasured =
        overview.findings.iter().any(|found| found.is(Light::Unmeasured) && found.volume == volume.path);
    match (&*volume.state, volume.silent_ms) {
        _ if !volume.leader.is_empty() || is_unmeasured => volume.color().word().to_owned(),
        ("new", _) => "not started".to_owned(),
        ("leaving", _) => "given up".to_owned(),
        (_, Some(ms)) => format!("down for {}", rough(ms)),
        (_, None) => "not heard from".to_owned(),
    }
}

fn member(master: &MasterOverview, volume: &VolumeOverview) -> Html {
    let leads = master.address == volume.leader;
    let title = format!("{} at {}: {}", master.role, master.address, master_state(master));
    html! {
        span title=(escape_controls(&title)) {
            (parts::sign(master.color())) (name(&master.name))
            @if leads || master.role == "shadow" { span.tag.accent[leads] { (name(&master.role)) } }
        }
    }
}
