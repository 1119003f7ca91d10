"""What the tests of drains, upgrades and scaling share."""

import contextlib
import json
from collections.abc import Iterator

from frame.commands import Json, run, until
from frame.releases import Release

# Replacing six pods one after the other takes two minutes on an idle machine.
SETTLE_SECONDS = 900
# Small chunks spread a little data over all chunkservers. No test here needs the driver.
VALUES: Json = {"cluster": {"chunkSize": "1MiB"}, "volumes": {"enabled": False}}
# It ends by itself after an hour.
WATCH = """
rm -f /tmp/watch-*
for ((round = 0; round < 3600; round++)); do
    [[ ! -e /tmp/watch-stop ]] || break
    gfs fsck --json >>/tmp/watch-seen 2>/dev/null
    sleep 1
done
touch /tmp/watch-stopped
"""


def settle(release: Release) -> None:
    """Waits as the manual says, until the servers are as the values want them."""
    flags = [f"--namespace={release.namespace.name}", f"--timeout={SETTLE_SECONDS}s", "--logs"]
    run("helm", "test", release.name, *flags, seconds=SETTLE_SECONDS + 60)


def status(release: Release) -> Json:
    """What `gfs cluster status` says."""
    return release.json("cluster", "status")


def chunkservers(release: Release) -> dict[str, Json]:
    """The newest chunkserver of each pod."""
    return {server["address"].split(".")[0]: server for server in status(release)["chunkservers"]}


def budget(release: Release, role: str) -> int:
    """How many pods Kubernetes would evict now."""
    found = release.namespace.get("poddisruptionbudget", f"{release.name}-{role}")
    assert found
    return int(found["status"]["disruptionsAllowed"])


def expect_event(release: Release, reason: str, words: str) -> None:
    """Waits for an Event with these words."""

    def has_come() -> bool:
        texts = release.namespace.events(reason)
        assert any(words in text for text in texts), texts
        return True

    until(f"an Event {reason} says {words!r}", has_come)


def store(release: Release, mib: int) -> None:
    """Stores the file that `check_stored` reads."""
    release.client().sh(f"head -c {mib}M /dev/urandom >/tmp/stored; gfs put --force /tmp/stored /stored")


def check_stored(release: Release) -> None:
    """Waits until `gfs fsck` exits with 0, and compares the stored file."""
    until("no replica is missing", lambda: release.gfs("fsck"))
    release.client().sh("gfs cat /stored | cmp - /tmp/stored")


@contextlib.contextmanager
def two_replicas_left(release: Release) -> Iterator[None]:
    """Runs `gfs fsck` each second. It must see chunks that lack one replica, but none that lacks two."""
    client = release.client()
    client.run("tee", "/tmp/watch", input=WATCH)
    client.sh("setsid bash /tmp/watch </dev/null &>/dev/null &")
    try:
        yield
    finally:
        client.sh("touch /tmp/watch-stop")
        until("the watch has stopped", lambda: client.sh("ls /tmp/watch-stopped"))
    lines = [json.loads(line) for line in client.sh("cat /tmp/watch-seen").splitlines()]
    weak = [line for line in lines if line.get("health") not in (None, "misplaced") and line["confirmed"]]
    # A new leader has not yet been told of all replicas.
    counts = [sum(one["state"] in ("whole", "unreported") for one in chunk["replicas"]) for chunk in weak]
    assert 2 in counts, "the watch has seen no server stop"
    endangered = [chunk for chunk, count in zip(weak, counts, strict=True) if count < 2]
    assert not endangered, endangered[:3]
    print(f"{sum('files' in line for line in lines)} runs of fsck saw two replicas or more")
