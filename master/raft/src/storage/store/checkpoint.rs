//! Checkpoints: directories of hard links with a manifest (GFS §2.6.3).
//!
//! ```text
//! checkpoint.gfs := format(1) message(meta, files: name, length, crc32) crc32 of all before (4, big-endian)
//! ```
//! A directory without a valid manifest is not a checkpoint.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use gfs_proto::files::{none_if_absent, replace_file};
use parking_lot::Mutex;
use rocksdb::{DB, Options};

use super::install::PreparedState;
use super::{CURRENT, DeletableDir, column_family_names, load_applied, sync_dir};
use crate::storage::codec::{self, SnapshotMetaRow};
use crate::storage::failure::sync_file;
use crate::storage::types::SnapshotMeta;

const LOG_TARGET: &str = "gfs_master::raft::storage::store::checkpoint";

const MANIFEST: &str = "checkpoint.gfs";
/// Maximum length of a file name in a checkpoint.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of files in a checkpoint.
pub(crate) const FILES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct CheckpointFile {
    /// The file name without its directory.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint64, tag = "2")]
    pub length: u64,
    /// CRC-32 of the content.
    #[prost(uint32, tag = "3")]
    pub crc: u32,
}

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct ManifestRow {
    #[prost(message, optional, tag = "1")]
    meta: Option<SnapshotMetaRow>,
    #[prost(message, repeated, tag = "2")]
    files: Vec<CheckpointFile>,
}

/// A handle to a checkpoint, whose directory is kept while there are handles. Clones refer to the same checkpoint.
#[derive(Clone)]
pub(crate) struct CheckpointHandle(Arc<Checkpoint>);

struct Checkpoint {
    dir: DeletableDir,
    meta: SnapshotMeta,
    files: Vec<CheckpointFile>,
    /// A copy of this checkpoint that `prepare_install` has opened as a database, kept until it becomes the live one.
    prepared: Mutex<Option<PreparedState>>,
}

impl std::fmt::Debug for CheckpointHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "checkpoint({})", self.0.meta)
    }
}

impl CheckpointHandle {
    /// A handle to a directory whose files are complete and verified.
    pub(crate) fn new(path: PathBuf, meta: SnapshotMeta, files: Vec<CheckpointFile>) -> Self {
        Self::in_directory(DeletableDir::kept(path, "an old checkpoint"), meta, files)
    }

    pub(crate) fn in_directory(dir: DeletableDir, meta: SnapshotMeta, files: Vec<CheckpointFile>) -> Self {
        Self(Arc::new(Checkpoint { dir, meta, files, prepared: Mutex::default() }))
    }
    /// The checkpoint's last entry and membership.
    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.0.meta
    }
    pub(crate) fn files(&self) -> &[CheckpointFile] {
        &self.0.files
    }
    pub(crate) fn file_path(&self, file: &CheckpointFile) -> PathBuf {
        self.0.dir.path.join(&file.name)
    }
    /// Deletes the directory when the last handle is dropped.
    pub(crate) fn delete_on_drop(&self) {
        self.0.dir.delete_on_drop.store(true, Ordering::Release);
    }

    pub(super) fn keep_prepared(&self, prepared: PreparedState) {
        *self.0.prepared.lock() = Some(prepared);
    }
    pub(super) fn take_prepared(&self) -> Option<PreparedState> {
        self.0.prepared.lock().take()
    }

    /// Durably copies the checkpoint to a new directory. Files that never change become hard links.
    pub(super) fn copy_to(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)?;
        for file in &self.0.files {
            let source = self.file_path(file);
            let target = path.join(&file.name);
            if !is_table_file(&file.name) || fs::hard_link(&source, &target).is_err() {
                fs::copy(&source, &target)?;
                sync_file(&File::open(&target)?)?;
            }
        }
        sync_dir(path)
    }
}

/// Whether a file is a table file, which never changes. RocksDB may append to all other files.
fn is_table_file(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "sst")
}

/// Checks a file name from another master. Refuses names with a directory, and names with a special meaning
/// for this module or for RocksDB.
pub(crate) fn check_file_name(name: &str) -> io::Result<()> {
    let letters = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'));
    let is_plain = letters && (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.');
    if is_plain && name != MANIFEST {
        Ok(())
    } else {
        Err(codec::invalid_data(
            "a checkpoint (a copy of the master's database) contains a file with an invalid name",
        ))
    }
}

/// Lists and syncs the files of a new checkpoint, computes their checksums, and writes the manifest.
/// Checksums of files that are shared with the previous checkpoint are reused.
pub(super) fn sync_and_write_manifest(
    path: &Path,
    previous: Option<&CheckpointHandle>,
) -> io::Result<SnapshotMeta> {
    // List the files before the database is opened, because opening it adds files.
    let names = file_names(path)?;
    // Read the last entry from the checkpoint itself: the live database may have changed since.
    let meta = {
        let db = DB::open_cf_for_read_only(&Options::default(), path, column_family_names(), false)
            .map_err(io::Error::other)?;
        let (last_log_id, last_membership) = load_applied(&db)?;
        SnapshotMeta { last_log_id, last_membership }
    };
    let known: BTreeMap<(u64, u64), u32> = previous.map(checksums_by_inode).unwrap_or_default();
    let mut files = Vec::new();
    for name in names {
        let file = File::open(path.join(&name))?;
        let inode = file.metadata()?.ino();
        let length = file.metadata()?.len();
        let crc = match known.get(&(inode, length)) {
            Some(crc) if is_table_file(&name) => *crc,
            _ => checksum(&file)?,
        };
        sync_file(&file)?;
        files.push(CheckpointFile { name, length, crc });
    }
    write_manifest(path, &meta, &files)?;
    Ok(meta)
}

fn file_names(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for item in fs::read_dir(path)? {
        let name = item?.file_name().into_string();
        let name = name.map_err(|_| codec::invalid_data("a file name in a checkpoint is not UTF-8"))?;
        check_file_name(&name)?;
        names.push(name);
    }
    names.sort();
    Ok(names)
}

fn checksums_by_inode(previous: &CheckpointHandle) -> BTreeMap<(u64, u64), u32> {
    let entry = |file: &CheckpointFile| {
        let inode = fs::metadata(previous.file_path(file)).ok()?.ino();
        Some(((inode, file.length), file.crc))
    };
    previous.files().iter().filter(|file| is_table_file(&file.name)).filter_map(entry).collect()
}

fn checksum(mut file: &File) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    let mut buffer = vec![0; 256 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hasher.finalize()),
            count => hasher.update(&buffer[..count]),
        }
    }
}

/// Writes the manifest, durably: this makes the directory a checkpoint.
pub(super) fn write_manifest(path: &Path, meta: &SnapshotMeta, files: &[CheckpointFile]) -> io::Result<()> {
    let mut bytes = codec::to_disk(&ManifestRow { meta: Some(meta.into()), files: files.to_vec() });
    bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
    replace_file(&path.join(MANIFEST), &bytes)
}

/// Reads the manifest of a checkpoint and checks the lengths of the files. Their checksums are checked when
/// the files are sent.
pub(crate) fn open_checkpoint(path: &Path) -> io::Result<CheckpointHandle> {
    let manifest = path.join(MANIFEST);
    let bytes = none_if_absent(&manifest, fs::read(&manifest))?.ok_or_else(|| {
        codec::invalid_data(
            "a checkpoint (a copy of the master's database) has no manifest that lists its files",
        )
    })?;
    let (body, crc) = bytes
        .split_last_chunk::<4>()
        .ok_or_else(|| codec::invalid_data("the file list of a database checkpoint is cut off"))?;
    if crc32fast::hash(body).to_be_bytes() != *crc {
        return Err(codec::invalid_data("the file list of a database checkpoint is damaged"));
    }
    let row: ManifestRow = codec::from_disk(body.to_vec())?;
    for file in &row.files {
        check_file_name(&file.name)?;
        let path = path.join(&file.name);
        if none_if_absent(&path, fs::metadata(&path))?.is_none_or(|found| found.len() != file.length) {
            return Err(codec::invalid_data(
                "a checkpoint (a copy of the master's database) is incomplete: one of its files is missing or has the wrong length",
            ));
        }
    }
    let meta = codec::required(row.meta)?.into_meta()?;
    Ok(CheckpointHandle::new(path.to_owned(), meta, row.files))
}

/// Deletes directories that no start needs: checkpoints that were not completely received or built, and
/// states that were replaced or never installed.
pub(crate) fn delete_leftover_directories(dir: &Path) -> io::Result<()> {
    let items = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        items => items?,
    };
    // If `CURRENT` is missing or damaged, keep all `live-*` directories: any of them may hold the state.
    let current = super::current_live_directory(dir).ok().flatten();
    for item in items {
        let item = item?;
        let name = item.file_name().to_string_lossy().into_owned();
        let is_over = match name.split('-').next() {
            Some("building" | "receive") => true,
            Some("live") => current.as_ref().is_some_and(|current| *current != name),
            _ => false,
        };
        if is_over {
            fs::remove_dir_all(item.path())?;
        }
    }
    Ok(())
}

/// Deletes all unfinished and replaced directories; returns the newest valid checkpoint and an unused serial number.
pub(crate) fn clean_up_and_open_checkpoint(
    dir: &Path,
    current: Option<&str>,
) -> io::Result<(Option<CheckpointHandle>, u64)> {
    let mut serial = 0;
    let mut checkpoints = Vec::new();
    for item in fs::read_dir(dir)? {
        let name = item?.file_name().to_string_lossy().into_owned();
        let number = |part: Option<&str>| part.and_then(|part| part.parse::<u64>().ok());
        serial = serial.max(number(name.rsplit('-').next()).map_or(0, |number| number.saturating_add(1)));
        let path = dir.join(&name);
        if Some(name.as_str()) == current || name == CURRENT {
            continue;
        }
        match name.split('-').next() {
            Some("checkpoint") => {
                let mut numbers = name.split('-').skip(1);
                checkpoints.push((number(numbers.next()), number(numbers.next()), path));
            }
            Some("live" | "building" | "receive") => fs::remove_dir_all(&path)?,
            _ => {}
        }
    }
    checkpoints.sort();
    let mut newest = None;
    for (_, _, path) in checkpoints.into_iter().rev() {
        if newest.is_none() {
            match open_checkpoint(&path) {
                Ok(checkpoint) => {
                    newest = Some(checkpoint);
                    continue;
                }
                // An error of the system may pass, and the log may need this checkpoint.
                Err(error)
                    if error.raw_os_error().is_some() && error.kind() != io::ErrorKind::NotADirectory =>
                {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, path = %path.display(), %error, "deleting a damaged checkpoint")
                }
            }
        }
        fs::remove_dir_all(&path)?;
    }
    sync_dir(dir)?;
    Ok((newest, serial))
}
