"""Pods use volumes that were made by hand, while drivers, mounters, mounts and masters fail."""

import contextlib
import os
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from frame import IMAGE, Json, Namespace, Node, Release, nodes, run, stays, until
from frame.volumes import (
    Answer,
    Message,
    Volume,
    call_driver,
    driver_of,
    in_background,
    pod_on,
    reads,
    wait_for_success,
    writing,
)

FOLLOWS = {"mountPropagation": "HostToContainer"}
DEAD = "Transport endpoint is not connected"
# The codes of gRPC.
OK, INVALID, NOT_FOUND, EXISTS, TOO_EARLY, INTERNAL = 0, 3, 5, 6, 9, 13


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    """With a class of its own, so that these tests can run beside those of claims."""
    return shared_namespace.install({"storageClass": {"name": shared_namespace.name}})


@pytest.fixture(autouse=True)
def without_pods_of_volumes(shared: Release) -> Iterator[None]:
    """After each test, no mount of the release may be left on a node."""
    yield
    names = [pod.name for pod in shared.namespace.pods() if pod.name.startswith("hand-")]
    if names:
        shared.namespace.kubectl("delete", "pods", *names, "--ignore-not-found", "--grace-period=1")
    until("no node has a mount", lambda: not mounts_of(shared))


def mounts_of(release: Release) -> list[str]:
    lines = [line for node in nodes() for line in node.mounts()]
    return [line for line in lines if " fuse.gfs " in line and f".{release.namespace.name}." in line]


def metrics(release: Release, node: str) -> str:
    return run(
        "curl", "--silent", "--fail", f"http://{pod_on(release, 'mounter', node).ip()}:9101/metrics"
    ).out


def kill_mount(volume: Volume, node: str) -> None:
    (process,) = volume.processes(node)
    os.kill(process, signal.SIGKILL)


def kill_driver(release: Release, node: str) -> None:
    """Returns when another driver answers. A new pod spares the kubelet's pause between restarts."""
    driver = pod_on(release, "driver", node)
    driver.kill()
    driver.delete()
    until("a driver answers", lambda: call_driver(release, node, "Identity/Probe", {}).code == OK)


@contextlib.contextmanager
def frozen(release: Release, component: str) -> Iterator[None]:
    """The servers of this kind answer nothing meanwhile."""
    pods = release.pods(component)
    servers = [
        process for pod in pods for process, line in pod.processes().items() if f"gfs {component}" in line
    ]
    assert servers
    for server in servers:
        os.kill(server, signal.SIGSTOP)
    try:
        yield
    finally:
        for server in servers:
            with contextlib.suppress(ProcessLookupError):
                os.kill(server, signal.SIGCONT)


def test_pods_on_two_nodes_share_files_and_locks(shared: Release) -> None:
    volume = Volume.create(shared)
    one, other = volume.start_pod("one", "node1"), volume.start_pod("other", "node2")
    one.sh("cp /usr/bin/bash /mnt/program; echo 0 >/mnt/count")
    other.sh("cmp /usr/bin/bash /mnt/program")
    assert other.sh("df --output=size -B1 /mnt | tail -1").strip() == str(1 << 30)

    in_background(one, "flock /mnt/lock sh -c 'touch /tmp/held; until [ -e /tmp/free ]; do sleep 0.1; done'")
    until("the lock is held", lambda: reads(one, "/tmp/held") == "")
    assert other.run("flock", "--nonblock", "/mnt/lock", "true", check=False).code == 1
    # A killed program stops waiting, because the mount sees the processes of pods.
    assert other.run("timeout", "2", "flock", "/mnt/lock", "true", check=False, seconds=60).code == 124
    one.sh("touch /tmp/free")
    wait_for_success(one)
    count = "for n in $(seq 30); do flock /mnt/lock sh -c 'echo $(($(cat /mnt/count) + 1)) >/mnt/count'; done"
    in_background(one, count)
    other.sh(count)
    wait_for_success(one)
    assert reads(other, "/mnt/count") == "60"

    page = metrics(shared, "node1")
    assert f'gfs_mount_up{{volume="{volume.name}"}} 1' in page
    assert f'gfs_mount_bytes_total{{volume="{volume.name}",request="write"}}' in page
    for pod in (one, other):
        pod.delete()
    until("nothing is left on the nodes", lambda: not volume.leftovers("node1") + volume.leftovers("node2"))
    shared.client().sh(f"gfs cat {volume.path}/program | cmp - /usr/bin/bash")


def test_read_only_holds_for_one_pod_or_for_all(shared: Release) -> None:
    volume = Volume.create(shared, "noexec")
    writer = volume.start_pod("writer", "node1")
    reader = volume.start_pod("reader", "node1", claim={"readOnly": True})
    writer.sh("echo one >/mnt/file")
    assert reads(reader, "/mnt/file") == "one"
    assert "Read-only file system" in reader.run("touch", "/mnt/new", check=False).err
    assert len(volume.processes("node1")) == 1
    flags = sorted(line.split()[5].removesuffix(",relatime") for line in volume.mounts("node1"))
    assert flags == ["ro,nosuid,nodev,noexec", "rw,nosuid,nodev,noexec", "rw,nosuid,nodev,noexec"]

    pod = Volume.create(shared, "ro").start_pod("any", "node2", spec={"securityContext": {"fsGroup": 7}})
    assert "Read-only file system" in pod.run("touch", "/mnt/new", check=False).err


def test_fs_group_gets_only_the_top_directory(shared: Release) -> None:
    volume = Volume.create(shared, mode="755")
    shared.gfs("mkdir", f"{volume.path}/old")
    pod = volume.start_pod("user", "node1", spec={"securityContext": {"runAsUser": 1234, "fsGroup": 4321}})
    pod.sh("touch /mnt/new")
    assert pod.sh("stat -c '%u:%g %a' /mnt /mnt/old /mnt/new").splitlines() == [
        "0:4321 2775",
        "0:0 755",
        "1234:4321 664",
    ]


def test_users_with_one_fs_group_share_their_files(shared: Release) -> None:
    volume = Volume.create(shared, mode="755")
    one, other = (
        volume.start_pod(str(user), "node1", spec={"securityContext": {"runAsUser": user, "fsGroup": 4321}})
        for user in (1000, 1001)
    )
    one.sh("mkdir /mnt/team; echo one >/mnt/team/file; umask 077; touch /mnt/private")
    other.sh("echo other >>/mnt/team/file; touch /mnt/team/new")
    assert reads(one, "/mnt/team/file") == "one\nother"
    assert "Permission denied" in reads(other, "/mnt/private")


def test_wrong_volume_says_why_and_leaves_nothing(shared: Release) -> None:
    outside = Volume.create(shared, source={"volumeAttributes": {"path": "/buckets"}})
    reasons = {
        outside: "can't mount /buckets",
        Volume.create(shared, source={"nodeStageSecretRef": None}): "nodeStageSecretRef",
        Volume.create(shared, "suid"): 'the mount option "suid"',
    }
    pods = [volume.start_pod("waits", "node1", wait=False) for volume in reasons]
    until(
        "all reasons are Events",
        lambda: all(why in "".join(shared.namespace.events("FailedMount")) for why in reasons.values()),
    )
    assert not any(pod.is_ready() for pod in pods)
    for pod in pods:
        pod.delete()
    until("nothing is left on the node", lambda: not any(volume.leftovers("node1") for volume in reasons))


class Calls:
    """The calls of a kubelet for one volume, at directories that no kubelet knows."""

    def __init__(self, volume: Volume, node: str) -> None:
        self.volume, self.node = volume, node
        self.staging = f"/var/lib/kubelet/plugins/{volume.name}/staging"
        self.target = f"/var/lib/kubelet/plugins/{volume.name}/target"
        self.token = volume.release.namespace.secret(volume.name)["token"]
        Node(node).path(self.staging).mkdir(parents=True)

    def _call(self, method: str, request: Message) -> Answer:
        return call_driver(
            self.volume.release, self.node, f"Node/Node{method}", {1: self.volume.name, **request}
        )

    def stage(self, *options: str, below: str = "") -> int:
        capability: Message = {2: {2: list(options)}, 3: {1: 5}}
        token: Message = {1: "token", 2: self.token}
        path: Message = {1: "path", 2: self.volume.path + below}
        return self._call("StageVolume", {3: self.staging, 4: capability, 5: token, 6: path}).code

    def publish(self, read_only: bool = False) -> int:
        return self._call(
            "PublishVolume", {3: self.staging, 4: self.target, 5: {2: {}, 3: {1: 5}}, 6: int(read_only)}
        ).code

    def measure(self) -> int:
        return self._call("GetVolumeStats", {2: self.target}).code

    def unpublish(self) -> int:
        return self._call("UnpublishVolume", {2: self.target}).code

    def unstage(self) -> int:
        return self._call("UnstageVolume", {2: self.staging}).code


def test_each_call_can_be_repeated_also_after_a_kill(shared: Release) -> None:
    volume = Volume.create(shared)
    calls = Calls(volume, "node3")
    assert (calls.publish(), calls.measure()) == (TOO_EARLY, NOT_FOUND)
    steps: list[Callable[[], int]] = [calls.stage, calls.publish, calls.unpublish, calls.unstage]
    for call, mounts in zip(steps, [1, 2, 1, 0], strict=True):
        assert (call(), call()) == (OK, OK)
        before = volume.processes("node3")
        kill_driver(shared, "node3")
        assert call() == OK
        assert (len(volume.mounts("node3")), volume.processes("node3")) == (mounts, before)
        if call == calls.publish:
            Node("node3").path(f"{calls.target}/file").write_text("kept")
            assert (calls.measure(), calls.publish(read_only=True), calls.unstage()) == (
                OK,
                EXISTS,
                TOO_EARLY,
            )
    assert not volume.leftovers("node3")
    assert not Node("node3").path(calls.target).exists()
    assert shared.gfs("cat", f"{volume.path}/file") == "kept"
    assert call_driver(shared, "node3", "Node/NodeUnstageVolume", {2: calls.staging}).code == INVALID


def test_staging_refuses_a_missing_path_and_other_access(shared: Release) -> None:
    volume = Volume.create(shared)
    calls = Calls(volume, "node3")
    assert calls.stage(below="/missing") == NOT_FOUND
    until("the failed mount is gone", lambda: not volume.leftovers("node3"))
    assert (calls.stage(), calls.publish(), calls.stage("ro")) == (OK, OK, EXISTS)
    assert (calls.unpublish(), calls.stage("ro")) == (OK, OK)
    assert [line.split()[5][:2] for line in volume.mounts("node3")] == ["ro"]
    assert calls.unstage() == OK


def test_unmounting_never_deletes_a_file(shared: Release) -> None:
    volume = Volume.create(shared)
    calls, node = Calls(volume, "node3"), Node("node3")
    node.path(calls.target).mkdir()
    node.path(f"{calls.target}/below").write_text("of the node")
    assert (calls.stage(), calls.publish()) == (OK, OK)
    with node.path(f"{calls.target}/open").open("w") as busy:
        busy.write("of the volume")
        busy.flush()
        assert calls.unpublish() == INTERNAL
        assert calls.unstage() == OK
        with contextlib.suppress(OSError):
            busy.close()
    assert node.path(f"{calls.target}/below").read_text() == "of the node"
    assert shared.gfs("cat", f"{volume.path}/open") == "of the volume"
    node.path(f"{calls.target}/below").unlink()
    assert calls.unpublish() == OK
    assert not volume.leftovers("node3")


def test_killed_mount_returns_to_the_pods_that_follow(shared: Release) -> None:
    volume = Volume.create(shared)
    follows = volume.start_pod("follows", "node1", mount=FOLLOWS)
    follows.sh("mkdir /mnt/part; echo whole | tee /mnt/file >/mnt/part/file")
    reader = volume.start_pod("reader", "node1", mount=FOLLOWS, claim={"readOnly": True}, wait=False)
    plain = volume.start_pod("plain", "node1", wait=False)
    part = volume.start_pod("part", "node1", mount={"subPath": "part"}, wait=False)
    for pod in (reader, plain, part):
        pod.wait()
    for _ in range(3):
        kill_mount(volume, "node1")
        until(
            "the pods read again",
            lambda: reads(follows, "/mnt/file") == reads(reader, "/mnt/file") == "whole",
        )
        # The volume's own, and two for each pod.
        until("the mounts don't pile up", lambda: len(volume.mounts("node1")) == 1 + 2 * 4)
    follows.sh("touch /mnt/new")
    assert "Read-only file system" in reader.run("touch", "/mnt/new", check=False).err
    assert f'gfs_mount_crashes_total{{volume="{volume.name}"}} 3' in metrics(shared, "node1")
    target = next(line.split()[4] for line in volume.mounts("node1") if plain.uid() in line)
    assert (
        "started again"
        in call_driver(shared, "node1", "Node/NodeGetVolumeStats", {1: volume.name, 2: target}).text
    )
    for pod in (plain, part):
        assert DEAD in reads(pod, "/mnt/file")
        pod.kill()
    until(
        "restarted containers read again",
        lambda: reads(plain, "/mnt/file") == reads(part, "/mnt/file") == "whole",
    )


def test_next_mounter_resumes_the_mounts_of_a_killed_one(shared: Release) -> None:
    volume = Volume.create(shared)
    pod = volume.start_pod("follows", "node2", mount=FOLLOWS)
    pod.sh("echo whole >/mnt/file")
    mounter, first = pod_on(shared, "mounter", "node2"), volume.processes("node2")
    mounter.kill()
    until("the mounter has restarted", lambda: mounter.restarts() > 0)
    until("the pod reads again", lambda: reads(pod, "/mnt/file") == "whole")
    assert len(volume.processes("node2")) == 1
    assert volume.processes("node2") != first
    mounter.delete()
    until("the pod reads from the next mounter", lambda: reads(pod, "/mnt/file") == "whole")


def test_silent_cluster_keeps_mounts_and_unsaved_changes(shared: Release) -> None:
    """Meanwhile a pod with a dead mount can end, too."""
    staying, leaving, dead = (
        Volume.create(shared),
        Volume.create(shared, "fast_close", "timeout=10s"),
        Volume.create(shared),
    )
    pod, writer, victim = (volume.start_pod("pod", "node1") for volume in (staying, leaving, dead))
    pod.sh("echo whole >/mnt/file")
    writer.sh("echo first >/mnt/file; sync /mnt/file")
    before = staying.processes("node1")
    in_background(writer, "exec 3>>/mnt/file; until [ -e /tmp/go ]; do sleep 0.1; done; echo last >&3")
    with frozen(shared, "chunkserver"):
        writer.sh("touch /tmp/go")
        wait_for_success(writer)
        writer.delete()
        until(
            "the changes are on the node",
            lambda: f'unsaved_files{{volume="{leaving.name}"}} 1' in metrics(shared, "node1"),
        )
        with frozen(shared, "master"):
            kill_mount(dead, "node1")
            victim.delete()
            until("the dead mount is gone", lambda: not dead.leftovers("node1"))
    until("the changes are stored", lambda: not leaving.leftovers("node1"))
    assert shared.gfs("cat", f"{leaving.path}/file") == "first\nlast\n"
    until("the pod reads again", lambda: reads(pod, "/mnt/file") == "whole")
    assert staying.processes("node1") == before


def test_pod_writes_on_while_the_driver_is_killed_and_upgraded(shared: Release) -> None:
    volume = Volume.create(shared)
    pod = volume.start_pod("writer", "node1")
    before, busy, idle = (
        volume.processes("node1"),
        pod_on(shared, "mounter", "node1"),
        pod_on(shared, "mounter", "node2"),
    )
    program = Node("node1").path(f"/var/lib/kubelet/plugins/{driver_of(shared)}/gfs")
    with writing(pod):
        driver = pod_on(shared, "driver", "node1")
        restarts = driver.restarts()
        driver.kill()
        until("the driver runs again", lambda: driver.restarts() > restarts and driver.is_ready())

        # The node's program stands in for that of an earlier release.
        (program.parent / "earlier").write_text("earlier")
        (program.parent / "earlier").rename(program)
        shared.upgrade({"volumes": {"mountMemory": "64MiB", "mounterRequests": {"cpu": "11m"}}}, wait=False)
        shared.namespace.kubectl("rollout", "status", f"daemonset/{shared.name}-driver", "--timeout=280s")
        until("the idle mounter is replaced", lambda: idle.object() is None)
        until("an Event says why the other waits", lambda: shared.namespace.events("WaitsForVolumes"))

        later = Volume.create(shared)
        later.start_pod("later", "node1").sh("touch /mnt/file")
        (process,) = later.processes("node1")
        assert Path(f"/proc/{process}/exe").stat().st_ino == program.stat().st_ino
        assert "memory=64MiB" in Path(f"/proc/{process}/cmdline").read_text()
        shared.namespace.pod(f"{later.name}-later").delete()
        stays("the busy mounter runs", lambda: busy.restarts() == 0 and busy.is_ready(), 20)
    assert volume.processes("node1") == before
    pod.delete()
    until("the mounter without volumes is replaced", lambda: busy.object() is None)
    assert reads(volume.start_pod("next", "node1"), "/mnt/last").isdigit()


def test_pods_keep_their_process_after_mount_replace(shared: Release) -> None:
    volume = Volume.create(shared)
    pod = volume.start_pod("writer", "node1")
    with writing(pod):
        before = set(volume.mounts("node1"))
        token = f"/run/gfs/mounted/{volume.name}/token"
        pod_on(shared, "mounter", "node1").sh(
            f"gfs mount --replace {volume.staging()} --token-file {token} >/dev/null 2>&1 &"
        )
        until("the volume has another process", lambda: set(volume.mounts("node1")) - before)
        stays("the pod keeps its mount", lambda: len(volume.mounts("node1")) == 2, 6)


def replica_set(volume: Volume, name: str, mount: Json) -> Json:
    parts, labels = volume.pod_parts(mount), {"app": name}
    command = ["bash", "-c", "trap exit TERM; sleep infinity & wait"]
    container = {"name": "main", "image": IMAGE, "command": command, "volumeMounts": [parts["mount"]]}
    spec = {"nodeName": "node3", "containers": [container], "volumes": [parts["volume"]]}
    return {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": f"{volume.name}-{name}"},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    }


def test_only_pods_that_cannot_recover_are_evicted(shared: Release) -> None:
    shared.upgrade({"volumes": {"evictBrokenPods": True}})
    shared.namespace.kubectl("rollout", "status", f"daemonset/{shared.name}-driver", "--timeout=280s")
    volume = Volume.create(shared)
    shared.namespace.apply(replica_set(volume, "plain", None), replica_set(volume, "follows", FOLLOWS))
    try:
        alone = volume.start_pod("alone", "node3")
        alone.sh("echo whole >/mnt/file")
        (plain,), (follows,) = shared.namespace.pods("app=plain"), shared.namespace.pods("app=follows")
        until("the pods read", lambda: reads(plain, "/mnt/file") == reads(follows, "/mnt/file") == "whole")
        kill_mount(volume, "node3")
        until("the pod is evicted", lambda: plain.object() is None)
        until(
            "its successor reads",
            lambda: [reads(pod, "/mnt/file") for pod in shared.namespace.pods("app=plain")] == ["whole"],
        )
        assert reads(follows, "/mnt/file") == "whole"
        assert alone.is_ready()
    finally:
        shared.namespace.kubectl("delete", "replicasets", f"{volume.name}-plain", f"{volume.name}-follows")
