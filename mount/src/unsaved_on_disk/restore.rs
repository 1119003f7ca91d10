//! Stores in the cluster the changes that an earlier mount had to keep on the local disk (see `format.rs`).
//!
//! If a file has changed since, its new content stays as it is, and writes go to a file beside it. Appends go to its end.

use std::collections::VecDeque;
use std::fs::File as LocalFile;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use bytes::Bytes;
use gfs_client::fs::{Attributes, Cause, Changes, EntryId, File, Gfs, New, Result};
use gfs_proto::volume::Group;
use rustix::fs::FlockOperation;
use tokio::task::spawn_blocking;

use crate::attributes::token_rights::Rights;
use crate::errno::{is_conflict, is_denied, is_not_found};
use crate::groups::Groups;
use crate::unsaved_on_disk::format::{self, KeptChanges, KeptFileInfo, UnconfirmedAppend};

/// Maximum number of bytes of the original name in the name of an `.unsaved` file.
const NAME_BYTES: usize = 150;
// The rest of the name has a host name of at most 64 bytes, and a number of at most 20 digits.
const _: () = assert!(NAME_BYTES + ".unsaved--".len() + 64 + 20 <= gfs_proto::path::NAME_BYTES_MAX);
/// How much of the end of a file is searched for an append that got no answer.
const SEARCHED_BYTES_MAX: u64 = 16 << 20;
/// The extension of an empty local file which says that a mount has begun to store the kept appends.
const BEGUN: &str = "begun";
/// The extension of a local file with the bytes of an append that its file may have.
const IN_DOUBT: &str = "in-doubt";

#[derive(Clone, PartialEq, Eq, Debug)]
enum RestoreOutcome {
    /// The changes were applied to the file that they were made for.
    Stored,
    /// The changes are in a new file with this name, because the original has changed meanwhile.
    Beside(String),
    /// The changes were applied, except for an append that the file may have already. That is in a new file with this name.
    InDoubt(String),
    /// Somebody has deleted the file meanwhile.
    Deleted,
}

/// Stores the changes that earlier mounts of this cluster have kept on this machine for the same user.
pub(crate) async fn store_and_remove_kept_changes(
    fs: &Gfs,
    rights: &Rights,
    groups: &Groups,
    chosen: Option<&Path>,
) {
    let Some(of_cluster) = format::directory_for_cluster(fs.cluster_id(), chosen) else { return };
    let of_user = format::directory_for_user(&of_cluster, rights.restricted_name());
    if of_user != of_cluster && !rights.is_confined() {
        // Older releases keep all changes here. Root may have mounted for many users.
        let is_root = rustix::process::geteuid().is_root();
        store_directory(fs, groups, of_cluster, |about| !is_root || rights.is_user(about.owner.unwrap_or(0)))
            .await;
    }
    store_directory(fs, groups, of_user, |_| true).await;
}

async fn store_directory(
    fs: &Gfs,
    groups: &Groups,
    directory: PathBuf,
    is_ours: impl Fn(&KeptFileInfo) -> bool,
) {
    let listed = spawn_blocking(move || format::list_files(&directory)).await.map_err(io::Error::other);
    let files = match listed.and_then(|listed| listed) {
        Ok(files) => files,
        Err(error) => return tracing::error!(%error, "can't look for changes that an earlier mount has kept"),
    };
    let mut first_turns = files.len();
    let mut files = VecDeque::from(files);
    while let Some(path) = files.pop_front() {
        let is_first_turn = first_turns > 0;
        first_turns = first_turns.saturating_sub(1);
        let at = path.clone();
        let Ok(Ok(Some((lock, content)))) = spawn_blocking(move || lock_and_read(&at)).await else {
            tracing::debug!(path = %path.display(), "kept changes can't be read, or another mount stores them");
            continue;
        };
        let Some(kept) = KeptChanges::parse(&content) else {
            tracing::error!(path = %path.display(), "unsaved changes of an earlier mount are damaged, or from a newer release: leaving them there");
            continue;
        };
        let file = &kept.about.path;
        if !is_ours(&kept.about) {
            tracing::warn!(kept = %path.display(), "kept changes of another user's file wait for a mount of that user or an administrator");
            continue;
        }
        // The files of a silent volume come last.
        let group = groups.of(EntryId::from_raw(kept.about.file));
        if is_first_turn && !groups.is_worth_waiting_for(Group::ROOT, group).await {
            files.push_back(path);
            continue;
        }
        match store_kept(fs, &kept, &path).await {
            Ok(RestoreOutcome::Stored) => {
                tracing::warn!(%file, "stored changes that an earlier mount had kept")
            }
            Ok(RestoreOutcome::Beside(name)) => {
                tracing::warn!(%file, %name, "a file was changed meanwhile: changes that an earlier mount had kept are in a conflict copy next to it");
            }
            Ok(RestoreOutcome::InDoubt(name)) => {
                tracing::warn!(%file, %name, "an earlier mount's last append got no answer, and the file may have it: kept a copy");
            }
            Ok(RestoreOutcome::Deleted) => {
                tracing::warn!(%file, "dropped changes that an earlier mount had kept: the file was deleted meanwhile");
            }
            Err(error) => {
                tracing::error!(%file, kept = %path.display(), %error, "can't store changes that an earlier mount has kept");
                continue;
            }
        }
        match std::fs::remove_file(&path) {
            Ok(()) => std::fs::remove_file(path.with_extension(BEGUN)).unwrap_or_default(),
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "can't remove stored changes: the next mount stores them again");
            }
        }
        drop(lock);
    }
}

/// Locks and reads a file of kept changes; `None` if another mount has locked or removed it. The lock is held until
/// the returned `LocalFile` is dropped.
fn lock_and_read(path: &Path) -> io::Result<Option<(LocalFile, Bytes)>> {
    let file = LocalFile::open(path)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Err(rustix::io::Errno::WOULDBLOCK) => return Ok(None),
        locked => locked?,
    }
    // Another mount may have stored and removed it just before.
    Ok(path.exists().then_some((file, std::fs::read(path)?.into())))
}

/// `local` is the path of the file with the changes.
async fn store_kept(fs: &Gfs, kept: &KeptChanges, local: &Path) -> Result<RestoreOutcome> {
    let about = &kept.about;
    let (file, entry) = match fs.open_with_attributes(EntryId::from_raw(about.file), &[]).await {
        Ok((_, entry)) if entry.links == 0 => return Ok(RestoreOutcome::Deleted),
        Ok(found) => found,
        Err(error) if is_not_found(&error) && about.is_new => return create_and_store(fs, kept).await,
        Err(error) if is_not_found(&error) => return Ok(RestoreOutcome::Deleted),
        Err(error) => return Err(error),
    };
    let begun = local.with_extension(BEGUN);
    // Writes need an unchanged file. Appends can follow any change, unless an interrupted mount may have stored some of them.
    // A change counter of 0 means that the earlier mount had locks: then nothing may go into the file.
    let fits = about.change != 0
        && ((kept.writes.is_empty() && !begun.exists())
            || (entry.change == about.change && fs.exact_version(entry.id).await? == entry.version()));
    if !(fits || (about.is_new && entry.length == Some(0))) {
        return store_beside_file(fs, kept, Some(&entry)).await.map(RestoreOutcome::Beside);
    }
    if !kept.appended.is_empty() {
        write_durably(begun, Bytes::new()).await?;
    }
    let mut appended = kept.appended.clone();
    let mut outcome = RestoreOutcome::Stored;
    if let Some(append) = about.unconfirmed {
        let unanswered =
            appended.split_to(appended.len().min(usize::try_from(append.length).unwrap_or(usize::MAX)));
        match Box::pin(settle(&file, append, &unanswered)).await? {
            Unanswered::Stored => {}
            Unanswered::Absent => appended = kept.appended.clone(),
            Unanswered::InDoubt => {
                outcome = RestoreOutcome::InDoubt(keep_copy(fs, kept, unanswered, local).await?)
            }
        }
    }
    write_kept(&file, &KeptChanges { appended, ..kept.clone() }).await?;
    Ok(outcome)
}

/// What has become of an append that got no answer.
enum Unanswered {
    Stored,
    Absent,
    InDoubt,
}

/// Repeats the append under its request id. Looks for the bytes only if the append has none.
async fn settle(file: &File, append: UnconfirmedAppend, data: &Bytes) -> Result<Unanswered> {
    if let Some(attempt) = append.attempt {
        return match file.resume_append(data.clone(), attempt.into()).await {
            Ok(_) => Ok(Unanswered::Stored),
            // Bytes that the file lacks may have arrived, and have been cut off or overwritten since.
            Err(error) if matches!(error.cause(), Some(Cause::SessionExpired { .. })) => {
                Ok(Unanswered::InDoubt)
            }
            Err(error) => Err(error),
        };
    }
    match is_absent(file, append.offset, data).await {
        Ok(true) => Ok(Unanswered::Absent),
        // Equal bytes may be another client's.
        Ok(false) => Ok(Unanswered::InDoubt),
        // A user may have permission to append to a file, but not to read it.
        Err(error) if is_denied(&error) => Ok(Unanswered::InDoubt),
        Err(error) => Err(error),
    }
}

/// Whether it is certain that an append without an answer, which was sent when the file ended at `offset`, has failed.
async fn is_absent(file: &File, offset: u64, unanswered: &[u8]) -> Result<bool> {
    let is_searchable = |length: u64| (offset..offset.saturating_add(SEARCHED_BYTES_MAX)).contains(&length);
    if !is_searchable(file.len().await?) {
        return Ok(false);
    }
    file.wait_for_appends_from(offset).await?;
    let tail = file.read_at(offset, SEARCHED_BYTES_MAX).await?;
    Ok(is_searchable(offset + tail.len() as u64) && memchr::memmem::find(&tail, unanswered).is_none())
}

/// Stores an append that the file may have beside it, or on this machine if the user can't make files there. Returns the name.
async fn keep_copy(fs: &Gfs, kept: &KeptChanges, appended: Bytes, local: &Path) -> Result<String> {
    let copy = KeptChanges { appended, writes: Vec::new(), ..kept.clone() };
    match store_beside_file(fs, &copy, None).await {
        Err(error) if is_denied(&error) => {
            let path = local.with_extension(IN_DOUBT);
            write_durably(path.clone(), copy.appended).await?;
            Ok(path.display().to_string())
        }
        name => name,
    }
}

async fn write_durably(path: PathBuf, content: Bytes) -> io::Result<()> {
    let write = move || {
        let mut file = LocalFile::create(&path)?;
        file.write_all(&content)?;
        file.sync_all()?;
        path.parent().map_or(Ok(()), |directory| LocalFile::open(directory)?.sync_all())
    };
    spawn_blocking(write).await.map_err(io::Error::other)?
}

/// Creates a file that the masters never learnt of. If its name is taken, stores the changes under another name.
async fn create_and_store(fs: &Gfs, kept: &KeptChanges) -> Result<RestoreOutcome> {
    let Some((directory, name)) = &kept.about.place else {
        return store_beside_file(fs, kept, None).await.map(RestoreOutcome::Beside);
    };
    let new = New::file().changes(mode_and_owner(&kept.about));
    match fs.make((EntryId::from_raw(*directory), name.as_str()), new).await {
        Ok(entry) => {
            write_kept(&fs.file_from_attributes(&entry)?, kept).await?;
            Ok(RestoreOutcome::Stored)
        }
        Err(error) if is_conflict(&error) => {
            store_beside_file(fs, kept, None).await.map(RestoreOutcome::Beside)
        }
        Err(error) => Err(error),
    }
}

fn mode_and_owner(about: &KeptFileInfo) -> Changes {
    let mut changes = Changes::new().mode(about.mode);
    if let Some(owner) = about.owner {
        changes = changes.owner(owner);
    }
    if let Some(group) = about.group {
        changes = changes.group(group);
    }
    changes
}

/// The name of the file that takes changes which can't be stored in the file `name`.
pub(crate) fn name_for_unsaved_copy(name: &str) -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    format!("{}.unsaved-{host}-{now}", &name[..name.floor_char_boundary(NAME_BYTES)])
}

/// Stores the changes in a new file, and returns its name. Writes into an existing file are applied to a copy of that file.
async fn store_beside_file(fs: &Gfs, kept: &KeptChanges, entry: Option<&Attributes>) -> Result<String> {
    let about = &kept.about;
    let (directory, name) = match &about.place {
        Some((directory, name)) => (EntryId::from_raw(*directory), name.as_str()),
        None => (EntryId::ROOT, "file"),
    };
    let name = name_for_unsaved_copy(name);
    let path = about.path.rsplit_once('/').map(|(above, _)| format!("{above}/{name}")).unwrap_or_default();
    let present = fs.attributes(&about.path).await.ok().map(|entry| entry.id);
    let file = if !kept.writes.is_empty() && entry.is_some_and(|entry| present == Some(entry.id)) {
        fs.copy(&about.path, &path).await?;
        fs.open(&path).await?
    } else {
        let new = New::file().changes(mode_and_owner(about));
        fs.file_from_attributes(&fs.make((directory, name.as_str()), new).await?)?
    };
    write_kept(&file, kept).await?;
    Ok(name)
}

async fn write_kept(file: &File, kept: &KeptChanges) -> Result<()> {
    for (offset, data) in kept.writes.iter().filter(|(_, data)| !data.is_empty()) {
        file.write_at(*offset, data.clone()).await?;
    }
    let mut rest = kept.appended.clone();
    while !rest.is_empty() {
        file.append(rest.split_to(rest.len().min(file.append_bytes_max()))).await?;
    }
    file.report_length().await.map(drop)
}
