"""A cluster of `gfs dev` on loopback, for tests and the benchmark."""

import contextlib
import json
import os
import random
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

TIMEOUT_SECONDS = 90
# Above the ports of the Rust tests, and below those that the kernel hands out.
PORT_BLOCKS = range(32_000, 32_768, 16)


def wait_until(condition, what):
    """Returns the first true result of the condition."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)
    return result


def reserve_ports(count):
    """Reserves a block of ports by binding its first one. Returns that socket, and the next port."""
    assert count < PORT_BLOCKS.step
    for first in random.sample(PORT_BLOCKS, len(PORT_BLOCKS)):
        reservation = socket.socket()
        try:
            reservation.bind(("127.0.0.1", first))
            for port in range(first + 1, first + 1 + count):
                # Another program may listen here.
                socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            reservation.close()
        else:
            return reservation, first + 1
    raise OSError("no free ports")


def is_stopped(process_id):
    try:
        return all(
            "State:\tT" in status.read_text() for status in Path(f"/proc/{process_id}/task").glob("*/status")
        )
    except (FileNotFoundError, ProcessLookupError):
        return False  # A thread has just ended.


class Cluster:
    """Servers that are killed start again by themselves."""

    def __init__(self, masters, chunkservers, chunk_size="1MiB", secured=False, volumes=0):
        self._directory = tempfile.TemporaryDirectory(prefix="gfs-python-")
        self._path = Path(self._directory.name)
        self._count = masters * (1 + volumes) + chunkservers
        self._flags = [f"--masters={masters}", f"--chunkservers={chunkservers}", f"--chunk-size={chunk_size}"]
        self._flags += ["--closed"] if secured else []
        self._flags += [f"--volumes={volumes}"] if volumes else []
        self.token_file = self._path / "token"

    def __enter__(self):
        command = [os.environ["GFS_BIN"], "dev", f"--dir={self._path}", "--shadows=0", "--s3=0", "--restart"]
        self._reservation, port = reserve_ports(self._count)
        command += [f"--port={port}", *self._flags]
        with open(self._path / "dev.log", "w") as log:
            self._dev = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            wait_until(self._is_up, "the cluster is up")
        except BaseException:
            self._stop()
            raise
        self.masters = ",".join(self._description()["masters"])
        return self

    def __exit__(self, *_):
        logs = [log.read_text() for log in self._path.glob("logs/*")]
        self._stop()
        assert not [line for log in logs for line in log.splitlines() if " ERROR " in line]

    def _stop(self):
        self._dev.terminate()
        self._dev.wait(TIMEOUT_SECONDS)
        self._reservation.close()
        self._directory.cleanup()

    def _is_up(self):
        assert self._dev.poll() is None, (self._path / "dev.log").read_text()
        return (self._path / "cluster.json").exists()

    def _description(self):
        return json.loads((self._path / "cluster.json").read_text())

    def process_ids(self, role):
        return [process["pid"] for process in self._description()["processes"] if process["role"] == role]

    def kill(self, role):
        """Kills the first server with this role, and waits until it is started again."""
        victim = self.process_ids(role)[0]
        os.kill(victim, signal.SIGKILL)
        wait_until(lambda: victim not in self.process_ids(role), f"the {role} is started again")

    @contextlib.contextmanager
    def paused(self, role):
        """Stops all servers with this role, so that they don't answer."""
        victims = self.process_ids(role)
        for victim in victims:
            os.kill(victim, signal.SIGSTOP)
        try:
            # On a busy machine, threads go on for a while after the signal.
            wait_until(lambda: all(map(is_stopped, victims)), f"each {role} is stopped")
            yield
        finally:
            for victim in victims:
                os.kill(victim, signal.SIGCONT)
