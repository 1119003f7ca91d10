//! The directory of `gfs single` on one drive.
//!
//! ```text
//! master/ chunks/            ordinary data directories of the two servers
//! token gateway.token        of the administrator and of the gateway
//! invitation[.master]        kept fresh by the master
//! single.lock s3-address     held while the command runs; where `gfs health` asks
//! drive-label                see `label.rs`
//! drive-number drive-count   its position and the number of drives, if several; releases before 0.18.0 read only these
//! master.set-aside/          a master that was damaged or replaced, and has joined anew
//! master-is-shadow           the cluster has grown, so this drive's master has no vote
//! ```

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_master::identity;
use gfs_proto::access::{forget_credentials, has_certificate};
use gfs_proto::files::{create_private_directory, replace_file};
use gfs_proto::text::shell_quote;

use super::label::{self, Label};
use crate::exit::usage_error;

pub(super) const MASTER: &str = "master";
const CHUNKS: &str = "chunks";
const SET_ASIDE: &str = "master.set-aside";
const SHADOW_MARK: &str = "master-is-shadow";
const TOKEN: &str = "token";
const GATEWAY_TOKEN: &str = "gateway.token";
const INVITATION: &str = "invitation";
const DRIVE_NUMBER: &str = "drive-number";
const DRIVE_COUNT: &str = "drive-count";
const LOCK: &str = "single.lock";
pub(super) const S3_ADDRESS: &str = "s3-address";
/// The image sets this variable to a symbolic link, through which other commands find the directory.
const LINK_VARIABLE: &str = "GFS_SINGLE_LINK";
/// The warning about other files names this many.
const NAMES_MAX: usize = 10;

/// A locked directory.
pub(super) struct DataDirectory {
    path: PathBuf,
    lock: File,
}

/// Another process has locked this directory.
#[derive(Debug, thiserror::Error)]
#[error("another `gfs single` uses {}: stop it, or choose another --data", .0.display())]
pub(super) struct InUse(PathBuf);

pub(super) fn link_of_image() -> Option<PathBuf> {
    std::env::var_os(LINK_VARIABLE).filter(|link| !link.is_empty()).map(PathBuf::from)
}

impl DataDirectory {
    pub(super) fn open(path: PathBuf) -> Result<Self> {
        let lock = create_private_directory(&path)
            .and_then(|()| File::options().create(true).truncate(false).write(true).open(path.join(LOCK)))
            .map_err(|error| explain_unwritable(&path, error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(InUse(path).into()),
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("can't lock {}", path.display()));
            }
        }
        let directory = Self { path, lock };
        // Make them here: a server would expand a `$` in a path that does not exist.
        for server in [directory.master(), directory.chunks()] {
            let made = create_private_directory(&server).and_then(|()| fs::read_dir(&server));
            made.map_err(|error| explain_unwritable(&directory.path, error))?;
        }
        Ok(directory)
    }

    /// Writes only changes, so that a full disk does not prevent the start.
    pub(super) fn write_label(&self, label: &Label) -> Result<()> {
        let count = label.depths.len();
        let mut files = vec![(label::FILE_NAME, label.to_text())];
        if count > 1 {
            files
                .extend([(DRIVE_NUMBER, format!("{}\n", label.number)), (DRIVE_COUNT, format!("{count}\n"))]);
        }
        files.into_iter().try_for_each(|(name, text)| replace_if_different(&self.path.join(name), &text))
    }

    /// Leaves an empty directory for a new master. The old one stays until the next time, in case an operator needs it.
    pub(super) fn set_master_aside(&self) -> io::Result<()> {
        let aside = self.path.join(SET_ASIDE);
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(self.master(), aside)?;
        create_private_directory(&self.master())
    }

    /// If the chunkserver has run before but has no intact certificate, removes its credentials and returns true.
    pub(super) fn drop_damaged_key(&self) -> bool {
        has_chunks(&self.path)
            && !has_certificate(&self.chunks())
            && forget_credentials(&self.chunks()).is_ok()
    }

    pub(super) fn has_shadow(&self) -> bool {
        self.path.join(SHADOW_MARK).exists()
    }

    /// Whether the path still leads to the directory that was locked.
    pub(super) fn is_present(&self) -> bool {
        match (self.lock.metadata(), fs::metadata(self.path.join(LOCK))) {
            (Ok(locked), Ok(found)) => (locked.dev(), locked.ino()) == (found.dev(), found.ino()),
            _ => false,
        }
    }

    /// Removes what an earlier cluster has left.
    pub(super) fn remove_credentials(&self) -> Result<()> {
        for outdated in [self.token(), self.gateway_token(), self.invitation()] {
            if outdated.exists() {
                fs::remove_file(&outdated).with_context(|| format!("can't remove {}", outdated.display()))?;
            }
        }
        Ok(())
    }

    /// Tells `gfs health` where the gateway is.
    pub(super) fn announce(&self, mut s3: SocketAddr) -> Result<()> {
        if s3.ip().is_unspecified() {
            s3.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        replace_if_different(&self.path.join(S3_ADDRESS), &format!("{s3}\n"))
    }

    /// MinIO takes directories for buckets, and some compose files make their buckets with `mkdir`.
    pub(super) fn warn_of_other_files(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        let names = entries
            .filter(|entry| entry.path().is_dir())
            .map(|entry| entry.file_name().display().to_string());
        let is_other = |name: &String| {
            ![MASTER, CHUNKS, SET_ASIDE, "lost+found"].contains(&&**name) && !name.starts_with('.')
        };
        let others: Vec<String> = names.filter(is_other).take(NAMES_MAX).collect();
        if !others.is_empty() {
            tracing::warn!(
                names = others.join(" "),
                "directories in the data directory are not served as buckets: GFS_S3_BUCKETS makes buckets, and `gfs put -r` stores files"
            );
        }
    }

    pub(super) fn has_cluster(&self) -> bool {
        identity::has_started(&self.master())
    }
    pub(super) fn path(&self) -> &Path {
        &self.path
    }
    pub(super) fn master(&self) -> PathBuf {
        self.path.join(MASTER)
    }
    pub(super) fn chunks(&self) -> PathBuf {
        self.path.join(CHUNKS)
    }
    pub(super) fn token(&self) -> PathBuf {
        self.path.join(TOKEN)
    }
    pub(super) fn gateway_token(&self) -> PathBuf {
        self.path.join(GATEWAY_TOKEN)
    }
    pub(super) fn invitation(&self) -> PathBuf {
        self.path.join(INVITATION)
    }
}

pub(super) fn replace_if_different(file: &Path, text: &str) -> Result<()> {
    if fs::read_to_string(file).is_ok_and(|old| old == text) {
        return Ok(());
    }
    replace_file(file, text.as_bytes()).with_context(|| format!("can't write {}", file.display()))
}

/// Makes the next master on this drive a shadow.
pub(super) fn mark_as_shadow(path: &Path) -> Result<()> {
    replace_if_different(&path.join(SHADOW_MARK), "")
}

/// Lets the other commands in the container find this directory.
pub(super) fn point_link_to(path: &Path) {
    if let Some(link) = link_of_image()
        && let Err(error) = replace_link(&link, path)
    {
        tracing::warn!(
            link = %link.display(), %error,
            "can't change the link to the data directory: `gfs health` needs --data, and other commands --token-file"
        );
    }
}

fn replace_link(link: &Path, path: &Path) -> io::Result<()> {
    match fs::read_link(link) {
        Ok(target) if target == path => return Ok(()),
        Ok(_) => fs::remove_file(link)?,
        Err(_) => {}
    }
    std::os::unix::fs::symlink(path, link)
}

/// Whether `gfs single` has run in this directory, or a backup was restored there.
pub(super) fn was_used(path: &Path) -> bool {
    [MASTER, CHUNKS].iter().any(|name| path.join(name).exists())
}

fn has_chunks(path: &Path) -> bool {
    path.join(CHUNKS).join("identity").exists()
}

pub(super) fn read_drive_count(path: &Path) -> Option<usize> {
    fs::read_to_string(path.join(DRIVE_COUNT)).ok()?.trim().parse().ok()
}

/// Older releases wrote no number on the first drive.
pub(super) fn read_drive_number(path: &Path) -> Option<usize> {
    match fs::read_to_string(path.join(DRIVE_NUMBER)) {
        Ok(text) => text.trim().parse().ok(),
        Err(_) => has_chunks(path).then_some(1),
    }
}

/// Guard second_cluster: chunkservers start only after a master. So if no drive has a master, its data is gone.
pub(super) fn refuse_chunks_without_master(path: &Path) -> Result<()> {
    if has_chunks(path) {
        return Err(usage_error(format!(
            "{} has chunks, but the master's data is missing or damaged: put it back, or `gfs restore` a backup into the \
             directory `{MASTER}` of the first drive; for an empty store, choose another --data",
            path.display()
        )));
    }
    Ok(())
}

/// An empty store beside such data would look as if the data were lost.
pub(super) fn refuse_data_of_others(path: &Path) -> Result<()> {
    let has = |name: &str| path.join(name).symlink_metadata().is_ok();
    let shown = path.display();
    if has(".minio.sys") {
        return Err(usage_error(format!(
            "{shown} has the data of MinIO (.minio.sys), which gfs can't read: give gfs an empty volume or directory, run gfs and MinIO side by side, \
             and copy the buckets with `mc mirror` or `rclone sync` (docs/from-minio.md)"
        )));
    }
    for (file, server) in [("identity.json", "master"), ("identity", "chunkserver")] {
        if has(file) {
            return Err(usage_error(format!(
                "{shown} belongs to a {server}: run `gfs {server}`, or choose another --data"
            )));
        }
    }
    Ok(())
}

fn explain_unwritable(path: &Path, error: io::Error) -> anyhow::Error {
    let shown = path.display().to_string();
    if error.kind() != io::ErrorKind::PermissionDenied {
        return anyhow::Error::from(error).context(format!("can't write in {shown}"));
    }
    let user = rustix::process::getuid().as_raw();
    let found = fs::metadata(path.join(MASTER)).or_else(|_| fs::metadata(path));
    usage_error(match found.map(|found| found.uid()) {
        Ok(owner) => format!(
            "the user {user} can't write in {shown}, whose files belong to {owner}: run as that user (in a compose file: \
             `user: \"{owner}\"`), or change the directory's owner with `chown -R {user} {}`",
            shell_quote(&shown)
        ),
        Err(_) => format!("the user {user} can't make {shown}: choose another directory with --data"),
    })
}
