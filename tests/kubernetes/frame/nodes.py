"""The nodes of the test cluster."""

from dataclasses import dataclass
from pathlib import Path

from frame.commands import RUN, Result, kubectl, run

# Pods with this label observe a drain, and are not evicted by it.
STAYS = "proofs/stays"


@dataclass(frozen=True)
class Node:
    """A kubelet and a containerd with mounts and a network of their own."""

    name: str

    def _pid(self) -> str:
        return (RUN / self.name / "pid").read_text().strip()

    def run(self, *words: str | Path, check: bool = True) -> Result:
        """Runs a program of the machine on this node."""
        return run("nsenter", "--target", self._pid(), "--mount", "--net", "--uts", *words, check=check)

    def path(self, path: str) -> Path:
        """Where a test finds a file of this node."""
        return Path(f"/proc/{self._pid()}/root{path}")

    def mounts(self) -> list[str]:
        """The lines of the node's mountinfo."""
        return Path(f"/proc/{self._pid()}/mountinfo").read_text().splitlines()

    def drain(self, seconds: int = 600) -> None:
        """Cordons the node, and evicts its pods as their budgets allow."""
        flags = ["--ignore-daemonsets", "--delete-emptydir-data", "--force", f"--pod-selector=!{STAYS}"]
        run("kubectl", "drain", self.name, *flags, f"--timeout={seconds}s", seconds=seconds + 60)

    def uncordon(self) -> None:
        """Lets pods return."""
        kubectl("uncordon", self.name)


def nodes() -> list[Node]:
    """All nodes, from node1 on."""
    return [Node(folder.name) for folder in sorted(RUN.glob("node?"))]
