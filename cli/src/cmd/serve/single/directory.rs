//! The directory of `gfs single`.
//!
//! ```text
//! master/ chunks/            ordinary data directories of the two servers
//! token gateway.token        of the administrator and of the gateway
//! invitation[.master]        kept fresh by the master
//! single.lock s3-address     held while the command runs; where `gfs health` asks
//! ```

use std::fs::{self, File, TryLockError};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use gfs_master::identity;
use gfs_proto::files::{create_private_directory, replace_file};
use gfs_proto::text::shell_quote;

use crate::exit::usage_error;

const MASTER: &str = "master";
const CHUNKS: &str = "chunks";
const TOKEN: &str = "token";
const GATEWAY_TOKEN: &str = "gateway.token";
const INVITATION: &str = "invitation";
const LOCK: &str = "single.lock";
pub(super) const S3_ADDRESS: &str = "s3-address";
/// The image sets this variable to a symbolic link, through which other commands find the directory.
const LINK_VARIABLE: &str = "GFS_SINGLE_LINK";
/// The warning about other files names this many.
const NAMES_MAX: usize = 10;

/// A locked directory.
pub(super) struct DataDirectory {
    path: PathBuf,
    _lock: File,
}

pub(super) fn link_of_image() -> Option<PathBuf> {
    std::env::var_os(LINK_VARIABLE).filter(|link| !link.is_empty()).map(PathBuf::from)
}

impl DataDirectory {
    pub(super) fn open(path: PathBuf) -> Result<Self> {
        refuse_data_of_others(&path)?;
        let lock = create_private_directory(&path)
            .and_then(|()| File::options().create(true).truncate(false).write(true).open(path.join(LOCK)))
            .map_err(|error| explain_unwritable(&path, error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                bail!("another `gfs single` uses {}: stop it, or choose another --data", path.display())
            }
            Err(TryLockError::Error(error)) => {
                return Err(error).with_context(|| format!("can't lock {}", path.display()));
            }
        }
        let directory = Self { path, _lock: lock };
        // Make them here: a server would expand a `$` in a path that does not exist.
        for server in [directory.master(), directory.chunks()] {
            let made = create_private_directory(&server).and_then(|()| fs::read_dir(&server));
            made.map_err(|error| explain_unwritable(&directory.path, error))?;
        }
        if !directory.has_cluster() {
            directory.prepare_for_new_cluster()?;
        }
        Ok(directory)
    }

    fn prepare_for_new_cluster(&self) -> Result<()> {
        // Guard second_cluster: the chunkserver starts only after the master, so the master's data is gone.
        if self.chunks().join("identity").exists() {
            return Err(usage_error(format!(
                "{} has chunks, but the master's data in {} is missing or damaged: put it back, or `gfs restore` a backup \
                 there; for an empty store, choose another --data",
                self.path.display(),
                self.master().display()
            )));
        }
        for outdated in [self.token(), self.gateway_token(), self.invitation()] {
            if outdated.exists() {
                fs::remove_file(&outdated).with_context(|| format!("can't remove {}", outdated.display()))?;
            }
        }
        Ok(())
    }

    /// Tells other commands where the gateway and this directory are.
    pub(super) fn announce(&self, mut s3: SocketAddr) -> Result<()> {
        if s3.ip().is_unspecified() {
            s3.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        let (file, text) = (self.path.join(S3_ADDRESS), format!("{s3}\n"));
        // Write only a change, so that a full disk does not prevent the start.
        if !fs::read_to_string(&file).is_ok_and(|old| old == text) {
            replace_file(&file, text.as_bytes())
                .with_context(|| format!("can't write {}", file.display()))?;
        }
        if let Some(link) = link_of_image()
            && let Err(error) = self.point_link_here(&link)
        {
            tracing::warn!(
                link = %link.display(), %error,
                "can't change the link to the data directory: `gfs health` needs --data, and other commands --token-file"
            );
        }
        Ok(())
    }

    fn point_link_here(&self, link: &Path) -> io::Result<()> {
        match fs::read_link(link) {
            Ok(target) if target == self.path => return Ok(()),
            Ok(_) => fs::remove_file(link)?,
            Err(_) => {}
        }
        std::os::unix::fs::symlink(&self.path, link)
    }

    /// MinIO takes directories for buckets, and some compose files make their buckets with `mkdir`.
    pub(super) fn warn_of_other_files(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        let names = entries
            .filter(|entry| entry.path().is_dir())
            .map(|entry| entry.file_name().display().to_string());
        let is_other =
            |name: &String| ![MASTER, CHUNKS, "lost+found"].contains(&&**name) && !name.starts_with('.');
        let others: Vec<String> = names.filter(is_other).take(NAMES_MAX).collect();
        if !others.is_empty() {
            tracing::warn!(
                names = others.join(" "),
                "directories in the data directory are no buckets: GFS_S3_BUCKETS makes buckets, and `gfs put -r` stores files"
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

/// An empty store beside such data would look as if the data were lost.
fn refuse_data_of_others(path: &Path) -> Result<()> {
    let has = |name: &str| path.join(name).symlink_metadata().is_ok();
    let shown = path.display();
    if has(".minio.sys") {
        return Err(usage_error(format!(
            "{shown} has the data of MinIO (.minio.sys), which gfs can't read: give gfs an empty volume or directory, run both, \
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
             `user: \"{owner}\"`), or give the directory away with `chown -R {user} {}`",
            shell_quote(&shown)
        ),
        Err(_) => format!("the user {user} can't make {shown}: choose another directory with --data"),
    })
}
