//! Questions about pods.

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;

use crate::error::{Error, Result};
use crate::release::Release;

pub(crate) async fn list(client: &Client, release: &Release, component: &str) -> Result<Vec<Pod>> {
    Ok(release.api(client).list(&ListParams::default().labels(&release.selector(component))).await?.items)
}

pub(crate) fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// A pod that is being deleted is not ready, whatever its probe says.
pub(crate) fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

pub(crate) fn is_running(pod: &Pod, container: &str) -> bool {
    let mut containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers
        .any(|one| one.name == container && one.state.as_ref().is_some_and(|state| state.running.is_some()))
}

/// Changes an annotation. That makes the pod's kubelet fetch its Secrets at once, instead of within a minute or two.
pub(crate) async fn nudge(pods: &Api<Pod>, name: &str) -> Result<()> {
    annotate(pods, name, "gfs/secrets-changed", &Timestamp::now().to_string()).await
}

/// Does nothing if the pod is gone.
pub(crate) async fn annotate(pods: &Api<Pod>, name: &str, key: &str, value: &str) -> Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {key: value}}}));
    match pods.patch(name, &PatchParams::default(), &patch).await.map_err(Error::from) {
        Err(error) if !error.is_missing() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
