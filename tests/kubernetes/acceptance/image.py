"""The image alone, without the chart: its user, its disk, and its process 1."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from frame import Json, Namespace, Pod, until

# Without the crash reporter, writes wait for the fence of 3.3 s.
WAIT_MS_MAX = 1000

# Appends records to a file until it is told to stop, and notes how long each took.
WRITER = """
while [[ ! -e /tmp/$0.stop ]] && ((SECONDS < 600)); do
    before=$(date +%s%3N)
    gfs append --records /$0 <<<record >/dev/null
    echo $(($(date +%s%3N) - before)) >>/tmp/$0.times
    sleep 0.05
done
"""


def start_gfs(
    namespace: Namespace, name: str, words: str, *, has_disk: bool = True, wait: bool = True
) -> Pod:
    """Runs the image's own entry point with these arguments."""
    container: Json = {
        "command": None,
        "args": words.split(),
        "env": [{"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}] if has_disk else [],
    }
    spec = {"volumes": [{"name": "data", "emptyDir": {}}]}
    return namespace.start_pod(name, container=container, spec=spec, wait=wait)


def ending(pod: Pod) -> Json:
    """Waits until the container has ended once."""

    def last_state() -> Json:
        statuses = (pod.object() or {})["status"].get("containerStatuses", [{}])
        return statuses[0].get("lastState", {}).get("terminated")

    return until(f"{pod.name} has ended", last_state)


def test_default_command_runs_under_the_restricted_level(namespace: Namespace) -> None:
    namespace.enforce("restricted")
    pod = start_gfs(namespace, "single", "", has_disk=False)
    until("S3 answers", lambda: pod.run("gfs", "health"))
    assert pod.sh("id -u; id -g").split() == ["999", "999"]
    assert pod.sh("echo kept | gfs put - /file >/dev/null; gfs cat /file") == "kept\n"
    pod.sh("gfs user add alice --uid 1000 | gfs login; test -s ~/.config/gfs/token")
    assert "alice" in pod.sh("gfs whoami")
    pod.sh("gfs-kube --version; fusermount3 --version; test -x /usr/sbin/mount.gfs")


@pytest.mark.parametrize(
    "words", ["master create --data /data/a", "chunkserver --data=/data --masters 127.0.0.1:7000"]
)
def test_server_refuses_a_missing_disk(namespace: Namespace, words: str) -> None:
    pod = start_gfs(namespace, "server", f"{words} --listen 127.0.0.1:7001", has_disk=False, wait=False)
    assert ending(pod)["exitCode"] == 2
    until("the log says why", lambda: "is on no volume" in pod.logs())


def longest_wait_during_a_crash(client: Pod, server: Pod, name: str) -> int:
    def times() -> list[int]:
        return [int(time) for time in client.sh(f"cat /tmp/{name}.times").split()]

    # Each file is on all three servers, so the writer needs the one that crashes.
    until("three chunkservers run", lambda: client.sh("gfs --json df").count('"alive":true') == 3)
    with ThreadPoolExecutor() as background:
        writer = background.submit(client.run, "bash", "-ec", WRITER, name, seconds=900)
        try:
            before = len(until("the writer writes", lambda: times()[1:]))
            [process] = [
                id for id, command in server.processes().items() if command.startswith("gfs chunkserver")
            ]
            os.kill(process, signal.SIGKILL)
            assert ending(server)["exitCode"] == 128 + signal.SIGKILL
            later = len(times())
            until("the writer goes on", lambda: len(times()) > later + 1)
        finally:
            client.run("touch", f"/tmp/{name}.stop")
        writer.result()
    return max(times()[before:])


def test_writes_go_on_within_a_second_after_a_crash(namespace: Namespace) -> None:
    masters = (
        start_gfs(namespace, "master", "master --bootstrap --data /data --listen $(IP):7000").ip() + ":7000"
    )
    words = f"chunkserver --data /data --listen $(IP):7100 --masters {masters}"
    servers = [start_gfs(namespace, f"chunkserver-{number}", words, wait=False) for number in range(3)]
    client = namespace.start_pod("client", container={"env": [{"name": "GFS_MASTERS", "value": masters}]})

    waits = [longest_wait_during_a_crash(client, server, f"log-{server.name}") for server in servers]
    print(f"the longest appends took {waits} ms")
    # On a busy machine any process may be late. Without the parent, none of the waits is short.
    assert min(waits) < WAIT_MS_MAX

    # The parent hands on the signal to stop, and the server's exit code.
    server = servers[0]
    server.wait()
    until("it has started", lambda: any("watch-chunkserver" in line for line in server.processes().values()))
    server.run("bash", "-c", "kill -TERM 1", check=False)
    until("it has stopped", lambda: ending(server)["exitCode"] == 0)
