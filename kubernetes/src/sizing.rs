//! Gives a new StatefulSet its first number of replicas, and raises a number of masters that is too small to lead.
//!
//! The chart sets none, or `helm upgrade` would stop servers that were not drained. So a new StatefulSet has one pod.
//! One master of several can't lead, so this needs no leader.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Client, ResourceExt};
use serde_json::json;

use crate::error::Result;
use crate::release::{Release, Role};
use crate::wanted::Wanted;

/// The annotation of a StatefulSet that has got its first number.
pub(crate) const SIZED: &str = "gfs/sized";

pub(crate) async fn size_new_stateful_sets(client: &Client, release: &Release) -> Result<()> {
    let sets = release.api::<StatefulSet>(client);
    for role in Role::ALL {
        let name = release.stateful_set(role);
        let set = sets.get(&name).await?;
        if set.annotations().contains_key(SIZED) {
            continue;
        }
        let wanted = Wanted::read(client, release).await?.count(role)?;
        let replicas = wanted.max(replicas_of(&set)).max(count_disks(client, release, role).await?);
        let patch = json!({
            "metadata": {"resourceVersion": set.resource_version(), "annotations": {SIZED: "true"}},
            "spec": {"replicas": replicas},
        });
        sets.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        tracing::info!(name, replicas, "sized a new StatefulSet");
    }
    Ok(())
}

/// Brings back masters that `kubectl scale` has stopped. If they were the majority, there is no leader to do it.
pub(crate) async fn raise_too_few_masters(client: &Client, release: &Release) -> Result<()> {
    let sets = release.api::<StatefulSet>(client);
    let name = release.stateful_set(Role::Master);
    let set = sets.get(&name).await?;
    let wanted = Wanted::read(client, release).await?.count(Role::Master)?;
    let replicas = wanted.min(count_disks(client, release, Role::Master).await?);
    if replicas_of(&set) < replicas {
        let patch =
            json!({"metadata": {"resourceVersion": set.resource_version()}, "spec": {"replicas": replicas}});
        sets.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        tracing::info!(name, replicas, "raised the number of masters, because none leads");
    }
    Ok(())
}

fn replicas_of(set: &StatefulSet) -> u32 {
    set.spec.as_ref().and_then(|spec| u32::try_from(spec.replicas?).ok()).unwrap_or(0)
}

async fn count_disks(client: &Client, release: &Release, role: Role) -> Result<u32> {
    let claims = release.api::<PersistentVolumeClaim>(client).list_metadata(&ListParams::default()).await?;
    let claims = claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none());
    Ok(servers_with_disks(release, role, claims.map(ResourceExt::name_any)))
}

/// An earlier installation may have had more servers than are wanted now. They must run until they are drained.
fn servers_with_disks(release: &Release, role: Role, claims: impl Iterator<Item = String>) -> u32 {
    let ordinals = claims.filter_map(|claim| release.ordinal(role, claim.strip_prefix("data-")?));
    ordinals.max().map_or(0, |last| last.saturating_add(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_old_disk_gets_its_server() {
        let release = Release { name: "gfs".to_owned(), namespace: "store".to_owned() };
        let claims =
            ["data-gfs-chunkserver-4", "data-gfs-chunkserver-0", "data-other-chunkserver-9", "photos"];
        let count = |role| servers_with_disks(&release, role, claims.into_iter().map(str::to_owned));
        assert_eq!((count(Role::Chunkserver), count(Role::Master)), (5, 0));
    }
}
