//! Compares a description with a cluster, and finds the mistakes or the steps between them. This is pure.
//!
//! No request may be allowed that is refused both before and after. So the steps have three phases: the first only takes
//! rights away, the second changes each user and key in one step, and the third gives the buckets their new rights. The
//! first phase touches only what the description states, so a later run finishes an interrupted one.
//!
//! May use: `cluster`, `description`, `steps`.

mod buckets;
mod users_and_keys;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use gfs_client::fs::{Gfs, User};

use super::cluster::Cluster;
use super::description::{Description, Subject};
use super::steps::Step;

/// What happens to the users, keys and settings that a description leaves out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeftOut {
    Keep,
    /// Settings are turned off, but users and keys stay.
    TurnOff,
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    Add,
    Change,
    Remove,
}

impl Action {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Change => "change",
            Self::Remove => "remove",
        }
    }
}

/// One line of the report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Change {
    pub(crate) action: Action,
    pub(crate) subject: Subject,
    /// The names of the settings that change.
    pub(crate) settings: Vec<&'static str>,
}

/// Why a cluster can't become what a description says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Conflict {
    pub(crate) subject: Subject,
    /// Empty if it is about the whole entry.
    pub(crate) setting: &'static str,
    pub(crate) text: String,
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) changes: Vec<Change>,
    /// What the operator has to know or to do afterwards.
    pub(crate) notes: Vec<String>,
    pub(super) steps: Vec<Step>,
    root: String,
}

impl Plan {
    pub(crate) fn new(
        wanted: &Description,
        cluster: &Cluster,
        left_out: LeftOut,
    ) -> Result<Self, Vec<Conflict>> {
        let mut planner = Planner { wanted, cluster, left_out, found: Found::default() };
        planner.plan_switches();
        planner.plan_users();
        planner.plan_keys();
        planner.plan_buckets();
        let found = planner.found;
        if !found.conflicts.is_empty() {
            return Err(found.conflicts);
        }
        let opens = !found.opening.is_empty();
        let mut steps = found.closing;
        steps.extend(found.removed_users);
        if found.closes_for_gateways && (opens || !found.principals.is_empty()) {
            steps.push(Step::AwaitGateways);
        }
        steps.extend(found.principals);
        if found.changes_for_gateways && opens {
            steps.push(Step::AwaitGateways);
        }
        steps.extend(found.opening);
        steps.extend(found.last);
        Ok(Self { changes: found.changes, notes: found.notes, steps, root: cluster.root.clone() })
    }

    pub(crate) fn new_users(&self) -> impl Iterator<Item = &User> {
        self.steps.iter().filter_map(|step| if let Step::AddUser(user) = step { Some(user) } else { None })
    }

    pub(crate) async fn carry_out(&self, fs: &Gfs) -> Result<()> {
        for step in &self.steps {
            let done = Box::pin(step.carry_out(fs, &self.root)).await;
            done.with_context(|| {
                format!("can't apply the {} (run the command again to resume at this step)", step.subject())
            })?;
        }
        Ok(())
    }
}

#[derive(Default)]
struct Found {
    conflicts: Vec<Conflict>,
    changes: Vec<Change>,
    notes: Vec<String>,
    /// The users and the ids of the keys that the cluster will have.
    users: BTreeMap<String, User>,
    keys: BTreeSet<String>,
    /// The users that are added or changed.
    touched_users: BTreeSet<String>,
    closing: Vec<Step>,
    /// They follow the removal of their keys, so that no later user of the same name inherits one.
    removed_users: Vec<Step>,
    principals: Vec<Step>,
    opening: Vec<Step>,
    last: Option<Step>,
    /// Whether gateways may remember rights that the first phase, or the second, takes away.
    closes_for_gateways: bool,
    changes_for_gateways: bool,
}

struct Planner<'a> {
    wanted: &'a Description,
    cluster: &'a Cluster,
    left_out: LeftOut,
    found: Found,
}

/// The names of the settings that differ.
fn differing<const COUNT: usize>(settings: [(&'static str, bool); COUNT]) -> Vec<&'static str> {
    settings.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
}

impl LeftOut {
    /// The value that a setting gets.
    fn choose<T: Clone + Default>(self, wanted: &Option<T>, present: &Option<T>) -> T {
        wanted.as_ref().or(present.as_ref().filter(|_| self == Self::Keep)).cloned().unwrap_or_default()
    }

    /// The value that a setting gets, unless it has that already.
    fn changed<T: Clone + Default + PartialEq>(self, wanted: &Option<T>, present: &Option<T>) -> Option<T> {
        Some(self.choose(wanted, present)).filter(|new| *new != present.clone().unwrap_or_default())
    }
}

impl Planner<'_> {
    fn refuse(&mut self, subject: &Subject, setting: &'static str, text: impl Into<String>) {
        self.found.conflicts.push(Conflict { subject: subject.clone(), setting, text: text.into() });
    }

    fn report(&mut self, action: Action, subject: &Subject, settings: Vec<&'static str>) {
        self.found.changes.push(Change { action, subject: subject.clone(), settings });
    }

    fn require_team_version(&mut self, subject: &Subject, setting: &'static str) {
        if !self.cluster.has_team_version {
            self.refuse(
                subject,
                setting,
                "this setting needs cluster version 22: upgrade the cluster first (docs/run/upgrades.md)",
            );
        }
    }

    fn require_users(&mut self, subject: &Subject, setting: &'static str) {
        if self.cluster.is_unsecured {
            self.refuse(
                subject,
                setting,
                "an unsecured cluster has no users: run `gfs access prepare` first",
            );
        }
    }

    fn plan_switches(&mut self) {
        let (wanted, cluster, subject) = (self.wanted, self.cluster, Subject::Cluster);
        let private = wanted.private_buckets.filter(|is_on| *is_on != cluster.private_buckets);
        if !cluster.has_root && (private.is_some() || !wanted.buckets.is_empty()) {
            self.found.closing.push(Step::MakeRoot);
        }
        if let Some(is_on) = private {
            self.require_team_version(&subject, "private-buckets");
            self.report(Action::Change, &subject, vec!["private-buckets"]);
            self.found.closing.push(Step::SetPrivate(is_on));
        }
        if let Some(is_on) = wanted.share_links.filter(|is_on| *is_on != cluster.share_links) {
            self.require_team_version(&subject, "share-links");
            self.require_users(&subject, "share-links");
            self.report(Action::Change, &subject, vec!["share-links"]);
            match is_on {
                true => self.found.last = Some(Step::SetShareLinks(true)),
                false => self.found.closing.push(Step::SetShareLinks(false)),
            }
        }
    }
}
