"""The measurements, and their table."""

import statistics
import sys
from collections.abc import Sequence

GFS, HDFS = "gfs", "HDFS"


def rotated(names: Sequence[str], round_number: int) -> list[str]:
    """Another order in each round, so that no system always follows the same one."""
    first = round_number % len(names)
    return [*names[first:], *names[:first]]


def cell(values: list[float]) -> str:
    median = statistics.median(values)
    digits = 0 if median >= 100 else 1 if median >= 10 else 2
    return f"{median:,.{digits}f} ({min(values):,.{digits}f} to {max(values):,.{digits}f})"


class Results:
    def __init__(self) -> None:
        self._rows: dict[str, dict[str, list[float]]] = {}
        self.notes: list[str] = []

    def add(self, row: str, system: str, value: float) -> None:
        print(f"{row}: {system} {value:.2f}", file=sys.stderr)
        self._rows.setdefault(row, {}).setdefault(system, []).append(value)

    def median(self, row: str, system: str) -> float:
        return statistics.median(self._rows[row][system])

    def markdown(self, hdfs_version: str) -> str:
        lines = [f"| median (range) | gfs | HDFS {hdfs_version} | gfs / HDFS |", "|---|---|---|---|"]
        for row, values in self._rows.items():
            cells = [row, cell(values[GFS]), "", ""]
            if HDFS in values:
                cells[2:] = cell(values[HDFS]), f"{self.median(row, GFS) / self.median(row, HDFS):.2f}"
            lines.append(f"| {' | '.join(cells)} |")
        return "\n".join([*lines, "", *(f"- {note}" for note in self.notes)])
