//! Checks the data directories of a chunkserver when it registers. Detects two mistakes:
//!
//! - A directory was restored from an older copy. A chunkserver adds a random stamp to each directory
//!   whenever it starts, and the masters remember the newest stamp. An older copy lacks this stamp.
//! - A disk is not mounted: its directory had a disk of its own before, and is on the root disk now.
//!
//! A directory may also come from another server (`gfs detach-disk`). It is then compared with that server's stamp.

use std::collections::BTreeMap;

use gfs_proto::id::Uuid;
use gfs_proto::{Error, Result, pb};
use gfs_state::{DataDirectory, Server, ServerDirectories};

use crate::service::messages::convert;

/// Maximum number of directories that are remembered for one server.
const DIRECTORIES_MAX: usize = 256;
/// Longest path, in bytes.
const PATH_BYTES_MAX: usize = 4096;

/// The data directories that a chunkserver names when it registers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ReportedDirectories {
    boot: [u8; 16],
    directories: Vec<(DataDirectory, Vec<Uuid>)>,
}

pub(crate) fn parse_directories(request: &pb::RegisterRequest) -> Result<ReportedDirectories> {
    if request.directories.len() > DIRECTORIES_MAX {
        return Err(Error::bad_argument(format!(
            "a chunkserver can have at most {DIRECTORIES_MAX} data directories"
        )));
    }
    let bad = || {
        Error::bad_argument(
            "the chunkserver's registration lists a data directory without a valid uuid or start marker; this is a bug in the sender",
        )
    };
    let directory = |directory: &pb::DataDirectory| {
        let uuid = Uuid::from_slice(&directory.uuid)?;
        let stamps: Vec<Uuid> =
            directory.stamps.iter().map(|stamp| Uuid::from_slice(stamp)).collect::<Option<_>>()?;
        let path = directory.path[..directory.path.floor_char_boundary(PATH_BYTES_MAX)].to_owned();
        let known = DataDirectory { uuid, stamp: *stamps.last()?, path, own_disk: directory.own_disk };
        Some((known, stamps))
    };
    let directories: Option<Vec<_>> = request.directories.iter().map(directory).collect();
    Ok(ReportedDirectories {
        boot: convert::parse_boot_id(request),
        directories: directories.ok_or_else(bad)?,
    })
}

impl ReportedDirectories {
    /// The directories that were restored from an older copy: they lack the newest stamp that the masters know.
    pub(crate) fn find_outdated(&self, known: &ServerDirectories) -> Vec<pb::OutdatedDirectory> {
        let known: BTreeMap<Uuid, Uuid> = known.directories.iter().map(|one| (one.uuid, one.stamp)).collect();
        let lacks = |(directory, stamps): &(DataDirectory, Vec<Uuid>)| {
            let known = known.get(&directory.uuid)?;
            if stamps.iter().any(|stamp| is_at_least_as_new(*stamp, *known)) {
                return None;
            }
            let bytes = |uuid: Uuid| uuid.bytes().to_vec().into();
            Some(pb::OutdatedDirectory { uuid: bytes(directory.uuid), stamp: bytes(*known) })
        };
        self.directories.iter().filter_map(lacks).collect()
    }

    /// Whether a directory is reported that the server did not have at its last start.
    pub(crate) fn has_directory_added_since_last_start(&self, known: Option<&ServerDirectories>) -> bool {
        self.directories.iter().any(|(one, _)| !known.is_some_and(|known| was_in_last_start(one.uuid, known)))
    }

    /// The path of a reported directory that another server had at its last start.
    pub(crate) fn find_used_by(&self, other: &ServerDirectories) -> Option<&str> {
        self.directories.iter().find(|(one, _)| was_in_last_start(one.uuid, other)).map(|(one, _)| &*one.path)
    }

    /// What to remember of another server's directories, if some of them are reported. These get their new stamps, so
    /// that a copy that has stayed with the other server counts as an older one.
    pub(crate) fn take_over_from(&self, other: &ServerDirectories) -> Option<ServerDirectories> {
        let mut changed = other.clone();
        for known in &mut changed.directories {
            if let Some((reported, _)) = self.directories.iter().find(|(one, _)| one.uuid == known.uuid) {
                known.stamp = reported.stamp;
            }
        }
        // Keep those first that the other server still has.
        changed
            .directories
            .sort_by_key(|known| self.directories.iter().any(|(one, _)| one.uuid == known.uuid));
        (changed != *other).then_some(changed)
    }

    /// The directories to remember: those of this registration, and known ones that are missing now.
    pub(crate) fn merge_with_known(&self, known: Option<&ServerDirectories>) -> ServerDirectories {
        let mut directories: Vec<DataDirectory> =
            self.directories.iter().map(|(one, _)| one.clone()).collect();
        let is_missing =
            |one: &&DataDirectory| self.directories.iter().all(|(reported, _)| reported.uuid != one.uuid);
        directories.extend(known.iter().flat_map(|known| &known.directories).filter(is_missing).cloned());
        directories.truncate(DIRECTORIES_MAX);
        ServerDirectories { boot: self.boot, directories }
    }

    /// Refuses a new server if one of its directories seems to be on a disk that is not mounted. That is so if an
    /// earlier server on this host had a separate disk at the same path, and now the path is on the root disk. The
    /// unmounted disk still holds the earlier server's data.
    pub(crate) fn check_mounted(&self, address: &str, known: &[(Server, ServerDirectories)]) -> Result<()> {
        let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
        let here = known.iter().filter(|(server, _)| host(&server.address) == host(address));
        for (server, known) in here {
            let was_mounted = |directory: &DataDirectory| {
                !directory.own_disk
                    && known.directories.iter().any(|known| known.own_disk && known.path == directory.path)
            };
            if let Some((directory, _)) =
                self.directories.iter().find(|(directory, _)| was_mounted(directory))
            {
                return Err(Error::bad_argument(format!(
                    "the data directory {} of {} used to be on a disk of its own, but is on the root file system now: mount the disk and \
                     start again. If you meant to add a new server, give it another directory",
                    directory.path, server.server
                )));
            }
        }
        Ok(())
    }
}

/// Whether a directory with stamp `stamp` is at least as new as one with stamp `other`. The first 12 bytes of
/// a stamp identify a start of the chunkserver. The last 4 bytes are a counter.
fn is_at_least_as_new(stamp: Uuid, other: Uuid) -> bool {
    is_same_start(stamp, other) && stamp.bytes()[12..] >= other.bytes()[12..]
}

/// All directories of a server's last start have the same stamp, and come first.
fn was_in_last_start(directory: Uuid, known: &ServerDirectories) -> bool {
    let Some(first) = known.directories.first() else { return false };
    known.directories.iter().any(|one| one.uuid == directory && is_same_start(one.stamp, first.stamp))
}

fn is_same_start(stamp: Uuid, other: Uuid) -> bool {
    stamp.bytes()[..12] == other.bytes()[..12]
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::ServerId;

    use super::*;
    use gfs_state::ServerPlans;

    fn uuid(number: u8) -> Uuid {
        Uuid::from_bytes([number; 16])
    }

    /// A registration of directory 1 with these stamps.
    fn registration(own_disk: bool, stamps: &[u8]) -> ReportedDirectories {
        let stamps = stamps.iter().map(|stamp| vec![*stamp; 16].into()).collect();
        let directory =
            pb::DataDirectory { uuid: vec![1; 16].into(), path: "/data".into(), own_disk, stamps };
        let request = pb::RegisterRequest { directories: vec![directory], ..Default::default() };
        parse_directories(&request).unwrap()
    }

    #[test]
    fn directory_without_its_newest_stamp_is_an_older_copy() {
        let known = registration(true, &[7, 8]).merge_with_known(None);
        assert_eq!(known.directories[0].stamp, uuid(8));
        assert_eq!(registration(true, &[7, 8]).find_outdated(&known), []);
        assert_eq!(registration(true, &[7, 8, 9]).find_outdated(&known), [], "the server was restarted");
        let copy = registration(true, &[7]).find_outdated(&known);
        assert_eq!(copy, [pb::OutdatedDirectory { uuid: vec![1; 16].into(), stamp: vec![8; 16].into() }]);
        assert!(is_at_least_as_new(uuid(8), uuid(8)) && !is_at_least_as_new(uuid(9), uuid(8)));
        // Of two stamps of one start, the one with the higher number is newer.
        let numbered = |number| {
            let mut bytes = [7; 16];
            bytes[15] = number;
            Uuid::from_bytes(bytes)
        };
        assert!(
            is_at_least_as_new(numbered(9), numbered(8)) && !is_at_least_as_new(numbered(7), numbered(8))
        );
        // After the server has marked the replicas of the older copy as restored, it adds the missing stamp
        // to the directory. Then the directory is accepted.
        assert_eq!(registration(true, &[7, 8]).find_outdated(&known), []);
    }

    #[test]
    fn a_missing_disk_is_still_remembered() {
        let known = registration(true, &[7]).merge_with_known(None);
        let other = ReportedDirectories { boot: [2; 16], directories: Vec::new() };
        assert_eq!(other.merge_with_known(Some(&known)).directories, known.directories);
    }

    #[test]
    fn directory_of_another_server_is_handed_over() {
        let mut old = registration(true, &[7]).merge_with_known(None);
        old.directories.push(DataDirectory { uuid: uuid(2), ..old.directories[0].clone() });
        let moved = registration(true, &[7, 8]);
        assert!(
            moved.has_directory_added_since_last_start(None)
                && !moved.has_directory_added_since_last_start(Some(&old))
        );
        assert_eq!(moved.find_used_by(&old), Some("/data"));
        let handed_over = moved.take_over_from(&old).unwrap();
        assert_eq!((moved.find_used_by(&handed_over), moved.take_over_from(&handed_over)), (None, None));
        assert_eq!(moved.find_outdated(&handed_over), []);
        assert!(
            moved.has_directory_added_since_last_start(Some(&handed_over)),
            "the directory may come back"
        );
        assert_eq!(
            registration(true, &[7, 9]).find_outdated(&handed_over).len(),
            1,
            "a copy has stayed behind"
        );
        // The old server has started without the directory.
        old.directories.reverse();
        old.directories[0].stamp = uuid(9);
        assert_eq!(moved.find_used_by(&old), None);
    }

    #[test]
    fn a_new_server_on_an_unmounted_disk_is_refused() {
        let server = |address: &str| Server {
            server: ServerId::from_raw(3),
            uuid: uuid(9),
            address: address.into(),
            rack: String::new(),
            plans: ServerPlans::default(),
        };
        let known =
            |address, own_disk| vec![(server(address), registration(own_disk, &[7]).merge_with_known(None))];
        let (unmounted, mounted) = (registration(false, &[5]), registration(true, &[5]));
        let refused = unmounted.check_mounted("a:2", &known("a:1", true)).unwrap_err();
        assert!(refused.to_string().contains("mount the disk"), "{refused}");
        assert_eq!(mounted.check_mounted("a:1", &known("a:1", true)), Ok(()), "an empty new disk");
        assert_eq!(unmounted.check_mounted("b:1", &known("a:1", true)), Ok(()), "another host");
        assert_eq!(
            unmounted.check_mounted("a:1", &known("a:1", false)),
            Ok(()),
            "the path never had a disk of its own"
        );
    }
}
