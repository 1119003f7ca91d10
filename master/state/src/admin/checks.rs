//! The alarm that stops all deletions, the progress of the masters' comparisons, and the date of the last backup.

use gfs_proto::time::UnixMs;

use crate::change::Change;
use crate::lookup::read;
use crate::schema::checks::{Acquittal, Alarm, BackupPeriod, Backups, FAULTS_MAX, Fault, Round};
use crate::schema::command::{CHECKS_LEVEL, Command};
use crate::schema::format::system;
use crate::schema::reply::{Applied, Rejected};
use crate::schema::table::{Table, View};

/// `None` while deletions go on.
pub fn alarm(view: &dyn View) -> Result<Option<Alarm>, Rejected> {
    read::row(view, Table::System, &system::ALARM)
}

pub fn are_deletions_stopped(view: &dyn View) -> bool {
    view.get(Table::System, &system::ALARM).is_some()
}

pub fn acquittal(view: &dyn View) -> Result<Acquittal, Rejected> {
    Ok(read::row(view, Table::System, &system::ACQUITTAL)?.unwrap_or_default())
}

pub fn round(view: &dyn View) -> Result<Round, Rejected> {
    Ok(read::row(view, Table::System, &system::ROUND)?.unwrap_or_default())
}

pub fn backups(view: &dyn View) -> Result<Backups, Rejected> {
    Ok(read::row(view, Table::System, &system::BACKUPS)?.unwrap_or_default())
}

/// Guard collected_after_alarm: the leader may have proposed the command before it knew of the alarm.
pub(crate) fn refuse_if_stopped(change: &Change<'_>, command: &Command) -> Result<(), Rejected> {
    let is_stopped =
        command.deletes_for_good() && change.level() >= CHECKS_LEVEL && are_deletions_stopped(change.view());
    if is_stopped { Err(Rejected::DeletionsStopped {}) } else { Ok(()) }
}

/// The faults that would raise the alarm or add to it.
pub fn new_faults(view: &dyn View, faults: &[Fault]) -> Result<Vec<Fault>, Rejected> {
    let acquittal = acquittal(view)?;
    let mut alarm = alarm(view)?.unwrap_or(Alarm { since: UnixMs::default(), faults: Vec::new() });
    let known = alarm.faults.len();
    for fault in faults {
        if !acquittal.covers(fault) && alarm.lacks(fault) {
            alarm.faults.push(fault.clone());
        }
    }
    Ok(alarm.faults.split_off(known))
}

pub(crate) fn stop_deletions(change: &mut Change<'_>, faults: &[Fault]) -> Result<Applied, Rejected> {
    let new = new_faults(change.view(), faults)?;
    if faults.is_empty() || !new.is_empty() {
        let mut alarm = alarm(change.view())?.unwrap_or(Alarm { since: change.date(), faults: Vec::new() });
        alarm.faults.extend(new);
        change.put_system_row(system::ALARM.to_vec(), &alarm);
    }
    Ok(Applied::Done {})
}

pub(crate) fn resume_deletions(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    let Some(alarm) = alarm(change.view())? else { return Ok(Applied::Done {}) };
    let mut rules = acquittal(change.view())?.rules;
    for rule in alarm.faults.iter().filter_map(Fault::shared_rule) {
        if !rules.contains(rule) && rules.len() < FAULTS_MAX {
            rules.push(rule.clone());
        }
    }
    change.put_system_row(system::ACQUITTAL.to_vec(), &Acquittal { index: change.index(), rules });
    change.remove_system_row(system::ALARM.to_vec());
    Ok(Applied::Done {})
}

pub(crate) fn note_round(
    change: &mut Change<'_>,
    round: &Round,
    was_flawless: bool,
) -> Result<Applied, Rejected> {
    change.put_system_row(system::ROUND.to_vec(), round);
    let acquittal = acquittal(change.view())?;
    if was_flawless && !acquittal.rules.is_empty() {
        change.put_system_row(system::ACQUITTAL.to_vec(), &Acquittal { rules: Vec::new(), ..acquittal });
    }
    Ok(Applied::Done {})
}

pub(crate) fn note_backup(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    let backups = Backups { last_at: Some(change.date()), ..backups(change.view())? };
    change.put_system_row(system::BACKUPS.to_vec(), &backups);
    Ok(Applied::Done {})
}

pub(crate) fn set_backup_period(change: &mut Change<'_>, period_ms: u64) -> Result<Applied, Rejected> {
    let mut backups = backups(change.view())?;
    // A script that repeats the setting must not put off the first warning.
    if backups.period.as_ref().is_none_or(|period| period.period_ms != period_ms) {
        backups.period = Some(BackupPeriod { period_ms, set_at: change.date() });
        change.put_system_row(system::BACKUPS.to_vec(), &backups);
    }
    Ok(Applied::Done {})
}
