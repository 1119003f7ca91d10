//! Carries out a step, and tells its outcome in an Event.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::api::Patch;
use serde_json::json;

use super::api::Collection;
use super::layout::Name;
use super::manifests::{FINALIZER, SAVED, VolumeManifest, saved_snapshot};
use super::objects::{CONTENT_FINALIZER, Content, Link, Metadata};
use super::plan::{NewVolume, Notice, Obstacle, SnapshotError, Step, Work};
use super::{directories, tokens};
use crate::error::Result;
use crate::quantity;
use crate::topic::Context;

/// What is worth an Event after a step.
struct News {
    reason: &'static str,
    text: String,
}

fn news(reason: &'static str, text: String) -> Result<Option<News>> {
    Ok(Some(News { reason, text }))
}

pub(super) async fn tell(context: &Context, notice: &Notice) {
    match &notice.obstacle {
        Obstacle::Refused(text) => context.events.warning(&notice.about, "Refused", text).await,
        Obstacle::Waiting(text) => context.events.normal(&notice.about, "Waiting", text).await,
    }
}

/// The snapshot controller copies the error to the VolumeSnapshot, where backup tools look for it.
pub(super) async fn report_error(context: &Context, SnapshotError { content, message }: SnapshotError) {
    let status = json!({"readyToUse": false, "error": {"message": message, "time": Time(Timestamp::now())}});
    let patch = json!({"metadata": {"uid": content.uid}, "status": status});
    if let Err(error) = Collection::contents(&context.client).patch_status(&content.name, patch).await {
        tracing::debug!(content = content.name, %error, "can't report the error of a snapshot");
    }
}

/// Returns whether the step has failed, and should rest for a while.
pub(super) async fn attempt(context: &Context, work: &Work) -> bool {
    let (subject, events) = (work.step.subject(), &context.events);
    if let Some(about) = work.about.as_ref().filter(|_| work.step.is_copy()) {
        events.normal(about, "Copying", "the source is being copied; large trees are copied in turn").await;
    }
    match (Box::pin(carry_out(context, &work.step)).await, &work.about) {
        (Ok(None), _) => {}
        (Ok(Some(news)), Some(about)) => events.normal(about, news.reason, news.text).await,
        (Ok(Some(news)), None) => tracing::info!(subject, "{}", news.text),
        // The next tick decides anew.
        (Err(error), _) if error.is_conflict() || error.is_missing() => {
            tracing::debug!(subject, %error, "object changed during a step");
        }
        (Err(error), Some(about)) => {
            events.warning(about, work.step.failure(), error.to_string()).await;
            if let Some(content) = work.step.awaited_content() {
                report_error(context, SnapshotError { content, message: error.to_string() }).await;
            }
            return true;
        }
        (Err(error), None) => {
            tracing::warn!(subject, %error, "can't remove a leftover");
            return true;
        }
    }
    false
}

async fn carry_out(context: &Context, step: &Step) -> Result<Option<News>> {
    match step {
        Step::Provision(new) => provision(context, new).await,
        Step::GiveToken(name) => give_token(context, name).await,
        Step::CheckToken(name) if tokens::is_refused(context, name).await? => give_token(context, name).await,
        Step::CheckToken(_) => Ok(None),
        Step::Enlarge { name, claim, bytes } => enlarge(context, name, claim, *bytes).await,
        Step::SaveManifest(manifest) => save_manifest(context, manifest).await.map(|()| None),
        Step::Delete { name, volume } => delete(context, name, volume).await,
        Step::Retain(volume) => remove_finalizer(context, volume).await.map(|()| None),
        Step::RemoveToken(name) => {
            tokens::remove(context, name).await?;
            news("TokenRemoved", "removed the token of a volume that is gone".to_owned())
        }
        Step::RemoveUnfinished(name) => {
            directories::remove(&context.gfs, &name.unfinished()).await?;
            news("UnfinishedRemoved", "removed an unfinished directory that nothing waits for".to_owned())
        }
        Step::TakeSnapshot { name, source, content } => take_snapshot(context, name, source, content).await,
        Step::AdoptSnapshot { name, content } => report_ready(context, name, content).await,
        Step::EndSnapshot { remove, content } => end_snapshot(context, remove.as_ref(), content).await,
    }
}

/// The PersistentVolume comes after the data, so that a bound claim no longer needs its source. It comes before the
/// move and the token, so that something in Kubernetes owns them.
async fn provision(context: &Context, new: &NewVolume) -> Result<Option<News>> {
    let (gfs, manifest, name) = (&context.gfs, &new.manifest, &new.manifest.name);
    directories::begin(gfs, name, new.source.as_ref()).await?;
    directories::set(gfs, &name.unfinished(), &new.settings).await?;
    directories::save_manifest(gfs, &name.unfinished(), &manifest.to_saved_json()).await?;
    Collection::volumes(&context.client).create(&manifest.to_json()).await?;
    give_token(context, name).await?;
    news(
        "ProvisioningSucceeded",
        format!("made {} with {}", name.finished().data(), quantity::show(manifest.bytes)),
    )
}

async fn give_token(context: &Context, name: &Name) -> Result<Option<News>> {
    directories::finish(&context.gfs, name).await?;
    tokens::give(context, name).await?;
    news(
        "NewToken",
        format!("{name} has a new token: stop all pods that have mounted it before, then start them again"),
    )
}

/// The claim comes last: its size says that there is work.
async fn enlarge(context: &Context, name: &Name, claim: &Link, bytes: u64) -> Result<Option<News>> {
    directories::set(&context.gfs, &name.finished(), &[format!("max-bytes={bytes}")]).await?;
    let capacity = json!({"capacity": {"storage": quantity::show(bytes)}});
    Collection::volumes(&context.client)
        .patch(name.as_str(), Patch::Merge(json!({"spec": capacity})))
        .await?;
    let claims =
        Collection::core(&context.client, &format!("namespaces/{}/persistentvolumeclaims", claim.namespace));
    claims.patch_status(&claim.name, json!({"metadata": {"uid": claim.uid}, "status": capacity})).await?;
    news("VolumeResizeSuccessful", format!("the volume has {}", quantity::show(bytes)))
}

async fn save_manifest(context: &Context, manifest: &VolumeManifest) -> Result<()> {
    let name = &manifest.name;
    // A volume whose directory was removed by hand must still be able to go.
    if directories::is_finished(&context.gfs, name).await? {
        directories::save_manifest(&context.gfs, &name.finished(), &manifest.to_saved_json()).await?;
    }
    let patch = json!({"metadata": {"annotations": {SAVED: manifest.summary()}}});
    Collection::volumes(&context.client).patch(name.as_str(), Patch::Merge(patch)).await
}

async fn delete(context: &Context, name: &Name, volume: &Metadata) -> Result<Option<News>> {
    // This fails if an administrator has just rescued the volume. Its finalizer keeps it until the rest is done.
    Collection::volumes(&context.client).delete_unchanged(volume).await?;
    tokens::remove(context, name).await?;
    directories::remove(&context.gfs, &name.unfinished()).await?;
    directories::remove(&context.gfs, &name.finished()).await?;
    remove_finalizer(context, &volume.link()).await?;
    news("VolumeDeleted", format!("moved {} to the trash", name.finished().path()))
}

async fn remove_finalizer(context: &Context, volume: &Link) -> Result<()> {
    let patch = json!({"metadata": {"uid": volume.uid, "$deleteFromPrimitiveList/finalizers": [FINALIZER]}});
    Collection::volumes(&context.client).patch(&volume.name, Patch::Strategic(patch)).await
}

async fn take_snapshot(
    context: &Context,
    name: &Name,
    source: &Name,
    content: &Content,
) -> Result<Option<News>> {
    let gfs = &context.gfs;
    if !directories::is_finished(gfs, name).await? {
        directories::begin(gfs, name, Some(source)).await?;
        directories::save_manifest(gfs, &name.unfinished(), &saved_snapshot(name, content)).await?;
        directories::finish(gfs, name).await?;
    }
    report_ready(context, name, &content.metadata.link()).await
}

async fn report_ready(context: &Context, name: &Name, content: &Link) -> Result<Option<News>> {
    let facts = directories::describe_snapshot(&context.gfs, name).await?;
    let status = json!({
        "snapshotHandle": name.as_str(),
        "readyToUse": true,
        "error": null,
        "creationTime": facts.created_ms.saturating_mul(1_000_000),
        "restoreSize": facts.bytes,
    });
    let patch = json!({"metadata": {"uid": content.uid}, "status": status});
    Collection::contents(&context.client).patch_status(&content.name, patch).await?;
    news("SnapshotTaken", format!("the snapshot is {}", name.finished().data()))
}

async fn end_snapshot(context: &Context, remove: Option<&Name>, content: &Metadata) -> Result<Option<News>> {
    let contents = Collection::contents(&context.client);
    let with_finalizers = |finalizers: &[String]| {
        Patch::Merge(
            json!({"metadata": {"resourceVersion": content.resource_version, "finalizers": finalizers}}),
        )
    };
    let mut finalizers = content.finalizers.clone();
    if let Some(name) = remove {
        // This changes nothing, but fails if an administrator has just chosen `Retain`.
        contents.patch(&content.name, with_finalizers(&finalizers)).await?;
        directories::remove(&context.gfs, &name.finished()).await?;
    }
    finalizers.retain(|name| name != CONTENT_FINALIZER);
    contents.patch(&content.name, with_finalizers(&finalizers)).await?;
    Ok(remove.map(|name| News {
        reason: "SnapshotDeleted",
        text: format!("moved {} to the trash", name.finished().path()),
    }))
}
