//! Reads what the decisions need from gfs and Kubernetes.
//!
//! Things are read in the reverse order of their making: an unfinished directory before its claim, and a token before its
//! PersistentVolume. So what is made meanwhile never looks like a leftover.

use futures::FutureExt;
use futures::future::select_all;
use tokio::time::{Instant, timeout_at};

use super::api::{Collection, ListVersion};
use super::layout::Name;
use super::objects::{Claim, Content, Volume};
use super::world::{Audit, Snapshots, World};
use super::{directories, tokens};
use crate::error::Result;
use crate::topic::Context;

/// Each costs a process. The tokens of 1,000 volumes are all tried within an hour.
const SAMPLE_TOKENS: usize = 8;

/// The sample begins after the volume that ended the last one.
pub(super) async fn audit(context: &Context, last_sampled: Option<&Name>) -> Result<Audit> {
    let unfinished = directories::list_unfinished(&context.gfs).await?;
    let users = tokens::list_users(context).await?;
    let last_sampled = last_sampled.filter(|last| users.last() > Some(last));
    let sample =
        users.iter().filter(|name| Some(*name) > last_sampled).take(SAMPLE_TOKENS).cloned().collect();
    Ok(Audit { unfinished, users, sample })
}

/// Watches only say when to list again: copies that they kept up to date would not be in the order above.
pub(super) async fn wait_for_change(context: &Context, versions: &[ListVersion], deadline: Instant) {
    let watches: Vec<_> =
        versions.iter().map(|version| version.wait_for_change(&context.client).boxed()).collect();
    if let Ok((Err(error), ..)) = timeout_at(deadline, select_all(watches)).await {
        tracing::debug!(%error, "listing after a failed watch");
    }
}

pub(super) async fn world(
    context: &Context,
    driver: String,
    audit: Option<Audit>,
) -> Result<(World, Vec<ListVersion>)> {
    let client = &context.client;
    let secrets = tokens::list_secrets(context).await?;
    let (claims, of_claims) =
        Collection::core(client, "persistentvolumeclaims").list_with_version::<Claim>(None).await?;
    let (volumes, of_volumes) = Collection::volumes(client).list_with_version::<Volume>(None).await?;
    let has_waiting = claims.iter().any(Claim::is_waiting);
    let classes = if has_waiting { Collection::classes(client).list(None).await? } else { Vec::new() };
    // Volumes don't depend on an add-on that is missing or broken.
    let snapshots = snapshots(context, &driver, has_waiting).await.inspect_err(|error| {
        if !error.is_missing() {
            tracing::warn!(%error, "can't list the snapshots");
        }
    });
    let (snapshots, of_contents) = snapshots.ok().unzip();
    let world = World {
        driver,
        namespace: context.release.namespace.clone(),
        audit,
        secrets,
        claims: claims.into_iter().map(|claim| (claim.metadata.uid.clone(), claim)).collect(),
        volumes: volumes.into_iter().map(|volume| (volume.metadata.name.clone(), volume)).collect(),
        classes,
        snapshots,
    };
    Ok((world, [of_claims, of_volumes].into_iter().chain(of_contents).collect()))
}

async fn snapshots(context: &Context, driver: &str, has_waiting: bool) -> Result<(Snapshots, ListVersion)> {
    let (mut contents, version) =
        Collection::contents(&context.client).list_with_version::<Content>(None).await?;
    contents.retain(|content| content.spec.driver == driver);
    let snapshots =
        if has_waiting { Collection::snapshots(&context.client).list(None).await? } else { Vec::new() };
    Ok((Snapshots { snapshots, contents }, version))
}
