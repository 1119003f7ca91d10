"""Volumes that are made by hand, pods that write to them, and a kubelet's calls of a node's driver."""

import contextlib
import hashlib
import re
import secrets
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from frame.commands import Json, apply, run, until
from frame.nodes import Node
from frame.pods import Pod
from frame.releases import Release

# A message of CSI: the value, or the values, for each number of a field.
Message = dict[int, "str | int | Message | list[str] | list[Message]"]


def driver_of(release: Release) -> str:
    """The name of the release's CSI driver."""
    return f"{release.name}.{release.namespace.name}.gfs"


def pod_on(release: Release, component: str, node: str) -> Pod:
    """The driver or the mounter of a node."""
    found = [pod for pod in release.pods(component) if pod.node().name == node]
    assert found, f"{node} has no {component}"
    return found[0]


@dataclass(frozen=True)
class Volume:
    """A directory of gfs, with a Secret, a PersistentVolume and a claim, which all have this name."""

    release: Release
    name: str

    @staticmethod
    def create(release: Release, *options: str, mode: str = "777", source: Json = None) -> "Volume":
        """Makes it as the manual does. `options` are its mount options, and `source` changes its `csi`."""
        volume = Volume(release, f"hand-{secrets.token_hex(3)}")
        name, path, namespace = volume.name, volume.path, release.namespace.name
        token = release.client().sh(
            f"(gfs mkdir {path}; gfs chmod {mode} {path}; gfs set {path} max-bytes=1GiB trash=0s) >&2;"
            f"gfs user add {name} --host --root --directory {path}",
        )
        csi = {
            "driver": driver_of(release),
            "volumeHandle": name,
            "volumeAttributes": {"path": path},
            "nodeStageSecretRef": {"name": name, "namespace": namespace},
        }
        common = {"accessModes": ["ReadWriteMany"], "storageClassName": ""}
        size, named = {"storage": "1Gi"}, {"apiVersion": "v1", "metadata": {"name": name}}
        own = {"capacity": size, "mountOptions": options, "csi": csi | (source or {})}
        reserved = {"claimRef": {"name": name, "namespace": namespace}}
        apply(named | {"kind": "PersistentVolume", "spec": common | own | reserved})
        release.namespace.apply(
            named | {"kind": "Secret", "stringData": {"token": token}},
            named
            | {
                "kind": "PersistentVolumeClaim",
                "spec": common | {"volumeName": name, "resources": {"requests": size}},
            },
        )
        return volume

    @property
    def path(self) -> str:
        """Its directory in gfs."""
        return f"/{self.name}"

    def pod_parts(self, mount: Json = None, claim: Json = None) -> Json:
        """The mount at /mnt for a container, and the volume for its pod."""
        return {
            "mount": {"name": "gfs", "mountPath": "/mnt"} | (mount or {}),
            "volume": {"name": "gfs", "persistentVolumeClaim": {"claimName": self.name} | (claim or {})},
        }

    def start_pod(
        self,
        name: str,
        node: str,
        *,
        mount: Json = None,
        claim: Json = None,
        spec: Json = None,
        wait: bool = True,
    ) -> Pod:
        """Starts a pod that has the volume at /mnt."""
        parts = self.pod_parts(mount, claim)
        return self.release.namespace.start_pod(
            f"{self.name}-{name}",
            node=node,
            container={"volumeMounts": [parts["mount"]]},
            spec={"volumes": [parts["volume"]]} | (spec or {}),
            wait=wait,
        )

    def staging(self) -> str:
        """Where a kubelet has it mounted."""
        digest = hashlib.sha256(self.name.encode()).hexdigest()
        return f"/var/lib/kubelet/plugins/kubernetes.io/csi/{driver_of(self.release)}/{digest}/globalmount"

    def mounts(self, node: str) -> list[str]:
        """Its lines in the node's mount table."""
        return [line for line in Node(node).mounts() if f":{self.path} " in line]

    def processes(self, node: str) -> list[int]:
        """Its `gfs mount` processes."""
        lines = pod_on(self.release, "mounter", node).processes()
        return [process for process, line in lines.items() if f" mount {self.path} " in line]

    def unsaved(self, node: str) -> Path:
        """The directory for the changes that its mount could not save."""
        return Node(node).path(f"/var/lib/kubelet/plugins/{driver_of(self.release)}/unsaved/{self.name}")

    def leftovers(self, node: str) -> list[object]:
        """Its mounts, processes and files on a node."""
        files = Node(node).path(f"/run/gfs/{driver_of(self.release)}").glob(f"*/{self.name}")
        unsaved = [self.unsaved(node)] if self.unsaved(node).exists() else []
        return [*self.mounts(node), *self.processes(node), *files, *unsaved]


def reads(pod: Pod, path: str) -> str:
    """The content of a file, or the error."""
    result = pod.run("cat", path, check=False)
    return (result.out + result.err).strip()


def in_background(pod: Pod, script: str) -> None:
    """The script's exit code goes to /tmp/code, and its output to /tmp/out."""
    pod.sh(f"rm -f /tmp/code; (set +e; (set -e; {script}); echo $? >/tmp/code) >/tmp/out 2>&1 &")


def wait_for_success(pod: Pod) -> None:
    """Waits for the script of `in_background`."""
    until("the script has ended", lambda: reads(pod, "/tmp/code").isdigit())
    assert reads(pod, "/tmp/code") == "0", reads(pod, "/tmp/out")


@contextlib.contextmanager
def writing(pod: Pod) -> Iterator[None]:
    """The pod writes meanwhile, through a descriptor that stays open and to new files. Nothing may fail."""
    loop = "exec 3>/mnt/log; for ((n = 1; n < 9000; n++)); do echo $n >&3; sync /mnt/log; echo $n >/mnt/last"
    in_background(pod, f"{loop}; [ ! -e /tmp/stop ] || break; sleep 0.2; done")
    until("the pod writes", lambda: reads(pod, "/mnt/last").isdigit())
    yield
    pod.sh("touch /tmp/stop")
    wait_for_success(pod)
    pod.sh("seq $(cat /mnt/last) | cmp - /mnt/log")


def _number(value: int) -> bytes:
    return bytes([value]) if value < 0x80 else bytes([value & 0x7F | 0x80]) + _number(value >> 7)


def _encode(message: Message) -> bytes:
    encoded = b""
    for field, values in message.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                encoded += _number(field << 3) + _number(value)
            else:
                content = value.encode() if isinstance(value, str) else _encode(value)
                encoded += _number(field << 3 | 2) + _number(len(content)) + content
    return encoded


@dataclass(frozen=True)
class Answer:
    """The code of gRPC, and the text of the error or the bytes of the reply."""

    code: int
    text: str


def call_driver(release: Release, node: str, method: str, request: Message) -> Answer:
    """Calls a method, such as "Node/NodeGetInfo", at the socket of a node's driver."""
    socket = Node(node).path(f"/var/lib/kubelet/plugins/{driver_of(release)}/csi.sock")
    content = _encode(request)
    with tempfile.TemporaryDirectory() as scratch:
        sent, reply = Path(scratch, "sent"), Path(scratch, "reply")
        sent.write_bytes(b"\0" + len(content).to_bytes(4, "big") + content)
        reply.touch()
        flags = [
            "--silent",
            "--http2-prior-knowledge",
            "--header",
            "content-type: application/grpc",
            "--dump-header",
            "-",
        ]
        files = ["--unix-socket", str(socket), "--data-binary", f"@{sent}", "--output", str(reply)]
        headers = run("curl", *flags, *files, f"http://localhost/csi.v1.{method}", check=False).out
        found = dict(re.findall(r"grpc-(status|message): (\S*)", headers))
        assert "status" in found, f"the driver of {node} has not answered"
        return Answer(
            int(found["status"]), unquote(found.get("message", "")) or reply.read_bytes().decode("latin-1")
        )
