//! The volume that a new claim gets, or why it gets none.

use super::{Decision, NewVolume, Obstacle, Step, source_volume};
use crate::claims::layout::{Kind, Name};
use crate::claims::manifests::VolumeManifest;
use crate::claims::objects::{Claim, Class, SNAPSHOT_GROUP};
use crate::claims::world::{World, name_of_content};
use crate::quantity;

/// A file that is being written can exceed a quota by a chunk, so a smaller quota would mean little.
const VOLUME_BYTES_MIN: u64 = 1 << 30;
/// Kubernetes sets it when no existing volume fits the claim, and the class's binding mode is satisfied.
pub(super) const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The parameters of a class, which are settings of `gfs set`, with their defaults. All are set, because a copy has
/// those of its source. The trash counts for the quota, and a pod can't empty it.
const PARAMETERS: [(&str, &str); 3] = [("replication", "default"), ("trash", "0s"), ("max-entries", "none")];
/// Many tools write this parameter into each class. It has no effect.
const FS_TYPE: &str = "csi.storage.k8s.io/fstype";

struct Source {
    name: Name,
    bytes: u64,
}

pub(super) fn decide(world: &World, claim: &Claim) -> Decision {
    if !claim.is_waiting() || claim.metadata.annotation(PROVISIONER) != Some(&world.driver) {
        return Ok(None);
    }
    let name = Name::of_uid(Kind::Volume, &claim.metadata.uid).ok_or_else(|| {
        Obstacle::Refused("the uid of the claim is not a UUID: recreate the claim".to_owned())
    })?;
    if world.volumes.contains_key(name.as_str()) {
        return Ok(None);
    }
    let class = world.classes.iter().find(|class| class.metadata.name == claim.class());
    let class = class.filter(|class| class.provisioner == world.driver).ok_or_else(|| {
        Obstacle::Waiting(format!(
            "there is no storage class {:?} with the provisioner {}",
            claim.class(),
            world.driver
        ))
    })?;
    check_supported(claim)?;
    let bytes = size_of(claim)?;
    let settings = settings_of(class, bytes)?;
    let source = source_of(world, claim)?;
    if let Some(source) = source.as_ref().filter(|source| source.bytes > bytes) {
        let least = quantity::show(source.bytes);
        return Err(Obstacle::Refused(format!(
            "a copy can't be smaller than its source: recreate the claim with at least {least}"
        )));
    }
    let manifest = VolumeManifest {
        name,
        driver: world.driver.clone(),
        secret_namespace: world.namespace.clone(),
        bytes,
        access_modes: claim.spec.access_modes.clone(),
        mount_options: class.mount_options.clone(),
        class: class.metadata.name.clone(),
        reclaim_policy: class.reclaim_policy.clone(),
        claim: claim.metadata.link(),
        is_released: false,
    };
    let source = source.map(|source| source.name);
    Ok(Some(Step::Provision(Box::new(NewVolume { manifest, source, settings }))))
}

fn check_supported(claim: &Claim) -> Result<(), Obstacle> {
    let spec = &claim.spec;
    let problem = if spec.volume_mode == "Block" {
        "gfs has no block devices: make the claim again with volumeMode: Filesystem"
    } else if spec.selector.is_some() {
        "no volume matches the selector, and new ones have no labels: recreate the claim without a selector"
    } else if !spec.volume_attributes_class_name.is_empty() {
        "gfs does not support volume attributes classes: recreate the claim without volumeAttributesClassName"
    } else {
        return Ok(());
    };
    Err(Obstacle::Refused(problem.to_owned()))
}

fn size_of(claim: &Claim) -> Result<u64, Obstacle> {
    let resources = &claim.spec.resources;
    let wanted = resources.requests.bytes().ok_or_else(|| {
        let text = &resources.requests.storage;
        Obstacle::Refused(format!("{text:?} is not a valid size: recreate the claim with less than 8Ei"))
    })?;
    let bytes = wanted.max(VOLUME_BYTES_MIN);
    if resources.limits.bytes().is_some_and(|limit| limit < bytes) {
        let size = quantity::show(bytes);
        return Err(Obstacle::Refused(format!(
            "the volume would have a size of {size}, which is above the claim's limit (resources.limits.storage): recreate the claim without a limit"
        )));
    }
    Ok(bytes)
}

fn settings_of(class: &Class, bytes: u64) -> Result<Vec<String>, Obstacle> {
    let known = PARAMETERS.map(|(name, _)| name);
    let mut names = class.parameters.keys().filter(|name| *name != FS_TYPE);
    if let Some(unknown) = names.find(|name| !known.contains(&name.as_str())) {
        return Err(Obstacle::Refused(format!(
            "the storage class {} has the unknown parameter {unknown:?}: recreate the class with only these parameters: {}",
            class.metadata.name,
            known.join(", ")
        )));
    }
    let settings = PARAMETERS.into_iter().map(|(name, default)| {
        format!("{name}={}", class.parameters.get(name).map_or(default, String::as_str))
    });
    Ok(settings.chain([format!("max-bytes={bytes}")]).collect())
}

fn source_of(world: &World, claim: &Claim) -> Result<Option<Source>, Obstacle> {
    let Some(source) = claim.spec.data_source_ref.as_ref().or(claim.spec.data_source.as_ref()) else {
        return Ok(None);
    };
    let namespace = &claim.metadata.namespace;
    if source.namespace.as_ref().is_some_and(|other| !other.is_empty() && other != namespace) {
        return Err(Obstacle::Refused(
            "gfs can't copy across namespaces: create the claim in its source's namespace".to_owned(),
        ));
    }
    match (source.api_group.as_deref().unwrap_or_default(), source.kind.as_str()) {
        ("", "PersistentVolumeClaim") => source_claim(world, namespace, &source.name).map(Some),
        (SNAPSHOT_GROUP, "VolumeSnapshot") => source_snapshot(world, namespace, &source.name).map(Some),
        (_, kind) => Err(Obstacle::Waiting(format!(
            "the claim's data source is of the kind {kind}, so gfs waits for the volume populator of that kind to fill this claim"
        ))),
    }
}

fn source_claim(world: &World, namespace: &str, name: &str) -> Result<Source, Obstacle> {
    let waiting = |state: &str| Obstacle::Waiting(format!("the source, the claim {name}, {state}"));
    let mut claims = world.claims.values();
    let claim = claims.find(|claim| claim.metadata.namespace == namespace && claim.metadata.name == name);
    let claim = claim.ok_or_else(|| waiting("does not exist"))?;
    let volume = world.volume_of(claim).ok_or_else(|| waiting("has no volume yet"))?;
    Ok(Source {
        name: source_volume(world, volume)?,
        bytes: volume.spec.capacity.bytes().unwrap_or_default(),
    })
}

fn source_snapshot(world: &World, namespace: &str, name: &str) -> Result<Source, Obstacle> {
    let waiting = |state: &str| Obstacle::Waiting(format!("the source, the snapshot {name}, {state}"));
    let all = world.snapshots.as_ref().ok_or_else(|| {
        waiting(
            "can't be read: install the VolumeSnapshot resources and the snapshot controller of Kubernetes",
        )
    })?;
    let mut snapshots = all.snapshots.iter();
    let snapshot = snapshots.find(|one| one.metadata.namespace == namespace && one.metadata.name == name);
    let snapshot = snapshot.ok_or_else(|| waiting("does not exist"))?;
    // Anybody can write any content's name into a snapshot, so the content must name the snapshot, too.
    let content = all.contents.iter().find(|content| {
        content.metadata.name == snapshot.status.bound_volume_snapshot_content_name
            && content.spec.volume_snapshot_ref == snapshot.metadata.link()
    });
    let content = content.ok_or_else(|| {
        waiting("has no content of this gfs cluster: no VolumeSnapshotContent of this driver is bound to it")
    })?;
    if content.metadata.is_deleted() {
        return Err(waiting("is being deleted"));
    }
    let name = name_of_content(content).filter(|_| content.status.ready_to_use);
    Ok(Source { name: name.ok_or_else(|| waiting("is not ready yet"))?, bytes: content.status.restore_size })
}
