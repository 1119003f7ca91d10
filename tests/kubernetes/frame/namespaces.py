"""A namespace for one test, and its removal."""

import base64
import json
import secrets
from dataclasses import dataclass
from pathlib import Path

from frame import disks
from frame.commands import Json, Result, as_list, get, helm, items, kubectl, merged, run
from frame.pods import IMAGE, Pod
from frame.releases import Release

# On each namespace and pod that a test has made.
LABEL = "proofs/made"
# How much the report of a failure shows of the Events, and of each container's log.
EVENTS_MAX = 40
LOG_LINES_MAX = 15


@dataclass(frozen=True)
class Namespace:
    """Its methods work on the objects in it."""

    name: str

    @staticmethod
    def create() -> "Namespace":
        """Makes a namespace with a new name."""
        namespace = Namespace(f"proof-{secrets.token_hex(2)}")
        namespace.apply(
            {
                "apiVersion": "v1",
                "kind": "Namespace",
                "metadata": {"name": namespace.name, "labels": {LABEL: ""}},
            },
        )
        # No pod is accepted before this exists. Kubernetes may make it first.
        namespace.attempt("create", "serviceaccount", "default")
        return namespace

    def kubectl(self, *words: str | Path, input: str | None = None) -> str:
        """Runs kubectl, which must succeed."""
        return kubectl(f"--namespace={self.name}", *words, input=input)

    def attempt(self, *words: str | Path, input: str | None = None) -> Result:
        """Runs kubectl, which may fail."""
        return run("kubectl", f"--namespace={self.name}", *words, input=input, check=False)

    def get(self, kind: str, name: str) -> Json | None:
        """The object, if it exists."""
        return get(kind, name, self.name)

    def items(self, kind: str, selector: str = "") -> list[Json]:
        """The objects of one kind, or of several with commas between them."""
        return items(kind, selector, self.name)

    def apply(self, *objects: Json) -> None:
        """Makes or changes objects."""
        self.kubectl("apply", "--validate=false", "--filename=-", input=as_list(objects))

    def secret(self, name: str) -> dict[str, str]:
        """The decoded values of a Secret; none if it is missing."""
        data = (self.get("secret", name) or {}).get("data") or {}
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def events(self, reason: str = "") -> list[str]:
        """The messages of all Events, or of those with this reason."""
        return [
            event.get("message", "") for event in self.items("events") if reason in ("", event.get("reason"))
        ]

    def pods(self, selector: str = "") -> list[Pod]:
        """The pods, in the order of their names."""
        return [self.pod(pod["metadata"]["name"]) for pod in self.items("pods", selector)]

    def pod(self, name: str) -> Pod:
        """The pod need not exist."""
        return Pod(self, name)

    def evict(self, pod: str) -> Result:
        """Asks once to evict a pod. Its budget may refuse."""
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}/eviction"
        return self.attempt("create", f"--raw={path}", "--filename=-", input=eviction)

    def enforce(self, level: str) -> None:
        """Makes Kubernetes refuse new pods that violate this security level."""
        kubectl("label", "namespace", self.name, "--overwrite", f"pod-security.kubernetes.io/enforce={level}")

    def disk(self, claim: str) -> Path:
        """The directory behind a claim of the class `local`."""
        volume = (self.get("persistentvolumeclaim", claim) or {}).get("spec", {}).get("volumeName")
        assert volume, f"the claim {claim} has no volume"
        return disks.directory_of(volume)

    def start_pod(
        self,
        name: str,
        *,
        node: str | None = None,
        image: str = IMAGE,
        claims: dict[str, str] | None = None,
        container: Json = None,
        spec: Json = None,
        labels: dict[str, str] | None = None,
        wait: bool = True,
    ) -> Pod:
        """Starts a pod that sleeps, and passes the level "restricted". `claims` has the claim for each path.

        `container` and `spec` are merged into those of the pod. Their mounts and volumes are added.
        """
        mounted = list((claims or {}).items())
        main = {
            "name": "main",
            "image": image,
            "imagePullPolicy": "Never",
            "command": ["bash", "-c", "trap exit TERM; sleep infinity & wait"],
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        }
        main = merged(main, container or {})
        main["volumeMounts"] = main.get("volumeMounts", []) + [
            {"name": f"claim-{number}", "mountPath": path} for number, (path, _) in enumerate(mounted)
        ]
        whole = {
            "containers": [main],
            "securityContext": {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}},
            "nodeSelector": {"kubernetes.io/hostname": node} if node else {},
            "automountServiceAccountToken": False,
        }
        whole = merged(whole, spec or {})
        whole["volumes"] = whole.get("volumes", []) + [
            {"name": f"claim-{number}", "persistentVolumeClaim": {"claimName": claim}}
            for number, (_, claim) in enumerate(mounted)
        ]
        metadata = {"name": name, "labels": {LABEL: ""} | (labels or {})}
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": whole})
        if wait:
            self.pod(name).wait()
        return self.pod(name)

    def install(self, values: Json = None, *, name: str = "gfs", wait: bool = True) -> Release:
        """Installs the chart with tests/kubernetes/values.yaml, and then these values."""
        release = Release(self, name)
        release.install(values, wait=wait)
        return release

    def report(self) -> str:
        """What helps to understand a failure."""
        events = self.attempt("get", "events", "--sort-by=.lastTimestamp").out.splitlines()
        parts = [
            self.attempt("get", "pods,persistentvolumeclaims", "--output=wide").out,
            *events[-EVENTS_MAX:],
        ]
        for pod in self.pods():
            flags = ["--all-containers", "--prefix", "--ignore-errors", f"--tail={LOG_LINES_MAX}"]
            parts.append(self.attempt("logs", pod.name, *flags).out)
        return "\n".join(parts)

    def remove_users(self) -> None:
        """Removes the pods of the test. Those with a volume of gfs can end only while its driver runs."""
        if self.pods(LABEL):
            self.kubectl("delete", "pods", f"--selector={LABEL}", "--grace-period=1")

    def remove(self) -> None:
        """Removes the namespace with its releases, and the volumes of its claims."""
        self.remove_users()
        for release in helm("list", "--short", f"--namespace={self.name}").split():
            Release(self, release).uninstall()
        self.kubectl("delete", "all", "--all", "--wait=false")
        self.kubectl("delete", "pods", "--all", "--grace-period=1")
        self.kubectl("delete", "persistentvolumeclaims", "--all")
        for volume in items("persistentvolumes"):
            if "csi" in volume["spec"] and volume["spec"].get("claimRef", {}).get("namespace") == self.name:
                # No controller is left to remove its finalizer.
                name, no_finalizers = volume["metadata"]["name"], '{"metadata": {"finalizers": null}}'
                self.attempt("delete", "persistentvolume", name, "--wait=false")
                self.attempt("patch", "persistentvolume", name, "--type=merge", f"--patch={no_finalizers}")
        kubectl("delete", "namespace", self.name, "--wait=false")
        disks.recycle_disks(self.name)


def namespaces_of_tests() -> list[Namespace]:
    """Those that are not being removed."""
    found = items("namespaces", LABEL)
    return [Namespace(one["metadata"]["name"]) for one in found if one["status"]["phase"] == "Active"]
