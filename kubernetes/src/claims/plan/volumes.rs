//! The next step for a PersistentVolume of this driver.

use super::{Decision, Obstacle, Step};
use crate::claims::layout::Name;
use crate::claims::manifests::{FINALIZER, SAVED, VolumeManifest};
use crate::claims::objects::Volume;
use crate::claims::world::World;

pub(super) fn decide(world: &World, volume: &Volume) -> Decision {
    let Some(name) = world.own_name(volume) else { return decide_for_hand_made(world, volume) };
    if is_to_be_deleted(world, volume) {
        check_unshared(world, &name)?;
        return Ok(Some(Step::Delete { name, volume: Box::new(volume.metadata.clone()) }));
    }
    let (metadata, claim) = (&volume.metadata, world.claim_of(volume));
    let manifest = VolumeManifest::of(name.clone(), volume, world.has_lost_its_claim(volume));
    let is_saved = metadata.annotation(SAVED) == Some(&manifest.summary());
    if metadata.is_deleted() && claim.is_none() {
        // Until Kubernetes has released the volume, it is unknown whether the reclaim policy applies.
        let is_free = volume.spec.claim_ref.uid.is_empty() || is_released(world, volume);
        return Ok((is_free && metadata.has_finalizer(FINALIZER)).then(|| match is_saved {
            true => Step::Retain(metadata.link()),
            false => Step::SaveManifest(Box::new(manifest)),
        }));
    }
    let audit = world.audit.as_ref();
    if !world.secrets.contains(&name) || audit.is_some_and(|audit| !audit.users.contains(&name)) {
        return Ok(Some(Step::GiveToken(name)));
    }
    if let Some((claim, wanted)) = claim.and_then(|claim| Some((claim, claim.larger_size()?))) {
        return Ok(Some(Step::Enlarge {
            name,
            claim: claim.metadata.link(),
            bytes: wanted.max(manifest.bytes),
        }));
    }
    if !is_saved {
        return Ok(Some(Step::SaveManifest(Box::new(manifest))));
    }
    Ok(audit.is_some_and(|audit| audit.sample.contains(&name)).then_some(Step::CheckToken(name)))
}

/// The controller changes no directory of such a volume.
fn decide_for_hand_made(world: &World, volume: &Volume) -> Decision {
    let path = &volume.spec.csi.volume_attributes.path;
    if volume.metadata.is_deleted() && volume.metadata.has_finalizer(FINALIZER) {
        // An edited copy of a manifest has brought the finalizer along.
        Ok(Some(Step::Retain(volume.metadata.link())))
    } else if is_to_be_deleted(world, volume) {
        Err(Obstacle::Refused(format!(
            "this volume was made by hand, so gfs does not delete its directory {path}: `kubectl delete pv {}` removes only the PersistentVolume, and keeps the files",
            volume.metadata.name
        )))
    } else if world.claim_of(volume).is_some_and(|claim| claim.larger_size().is_some()) {
        Err(Obstacle::Refused(format!(
            "this volume was made by hand, so it can't be resized through its claim: an administrator can enlarge it with `gfs set {path} max-bytes=SIZE`"
        )))
    } else {
        Ok(None)
    }
}

/// The phase alone is not enough: it lags behind when an administrator gives the volume to another claim.
fn is_released(world: &World, volume: &Volume) -> bool {
    matches!(volume.status.phase.as_str(), "Released" | "Failed") && world.has_lost_its_claim(volume)
}

fn is_to_be_deleted(world: &World, volume: &Volume) -> bool {
    is_released(world, volume) && volume.spec.persistent_volume_reclaim_policy == "Delete"
}

fn check_unshared(world: &World, name: &Name) -> Result<(), Obstacle> {
    let home = name.finished();
    let other = world.volumes.values().find(|other| {
        let csi = &other.spec.csi;
        other.metadata.name != name.as_str()
            && csi.driver == world.driver
            && home.contains(&csi.volume_attributes.path)
    });
    other.map_or(Ok(()), |other| {
        Err(Obstacle::Waiting(format!(
            "the volume {} leads to the same files as this one, so the files are kept until that volume is deleted, too",
            other.metadata.name
        )))
    })
}
