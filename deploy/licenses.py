"""Prints the licences and notices of the third-party code in the program, the wheel and the jar."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from typing import Any

PROJECT = Path(__file__).parent.parent
SHIPPED = ["gfs", "gfs-kube", "gfs-python", "gfs-hadoop"]
LICENSE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright|notice)([-_.].*)?", re.IGNORECASE)
# Some crates bring C code, whose licence lies deeper. These folders of that code are not compiled.
NOT_COMPILED = {
    "build",
    "contrib",
    "docs",
    "examples",
    "programs",
    "snappy",
    "tests",
    "tools",
    "transactions",
}
PREFACE = """\
gfs contains the following third-party code. Where a licence offers a choice, gfs does not choose the GPL.

It also contains Rust's standard library (MIT OR Apache-2.0), and may contain parts of GCC's runtime libraries
(GPL-3.0 with the GCC Runtime Library Exception, which sets no conditions for this program).
"""


def cargo(*arguments: str) -> str:
    """The output of a command of cargo."""
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=PROJECT, text=True)


def shipped_crates() -> list[dict[str, Any]]:
    """The metadata of the third-party crates that are linked on this machine."""
    packages = [f"--package={name}" for name in SHIPPED]
    tree = cargo("tree", "--edges=normal,no-proc-macro", "--prefix=none", *packages)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    crates = json.loads(cargo("metadata", "--format-version=1"))["packages"]
    return [
        crate for crate in crates if crate["source"] and (crate["name"], f"v{crate['version']}") in linked
    ]


def license_files(crate: Path) -> list[Path]:
    """The licences and notices in a crate's folder, relative to it."""
    files = (file.relative_to(crate) for file in crate.rglob("*") if file.is_file() and file.suffix != ".rs")
    return sorted(
        file
        for file in files
        if any(LICENSE_FILE.fullmatch(part) for part in file.parts) and NOT_COMPILED.isdisjoint(file.parts)
    )


def main() -> None:
    """Prints a line for each crate, and then each different text once."""
    lines = [PREFACE]
    users: dict[str, list[str]] = defaultdict(list)
    for crate in shipped_crates():
        name, folder = f"{crate['name']} {crate['version']}", Path(crate["manifest_path"]).parent
        files = license_files(folder)
        lines.append(f"{name}: {crate['license'] or 'see below'}")
        if not files:
            if not crate["license"]:
                sys.exit(f"{name} names no licence, and has no file with one")
            authors = ", ".join(crate["authors"]) or f"the authors of {crate['name']}"
            lines.append(
                f"    Copyright {authors}. The crate has no licence file: see the same licence below."
            )
        for file in files:
            users[(folder / file).read_text(errors="replace").strip()].append(f"{name}, {file}")
    for text, names in users.items():
        lines += ["", "=" * 100, *names, "", text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
