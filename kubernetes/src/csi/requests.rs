//! Parses the kubelet's requests. Their errors become Events of the pod, so they use the words of a PersistentVolume.

use std::path::{Component, Path, PathBuf};

use tonic::Status;

use super::published::{PodName, Target};
use crate::node::messages::csi::{self, volume_capability::MountVolume};
use crate::node::messages::mounter::Mount;
use crate::node::volume_id::VolumeId;

/// The options of `gfs mount -o` that a volume may have. Others could name files or ports of the node, or let a pod's
/// devices and set-uid programs work there.
const OPTIONS: [&str; 10] =
    ["ro", "rw", "noexec", "noatime", "nosuid", "nodev", "sync", "dirsync", "fast_close", "local_locks"];
const OPTIONS_WITH_VALUES: [&str; 2] = ["memory=", "timeout="];
/// Each mount gets it, because a pod with `fsGroup` may come later. An older `gfs`, as after a rollback, ignores this name.
const GROUP_WRITE: &str = "x-group_write";

pub(super) struct Stage {
    pub(super) volume: VolumeId,
    pub(super) mount: Mount,
    pub(super) token: String,
}

impl Stage {
    pub(super) fn parse(
        mut request: csi::NodeStageVolumeRequest,
        masters: &str,
        memory: &str,
    ) -> Result<Self, Status> {
        let volume = VolumeId::parse(&request.volume_id)?;
        node_path(&request.staging_target_path)?;
        let directory = request.volume_context.remove("path").filter(|path| path.starts_with('/'));
        let directory = directory.ok_or_else(|| {
            Status::invalid_argument(
                "the volume specifies no directory: set csi.volumeAttributes.path to an absolute path in gfs",
            )
        })?;
        let token = request.secrets.remove("token").filter(|token| !token.trim().is_empty());
        let token = token.ok_or_else(|| {
            Status::invalid_argument(
                "the volume has no token: set csi.nodeStageSecretRef to a Secret whose key `token` is not empty",
            )
        })?;
        // Of two equal options the last one counts.
        let mut options = vec![format!("memory={memory}"), GROUP_WRITE.to_owned()];
        for option in
            file_system(request.volume_capability)?.mount_flags.iter().flat_map(|flags| flags.split(','))
        {
            options.push(mount_option(option.trim())?);
        }
        let mount =
            Mount { masters: masters.to_owned(), directory, point: request.staging_target_path, options };
        Ok(Self { volume, mount, token })
    }
}

pub(super) struct Publish {
    pub(super) volume: VolumeId,
    pub(super) target: Target,
    /// The pod's `fsGroup`.
    pub(super) group: Option<u32>,
    /// `None` for a volume without `nodePublishSecretRef`.
    pub(super) token: Option<String>,
}

impl Publish {
    pub(super) fn parse(request: csi::NodePublishVolumeRequest) -> Result<Self, Status> {
        let group = file_system(request.volume_capability)?.volume_mount_group;
        let wrong_group =
            |_| Status::invalid_argument(format!("{group:?} is not a valid fsGroup: use a numeric group id"));
        let of_pod = |key| request.volume_context.get(&format!("csi.storage.k8s.io/pod.{key}")).cloned();
        let pod =
            || Some(PodName { namespace: of_pod("namespace")?, name: of_pod("name")?, uid: of_pod("uid")? });
        Ok(Self {
            volume: VolumeId::parse(&request.volume_id)?,
            target: Target {
                path: node_path(&request.target_path)?,
                staging: staging_path(&request.staging_target_path)?,
                is_read_only: request.readonly,
                pod: pod(),
            },
            group: (!group.is_empty()).then(|| group.parse()).transpose().map_err(wrong_group)?,
            token: request.secrets.get("token").filter(|token| !token.trim().is_empty()).cloned(),
        })
    }
}

/// A path that can be compared with those of the mount table.
pub(super) fn node_path(text: &str) -> Result<PathBuf, Status> {
    let path = Path::new(text);
    if path.is_absolute()
        && path.parent().is_some()
        && path.components().all(|name| name != Component::ParentDir)
    {
        return Ok(path.to_owned());
    }
    Err(Status::invalid_argument(format!(
        "{text:?} is not a valid directory for a volume: use an absolute path without `..`"
    )))
}

fn staging_path(text: &str) -> Result<PathBuf, Status> {
    if text.is_empty() {
        return Err(Status::failed_precondition("the call has no staging path: stage the volume first"));
    }
    node_path(text)
}

fn file_system(capability: Option<csi::VolumeCapability>) -> Result<MountVolume, Status> {
    let missing =
        || Status::invalid_argument("the call has no volume capability: set volumeMode to Filesystem");
    let refusal = || Status::failed_precondition("gfs has no block devices: set volumeMode to Filesystem");
    capability.ok_or_else(missing)?.mount.ok_or_else(refusal)
}

fn mount_option(option: &str) -> Result<String, Status> {
    if OPTIONS.contains(&option) || OPTIONS_WITH_VALUES.iter().any(|name| option.starts_with(name)) {
        return Ok(option.to_owned());
    }
    // Mount options of other drivers can have passwords.
    let name = option.split('=').next().unwrap_or_default();
    Err(Status::invalid_argument(format!(
        "the mount option {name:?} is not supported: in mountOptions of the PersistentVolume use only {}, memory=SIZE and timeout=TIME",
        OPTIONS.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stage(flags: &[&str], change: fn(&mut csi::NodeStageVolumeRequest)) -> Result<Mount, String> {
        let mount = MountVolume {
            mount_flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            ..MountVolume::default()
        };
        let mut request = csi::NodeStageVolumeRequest {
            volume_id: "v".to_owned(),
            staging_target_path: "/staging".to_owned(),
            volume_capability: Some(csi::VolumeCapability { mount: Some(mount) }),
            secrets: [("token".to_owned(), "gfs1".to_owned())].into(),
            volume_context: [("path".to_owned(), "/photos".to_owned())].into(),
        };
        change(&mut request);
        Stage::parse(request, "m:7000", "64MiB")
            .map(|stage| stage.mount)
            .map_err(|status| status.message().to_owned())
    }

    #[test]
    fn options_of_the_volume_follow_the_default() {
        assert_eq!(
            stage(&["ro, memory=1GiB"], |_| {}).unwrap().options,
            ["memory=64MiB", "x-group_write", "ro", "memory=1GiB"]
        );
    }

    #[test]
    fn options_that_reach_the_node_are_refused() {
        for option in ["suid", "dev", "replace", "token_file=/secret", "memory=1GiB,metrics=secret:80"] {
            let refusal = stage(&[option], |_| {}).unwrap_err();
            assert!(refusal.contains("mountOptions") && !refusal.contains("secret"), "{refusal}");
        }
    }

    #[test]
    fn refusal_names_the_missing_field() {
        assert!(stage(&[], |request| request.secrets.clear()).unwrap_err().contains("nodeStageSecretRef"));
        assert!(
            stage(&[], |request| request.volume_context.clear())
                .unwrap_err()
                .contains("volumeAttributes.path")
        );
        assert!(stage(&[], |request| request.volume_capability = None).unwrap_err().contains("volumeMode"));
        assert!(["", "/", "a", "/a/../b"].into_iter().all(|path| node_path(path).is_err()));
    }

    #[test]
    fn refusals_have_the_codes_of_the_specification() {
        use tonic::Code::{FailedPrecondition, InvalidArgument};
        let block_device = Some(csi::VolumeCapability { mount: None });
        assert_eq!(file_system(block_device).unwrap_err().code(), FailedPrecondition);
        assert_eq!(file_system(None).unwrap_err().code(), InvalidArgument);
        assert_eq!(staging_path("").unwrap_err().code(), FailedPrecondition);
        assert_eq!(staging_path("relative").unwrap_err().code(), InvalidArgument);
    }
}
