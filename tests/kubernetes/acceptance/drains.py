"""Nodes are drained only when no file is endangered."""

import pytest

from frame import Namespace, Release, get, kubectl, nodes, stays, until
from frame.care import (
    VALUES,
    budget,
    check_stored,
    chunkservers,
    expect_event,
    status,
    store,
    two_replicas_left,
)


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    return shared_namespace.install(VALUES)


def until_budgets_are_open(release: Release) -> None:
    until("the budgets are open", lambda: budget(release, "master") == budget(release, "chunkserver") == 1)


def healthy_servers(release: Release) -> int:
    selector = "app.kubernetes.io/component in (master,chunkserver)"
    budgets = release.namespace.items("poddisruptionbudgets", selector)
    return sum(one["status"]["currentHealthy"] for one in budgets)


def test_racks_are_the_zones_of_the_nodes(shared: Release) -> None:
    servers = chunkservers(shared)
    for pod in shared.pods("chunkserver"):
        node = get("node", pod.node().name)
        assert node
        assert servers[pod.name]["rack"] == node["metadata"]["labels"]["topology.kubernetes.io/zone"]


def test_empty_cluster_lets_one_node_be_drained(shared: Release) -> None:
    assert status(shared)["chunks"] == 0
    first, second = shared.pods("chunkserver")[:2]
    node = first.node()
    node.drain()
    expect_event(shared, "Budget", "writes need 2 chunkservers")
    assert "disruption budget" in shared.namespace.evict(second.name).err
    node.uncordon()
    until_budgets_are_open(shared)


def test_drained_node_causes_no_copies_and_holds_up_the_next(shared: Release) -> None:
    store(shared, 8)
    until_budgets_are_open(shared)
    first, second = shared.pods("chunkserver")[:2]
    node = first.node()
    node.drain()
    expect_event(shared, "Budget", "`gfs fsck` names the affected files")
    assert chunkservers(shared)[first.name]["maintenance_ms"]
    assert "disruption budget" in shared.namespace.evict(second.name).err
    node.uncordon()
    until("the maintenance has ended", lambda: chunkservers(shared)[first.name]["maintenance_ms"] is None)
    until_budgets_are_open(shared)


def test_autoscalers_taint_counts_as_a_drain(shared: Release) -> None:
    until_budgets_are_open(shared)
    pod = shared.pods("chunkserver")[0]
    node, taint = pod.node().name, "karpenter.sh/disrupted:NoSchedule"
    kubectl("taint", "node", node, taint)
    try:
        assert shared.namespace.evict(pod.name).code == 0
        until("the maintenance has begun", lambda: chunkservers(shared)[pod.name]["maintenance_ms"])
    finally:
        kubectl("taint", "node", node, f"{taint}-")
    until("the maintenance has ended", lambda: chunkservers(shared)[pod.name]["maintenance_ms"] is None)
    until_budgets_are_open(shared)


def test_no_server_is_evicted_without_a_leader(shared: Release) -> None:
    last, *others = shared.pods("master")
    servers = [last, *shared.pods("chunkserver")]
    cordoned = [pod.node().name for pod in others]
    kubectl("cordon", *cordoned)
    try:
        # The last master undoes this, and the new pods wait for their nodes.
        shared.namespace.kubectl("scale", "statefulset/gfs-master", "--replicas=1")
        until("no server is ready", lambda: not any(pod.is_ready() for pod in servers))
        until("Kubernetes has counted them", lambda: healthy_servers(shared) == 0)
        for pod in servers[:2]:
            assert "disruption budget" in shared.namespace.evict(pod.name).err
    finally:
        kubectl("uncordon", *cordoned)
    until_budgets_are_open(shared)


def test_each_node_is_drained_without_a_failed_call(shared: Release) -> None:
    store(shared, 8)
    before = [pod.uid() for pod in shared.pods("master") + shared.pods("chunkserver")]
    with shared.load(), two_replicas_left(shared):
        # Only the budgets keep the next drain from coming too early.
        for node in nodes():
            node.drain()
            node.uncordon()
        shared.wait()
    after = [pod.uid() for pod in shared.pods("master") + shared.pods("chunkserver")]
    assert not set(before) & set(after)
    check_stored(shared)


def test_file_with_two_replicas_blocks_until_allowed(shared: Release) -> None:
    shared.client().sh("gfs put --replication 2 /etc/passwd /only-twice")
    expect_event(shared, "Budget", '"/only-twice"')
    until("the budget is closed", lambda: budget(shared, "chunkserver") == 0)
    stays("the budget is closed", lambda: budget(shared, "chunkserver") == 0, 10)
    shared.upgrade({"care": {"keepReplicas": 1}})
    until_budgets_are_open(shared)
