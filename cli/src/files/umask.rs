//! The modes of new files and directories in the cluster. As on a local disk, they lack the bits of the umask.

use std::sync::OnceLock;

use gfs_client::fs::{Attributes, Changes, Error, Gfs, New};
use rustix::fs::Mode;
use tokio::sync::OnceCell;

use crate::exit::{failed_with, print_to_stderr};

/// The modes of a new file and a new directory that are no copies, before the umask is applied.
pub(crate) const FILE_MODE: u32 = 0o666;
const DIRECTORY_MODE: u32 = 0o777;
/// The bits that a copy takes from its source. It has another owner, so it gets no set-uid or set-gid bit.
pub(crate) const COPIED_BITS: u32 = 0o777;
/// The owner needs these rights on a directory while it is filled.
pub(crate) const OWNER_BITS: u32 = 0o700;
/// The modes of entries for which no mode is set.
const FILE_DEFAULT: u32 = 0o644;
const DIRECTORY_DEFAULT: u32 = 0o755;

/// The umask can only be read by setting it. That happens once: two threads could restore each other's value.
pub(crate) fn current_umask() -> u32 {
    static UMASK: OnceLock<u32> = OnceLock::new();
    *UMASK.get_or_init(|| {
        let umask = rustix::process::umask(Mode::from(0o077));
        rustix::process::umask(umask);
        umask.bits()
    })
}

/// The mode of a directory until `-p` gives it the owner, group and mode of its source. Only a source that is open to
/// all has an open copy: the rights of the group would apply to another group.
pub(crate) fn mode_until_preserved(source: u32) -> u32 {
    if source & DIRECTORY_DEFAULT == DIRECTORY_DEFAULT { DIRECTORY_DEFAULT } else { OWNER_BITS }
}

/// The mode of an existing directory until `-p` sets it: group and others lose the rights that the source lacks.
pub(crate) fn mode_within_source(present: u32, source: u32) -> u32 {
    present & (source | !0o077)
}

pub(crate) struct NewModes {
    fs: Gfs,
    umask: u32,
    stores_modes: OnceCell<bool>,
}

impl NewModes {
    pub(crate) fn new(fs: &Gfs) -> Self {
        Self { fs: fs.clone(), umask: current_umask(), stores_modes: OnceCell::new() }
    }

    pub(crate) fn of_copy(&self, source: u32) -> u32 {
        source & COPIED_BITS & !self.umask
    }

    /// The attributes of a new file whose source has this mode.
    pub(crate) async fn for_file(&self, source: u32) -> Result<Changes, Error> {
        self.changes(self.of_copy(source), FILE_DEFAULT).await
    }

    /// The attributes of a new directory with exactly this mode.
    pub(crate) async fn for_directory(&self, mode: u32) -> Result<Changes, Error> {
        self.changes(mode, DIRECTORY_DEFAULT).await
    }

    pub(crate) async fn create_directory(&self, path: &str) -> Result<Attributes, Error> {
        self.fs.create_dir(path).changes(self.for_directory(self.of_copy(DIRECTORY_MODE)).await?).await
    }

    /// Makes a directory and its missing parents. Directories that exist keep their modes.
    pub(crate) async fn create_directory_and_parents(&self, path: &str) -> Result<Attributes, Error> {
        let make = |path, changes| self.fs.make(path, New::directory().parents().changes(changes));
        let mode = self.of_copy(DIRECTORY_MODE);
        // The masters would give missing parents the default mode. As for `mkdir -p`, the owner can always add to them.
        let of_parents = self.for_directory(mode | 0o300).await?;
        let mut missing = Vec::new();
        let mut above = path;
        while !of_parents.is_empty()
            && let Some((parent, _)) = above.rsplit_once('/').filter(|(parent, _)| parent.starts_with('/'))
            && self.fs.attributes(parent).await.is_err_and(|error| failed_with!(error, NotFound))
        {
            missing.push(parent);
            above = parent;
        }
        for parent in missing.into_iter().rev() {
            make(parent, of_parents.clone()).await?;
        }
        make(path, self.for_directory(mode).await?).await
    }

    async fn changes(&self, mode: u32, default: u32) -> Result<Changes, Error> {
        let sets_mode = mode != default && *self.stores_modes.get_or_try_init(|| self.ask_masters()).await?;
        Ok(if sets_mode { Changes::new().mode(mode) } else { Changes::new() })
    }

    /// Whether the masters store modes, which they do from cluster version 2 on.
    async fn ask_masters(&self) -> Result<bool, Error> {
        if self.fs.attributes("/").await?.change > 0 {
            return Ok(true);
        }
        // This changes nothing, because the root exists.
        match self
            .fs
            .make("/", New::directory().parents().changes(Changes::new().mode(DIRECTORY_DEFAULT)))
            .await
        {
            Err(error) if failed_with!(error, NotUpgraded) => {
                print_to_stderr(
                    "gfs: this cluster version does not support file modes: new files get 644, and directories 755",
                );
                Ok(false)
            }
            made => made.map(|_| true),
        }
    }
}
