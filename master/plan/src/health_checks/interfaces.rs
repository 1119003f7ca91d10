//! Health checks about gateways and mounts. They describe themselves, and any token can lie there, so none of these is
//! red.

use gfs_proto::overview::{Color, Finding, Light};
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
