//! A state with the sessions of several users, and the calls that they make.

use std::collections::BTreeMap;

use gfs_proto::id::{ClientId, EntryId, RequestId};
use gfs_proto::time::UnixMs;

use super::World;
use super::script::path;
use crate::lookup::path_walk;
use crate::schema::actor::{Actor, ActorKind};
use crate::schema::command::LEVEL;
use crate::schema::reply::Denial;
use crate::{
    Address, Applied, Changes, Command, Condition, Entry, EntryKind, KindFilter, Overlay, Proposal, Rejected,
};

pub(super) fn user(uid: u32, groups: &[u32]) -> Actor {
    Actor {
        token: uid.into(),
        kind: ActorKind::User {},
        uid,
        gid: uid,
        groups: groups.to_vec(),
        confinement: None,
    }
}

pub(super) struct Users {
    pub(super) world: World,
    sessions: BTreeMap<u64, ClientId>,
}

impl Users {
    pub(super) fn new() -> Self {
        Self::at_cluster_version(LEVEL)
    }
    pub(super) fn at_cluster_version(level: u32) -> Self {
        let mut world = World::with_attributes();
        world.line(&format!("level {level}"));
        Self { world, sessions: BTreeMap::new() }
    }

    /// Applies a command without a session, so with full rights.
    pub(super) fn admin(&mut self, command: Command) -> Result<Applied, Rejected> {
        self.world.apply(&Proposal::internal(UnixMs::default(), command)).reply
    }
    pub(super) fn session(&mut self, actor: &Actor) -> ClientId {
        if !self.sessions.contains_key(&actor.token) {
            let nonce = u128::from(actor.token).to_be_bytes();
            let opened = self.admin(Command::OpenUserSession { nonce, actor: actor.clone() });
            let Ok(Applied::SessionOpened { client, .. }) = opened else { panic!("{opened:?}") };
            self.sessions.insert(actor.token, client);
        }
        self.sessions[&actor.token]
    }
    pub(super) fn next_request(&mut self, actor: &Actor) -> RequestId {
        RequestId { client: self.session(actor), sequence: self.world.index }
    }
    pub(super) fn run(&mut self, actor: &Actor, command: Command) -> Result<Applied, Rejected> {
        let request = self.next_request(actor);
        let now = UnixMs::default();
        self.world
            .apply(&Proposal { request: Some(request), first_unacked: request.sequence, now, command })
            .reply
    }
    pub(super) fn view<'a>(&'a self, actor: &'a Actor) -> Overlay<'a> {
        Overlay::new(&self.world.memory).acting_for(Some(actor))
    }

    /// Makes a file, or a directory if the path ends with a slash. The group has the owner's number.
    pub(super) fn add(&mut self, text: &str, owner: u32, mode: u32) -> EntryId {
        let kind = if text.ends_with('/') { EntryKind::Directory {} } else { EntryKind::File {} };
        let changes = Changes { owner: Some(owner), group: Some(owner), ..with_mode(mode) };
        let text = text.trim_end_matches('/');
        self.admin(make(text, kind, changes)).unwrap();
        self.entry(text).id
    }
    pub(super) fn entry(&self, text: &str) -> Entry {
        path_walk::look_up(&self.world.memory, &at(text)).unwrap()
    }
    /// Owner, group and mode, as text.
    pub(super) fn shown(&self, text: &str) -> String {
        let entry = self.entry(text);
        format!("{}:{} {:o}", entry.owner_or_root(), entry.group_or_root(), entry.mode())
    }
}

/// The reason of a refusal; `None` for a success.
#[track_caller]
pub(super) fn denial<T>(result: Result<T, Rejected>) -> Option<Denial> {
    match result {
        Ok(_) => None,
        Err(Rejected::Denied { why, .. }) => Some(why),
        Err(other) => panic!("{other}"),
    }
}

pub(super) fn at(text: &str) -> Address {
    Address::from(&path(text))
}
pub(super) fn by_id(base: EntryId) -> Address {
    Address { base, ..at("/") }
}
pub(super) fn with_mode(mode: u32) -> Changes {
    Changes { mode: Some(mode), ..Changes::default() }
}
pub(super) fn make(text: &str, kind: EntryKind, changes: Changes) -> Command {
    Command::Make { at: at(text), kind, parents: false, changes }
}
pub(super) fn change(at: Address, changes: Changes) -> Command {
    Command::Change { at, condition: Condition::default(), changes }
}
pub(super) fn remove(at: Address, only: KindFilter) -> Command {
    Command::Remove { at, recursive: false, only, forever: false, condition: Condition::default() }
}
pub(super) fn rename(source: &str, target: &str, changes: Changes) -> Command {
    let (source, target, condition) = (at(source), at(target), Condition::default());
    Command::Move { source, target, replace: true, condition, length: None, changes }
}
pub(super) fn set_extended(at: Address, name: &str) -> Command {
    Command::SetExtended {
        at,
        name: name.to_owned(),
        value: Some(vec![1]),
        must_be_new: false,
        must_exist: false,
    }
}
