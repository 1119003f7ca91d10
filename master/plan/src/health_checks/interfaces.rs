//! Health checks about gateways and mounts. They describe themselves, and any token can lie there, so none of these is
//! red.

use gfs_proto::overview::{Color, Finding, Light};
use gfs_proto::pb::ClusterOverview;
use gfs_proto::text::count_of;

use super::{Facts, Found};

pub(super) fn judge(facts: &Facts, found: &mut Found) {
    for door in &facts.doors {
        let name =
            door.name.replace(|letter: char| !letter.is_alphanumeric() && !".-_:/ ".contains(letter), "?");
        let subject = format!("door {name}");
        if door.kind == "gateway" && door.recent_errors > 0 {
            let text = format!(
                "{} failed at the gateway {name} in the last five minutes.",
                count_of(door.recent_errors, "request")
            );
            let advice =
                "Fix the other failed health checks first. This lists the slow and the failed requests:";
            found.add(
                Finding::new(Light::GatewayErrors, Color::Yellow, text)
                    .about(subject)
                    .advise(advice, "gfs slow"),
            );
        } else if door.kind == "mount" && door.lost_files > 0 {
            let text = format!(
                "The mount {name} could not save what was written to {}.",
                count_of(door.lost_files, "file")
            );
            let advice = "Its log names the files, and where their changes were kept. For a pod, use `kubectl logs`; else, on its machine:";
            let finding = Finding::new(Light::MountLostWrites, Color::Yellow, text).about(subject);
            found.add(finding.advise(advice, "journalctl --since -1h --grep 'gfs_mount'"));
        }
    }
}

/// Names the drives of `gfs single` that don't work. Their servers can't be started or removed by hand, so the usual advice goes.
pub(super) fn judge_drives(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    let masters = overview.masters.iter().map(|master| (master.name.clone(), &master.address));
    let servers = overview.chunkservers.iter().map(|server| (super::name_of(server.id), &server.address));
    let has_drives = facts.doors.iter().any(|door| !door.drives.is_empty());
    for (name, address) in masters.chain(servers).filter(|_| has_drives) {
        let Some(drive) = facts.failed_drive_at(address) else { continue };
        let is_silence =
            |finding: &Finding| finding.is(Light::MasterSilent) || finding.is(Light::ChunkserverSilent);
        for finding in found.findings.iter_mut().filter(|it| it.subject == name && is_silence(it)) {
            finding.advice =
                format!("It runs on the drive {}, and comes back with it. This shows the disks:", drive.path);
            "gfs disk list".clone_into(&mut finding.command);
        }
    }
    for drive in facts.doors.iter().flat_map(|door| &door.drives) {
        let finding = Finding::new(
            Light::DiskFailed,
            Color::Yellow,
            format!("The drive {} {}.", drive.path, drive.text),
        );
        let advice = "Mount it, or an empty drive in its place, and restart `gfs single`. The drive is rebuilt when this exits with 0:";
        found.add(finding.about(format!("drive {}", drive.path)).advise(advice, "gfs fsck"));
    }
}
