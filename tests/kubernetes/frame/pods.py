"""Pods, and the images that they can run."""

import contextlib
import os
import signal
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from frame.commands import RUN, SECONDS, Json, Result, run, until
from frame.nodes import Node

if TYPE_CHECKING:
    from frame.namespaces import Namespace

IMAGE = "localhost/gfs:test"
# The same programs under another tag.
IMAGE_AGAIN = "localhost/gfs:again"
# The gfs of an earlier release, with the gfs-kube beside it, or else with today's.
IMAGE_OLD = "localhost/gfs:old"


def has_old_image() -> bool:
    """Whether the cluster was given an earlier release."""
    return IMAGE_OLD in (RUN / "images").read_text().split()


def image_values(image: str) -> Json:
    """The values that make the chart use this image."""
    repository, tag = image.split(":")
    return {"image": {"repository": repository, "tag": tag}}


def is_ready(pod: Json) -> bool:
    """Whether this object is of a pod that is ready, and is not being deleted."""
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


@dataclass(frozen=True)
class Pod:
    """The pod with this name, also after it was replaced. Methods without a container use its default one."""

    namespace: "Namespace"
    name: str

    def run(
        self,
        *words: str,
        container: str | None = None,
        input: str | None = None,
        check: bool = True,
        seconds: float = SECONDS,
    ) -> Result:
        """Runs a program in the pod."""
        flags = [
            f"--namespace={self.namespace.name}",
            f"--container={container or ''}",
            f"--stdin={input is not None}",
        ]
        return run(
            "kubectl",
            "exec",
            "--quiet",
            *flags,
            self.name,
            "--",
            *words,
            input=input,
            check=check,
            seconds=seconds,
        )

    def sh(self, script: str, container: str | None = None) -> str:
        """Runs commands, which must all succeed."""
        return self.run("bash", "-e", "-o", "pipefail", "-c", script, container=container).out

    def object(self) -> Json | None:
        """What Kubernetes knows of the pod, if it exists."""
        return self.namespace.get("pod", self.name)

    def _existing(self) -> Json:
        pod = self.object()
        assert pod, f"there is no pod {self.name}"
        return pod

    def _status(self, container: str | None) -> Json:
        pod = self._existing()
        default = pod["metadata"].get("annotations", {}).get("kubectl.kubernetes.io/default-container")
        name = container or default or pod["spec"]["containers"][0]["name"]
        statuses = pod["status"].get("containerStatuses", []) + pod["status"].get("initContainerStatuses", [])
        status = next((status for status in statuses if status["name"] == name), None)
        assert status, f"the container {name} of {self.name} has not started"
        return status

    def uid(self) -> str:
        """Differs after the pod was replaced."""
        return str(self._existing()["metadata"]["uid"])

    def node(self) -> Node:
        """Where the pod runs."""
        name = self._existing()["spec"].get("nodeName")
        assert name, f"{self.name} has no node"
        return Node(name)

    def ip(self) -> str:
        """Tests reach this address, but not those of Services."""
        address = self._existing()["status"].get("podIP")
        assert address, f"{self.name} has no address"
        return str(address)

    def is_ready(self) -> bool:
        """False also while the pod is missing, or is being deleted."""
        pod = self.object()
        return pod is not None and is_ready(pod)

    def restarts(self, container: str | None = None) -> int:
        """How often the kubelet has started the container again."""
        return int(self._status(container)["restartCount"])

    def wait(self, seconds: float = SECONDS) -> None:
        """Waits until the pod is ready."""
        until(f"{self.name} is ready", self.is_ready, seconds)

    def logs(self, container: str | None = None) -> str:
        """What the container has printed since its last start."""
        return self.namespace.kubectl("logs", self.name, f"--container={container or ''}")

    def delete(self, wait: bool = True) -> None:
        """Deletes the pod, whatever its budget says."""
        self.namespace.kubectl("delete", "pod", self.name, "--ignore-not-found", f"--wait={wait}")

    def _first_process(self, container: str | None) -> int:
        status = self._status(container)
        assert "running" in status["state"], f"{status['name']} of {self.name} does not run"
        tasks = self.node().path("/run/containerd/io.containerd.runtime.v2.task/k8s.io")
        try:
            return int((tasks / status["containerID"].removeprefix("containerd://") / "init.pid").read_text())
        except FileNotFoundError:
            raise AssertionError(f"{status['name']} of {self.name} has just ended") from None

    def processes(self, container: str | None = None) -> dict[int, str]:
        """The command lines of the container's processes, by the ids that they have for the test."""
        mounts = os.readlink(f"/proc/{self._first_process(container)}/ns/mnt")
        found = {}
        for process in Path("/proc").glob("[0-9]*"):
            # Processes end meanwhile.
            with contextlib.suppress(OSError):
                if os.readlink(process / "ns/mnt") == mounts:
                    found[int(process.name)] = (process / "cmdline").read_text().replace("\0", " ").strip()
        return found

    def kill(self, container: str | None = None) -> None:
        """Kills the container's process 1, and with it all others."""
        os.kill(self._first_process(container), signal.SIGKILL)
