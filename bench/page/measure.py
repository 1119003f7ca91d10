"""Measures the figures of docs/benchmarks.md, and saves every round. GFS_BIN can name the program gfs."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

ROUNDS = 5
# Arguments of gfs-bench. A part frees its disk space when it ends, so the largest objects have two parts.
PARTS = [
    "write read --mib 256",
    "append mutation lookup --seconds 0.5",
    "logs locks --rivals --seconds 0.3",
    "small-objects --rivals --object-kib 4 --seconds 0.6",
    "medium-objects --rivals --object-kib 16384 --object-clients 1 --seconds 1",
    "medium-objects --rivals --object-kib 16384 --object-clients 4 --seconds 1",
    "mount --rivals --mib 256 --mount-files 300",
    "stalls --seconds 4",
]
# Each rival's command that prints its version.
RIVALS = {
    "MinIO": ["minio", "--version"],
    "MooseFS": ["mfsmaster", "-v"],
    "NATS": ["nats-server", "--version"],
}


def read_version(command: list[str]) -> str:
    if not shutil.which(command[0]):
        sys.exit(f"{command[0]} is not installed: see docs/develop/measuring.md")
    return subprocess.check_output(command, text=True).splitlines()[0].strip()


def measure_part(bench: Path, part: str) -> dict[str, Any]:
    """After a failure, the result has the rows up to there."""
    began = time.monotonic()
    os.sync()
    command = [str(bench), *part.split(), "--rounds", str(ROUNDS), "--json"]
    ended = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    seconds = round(time.monotonic() - began)
    print(f"{part}: {seconds} s, exit code {ended.returncode}", flush=True)
    # gfs-bench goes on without a MooseFS that doesn't start.
    failed = ended.returncode != 0 or (part.startswith("mount") and b"MooseFS" not in ended.stdout)
    return {"failed": failed, "seconds": seconds, **json.loads(ended.stdout or "{}")}


def save(run: dict[str, Any], path: Path) -> None:
    rounded = json.loads(json.dumps(run), parse_float=lambda text: float(f"{float(text):.5g}"))
    # One line for each round.
    path.write_text(json.dumps(rounded).replace("}, {", "},\n{") + "\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=Path, help="the program gfs-bench")
    parser.add_argument("--results", type=Path, default=Path(__file__).with_name("results.json"))
    parser.add_argument("--resume", action="store_true", help="measure only failed and missing parts")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        sys.exit("MooseFS needs a network namespace: run this as root")
    bench = arguments.bench.resolve()
    gfs = os.environ.setdefault("GFS_BIN", str(bench.with_name("gfs")))
    versions = {
        name: read_version(command) for name, command in {"gfs": [gfs, "--version"], **RIVALS}.items()
    }
    parts: dict[str, Any] = {}
    if arguments.resume:
        saved = json.loads(arguments.results.read_text())
        if saved["versions"] != versions:
            sys.exit("the saved run measured other programs: start a new one without --resume")
        parts = {name: part for name, part in saved["parts"].items() if name in PARTS and not part["failed"]}
    for part in PARTS:
        if part not in parts:
            parts[part] = measure_part(bench, part)
            save({"rounds": ROUNDS, "versions": versions, "parts": parts}, arguments.results)
    if any(part["failed"] for part in parts.values()):
        sys.exit(f"a part has failed. {arguments.results} has what was measured: continue with --resume")


if __name__ == "__main__":
    main()
