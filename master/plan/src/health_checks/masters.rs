//! Health checks about the masters and the leader's background work.

use std::time::Duration;

use gfs_proto::overview::{ClusterOverview, Color, Finding, Light, MasterOverview};
use gfs_proto::tasks::FailingTask;
use gfs_proto::text::{count_of, show_bytes, show_rough_duration};

use super::{Facts, Found, show_millis};

/// A new leader has heard from all running masters after this long.
const FIRST_ANSWER: Duration = Duration::from_secs(3);
/// A master's disk is nearly full with less than this beyond what the master keeps free.
const FREE_BYTES_MIN: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct MasterFaults {
    /// Whether it lacks entries that the leader has applied many seconds ago.
    pub is_behind: bool,
    /// How far its clock is ahead of the masters' common time, if it is far off.
    pub clock_ahead_ms: Option<i64>,
    /// Lines that its audit log has lost lately.
    pub audit_lines_lost: u64,
    pub disk_hangs_for: Option<Duration>,
    /// Whether it is the only voter that is left of several.
    pub is_last_voter: bool,
}

pub(super) fn judge(overview: &mut ClusterOverview, facts: &Facts, found: &mut Found) {
    let ids = facts.details.status.iter().flat_map(|status| &status.masters).map(|master| master.id);
    let faults = ids.map(|id| facts.masters.get(&id).copied().unwrap_or_default());
    let masters: Vec<(&MasterOverview, MasterFaults)> = overview.masters.iter().zip(faults).collect();
    let voters = || masters.iter().filter(|(master, _)| master.role != "shadow");
    let working = voters().filter(|(master, faults)| master.lag.is_some() && faults.disk_hangs_for.is_none());
    // `None` if changes can't be committed.
    let margin = working.count().checked_sub(voters().count() / 2 + 1);
    let spare = u32::try_from(margin.unwrap_or(0)).unwrap_or(u32::MAX);
    for (master, faults) in masters {
        if let Some(time) = faults.disk_hangs_for {
            found.add(hanging_disk(master, time, margin, facts));
        }
        if master.lag.is_none() {
            // A master that can't store its vote for a new leader does not answer that leader. A restart would not help.
            if faults.disk_hangs_for.is_none() {
                found.add(silent_master(master, spare, facts));
            }
            continue;
        }
        let findings = [
            full_disk(master, facts),
            behind(master, faults, facts),
            wrong_clock(master, faults),
            lost_audit_lines(master, faults, facts),
            last_voter_without_backup(master, faults, facts),
        ];
        for finding in findings.into_iter().flatten() {
            found.add(finding.about(&master.name));
        }
    }
    overview.spare_masters = Some(spare);
    facts.failing_tasks.iter().for_each(|task| found.add(failing_task(task, facts)));
}

fn silent_master(master: &MasterOverview, spare: u32, facts: &Facts) -> Finding {
    let MasterOverview { name, address, .. } = master;
    if master.silent_ms.is_none() && facts.reign < FIRST_ANSWER {
        let text = format!("{name} has not answered the new leader yet.");
        return Finding::new(Light::Unmeasured, Color::Grey, text)
            .about(name)
            .advise("Look again in a moment:", "gfs cluster status");
    }
    let time =
        master.silent_ms.map_or_else(|| "this leader".to_owned(), |ms| format!("for {}", show_millis(ms)));
    let (kind, danger) = (kind_of(master), describe_danger(master, spare == 0, facts));
    let text = format!("The {kind} {name} at {address} has not answered {time}.{danger}");
    Finding::new(Light::MasterSilent, Color::Yellow, text).about(name).advise(
        format!(
            "Start it again, and read its log. If that says that its files are damaged, start it with an empty directory and \
             --join. If it is lost permanently, add a new {kind}, and then remove this one:"
        ),
        facts.master_command(&format!("remove {name}")),
    )
}

fn kind_of(master: &MasterOverview) -> &'static str {
    if master.role == "shadow" { "shadow" } else { "master" }
}

fn describe_danger(master: &MasterOverview, has_no_spare: bool, facts: &Facts) -> &'static str {
    match facts.served_volume {
        _ if master.role == "shadow" || !has_no_spare => "",
        Some(_) => " If one more master fails, the volume stops.",
        None => " If one more master fails, the cluster stops.",
    }
}

/// `margin` is the number of working voters beyond a majority.
fn hanging_disk(master: &MasterOverview, time: Duration, margin: Option<usize>, facts: &Facts) -> Finding {
    let MasterOverview { name, address, .. } = master;
    let (color, danger) = match margin {
        None if master.role != "shadow" => {
            (Color::Red, " Too few masters can store changes, so all changes fail.")
        }
        _ => (Color::Yellow, describe_danger(master, margin == Some(0), facts)),
    };
    let (kind, time) = (kind_of(master), show_rough_duration(time));
    let text = format!("The disk of the {kind} {name} at {address} has not answered for {time}.{danger}");
    Finding::new(Light::MasterDiskHangs, color, text).about(name).advise(
        format!("The {kind} counts toward the quorum again when its disk answers. On that machine, this shows what the kernel knows:"),
        "journalctl --dmesg --since -1h",
    )
}

/// Warns if the only voter left of a group has no backup. The check for old backups is silent until there is a first one.
fn last_voter_without_backup(
    master: &MasterOverview,
    faults: MasterFaults,
    facts: &Facts,
) -> Option<Finding> {
    let MasterOverview { name, address, .. } = master;
    (faults.is_last_voter && facts.checks.last_backup_ms.is_none()).then(|| {
        let text = format!(
            "{name} at {address} is the only master that is left, and no backup of it is recorded. Without its disk, no \
             file can be found."
        );
        Finding::new(Light::OldBackup, Color::Yellow, text)
            .advise("Start two more masters with empty directories and --join, and make a backup:", "gfs backup FILE")
    })
}

fn full_disk(master: &MasterOverview, facts: &Facts) -> Option<Finding> {
    let MasterOverview { name, address, .. } = master;
    let (color, text) = match master.free_bytes? {
        0 => (
            Color::Red,
            format!(
                "The disk of {name} at {address} is full. If most masters' disks are full, no files can be created."
            ),
        ),
        free @ ..FREE_BYTES_MIN => {
            (Color::Yellow, format!("The disk of {name} at {address} has only {} left.", show_bytes(free)))
        }
        _ => return None,
    };
    let advice = "Free some space on that machine, or enlarge the disk. This shows the space of each master:";
    Some(Finding::new(Light::MasterFull, color, text).advise(advice, facts.master_command("list")))
}

fn behind(master: &MasterOverview, faults: MasterFaults, facts: &Facts) -> Option<Finding> {
    let MasterOverview { name, address, .. } = master;
    faults.is_behind.then(|| {
        let text = format!("{name} at {address} answers, but does not keep up with the leader.");
        let advice = "A new master catches up by itself. Otherwise check its disk and its network. This shows its lag:";
        Finding::new(Light::MasterBehind, Color::Yellow, text).advise(advice, facts.master_command("list"))
    })
}

fn wrong_clock(master: &MasterOverview, faults: MasterFaults) -> Option<Finding> {
    let MasterOverview { name, address, .. } = master;
    let ahead_ms = faults.clock_ahead_ms?;
    let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let text = format!(
        "The clock of {name} at {address} is {} {way} the masters' common time.",
        show_millis(ahead_ms.unsigned_abs())
    );
    Some(
        Finding::new(Light::WrongClock, Color::Yellow, text)
            .advise("Synchronize the clock of that machine:", "timedatectl set-ntp true"),
    )
}

fn lost_audit_lines(master: &MasterOverview, faults: MasterFaults, facts: &Facts) -> Option<Finding> {
    (faults.audit_lines_lost > 0).then(|| {
        let lines = count_of(faults.audit_lines_lost, "line");
        let text = format!("{} at {} could not write {lines} of its audit log.", master.name, master.address);
        let advice =
            "Give its directory `audit` more space or a faster disk. On that machine, this shows the cause:";
        let unit = if facts.served_volume.is_some() { "'gfs-master*'" } else { "gfs-master" };
        Finding::new(Light::AuditLinesLost, Color::Yellow, text)
            .advise(advice, format!("journalctl -u {unit} --grep 'audit log'"))
    })
}

fn failing_task(task: &FailingTask, facts: &Facts) -> Finding {
    let FailingTask { name, purpose, time, error } = task;
    let time = show_rough_duration(*time);
    let fault = error.as_ref().map_or_else(
        || format!("has not finished for {time}"),
        |error| format!("has failed for {time}: {error}"),
    );
    Finding::new(
        Light::TaskFailing,
        Color::Yellow,
        format!("The leader's task \"{name}\", which {purpose}, {fault}."),
    )
    .about(*name)
    .advise(
        "The leader's log has the whole error. If the cause is on its machine, let another master lead:",
        facts.master_command("transfer-leader"),
    )
}
