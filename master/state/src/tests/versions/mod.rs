//! Tests of versions and object locks.

mod against_model;
mod coding_rules;
mod events;
pub(super) mod golden;
mod keeping;
mod object_lock;

use gfs_proto::id::{ClientId, EntryId, RequestId};
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, VersionRule, Versioning};

use super::World;
use super::generated::invariants::world_at_cluster_version;
use super::script::files::at;
use crate::lookup::file_version_list::{self, Selection};
use crate::lookup::{path_walk, read};
use crate::schema::actor::Actor;
use crate::schema::command::VERSIONS_LEVEL;
use crate::schema::file_versions::VersionRemoval;
use crate::{Applied, Changes, Command, Condition, Entry, Overlay, Proposal, Rejected};

type Answer = Result<Applied, Rejected>;

fn publish(path: &str, changes: Changes) -> Command {
    let (condition, handle) = (Condition::default(), Default::default());
    Command::Publish {
        at: at(path),
        replace: true,
        condition,
        length: 0,
        handle,
        members: Vec::new(),
        changes,
    }
}
fn set_versions(path: &str, versioning: Versioning) -> Command {
    Command::SetVersions { at: at(path), versioning: Some(versioning), lock: None }
}
fn remove_version(path: &str, version: VersionId) -> Command {
    Command::RemoveVersion { at: at(path), version, options: VersionRemoval::default() }
}
fn rule(answer: Answer) -> Option<VersionRule> {
    if let Err(Rejected::Versions { rule, .. }) = answer { Some(rule) } else { None }
}

impl World {
    /// A cluster whose directory `/v` has versions.
    fn with_versions() -> Self {
        let mut world = world_at_cluster_version(VERSIONS_LEVEL.into());
        world.run_lines("now 1; make directory /v mode=777");
        world.propose_own(set_versions("/v", Versioning::On)).unwrap();
        world
    }
    fn assert_refuses(&mut self, line: &str, rule: VersionRule) {
        let answer = self.line(line);
        assert!(answer.ends_with(&rule.explain(UnixMs::default())), "{line}: {answer}");
    }
    fn propose_own(&mut self, command: Command) -> Answer {
        self.apply(&Proposal::internal(UnixMs::from_raw(self.now), command)).reply
    }
    fn propose_as(&mut self, actor: &Actor, command: Command) -> Answer {
        let nonce = u128::from(self.index).to_le_bytes();
        self.propose_own(Command::OpenUserSession { nonce, actor: actor.clone() }).unwrap();
        let request = Some(RequestId { client: ClientId::from_raw(self.index), sequence: 1 });
        self.apply(&Proposal { request, first_unacked: 0, now: UnixMs::from_raw(self.now), command }).reply
    }
    /// Stores an empty file.
    fn put(&mut self, path: &str) -> EntryId {
        self.propose_own(publish(path, Changes::default())).unwrap();
        self.entry_at(path).unwrap().id
    }
    fn entry_at(&self, path: &str) -> Option<Entry> {
        path_walk::look_up(&self.memory, &at(path)).ok()
    }

    /// The file versions below a directory that this user sees, as "key id", and then the common prefixes.
    fn file_versions(
        &self,
        actor: Option<&Actor>,
        directory: &str,
        selection: &Selection<'_>,
    ) -> Vec<String> {
        let view = Overlay::new(&self.memory).acting_for(actor);
        let page = file_version_list::list(&view, &at(directory), selection).unwrap();
        let file_versions = page
            .file_versions
            .iter()
            .map(|(at, file_version)| format!("{} {}", &at.key[page.base.len()..], file_version.id(at)));
        file_versions.chain(page.common_prefixes.iter().cloned()).collect()
    }
    fn all_file_versions(&self, directory: &str) -> Vec<String> {
        self.file_versions(None, directory, &Selection::default())
    }
    fn trash_paths(&self) -> Vec<String> {
        read::trash(&self.memory, None, 100).unwrap().items.into_iter().map(|row| row.path).collect()
    }
}
