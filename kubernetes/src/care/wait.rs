//! `gfs-kube wait` ends when the servers are as the chart wants them, and the nodes can mount volumes. Helm can't tell,
//! because the controller changes the servers after `helm upgrade` has ended.

use std::time::Duration;

use k8s_openapi::api::apps::v1::DaemonSet;
use kube::{Client, ResourceExt};
use tokio::time::{Instant, sleep};

use super::objects::{Group, Groups};
use super::plan::disks;
use crate::error::{Error, Result};
use crate::release::{self, Release};
use crate::wanted::Wanted;

const PERIOD: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    release: Release,
    /// Give up after this many seconds
    #[arg(long, default_value_t = 86_400)]
    seconds: u32,
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let client = release::connect().await?;
    let end = Instant::now() + Duration::from_secs(args.seconds.into());
    let mut told = String::new();
    loop {
        let awaited =
            Box::pin(look(&client, &args.release)).await.unwrap_or_else(|error| Some(error.to_string()));
        let Some(awaited) = awaited else {
            tracing::info!("all servers are up to date and ready");
            return Ok(());
        };
        if Instant::now() >= end {
            let problem = format!("gave up waiting after {} s (last status: {awaited})", args.seconds);
            return Err(Error::unusable(problem, "`kubectl events` shows what the controller waits for"));
        }
        if awaited != told {
            tracing::info!("waiting: {awaited}");
            told = awaited;
        }
        sleep(PERIOD).await;
    }
}

async fn look(client: &Client, release: &Release) -> Result<Option<String>> {
    let wanted = Wanted::read(client, release).await?;
    let groups = Groups::read(client, release, &wanted).await?;
    let mut awaited = groups.both().into_iter().find_map(describe_unfinished);
    if awaited.is_none() && !wanted.value::<String>("driver")?.is_empty() {
        let sets = release.api::<DaemonSet>(client);
        for component in ["driver", "mounter"] {
            let set = Box::pin(sets.get(&release.object(component))).await?;
            awaited = awaited.or_else(|| describe_unfinished_daemon_set(&set));
        }
    }
    Ok(awaited)
}

fn describe_unfinished_daemon_set(set: &DaemonSet) -> Option<String> {
    let name = set.name_any();
    let step = format!("see `kubectl describe daemonset {name}`");
    let Some(status) =
        set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation)
    else {
        return Some(format!("Kubernetes has not applied the change of {name} yet; {step}"));
    };
    let (ready, wanted) = (status.number_ready, status.desired_number_scheduled);
    if ready < wanted {
        return Some(format!("{ready} of {wanted} pods of {name} are ready; {step}"));
    }
    // An outdated mounter stays for as long as its node has volumes.
    let strategy = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.as_deref());
    let outdated = wanted - status.updated_number_scheduled.unwrap_or(0);
    (outdated > 0 && strategy != Some("OnDelete")).then(|| format!("{name} has {outdated} outdated pods"))
}

fn describe_unfinished(group: &Group) -> Option<String> {
    let Group { name, replicas, wanted, .. } = group;
    if group.revision.is_none() {
        return Some(format!("Kubernetes has not seen the change of {name} yet"));
    }
    if replicas != wanted {
        return Some(format!("{name} has {replicas} pods instead of {wanted}"));
    }
    if let Some(ordinal) = (0..*replicas).find(|ordinal| !group.is_ready(*ordinal)) {
        return Some(group.describe_unready(ordinal));
    }
    let obstacle = group.budget.as_ref().and_then(|budget| budget.obstacle.as_ref());
    let outdated = group.outdated().count();
    if outdated > 0 {
        let why = obstacle.map(|obstacle| format!(", and {obstacle}")).unwrap_or_default();
        return Some(format!("{name} has {outdated} outdated pods{why}"));
    }
    let leaving =
        group.claims.iter().filter(|(_, claim)| claim.removal.is_some()).map(|(ordinal, _)| ordinal);
    if let Some(ordinal) = leaving.chain(group.pods.range(replicas..).map(|(ordinal, _)| ordinal)).next() {
        return Some(format!("{} is being removed", group.pod_name(*ordinal)));
    }
    disks::small_claims(group).next().map(|(ordinal, _)| disks::describe_small_claim(group, ordinal))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::care::objects::Removal;
    use crate::care::plan::Facts;
    use crate::care::plan::example::cluster;
    use crate::release::Role::Master;

    #[test]
    fn each_unfinished_change_is_waited_for() {
        assert_eq!(describe_unfinished(&cluster(3, 3).groups.masters), None);
        let awaited = |change: fn(&mut Facts)| {
            let mut facts = cluster(3, 3);
            change(&mut facts);
            describe_unfinished(&facts.groups.masters).unwrap()
        };
        assert!(awaited(|facts| facts.groups.masters.revision = None).contains("has not seen"));
        assert!(awaited(|facts| facts.groups.masters.wanted = 5).contains("3 pods instead of 5"));
        assert!(awaited(|facts| facts.stop_master(1)).contains("master-1 is not ready"));
        assert!(awaited(|facts| facts.change_chart("b")).contains("3 outdated pods"));
        assert!(
            awaited(|facts| facts.claim(Master, 2).removal = Some(Removal::Unneeded))
                .contains("being removed")
        );
        assert!(
            awaited(|facts| facts.groups.masters.wanted_size = "1Ti".parse().unwrap())
                .contains("grown to 1Ti")
        );
    }

    #[test]
    fn nodes_need_a_new_driver_and_any_mounter() {
        let awaited = |strategy: &str, generation: u32, ready: u32, updated: u32| {
            let set = serde_json::json!({
                "metadata": {"name": "set", "generation": generation},
                "spec": {"selector": {}, "template": {}, "updateStrategy": {"type": strategy}},
                "status": {
                    "observedGeneration": 1, "desiredNumberScheduled": 3,
                    "numberReady": ready, "updatedNumberScheduled": updated,
                },
            });
            describe_unfinished_daemon_set(&serde_json::from_value(set).unwrap())
        };
        assert_eq!([awaited("RollingUpdate", 1, 3, 3), awaited("OnDelete", 1, 3, 0)], [None, None]);
        assert!(awaited("RollingUpdate", 2, 3, 3).unwrap().contains("has not applied"));
        assert!(awaited("RollingUpdate", 1, 3, 1).unwrap().contains("2 outdated pods"));
        assert!(awaited("OnDelete", 1, 0, 0).unwrap().contains("0 of 3 pods"));
    }
}
