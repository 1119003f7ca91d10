//! Decides the next step for each claim, volume and snapshot, from what one tick has observed. No I/O.
//!
//! May use: `layout`, `manifests`, `objects`, `world`.

mod leftovers;
mod new_claims;
mod snapshots;
#[cfg(test)]
mod tests;
mod volumes;

use k8s_openapi::api::core::v1::ObjectReference;

use super::layout::Name;
use super::manifests::VolumeManifest;
use super::objects::{Content, Link, Metadata, Volume};
use super::world::World;

#[derive(Default, Debug)]
pub(super) struct Plan {
    pub(super) work: Vec<Work>,
    pub(super) notices: Vec<Notice>,
    /// Refusals that the status of their content doesn't show yet.
    pub(super) snapshot_errors: Vec<SnapshotError>,
}

#[derive(Debug)]
pub(super) struct SnapshotError {
    pub(super) content: Link,
    pub(super) message: String,
}

#[derive(Debug)]
pub(super) struct Work {
    pub(super) step: Step,
    /// The object that gets the Events. Leftovers have none.
    pub(super) about: Option<ObjectReference>,
}

/// Each step can be repeated after the controller was killed at any point of it.
#[derive(Debug)]
pub(super) enum Step {
    /// Makes the directory, the PersistentVolume and the token.
    Provision(Box<NewVolume>),
    /// Finishes the directory, and writes a new token into the Secret.
    GiveToken(Name),
    /// Replaces the token if the masters refuse it.
    CheckToken(Name),
    Enlarge {
        name: Name,
        claim: Link,
        bytes: u64,
    },
    SaveManifest(Box<VolumeManifest>),
    /// Removes the PersistentVolume, the token and the directory.
    Delete {
        name: Name,
        volume: Box<Metadata>,
    },
    /// Lets a deleted PersistentVolume go, and keeps the directory.
    Retain(Link),
    RemoveToken(Name),
    RemoveUnfinished(Name),
    TakeSnapshot {
        name: Name,
        source: Name,
        content: Box<Content>,
    },
    /// Says that a content is ready whose copy was made for an earlier one.
    AdoptSnapshot {
        name: Name,
        content: Link,
    },
    /// Lets a deleted content go, after removing this copy.
    EndSnapshot {
        remove: Option<Name>,
        content: Box<Metadata>,
    },
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct NewVolume {
    pub(super) manifest: VolumeManifest,
    /// The volume or snapshot to copy.
    pub(super) source: Option<Name>,
    /// For `gfs set`.
    pub(super) settings: Vec<String>,
}

impl Step {
    /// What the step changes. Two steps with the same subject never run at the same time.
    pub(super) fn subject(&self) -> &str {
        match self {
            Self::Provision(new) => new.manifest.name.as_str(),
            Self::SaveManifest(manifest) => manifest.name.as_str(),
            Self::GiveToken(name)
            | Self::CheckToken(name)
            | Self::Enlarge { name, .. }
            | Self::Delete { name, .. }
            | Self::RemoveToken(name)
            | Self::RemoveUnfinished(name)
            | Self::TakeSnapshot { name, .. }
            | Self::AdoptSnapshot { name, .. }
            | Self::EndSnapshot { remove: Some(name), .. } => name.as_str(),
            Self::Retain(volume) => &volume.name,
            Self::EndSnapshot { remove: None, content } => &content.name,
        }
    }

    /// Whether the step copies a tree, which can take minutes.
    pub(super) fn is_copy(&self) -> bool {
        matches!(self, Self::TakeSnapshot { .. })
            || matches!(self, Self::Provision(new) if new.source.is_some())
    }

    /// The content that is ready after the step.
    pub(super) fn awaited_content(&self) -> Option<Link> {
        if let Self::TakeSnapshot { content, .. } = self {
            return Some(content.metadata.link());
        }
        if let Self::AdoptSnapshot { content, .. } = self { Some(content.clone()) } else { None }
    }

    /// The reason of the Event if the step fails.
    pub(super) fn failure(&self) -> &'static str {
        match self {
            Self::Provision(_) => "ProvisioningFailed",
            Self::GiveToken(_) | Self::CheckToken(_) | Self::RemoveToken(_) => "TokenFailed",
            Self::Enlarge { .. } => "VolumeResizeFailed",
            Self::SaveManifest(_) => "SavingManifestFailed",
            Self::Delete { .. } | Self::Retain(_) | Self::RemoveUnfinished(_) => "VolumeFailedDelete",
            Self::TakeSnapshot { .. } | Self::AdoptSnapshot { .. } | Self::EndSnapshot { .. } => {
                "SnapshotFailed"
            }
        }
    }
}

#[derive(Debug)]
pub(super) struct Notice {
    pub(super) obstacle: Obstacle,
    pub(super) about: ObjectReference,
}

/// Why there is no step.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Obstacle {
    /// Somebody has to change an object.
    Refused(String),
    Waiting(String),
}

/// The next step for an object, if it needs one.
type Decision = Result<Option<Step>, Obstacle>;

impl Plan {
    /// Whether nothing is under way. Each audit checks some tokens, so that doesn't count.
    pub(super) fn is_idle(&self) -> bool {
        self.work.iter().all(|work| matches!(work.step, Step::CheckToken(_)))
            && self.notices.iter().all(|notice| matches!(notice.obstacle, Obstacle::Refused(_)))
    }

    fn add(&mut self, decision: Decision, about: impl FnOnce() -> ObjectReference) {
        match decision {
            Ok(None) => {}
            Ok(Some(step)) => self.work.push(Work { step, about: Some(about()) }),
            Err(obstacle) => self.notices.push(Notice { obstacle, about: about() }),
        }
    }
}

pub(super) fn plan(world: &World) -> Plan {
    let mut plan = Plan::default();
    for claim in world.claims.values() {
        plan.add(new_claims::decide(world, claim), || claim.reference());
    }
    for volume in world.volumes.values().filter(|volume| volume.spec.csi.driver == world.driver) {
        let about = || world.claim_of(volume).map_or_else(|| volume.reference(), |claim| claim.reference());
        plan.add(volumes::decide(world, volume), about);
    }
    let contents = world.snapshots.as_ref().map_or(&[][..], |all| &all.contents);
    for content in contents {
        let decision = snapshots::decide(world, contents, content);
        if let Err(Obstacle::Refused(message)) = &decision
            && content.status.error.as_ref().is_none_or(|shown| shown.message != *message)
        {
            plan.snapshot_errors
                .push(SnapshotError { content: content.metadata.link(), message: message.clone() });
        }
        plan.add(decision, || content.reference());
    }
    plan.work.extend(leftovers::find(world).into_iter().map(|step| Work { step, about: None }));
    plan
}

/// The name of a volume that can be copied.
fn source_volume(world: &World, volume: &Volume) -> Result<Name, Obstacle> {
    let shown = &volume.metadata.name;
    // The controller copies as an administrator, and the token of another volume may reach only a part of its files.
    let name = world.own_name(volume).ok_or_else(|| {
        Obstacle::Refused(format!(
            "the source volume, {shown}, was not made by a storage class of this gfs cluster, so it can't be cloned: copy its files in a pod that mounts both volumes"
        ))
    })?;
    match world.secrets.contains(&name) {
        true => Ok(name),
        false => Err(Obstacle::Waiting(format!("the source, {shown}, is still being created"))),
    }
}
