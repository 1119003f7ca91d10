//! A server's key, certificates and policy on disk: `DIR/tls/credentials`, in each of its data directories.
//!
//! ```text
//! "GFSK"   format u8 (1)   pb::SavedCredentials   CRC-32 of all before, big endian
//! ```

use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use gfs_transport::files::{none_if_absent, replace_private_file};
use gfs_types::{Error, Result, pb};
use prost::Message;

const HEAD: &[u8] = b"GFSK\x01";
const DIRECTORY: &str = "tls";
const FILE: &str = "credentials";
/// A command may read the credentials while a new master creates first their directory and then their file. Each of the two
/// can appear between a failed read and the listing that checks it.
const REREADS_MAX: usize = 2;

fn encode(saved: &pb::SavedCredentials) -> Vec<u8> {
    let mut bytes = [HEAD, &saved.encode_to_vec()].concat();
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<pb::SavedCredentials> {
    let (bytes, crc) = bytes.split_last_chunk::<4>()?;
    Message::decode(bytes.strip_prefix(HEAD).filter(|_| crc32fast::hash(bytes).to_be_bytes() == *crc)?).ok()
}

/// Fuzz target: any bytes are refused or read, also behind a correct checksum.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_credentials(data: &[u8]) {
    let mut checked = [HEAD, data].concat();
    checked.extend(crc32fast::hash(&checked).to_be_bytes());
    for saved in [data, &checked].into_iter().filter_map(decode) {
        assert!(decode(&encode(&saved)) == Some(saved));
    }
}

fn read_if_present(path: &Path, read: impl Fn() -> io::Result<Vec<u8>>) -> io::Result<Option<Vec<u8>>> {
    for _ in 0..REREADS_MAX {
        match none_if_absent(path, read()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => return result,
        }
    }
    none_if_absent(path, read())
}

/// Loads the newest copy of the credentials; empty if no directory has one. Fails if there are copies but none can be
/// read, because the server would otherwise start without access control.
pub(super) fn load(dirs: &[PathBuf]) -> Result<pb::SavedCredentials> {
    let mut copies = Vec::new();
    let (mut failure, mut failed_disk, mut has_disk_without) = (None, None, false);
    for dir in dirs {
        let tls = dir.join(DIRECTORY);
        let path = tls.join(FILE);
        let error = |why: &str| Some(Error::bad_argument(format!("can't read {}: {why}", path.display())));
        match read_if_present(&path, || fs::read(&path)).map(|bytes| bytes.map(|bytes| decode(&bytes))) {
            Ok(Some(Some(copy))) => copies.push(copy),
            Ok(Some(None)) => {
                failure = error(
                    "the file is damaged: remove the directory that contains it. If this server is a chunkserver, then start it with a new invitation",
                );
            }
            Ok(None) => has_disk_without = true,
            // The server's store says better what is wrong with the path.
            Err(why) if why.kind() == io::ErrorKind::NotADirectory => {}
            Err(why) if tls.exists() => failure = error(&why.to_string()),
            Err(why) => failed_disk = error(&why.to_string()),
        }
    }
    // Skip a disk that has failed entirely only if another one shows that the server has no credentials.
    let failure = failure.or(failed_disk.filter(|_| !has_disk_without));
    match (copies.into_iter().max_by_key(|copy| copy.generation), failure) {
        (None, Some(failure)) => Err(failure),
        (newest, _) => Ok(newest.unwrap_or_default()),
    }
}

/// Writes the credentials to one data directory. Blocks on the disk.
pub(super) fn store(dir: &Path, saved: &pb::SavedCredentials) -> io::Result<()> {
    let tls = dir.join(DIRECTORY);
    match fs::DirBuilder::new().mode(0o700).create(&tls) {
        Ok(()) => fs::File::open(dir)?.sync_all()?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    replace_private_file(&tls.join(FILE), &encode(saved), None)
}

/// Removes the key and certificates that an earlier attempt to join a cluster has left in a data directory.
pub fn forget_credentials(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir.join(DIRECTORY)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The masters' addresses from the invitation with which this server joined; empty if it joined without one.
pub fn saved_masters(dirs: &[PathBuf]) -> Vec<String> {
    load(dirs).map(|saved| saved.masters).unwrap_or_default()
}

/// Whether this data directory has an intact key with its certificate.
pub fn has_certificate(dir: &Path) -> bool {
    load(&[dir.to_owned()]).is_ok_and(|saved| !saved.chain.is_empty())
}

/// Whether all users of this machine can enter a directory.
pub fn is_readable_by_others(dir: &Path) -> bool {
    dir.ancestors()
        .filter(|above| !above.as_os_str().is_empty())
        .all(|above| fs::metadata(above).is_ok_and(|found| found.permissions().mode() & 0o001 != 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn saved(generation: u64) -> pb::SavedCredentials {
        pb::SavedCredentials { key: vec![1, 2].into(), generation, ..Default::default() }
    }

    #[test]
    fn credentials_keep_their_golden_bytes() {
        expect_test::expect!["[47, 46, 53, 4b, 01, 0a, 02, 01, 02, 30, 03, b8, 23, c6, 9f]"]
            .assert_eq(&format!("{:02x?}", encode(&saved(3))));
    }

    #[test]
    fn file_that_appears_during_a_read_is_no_disk_failure() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(DIRECTORY).join(FILE);
        let read_and_store = || fs::read(&path).inspect_err(|_| store(dir.path(), &saved(1)).unwrap());
        assert_eq!(read_if_present(&path, read_and_store).unwrap(), Some(encode(&saved(1))));
        assert!(read_if_present(&path, || Err(io::ErrorKind::NotFound.into())).is_err());
    }

    #[test]
    fn newest_readable_copy_counts() {
        let temporary = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let dirs = temporary.each_ref().map(|dir| dir.path().to_owned());
        assert_eq!(load(&dirs), Ok(pb::SavedCredentials::default()));
        store(&dirs[0], &saved(1)).unwrap();
        store(&dirs[1], &saved(2)).unwrap();
        assert_eq!(load(&dirs), Ok(saved(2)));
        assert_eq!(fs::metadata(dirs[0].join(DIRECTORY)).unwrap().permissions().mode() & 0o777, 0o700);
        fs::write(dirs[1].join(DIRECTORY).join(FILE), "garbage").unwrap();
        assert_eq!(load(&dirs), Ok(saved(1)));
        assert!(load(&dirs[1..]).unwrap_err().to_string().contains("damaged"));
    }
}
