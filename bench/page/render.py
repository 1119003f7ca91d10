"""Writes docs/benchmarks.md from template.md and the results of measure.py.

In the template, `{{ROW; FIELD FIELD ..}}` stands for cells with figures of a row of gfs-bench:

    gfs, limit, ratio, p50, p99   the median of the rounds
    ratio..                       three cells: the median, the lowest and the highest
    ratio>=0.75, gfs<=5           two cells: the goal, and whether the median meets it

`{{machine}}`, `{{rounds}}`, `{{minutes}}`, `{{commands}}` and `{{versions}}` describe the run.
"""

import argparse
import json
import re
import sys
from pathlib import Path
from statistics import fmean, median
from typing import Any

HERE = Path(__file__).resolve().parent
Sample = dict[str, Any]


def format_number(value: float) -> str:
    """Three digits, or all before the point.

    >>> [format_number(value) for value in (0, 0.7496, 1.5, 28.84, 12770.2)]
    ['0', '0.750', '1.50', '28.8', '12,770']
    """
    decimals = sum(0 < value < limit for limit in (1, 10, 100))
    return f"{value:,.{decimals}f}"


def values_by_round(samples: list[Sample], field: str, rounds: int) -> list[float]:
    """A round that consists of many short turns has their mean.

    >>> values_by_round([{"gfs": gfs, "limit": 2} for gfs in (1, 3, 4, 8)], "ratio", 2)
    [1.0, 3.0]
    """
    if field == "ratio":
        ours, limits = (values_by_round(samples, side, rounds) for side in ("gfs", "limit"))
        return [value / limit for value, limit in zip(ours, limits, strict=True)]
    percentile = {"p50": 0, "p99": 1}.get(field)
    values = [sample[field] if percentile is None else sample["times_ms"][percentile] for sample in samples]
    turns = len(values) // rounds
    return [fmean(values[first : first + turns]) for first in range(0, len(values), turns)]


def format_cells(samples: list[Sample], field: str, rounds: int) -> str:
    """The cells of one field of the template.

    >>> samples = [{"gfs": gfs, "limit": 2} for gfs in (8, 2, 3)]
    >>> [format_cells(samples, field, 3) for field in ("gfs", "ratio..", "ratio>=2", "gfs<=3")]
    ['3.00', '**1.50** | 1.00 | 4.00', '≥ 2 | no', '≤ 3 | yes']
    """
    parsed = re.fullmatch(r"(gfs|limit|ratio|p50|p99)(?:(\.\.)|([<>])=([\d.]+))?", field)
    if not parsed:
        sys.exit(f"the template has the unknown field {field!r}: see render.py --help")
    name, has_range, sign, goal = parsed.groups()
    values = values_by_round(samples, name, rounds)
    middle = median(values)
    if goal:
        is_met = middle >= float(goal) if sign == ">" else middle <= float(goal)
        return f"{'≥' if sign == '>' else '≤'} {goal} | {'yes' if is_met else 'no'}"
    if has_range:
        return f"**{format_number(middle)}** | {format_number(min(values))} | {format_number(max(values))}"
    return format_number(middle)


def render(template: str, run: dict[str, Any]) -> str:
    parts, rounds = run["parts"], run["rounds"]
    if failed := [name for name, part in parts.items() if part["failed"]]:
        sys.exit(f"these parts have failed: {failed}. Continue with measure.py --resume")
    rows = {row["workload"]: row["samples"] for part in parts.values() for row in part["rows"]}
    facts = {
        "machine": re.sub(r" on /dev/.*|; all servers.*", "", next(iter(parts.values()))["machine"]),
        "rounds": str(rounds),
        "minutes": str(round(sum(part["seconds"] for part in parts.values()) / 60)),
        "commands": "\n".join(f"gfs-bench {part} --rounds {rounds}" for part in parts),
        "versions": "\n".join(f"| {name} | `{version}` |" for name, version in run["versions"].items()),
    }

    def fill(placeholder: re.Match[str]) -> str:
        name, _, fields = placeholder[1].partition(";")
        if name in facts:
            return facts[name]
        if name not in rows or len(rows[name]) % rounds:
            sys.exit(f"the results lack {rounds} rounds of {name!r}: correct the template, or measure again")
        return " | ".join(format_cells(rows[name], field, rounds) for field in fields.split())

    return re.sub(r"\{\{(.*?)\}\}", fill, template)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--results", type=Path, default=HERE / "results.json")
    parser.add_argument("--page", type=Path, default=HERE.parents[1] / "docs/benchmarks.md")
    parser.add_argument("--check", action="store_true", help="only check that the page is up to date")
    arguments = parser.parse_args()
    text = render((HERE / "template.md").read_text("utf-8"), json.loads(arguments.results.read_text()))
    if not arguments.check:
        arguments.page.write_text(text, "utf-8")
    elif arguments.page.read_text("utf-8") != text:
        sys.exit(f"{arguments.page} is generated: edit bench/page/template.md, and run `make bench-render`")


if __name__ == "__main__":
    main()
