"""Stands in for Kubernetes' snapshot controller and its resources, which no package has."""

import contextlib
import json
from collections.abc import Iterator
from dataclasses import dataclass

from frame.claims import Claim
from frame.commands import Json, apply, get, items, kubectl, until
from frame.namespaces import Namespace

GROUP = "snapshot.storage.k8s.io"
FINALIZER = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
IS_GONE = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted"
CONTENT = "volumesnapshotcontent"


def _definition(kind: str, plural: str, scope: str) -> Json:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "schema": schema,
        "subresources": {"status": {}},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": f"{plural}.{GROUP}",
            "annotations": {"api-approved.kubernetes.io": "unapproved, a test"},
        },
        "spec": {
            "group": GROUP,
            "names": {"kind": kind, "plural": plural},
            "scope": scope,
            "versions": [version],
        },
    }


@contextlib.contextmanager
def snapshot_resources() -> Iterator[None]:
    """Kubernetes knows VolumeSnapshots meanwhile."""
    definitions = [
        _definition("VolumeSnapshot", "volumesnapshots", "Namespaced"),
        _definition("VolumeSnapshotContent", "volumesnapshotcontents", "Cluster"),
        _definition("VolumeSnapshotClass", "volumesnapshotclasses", "Cluster"),
    ]
    names = [definition["metadata"]["name"] for definition in definitions]
    apply(*definitions)
    until("the resources are served", lambda: kubectl("get", ",".join(names), "--output=json"))
    try:
        yield
    finally:
        for content in items(CONTENT):
            _patch(content["metadata"]["name"], {"metadata": {"finalizers": None}})
        kubectl("delete", "customresourcedefinition", *names)


def _patch(content: str, changes: Json) -> None:
    kubectl("patch", CONTENT, content, "--type=merge", f"--patch={json.dumps(changes)}")


@dataclass(frozen=True)
class Snapshot:
    """A VolumeSnapshot that is bound to its content."""

    namespace: Namespace
    name: str
    content: str

    @staticmethod
    def take(claim: Claim, name: str, policy: str = "Delete") -> "Snapshot":
        """Doesn't wait for the copy."""
        source = {"persistentVolumeClaimName": claim.name}
        head = {"apiVersion": f"{GROUP}/v1", "kind": "VolumeSnapshot", "metadata": {"name": name}}
        claim.namespace.apply(head | {"spec": {"source": source}})
        driver = (get("persistentvolume", claim.volume) or {})["spec"]["csi"]["driver"]
        spec = {"driver": driver, "deletionPolicy": policy, "source": {"volumeHandle": claim.volume}}
        content = f"{claim.namespace.name}-{name}"
        apply(head | {"kind": "VolumeSnapshotContent", "metadata": {"name": content}, "spec": spec})
        return Snapshot(claim.namespace, name, content).bind()

    def bind(self) -> "Snapshot":
        """Makes the snapshot and the content name each other."""
        uid = (self.namespace.get("volumesnapshot", self.name) or {})["metadata"]["uid"]
        link = {"namespace": self.namespace.name, "name": self.name, "uid": uid}
        _patch(self.content, {"metadata": {"finalizers": [FINALIZER]}, "spec": {"volumeSnapshotRef": link}})
        status = json.dumps({"status": {"boundVolumeSnapshotContentName": self.content}})
        self.namespace.kubectl(
            "patch", "volumesnapshot", self.name, "--subresource=status", "--type=merge", "-p", status
        )
        return self

    def handle(self) -> str:
        """The name of the directory of a snapshot that was taken for this content."""
        return f"snapshot-{(get(CONTENT, self.content) or {})['metadata']['uid']}"

    def wait(self) -> Json:
        """Returns the status of the content, once it is ready."""

        def ready_status() -> Json:
            status = (get(CONTENT, self.content) or {}).get("status", {})
            return status.get("readyToUse") and status

        return until(f"{self.name} is ready", ready_status)

    def as_source(self) -> Json:
        """The `dataSource` of a restore."""
        return {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": self.name}

    def delete(self, wait: bool = True) -> None:
        """Deletes the snapshot and its content."""
        _patch(self.content, {"metadata": {"annotations": {IS_GONE: "yes"}}})
        self.namespace.kubectl(
            "delete", f"volumesnapshot/{self.name}", f"{CONTENT}/{self.content}", f"--wait={wait}"
        )
