"""Writes all mutants into a copy of the checkout, each behind the switch, and builds that copy."""

import json
import os
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from changes import Change, changes_of_file

ROOT = Path(__file__).resolve().parents[2]
# `switch.rs` has the same limit.
MUTANTS_MAX = 1 << 16
# What is appended to these files, so that every crate finds the switch at `gfs_proto::switch`.
SWITCH = {
    "proto/types/src/lib.rs": (
        b'extern crate self as gfs_proto;\n#[path = "../../../tests/mutants/switch.rs"]\npub mod switch;\n'
    ),
    "proto/transport/src/lib.rs": b"extern crate gfs_types as gfs_proto;\n",
    "proto/server/src/lib.rs": b"extern crate gfs_types as gfs_proto;\n",
    "proto/src/lib.rs": b"pub use gfs_types::switch;\n",
    "client/src/lib.rs": b"extern crate gfs_types as gfs_proto;\n",
}
# What surrounds the `match` that takes the place of a node, unless that is an expression.
BRACKETS = {"block": ("{", "}"), "expression_statement": (" ", ";")}


@dataclass(frozen=True)
class Mutant:
    """A change of one file."""

    number: int
    # The number of the first mutant of the same node. A test reaches all of these or none.
    site: int
    file: str
    function: str
    change: Change

    @property
    def name(self) -> str:
        """Says where the mutant is and what it does."""
        row, column = self.change.part.start_point
        return f"{self.file}:{row + 1}:{column + 1}: {self.function}: {self.change.description}"


def find_mutants(lines: dict[str, set[int] | None]) -> list[Mutant]:
    """The mutants that touch these lines of each file, counted from 0. `None` stands for all lines."""
    mutants: list[Mutant] = []
    sites: dict[tuple[str, tuple[int, int]], int] = {}
    for file, wanted in sorted(lines.items()):
        for function, change in changes_of_file((ROOT / file).read_bytes()):
            rows = range(change.part.start_point.row, change.part.end_point.row + 1)
            if wanted is None or wanted.intersection(rows):
                site = sites.setdefault((file, change.site.byte_range), len(mutants))
                mutants.append(Mutant(len(mutants), site, file, function, change))
    if len(mutants) > MUTANTS_MAX:
        sys.exit(f"{len(mutants)} mutants are more than {MUTANTS_MAX}: name fewer files")
    return mutants


class WovenFile:
    """A source in which each site is a `match` with one arm for each mutant, and one for the original."""

    def __init__(self, source: bytes, mutants: Iterable[Mutant]) -> None:
        self.text = bytearray()
        self._source = source
        self._copied = 0
        # The bytes of each arm and then of their `match`, inner sites first.
        self._spans: list[tuple[range, list[Mutant]]] = []
        sites = defaultdict(list)
        for mutant in mutants:
            sites[mutant.site].append(mutant)
        self._waiting = sorted(
            sites.values(), key=lambda site: (-site[0].change.site.start_byte, site[0].change.site.end_byte)
        )
        self._weave_until(len(source))

    def _weave_until(self, end: int) -> None:
        while self._waiting and self._waiting[-1][0].change.site.start_byte < end:
            self._weave_site(self._waiting.pop())
        self._copy_until(end)

    def _copy_until(self, end: int) -> None:
        self.text += self._source[self._copied : end]
        self._copied = end

    def _weave_site(self, mutants: list[Mutant]) -> None:
        node = mutants[0].change.site
        opening, closing = BRACKETS.get(node.type, ("(", ")"))
        self._copy_until(node.start_byte)
        start = len(self.text)
        # The original comes first, so that the compiler blames a mutant whose type differs.
        numbers = "|".join(str(mutant.number) for mutant in mutants)
        self.text += f"{opening}match gfs_proto::switch::chosen({mutants[0].site}) {{".encode()
        self.text += f" woven if !matches!(woven, Some({numbers})) => {{".encode()
        self._weave_until(node.end_byte)
        self.text += b"}"
        for mutant in mutants:
            arm = len(self.text)
            self.text += f" Some({mutant.number}) => {{{mutant.change.replacement}}}".encode()
            self._spans.append((range(arm, len(self.text)), [mutant]))
        self.text += f" _ => unreachable!() }}{closing}".encode()
        self._spans.append((range(start, len(self.text)), mutants))

    def mutants_at(self, offset: int) -> list[Mutant]:
        """The mutants to blame for an error at this byte."""
        return next((mutants for span, mutants in self._spans if offset in span), [])


def git(*arguments: str) -> str:
    """The output of git in the checkout."""
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def _write_copy(copy: Path, mutants: list[Mutant]) -> dict[str, WovenFile]:
    """Writes only the files that differ, so that cargo builds no more than it must."""
    woven = {}
    of_file = defaultdict(list)
    for mutant in mutants:
        of_file[mutant.file].append(mutant)
    for file in git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        if not (ROOT / file).is_file():
            continue
        woven[file] = WovenFile((ROOT / file).read_bytes(), of_file[file])
        content = woven[file].text + SWITCH.get(file, b"")
        path = copy / file
        if not path.exists() or path.read_bytes() != content:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
            path.chmod((ROOT / file).stat().st_mode)
    return woven


def build(copy: Path, mutants: list[Mutant], refused: set[str], arguments: list[str]) -> list[dict[str, Any]]:
    """Runs cargo until it succeeds, and adds the mutants that don't compile to `refused`.

    Returns cargo's messages about the programs that it has built.
    """
    command = [os.environ.get("CARGO", "cargo"), *arguments, "--locked", "--quiet", "--message-format=json"]
    # A target folder of its own: cargo takes the crates of two checkouts in one folder for the same.
    environment = os.environ | {"CARGO_TARGET_DIR": str(copy / "target"), "CARGO_INCREMENTAL": "1"}
    # Each round but the last drops a mutant.
    while True:
        woven = _write_copy(copy, [mutant for mutant in mutants if mutant.name not in refused])
        done = subprocess.run(command, cwd=copy, env=environment, capture_output=True, text=True)
        messages = [json.loads(line) for line in done.stdout.splitlines()]
        if done.returncode == 0:
            return [message for message in messages if message.get("executable")]
        errors = [one["message"] for one in messages if one.get("message", {}).get("level") == "error"]
        blamed = {
            mutant.name
            for error in errors
            for span in error["spans"]
            if span["is_primary"] and span["file_name"] in woven
            for mutant in woven[span["file_name"]].mutants_at(span["byte_start"])
        }
        if not blamed:
            sys.exit("".join(error["rendered"] for error in errors) + done.stderr)
        refused |= blamed
        print(f"{len(refused)} mutants don't compile: building without them", flush=True)
