//! The rows of the masters' checks of themselves, and of backups. They exist from cluster version 10 on.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::id::{LogIndex, MasterId};
use gfs_proto::time::UnixMs;

use crate::schema::codec::record;
use crate::schema::table::Table;

/// Once a backup was made, the next one is expected within this time, unless an operator has set another.
const BACKUP_PERIOD_DEFAULT: Duration = Duration::from_secs(2 * 24 * 3600);
/// An alarm with this many faults takes only those that name another master or another rule.
const FAULTS_ENOUGH: usize = 16;
/// Maximum number of faults of an alarm.
pub(crate) const FAULTS_MAX: usize = 64;

record! {
    /// While this row exists, nothing is deleted.
    pub struct Alarm {
        since: UnixMs,
        /// Empty if only an operator has stopped the deletions.
        faults: Vec<Fault>,
    }
}

record! {
    /// A difference between masters, or a row that breaks an invariant.
    pub struct Fault {
        /// For operators. It names tables and ids, never values or names of files.
        text: String,
        /// The masters that are wrong; empty if all are, or if no majority tells.
        masters: Vec<MasterId>,
        /// The invariant that is broken; `None` for a difference.
        rule: Option<String>,
    }
}

record! {
    /// What an operator has settled by letting the deletions go on.
    #[derive(Default)]
    pub struct Acquittal {
        /// What commands did before this log index raises no further alarm.
        index: LogIndex,
        /// Invariants that all masters broke. They raise no alarm until a whole round has found them kept.
        rules: Vec<String>,
    }
}

record! {
    /// A place in the order of all rows: by table, then by key.
    #[derive(Default)]
    pub struct RowPosition {
        /// An index into [`Table::ALL`].
        table: u8,
        key: Vec<u8>,
    }
}

record! {
    /// The round in which the masters compare all rows.
    #[derive(Default)]
    pub struct Round {
        /// All masters and shadows have compared the rows before this one.
        next: RowPosition,
        /// Whether one of those rows breaks an invariant.
        has_broken_rows: bool,
        /// When the round before this one ended.
        last_ended_at: Option<UnixMs>,
    }
}

record! {
    #[derive(Default)]
    pub struct Backups {
        last_at: Option<UnixMs>,
        /// `None` until an operator sets it.
        period: Option<BackupPeriod>,
    }
}

record! {
    pub struct BackupPeriod {
        /// 0 if no backup is expected.
        period_ms: u64,
        set_at: UnixMs,
    }
}

impl Fault {
    /// The invariant that is broken, if all masters break it.
    pub fn shared_rule(&self) -> Option<&String> {
        self.rule.as_ref().filter(|_| self.masters.is_empty())
    }
}

impl Alarm {
    /// Whether a fault tells operators something that this alarm does not.
    pub fn lacks(&self, fault: &Fault) -> bool {
        let is_alike = |known: &Fault| (&known.masters, &known.rule) == (&fault.masters, &fault.rule);
        let room = if self.faults.iter().any(is_alike) { FAULTS_ENOUGH } else { FAULTS_MAX };
        self.faults.len() < room && !self.faults.contains(fault)
    }

    /// The members that have to be replaced. A broken invariant counts more than a majority, because masters that
    /// join copy the leader's faults. Empty if all members are accused, because then none can serve as a model.
    pub fn odd_masters(&self, members: &BTreeSet<MasterId>) -> BTreeSet<MasterId> {
        let accused = |by_rule: bool| -> BTreeSet<MasterId> {
            let faults = self.faults.iter().filter(|fault| fault.rule.is_some() == by_rule);
            faults.flat_map(|fault| &fault.masters).filter(|id| members.contains(id)).copied().collect()
        };
        let odd = Some(accused(true)).filter(|odd| !odd.is_empty()).unwrap_or_else(|| accused(false));
        if odd.len() < members.len() { odd } else { BTreeSet::new() }
    }
}

impl Acquittal {
    pub fn covers(&self, fault: &Fault) -> bool {
        fault.shared_rule().is_some_and(|rule| self.rules.contains(rule))
    }
}

impl RowPosition {
    pub fn start_of(table: Table) -> Self {
        Self { table: table as u8, key: Vec::new() }
    }

    /// The position after a page of this table. `last_key` is `None` if the page ends the table. Returns `None` after
    /// the last table.
    pub fn after_page(&self, last_key: Option<&[u8]>) -> Option<Self> {
        match last_key {
            Some(last) => Some(Self { table: self.table, key: [last, &[0]].concat() }),
            None => Table::ALL.get(usize::from(self.table) + 1).copied().map(Self::start_of),
        }
    }
}

impl Backups {
    /// From when on the next backup is overdue; `None` if none is expected.
    pub fn due_at(&self) -> Option<UnixMs> {
        match &self.period {
            None => self.last_at.map(|last| last.plus(BACKUP_PERIOD_DEFAULT)),
            Some(BackupPeriod { period_ms: 0, .. }) => None,
            Some(BackupPeriod { period_ms, set_at }) => {
                Some(self.last_at.unwrap_or(*set_at).plus(Duration::from_millis(*period_ms)))
            }
        }
    }
}
