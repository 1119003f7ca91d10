//! Whether the cluster survives the loss of each of its machines.

use std::collections::BTreeSet;

use gfs_proto::overview::Light;
use gfs_proto::pb::{ClusterOverview, Color, Finding};
use gfs_proto::text::count_of;

use super::{Facts, Found};
use crate::machines::machine_of;

/// With fewer machines, no placement of masters survives the loss of each. So there is nothing to warn of.
const MACHINES_MIN: usize = 3;

pub(super) fn judge(overview: &mut ClusterOverview, facts: &Facts, found: &mut Found) {
    let voters = overview.masters.iter().filter(|master| master.role != "shadow");
    let voters: Vec<&str> = voters.map(|master| machine_of(&master.address)).collect();
    let servers = overview.chunkservers.iter().map(|server| machine_of(&server.address));
    let machines: BTreeSet<&str> = voters.iter().copied().chain(servers).collect();
    let mut critical = Vec::new();
    for machine in &machines {
        let masters = voters.iter().filter(|voter| *voter == machine).count();
        let has_majority = voters.len() - masters <= voters.len() / 2;
        let chunks = facts
            .chunks_by_machine
            .as_ref()
            .and_then(|counts| counts.get(*machine))
            .copied()
            .unwrap_or_default();
        if has_majority || chunks.all > 0 {
            critical.push((*machine).to_owned());
        }
        let warn = |text: String| Finding::new(Light::MachineCritical, Color::Yellow, text);
        // A lone master is a choice, and so is a lone chunkserver.
        if machines.len() >= MACHINES_MIN && has_majority && masters > 1 {
            let text = format!(
                "The machine {machine} has {masters} of the {} masters, so the cluster stops without it.",
                voters.len()
            );
            let advice =
                "Add masters on other machines, or remove some on this one. This shows where they are:";
            found.add(
                warn(text)
                    .about(format!("masters on {machine}"))
                    .advise(advice, facts.master_command("list")),
            );
        }
        let has_several =
            overview.chunkservers.iter().filter(|it| machine_of(&it.address) == *machine).count() > 1;
        if machines.len() >= MACHINES_MIN && chunks.misplaced > 0 && has_several {
            let text = format!(
                "Without the machine {machine}, {} can't be read.",
                count_of(chunks.misplaced, "chunk")
            );
            let advice = "Give the chunkservers of each machine one --rack of their own. An erasure code must have no more shards on \
                          one machine than it has parity shards. This shows the racks:";
            found.add(warn(text).about(format!("chunks on {machine}")).advise(advice, "gfs server list"));
        }
    }
    let count = u32::try_from(machines.len()).unwrap_or(u32::MAX);
    (overview.machines, overview.critical_machines) = (count, critical);
    // The last pass over the chunks may be older than the loss of a server.
    overview.machines_checked =
        facts.chunks_by_machine.is_some() && overview.spare_chunkservers.is_some_and(|spare| spare > 0);
}
