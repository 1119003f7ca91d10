"""Wherever the controller is killed, each claim gets one directory and one token, and a deleted one none.

A kubelet waits ever longer before it restarts a container. So the tests stop the controller of the only
master, and run others in its container. Their `gfs` is a script that kills its caller at a chosen command.
"""

import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from frame import Namespace, Pod, Release, until
from frame.claims import GIB, SMALL, WHOLE, Claim, clone_of, wait_for_traces
from frame.snapshots import Snapshot, snapshot_resources

KILLING_GFS = """#!/bin/bash
[[ "before ${*:4}" =~ $POINT ]] && { kill -KILL $PPID; exit 1; }
/usr/bin/gfs "$@"
code=$?
[[ "after ${*:4}" =~ $POINT ]] && kill -KILL $PPID
exit $code
"""
KILLED = 128 + signal.SIGKILL
# Patterns, with the name of the volume or snapshot for {}. Those with "before" follow a call of Kubernetes.
MAKING = [
    "after mkdir .*{}",
    "after chmod .*{}",
    "after set .*{}",
    "after put .*{}",
    "before stat .*{}",
    "after mv .*{}",
    "after user add {}",
]
DELETING = [
    "before user remove {}",
    "after user remove {}",
    "before rm .*unfinished/{}",
    "after rm .*volumes/{}",
]
SNAPSHOTTING = ["after mkdir .*{}", "after snapshot .*{}", "after put .*{}", "after mv .*{}"]


@dataclass(frozen=True)
class Controller:
    """The one that the kubelet has started."""

    pod: Pod

    def send(self, number: signal.Signals) -> None:
        found = [
            pid for pid, words in self.pod.processes("controller").items() if "gfs-kube controller" in words
        ]
        os.kill(min(found), number)

    def run_another_until(self, point: str, name: str) -> None:
        variables = ["PATH=/tmp/killing:/usr/bin", f"POINT=^{point.format(name)}"]
        command = ["env", *variables, "timeout", "--foreground", "200", "gfs-kube", "controller"]
        result = self.pod.run(*command, container="controller", check=False)
        assert result.code == KILLED, (point, result)


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Iterator[Release]:
    with snapshot_resources():
        yield shared_namespace.install(SMALL)


@pytest.fixture
def controller(shared: Release) -> Iterator[Controller]:
    shared.gfs("whoami")
    controller = Controller(shared.leader())
    script = "mkdir -p /tmp/killing; cat >/tmp/killing/gfs; chmod +x /tmp/killing/gfs"
    controller.pod.run("sh", "-ec", script, container="controller", input=KILLING_GFS)
    yield controller
    controller.send(signal.SIGCONT)


def test_each_claim_gets_one_directory_and_token(
    shared: Release, namespace: Namespace, controller: Controller
) -> None:
    controller.send(signal.SIGSTOP)
    claims = []
    for number, point in enumerate(MAKING):
        claims.append(Claim.make(namespace, f"claim-{number}"))
        controller.run_another_until(point, claims[-1].volume)
    controller.send(signal.SIGCONT)
    wait_for_traces(shared, {claim.volume: WHOLE for claim in claims})
    pod = namespace.start_pod("all", claims={f"/mnt/{claim.name}": claim.name for claim in claims})
    sizes = pod.sh("for volume in /mnt/*; do echo $volume >$volume/file; done; df -B1 --output=size /mnt/*")
    assert sizes.split()[1:] == [str(GIB)] * len(claims)
    pod.delete()

    controller.send(signal.SIGSTOP)
    source = claims.pop()
    source.resize("2Gi")
    controller.run_another_until("after set .*{}", source.volume)
    clone = Claim.make(namespace, "clone", "3Gi", dataSource=clone_of(source))
    controller.run_another_until("after snapshot .*{}", clone.volume)
    deleted, kept = claims[: len(DELETING)], [*claims[len(DELETING) :], source, clone]
    for claim, point in zip(deleted, DELETING, strict=True):
        claim.delete()
        controller.run_another_until(point, claim.volume)
    controller.send(signal.SIGCONT)
    wait_for_traces(
        shared, {claim.volume: set() for claim in deleted} | {claim.volume: WHOLE for claim in kept}
    )
    until("the claim is larger", lambda: source.status()["capacity"]["storage"] == "2Gi")
    assert [shared.json("set", claim.data)["max_bytes"] for claim in (source, clone)] == [2 * GIB, 3 * GIB]
    assert shared.gfs("cat", f"{clone.data}/file") == f"/mnt/{source.name}\n"


def test_claim_deleted_half_way_leaves_nothing(
    shared: Release, namespace: Namespace, controller: Controller
) -> None:
    controller.send(signal.SIGSTOP)
    claims = []
    for point in MAKING:
        claims.append(Claim.make(namespace, "again"))
        controller.run_another_until(point, claims[-1].volume)
        claims[-1].delete()
    source = Claim.make(namespace, "source")
    claims.append(Claim.make(namespace, "again", dataSource=clone_of(source)))
    controller.run_another_until("after snapshot .*{}", claims[-1].volume)
    claims[-1].delete()
    last = Claim.make(namespace, "again")
    controller.send(signal.SIGCONT)
    wait_for_traces(
        shared, {claim.volume: set() for claim in claims} | {source.volume: WHOLE, last.volume: WHOLE}
    )


def test_each_snapshot_gets_one_directory(
    shared: Release, namespace: Namespace, controller: Controller
) -> None:
    source = Claim.make(namespace, "source")
    wait_for_traces(shared, {source.volume: WHOLE})
    controller.send(signal.SIGSTOP)
    kept, wanted = [], dict[str, set[str]]()
    for number, point in enumerate(2 * SNAPSHOTTING):
        snapshot = Snapshot.take(source, f"snapshot-{number}")
        handle = snapshot.handle()
        controller.run_another_until(point, handle)
        if number < len(SNAPSHOTTING):
            kept.append(snapshot)
            wanted[handle] = {"snapshots"}
        else:
            snapshot.delete(wait=False)
            wanted[handle] = set()
    controller.send(signal.SIGCONT)
    wait_for_traces(shared, wanted)
    assert [snapshot.wait()["restoreSize"] for snapshot in kept] == [GIB] * len(kept)
