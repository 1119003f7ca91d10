//! Takes the steps of a plan: calls of Kubernetes, and commands of `gfs`.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, EvictParams, Patch, PatchParams, Preconditions};
use serde_json::{Value, json};

use super::objects::{Group, IMAGES, MAINTENANCE, NODE, REMOVAL, Removal, UPGRADED};
use super::plan::{Facts, Step};
use super::stop_checks;
use crate::error::{Error, Result, within};
use crate::topic::Context;

/// The client would repeat an eviction that the budget refuses for minutes, while the facts behind it grow old.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Where the steps of one plan are taken.
pub(super) struct Site<'a> {
    pub(super) context: &'a Context,
    pub(super) facts: &'a Facts,
    pub(super) group: &'a Group,
    /// The reason of Events about what was done. With `Waits` it is that of the others.
    pub(super) subject: &'a str,
}

impl Site<'_> {
    pub(super) async fn take(&self, step: &Step) -> Result<()> {
        let Self { context, group, .. } = self;
        match step {
            Step::Wait(text) => context.events.normal(&group.reference, &self.waiting_reason(), text).await,
            Step::Tell(text) => context.events.normal(&group.reference, self.subject, text).await,

            Step::Resize { replicas } => {
                let metadata = json!({"resourceVersion": group.reference.resource_version});
                self.patch_set(json!({"metadata": metadata, "spec": {"replicas": replicas}})).await?;
            }
            Step::Evict { ordinal } => self.evict(*ordinal).await?,
            Step::DeletePod { ordinal } => {
                let uid = group.pods.get(ordinal).and_then(|pod| pod.uid.clone());
                context.api::<Pod>().delete(&group.pod_name(*ordinal), &only(uid)).await?;
            }
            Step::EnlargeClaim { ordinal } => {
                let requests = json!({"storage": group.wanted_size.to_string()});
                self.patch_claim(*ordinal, json!({"spec": {"resources": {"requests": requests}}})).await?;
            }
            Step::DeleteClaim { ordinal } => {
                let name = context.release.claim(group.role, *ordinal);
                let only_this = only(self.uid_of_claim(*ordinal));
                context.api::<PersistentVolumeClaim>().delete(&name, &only_this).await?;
            }
            Step::NoteNode { ordinal, node } => self.annotate_claim(*ordinal, NODE, Some(node)).await?,
            Step::NoteMaintenance { ordinal, is_ours } => {
                self.annotate_claim(*ordinal, MAINTENANCE, is_ours.then_some("true")).await?;
            }
            Step::NoteRemoval { ordinal, removal } => {
                self.annotate_claim(*ordinal, REMOVAL, removal.map(Removal::name)).await?;
            }
            Step::NoteImages(notes) => {
                self.patch_set(json!({"metadata": {"annotations": {IMAGES: json!(notes).to_string()}}}))
                    .await?;
            }
            Step::NoteUpgrade(note) => {
                self.patch_set(json!({"metadata": {"annotations": {UPGRADED: note}}})).await?
            }

            Step::CheckStop { server } => {
                let obstacle =
                    stop_checks::ask(&context.gfs, *server, self.facts.settings.keep_replicas).await?;
                obstacle.map_or(Ok(()), |obstacle| {
                    Err(Error::unusable("no pod may stop at the moment", obstacle))
                })?;
            }
            Step::BeginMaintenance { server, minutes } => {
                self.run(&format!("server maintenance s{server} {minutes}min")).await?;
            }
            Step::EndMaintenance { server } => {
                self.run(&format!("server maintenance s{server} --end")).await?
            }
            Step::Drain { server } => self.run(&format!("server drain s{server} --no-wait")).await?,
            Step::CancelDrain { server } => self.run(&format!("server drain s{server} --cancel")).await?,
            Step::RevokeAndForget { server } => {
                self.run(&format!("server revoke s{server}")).await?;
                self.run(&format!("server forget s{server}")).await?;
            }
            Step::RemoveMaster { master } => self.run(&format!("master remove m{master}")).await?,
            Step::HandOver { master } => self.run(&format!("master transfer-leader m{master}")).await?,
            Step::HoldVersion(is_held) => self.run(&format!("cluster set --hold-version {is_held}")).await?,
        }
        Ok(())
    }

    pub(super) fn waiting_reason(&self) -> String {
        format!("{}Waits", self.subject)
    }

    async fn run(&self, command: &str) -> Result<()> {
        self.context.gfs.run(&command.split(' ').collect::<Vec<_>>()).await?;
        tracing::info!(command, "ran gfs");
        Ok(())
    }

    async fn evict(&self, ordinal: u32) -> Result<()> {
        let name = self.group.pod_name(ordinal);
        let uid = self.group.pods.get(&ordinal).and_then(|pod| pod.uid.clone());
        let only_this = EvictParams { delete_options: Some(only(uid)), ..EvictParams::default() };
        let pods = self.context.api::<Pod>();
        within(EVICTION_TIMEOUT, &format!("the eviction of {name}"), pods.evict(&name, &only_this)).await??;
        tracing::info!(pod = name, "evicted an outdated pod");
        Ok(())
    }

    async fn patch_set(&self, patch: Value) -> Result<()> {
        self.context
            .api::<StatefulSet>()
            .patch(&self.group.name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }

    fn uid_of_claim(&self, ordinal: u32) -> Option<String> {
        self.group.claims.get(&ordinal).and_then(|claim| claim.uid.clone())
    }

    async fn annotate_claim(&self, ordinal: u32, key: &str, value: Option<&str>) -> Result<()> {
        self.patch_claim(ordinal, json!({"metadata": {"annotations": {key: value}}})).await
    }

    /// Fails if another claim has taken the name meanwhile.
    async fn patch_claim(&self, ordinal: u32, mut patch: Value) -> Result<()> {
        patch["metadata"]["uid"] = self.uid_of_claim(ordinal).into();
        let name = self.context.release.claim(self.group.role, ordinal);
        self.context
            .api::<PersistentVolumeClaim>()
            .patch(&name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
        Ok(())
    }
}

/// Spares a later object of the same name.
fn only(uid: Option<String>) -> DeleteParams {
    DeleteParams::default().preconditions(Preconditions { uid, resource_version: None })
}
