//! Evicts the pods whose containers keep a dead mount. Disruption budgets hold.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, VolumeMount};
use kube::api::{DeleteParams, EvictParams, Preconditions};
use kube::{Api, Client, ResourceExt};
use tokio::time::Instant;

use super::published::{PodName, Target};
use crate::error::Result;

/// The pause after an eviction has failed, mostly because a budget refuses it.
const PAUSE: Duration = Duration::from_secs(15);

pub(super) struct Evictions {
    client: Client,
    /// The targets whose pods are evicted or need no eviction.
    settled: BTreeSet<PathBuf>,
    not_before: Instant,
}

impl Evictions {
    pub(super) fn new(client: Client) -> Self {
        Self { client, settled: BTreeSet::new(), not_before: Instant::now() }
    }

    /// `rebound` are the targets whose first mount is dead.
    pub(super) async fn tick(&mut self, rebound: &[Target]) {
        self.settled.retain(|path| rebound.iter().any(|target| target.path == *path));
        if Instant::now() < self.not_before {
            return;
        }
        for target in rebound {
            let Some(pod) = target.pod.as_ref().filter(|_| !self.settled.contains(&target.path)) else {
                continue;
            };
            match self.evict_if_broken(pod, target).await {
                Ok(()) => drop(self.settled.insert(target.path.clone())),
                Err(error) => {
                    tracing::warn!(pod.namespace, pod.name, %error, "can't evict a pod with a dead mount yet");
                    self.not_before = Instant::now() + PAUSE;
                }
            }
        }
    }

    async fn evict_if_broken(&self, name: &PodName, target: &Target) -> Result<()> {
        let pods = Api::<Pod>::namespaced(self.client.clone(), &name.namespace);
        let claims = Api::<PersistentVolumeClaim>::namespaced(self.client.clone(), &name.namespace);
        let pod = pods.get_opt(&name.name).await?.filter(|pod| pod.uid().as_ref() == Some(&name.uid));
        // The kubelet names the directory above a target after the PersistentVolume.
        let volume = target.path.parent().and_then(|directory| directory.file_name()?.to_str());
        for claim in pod.iter().flat_map(claims_that_need_eviction) {
            let bound = claims.get_opt(&claim).await?.and_then(|claim| claim.spec?.volume_name);
            if bound.is_some() && bound.as_deref() == volume {
                let only_this = Preconditions { uid: Some(name.uid.clone()), resource_version: None };
                let delete_options = Some(DeleteParams::default().preconditions(only_this));
                pods.evict(&name.name, &EvictParams { delete_options, ..EvictParams::default() }).await?;
                tracing::warn!(
                    namespace = name.namespace,
                    pod = name.name,
                    claim,
                    "evicted a pod with a dead mount"
                );
                break;
            }
        }
        Ok(())
    }
}

/// The pod's claims for which a container or sidecar keeps the dead mount after a crash. Empty for a pod without a
/// controller: nothing would start it again after an eviction.
fn claims_that_need_eviction(pod: &Pod) -> Vec<String> {
    let is_replaced = pod.owner_references().iter().any(|owner| owner.controller == Some(true));
    let Some(spec) = pod.spec.as_ref().filter(|_| is_replaced) else { return Vec::new() };
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let mounts =
        spec.containers.iter().chain(sidecars).flat_map(|container| container.volume_mounts.iter().flatten());
    let broken: BTreeSet<&str> =
        mounts.filter(|mount| !recovers(mount)).map(|mount| mount.name.as_str()).collect();
    let volumes = spec.volumes.iter().flatten().filter(|volume| broken.contains(volume.name.as_str()));
    let claims = volumes.filter_map(|volume| match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.as_ref().map(|_| format!("{}-{}", pod.name_any(), volume.name)),
    });
    claims.collect()
}

fn recovers(mount: &VolumeMount) -> bool {
    let is_whole = [&mount.sub_path, &mount.sub_path_expr].into_iter().flatten().all(String::is_empty);
    is_whole && matches!(mount.mount_propagation.as_deref(), Some("HostToContainer" | "Bidirectional"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_pods_that_are_replaced_and_cannot_recover_go() {
        let mount = |name, propagation, below| json!({"name": name, "mountPath": "/", "mountPropagation": propagation, "subPath": below});
        let claim = |name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
        let mut pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p", "ownerReferences": [{"apiVersion": "", "kind": "", "name": "", "uid": "", "controller": true}]},
            "spec": {
                "initContainers": [{"name": "init", "volumeMounts": [mount("follows", "None", "")]}],
                "containers": [{"name": "c", "volumeMounts": [
                    mount("plain", "None", ""), mount("follows", "HostToContainer", ""),
                    mount("part", "HostToContainer", "a"), mount("own", "None", ""), mount("tmp", "None", ""),
                ]}],
                "volumes": [claim("plain"), claim("follows"), claim("part"), {"name": "own", "ephemeral": {}}, {"name": "tmp"}],
            },
        }))
        .unwrap();
        assert_eq!(claims_that_need_eviction(&pod), ["plain", "part", "p-own"]);
        pod.metadata.owner_references = None;
        assert!(claims_that_need_eviction(&pod).is_empty());
    }
}
