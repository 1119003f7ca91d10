//! The objects that the controller makes, and those that it saves in gfs for a new Kubernetes.

use serde_json::{Value, json};

use super::layout::Name;
use super::objects::{Content, Link, SNAPSHOT_API, Volume};
use crate::quantity;

/// Keeps a PersistentVolume until its reclaim policy is carried out, even if it is deleted before its claim.
pub(super) const FINALIZER: &str = "gfs/volume";
/// An annotation of a PersistentVolume: what its saved manifest says.
pub(super) const SAVED: &str = "gfs/saved";

/// All that a PersistentVolume says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct VolumeManifest {
    pub(super) name: Name,
    pub(super) driver: String,
    pub(super) secret_namespace: String,
    pub(super) bytes: u64,
    pub(super) access_modes: Vec<String>,
    pub(super) mount_options: Vec<String>,
    pub(super) class: String,
    pub(super) reclaim_policy: String,
    pub(super) claim: Link,
    /// Whether the claim is gone.
    pub(super) is_released: bool,
}

impl VolumeManifest {
    pub(super) fn of(name: Name, volume: &Volume, is_released: bool) -> Self {
        let spec = &volume.spec;
        Self {
            name,
            driver: spec.csi.driver.clone(),
            secret_namespace: spec.csi.node_stage_secret_ref.namespace.clone(),
            bytes: spec.capacity.bytes().unwrap_or_default(),
            access_modes: spec.access_modes.clone(),
            mount_options: spec.mount_options.clone(),
            class: spec.storage_class_name.clone(),
            reclaim_policy: spec.persistent_volume_reclaim_policy.clone(),
            claim: spec.claim_ref.clone(),
            is_released,
        }
    }

    /// The value of [`SAVED`]. The manifest is saved again when it changes.
    pub(super) fn summary(&self) -> String {
        let state = if self.is_released { " released" } else { "" };
        format!("{}/{} {}{state}", self.claim.namespace, self.claim.name, quantity::show(self.bytes))
    }

    pub(super) fn to_json(&self) -> Value {
        let (name, claim) = (self.name.as_str(), &self.claim);
        let mut volume = json!({
            "apiVersion": "v1",
            "kind": "PersistentVolume",
            "metadata": {
                "name": name,
                "annotations": {"pv.kubernetes.io/provisioned-by": self.driver, SAVED: self.summary()},
                "finalizers": [FINALIZER],
            },
            "spec": {
                "accessModes": self.access_modes,
                "capacity": {"storage": quantity::show(self.bytes)},
                "mountOptions": self.mount_options,
                "persistentVolumeReclaimPolicy": self.reclaim_policy,
                "storageClassName": self.class,
                "csi": {
                    "driver": self.driver,
                    "volumeHandle": name,
                    "volumeAttributes": {"path": self.name.finished().data()},
                    "nodeStageSecretRef": {"name": name, "namespace": self.secret_namespace},
                    "nodePublishSecretRef": {"name": name, "namespace": self.secret_namespace},
                },
            },
        });
        if !claim.name.is_empty() {
            volume["spec"]["claimRef"] = json!({
                "apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "namespace": claim.namespace, "name": claim.name, "uid": claim.uid,
            });
        }
        volume
    }

    /// The volume for a new Kubernetes. Without a uid it waits for a claim of the same name. A released one keeps the
    /// uid, so that it doesn't compete with the volume of a later claim. With `Retain`, a slip costs no data.
    pub(super) fn to_saved_json(&self) -> Value {
        let uid = if self.is_released { self.claim.uid.clone() } else { String::new() };
        let claim = Link { uid, ..self.claim.clone() };
        Self { claim, reclaim_policy: "Retain".to_owned(), ..self.clone() }.to_json()
    }
}

/// A snapshot for a new Kubernetes: a content that names the copy, and the VolumeSnapshot for it.
pub(super) fn saved_snapshot(name: &Name, content: &Content) -> Value {
    let snapshot = &content.spec.volume_snapshot_ref;
    let snapshot = json!({"namespace": snapshot.namespace, "name": snapshot.name});
    let items = [
        json!({
            "apiVersion": SNAPSHOT_API,
            "kind": "VolumeSnapshotContent",
            "metadata": {"name": name.as_str()},
            "spec": {
                "driver": content.spec.driver,
                "deletionPolicy": "Retain",
                "source": {"snapshotHandle": name.as_str()},
                "volumeSnapshotRef": snapshot,
            },
        }),
        json!({
            "apiVersion": SNAPSHOT_API,
            "kind": "VolumeSnapshot",
            "metadata": snapshot,
            "spec": {"source": {"volumeSnapshotContentName": name.as_str()}},
        }),
    ];
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}
