//! The identity of a data directory: created once, checked at every start.
//!
//! ```text
//! DIR/LOCK            held while a process uses the directory
//! DIR/identity.json   {"format": 1, "uuid": .., "member": {"cluster": .., "id": ..}, "started": ..}
//! DIR/log DIR/state   stores of the member; if they are missing after the first start, the disk was emptied
//! ```
//! A member that restarts without its log could vote twice in one term and lose acknowledged commands. So a
//! master with an emptied directory never uses its old id again: it has to join as a new member.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use gfs_proto::files::{none_if_absent, replace_file};
use gfs_proto::id::{ClusterId, MasterId, Uuid};
use gfs_proto::random::Random;
use gfs_proto::{Error, Result};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

const LOG_TARGET: &str = "gfs_master::identity";

/// The format number that this release writes. Other numbers are refused.
const FORMAT: u32 = 1;
const IDENTITY: &str = "identity.json";
const ADDRESS: &str = "address";
const LOCK: &str = "LOCK";
/// Files that show that a directory belongs to a chunkserver (`chunkserver/src/store/`).
const CHUNKSERVER_IDENTITY: &str = "identity";
const CHUNKSERVER_LOCK: &str = "lock";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberIdentity {
    pub cluster: ClusterId,
    pub id: MasterId,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {
    format: u32,
    uuid: Uuid,
    member: Option<MemberIdentity>,
    started: bool,
}

/// Only the format number: it is parsed first, to tell a file of a later release from a damaged one.
#[derive(Deserialize)]
struct FormatOnly {
    format: u32,
}

/// A locked data directory.
#[derive(Debug)]
pub struct DataDir {
    dir: PathBuf,
    identity: Identity,
    /// The open lock file. Closing this file releases the lock.
    _lock: File,
}

pub fn directory_error(dir: &Path, why: impl std::fmt::Display) -> Error {
    Error::bad_argument(format!("data directory {}: {why}", dir.display()))
}

/// Whether a data directory belongs to a member that has started before, which means that its cluster exists.
/// False if the directory can't be read; [`DataDir::open`] reports the reason.
pub fn has_started(dir: &Path) -> bool {
    read_started_flag(dir).unwrap_or(false)
}

/// The member to which a data directory belongs; `None` if that can't be read.
pub fn member_of(dir: &Path) -> Option<MemberIdentity> {
    parse_identity(dir, &fs::read(dir.join(IDENTITY)).ok()?).ok()?.member
}

/// The address at which this directory's master last started. Only `gfs` commands on the same machine use it.
pub fn last_address(dir: &Path) -> Option<String> {
    Some(fs::read_to_string(dir.join(ADDRESS)).ok()?.trim().to_owned()).filter(|address| !address.is_empty())
}

/// Saves the [`last_address`]. A failure is only logged, because a master must start even with a full disk.
pub(crate) fn save_address(dir: &Path, address: &str) {
    if last_address(dir).as_deref() != Some(address)
        && let Err(error) = fs::write(dir.join(ADDRESS), format!("{address}\n"))
    {
        tracing::debug!(target: LOG_TARGET, %error, "can't save the address");
    }
}

/// Like [`has_started`], but fails if the identity file can't be read or parsed: the directory's cluster may exist.
pub fn read_started_flag(dir: &Path) -> Result<bool> {
    Ok(read_identity(dir)?.is_some_and(|identity| identity.started))
}

fn read_identity(dir: &Path) -> Result<Option<Identity>> {
    let path = dir.join(IDENTITY);
    let bytes = none_if_absent(&path, fs::read(&path)).map_err(|error| directory_error(dir, error))?;
    bytes.map(|bytes| parse_identity(dir, &bytes)).transpose()
}

impl DataDir {
    /// Locks a data directory; an empty one gets a new identity.
    ///
    /// # Errors
    /// Another process uses the directory, a later release wrote it, or it was emptied.
    pub fn open(dir: &Path, random: &dyn Random) -> Result<Self> {
        let failed = |error: io::Error| directory_error(dir, error);
        gfs_proto::files::create_private_directory(dir).map_err(failed)?;
        let lock = lock_directory(dir)?;
        let look_at = |path: PathBuf| none_if_absent(&path, fs::metadata(&path)).map_err(failed);
        let stores = [look_at(Self::log_dir_in(dir))?, look_at(Self::state_dir_in(dir))?];
        let identity = match read_identity(dir)? {
            Some(identity) => identity,
            None => {
                if stores.iter().any(Option::is_some) {
                    let why = "it has a master's log or metadata, but no identity.json: put this file back";
                    return Err(directory_error(dir, why));
                }
                if belongs_to_a_chunkserver(dir).map_err(failed)? {
                    let why = "it belongs to a chunkserver: give the master a directory of its own";
                    return Err(directory_error(dir, why));
                }
                let uuid = Uuid::from_bytes(random.bits128());
                let identity = Identity { format: FORMAT, uuid, member: None, started: false };
                write(dir, &identity).map_err(failed)?;
                identity
            }
        };
        if identity.started && !stores.iter().all(|store| store.as_ref().is_some_and(fs::Metadata::is_dir)) {
            return Err(directory_error(
                dir,
                "it was emptied after a master had used it: put its files back, or start with a new directory and --join (not --bootstrap) to join as a new \
                 member",
            ));
        }
        Ok(Self { dir: dir.to_owned(), identity, _lock: lock })
    }

    pub fn uuid(&self) -> Uuid {
        self.identity.uuid
    }
    /// The member that this directory belongs to, if it has joined a cluster.
    pub fn member(&self) -> Option<MemberIdentity> {
        self.identity.member
    }
    /// Whether the member's log and state were ever fully created. If so, a missing log or state means lost data.
    pub fn has_started(&self) -> bool {
        self.identity.started
    }
    pub fn lost_log_error(&self) -> Error {
        directory_error(
            &self.dir,
            "its log was emptied: put the Raft log's files back (check that their disk is mounted), or start with an empty \
             directory and --join (not --bootstrap) to join as a new member",
        )
    }
    pub fn removed_member_error(&self) -> Error {
        directory_error(
            &self.dir,
            "its master is no member of the group any more: an operator removed that master from the group of masters, or a new master has replaced it \
             at the same address. If it was replaced, start with the new master's directory. Otherwise start with an empty directory and --join (not --bootstrap)",
        )
    }
    pub fn dir(&self) -> &Path {
        &self.dir
    }
    pub fn log_dir(&self) -> PathBuf {
        Self::log_dir_in(&self.dir)
    }
    pub fn state_dir(&self) -> PathBuf {
        Self::state_dir_in(&self.dir)
    }
    fn log_dir_in(dir: &Path) -> PathBuf {
        dir.join("log")
    }
    fn state_dir_in(dir: &Path) -> PathBuf {
        dir.join("state")
    }

    /// Assigns this directory to a member, permanently. Fails if it belongs to another member.
    pub fn become_member(&mut self, member: MemberIdentity) -> Result<()> {
        match self.identity.member {
            Some(old) if old == member => Ok(()),
            Some(MemberIdentity { id, cluster }) => {
                Err(directory_error(&self.dir, format!("it belongs to {} of cluster {cluster}", id.name())))
            }
            None => self.replace_identity(Identity { member: Some(member), ..self.identity.clone() }),
        }
    }

    pub fn mark_started(&mut self) -> Result<()> {
        if self.identity.started {
            return Ok(());
        }
        self.replace_identity(Identity { started: true, ..self.identity.clone() })
    }

    /// Gives the directory a new uuid, and assigns it to another member. The log and the state must be complete.
    pub fn assign_new_identity(&mut self, uuid: Uuid, member: MemberIdentity) -> Result<()> {
        self.replace_identity(Identity { format: FORMAT, uuid, member: Some(member), started: true })
    }

    fn replace_identity(&mut self, identity: Identity) -> Result<()> {
        write(&self.dir, &identity).map_err(|error| directory_error(&self.dir, error))?;
        self.identity = identity;
        Ok(())
    }
}

fn lock_directory(dir: &Path) -> Result<File> {
    let file = File::options().create(true).truncate(false).write(true).open(dir.join(LOCK));
    let file = file.map_err(|error| directory_error(dir, error))?;
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(directory_error(dir, "another process uses it")),
        Err(error) => Err(directory_error(dir, io::Error::from(error))),
    }
}

/// Whether a chunkserver uses this directory, or has used it. Checked only before a master uses a directory
/// for the first time, because older releases let a master and a chunkserver share one.
fn belongs_to_a_chunkserver(dir: &Path) -> io::Result<bool> {
    if dir.join(CHUNKSERVER_IDENTITY).exists() {
        return Ok(true);
    }
    // This master holds its own lock already. A chunkserver takes its own lock before it checks for a
    // master's lock. So at least one of the two processes notices the other.
    match File::options().write(true).open(dir.join(CHUNKSERVER_LOCK)) {
        Ok(file) => Ok(flock(&file, FlockOperation::NonBlockingLockExclusive).is_err()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn parse_identity(dir: &Path, bytes: &[u8]) -> Result<Identity> {
    let damaged = |error: serde_json::Error| directory_error(dir, format!("{IDENTITY} is damaged: {error}"));
    let FormatOnly { format } = serde_json::from_slice(bytes).map_err(damaged)?;
    if format != FORMAT {
        let what = "data directory".into();
        return Err(Error::UnsupportedVersion { what, found: format, known: FORMAT });
    }
    serde_json::from_slice(bytes).map_err(damaged)
}

/// Fuzz target: checks that an identity is unchanged after it is written and read again.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_parse(data: &[u8]) {
    let dir = Path::new("/nowhere");
    if let Ok(identity) = parse_identity(dir, data) {
        assert_eq!(identity.format, FORMAT);
        let written = serde_json::to_vec_pretty(&identity).unwrap_or_default();
        assert_eq!(parse_identity(dir, &written), Ok(identity));
    }
}

/// Replaces the identity, atomically and durably.
fn write(dir: &Path, identity: &Identity) -> io::Result<()> {
    replace_file(&dir.join(IDENTITY), &serde_json::to_vec_pretty(identity)?)
}

#[cfg(test)]
mod tests {
    use gfs_proto::random::SeededRandom;

    use super::*;

    fn open(dir: &Path) -> Result<DataDir> {
        DataDir::open(dir, &SeededRandom::new(1))
    }

    fn member(id: u64) -> MemberIdentity {
        MemberIdentity { cluster: ClusterId::from_bytes([7; 16]), id: MasterId::from_raw(id) }
    }

    #[test]
    fn identity_is_created_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut data_dir = open(dir.path()).unwrap();
        let uuid = data_dir.uuid();
        assert_eq!(data_dir.member(), None);
        data_dir.become_member(member(4)).unwrap();
        assert!(data_dir.become_member(member(5)).is_err());
        drop(data_dir);
        let data_dir = DataDir::open(dir.path(), &SeededRandom::new(2)).unwrap();
        assert_eq!((data_dir.uuid(), data_dir.member()), (uuid, Some(member(4))));
    }

    #[test]
    fn second_process_in_a_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = open(dir.path()).unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("another process"));
        drop(data_dir);
        open(dir.path()).unwrap();
    }

    #[test]
    fn emptied_directory_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let mut data_dir = open(dir.path()).unwrap();
        data_dir.become_member(member(4)).unwrap();
        fs::create_dir(data_dir.log_dir()).unwrap();
        fs::create_dir(data_dir.state_dir()).unwrap();
        data_dir.mark_started().unwrap();
        drop(data_dir);
        drop(open(dir.path()).unwrap());
        fs::remove_dir(dir.path().join("log")).unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("emptied"));
        fs::remove_file(dir.path().join(IDENTITY)).unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("no identity"));
    }

    #[test]
    fn new_master_refuses_the_directory_of_a_chunkserver() {
        let dir = tempfile::tempdir().unwrap();
        // A chunkserver uses the directory, but has not written its identity yet.
        let file = File::create(dir.path().join(CHUNKSERVER_LOCK)).unwrap();
        flock(&file, FlockOperation::NonBlockingLockExclusive).unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("belongs to a chunkserver"));
        drop(file);
        fs::write(dir.path().join(CHUNKSERVER_IDENTITY), "gfs-chunkserver").unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("belongs to a chunkserver"));
        fs::remove_file(dir.path().join(CHUNKSERVER_IDENTITY)).unwrap();
        drop(open(dir.path()).unwrap());
        // Older releases let a master and a chunkserver share a directory.
        fs::write(dir.path().join(CHUNKSERVER_IDENTITY), "gfs-chunkserver").unwrap();
        drop(open(dir.path()).unwrap());
    }

    #[test]
    fn newer_or_damaged_identity_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        drop(open(dir.path()).unwrap());
        fs::write(dir.path().join(IDENTITY), br#"{"format": 2, "more": []}"#).unwrap();
        assert_eq!(
            open(dir.path()).unwrap_err(),
            Error::UnsupportedVersion { what: "data directory".into(), found: 2, known: 1 }
        );
        fs::write(dir.path().join(IDENTITY), b"{}").unwrap();
        assert!(open(dir.path()).unwrap_err().to_string().contains("damaged"));
    }
}
