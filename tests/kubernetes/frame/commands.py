"""Runs programs, reads objects, and waits for conditions."""

import functools
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar

# Tests drain nodes and delete namespaces, so they must never reach another Kubernetes.
if "RUN" not in os.environ or os.environ.get("KUBECONFIG") != f"{os.environ['RUN']}/admin.conf":
    sys.exit("error: tests run only in the test cluster: use `make kubernetes`")

RUN = Path(os.environ["RUN"])
PROJECT = Path(__file__).resolve().parents[3]
CHART = PROJECT / "deploy/chart"
# Most things take seconds, but far longer on a busy machine.
SECONDS = 300
# A look that starts a program takes processor time from the cluster, so a long pause follows a slow look.
PAUSE_FACTOR, PAUSE_SECONDS_MIN, PAUSE_SECONDS_MAX = 8, 0.5, 2
# The groups of the API whose objects tests read often.
GROUPS = ("/api/v1", "/apis/apps/v1", "/apis/policy/v1")

Json = Any
T = TypeVar("T")


@dataclass(frozen=True)
class Result:
    """How a program has ended."""

    code: int
    out: str
    err: str


def run(*words: str | Path, input: str | None = None, check: bool = True, seconds: float = SECONDS) -> Result:
    """Runs a program. With `check`, it must succeed."""
    command = shlex.join(map(str, words))
    try:
        done = subprocess.run(
            words, input=input or "", capture_output=True, text=True, errors="replace", timeout=seconds
        )
    except subprocess.TimeoutExpired:
        raise AssertionError(f"`{command}` did not end within {seconds} s") from None
    if check and done.returncode:
        raise AssertionError(f"`{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return Result(done.returncode, done.stdout, done.stderr)


def kubectl(*words: str | Path, input: str | None = None) -> str:
    """Runs kubectl, which must succeed."""
    return run("kubectl", *words, input=input).out


def helm(*words: str | Path) -> str:
    """Runs Helm, which must succeed."""
    return run("helm", *words, seconds=3 * SECONDS).out


@functools.cache
def _paths_of_kinds() -> dict[str, str]:
    """The built-in kinds by their singular and plural. A path has {} in the place of its namespace."""
    paths = {}
    for group in GROUPS:
        for kind in _read(group)["resources"]:
            path = f"{group}{'/namespaces/{}' if kind['namespaced'] else ''}/{kind['name']}"
            paths[kind["name"]] = paths[kind["singularName"]] = path
    return paths


def _read(path: str) -> Json:
    """Asks the API server directly: each start of kubectl takes 0.1 s of processor time from the cluster."""
    [(server, token)] = re.findall(r'server: "(.*?)".*token: "(.*?)"', (RUN / "admin.conf").read_text(), re.S)
    request = urllib.request.Request(server + path, headers={"Authorization": f"Bearer {token}"})
    trust = ssl.create_default_context(cafile=RUN / "api.crt")
    # Python 3.13 would demand extensions that the cluster's CA lacks.
    trust.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        with urllib.request.urlopen(request, context=trust, timeout=SECONDS) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as error:
        if error.code == HTTPStatus.NOT_FOUND:
            return None
        raise AssertionError(f"can't read {path}: {error}") from None


def get(kind: str, name: str, namespace: str = "default") -> Json | None:
    """The object, if it exists."""
    if path := _paths_of_kinds().get(kind):
        return _read(f"{path.format(namespace)}/{name}")
    flags = [f"--namespace={namespace}", "--ignore-not-found", "--output=json"]
    return json.loads(kubectl("get", kind, name, *flags) or "null")


def items(kinds: str, selector: str = "", namespace: str = "default") -> list[Json]:
    """The objects of one kind, or of several with commas between them."""
    found = []
    for kind in kinds.split(","):
        if path := _paths_of_kinds().get(kind):
            page = _read(f"{path.format(namespace)}?labelSelector={urllib.parse.quote(selector)}")
            found += [one | {"kind": page["kind"].removesuffix("List")} for one in page["items"]]
        else:
            flags = [f"--namespace={namespace}", f"--selector={selector}", "--output=json"]
            found += json.loads(kubectl("get", kind, *flags))["items"]
    return found


def as_list(objects: tuple[Json, ...]) -> str:
    """The input for `kubectl apply`."""
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})


def apply(*objects: Json) -> None:
    """Makes or changes objects."""
    kubectl("apply", "--validate=false", "--filename=-", input=as_list(objects))


def merged(first: Json, second: Json) -> Json:
    """Merges dictionaries at all depths. Anything else in `second` replaces what `first` has."""
    if not (isinstance(first, dict) and isinstance(second, dict)):
        return second
    return first | {key: merged(first.get(key), value) for key, value in second.items()}


def until(what: str, condition: Callable[[], T | None], seconds: float = SECONDS) -> T:
    """Returns the first true value of `condition`. An AssertionError in it means "not yet"."""
    deadline = time.monotonic() + seconds
    while True:
        began = time.monotonic()
        try:
            if value := condition():
                return value
            last = f"the last answer was {value!r}"
        except AssertionError as error:
            last = str(error)
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} s until {what}: {last}")
        pause = PAUSE_FACTOR * (time.monotonic() - began)
        time.sleep(min(max(pause, PAUSE_SECONDS_MIN), PAUSE_SECONDS_MAX))


def stays(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Fails as soon as `condition` is false."""
    deadline = time.monotonic() + seconds
    while condition():
        if time.monotonic() > deadline:
            return
        time.sleep(PAUSE_SECONDS_MAX)
    raise AssertionError(f"it is no longer true that {what}")
