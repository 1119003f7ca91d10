//! Keeps the list of volumes in the identity of each data directory. A directory must know every volume whose replicas
//! it may have, because it can be started alone, or go to another server.

use std::collections::BTreeMap;

use gfs_proto::volume::{Group, Volume};

use crate::store::Store;
use crate::store::formats::identity::IdentityFile;
use crate::store::types::error::{Error, Result};

/// The volumes of several directories together. If a disk has missed a change, or was detached, the later entry counts.
#[derive(Debug, Default)]
pub(super) struct MergedVolumes(BTreeMap<Group, Volume>);

impl MergedVolumes {
    /// Fails with a volume of `identity` whose number belongs to another volume here.
    pub(super) fn add<'a>(&mut self, identity: &'a IdentityFile) -> Result<(), &'a Volume> {
        for volume in &identity.volumes {
            let known = self.0.entry(volume.group).or_insert_with(|| volume.clone());
            if known.cluster != volume.cluster {
                return Err(volume);
            }
            if volume.serial > known.serial {
                known.clone_from(volume);
            }
        }
        Ok(())
    }

    pub(super) fn into_list(self) -> Vec<Volume> {
        self.0.into_values().collect()
    }
}

impl Store {
    /// The volumes that any directory has stored, by number.
    pub fn volumes(&self) -> Vec<Volume> {
        let mut merged = MergedVolumes::default();
        for (_, identity) in &*self.inner.identities.lock() {
            assert!(merged.add(identity).is_ok(), "two directories disagree about a volume");
        }
        merged.into_list()
    }

    /// Whether all disks that have not failed store the number of this volume with its cluster id.
    pub fn has_volume_on_all_disks(&self, volume: &Volume) -> bool {
        let is_same = |stored: &Volume| (stored.group, stored.cluster) == (volume.group, volume.cluster);
        self.is_true_of_all_disks(|identity| identity.volumes.iter().any(is_same))
    }

    /// Whether [`Self::store_volumes`] would change nothing.
    pub fn has_exactly_these_volumes(&self, volumes: &[Volume]) -> bool {
        self.is_true_of_all_disks(|identity| identity.volumes == volumes)
    }

    /// False if all disks have failed.
    fn is_true_of_all_disks(&self, holds: impl Fn(&IdentityFile) -> bool) -> bool {
        let identities = self.inner.identities.lock();
        let has_not_failed = |index: usize| self.inner.disks[index].check_not_failed().is_ok();
        let mut working = identities.iter().filter(|(index, _)| has_not_failed(*index)).peekable();
        working.peek().is_some() && working.all(|(_, identity)| holds(identity))
    }

    /// Stores these volumes, sorted by number, durably on all disks that have not failed. Older releases refuse the
    /// directories afterwards. If a disk fails or hangs, continues with the others and returns the first error.
    /// Fails with [`Error::WrongDirectory`] if a stored volume is missing or has another cluster id; [`Error::Busy`].
    pub fn store_volumes(&self, volumes: &[Volume]) -> Result<()> {
        assert!(volumes.is_sorted_by(|one, next| one.group < next.group), "the volumes are out of order");
        // Don't wait: a thread that waits for a hanging disk may hold this lock.
        let _only_writer = self.inner.identity_writer.try_lock().ok_or(Error::Busy {
            what: "the data directory's file `identity`, which another thread is updating,",
        })?;
        let identities = self.inner.identities.lock().clone();
        for (index, identity) in &identities {
            let is_kept = |stored: &&Volume| {
                volumes.iter().any(|new| (new.group, new.cluster) == (stored.group, stored.cluster))
            };
            if let Some(stored) = identity.volumes.iter().find(|stored| !is_kept(stored)) {
                let reason = format!(
                    "this data directory was used for {} (cluster id {}), but the masters list no metadata volume with that number and id",
                    stored.group, stored.cluster
                );
                return Err(Error::WrongDirectory { disk: self.inner.disks[*index].name(), reason });
            }
        }
        let mut result = Ok(());
        for (at, (index, mut identity)) in identities.into_iter().enumerate() {
            let disk = &self.inner.disks[index];
            if identity.volumes == volumes || disk.check_not_failed().is_err() {
                continue;
            }
            identity.volumes = volumes.to_vec();
            match disk.check_responds().and_then(|()| identity.save(&*disk.files, &disk.directory)) {
                Ok(()) => self.inner.identities.lock()[at].1.volumes = identity.volumes,
                Err(error) => result = result.and(Err(error)),
            }
        }
        result
    }
}
