"""The cluster of the Python SDK's tests, with what the tests of the connector need besides."""

import contextlib
import json
import os
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

from cluster import TIMEOUT_SECONDS, Cluster, wait_until


class GfsCluster(Cluster):
    def url(self, path: str, name: str = "") -> str:
        return f"gfs://{name}{path}"

    def gfs(self, *arguments: object, text: str = "") -> str:
        """Runs a command as administrator, with this input, and returns its output."""
        environment = os.environ | {"GFS_MASTERS": self.masters}
        if self.token_file.exists():
            environment["GFS_TOKEN_FILE"] = str(self.token_file)
        command = [os.environ["GFS_BIN"], *map(str, arguments)]
        return subprocess.check_output(
            command, input=text, text=True, env=environment, timeout=TIMEOUT_SECONDS
        )

    def rows(self, *arguments: object) -> list[dict[str, Any]]:
        return [json.loads(line) for line in self.gfs(*arguments, "--json").splitlines()]

    def logs(self) -> str:
        return "".join(log.read_text() for log in self._path.glob("logs/*"))

    def spark_defaults(self) -> str:
        return self.gfs("hadoop", "config")

    def settings(self) -> dict[str, str]:
        """Hadoop's settings for this cluster."""
        lines = [line for line in self.spark_defaults().splitlines() if line.startswith("spark.hadoop.")]
        return dict(line.removeprefix("spark.hadoop.").replace("=", " ", 1).split() for line in lines)

    def leader(self) -> int:
        """The process id of the leading master."""
        (address,) = (row["address"] for row in self.rows("master", "list") if row["role"] == "leader")
        return next(int(row["pid"]) for row in self._description()["processes"] if row["addr"] == address)

    def kill_master(self, process_id: int) -> None:
        """Kills a master, and waits until it is started again."""
        with self.restart_held_back(process_id):
            os.kill(process_id, signal.SIGKILL)

    @contextlib.contextmanager
    def restart_held_back(self, process_id: int) -> Iterator[None]:
        """This master, which the block kills, starts again only at the end of the block."""
        count = len(self.process_ids("master"))
        self._dev.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._dev.send_signal(signal.SIGCONT)
        wait_until(lambda: len(set(self.process_ids("master")) - {process_id}) == count, "the master is back")
