//! How to make the commands of volumes from random values.

use gfs_proto::access::{Fingerprint, User, UserKind};
use gfs_proto::id::ClusterId;
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::volume::{Group, VolumeState};
use gfs_state::lookup::volumes::volume_list;
use gfs_state::schema::access::UserRow;
use gfs_state::schema::volumes::{NewVolume, RootNews, RootPosition, SharedHashes, VolumeRow};
use gfs_state::{Changes, Command};

use super::pick::Pick;

const STATES: [VolumeState; 5] =
    [VolumeState::New, VolumeState::Serving, VolumeState::Leaving, VolumeState::Removed, VolumeState::Lost];

/// An opening for a cluster without files: it becomes the volume `/a`.
pub(crate) fn empty_volume() -> Vec<Command> {
    let (Some(group), Ok(path)) = (Group::from_number(1), FilePath::parse("/a")) else { return Vec::new() };
    let new = NewVolume {
        group,
        path,
        root_cluster: ClusterId::from_bytes([1; 16]),
        root_masters: Vec::new(),
        chunk_bytes: ChunkBytes::DEFAULT,
        replication: 3,
        trash_ms: 0,
        session_ms: 0,
        above: Vec::new(),
        top: Changes::default(),
    };
    vec![Command::BecomeVolume { new }]
}

/// A command of the root group.
pub(super) fn change_list(pick: &mut Pick<'_, '_>) -> Command {
    let state = STATES[pick.dice.index(STATES.len())];
    let listed = volume_list(pick.view).unwrap_or_default().volumes;
    if let Some(before) = pick.usually_one_of(listed).filter(|_| pick.coin()) {
        return Command::ChangeVolume { before, state, masters: Vec::new() };
    }
    let number = pick.dice.byte() & 3;
    let group = Group::from_number(number.into()).unwrap_or_default();
    let cluster = ClusterId::from_bytes([number; 16]);
    Command::AddVolume {
        volume: VolumeRow { group, path: pick.target_path(), cluster, state, masters: Vec::new(), serial: 0 },
    }
}

/// A command of a volume.
pub(super) fn change_volume(pick: &mut Pick<'_, '_>) -> Command {
    let position = RootPosition { term: pick.dice.below(2), index: pick.dice.below(4) };
    let news = match pick.dice.below(4) {
        0 => return Command::RetireVolume {},
        1 => {
            let hashes = SharedHashes { users: Fingerprint([0; 32]), settings: Fingerprint([0; 32]) };
            RootNews::Contact { root_masters: Vec::new(), hashes, may_serve: pick.coin() }
        }
        _ => {
            let users = (0..pick.dice.below(3)).map(|_| user(pick)).collect();
            RootNews::Users { after: String::new(), is_last: pick.coin(), users }
        }
    };
    Command::FollowRoot { position, news }
}

fn user(pick: &mut Pick<'_, '_>) -> UserRow {
    let kind = if pick.coin() { UserKind::Monitor } else { UserKind::User };
    let name = format!("u{}", pick.dice.below(3));
    let user = User {
        id: pick.dice.below(9),
        name,
        kind,
        uid: 1,
        gid: 1,
        groups: Vec::new(),
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    };
    UserRow { user, token: Fingerprint([pick.dice.byte() & 3; 32]) }
}
