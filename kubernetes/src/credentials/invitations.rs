//! Writes an invitation into a Secret while a server waits to join, and removes it afterwards. It must not stay there:
//! anybody with a master's invitation can get all keys of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gfs_output::Invitation;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;
use tokio::time::Instant;

use crate::disk::Content;
use crate::error::Result;
use crate::release::Role;
use crate::topic::{Context, Topic};
use crate::{pods, secrets};

/// A server with data that is unready for longer may have missed a CA rotation.
const RESTART_TIME: SignedDuration = SignedDuration::from_secs(30);
/// An invitation lasts a day, but operators can end it unnoticed. More frequent ones would push theirs out of the
/// masters' list.
const RENEW_AFTER: Duration = Duration::from_secs(300);

/// What this leader has last written into the Secret of a role.
struct Written {
    at: Instant,
    /// The uids of the pods that needed an invitation. Without any, the Secret is empty.
    pods: BTreeSet<String>,
}

#[derive(Default)]
pub(crate) struct Invitations {
    written: BTreeMap<Role, Written>,
}

impl Topic for Invitations {
    const NAME: &'static str = "Invitations";
    const PERIOD: Duration = Duration::from_secs(2);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let masters = self.serve(context, Role::Master).await;
        self.serve(context, Role::Chunkserver).await.and(masters)
    }
}

impl Invitations {
    async fn serve(&mut self, context: &Context, role: Role) -> Result<()> {
        let Context { client, release, .. } = context;
        let mut waiting = pods::list(client, release, role.name()).await?;
        // The leader needs none, though its pod may not be ready yet.
        waiting.retain(|pod| pod.name_any() != context.pod && needs_invitation(pod, Timestamp::now()));
        let uids = waiting.iter().filter_map(ResourceExt::uid).collect();
        if !is_due(self.written.get(&role), &uids, Instant::now()) {
            return Ok(());
        }
        let invitation = match waiting.is_empty() {
            true => None,
            false => Some(context.gfs.one::<Invitation>(&["invite", role.name()]).await?.invitation),
        };
        let data: Vec<_> = invitation.iter().map(|text| ("invitation", text.as_str())).collect();
        let name = release.object(&format!("{}-invitation", role.name()));
        secrets::save(context, &name, role.name(), &data).await?;
        for pod in &waiting {
            tracing::info!(pod = pod.name_any(), "invited a server");
            pods::nudge(&context.api(), &pod.name_any()).await?;
        }
        self.written.insert(role, Written { at: Instant::now(), pods: uids });
        Ok(())
    }
}

fn needs_invitation(pod: &Pod, now: Timestamp) -> bool {
    if pods::is_ready(pod) || pod.metadata.deletion_timestamp.is_some() {
        return false;
    }
    let unready_since = pods::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    match Content::reported_by(pod) {
        None => false,
        Some(Content::Empty) => true,
        Some(Content::Used) => unready_since.is_some_and(|since| now.duration_since(since.0) >= RESTART_TIME),
    }
}

fn is_due(written: Option<&Written>, waiting: &BTreeSet<String>, now: Instant) -> bool {
    written.is_none_or(|written| {
        !waiting.is_subset(&written.pods)
            || (waiting.is_empty() && !written.pods.is_empty())
            || now >= written.at + RENEW_AFTER
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn plain_restart_gets_no_invitation() {
        let needs = |disk: &str, ready: &str, seconds| {
            let status = json!({
                "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": "1970-01-01T00:00:00Z"}],
                "initContainerStatuses": [{"name": "prepare", "state": {"terminated": {"exitCode": 0, "message": disk}}}],
            });
            let pod = serde_json::from_value(json!({"metadata": {}, "status": status})).unwrap();
            needs_invitation(&pod, Timestamp::from_second(seconds).unwrap())
        };
        assert!(needs("empty", "False", 1) && needs("used", "False", 30));
        assert!(!needs("used", "False", 29) && !needs("empty", "True", 99));
        assert!(!needs_invitation(&Pod::default(), Timestamp::now()));
    }

    #[test]
    fn secret_changes_for_a_new_pod_and_after_the_last() {
        let uids = |letters: &str| letters.chars().map(String::from).collect::<BTreeSet<_>>();
        let at = Instant::now();
        let due =
            |written, waiting, now| is_due(Some(&Written { at, pods: uids(written) }), &uids(waiting), now);
        assert!(!due("ab", "a", at) && !due("", "", at));
        assert!(due("ab", "c", at) && due("ab", "", at) && due("a", "a", at + RENEW_AFTER));
        assert!(is_due(None, &uids(""), at));
    }
}
