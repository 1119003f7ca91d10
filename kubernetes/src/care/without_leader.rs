//! What each master's controller does while that master knows of no leader, so that no topic runs.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::objects::OBSTACLE;
use crate::error::Result;
use crate::release::Role;
use crate::sizing;
use crate::topic::Context;

pub(crate) async fn protect_masters(context: &Context) -> Result<()> {
    close_budget(context).await?;
    sizing::raise_too_few_masters(&context.client, &context.release).await
}

/// Kubernetes counts the pods of a dead node as ready for a while, and would evict the last master meanwhile.
async fn close_budget(context: &Context) -> Result<()> {
    let budgets = context.api::<PodDisruptionBudget>();
    let name = context.release.stateful_set(Role::Master);
    let allowed = budgets.get_opt(&name).await?.and_then(|budget| budget.spec?.max_unavailable);
    if allowed.is_some_and(|allowed| allowed != IntOrString::Int(0)) {
        let patch = json!({"metadata": {"annotations": {OBSTACLE: "no master leads"}}, "spec": {"maxUnavailable": 0}});
        budgets.patch(&name, &PatchParams::default(), &Patch::Merge(patch)).await?;
    }
    Ok(())
}
