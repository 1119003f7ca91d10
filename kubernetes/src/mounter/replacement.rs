//! The controller's part: replaces outdated mounters, each when its node has no volume.
//!
//! Only a mounter knows that without a race. So the controller marks the pod. A marked mounter ends when it has no
//! volume, and again at each start. The controller deletes a marked pod whose mounter doesn't run.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Resource, ResourceExt};

use crate::error::Result;
use crate::pods;
use crate::topic::{Context, Topic};

/// The name of the component, and of its container.
const MOUNTER: &str = "mounter";
/// The kubelet writes this annotation into the mounter's `--retire-file`.
const MARK: &str = "gfs/retire";
const REVISION_LABEL: &str = "controller-revision-hash";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Keep,
    Mark,
    Wait,
    Delete,
}

/// A mark stays after a rollback: the mounter may have seen it already.
fn next_step(pod: &Pod, newest: &str) -> Step {
    let is_marked = pod.annotations().contains_key(MARK);
    let is_newest = pod.labels().get(REVISION_LABEL).is_some_and(|revision| revision == newest);
    if pod.metadata.deletion_timestamp.is_some() || (is_newest && !is_marked) {
        Step::Keep
    } else if !is_marked {
        Step::Mark
    } else if pods::is_running(pod, MOUNTER) {
        Step::Wait
    } else {
        Step::Delete
    }
}

#[derive(Debug, Default)]
pub(crate) struct Mounters;

impl Topic for Mounters {
    const NAME: &str = "Mounters";
    const PERIOD: Duration = Duration::from_secs(5);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let mounters = pods::list(&context.client, &context.release, MOUNTER).await?;
        // A release without volumes gives the controller no right to ask for more.
        if mounters.is_empty() {
            return Ok(());
        }
        let Some(newest) = newest_revision(context).await? else { return Ok(()) };
        let api = context.api::<Pod>();
        for pod in mounters {
            let name = pod.name_any();
            match next_step(&pod, &newest) {
                Step::Keep => {}
                Step::Mark => pods::annotate(&api, &name, MARK, "true").await?,
                Step::Wait => {
                    let text = "this mounter is outdated, and is replaced when its node has no volume; to do that now, drain the node";
                    context.events.normal(&pod.object_ref(&()), "WaitsForVolumes", text).await;
                }
                Step::Delete => {
                    let unchanged =
                        Preconditions { uid: pod.uid(), resource_version: pod.resource_version() };
                    api.delete(&name, &DeleteParams::default().preconditions(unchanged)).await?;
                    tracing::info!(pod = name, "replacing an outdated mounter");
                }
            }
        }
        Ok(())
    }
}

/// `None` if the release has no mounters, or Kubernetes has not seen the last change of their DaemonSet yet.
async fn newest_revision(context: &Context) -> Result<Option<String>> {
    let Some(set) = context.api::<DaemonSet>().get_opt(&context.release.object(MOUNTER)).await? else {
        return Ok(None);
    };
    if set.status.as_ref().is_none_or(|status| status.observed_generation != set.metadata.generation) {
        return Ok(None);
    }
    let selector = ListParams::default().labels(&context.release.selector(MOUNTER));
    let revisions = context.api::<ControllerRevision>().list(&selector).await?.items;
    let is_own = |revision: &&ControllerRevision| {
        revision.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref())
    };
    let newest = revisions.iter().filter(is_own).max_by_key(|revision| revision.revision);
    Ok(newest.and_then(|revision| revision.labels().get(REVISION_LABEL).cloned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn step(revision: &str, annotation: &str, state: &str) -> Step {
        let container = json!({"name": MOUNTER, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": {state: {}}});
        let pod = json!({
            "metadata": {"labels": {REVISION_LABEL: revision}, "annotations": {annotation: "true"}},
            "status": {"containerStatuses": [container]},
        });
        next_step(&serde_json::from_value(pod).unwrap(), "new")
    }

    #[test]
    fn running_mounter_is_never_deleted() {
        assert_eq!(step("new", "other", "running"), Step::Keep);
        assert_eq!(step("old", "other", "running"), Step::Mark);
        assert_eq!(step("old", MARK, "running"), Step::Wait);
    }

    #[test]
    fn ended_mounter_is_deleted_only_with_the_mark() {
        assert_eq!(step("new", "other", "waiting"), Step::Keep);
        assert_eq!(step("old", "other", "waiting"), Step::Mark);
        assert_eq!([step("old", MARK, "waiting"), step("new", MARK, "waiting")], [Step::Delete; 2]);
    }
}
