//! Health checks about chunks: whether all data is there, and how safe it is.

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::text::{count_of, show_count};

use super::{Facts, Found, disks, live_servers, may_data_come_back, verb};
use crate::disks::is_in_service;

/// Chunks that lack replicas. Each is counted once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ChunkFaults {
    /// No replica is left, or a block is corrupt in all replicas.
    pub lost: u64,
    /// An operator has to choose a replica.
    pub undecided: u64,
    /// A live server has a replica, but its disk hangs or fails to read it now. The data may come back.
    pub on_bad_disks: u64,
    /// No replica can be read now, for another reason or one that was not looked for.
    pub away: u64,
    /// No replica can be read, but only deleted files have the chunk.
    pub unreadable_in_trash: u64,
    /// Some replicas can be read, but fewer than wanted.
    pub below_goal: u64,
    /// The fewest live replicas that any chunk has; `None` if there are no chunks. A coded chunk counts with its margin plus one.
    pub fewest_replicas: Option<u32>,
    /// Whether the findings should mention shards.
    pub may_be_coded: bool,
}

pub(super) fn judge(overview: &mut ClusterOverview, facts: &Facts, found: &mut Found) {
    let Some(faults) = facts.chunks else {
        (overview.chunks_unreadable, overview.chunks_below_goal) = (None, None);
        let finding = Finding::new(Light::Unmeasured, Color::Grey, "The leader is counting the replicas.");
        return found.add(finding.advise("Look again in a moment:", "gfs cluster status"));
    };
    let unreadable = faults.lost + faults.undecided + faults.on_bad_disks + faults.away;
    overview.chunks_unreadable = Some(unreadable);
    overview.chunks_below_goal = Some(unreadable + faults.unreadable_in_trash + faults.below_goal);
    let alive = overview.chunkservers.iter().filter(|server| server.alive).count();
    let of_a_new_file = overview.replication.min(u32::try_from(alive).unwrap_or(u32::MAX));
    overview.spare_chunkservers = Some(faults.fewest_replicas.unwrap_or(of_a_new_file).saturating_sub(1));

    let mut add = |count: u64, finding: Finding| {
        if count > 0 {
            found.add(finding);
        }
    };
    let chunks = |count| count_of(count, "chunk");
    let nor_shards = if faults.may_be_coded { ", nor enough shards" } else { "" };
    let pieces = if faults.may_be_coded { "replicas or shards" } else { "replicas" };
    let may_come_back = may_data_come_back(overview, facts);
    let bring_back = match disks::any_may_hide_data(overview, facts) {
        true => "Fix the failed disks, and start any chunkservers that are down.",
        false => "Start the chunkservers that are down.",
    };

    let (text, advice) = if may_come_back {
        (
            format!(
                "No good replica of {} is on a working disk{nor_shards}, but the data may come back.",
                chunks(faults.lost)
            ),
            format!("Keep the files. {bring_back} This names the files:"),
        )
    } else {
        (
            format!("No good replica is left of {}{nor_shards}.", chunks(faults.lost)),
            "First save what is left of each file with `gfs get --salvage PATH LOCAL`. Then store the file again, from a copy \
             elsewhere if you have one. This names the files:"
                .to_owned(),
        )
    };
    add(faults.lost, Finding::new(Light::ChunksLost, Color::Red, text).advise(advice, "gfs fsck"));

    let text =
        format!("{} can't be read until you choose a replica: each may lack data.", chunks(faults.undecided));
    let mut advice = "This shows what the replicas hold, and the command that chooses one:".to_owned();
    if may_come_back {
        advice = format!("A better replica may come back, so choose as a last resort. {bring_back} {advice}");
    }
    add(faults.undecided, Finding::new(Light::ChunksUndecided, Color::Red, text).advise(advice, "gfs fsck"));

    let text = format!(
        "{} can't be read, because disks hang or fail to read. The data may come back.",
        chunks(faults.on_bad_disks)
    );
    let advice = "Keep the files. Check the disks that `gfs disk list` shows with errors, and the owner and modes of their \
                  files. This names the files:";
    let finding = Finding::new(Light::ChunksUnreadable, Color::Red, text).about("disks");
    add(faults.on_bad_disks, finding.advise(advice, "gfs fsck"));

    let text = format!(
        "{} {} no replica on a live chunkserver{nor_shards}.",
        chunks(faults.away),
        verb(faults.away, "has", "have")
    );
    let advice = format!("{bring_back} This names the files, and the servers that have their {pieces}:");
    add(faults.away, Finding::new(Light::ChunksUnreadable, Color::Red, text).advise(advice, "gfs fsck"));

    let text = format!(
        "{} of deleted files can't be read, so these files can't be restored.",
        chunks(faults.unreadable_in_trash)
    );
    let finding = Finding::new(Light::ChunksUnreadable, Color::Yellow, text).about("trash");
    let finding = if may_come_back {
        finding.advise(format!("{bring_back} This shows the servers and their disks:"), "gfs df")
    } else {
        let advice = "To save what is left of a file, undelete it and use `gfs get --salvage`. If nobody needs what is in the trash:";
        finding.advise(advice, facts.for_own_group("gfs trash empty", ""))
    };
    add(faults.unreadable_in_trash, finding);

    let finding = below_goal(faults.below_goal, overview, facts);
    add(faults.below_goal, finding.planned_if(is_maintenance_the_only_cause(overview, facts)));

    let misplaced = facts.details.chunks_misplaced;
    let text =
        format!("{} {} in fewer racks than possible.", chunks(misplaced), verb(misplaced, "is", "are"));
    let advice = format!(
        "The leader moves {pieces}. If the number does not fall, add space in the racks that lack it:"
    );
    add(misplaced, Finding::new(Light::ChunksMisplaced, Color::Yellow, text).advise(advice, "gfs df"));
}

/// Whether a server is in maintenance, and nothing else is known that costs replicas or keeps them from being made.
fn is_maintenance_the_only_cause(overview: &ClusterOverview, facts: &Facts) -> bool {
    let servers = &overview.chunkservers;
    let mut disks = live_servers(overview, facts).flat_map(|(_, details)| &details.disks);
    servers.iter().any(|server| server.maintenance_ms.is_some())
        && servers.iter().all(|server| server.alive || server.maintenance_ms.is_some())
        && servers.len() >= overview.replication as usize
        && facts.details.servers_full == 0
        && disks.all(is_in_service)
}

fn below_goal(count: u64, overview: &ClusterOverview, facts: &Facts) -> Finding {
    let may_be_coded = facts.chunks.is_some_and(|faults| faults.may_be_coded);
    let pieces = if may_be_coded { "replicas or shards" } else { "replicas" };
    let lack =
        format!("{} {} fewer {pieces} than wanted", count_of(count, "chunk"), verb(count, "has", "have"));
    let finding = |text| Finding::new(Light::ChunksBelowGoal, Color::Yellow, text);
    let without_place = facts.details.chunks_without_place.min(count);
    let these = match without_place {
        0 if may_be_coded => {
            let advice = "The leader replaces them, unless their servers are in maintenance. It waits longer for the shards of \
                          a server that is down: `gfs explain PATH` tells how long. This names the files:";
            return finding(format!("{lack}.")).advise(advice, "gfs fsck");
        }
        0 => {
            let advice =
                "The leader copies them, unless their servers are in maintenance. This names the files:";
            return finding(format!("{lack}.")).advise(advice, "gfs fsck");
        }
        all if all == count => verb(count, "it", "them").to_owned(),
        some => format!("{} of them", show_count(some)),
    };
    let advice = match facts.details.servers_full {
        _ if disks::any_may_hide_data(overview, facts) => {
            "Fix the failed disks, or add disks. This shows the free space:"
        }
        full if full == 0 || may_data_come_back(overview, facts) => {
            "Start the chunkservers that are down, or add one. This lists them:"
        }
        _ => "Add disks or chunkservers, or delete files. This shows the free space:",
    };
    finding(format!("{lack}, and no other chunkserver can take {these}.")).advise(advice, "gfs df")
}
