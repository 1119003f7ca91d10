//! Notes which directories of pods belong to a volume: the mount table doesn't say that of a dead mount.
//!
//! A target is noted before it is bound, and until it is unmounted. Only the mount table says whether it is mounted.

use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::node::directories::{Directories, if_present, replace_file};
use crate::node::volume_id::VolumeId;

/// A directory at which a pod gets a volume. The driver of the next release reads this.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Target {
    pub(super) path: PathBuf,
    /// Where the mounter has mounted the volume.
    pub(super) staging: PathBuf,
    pub(super) is_read_only: bool,
    pub(super) pod: Option<PodName>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct PodName {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
}

/// The file with the targets of one volume.
#[derive(Debug)]
pub(super) struct Published(PathBuf);

impl Published {
    pub(super) fn of(directories: &Directories, volume: &VolumeId) -> Self {
        Self(directories.published().join(volume.as_str()))
    }

    pub(super) fn targets(&self) -> io::Result<Vec<Target>> {
        let Some(content) = if_present(std::fs::read(&self.0))? else { return Ok(Vec::new()) };
        // An error here would keep the volume's pods from ending.
        Ok(serde_json::from_slice(&content).unwrap_or_else(|error| {
            tracing::warn!(file = %self.0.display(), %error, "ignoring a damaged list of pods");
            Vec::new()
        }))
    }

    pub(super) fn add(&self, target: &Target) -> io::Result<()> {
        let mut targets = self.targets()?;
        targets.retain(|other| other.path != target.path);
        targets.push(target.clone());
        self.write(&targets)
    }

    pub(super) fn remove(&self, path: &Path) -> io::Result<()> {
        let mut targets = self.targets()?;
        targets.retain(|target| target.path != path);
        self.write(&targets)
    }

    pub(super) fn clear(&self) -> io::Result<()> {
        if_present(std::fs::remove_file(&self.0)).map(drop)
    }

    fn write(&self, targets: &[Target]) -> io::Result<()> {
        if targets.is_empty() { self.clear() } else { replace_file(&self.0, &serde_json::to_vec(targets)?) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_of_the_first_release_can_be_read_and_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let published = Published(directory.path().join("v"));
        let note = r#"[{"path":"/t","staging":"/s","is_read_only":true,"pod":{"namespace":"n","name":"p","uid":"u"}}]"#;
        std::fs::write(&published.0, note).unwrap();
        published.add(&published.targets().unwrap()[0]).unwrap();
        assert_eq!(std::fs::read_to_string(&published.0).unwrap(), note);
        for _ in 0..2 {
            published.remove(Path::new("/t")).unwrap();
            assert!(!published.0.exists());
        }
    }
}
