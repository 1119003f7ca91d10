//! The next step for a VolumeSnapshotContent of this driver. Kubernetes' snapshot controller makes and deletes them.

use super::{Decision, Obstacle, Step, source_volume};
use crate::claims::objects::{CONTENT_FINALIZER, Content};
use crate::claims::world::{World, name_of_content};

/// The snapshot controller sets this annotation when the VolumeSnapshot is gone, and no claim is being made from it.
pub(super) const SNAPSHOT_IS_GONE: &str = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted";

pub(super) fn decide(world: &World, contents: &[Content], content: &Content) -> Decision {
    let is_protected = content.metadata.has_finalizer(CONTENT_FINALIZER);
    if has_ended(content) {
        let remove = name_of_content(content).filter(|name| {
            let mut all = contents.iter().filter(|other| name_of_content(other).as_ref() == Some(name));
            all.all(|other| has_ended(other) && other.spec.deletion_policy == "Delete")
        });
        return Ok(
            is_protected.then(|| Step::EndSnapshot { remove, content: Box::new(content.metadata.clone()) })
        );
    }
    if content.status.ready_to_use {
        return Ok(None);
    }
    let name = name_of_content(content).ok_or_else(|| {
        Obstacle::Refused(
            "the snapshotHandle is wrong: it must be one of the names listed by `gfs ls /kubernetes/snapshots`".to_owned(),
        )
    })?;
    if content.spec.source.snapshot_handle.is_some() {
        return Ok(Some(Step::AdoptSnapshot { name, content: content.metadata.link() }));
    }
    // Without the finalizer the content could vanish, and leave its copy behind.
    if !is_protected {
        return Ok(None);
    }
    let handle = content.spec.source.volume_handle.as_deref().unwrap_or_default();
    let volume = world.volumes.get(handle).ok_or_else(|| {
        Obstacle::Refused(format!(
            "the source, {handle}, is gone or was not made by a storage class of this gfs cluster: delete this snapshot"
        ))
    })?;
    let source = source_volume(world, volume)?;
    Ok(Some(Step::TakeSnapshot { name, source, content: Box::new(content.clone()) }))
}

fn has_ended(content: &Content) -> bool {
    let is_unbound = content.spec.volume_snapshot_ref.uid.is_empty();
    content.metadata.is_deleted() && (is_unbound || content.metadata.annotation(SNAPSHOT_IS_GONE).is_some())
}
