"""What tests use to install gfs on the test cluster, and to look at it."""

from frame.commands import CHART, PROJECT, Json, Result, apply, get, helm, items, kubectl, run, stays, until
from frame.disks import recycle_disks
from frame.load import Load
from frame.namespaces import Namespace
from frame.nodes import Node, nodes
from frame.pods import IMAGE, IMAGE_AGAIN, IMAGE_OLD, Pod, has_old_image, image_values
from frame.releases import Release

__all__ = [
    "CHART",
    "IMAGE",
    "IMAGE_AGAIN",
    "IMAGE_OLD",
    "PROJECT",
    "Json",
    "Load",
    "Namespace",
    "Node",
    "Pod",
    "Release",
    "Result",
    "apply",
    "get",
    "has_old_image",
    "helm",
    "image_values",
    "items",
    "kubectl",
    "nodes",
    "recycle_disks",
    "run",
    "stays",
    "until",
]
