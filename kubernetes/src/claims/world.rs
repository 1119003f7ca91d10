//! What one tick has observed, and which objects belong together.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::{Kind, Name};
use super::objects::{Claim, Class, Content, Snapshot, Volume};

#[derive(Default)]
pub(super) struct World {
    pub(super) driver: String,
    /// The namespace of the release, which holds the volumes' Secrets.
    pub(super) namespace: String,
    /// Only in some ticks.
    pub(super) audit: Option<Audit>,
    /// The volumes that have a Secret. Their directories are finished.
    pub(super) secrets: BTreeSet<Name>,
    /// By uid.
    pub(super) claims: BTreeMap<String, Claim>,
    /// By name, of all drivers.
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) classes: Vec<Class>,
    /// `None` if Kubernetes has no VolumeSnapshots, or has not listed them.
    pub(super) snapshots: Option<Snapshots>,
}

/// What gfs holds.
#[derive(Default)]
pub(super) struct Audit {
    pub(super) unfinished: Vec<Name>,
    /// The volumes that have a user.
    pub(super) users: BTreeSet<Name>,
    /// The volumes whose tokens are tried this time.
    pub(super) sample: BTreeSet<Name>,
}

#[derive(Default)]
pub(super) struct Snapshots {
    pub(super) snapshots: Vec<Snapshot>,
    /// Those of this driver.
    pub(super) contents: Vec<Content>,
}

impl World {
    /// The name of a volume that owns its directory. Names of PersistentVolumes are unique, so a directory has one
    /// owner, however many volumes that were made by hand lead to it.
    pub(super) fn own_name(&self, volume: &Volume) -> Option<Name> {
        let (csi, name) = (&volume.spec.csi, Name::parse(Kind::Volume, &volume.metadata.name)?);
        let is_own = csi.driver == self.driver
            && csi.volume_handle == name.as_str()
            && csi.volume_attributes.path == name.finished().data()
            && self.secret_of(volume) == Some(name.as_str());
        is_own.then_some(name)
    }

    /// The Secret that a volume names, if it is in the release's namespace.
    pub(super) fn secret_of<'a>(&self, volume: &'a Volume) -> Option<&'a str> {
        let secret = &volume.spec.csi.node_stage_secret_ref;
        (secret.namespace == self.namespace).then_some(secret.name.as_str())
    }

    /// The claim that has this volume, or is about to get it.
    pub(super) fn claim_of(&self, volume: &Volume) -> Option<&Claim> {
        let claim = self.claims.get(&volume.spec.claim_ref.uid)?;
        (claim.spec.volume_name.is_empty() || claim.spec.volume_name == volume.metadata.name).then_some(claim)
    }

    /// Anybody can write any volume's name into a claim, so the volume must name the claim, too.
    pub(super) fn volume_of(&self, claim: &Claim) -> Option<&Volume> {
        self.volumes
            .get(&claim.spec.volume_name)
            .filter(|volume| volume.spec.claim_ref.uid == claim.metadata.uid)
    }

    pub(super) fn has_lost_its_claim(&self, volume: &Volume) -> bool {
        !volume.spec.claim_ref.uid.is_empty() && self.claim_of(volume).is_none()
    }
}

/// The snapshot that a content stands for.
pub(super) fn name_of_content(content: &Content) -> Option<Name> {
    match &content.spec.source.snapshot_handle {
        Some(handle) => Name::parse(Kind::Snapshot, handle),
        None => Name::of_uid(Kind::Snapshot, &content.metadata.uid),
    }
}
