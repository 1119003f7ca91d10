"""An installation of the chart."""

import contextlib
import json
import tempfile
from collections.abc import Iterator
from typing import TYPE_CHECKING

from frame.commands import CHART, PROJECT, Json, helm, merged, until
from frame.load import Load
from frame.nodes import STAYS
from frame.pods import Pod, is_ready

if TYPE_CHECKING:
    from frame.namespaces import Namespace

# A first start takes a minute on an idle machine.
START_SECONDS = 600


class Release:
    """A release of Helm, and the cluster of gfs that it runs."""

    def __init__(self, namespace: "Namespace", name: str) -> None:
        self.namespace = namespace
        self.name = name
        self.values: Json = {}
        self._clients: dict[str | None, Pod] = {}

    def _helm(self, action: str, values: Json, wait: bool) -> None:
        values = merged(self.values, values or {})
        with tempfile.NamedTemporaryFile("w") as file:
            json.dump(values, file)
            file.flush()
            files = [f"--values={PROJECT}/tests/kubernetes/values.yaml", f"--values={file.name}"]
            helm(action, self.name, CHART, f"--namespace={self.namespace.name}", *files)
        self.values = values
        if wait:
            self.wait()

    def install(self, values: Json = None, *, wait: bool = True) -> None:
        """Runs `helm install`. The values are merged into the earlier ones."""
        self._helm("install", values, wait)

    def upgrade(self, values: Json = None, *, wait: bool = True) -> None:
        """Runs `helm upgrade`. The values are merged into the earlier ones."""
        self._helm("upgrade", values, wait)

    def rollback(self, wait: bool = True) -> None:
        """Runs `helm rollback`."""
        helm("rollback", self.name, f"--namespace={self.namespace.name}")
        self.values = json.loads(
            helm("get", "values", self.name, f"--namespace={self.namespace.name}", "--output=json")
        )
        if wait:
            self.wait()

    def uninstall(self) -> None:
        """Runs `helm uninstall`, without waiting for the pods."""
        helm("uninstall", self.name, f"--namespace={self.namespace.name}")

    def _selector(self) -> str:
        return f"app.kubernetes.io/name=gfs,app.kubernetes.io/instance={self.name}"

    def wait(self, seconds: float = START_SECONDS) -> None:
        """Waits until all servers are ready. They need not be up to date."""

        def is_complete() -> bool:
            objects = self.namespace.items(
                "statefulsets,deployments,daemonsets,pods,configmaps", self._selector()
            )
            pods = [one for one in objects if one["kind"] == "Pod"]
            counts: Json = next(
                (one["data"] for one in objects if one["metadata"]["name"] == f"{self.name}-wanted"), {}
            )
            for owner in (
                one for one in objects if one["kind"] in ("StatefulSet", "Deployment", "DaemonSet")
            ):
                name, labels = owner["metadata"]["name"], owner["spec"]["selector"]["matchLabels"]
                wanted = owner["spec"].get("replicas", owner["status"].get("desiredNumberScheduled"))
                # A new StatefulSet has one pod, until gfs-kube sets its size.
                if owner["kind"] == "StatefulSet" and "gfs/sized" not in owner["metadata"].get(
                    "annotations", {}
                ):
                    wanted = int(counts.get(f"{labels['app.kubernetes.io/component']}s", wanted))
                ready = sum(
                    is_ready(pod) for pod in pods if labels.items() <= pod["metadata"]["labels"].items()
                )
                assert ready >= wanted, f"{ready} of {wanted} pods of {name} are ready"
            return bool(pods)

        until(f"the pods of {self.name} are ready", is_complete, seconds)

    def pods(self, component: str) -> list[Pod]:
        """The pods of a component, such as "master"."""
        return self.namespace.pods(f"{self._selector()},app.kubernetes.io/component={component}")

    def leader(self) -> Pod:
        """The pod of the master that leads."""

        def find() -> Pod | None:
            masters = self.json("cluster", "status")["masters"]
            leaders = [master["address"] for master in masters if master["leader"]]
            return self.namespace.pod(leaders[0].split(".")[0]) if leaders else None

        return until("a master leads", find)

    def client(self, node: str | None = None) -> Pod:
        """A pod whose `gfs` is an administrator. A drain leaves it running."""
        if node not in self._clients:
            service = f"{self.name}-master.{self.namespace.name}.svc.cluster.local:7000"
            masters = ",".join([service, *(f"{self.name}-master-{number}.{service}" for number in range(3))])
            variables = {"GFS_MASTERS": masters, "GFS_TOKEN_FILE": "/secret/token"}
            self._clients[node] = self.namespace.start_pod(
                f"{self.name}-client-{node or 'any'}",
                node=node,
                labels={STAYS: ""},
                container={
                    "env": [{"name": name, "value": value} for name, value in variables.items()],
                    "volumeMounts": [{"name": "secret", "mountPath": "/secret"}],
                },
                spec={
                    "volumes": [{"name": "secret", "secret": {"secretName": f"{self.name}-admin"}}],
                    "tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}],
                    "dnsConfig": {"options": [{"name": "ndots", "value": "1"}]},
                },
            )
        return self._clients[node]

    def forget_clients(self) -> None:
        """After their pods were deleted: `client` then starts new ones."""
        self._clients.clear()

    def gfs(self, *words: str) -> str:
        """Runs `gfs` as an administrator. It must succeed."""
        return self.client().run("gfs", *words).out

    def json(self, *words: str) -> Json:
        """What `gfs --json` prints: one value, or the list of its lines if there are several."""
        values = [json.loads(line) for line in self.gfs("--json", *words).splitlines()]
        return values[0] if len(values) == 1 else values

    @contextlib.contextmanager
    def load(self) -> Iterator[Load]:
        """Writes and reads meanwhile. No call may fail, and nothing that was written may be lost."""
        load = Load(self.client())
        try:
            load.progress()
            yield load
            load.progress()
        finally:
            load.stop()
        load.check()
