//! Checks invariants of the whole cluster from outside, without changing anything.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use gfs_chunkserver::store::ReplicaState;
use gfs_master::state::lookup::read;
use gfs_master::state::{alarm, invariant, round};
use gfs_proto::id::ChunkVersion;
use gfs_proto::time::UnixMs;
use gfs_proto::volume::Group;

use crate::forms::Forms;
use crate::hosts::{ROOT_GROUP, Role, Servers};
use crate::kept_replicas::KeptReplicas;
use crate::state_copy::StateCopy;

/// Largest difference between a master's clock and the common time of the masters (decision 0023), plus a
/// second.
const CLOCKS_APART: Duration = Duration::from_secs(6);
/// Maximum number of violations.
const VIOLATIONS_MAX: usize = 20;
/// A check reads the whole state, which the large snapshots of `ends` fill with thousands of rows. So its runs skip checks: after a
/// state of n rows, the next n / `ROWS_PER_ENTRY` log entries are not checked.
const ROWS_PER_ENTRY: u64 = 256;

/// The history of one group of masters.
#[derive(Default)]
struct GroupHistory {
    /// The one leader of each term.
    leaders: BTreeMap<u64, String>,
    /// For each log index: the hash of the state, and the first master that was seen in this state.
    states: BTreeMap<u64, (u64, String)>,
    /// The newest index that a master has applied.
    newest: u64,
    /// The index from which the state is checked again.
    next_check: u64,
}

/// The history that the checks need.
#[derive(Default)]
pub(crate) struct Probe {
    groups: BTreeMap<usize, GroupHistory>,
    pub(crate) kept_replicas: KeptReplicas,
    pub(crate) forms: Forms,
    /// When the root group's masters last ended a round of comparisons of their own.
    pub(crate) last_round: Option<UnixMs>,
    pub(crate) findings: Vec<String>,
    /// Number of checks.
    pub(crate) checks: u64,
}

impl Probe {
    fn find(&mut self, what: String) {
        if self.findings.len() < VIOLATIONS_MAX {
            self.findings.push(what);
        }
    }

    /// Runs the checks of each step: one leader per term, and the invariants of new states.
    pub(crate) fn check_step(&mut self, servers: &Servers) {
        for group in servers.wanted_groups() {
            self.check_leaders(servers, group);
            self.check_newest(servers, group);
        }
        if servers.plan.volumes.is_some() || servers.plan.code.is_some() {
            self.kept_replicas.note_starts(servers);
        }
    }

    /// Checks the newest state that any master has, if it is due.
    fn check_newest(&mut self, servers: &Servers, group: usize) {
        let history = self.groups.entry(group).or_default();
        let newest = servers
            .nodes(group)
            .map(|node| (node.watch_applied_index().borrow().raw(), node))
            .max_by_key(|(applied, _)| *applied);
        let Some((applied, node)) = newest.filter(|(applied, _)| *applied > history.newest) else { return };
        history.newest = applied;
        if applied < history.next_check {
            return;
        }
        let view = StateCopy::of(&node.view());
        if servers.plan.extra_workload == Some("ends") {
            history.next_check = applied + view.rows() / ROWS_PER_ENTRY;
        }
        self.checks += 1;
        if let Err(broken) = invariant::check(&view) {
            self.find(format!("the state of {} at index {applied}: {broken}", servers.plan.path_of(group)));
        }
        if servers.plan.code.is_some() {
            self.forms.observe(&view);
        }
        if let Ok(Some(alarm)) = alarm(&view) {
            self.find(format!("the masters have raised the alarm: {:?}", alarm.faults));
        }
        if group == ROOT_GROUP {
            self.last_round = round(&view).ok().and_then(|round| round.last_ended_at);
        }
    }

    /// Checks that each term has at most one leader.
    fn check_leaders(&mut self, servers: &Servers, group: usize) {
        for server in servers.members(group) {
            let node = server.node.borrow();
            let Some(leadership) = node.as_ref().map(|node| node.leadership().borrow().clone()) else {
                continue;
            };
            if !leadership.leading {
                continue;
            }
            let leaders = &mut self.groups.entry(group).or_default().leaders;
            let first = leaders.entry(leadership.term.raw()).or_insert_with(|| server.name.clone());
            if *first != server.name {
                let what = format!("term {} has two leaders: {first} and {}", leadership.term, server.name);
                self.find(what);
            }
        }
    }

    /// Checks that masters keep their invariants and have equal states at equal indices, and that replicas
    /// with the same mutations have the same content.
    pub(crate) fn check_states(&mut self, servers: &Servers, elapsed: Duration) {
        self.checks += 1;
        for group in servers.wanted_groups() {
            self.check_masters(servers, group, elapsed);
        }
        self.check_replicas(servers);
        if servers.plan.volumes.is_some() || servers.plan.code.is_some() {
            self.check_kept_replicas(servers);
        }
    }

    fn check_kept_replicas(&mut self, servers: &Servers) {
        let mut views = BTreeMap::new();
        for (group, history) in &self.groups {
            // An older state, as after the crash of a leader, may still count on a replica that is garbage.
            let view = servers.newest_view(*group).filter(|view| view.applied().raw() >= history.newest);
            let number = servers.nodes(*group).next().map(|node| Group::of_id(node.id().raw()));
            views.extend(number.zip(view));
        }
        for violation in self.kept_replicas.check(servers, &views) {
            self.find(violation);
        }
    }

    fn check_masters(&mut self, servers: &Servers, group: usize, elapsed: Duration) {
        for server in servers.members(group) {
            let view = match &*server.node.borrow() {
                Some(node) => node.view(),
                None => continue,
            };
            let index = view.applied().raw();
            let view = StateCopy::of(&view);
            let hash = hash(&view);
            let states = &mut self.groups.entry(group).or_default().states;
            match states.get(&index) {
                Some((other, _)) if *other == hash => continue,
                Some((_, first)) => {
                    let what = format!("the states of {first} and {} differ at index {index}", server.name);
                    self.find(what);
                }
                None => {
                    states.insert(index, (hash, server.name.clone()));
                }
            }
            // Promise P7: one wrong clock must not make anything expire (decision 0023).
            let dated = read::clock(&view).unwrap_or_default();
            let latest = latest(servers, elapsed);
            if dated > latest {
                self.find(format!(
                    "the state of {} is dated {dated}, but no clock except the deliberately wrong one is beyond {latest}",
                    server.name
                ));
            }
            if let Err(broken) = invariant::check(&view) {
                self.find(format!("the state of {} at index {index}: {broken}", server.name));
            }
        }
    }

    fn check_replicas(&mut self, servers: &Servers) {
        let mut alike: BTreeMap<_, Vec<(&str, &gfs_chunkserver::store::Store)>> = BTreeMap::new();
        let stores: Vec<_> = servers
            .of(Role::Chunkserver)
            .filter_map(|server| Some((server.name.as_str(), server.store.borrow().clone()?)))
            .collect();
        for (name, store) in &stores {
            let complete = |replica: &ReplicaState| {
                !replica.partial && !replica.corrupt && replica.adopted != ChunkVersion::NONE
            };
            for replica in store.list().into_iter().filter(complete) {
                let key = (replica.handle, replica.adopted, replica.serial);
                alike.entry(key).or_default().push((name, store));
            }
        }
        for ((handle, version, serial), holders) in alike {
            let mut first = None;
            for (name, store) in holders {
                let Ok(content) = store.content(handle) else { continue };
                let summary = (content.length, content.sealed, content.block_crcs);
                match &first {
                    None => first = Some((name, summary)),
                    Some((_, other)) if *other == summary => {}
                    Some((other, _)) => self.find(format!(
                        "chunk {handle} differs on {other} and {name} at version {version}, serial {serial}"
                    )),
                }
            }
        }
    }

    /// Checks that at the end all masters have applied the same entries.
    pub(crate) fn check_end(&mut self, servers: &Servers, elapsed: Duration) {
        self.check_states(servers, elapsed);
        servers.plan.lasting_groups().for_each(|group| self.check_all_have_applied(servers, group));
    }

    fn check_all_have_applied(&mut self, servers: &Servers, group: usize) {
        let mut ends = BTreeMap::new();
        for server in servers.members(group) {
            match &*server.node.borrow() {
                Some(node) => ends.insert(server.name.clone(), node.view().applied().raw()),
                None => ends.insert(server.name.clone(), 0),
            };
        }
        let least = ends.values().min();
        let most = ends.values().max();
        // The leader still appends entries, so a few may be missing elsewhere.
        if most.copied().unwrap_or(0) > least.copied().unwrap_or(0) + 20 {
            self.find(format!("the masters have applied different entries: {ends:?}"));
        }
    }
}

/// The latest time that a correct wall clock can show: it may jump, and may run fast by less than a tenth.
/// The deliberately wrong clock counts as correct while it is within this limit.
fn latest(servers: &Servers, elapsed: Duration) -> UnixMs {
    let jump = Duration::from_millis(servers.plan.jump_ms_max().unsigned_abs());
    UnixMs::from_raw(servers.plan.epoch_ms()).plus(elapsed + elapsed / 10 + jump + CLOCKS_APART)
}

/// A hash of the whole replicated state.
fn hash(state: &StateCopy) -> u64 {
    let mut hasher = DefaultHasher::new();
    state.hash(&mut hasher);
    hasher.finish()
}
