//! The topic: observes Kubernetes and the cluster, sets the budgets, and follows the plans.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use tokio::time::Instant;

use super::nodes;
use super::objects::{Group, Groups, OBSTACLE};
use super::plan::budgets::{self, Verdict};
use super::plan::version::{self, Hold};
use super::plan::{Facts, Settings, Step, disks, images, maintenance, scaling, upgrades};
use super::status::Status;
use super::steps::Site;
use super::stop_checks::{RackChecks, StopChecks};
use crate::error::Result;
use crate::release::Role;
use crate::topic::{Context, Topic};
use crate::wanted::Wanted;

/// The pause of a plan after a step has failed. A drain that is refused has made the leader read all chunks.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// The leader is in this pod. If it takes longer for its status, the budgets close.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// What Helm has set. It changes one object after the other, so only what two ticks in a row have seen is acted on.
#[derive(PartialEq)]
struct Chart {
    revisions: [Option<String>; 2],
    settings: Settings,
}

#[derive(Default)]
pub(crate) struct Care {
    stop_checks: StopChecks,
    rack_checks: RackChecks,
    hold: Hold,
    chart: Option<Chart>,
    paused_until: BTreeMap<(&'static str, Role), Instant>,
}

impl Topic for Care {
    const NAME: &'static str = "Care";
    /// A chunkserver on a cordoned node must get its maintenance before its replicas count as lost, after 10 s.
    const PERIOD: Duration = Duration::from_secs(2);

    async fn tick(&mut self, context: &Context) -> Result<()> {
        let wanted = context.wanted().await?;
        let groups = Box::pin(Groups::read(&context.client, &context.release, &wanted)).await?;
        let facts = match Box::pin(observe(context, &wanted, groups.clone())).await {
            Ok(facts) => facts,
            Err(error) => {
                let unknown = Verdict::Closed("the controller can't see the state of the cluster".to_owned());
                for group in groups.both() {
                    set_budget(context, group, &unknown).await?;
                }
                return Err(error);
            }
        };
        Box::pin(self.look_after(context, &facts)).await
    }
}

impl Care {
    async fn look_after(&mut self, context: &Context, facts: &Facts) -> Result<()> {
        if let Some(obstacle) = images::obstacle(facts) {
            return self.keep_all_pods(context, facts, obstacle).await;
        }
        let masters = budgets::judge_masters(facts);
        set_budget(context, &facts.groups.masters, &masters).await?;
        self.follow(context, facts, "Maintenance", Role::Chunkserver, maintenance::plan(facts)).await;
        let mut chunkservers = budgets::judge_chunkservers(facts);
        if chunkservers.obstacle().is_none() {
            let obstacle = self.stop_checks.obstacle(&context.gfs, facts).await;
            chunkservers = obstacle
                .unwrap_or_else(|error| Some(error.to_string()))
                .map_or(chunkservers, Verdict::Closed);
        }
        set_budget(context, &facts.groups.chunkservers, &chunkservers).await?;

        self.hold.observe(facts);
        let chart = Chart {
            revisions: facts.groups.both().map(|group| group.revision.clone()),
            settings: facts.settings,
        };
        if self.chart.replace(chart) != self.chart {
            return Ok(());
        }
        // The notes must be there before an image's last pod ends, and before the version rises.
        if !self.follow(context, facts, "Images", Role::Master, images::plan(facts)).await {
            return Ok(());
        }
        let steps = version::plan(facts, &self.hold);
        let holds = steps.contains(&Step::HoldVersion(true));
        if self.follow(context, facts, "ClusterVersion", Role::Master, steps).await && holds {
            self.hold.note_held(facts);
        }
        self.follow(context, facts, "LostDisk", Role::Chunkserver, disks::plan_lost_disks(facts)).await;
        // The masters come last: their plans may end this leadership.
        for (role, verdict) in [(Role::Chunkserver, chunkservers), (Role::Master, masters)] {
            self.follow(context, facts, "DiskSize", role, disks::plan_sizes(facts, role)).await;
            self.follow(context, facts, "Scaling", role, scaling::plan(facts, role)).await;
            let mut steps = upgrades::plan(facts, role, &verdict);
            if role == Role::Chunkserver && !self.is_paused("Upgrade", role) {
                steps = self.rack_checks.widen(&context.gfs, facts, steps).await;
            }
            self.follow(context, facts, "Upgrade", role, steps).await;
        }
        Ok(())
    }

    /// Each new pod would get the chart's image, so nothing is replaced, scaled or drained.
    async fn keep_all_pods(&mut self, context: &Context, facts: &Facts, obstacle: String) -> Result<()> {
        for group in facts.groups.both() {
            set_budget(context, group, &Verdict::Closed(obstacle.clone())).await?;
        }
        context.events.warning(&facts.groups.masters.reference, "ImageTooOld", obstacle).await;
        self.follow(context, facts, "Maintenance", Role::Chunkserver, maintenance::plan(facts)).await;
        Ok(())
    }

    fn is_paused(&self, subject: &'static str, role: Role) -> bool {
        self.paused_until.get(&(subject, role)).is_some_and(|until| Instant::now() < *until)
    }

    /// Returns whether all steps were taken. A failure becomes an Event, and holds up no other plan.
    async fn follow(
        &mut self,
        context: &Context,
        facts: &Facts,
        subject: &'static str,
        role: Role,
        steps: Vec<Step>,
    ) -> bool {
        if self.is_paused(subject, role) {
            return false;
        }
        let site = Site { context, facts, group: facts.groups.of(role), subject };
        for step in &steps {
            let Err(error) = Box::pin(site.take(step)).await else { continue };
            if !error.is_conflict() && !error.is_missing() {
                context
                    .events
                    .warning(&site.group.reference, &site.waiting_reason(), error.to_string())
                    .await;
                self.paused_until.insert((subject, role), Instant::now() + RETRY_PAUSE);
            }
            return false;
        }
        true
    }
}

async fn observe(context: &Context, wanted: &Wanted, groups: Groups) -> Result<Facts> {
    let settings = Settings {
        keep_replicas: wanted.value("keepReplicas")?,
        maintenance_minutes: wanted.value("maintenanceMinutes")?,
        hold_version_hours: wanted.value("holdVersionHours")?,
    };
    let cordoned_nodes = Box::pin(nodes::list_cordoned(&context.client, &groups.chunkservers)).await?;
    Ok(Facts {
        groups,
        status: Status::read(&context.gfs.with_time_limit(STATUS_TIMEOUT), &context.release).await?,
        settings,
        cordoned_nodes,
        now: Timestamp::now().as_second(),
    })
}

async fn set_budget(context: &Context, group: &Group, verdict: &Verdict) -> Result<()> {
    let Some(budget) = &group.budget else { return Ok(()) };
    let (count, obstacle) = (verdict.max_unavailable(), verdict.obstacle());
    if (budget.max_unavailable, budget.obstacle.as_deref()) != (Some(count), obstacle) {
        let patch =
            json!({"metadata": {"annotations": {OBSTACLE: obstacle}}, "spec": {"maxUnavailable": count}});
        context
            .api::<PodDisruptionBudget>()
            .patch(&group.name, &PatchParams::default(), &Patch::Merge(patch))
            .await?;
    }
    let role = group.role.name();
    let text =
        obstacle.map_or_else(|| format!("one {role} may stop"), |why| format!("no {role} may stop: {why}"));
    context.events.normal(&group.reference, "Budget", text).await;
    Ok(())
}
