"""A claim gets a directory that can be enlarged and cloned, and that no other claim reaches or deletes."""

import pytest

from frame import Namespace, Release, apply, get, kubectl, stays, until
from frame.claims import (
    DESCRIBE_TREE,
    GIB,
    MAKE_TREE,
    SMALL,
    WHOLE,
    Claim,
    add_class,
    clone_of,
    size_in_df,
    traces,
    wait_for_traces,
)
from frame.volumes import in_background

NOT_FOUND = 3
NOT_ALLOWED = 7


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    return shared_namespace.install(SMALL)


def test_pods_share_a_claim_and_see_it_grow(shared: Release, namespace: Namespace) -> None:
    claim = Claim.make(namespace, "shared", "10Mi")
    first = claim.start_pod("node1")
    second = namespace.start_pod("second", node="node2", claims={"/mnt": "shared"})
    assert first.sh("ls -A /mnt; echo hello >/mnt/file") == ""
    assert second.sh("cat /mnt/file") == "hello\n"
    in_background(first, "flock /mnt/file sh -c 'touch /tmp/held; while [ -e /tmp/held ]; do sleep .1; done'")
    until("the lock is held", lambda: first.sh("ls /tmp/held"))
    assert second.run("flock", "--nonblock", "/mnt/file", "true", check=False).code == 1
    first.sh("rm /tmp/held")
    second.sh("flock /mnt/file true")
    assert (claim.status()["capacity"]["storage"], size_in_df(first)) == ("1Gi", GIB)
    # Lengths count for the quota, so holes fill it without any traffic.
    assert "quota" in first.run("truncate", "--size=1500M", "/mnt/large", check=False).err

    claim.resize("2Gi")
    until("the claim has its new size", lambda: claim.status()["capacity"]["storage"] == "2Gi")
    until("df shows it", lambda: size_in_df(first) == size_in_df(second) == 2 * GIB)
    first.sh("truncate --size=1500M /mnt/large; rm /mnt/large")
    until("a deleted file frees its space", lambda: first.sh("truncate --size=1500M /mnt/next; echo done"))

    second.delete()
    claim.delete()
    wait_for_traces(shared, {claim.volume: set()})
    shared.gfs("undelete", f"/kubernetes/volumes/{claim.volume}", "--to", "/rescued")
    assert shared.gfs("cat", "/rescued/data/file") == "hello\n"


def test_claim_reaches_no_other_claim(shared: Release, namespace: Namespace) -> None:
    with_trash = add_class(shared, "trash", parameters={"trash": "1h"})
    own, other = (Claim.make(namespace, name, storageClassName=with_trash) for name in ("own", "other"))
    other.start_pod().sh("echo private | tee /mnt/file >/mnt/deleted; rm /mnt/deleted")
    deleted = shared.json("trash", "list", other.data)
    pod = own.start_pod()
    pod.sh(f"ln -s {other.data}/file /mnt/absolute; ln -s ../../{other.volume}/data/file /mnt/relative")
    for path in [
        "/mnt/absolute",
        "/mnt/relative",
        f"/mnt/../../{other.volume}/data/file",
        "/mnt/../manifest.json",
    ]:
        assert "No such file" in pod.run("cat", path, check=False).err

    pod.run("tee", "/tmp/token", input=shared.namespace.secret(own.volume)["token"])
    gfs = ["gfs", "--token-file=/tmp/token"]
    assert pod.run(*gfs, "ls", own.data).out.split() == ["absolute", "relative"]
    attempts = [
        f"cat {other.data}/file",
        f"cat {own.data}/absolute",
        f"cat {own.data}/relative",
        f"cat /kubernetes/volumes/{own.volume}/manifest.json",
        "ls /kubernetes/volumes",
        f"ln {other.data}/file {own.data}/link",
        f"mv {other.data}/file {own.data}/moved",
        f"snapshot {other.data} {own.data}/copy",
        f"snapshot {own.data}/absolute {own.data}/copy",
        f"undelete {other.data}/deleted --to {own.data}/back",
        f"undelete {own.data}/back --id e{deleted['id']}",
        f"trash empty {own.data} --id e{deleted['id']}",
        f"rm {other.data}/file",
        f"rm -r {own.data}",
        f"set {own.data} max-bytes=1TiB",
    ]
    for attempt in attempts:
        result = pod.run(*gfs, *attempt.split(), check=False)
        assert result.code in (NOT_FOUND, NOT_ALLOWED), (attempt, result)
        assert "private" not in result.out
    assert other.volume not in pod.run(*gfs, "trash", "list", check=False).out
    assert pod.sh("ls -A /mnt").split() == ["absolute", "relative"]
    assert shared.json("trash", "list", other.data) == deleted
    assert shared.gfs("cat", f"{other.data}/file") == "private\n"

    # A claim may name any volume, but doesn't get it. Neither does its clone.
    pretender = Claim.make(namespace, "pretender", volumeName=other.volume)
    Claim.make(namespace, "clone", dataSource=clone_of(pretender)).wait_for_event("has no volume yet")


def test_clone_equals_its_source_and_outlives_it(shared: Release, namespace: Namespace) -> None:
    source = Claim.make(namespace, "source", "2Gi")
    pod = source.start_pod()
    pod.sh(MAKE_TREE)
    tree = pod.sh(DESCRIBE_TREE)
    Claim.make(namespace, "small", dataSource=clone_of(source)).wait_for_event("at least 2Gi")
    kept, dropped = (
        Claim.make(namespace, name, "3Gi", dataSource=clone_of(source)) for name in ("kept", "dropped")
    )
    kept.wait()
    dropped.start_pod().sh("echo changed >/mnt/bash")
    dropped.delete()
    wait_for_traces(shared, {dropped.volume: set()})
    shared.gfs("trash", "empty", "/kubernetes")
    assert pod.sh(DESCRIBE_TREE) == tree

    source.delete()
    wait_for_traces(shared, {source.volume: set(), kept.volume: WHOLE})
    shared.gfs("trash", "empty", "/kubernetes")
    pod = kept.start_pod()
    assert (pod.sh(DESCRIBE_TREE), size_in_df(pod)) == (tree, 3 * GIB)


def test_claim_made_again_leaves_the_retained_one_alone(shared: Release, namespace: Namespace) -> None:
    old = Claim.make(namespace, "data", storageClassName=add_class(shared, "retain", reclaimPolicy="Retain"))
    old.start_pod().sh("echo old >/mnt/file")
    old.delete()
    new = Claim.make(namespace, "data")
    assert new.start_pod().sh("ls -A /mnt") == ""
    # The reclaim policy also holds if the volume is deleted before its claim.
    kubectl("delete", "persistentvolume", new.volume, "--wait=false")
    new.delete()
    wait_for_traces(shared, {new.volume: set(), old.volume: WHOLE})

    kubectl("patch", "persistentvolume", old.volume, '--patch={"spec": {"claimRef": null}}')
    heir = Claim.make(
        namespace, "heir", storageClassName=f"{shared.namespace.name}-retain", volumeName=old.volume
    )
    assert heir.start_pod().sh("cat /mnt/file") == "old\n"
    heir.delete()
    kubectl("delete", "persistentvolume", old.volume)
    wait_for_traces(shared, {old.volume: {"volumes"}})
    assert shared.gfs("cat", f"{old.data}/file") == "old\n"


def test_hand_made_volume_deletes_nothing_and_loses_nothing(shared: Release, namespace: Namespace) -> None:
    owner = Claim.make(namespace, "owner")
    owner.start_pod().sh("echo kept >/mnt/file")

    def make_by_hand(name: str) -> Claim:
        """An edited copy of the owner's volume, with its annotations and its policy Delete."""
        volume = get("persistentvolume", owner.volume) or {}
        full_name = f"{namespace.name}-{name}"
        volume["metadata"] = {"name": full_name} | {
            key: volume["metadata"][key] for key in ("annotations", "finalizers")
        }
        volume["spec"]["csi"]["volumeHandle"] = full_name
        volume["spec"]["claimRef"] = {"namespace": namespace.name, "name": name}
        apply(volume)
        return Claim.make(namespace, name, volumeName=full_name).wait()

    make_by_hand("first").delete()
    until("it is refused", lambda: f"{namespace.name}-first` removes only" in kubectl("get", "events"))
    kubectl("delete", "persistentvolume", f"{namespace.name}-first")
    assert shared.gfs("cat", f"{owner.data}/file") == "kept\n"

    second = make_by_hand("second")
    owner.delete()
    until(
        "the owner waits",
        lambda: f"{namespace.name}-second leads to the same files" in kubectl("get", "events"),
    )
    assert second.start_pod().sh("cat /mnt/file") == "kept\n"
    second.delete()
    kubectl("delete", "persistentvolume", f"{namespace.name}-second")
    wait_for_traces(shared, {owner.volume: set()})


def test_refusals_are_events_and_leave_nothing(shared: Release, namespace: Namespace) -> None:
    unknown = add_class(shared, "unknown", parameters={"replicas": "2"})
    invalid = add_class(shared, "invalid", parameters={"trash": "long"})
    snapshot = {"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "none"}
    claims = {
        "no block devices": Claim.make(namespace, "block", volumeMode="Block"),
        'unknown parameter "replicas"': Claim.make(namespace, "unknown", storageClassName=unknown),
        "is not a time": Claim.make(namespace, "invalid", storageClassName=invalid),
        "does not exist": Claim.make(
            namespace, "clone", dataSource={"kind": "PersistentVolumeClaim", "name": "none"}
        ),
        "install the VolumeSnapshot resources": Claim.make(namespace, "restore", dataSource=snapshot),
    }
    for words, claim in claims.items():
        claim.wait_for_event(words)
    typed = add_class(shared, "typed", parameters={"csi.storage.k8s.io/fstype": "ext4"})
    Claim.make(namespace, "good", storageClassName=typed).wait()
    namespace.kubectl("delete", "persistentvolumeclaims", "--all")
    wait_for_traces(shared, {claim.volume: set() for claim in claims.values()})


def test_volumes_are_found_again_after_their_objects_are_lost(shared: Release, namespace: Namespace) -> None:
    retain = add_class(shared, "lost", reclaimPolicy="Retain", allowVolumeExpansion=True)
    earlier = Claim.make(namespace, "data", storageClassName=retain).wait()
    earlier.delete()
    claim = Claim.make(namespace, "data", storageClassName=retain)
    claim.start_pod().sh("echo found >/mnt/file")
    claim.resize("2Gi")
    saved = [f"/kubernetes/volumes/{one.volume}/manifest.json" for one in (earlier, claim)]
    until(
        "the manifests are saved",
        lambda: all(words in shared.gfs("cat", *saved) for words in ("released", "2Gi")),
    )
    manifests = shared.gfs("cat", *saved)
    claim.delete()
    kubectl("delete", "persistentvolume", earlier.volume, claim.volume)
    wait_for_traces(shared, {earlier.volume: {"volumes"}, claim.volume: {"volumes"}})

    kubectl("create", "--filename=-", input=manifests)
    pod = Claim.make(namespace, "data", "2Gi", storageClassName=retain).start_pod()
    assert (pod.sh("cat /mnt/file"), size_in_df(pod)) == ("found\n", 2 * GIB)
    assert (get("persistentvolume", earlier.volume) or {})["status"]["phase"] == "Released"


def test_tokens_are_renewed_and_replaced(shared: Release, namespace: Namespace) -> None:
    running, idle, lost = (Claim.make(namespace, name) for name in ("running", "idle", "lost"))
    pod = running.start_pod("node1")
    wait_for_traces(shared, {idle.volume: WHOLE, lost.volume: WHOLE})
    shared.gfs("access", "renew-ca")
    until("no token lacks the new CA", lambda: not shared.json("access", "status")["outdated_users"])
    until(
        "all servers have the new CA",
        lambda: not any(server["problem"] for server in shared.json("access", "status")["servers"]),
    )
    shared.gfs("access", "renew-ca", "--finish")
    pod.sh("echo written >/mnt/file")
    idle.start_pod("node2").sh("echo written >/mnt/file")

    def end_token(*words: str) -> None:
        before = shared.namespace.secret(lost.volume)
        until("the client has the new CA", lambda: shared.gfs("whoami"))
        shared.gfs("user", *words, lost.volume)
        until("the Secret has a new token", lambda: shared.namespace.secret(lost.volume) != before)

    end_token("remove")
    end_token("add", "--replace")
    lost.start_pod().sh("echo written >/mnt/file")
    pod.sh("echo again >/mnt/file")


def test_next_pod_brings_a_new_token_to_the_mount(shared: Release, namespace: Namespace) -> None:
    claim = Claim.make(namespace, "data")
    first = claim.start_pod("node1")
    shared.namespace.kubectl("delete", "secret", claim.volume)
    secret = until("the Secret is back", lambda: shared.namespace.get("secret", claim.volume))
    assert "Prune=false" in secret["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
    until("the old token is refused", lambda: first.run("mktemp", "--tmpdir=/mnt", check=False).code)
    second = namespace.start_pod("second", node="node1", claims={"/mnt": claim.name})
    until("the first pod writes again", lambda: first.sh("echo written | tee /mnt/file"))
    assert second.sh("cat /mnt/file") == "written\n"


def test_missing_directory_is_not_replaced_by_an_empty_one(shared: Release, namespace: Namespace) -> None:
    claim = Claim.make(namespace, "data")
    home = f"/kubernetes/volumes/{claim.volume}"
    wait_for_traces(shared, {claim.volume: WHOLE})
    shared.gfs("rm", "-r", home)
    shared.namespace.kubectl("delete", "secret", claim.volume)
    claim.wait_for_event(f"gfs undelete {home}")
    stays("the directory is missing", lambda: "volumes" not in traces(shared)[claim.volume], 5)
    shared.gfs("undelete", home)
    wait_for_traces(shared, {claim.volume: WHOLE})


def test_class_changes_only_after_it_is_deleted(shared: Release) -> None:
    values = {"storageClass": {"parameters": {"max-entries": 1_000_000}}}
    with pytest.raises(AssertionError, match="kubectl delete storageclass gfs"):
        shared.upgrade(values)
    kubectl("delete", "storageclass", "gfs")
    shared.upgrade(values)
    shared.upgrade()
    assert (get("storageclass", "gfs") or {})["parameters"] == {"max-entries": "1000000"}


def test_two_releases_serve_only_their_own_claims(
    shared: Release, namespace: Namespace, other_namespace: Namespace
) -> None:
    second = other_namespace.install(SMALL | {"storageClass": {"name": "second"}})
    here, there = Claim.make(namespace, "here"), Claim.make(namespace, "there", storageClassName="second")
    pod = namespace.start_pod("both", claims={"/here": "here", "/there": "there"})
    pod.sh("echo here >/here/file; echo there >/there/file")
    pod.delete()
    wait_for_traces(shared, {here.volume: WHOLE, there.volume: {"persistentvolume"}})
    wait_for_traces(second, {there.volume: WHOLE, here.volume: {"persistentvolume"}})
    Claim.make(namespace, "across", dataSource=clone_of(there)).wait_for_event("of this gfs")
    there.delete()
    wait_for_traces(second, {there.volume: set()})
    assert shared.gfs("cat", f"{here.data}/file") == "here\n"
