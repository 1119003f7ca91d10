//! Health checks about chunks: whether all data is there, and how safe it is.

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light};
use gfs_proto::text::{count_of, show_count};

use super::{Facts, Found, verb};

/// Chunks that lack replicas. Each is counted once.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ChunkFaults {
    /// No replica is left, or a block is corrupt in all replicas.
    pub(crate) lost: u64,
    /// An operator has to choose a replica.
    pub(crate) undecided: u64,
    /// A live server has a replica, but its disk hangs or fails to read it now. The data may come back.
    pub(crate) on_bad_disks: u64,
    /// No replica can be read now, for another reason or one that was not looked for.
    pub(crate) away: u64,
    /// No replica can be read, but only deleted files have the chunk.
    pub(crate) unreadable_in_trash: u64,
    /// Some replicas can be read, but fewer than wanted.
    pub(crate) below_goal: u64,
    /// The fewest live replicas that any chunk has; `None` if there are no chunks.
    pub(crate) fewest_replicas: Option<u32>,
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
    let text = format!("No good replica is left of {}.", chunks(faults.lost));
    let advice = "Fetch the files from a copy elsewhere, or remove them. This names them:";
    add(faults.lost, Finding::new(Light::ChunksLost, Color::Red, text).advise(advice, "gfs fsck"));

    let text =
        format!("{} can't be read until you choose a replica: each may lack data.", chunks(faults.undecided));
    let advice = "This shows what the replicas hold, and the command that chooses one:";
    add(faults.undecided, Finding::new(Light::ChunksUndecided, Color::Red, text).advise(advice, "gfs fsck"));

    let text = format!(
        "{} {} no replica on a live chunkserver.",
        chunks(faults.away),
        verb(faults.away, "has", "have")
    );
    let advice =
        "Start the silent chunkservers. This names the files, and the servers that have their replicas:";
    add(faults.away, Finding::new(Light::ChunksUnreadable, Color::Red, text).advise(advice, "gfs fsck"));

    let text = format!(
        "{} of deleted files can't be read, so these files can't be restored.",
        chunks(faults.unreadable_in_trash)
    );
    let advice = "Start the silent chunkservers, if there are any. Or, if nobody needs what is in the trash:";
    let finding = Finding::new(Light::ChunksUnreadable, Color::Yellow, text).about("trash");
    add(faults.unreadable_in_trash, finding.advise(advice, facts.for_own_group("gfs trash empty", "")));

    add(faults.below_goal, below_goal(faults.below_goal, facts));

    let misplaced = facts.details.chunks_misplaced;
    let text =
        format!("{} {} in fewer racks than possible.", chunks(misplaced), verb(misplaced, "is", "are"));
    let advice =
        "The leader moves replicas. If the number does not fall, add space in the racks that lack it:";
    add(misplaced, Finding::new(Light::ChunksMisplaced, Color::Yellow, text).advise(advice, "gfs df"));
}

fn below_goal(count: u64, facts: &Facts) -> Finding {
    let lack =
        format!("{} {} fewer replicas than wanted", count_of(count, "chunk"), verb(count, "has", "have"));
    let finding = |text| Finding::new(Light::ChunksBelowGoal, Color::Yellow, text);
    let without_place = facts.details.chunks_without_place.min(count);
    let these = match without_place {
        0 => {
            let advice =
                "The leader copies them, unless their servers are in maintenance. This names the files:";
            return finding(format!("{lack}.")).advise(advice, "gfs fsck");
        }
        all if all == count => verb(count, "it", "them").to_owned(),
        some => format!("{} of them", show_count(some)),
    };
    let advice = match facts.details.servers_full {
        0 => "Start the silent chunkservers, or add one. This lists them:",
        _ => "Add disks or chunkservers, or delete files. This shows who has room:",
    };
    finding(format!("{lack}, and no other chunkserver can take {these}.")).advise(advice, "gfs df")
}
