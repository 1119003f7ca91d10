//! Tests of volumes: the states of a root group and its volumes, side by side.

mod against_one_tree;
mod borders;
pub(super) mod golden;
mod updates;

use gfs_proto::id::{ClusterId, MasterId};
use gfs_proto::time::UnixMs;
use gfs_proto::volume::{Group, VolumeState};

use super::generated::invariants::world_at_cluster_version;
use super::script::{World, path};
use crate::admin::volume_list::describe_new_volume;
use crate::schema::command::LEVEL;
use crate::schema::volumes::VolumeRow;
use crate::{Address, Applied, Changes, Command, EntryKind, Proposal, Rejected};

fn at(text: &str) -> Address {
    Address::from(&path(text))
}

fn row(number: u8, text: &str) -> VolumeRow {
    VolumeRow {
        group: Group::from_number(number.into()).unwrap(),
        path: path(text),
        cluster: ClusterId::from_bytes([number; 16]),
        state: VolumeState::New,
        masters: vec![(MasterId::from_raw(1), "m:1".to_owned())],
        serial: 0,
    }
}

fn link(name: &str, target: &str) -> Command {
    let kind = EntryKind::Symlink { target: target.to_owned() };
    Command::Make { at: at(name), kind, parents: false, changes: Changes::default() }
}

fn root_group() -> World {
    world_at_cluster_version(LEVEL.into())
}

impl World {
    fn run(&mut self, command: Command) -> Result<Applied, Rejected> {
        self.apply(&Proposal::internal(UnixMs::from_raw(self.now), command)).reply
    }

    /// Lists a volume in this root group, and returns the volume's state.
    fn add_volume(&mut self, number: u8, text: &str) -> World {
        let volume = row(number, text);
        let cluster = volume.cluster;
        self.run(Command::AddVolume { volume }).unwrap();
        let new = describe_new_volume(&self.memory, cluster, Vec::new()).unwrap().unwrap();
        let mut world = root_group();
        world.run(Command::BecomeVolume { new }).unwrap();
        world
    }
}
