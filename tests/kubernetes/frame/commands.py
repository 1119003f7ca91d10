"""Runs programs, and waits for conditions."""

import json
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

# Proofs drain nodes and delete namespaces, so they must never reach another Kubernetes.
if "RUN" not in os.environ or os.environ.get("KUBECONFIG") != f"{os.environ['RUN']}/admin.conf":
    sys.exit("error: proofs run only in the test cluster: use `make kubernetes`")

RUN = Path(os.environ["RUN"])
PROJECT = Path(__file__).resolve().parents[3]
CHART = PROJECT / "deploy/chart"
# Most things take seconds, but far longer on a busy machine.
SECONDS = 300
# Each look starts a kubectl, which takes processor time from the cluster.
PAUSE_SECONDS = 2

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


def get(kind: str, name: str, *flags: str) -> Json | None:
    """The object, if it exists."""
    return json.loads(kubectl("get", kind, name, "--ignore-not-found", "--output=json", *flags) or "null")


def items(kind: str, selector: str = "", *flags: str) -> list[Json]:
    """The objects of one kind, or of several with commas between them."""
    return list(json.loads(kubectl("get", kind, f"--selector={selector}", "--output=json", *flags))["items"])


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
        try:
            if value := condition():
                return value
            last = f"the last answer was {value!r}"
        except AssertionError as error:
            last = str(error)
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} s until {what}: {last}")
        time.sleep(PAUSE_SECONDS)


def stays(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Fails as soon as `condition` is false."""
    deadline = time.monotonic() + seconds
    while condition():
        if time.monotonic() > deadline:
            return
        time.sleep(PAUSE_SECONDS)
    raise AssertionError(f"it is no longer true that {what}")
