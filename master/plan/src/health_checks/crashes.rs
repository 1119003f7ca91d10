//! The health check about servers that keep crashing. They may be back so soon that no other check lasts.

use gfs_proto::id::MasterId;
use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};

use super::{Facts, Found, name_of};

/// This many crashes within an hour are no accident.
const CRASHES_MIN: u64 = 3;

pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    let mut add = |name: String, address: &str, unit: &str, crashes: Option<&u64>| {
        let Some(count) = crashes.filter(|count| **count >= CRASHES_MIN) else { return };
        let text = format!("{name} at {address} has crashed and started again {count} times within an hour.");
        let advice = "Look for the cause, such as a lack of memory. A clean restart ends this warning. On that machine, this \
                      shows how the server ended:";
        let command = format!("journalctl -u {unit} --since -1h");
        found.add(Finding::new(Light::CrashLoop, Color::Yellow, text).about(name).advise(advice, command));
    };
    for master in facts.details.status.iter().flat_map(|status| &status.masters) {
        let unit = match master.voter {
            _ if facts.served_volume.is_some() => "'gfs-master*'",
            true => "gfs-master",
            false => "gfs-shadow",
        };
        let name = MasterId::from_raw(master.id).name().to_string();
        add(name, &master.address, unit, facts.master_crashes.get(&master.id));
    }
    for server in &overview.chunkservers {
        add(
            name_of(server.id),
            &server.address,
            "gfs-chunkserver",
            facts.chunkserver_crashes.get(&server.id),
        );
    }
}
