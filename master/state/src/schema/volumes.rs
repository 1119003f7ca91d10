//! The rows, news and refusals of volumes (docs/develop/metadata-volumes.md). `admin/volume_list.rs` changes the root group's rows,
//! `admin/own_volume.rs` those of a volume.

use std::fmt;

use gfs_proto::Error;
use gfs_proto::access::Fingerprint;
use gfs_proto::id::{ClusterId, EntryId, MasterId};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;
use gfs_proto::text::shell_quote;
use gfs_proto::time::UnixMs;
use gfs_proto::volume::{Group, Volume, VolumeState};

use crate::schema::access::{AccessSettings, UserRow};
use crate::schema::attributes::Changes;
use crate::schema::codec::{Framed, record, stored_as, tagged};
use crate::schema::format::Server;
use crate::schema::reply::Rejected;

stored_as! {
    Group as u32: |group| group.number(), Self::from_number;
    /// A state is stored as its number in `common.proto`.
    VolumeState as u32:
        |state| i32::from(*state).cast_unsigned(),
        |number| Self::try_from(number.cast_signed()).ok();
}

record! {
    /// The root group's volumes. Removed ones stay, so that their numbers are never reused.
    #[derive(Default)]
    pub struct VolumeList {
        /// The change counter of the last command that put a volume into the tree, or took one out.
        serial: u64,
        /// By number.
        volumes: Vec<VolumeRow>,
    }
}

impl VolumeList {
    /// The volumes that have their paths.
    pub fn in_tree(&self) -> impl Iterator<Item = &VolumeRow> {
        self.volumes.iter().filter(|row| row.state.is_in_tree())
    }
    pub fn find(&self, group: Group) -> Option<&VolumeRow> {
        self.volumes.iter().find(|row| row.group == group)
    }
}

record! {
    pub struct VolumeRow {
        group: Group,
        path: FilePath,
        cluster: ClusterId,
        state: VolumeState,
        /// Id and address of its masters and shadows.
        masters: Vec<(MasterId, String)>,
        /// The change counter of the last command that changed this row. The state sets it.
        serial: u64,
    }
}

impl From<&VolumeRow> for Volume {
    fn from(row: &VolumeRow) -> Self {
        let masters = row.masters.iter().map(|(_, address)| address.clone()).collect();
        let VolumeRow { group, cluster, state, serial, .. } = *row;
        Self { group, path: row.path.clone(), cluster, masters, state, serial }
    }
}

record! {
    /// What a new volume gets from the root group.
    pub struct NewVolume {
        group: Group,
        path: FilePath,
        root_cluster: ClusterId,
        root_masters: Vec<String>,
        chunk_bytes: ChunkBytes,
        /// The number of replicas and the time in the trash that the top directory inherits.
        replication: u32,
        trash_ms: u64,
        session_ms: u64,
        /// The ids of the directories between the root and the top directory.
        above: Vec<EntryId>,
        /// The attributes of the top directory.
        top: Changes,
    }
}

record! {
    /// What a volume knows about itself and its root group. Only volumes have this row.
    pub struct OwnVolume {
        group: Group,
        path: FilePath,
        root_cluster: ClusterId,
        root_masters: Vec<String>,
        /// Where the root group's log was at the last news that was committed.
        position: RootPosition,
        /// Which of the root group's rows this volume has; `None` while it has only some of them.
        hashes: Option<SharedHashes>,
        /// When the root group last found these rows current; 0 before the first update.
        updated_at: UnixMs,
        /// The first id after the last skip at that time. It changes when all masters restart, or are restored.
        first_id_at_update: u64,
        is_retired: bool,
    }
}

impl OwnVolume {
    pub fn wrong_group_error(&self) -> Error {
        Error::IsVolume { volume: self.path.to_string(), root_masters: self.root_masters.clone() }
    }
}

record! {
    /// The term of the root group's leader, as chunkservers get it, and its log index.
    #[derive(Copy, Default, PartialOrd, Ord)]
    pub struct RootPosition {
        term: u64,
        index: u64,
    }
}

record! {
    /// The users have a hash of their own, because they are many and change seldom.
    #[derive(Copy)]
    pub struct SharedHashes {
        users: Fingerprint,
        /// Of the [`SharedSettings`] and the chunkservers.
        settings: Fingerprint,
    }
}

record! {
    /// The settings that only the root group changes, and that hold for all groups.
    pub struct SharedSettings {
        access: Option<AccessSettings>,
        revoked: Vec<Fingerprint>,
        min_replicas: u32,
        lost_after_ms: u64,
        repair_rate: u64,
    }
}

tagged! {
    /// One call of an update from the root group. If a volume's hashes differ, it gets the users, the chunkservers and
    /// the settings, in this order.
    pub enum RootNews {
        1 Contact {
            root_masters: Vec<String>,
            hashes: SharedHashes,
            /// False until the root group has committed that the volume serves.
            may_serve: bool,
        }
        /// All users with names above `after`: up to the last one in the list, or without an end if `is_last`.
        2 Users {
            after: String,
            is_last: bool,
            users: Vec<UserRow>,
        }
        3 Servers {
            servers: Vec<Framed<Server>>,
        }
        4 Settings {
            settings: SharedSettings,
            hashes: SharedHashes,
        }
    }
}

tagged! {
    pub enum VolumeRefusal {
        1 Listed {
            path: FilePath,
        }
        2 Nested {
            path: FilePath,
            volume: FilePath,
        }
        3 DirectoryInUse {
            path: FilePath,
        }
        /// Not everybody may search this directory above the path.
        4 ClosedAbove {
            directory: String,
        }
        5 ThroughLink {
            path: FilePath,
        }
        6 ReservedPath {}
        7 OutOfRange {}
        8 NumberTaken {
            volume: FilePath,
        }
        /// The volume's row is not the one that the leader has seen.
        9 Changed {}
        10 HasEntries {
            path: FilePath,
        }
        11 HasTrash {
            path: FilePath,
        }
        12 StillCollecting {
            path: FilePath,
        }
        13 OldNews {}
        /// The command is for a volume and this is the root group, or the other way round.
        14 WrongGroup {}
        /// The target of a symbolic link has `..` behind a name of another group.
        15 LinkLeadsBack {
            path: FilePath,
        }
    }
}

impl fmt::Display for VolumeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |path: &FilePath| shell_quote(path.as_str()).to_string();
        match self {
            Self::Listed { path } => write!(
                f,
                "{path} is a volume already: add a master to it with `gfs master --volume {0}`. If all its masters are \
                 lost, `gfs restore` its backup, or give it up with `gfs volume remove --lost {0}`",
                quoted(path)
            ),
            Self::Nested { path, volume } => {
                write!(f, "{path} can't be a volume while {volume} is one: volumes can't be nested")
            }
            Self::DirectoryInUse { path } => write!(
                f,
                "{path} is not an empty directory: rename it with `gfs mv`, and try again. `gfs volume fill` can then \
                 copy its files into a volume that is new"
            ),
            Self::ClosedAbove { directory } => write!(
                f,
                "the directories above a volume must give execute (x) permission to everybody: run `gfs chmod a+x {}`, and protect the volume \
                 by the mode of its own directory",
                shell_quote(directory)
            ),
            Self::ThroughLink { path } => {
                write!(f, "{path} leads through a symbolic link: give the volume a path without links")
            }
            Self::ReservedPath {} => f.write_str("/ and /.gfs belong to the root group: choose another path"),
            Self::OutOfRange {} => f.write_str(
                "this cluster can't have volumes: its masters' clocks were once decades ahead, so it has used their ids",
            ),
            Self::NumberTaken { volume } => {
                write!(f, "the volume number or data directory of this master already belongs to the volume {volume}")
            }
            Self::Changed {} => f.write_str("the list of volumes has just changed, so it"),
            Self::HasEntries { path } => write!(
                f,
                "the volume {path} is not empty: remove its files with `gfs rm -r`, old versions with --all-versions, and then run `gfs trash empty {}`",
                quoted(path)
            ),
            Self::HasTrash { path } => {
                write!(f, "the volume {path} has deleted files: close them, and run `gfs trash empty {}`", quoted(path))
            }
            Self::StillCollecting { path } => {
                write!(f, "the volume {path}, whose deleted files are still open or being collected,")
            }
            Self::OldNews {} => f.write_str("the volume rejects this update: it has one from a newer leader of the root group"),
            Self::WrongGroup {} => f.write_str("this request is meant for another group of masters"),
            Self::LinkLeadsBack { path } => write!(
                f,
                "{path}: a symbolic link uses `..` after it has entered or left a volume: give the link a target without `..`"
            ),
        }
    }
}

impl From<&VolumeRefusal> for Error {
    fn from(refusal: &VolumeRefusal) -> Self {
        if matches!(refusal, VolumeRefusal::Changed {} | VolumeRefusal::StillCollecting { .. }) {
            Self::Busy { what: refusal.to_string() }
        } else {
            Self::bad_argument(refusal)
        }
    }
}
impl From<VolumeRefusal> for Rejected {
    fn from(why: VolumeRefusal) -> Self {
        Self::Volume { why }
    }
}
