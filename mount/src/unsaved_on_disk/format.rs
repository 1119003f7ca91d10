//! Changes that a mount could not store in the cluster before it exited, kept on the local disk. The next mount of
//! the same cluster stores them (see `restore.rs`).
//!
//! There is a directory for each cluster. It has the changes of mounts that may do everything, and a directory `user-NAME` for
//! those of each other user or host. There is one file for each changed file:
//!
//! | bytes | |
//! |---|---|
//! | 8 | `gfs-kept` |
//! | 4 | version of this format: 1 |
//! | 4 | length of the description |
//! | .. | description: [`KeptFileInfo`] as JSON |
//! | .. | data, in the order in which the description names it |
//! | 4 | CRC-32 of everything before |
//!
//! Numbers are little endian. The `*.begun` and `*.in-doubt` files of `restore.rs` are not of this format.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use gfs_client::fs::AppendAttempt;
use gfs_proto::id::ClusterId;
use serde::{Deserialize, Serialize};

const MAGIC: &[u8; 8] = b"gfs-kept";
const VERSION: u32 = 1;
const HEAD_BYTES: usize = 16;
const SUM_BYTES: usize = 4;
/// Where unsaved changes go at exit: `OF_ROOT` for root, `OF_USERS` below the home directory for other users.
const OF_ROOT: &str = "/var/lib/gfs/unsaved";
const OF_USERS: &str = ".local/state/gfs/unsaved";
/// Suffix of the name of a file that is still being written.
const PART: &str = ".part";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeptFileInfo {
    pub(crate) file: u64,
    /// The path of the file in the cluster. It starts with an id if its upper part is unknown.
    pub(crate) path: String,
    /// The directory that had the file, and its name there, if they are known.
    pub(crate) place: Option<(u64, String)>,
    /// The file's change counter before these changes, to detect writes by other hosts; 0 if it is unknown.
    pub(crate) change: u64,
    /// Whether the masters may not know the file yet.
    pub(crate) is_new: bool,
    /// Mode, owner and group for a new file.
    pub(crate) mode: u32,
    pub(crate) owner: Option<u32>,
    pub(crate) group: Option<u32>,
    /// Offset and length of each write.
    pub(crate) writes: Vec<(u64, u64)>,
    /// Older releases neither write nor read this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unconfirmed: Option<UnconfirmedAppend>,
}

/// The first `length` appended bytes were sent without an answer. The file ended at `offset`, so they may be there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UnconfirmedAppend {
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// The request id of the append. `None` if an older mount wrote this file, or if the append was written under a lock file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) attempt: Option<KeptAttempt>,
}

/// The stored form of an [`AppendAttempt`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct KeptAttempt {
    session: u64,
    sequence: u64,
    chunk: u32,
}

impl From<AppendAttempt> for KeptAttempt {
    fn from(AppendAttempt { session, sequence, chunk }: AppendAttempt) -> Self {
        Self { session, sequence, chunk }
    }
}

impl From<KeptAttempt> for AppendAttempt {
    fn from(KeptAttempt { session, sequence, chunk }: KeptAttempt) -> Self {
        Self { session, sequence, chunk }
    }
}

/// Changes of one file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeptChanges {
    pub(crate) about: KeptFileInfo,
    /// Data with its offset in the file.
    pub(crate) writes: Vec<(u64, Bytes)>,
    /// Data to append to the file.
    pub(crate) appended: Bytes,
}

impl KeptChanges {
    pub(crate) fn new(about: KeptFileInfo, writes: Vec<(u64, Bytes)>, appended: Bytes) -> Self {
        let lengths = writes.iter().map(|(offset, data)| (*offset, data.len() as u64)).collect();
        Self { about: KeptFileInfo { writes: lengths, ..about }, writes, appended }
    }

    /// Writes the changes to a new file in a directory, and waits for the disk. Returns the path.
    pub(crate) fn write(&self, directory: &Path) -> io::Result<PathBuf> {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let path = directory.join(format!("{}-{}", now.as_millis(), self.about.file));
        let part = path.with_extension(&PART[1..]);
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part)?;
        self.encode(&mut file)?;
        file.sync_all()?;
        std::fs::rename(&part, &path)?;
        File::open(directory)?.sync_all()?;
        Ok(path)
    }
    pub(crate) fn encode(&self, file: &mut impl Write) -> io::Result<()> {
        let mut sum = crc32fast::Hasher::new();
        let mut write = |bytes: &[u8]| {
            sum.update(bytes);
            file.write_all(bytes)
        };
        let about = serde_json::to_vec(&self.about)?;
        write(MAGIC)?;
        write(&VERSION.to_le_bytes())?;
        write(&u32::try_from(about.len()).map_err(io::Error::other)?.to_le_bytes())?;
        write(&about)?;
        for (_, data) in &self.writes {
            write(data)?;
        }
        write(&self.appended)?;
        file.write_all(&sum.finalize().to_le_bytes())
    }

    /// Parses a file; `None` if it is damaged, or of a newer release.
    pub(crate) fn parse(file: &Bytes) -> Option<Self> {
        let content = file.len().checked_sub(SUM_BYTES)?;
        let sum = u32::from_le_bytes(file.get(content..)?.try_into().ok()?);
        let number = |at: usize| Some(u32::from_le_bytes(file.get(at..at + 4)?.try_into().ok()?));
        if !file.starts_with(MAGIC) || number(8)? != VERSION || crc32fast::hash(&file[..content]) != sum {
            return None;
        }
        let mut at = HEAD_BYTES.checked_add(usize::try_from(number(12)?).ok()?)?;
        let about: KeptFileInfo = serde_json::from_slice(file.get(HEAD_BYTES..at.min(content))?).ok()?;
        let mut writes = Vec::with_capacity(about.writes.len());
        for (offset, length) in &about.writes {
            let end = at.checked_add(usize::try_from(*length).ok()?).filter(|end| *end <= content)?;
            offset.checked_add(*length)?;
            writes.push((*offset, file.slice(at..end)));
            at = end;
        }
        (at <= content).then(|| Self { appended: file.slice(at..content), about, writes })
    }
}

/// The local directory for changes of a cluster; `None` if this user has no place for them.
pub(crate) fn directory_for_cluster(cluster: ClusterId, chosen: Option<&Path>) -> Option<PathBuf> {
    let all = match chosen {
        Some(chosen) => chosen.to_owned(),
        None if rustix::process::geteuid().is_root() => PathBuf::from(OF_ROOT),
        None => PathBuf::from(std::env::var_os("HOME")?).join(OF_USERS),
    };
    Some(all.join(cluster.to_string()))
}

/// The directory for the changes of a mount. `user` is the name of its token, unless that may do everything.
pub(crate) fn directory_for_user(of_cluster: &Path, user: Option<&str>) -> PathBuf {
    let Some(user) = user else { return of_cluster.to_owned() };
    // The name comes from the network, and must not lead to another directory.
    of_cluster.join(format!("user-{}", user.replace('%', "%25").replace('/', "%2F")))
}

/// The kept files in a directory, oldest first.
pub(crate) fn list_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    files.retain(|path| path.extension().is_none() && path.is_file());
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn some() -> KeptChanges {
        let place = Some((1, "a".to_owned()));
        let about = KeptFileInfo {
            file: 7,
            path: "/a".to_owned(),
            place,
            change: 3,
            mode: 0o600,
            ..KeptFileInfo::default()
        };
        KeptChanges::new(
            about,
            vec![(5, Bytes::from_static(b"five")), (20, Bytes::new())],
            Bytes::from_static(b"end"),
        )
    }

    #[test]
    fn kept_changes_are_read_as_they_were_written() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("cluster");
        let kept = some();
        let path = kept.write(&inner).unwrap();
        assert_eq!(list_files(&inner).unwrap(), std::slice::from_ref(&path));
        let file = Bytes::from(std::fs::read(path).unwrap());
        assert_eq!(KeptChanges::parse(&file), Some(kept));
        for cut in 0..file.len() {
            assert_eq!(KeptChanges::parse(&file.slice(..cut)), None);
            let mut damaged = file.to_vec();
            damaged[cut] ^= 1;
            assert_eq!(KeptChanges::parse(&damaged.into()), None);
        }
    }

    #[test]
    fn each_user_finds_only_its_own_changes() {
        let cluster = tempfile::tempdir().unwrap();
        let directories = [None, Some("alice"), Some("bob"), Some("bob/..")]
            .map(|user| directory_for_user(cluster.path(), user));
        let paths = directories.each_ref().map(|directory| some().write(directory).unwrap());
        assert_eq!(
            directories.map(|directory| list_files(&directory).unwrap()),
            paths.map(|path| vec![path])
        );
    }

    /// Later releases must be able to read this.
    #[test]
    fn format_stays_the_same() {
        let directory = tempfile::tempdir().unwrap();
        let file = std::fs::read(some().write(directory.path()).unwrap()).unwrap();
        let about = r#"{"file":7,"path":"/a","place":[1,"a"],"change":3,"is_new":false,"mode":384,"owner":null,"group":null,"writes":[[5,4],[20,0]]}"#;
        let length = u32::try_from(about.len()).unwrap();
        let mut expected =
            [b"gfs-kept\x01\0\0\0".as_slice(), &length.to_le_bytes(), about.as_bytes()].concat();
        expected.extend(b"fiveend");
        expected.extend(crc32fast::hash(&expected).to_le_bytes());
        assert_eq!(file, expected);
    }
}
