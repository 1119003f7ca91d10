//! Finds the nodes that are being drained. `kubectl drain` cordons a node, but autoscalers may only taint it.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};

use super::objects::Group;
use crate::error::Result;

/// Those of Karpenter, of Karpenter before 1.0, and of the Cluster Autoscaler.
const DRAIN_TAINTS: [&str; 3] =
    ["karpenter.sh/disrupted", "karpenter.sh/disruption", "ToBeDeletedByClusterAutoscaler"];
/// Each costs a call in each tick. Drains stop one chunkserver at a time, so more unready ones mean an outage.
const NODES_MAX: usize = 16;

/// A taint of a drain counts as a cordon.
pub(super) async fn list_cordoned(client: &Client, chunkservers: &Group) -> Result<BTreeSet<String>> {
    let nodes = Api::<Node>::all(client.clone());
    let listed = nodes.list_metadata(&ListParams::default().fields("spec.unschedulable=true")).await?;
    let mut cordoned: BTreeSet<String> = listed.iter().map(ResourceExt::name_any).collect();
    for name in nodes_of_unready_pods(chunkservers) {
        // The controller may only list nodes.
        let by_name = ListParams::default().fields(&format!("metadata.name={name}"));
        if !cordoned.contains(&name) && nodes.list(&by_name).await?.items.iter().any(has_drain_taint) {
            cordoned.insert(name);
        }
    }
    Ok(cordoned)
}

/// No selector finds taints, and all nodes are too much to read in each tick. So a node is read once its pod stops.
fn nodes_of_unready_pods(group: &Group) -> BTreeSet<String> {
    let unready = group.claims.range(..group.replicas).filter(|(ordinal, _)| !group.is_ready(**ordinal));
    unready
        .filter(|(_, claim)| !claim.has_maintenance)
        .filter_map(|(_, claim)| claim.node.clone())
        .take(NODES_MAX)
        .collect()
}

fn has_drain_taint(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| DRAIN_TAINTS.contains(&taint.key.as_str()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::care::plan::example::cluster;

    #[test]
    fn only_taints_of_drains_count() {
        let counts = |key: &str| {
            let node = json!({"metadata": {}, "spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}});
            has_drain_taint(&serde_json::from_value(node).unwrap())
        };
        assert!(counts("karpenter.sh/disrupted") && counts("ToBeDeletedByClusterAutoscaler"));
        assert!(!counts("node.kubernetes.io/unreachable") && !has_drain_taint(&Node::default()));
    }

    #[test]
    fn only_nodes_of_stopped_or_missing_pods_are_read() {
        let mut facts = cluster(3, 4);
        facts.stop_chunkserver(1, 2);
        facts.groups.chunkservers.pods.remove(&3);
        assert_eq!(Vec::from_iter(nodes_of_unready_pods(&facts.groups.chunkservers)), ["node1", "node3"]);
    }
}
