//! The fields of Kubernetes' objects that the decisions need. A missing field is empty.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ObjectReference;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::quantity;

pub(super) const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";
pub(super) const SNAPSHOT_API: &str = "snapshot.storage.k8s.io/v1";
/// The snapshot controller adds it to a content, and the driver's side removes it.
pub(super) const CONTENT_FINALIZER: &str =
    "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";

#[derive(Clone, Default, Debug, Deserialize)]
#[serde(default)]
pub(super) struct Object<Spec, Status> {
    pub(super) metadata: Metadata,
    pub(super) spec: Spec,
    pub(super) status: Status,
}

pub(super) type Claim = Object<ClaimSpec, ClaimStatus>;
pub(super) type Volume = Object<VolumeSpec, VolumeStatus>;
/// A VolumeSnapshot.
pub(super) type Snapshot = Object<IgnoredAny, SnapshotStatus>;
/// A VolumeSnapshotContent.
pub(super) type Content = Object<ContentSpec, ContentStatus>;
/// An object of which only the name matters.
pub(super) type Named = Object<IgnoredAny, IgnoredAny>;

/// Declares structs that read their fields from JSON in camel case.
macro_rules! parts {
    ($($part:item)+) => {$(
        #[derive(Clone, Default, Debug, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        $part
    )+};
}

parts! {
    pub(super) struct Metadata {
        pub(super) name: String,
        pub(super) namespace: String,
        pub(super) uid: String,
        pub(super) resource_version: String,
        pub(super) annotations: BTreeMap<String, String>,
        pub(super) finalizers: Vec<String>,
        deletion_timestamp: Option<String>,
    }

    pub(super) struct Storage {
        pub(super) storage: String,
    }

    pub(super) struct Resources {
        pub(super) requests: Storage,
        pub(super) limits: Storage,
    }

    pub(super) struct ClaimSpec {
        pub(super) access_modes: Vec<String>,
        pub(super) resources: Resources,
        pub(super) storage_class_name: String,
        pub(super) volume_name: String,
        pub(super) volume_mode: String,
        pub(super) volume_attributes_class_name: String,
        pub(super) selector: Option<IgnoredAny>,
        pub(super) data_source: Option<DataSource>,
        pub(super) data_source_ref: Option<DataSource>,
    }

    pub(super) struct DataSource {
        /// The API server writes `null` for its core group.
        pub(super) api_group: Option<String>,
        pub(super) kind: String,
        pub(super) name: String,
        pub(super) namespace: Option<String>,
    }

    pub(super) struct ClaimStatus {
        pub(super) phase: String,
        pub(super) capacity: Storage,
    }

    pub(super) struct VolumeSpec {
        pub(super) access_modes: Vec<String>,
        pub(super) capacity: Storage,
        pub(super) claim_ref: Link,
        pub(super) csi: Csi,
        pub(super) mount_options: Vec<String>,
        pub(super) persistent_volume_reclaim_policy: String,
        pub(super) storage_class_name: String,
    }

    pub(super) struct Csi {
        pub(super) driver: String,
        pub(super) volume_handle: String,
        pub(super) volume_attributes: VolumeAttributes,
        pub(super) node_stage_secret_ref: Link,
    }

    pub(super) struct VolumeAttributes {
        pub(super) path: String,
    }

    pub(super) struct VolumeStatus {
        pub(super) phase: String,
    }

    pub(super) struct Class {
        pub(super) metadata: Metadata,
        pub(super) provisioner: String,
        pub(super) parameters: BTreeMap<String, String>,
        pub(super) mount_options: Vec<String>,
        pub(super) reclaim_policy: String,
    }

    pub(super) struct SnapshotStatus {
        pub(super) bound_volume_snapshot_content_name: String,
    }

    pub(super) struct ContentSpec {
        pub(super) driver: String,
        pub(super) deletion_policy: String,
        pub(super) source: ContentSource,
        pub(super) volume_snapshot_ref: Link,
    }

    /// One of the two is set: the volume to copy, or a copy that exists.
    pub(super) struct ContentSource {
        pub(super) volume_handle: Option<String>,
        pub(super) snapshot_handle: Option<String>,
    }

    pub(super) struct ContentStatus {
        pub(super) ready_to_use: bool,
        pub(super) restore_size: u64,
        pub(super) error: Option<ContentError>,
    }

    pub(super) struct ContentError {
        pub(super) message: String,
    }
}

impl Metadata {
    pub(super) fn is_deleted(&self) -> bool {
        self.deletion_timestamp.is_some()
    }

    pub(super) fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().any(|finalizer| finalizer == name)
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key).map(String::as_str)
    }

    pub(super) fn link(&self) -> Link {
        Link { name: self.name.clone(), namespace: self.namespace.clone(), uid: self.uid.clone() }
    }
}

/// How one object names another.
#[derive(Clone, Default, PartialEq, Eq, Debug, Deserialize)]
#[serde(default)]
pub(super) struct Link {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) uid: String,
}

impl Link {
    fn reference(&self, api: &str, kind: &str) -> ObjectReference {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        ObjectReference {
            api_version: given(api),
            kind: given(kind),
            name: given(&self.name),
            namespace: given(&self.namespace),
            uid: given(&self.uid),
            ..ObjectReference::default()
        }
    }
}

impl Storage {
    pub(super) fn bytes(&self) -> Option<u64> {
        quantity::parse(&self.storage)
    }
}

impl Claim {
    pub(super) fn reference(&self) -> ObjectReference {
        self.metadata.link().reference("v1", "PersistentVolumeClaim")
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.spec.volume_name.is_empty() && !self.metadata.is_deleted()
    }

    pub(super) fn class(&self) -> &str {
        let of_old_manifests = self.metadata.annotation("volume.beta.kubernetes.io/storage-class");
        of_old_manifests.unwrap_or(&self.spec.storage_class_name)
    }

    /// The larger size that a bound claim asks for.
    pub(super) fn larger_size(&self) -> Option<u64> {
        let present = self.status.capacity.bytes().filter(|_| self.status.phase == "Bound")?;
        self.spec.resources.requests.bytes().filter(|wanted| *wanted > present)
    }
}

impl Volume {
    pub(super) fn reference(&self) -> ObjectReference {
        self.metadata.link().reference("v1", "PersistentVolume")
    }
}

impl Content {
    /// Where people look for its Events: at the VolumeSnapshot, while there is one.
    pub(super) fn reference(&self) -> ObjectReference {
        let snapshot = &self.spec.volume_snapshot_ref;
        match snapshot.uid.is_empty() || self.metadata.is_deleted() {
            true => self.metadata.link().reference(SNAPSHOT_API, "VolumeSnapshotContent"),
            false => snapshot.reference(SNAPSHOT_API, "VolumeSnapshot"),
        }
    }
}
