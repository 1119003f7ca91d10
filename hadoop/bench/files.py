"""Streams, small files and listings, from one thread. Stopwatch.java checks all that it reads."""

import statistics
from collections.abc import Iterator
from dataclasses import dataclass

from programs import Program
from results import GFS, Results, rotated

# One listing is too short to measure alone.
LISTINGS = 10


@dataclass
class Files:
    stopwatch: Program
    urls: dict[str, str]
    rounds: int
    results: Results

    def _seconds(self, operation: str, url: str, count: int) -> float:
        return float(self.stopwatch.ask(operation, url, count))

    def _turns(self) -> Iterator[tuple[int, str]]:
        """Rounds and systems. Round 0 warms the JVMs up."""
        for number in range(self.rounds + 1):
            for system in rotated(list(self.urls), number):
                yield number, system

    def streams(self, mib: int) -> None:
        for number, system in self._turns():
            for operation, row in ("write-stream", "write"), ("read-stream", "cached read of"):
                seconds = self._seconds(operation, f"{self.urls[system]}/stream-{number}", mib)
                if number:
                    self.results.add(f"{row} {mib} MiB, MB/s", system, (mib << 20) / 1e6 / seconds)

    def small(self, count: int) -> None:
        for number, system in self._turns():
            for operation, row in ("write-small", "write 4 KiB and rename"), ("read-small", "read 4 KiB"):
                seconds = self._seconds(operation, f"{self.urls[system]}/small-{number}", count)
                if number:
                    self.results.add(f"{row}, ms", system, 1000 * seconds / count)

    def listing(self, count: int) -> None:
        rows = {
            "list": f"list {count:,} files, ms",
            "list-located": "list them with locations, ms",
            "list-then-locate": "list them, then locate each, ms",
        }
        for url in self.urls.values():
            self._seconds("write-small", f"{url}/listed", count)
        for number, system in self._turns():
            for operation, row in rows.items():
                times = [
                    self._seconds(operation, f"{self.urls[system]}/listed", count) for _ in range(LISTINGS)
                ]
                if number:
                    self.results.add(row, system, 1000 * statistics.mean(times))
        plain, located, each = (self.results.median(row, GFS) for row in rows.values())
        self.results.notes.append(
            f"On gfs, a listing with locations takes {located / plain:.1f} times as long as a plain one, "
            f"and {each / plain:.1f} times if each file is located by a call of its own, as Spark does."
        )
