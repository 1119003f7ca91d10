"""The local disks: directories of the nodes, each with a PersistentVolume of the class `local`."""

import shutil
from pathlib import Path

from frame.commands import RUN, Json, apply, items, kubectl
from frame.nodes import Node, nodes

CLASS = "local"
# Enough for several installations, and for the disks that one of them gives up.
DISKS_OF_A_NODE = 12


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


def recycle_disks() -> None:
    """Wipes the disks whose claims are gone, and offers them again."""
    wanted = (_volume(node, number) for node in nodes() for number in range(DISKS_OF_A_NODE))
    volumes = {volume["metadata"]["name"]: volume for volume in wanted}
    phases = {volume["metadata"]["name"]: volume["status"]["phase"] for volume in items("persistentvolumes")}
    if released := [name for name in volumes if phases.get(name) == "Released"]:
        kubectl("delete", "persistentvolumes", *released)
    if new := [name for name in volumes if name in released or name not in phases]:
        for name in new:
            shutil.rmtree(directory_of(name), ignore_errors=True)
            directory_of(name).mkdir(parents=True)
        apply(*(volumes[name] for name in new))
