"""Claims of a release's storage class, and what gfs holds for them."""

import json
from dataclasses import dataclass

from frame.commands import Json, apply, get, merged, until
from frame.namespaces import Namespace
from frame.pods import Pod
from frame.releases import Release

GIB = 1 << 30
# The values of the smallest release that has volumes.
SMALL = {
    "master": {"count": 1},
    "chunkserver": {"count": 1},
    "cluster": {"replication": 1},
    "gateway": {"count": 0},
    "volumes": {"enabled": True},
}
# More entries than one command of the masters copies.
MAKE_TREE = """cd /mnt; cp /usr/bin/bash .; ln -s bash link; mkdir -m 750 many
    cd many; seq 600 | xargs touch; sync /mnt"""
# Lists all below /mnt with kind, mode, owner and target, and the checksums of the files.
DESCRIBE_TREE = """cd /mnt; find . -printf '%p %y %m %U:%G %l\\n' | sort
    find . -type f -print0 | sort -z | xargs -0r sha256sum"""


@dataclass(frozen=True)
class Claim:
    """A claim that was made. It is not the same as a later one with its name."""

    namespace: Namespace
    name: str
    uid: str

    @staticmethod
    def make(namespace: Namespace, name: str, size: str = "1Gi", **spec: Json) -> "Claim":
        """Doesn't wait for a volume."""
        usual = {"storageClassName": "gfs", "accessModes": ["ReadWriteMany"]}
        whole = merged(usual | {"resources": {"requests": {"storage": size}}}, spec)
        claim = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": name},
            "spec": whole,
        }
        words = ["create", "--validate=false", "--filename=-", "--output=jsonpath={.metadata.uid}"]
        return Claim(namespace, name, namespace.kubectl(*words, input=json.dumps(claim)))

    @property
    def volume(self) -> str:
        """The name of its PersistentVolume, user and Secret."""
        return f"pvc-{self.uid}"

    @property
    def data(self) -> str:
        """The directory that its pods see."""
        return f"/kubernetes/volumes/{self.volume}/data"

    def status(self) -> Json:
        """Empty if the claim is gone."""
        return (self.namespace.get("persistentvolumeclaim", self.name) or {}).get("status", {})

    def wait(self) -> "Claim":
        """Waits until the claim is bound."""
        until(f"{self.name} is bound", lambda: self.status().get("phase") == "Bound")
        return self

    def start_pod(self, node: str | None = None) -> Pod:
        """A pod of the same name, with the volume at /mnt."""
        return self.namespace.start_pod(self.name, node=node, claims={"/mnt": self.name})

    def resize(self, size: str) -> None:
        """Doesn't wait."""
        patch = json.dumps({"spec": {"resources": {"requests": {"storage": size}}}})
        self.namespace.kubectl("patch", "persistentvolumeclaim", self.name, f"--patch={patch}")

    def delete(self) -> None:
        """Deletes the claim, and the pod of the same name."""
        self.namespace.kubectl(
            "delete", f"pod/{self.name}", f"persistentvolumeclaim/{self.name}", "--ignore-not-found"
        )

    def wait_for_event(self, words: str) -> None:
        """Waits for an Event of this claim that contains the words."""
        flags = [f"--field-selector=involvedObject.uid={self.uid}", "--output=jsonpath={.items[*].message}"]
        until(f"an Event says {words!r}", lambda: words in self.namespace.kubectl("get", "events", *flags))


def clone_of(claim: Claim) -> Json:
    """The `dataSource` of a clone."""
    return {"kind": "PersistentVolumeClaim", "name": claim.name}


def driver_of(release: Release) -> str:
    """The name of the release's driver."""
    return release.namespace.kubectl(
        "get", "configmap", f"{release.name}-wanted", "--output=jsonpath={.data.driver}"
    )


def add_class(release: Release, name: str, **fields: Json) -> str:
    """Makes a further storage class of the release, which is deleted with its namespace. Returns its name."""
    space = get("namespace", release.namespace.name) or {}
    owner = {"apiVersion": "v1", "kind": "Namespace"} | {
        key: space["metadata"][key] for key in ("name", "uid")
    }
    metadata = {"name": f"{release.namespace.name}-{name}", "ownerReferences": [owner]}
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata}
    apply(head | {"provisioner": driver_of(release)} | fields)
    return str(metadata["name"])


def traces(release: Release) -> dict[str, set[str]]:
    """For each name of a volume or snapshot: where it occurs."""
    script = """
        for place in volumes snapshots unfinished; do
            ! gfs stat /kubernetes/$place >/dev/null 2>&1 || gfs ls /kubernetes/$place | sed "s|/*$| $place|"
        done
        gfs user list | sed -n 's/^\\(pvc-[^ ]*\\).*/\\1 user/p'"""
    lines = release.client().sh(script).splitlines()
    for kind in ("secret", "persistentvolume"):
        names = [one["metadata"]["name"] for one in release.namespace.items(kind)]
        lines += [f"{name} {kind}" for name in names if name.startswith("pvc-")]
    found: dict[str, set[str]] = {}
    for name, place in map(str.split, lines):
        found.setdefault(name, set()).add(place)
    return found


# The traces of a claim that has its volume.
WHOLE = {"volumes", "user", "secret", "persistentvolume"}


def wait_for_traces(release: Release, wanted: dict[str, set[str]]) -> None:
    """Waits until these names occur exactly in these places."""

    def are_equal() -> bool:
        found = traces(release)
        wrong = {name: found.get(name) for name, places in wanted.items() if found.get(name, set()) != places}
        assert not wrong, wrong
        return True

    until("the volumes have their directories and tokens, and no others", are_equal)


def size_in_df(pod: Pod) -> int:
    """The size of the volume at /mnt."""
    return int(pod.sh("df --block-size=1 --output=size /mnt").split()[-1])
