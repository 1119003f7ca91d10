//! Generates random commands from bytes, for fuzz targets and for the random tests of the state.
//!
//! Most commands refer to entries, chunks and sessions that exist, so that they get past the first checks. A new
//! command needs one line in `recipes.rs`.

mod events;
mod forms;
mod frozen_ends;
mod pick;
mod recipes;
mod share_links;
mod versions;
mod volumes;

use std::collections::VecDeque;

use gfs_fuzz::Dice;
use gfs_proto::id::{ChunkHandle, ChunkVersion, EntryId, ServerId, Uuid};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_state::lookup::read;
use gfs_state::schema::command::LEVEL;
use gfs_state::{Command, Proposal, View};

use pick::Pick;
pub(crate) use versions::versioned_trees;
pub(crate) use volumes::empty_volume;

/// Number of recent proposals that may be repeated.
const RECENT_MAX: usize = 4;
/// Clocks stop two minutes before the largest date. The trash reserves that date for unfinished snapshots, and
/// truncations and holds put entries into the trash for one minute.
const NOW_MS_MAX: u64 = u64::MAX - 120_000;

/// The commands and values that a generator uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scope {
    /// Only the commands that the tests can compare with their naive model of the state.
    Modeled,
    AllCommands,
    /// All commands, and also huge numbers, random text and clocks that jump.
    ExtremeValues,
}

pub(crate) struct Generator {
    scope: Scope,
    /// Commands to return before the random ones.
    opening: VecDeque<Command>,
    now_ms: u64,
    last_sequence: u64,
    recent: VecDeque<Proposal>,
}

impl Generator {
    pub(crate) fn new(scope: Scope, opening: Vec<Command>) -> Self {
        Self { scope, opening: opening.into(), now_ms: 0, last_sequence: 0, recent: VecDeque::new() }
    }

    /// The next proposal for this state; `None` when the dice are used up.
    pub(crate) fn next_proposal(&mut self, dice: &mut Dice<'_>, view: &dyn View) -> Option<Proposal> {
        if let Some(command) = self.opening.pop_front() {
            return Some(Proposal::internal(UnixMs::from_raw(self.now_ms), command));
        }
        if dice.is_empty() {
            return None;
        }
        let is_extreme = self.scope == Scope::ExtremeValues;
        self.now_ms = match dice.below(32) {
            0..=2 if !self.recent.is_empty() => {
                return self.recent.get(dice.index(self.recent.len())).cloned();
            }
            3..=5 => self.now_ms.saturating_add(5 * dice.below(240)),
            6 | 7 if is_extreme => self.now_ms.saturating_add(dice.number()),
            8 if is_extreme => dice.number(),
            step => self.now_ms.saturating_add(step),
        };
        self.now_ms = self.now_ms.min(NOW_MS_MAX);
        self.last_sequence += 1;
        let now = UnixMs::from_raw(self.now_ms);
        let mut pick = Pick { dice, view, now, sequence: self.last_sequence, is_extreme };
        let is_building = read::running_snapshot(view).is_ok_and(|build| build.is_some());
        let command = if is_building && pick.one_in(4) {
            recipes::build_snapshot(&mut pick)
        } else {
            recipes::any_command(&mut pick, self.scope)
        };
        let request = pick.one_in(4).then(|| pick.request());
        let first_unacked = if is_extreme && pick.one_in(8) {
            pick.dice.number()
        } else {
            self.last_sequence.saturating_sub(pick.dice.below(32))
        };
        let proposal = Proposal { request, first_unacked, now, command };
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(proposal.clone());
        Some(proposal)
    }
}

/// An opening for an empty state. It usually creates a cluster of a random cluster version, with chunkservers s1 to s4.
pub(crate) fn random_cluster(dice: &mut Dice<'_>, view: &dyn View) -> Vec<Command> {
    let mut pick = Pick { dice, view, now: UnixMs::default(), sequence: 0, is_extreme: true };
    if pick.one_in(16) {
        return Vec::new();
    }
    let mut commands = vec![recipes::bootstrap(&mut pick)];
    commands.extend((1..=4).map(|number| Command::RegisterServer {
        uuid: Uuid::from_bytes([number; 16]),
        address: format!("s{number}:1"),
        rack: String::new(),
    }));
    let level = if pick.coin() { LEVEL } else { pick.count(LEVEL) };
    commands.push(Command::RaiseLevel { level });
    match pick.dice.below(8) {
        0 => {}
        1 => commands.extend(empty_volume()),
        2 => commands.extend(versioned_trees()),
        _ => commands.extend(small_tree()),
    }
    commands
}

/// An opening for a cluster without files: a session, and a tree below `/a` whose four files have one chunk each.
/// Only the last chunk keeps its lease, so that a snapshot may have to wait for it.
pub(crate) fn small_tree() -> Vec<Command> {
    let paths = |paths: [&'static str; 4]| paths.into_iter().filter_map(|path| FilePath::parse(path).ok());
    let mut commands = vec![Command::OpenSession { nonce: [0; 16] }];
    let directories = paths(["/a", "/a/b", "/a/b/c", "/a/d"]);
    commands.extend(directories.map(|path| Command::Mkdir { path, parents: false }));
    let files = paths(["/a/f", "/a/b/g", "/a/d/h", "/a/b/c/i"]);
    commands.extend(files.map(|path| Command::Create { path, replication: 0 }));
    let primary = ServerId::from_raw(1);
    for number in 1..=4 {
        let handle = ChunkHandle::from_raw(number);
        let confirm = |version| Command::ConfirmGrant {
            handle,
            version: ChunkVersion::from_raw(version),
            lease_expires_at: UnixMs::from_raw(300),
        };
        let file = EntryId::from_raw(5 + number);
        commands.push(Command::AddChunk { file, expected_count: 0, members: vec![primary], primary });
        commands.push(confirm(1));
        if number < 4 {
            commands.push(Command::PrepareGrant {
                handle,
                expected_version: ChunkVersion::from_raw(1),
                members: vec![primary],
                base: vec![primary],
                primary,
                writer: false,
                fresh: false,
            });
            commands.push(confirm(2));
        }
    }
    commands
}
