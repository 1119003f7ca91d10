"""Takes commands out of the manual, runs them, and looks at the result as a user does."""

import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Tests remove all containers and volumes, so they must never reach another Podman.
if b"tests/containers/machine" not in Path("/proc/1/cmdline").read_bytes():
    sys.exit("error: these tests run only in namespaces of their own: use `make test-containers`")

PROJECT = Path(__file__).resolve().parents[2]
# Most things take seconds, but far longer on a busy machine.
SECONDS = 180
ROOT_KEY = "admin:choose-a-secret"


def block(page: str, words: str) -> str:
    """The only block of code in a page of the manual that has these words."""
    blocks = re.findall(r"```\w+\n(.*?) *```", (PROJECT / "docs" / page).read_text(), re.S)
    [found] = [text for text in blocks if words in text]
    return textwrap.dedent(found)


def inline(page: str, start: str) -> str:
    """The first command in the text of a page that starts with these words."""
    return str(re.findall(f"`({re.escape(start)}[^`]*)`", (PROJECT / "docs" / page).read_text())[0])


def heading(file: str) -> str:
    """The commands in the first comment of a compose file."""
    return "\n".join(re.findall(r"^#   (.*)", (PROJECT / file).read_text(), re.M))


def replaced(text: str, old: str, new: str) -> str:
    """Fails if the manual no longer has the text to replace."""
    assert old in text
    return text.replace(old, new)


def sh(script: str, input: str = "") -> str:
    """Runs commands in the root of the project. All must succeed. Returns their standard output."""
    # A file, because containers in the background would keep a pipe open.
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as errors:
        command = ["timeout", str(SECONDS), "bash", "-eo", "pipefail", "-c", script]
        done = subprocess.run(command, cwd=PROJECT, input=input, text=True, stdout=out, stderr=errors)
        out.seek(0)
        errors.seek(0)
        assert done.returncode == 0, f"{script}\nexited with {done.returncode}:\n{out.read()}{errors.read()}"
        return out.read()


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits for a true value. An AssertionError means "not yet"."""
    deadline = time.monotonic() + SECONDS
    while True:
        try:
            assert condition()
        except AssertionError as error:
            if time.monotonic() > deadline:
                raise AssertionError(f"waited {SECONDS} s until {what}: {error}") from None
            time.sleep(0.5)
        else:
            return


def inspect(container: str) -> Any:
    """What Podman knows of a container."""
    return json.loads(sh(f"podman container inspect {container}"))[0]


def wait_until_healthy(container: str) -> None:
    """Runs the container's own health check. Podman would leave that to systemd, which doesn't run here."""
    assert inspect(container)["Config"].get("Healthcheck"), f"{container} has no health check"
    until(f"{container} is healthy", lambda: sh(f"podman healthcheck run {container}") == "")


def new_content() -> str:
    """A megabyte of text: the masters would keep a small file themselves."""
    return os.urandom(1 << 19).hex()


def s3(method: str, path: str, body: str = "", key: str = ROOT_KEY) -> tuple[int, str]:
    """Returns the status and the body of the answer from port 9000. An empty key signs nothing."""
    digest = hashlib.sha256(body.encode()).hexdigest()
    flags = f"--aws-sigv4 aws:amz:us-east-1:s3 --user '{key}' -H x-amz-content-sha256:{digest}" if key else ""
    flags += " --data-binary @- -H content-type:text/plain" if body else ""
    answer = sh(f"curl -sS -X {method} {flags} -w '%{{http_code}}' http://127.0.0.1:9000{path}", body)
    return int(answer[-3:]), answer[:-3]


def store(path: str, key: str = ROOT_KEY) -> Callable[[], bool]:
    """Stores a new object. The result tells whether S3 still returns it."""
    content = new_content()
    assert s3("PUT", path, content, key) == (200, "")
    return lambda: s3("GET", path, key=key) == (200, content)


def reboot() -> None:
    """Stops all containers, and starts those that `podman-restart.service` starts."""
    [start] = re.findall(r"^ExecStart=(.*)", Path("/run/podman-restart.service").read_text(), re.M)
    containers = sh("podman ps --quiet")
    sh(f"podman stop --all\n{start}")
    assert sorted(sh("podman ps --quiet").split()) == sorted(containers.split()), "not all have started again"
