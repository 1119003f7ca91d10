"""The local disks: directories of the nodes, each with a PersistentVolume of the class `local`."""

import fcntl
import shutil
from pathlib import Path

from frame.commands import RUN, Json, apply, items, kubectl
from frame.nodes import Node, nodes

CLASS = "local"
# Enough for several installations, and for the disks that one of them gives up.
DISKS_OF_A_NODE = 16


def directory_of(volume: str) -> Path:
    """The directory behind one of these volumes."""
    node, number = volume.split("-")
    return RUN / node / "lib/disks" / number


def _volume(node: Node, number: int) -> Json:
    here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": f"{node.name}-{number}"},
        "spec": {
            "storageClassName": CLASS,
            "capacity": {"storage": "1Ti"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": f"/var/lib/disks/{number}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        },
    }


def recycle_disks(namespace: str | None = None) -> None:
    """Wipes the disks whose claims are gone, and offers them again: all, or those of one namespace."""
    with (RUN / "disks.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        _recycle(namespace)


def _recycle(namespace: str | None) -> None:
    wanted = (_volume(node, number) for node in nodes() for number in range(DISKS_OF_A_NODE))
    volumes = {volume["metadata"]["name"]: volume for volume in wanted}
    present = {volume["metadata"]["name"]: volume for volume in items("persistentvolumes")}

    def is_released(volume: Json) -> bool:
        owner = volume["spec"].get("claimRef", {}).get("namespace")
        return volume["status"]["phase"] == "Released" and namespace in (None, owner)

    if released := [name for name in volumes.keys() & present if is_released(present[name])]:
        kubectl("delete", "persistentvolumes", *released)
    if new := [name for name in volumes if name in released or name not in present]:
        for name in new:
            shutil.rmtree(directory_of(name), ignore_errors=True)
            directory_of(name).mkdir(parents=True)
        apply(*(volumes[name] for name in new))
