//! Whether a server's disk belongs to a cluster, and how its pod tells the first master.
//!
//! The init container leaves the answer as its termination message, which the kubelet copies into the pod's status. So
//! a chunkserver needs no right in Kubernetes.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt};
use serde_json::Value;

use crate::error::{Error, Result};
use crate::pods;
use crate::release::Role;

/// The name of the init container.
const REPORTER: &str = "prepare";
/// This annotation overrides the termination message, which is outdated once the server has joined.
const LATER_REPORT: &str = "gfs/disk";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Content {
    /// No server has joined a cluster with it.
    Empty,
    Used,
}

impl Content {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Used => "used",
        }
    }

    /// `None` until the pod's init container has succeeded.
    pub(crate) fn reported_by(pod: &Pod) -> Option<Self> {
        let statuses = pod.status.as_ref()?.init_container_statuses.as_ref()?;
        let end = statuses.iter().find(|status| status.name == REPORTER)?.state.as_ref()?.terminated.as_ref();
        let message = end.filter(|end| end.exit_code == 0)?.message.as_deref();
        let is_empty = message == Some(Self::Empty.word()) && !pod.annotations().contains_key(LATER_REPORT);
        Some(if is_empty { Self::Empty } else { Self::Used })
    }
}

/// The mounted claim of a server. Each role has a directory of its own in it.
pub(crate) struct Disk {
    top: PathBuf,
    role: Role,
}

impl Disk {
    pub(crate) fn new(top: PathBuf, role: Role) -> Self {
        Self { top, role }
    }

    /// The server's `--data`.
    pub(crate) fn directory(&self) -> PathBuf {
        self.directory_of(self.role)
    }

    fn directory_of(&self, role: Role) -> PathBuf {
        self.top.join(match role {
            Role::Master => "master",
            Role::Chunkserver => "chunks",
        })
    }

    /// Fails for a disk of the other role: Kubernetes binds a claim to any free disk that is large enough.
    pub(crate) fn content(&self) -> Result<Content> {
        for other in Role::ALL.into_iter().filter(|role| *role != self.role) {
            if content_of(&self.directory_of(other), other)? == Content::Used {
                return Err(Error::unusable(
                    format!("this {}'s claim is bound to the disk of a {}", self.role.name(), other.name()),
                    "set the reclaim policy of that PersistentVolume to Retain, then delete the claim and this pod. Then set the volume's \
                     `spec.claimRef` to the claim of the server whose data it holds",
                ));
            }
        }
        content_of(&self.directory(), self.role)
    }
}

/// A server writes its identity before it joins, and adds the cluster later. What is not understood counts as used.
fn content_of(directory: &Path, role: Role) -> Result<Content> {
    let (file, field) = match role {
        Role::Master => (directory.join("identity.json"), "member"),
        Role::Chunkserver => (directory.join("identity"), "cluster"),
    };
    let is_empty = match std::fs::read(&file) {
        Ok(bytes) => {
            let json = &bytes[bytes.iter().position(|byte| *byte == b'{').unwrap_or(0)..];
            serde_json::from_slice::<Value>(json)
                .is_ok_and(|identity| identity.get(field) == Some(&Value::Null))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => true,
        Err(error) => return Err(Error::at_path("read", &file)(error)),
    };
    let has_stores =
        role == Role::Master && ["log", "state"].iter().any(|store| directory.join(store).exists());
    Ok(if is_empty && !has_stores { Content::Empty } else { Content::Used })
}

/// Corrects the pod's report once its server has joined. Returns whether it has.
pub(crate) async fn report_once_used(api: &Api<Pod>, pod: &str, disk: &Disk) -> Result<bool> {
    let is_used = disk.content()? == Content::Used;
    if is_used {
        pods::annotate(api, pod, LATER_REPORT, Content::Used.word()).await?;
    }
    Ok(is_used)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn content(role: Role, file: &str, text: &str) -> Result<Content> {
        let top = tempfile::tempdir().unwrap();
        let file = top.path().join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
        Disk::new(top.path().to_owned(), role).content()
    }

    #[test]
    fn disk_is_empty_until_its_server_has_joined() {
        let master = |file, text| content(Role::Master, file, text).unwrap();
        assert_eq!(master("lost+found/1", ""), Content::Empty);
        assert_eq!(master("master/identity.json", r#"{"member": null}"#), Content::Empty);
        assert_eq!(master("master/identity.json", r#"{"member": {"id": 1}}"#), Content::Used);
        let chunkserver = |text| content(Role::Chunkserver, "chunks/identity", text).unwrap();
        assert_eq!(chunkserver("gfs-chunkserver 3 0a\n{\"cluster\":null}\n"), Content::Empty);
        assert_eq!(chunkserver("gfs-chunkserver 3 0a\n{\"cluster\":\"ab\"}\n"), Content::Used);
    }

    #[test]
    fn damaged_disk_is_never_empty() {
        for (file, text) in
            [("master/identity.json", ""), ("master/identity.json", "{}"), ("master/log/1", "")]
        {
            assert_eq!(content(Role::Master, file, text).unwrap(), Content::Used, "{file} {text}");
        }
    }

    #[test]
    fn disk_of_the_other_role_is_refused() {
        let error = content(Role::Master, "chunks/identity", "{\"cluster\":\"ab\"}").unwrap_err();
        assert!(error.to_string().contains("the disk of a chunkserver"), "{error}");
    }

    #[test]
    fn only_a_successful_and_current_report_says_empty() {
        let report = |code: i32, annotations: Value| {
            let state = json!({"terminated": {"exitCode": code, "message": "empty"}});
            let status = json!({"initContainerStatuses": [{"name": "prepare", "state": state}]});
            let pod = json!({"metadata": {"annotations": annotations}, "status": status});
            Content::reported_by(&serde_json::from_value(pod).unwrap())
        };
        assert_eq!(report(0, json!({})), Some(Content::Empty));
        assert_eq!(report(1, json!({})), None);
        assert_eq!(report(0, json!({"gfs/disk": "used"})), Some(Content::Used));
        assert_eq!(Content::reported_by(&Pod::default()), None);
    }
}
