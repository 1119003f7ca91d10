//! Health checks about chunkservers.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::overview::{ChunkserverOverview, ClusterOverview, Color, Finding, Light};
use gfs_proto::pb::ServerDetails;
use gfs_proto::text::{count_of, show_rough_duration};

use super::{Facts, Found, list_names, live_servers, name_of, show_millis};

/// A certificate with less time left has failed to be renewed for ten days.
const CERTIFICATE_LEFT_MIN: Duration = Duration::from_secs(10 * 24 * 3600);
const _: () =
    assert!(2 * CERTIFICATE_LEFT_MIN.as_secs() <= gfs_proto::access::certificate::RENEW_BEFORE.as_secs());

pub(super) fn judge(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    judge_silence(overview, facts, found);
    for (server, details) in live_servers(overview, facts) {
        let findings = [unreachable(server, details), slow(server, details), stuck_drain(server, details)];
        findings.into_iter().flatten().for_each(|finding| found.add(finding.about(name_of(server.id))));
    }
    for (server, time) in &facts.failing_deletions {
        let text = format!(
            "The leader's requests to delete garbage on {server} have failed for {}.",
            show_rough_duration(*time)
        );
        let advice = "Its space is not freed meanwhile. Check its address, its disks and its log. This shows where it is:";
        found.add(
            Finding::new(Light::TaskFailing, Color::Yellow, text)
                .about(server.to_string())
                .advise(advice, "gfs server list"),
        );
    }
    for (server, left) in facts.certificates.iter().filter(|(_, left)| *left < CERTIFICATE_LEFT_MIN) {
        let (color, text) = match left.is_zero() {
            true => (
                Color::Red,
                format!("The certificate of {server} has expired, so clients refuse that server."),
            ),
            false => (
                Color::Yellow,
                format!(
                    "{server} does not renew its certificate, which expires in {}.",
                    show_rough_duration(*left)
                ),
            ),
        };
        let advice = "Correct the clock of its machine. It renews the certificate when it starts:";
        found.add(
            Finding::new(Light::Certificate, color, text)
                .about(server.to_string())
                .advise(advice, "systemctl restart gfs-chunkserver"),
        );
    }
}

/// The silent servers of a rack are one failed health check, because they tend to have one cause.
fn judge_silence(overview: &ClusterOverview, facts: &Facts, found: &mut Found) {
    let mut racks: BTreeMap<&str, Vec<&ChunkserverOverview>> = BTreeMap::new();
    for server in overview.chunkservers.iter().filter(|server| !server.alive) {
        // A master that has just started has not heard from all servers yet.
        if server.silent_ms.is_none() && facts.chunks.is_none() {
            found.mark(&name_of(server.id), Color::Grey);
        } else if facts.failed_drive_at(&server.address).is_some() {
            found.add(silent_server(server));
        } else if server.maintenance_ms.is_some() {
            found.add(silent_server(server).planned_if(true));
        } else {
            racks.entry(&server.rack).or_default().push(server);
        }
    }
    for (rack, silent) in racks {
        if rack.is_empty() || silent.len() == 1 {
            silent.into_iter().for_each(|server| found.add(silent_server(server)));
            continue;
        }
        let names: Vec<String> = silent.iter().map(|server| name_of(server.id)).collect();
        names.iter().for_each(|name| found.mark(name, Color::Yellow));
        let all = overview.chunkservers.iter().filter(|server| server.rack == rack).count();
        let which =
            if names.len() == all { format!("All {all}") } else { format!("{} of the {all}", names.len()) };
        let text = format!("{which} chunkservers of rack {rack} are not responding: {}.", list_names(&names));
        let advice =
            "Check the power and the network of that rack, and start them. This shows where they are:";
        found.add(
            Finding::new(Light::ChunkserverSilent, Color::Yellow, text)
                .about(format!("rack {rack}"))
                .advise(advice, "gfs server list"),
        );
    }
}

fn silent_server(server: &ChunkserverOverview) -> Finding {
    let (name, address) = (name_of(server.id), &server.address);
    let time = server
        .silent_ms
        .map_or_else(|| "since the leader started".to_owned(), |ms| format!("for {}", show_millis(ms)));
    let silence = format!("The chunkserver {name} at {address} has not responded {time}.");
    let forget = format!("gfs server forget {name}");
    let finding = |text| Finding::new(Light::ChunkserverSilent, Color::Yellow, text).about(&name);
    match server.maintenance_ms {
        _ if server.chunks_left == Some(0) => {
            finding(format!("{silence} It was drained.")).advise("Remove it from the cluster:", forget)
        }
        Some(left) => finding(format!("{silence} Its maintenance lasts another {}.", show_millis(left)))
            .advise(
                "Start it when you are done. If it won't come back, let the others replace its replicas:",
                format!("gfs server maintenance {name} --end"),
            ),
        None => finding(silence)
            .advise("Start it again. If it is lost permanently, remove it from the cluster:", forget),
    }
}

fn unreachable(server: &ChunkserverOverview, details: &ServerDetails) -> Option<Finding> {
    (!details.unreachable.is_empty()).then(|| {
        let (name, address) = (name_of(server.id), &server.address);
        let text = format!(
            "{name} sends heartbeats, but can't be reached at {address}, so it gets no chunks: {}.",
            details.unreachable
        );
        let advice =
            "Open that port in the firewall, or start the server with the address at which others reach it:";
        Finding::new(Light::ChunkserverUnreachable, Color::Yellow, text)
            .advise(advice, "gfs chunkserver --advertise HOST:PORT")
    })
}

fn slow(server: &ChunkserverOverview, details: &ServerDetails) -> Option<Finding> {
    server.slow.then(|| {
        let (name, ServerDetails { slow_ms, others_ms, .. }) = (name_of(server.id), details);
        let text = format!(
            "{name} at {} takes {slow_ms} ms for a write, the others {others_ms} ms, so writes avoid it.",
            server.address
        );
        let advice = "Check its disks and its network. To take it out of use:";
        Finding::new(Light::ChunkserverSlow, Color::Yellow, text)
            .advise(advice, format!("gfs server drain {name}"))
    })
}

fn stuck_drain(server: &ChunkserverOverview, details: &ServerDetails) -> Option<Finding> {
    (!details.drain_waits_for.is_empty()).then(|| {
        let (name, left) = (name_of(server.id), count_of(server.chunks_left.unwrap_or_default(), "chunk"));
        let text = format!("The drain of {name} has {left} left, and waits for {}.", details.drain_waits_for);
        let advice = "Provide what it waits for, or cancel the drain:";
        Finding::new(Light::DrainStuck, Color::Yellow, text)
            .advise(advice, format!("gfs server drain {name} --cancel"))
    })
}
