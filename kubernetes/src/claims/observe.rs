//! Reads what the decisions need from gfs and Kubernetes.
//!
//! Things are read in the reverse order of their making: an unfinished directory before its claim, and a token before its
//! PersistentVolume. So what is made meanwhile never looks like a leftover.

use super::api::Collection;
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

pub(super) async fn world(context: &Context, driver: String, audit: Option<Audit>) -> Result<World> {
    let client = &context.client;
    let secrets = tokens::list_secrets(context).await?;
    let claims = Collection::core(client, "persistentvolumeclaims").list::<Claim>(None).await?;
    let volumes = Collection::volumes(client).list::<Volume>(None).await?;
    let has_waiting = claims.iter().any(Claim::is_waiting);
    let classes = if has_waiting { Collection::classes(client).list(None).await? } else { Vec::new() };
    // Volumes don't depend on an add-on that is missing or broken.
    let snapshots = snapshots(context, &driver, has_waiting).await.inspect_err(|error| {
        if !error.is_missing() {
            tracing::warn!(%error, "can't list the snapshots");
        }
    });
    Ok(World {
        driver,
        namespace: context.release.namespace.clone(),
        audit,
        secrets,
        claims: claims.into_iter().map(|claim| (claim.metadata.uid.clone(), claim)).collect(),
        volumes: volumes.into_iter().map(|volume| (volume.metadata.name.clone(), volume)).collect(),
        classes,
        snapshots: snapshots.ok(),
    })
}

async fn snapshots(context: &Context, driver: &str, has_waiting: bool) -> Result<Snapshots> {
    let mut contents = Collection::contents(&context.client).list::<Content>(None).await?;
    contents.retain(|content| content.spec.driver == driver);
    let snapshots =
        if has_waiting { Collection::snapshots(&context.client).list(None).await? } else { Vec::new() };
    Ok(Snapshots { snapshots, contents })
}
