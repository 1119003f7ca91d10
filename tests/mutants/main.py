"""Changes the code in small ways, and lists the changes that no test notices.

All changes (mutants) are built into one copy of the programs, behind a switch. Each test runs once without a
mutant, which shows the mutants that it reaches. Then each mutant gets the tests that reach it: unit tests
before integration tests, and the quickest first. The exit code is 1 if a mutant survives.
"""

import argparse
import hashlib
import os
import pickle
import re
import signal
import subprocess
import sys
import tempfile
import tomllib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from pathlib import Path

from trials import INTEGRATION, Bench, Test, Trial, list_tests
from weave import ROOT, Mutant, build, find_mutants, git

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
FOLDER = TARGET / "mutants"
# A unit test that needs more processor time is left out: it would run for hundreds of mutants.
UNIT_PROCESSOR_SECONDS_MAX = 5
# A test that takes longer without a mutant is left out.
TEST_SECONDS_MAX = 120
# With a mutant, a test may take this many times as long as without, and `SLACK_SECONDS` more.
SLOWDOWN_MAX = 4
SLACK_SECONDS = 15


@dataclass
class Results:
    """What a run has found out, by the names of tests and mutants."""

    sources_hash: str
    refused: set[str] = field(default_factory=set)
    baselines: dict[str, Trial] = field(default_factory=dict)
    caught_by: dict[str, str] = field(default_factory=dict)
    survived: defaultdict[str, set[str]] = field(default_factory=lambda: defaultdict(set))


def parse_arguments() -> argparse.Namespace:
    """The options."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("files", nargs="*", help="files or folders of the checkout; without any, the lines since BASE")
    add("--base", default="main~1", help="a commit")
    add("--integration", "--stories", nargs="*", default=[], help="parts of the names of integration tests")
    add("--again", action="store_true", help="give the survivors of the last run the tests that are new")
    add("--only", default="", help="try only the mutants whose names match this regular expression")
    add("--tests", default="", help="run only the tests whose names match this regular expression")
    add("--unit-seconds", type=float, default=10, help="time for the unit tests of one mutant (10)")
    add(
        "--integration-count",
        "--story-count",
        type=int,
        default=3,
        help="integration tests for one mutant (3)",
    )
    add("--jobs", type=int, default=2 * (os.cpu_count() or 1), help="tests at a time (two per processor)")
    return parser.parse_args()


def lines_to_change(files: list[str], base: str) -> dict[str, set[int] | None]:
    """The input of `find_mutants`."""
    lines: dict[str, set[int] | None] = {}
    if files:
        lines = dict.fromkeys(git("ls-files", "--error-unmatch", *files).splitlines())
    else:
        for file in git("diff", "--name-only", "--no-renames", "--diff-filter=d", base).splitlines():
            hunks = re.findall(r"^@@ \S+ \+(\d+),?(\d*)", git("diff", "-U0", base, "--", file), re.MULTILINE)
            lines[file] = {int(first) - 1 + at for first, count in hunks for at in range(int(count or 1))}
    product = re.compile(
        r"(proto/(?!macros)\w+|master(/\w+)?|chunkserver|client|gateway|mount|page|cli)"
        r"/src/(?!.*\b(tests|fake|fuzz)\b).*\.rs"
    )
    return {file: wanted for file, wanted in lines.items() if product.fullmatch(file)}


def load_results(mutants: list[Mutant], again: bool) -> Results:
    """The results of the last run, or empty ones."""
    sources_hash = hashlib.sha256("\n".join(mutant.name for mutant in mutants).encode()).hexdigest()
    if not again:
        return Results(sources_hash)
    path = FOLDER / "results"
    results: Results | None = pickle.loads(path.read_bytes()) if path.exists() else None
    if results is None or results.sources_hash != sources_hash:
        sys.exit("the last run had other mutants: name the same files, or run without AGAIN")
    return results


def build_tests(mutants: list[Mutant], results: Results, integration: list[str]) -> tuple[Path, list[Test]]:
    """Returns `gfs`, the unit tests of the crates that have mutants, and the named integration tests."""
    copy = FOLDER / "checkout"
    if not copy.exists() and (TARGET / "debug").exists():
        # The dependencies need not be compiled again.
        (copy / "target").mkdir(parents=True)
        subprocess.run(["cp", "-a", "--reflink=auto", TARGET / "debug", copy / "target"], check=True)
    [gfs] = build(copy, mutants, results.refused, ["build", "--keep-going", "--bin=gfs"])
    # With the program among the packages, the dependencies keep their features.
    arguments = ["test", "--no-run", "--lib", "--package=gfs"] + (
        ["--package=gfs-tests", f"--test={INTEGRATION}"] if integration else []
    )
    for crate in sorted({mutant.file.split("/src/")[0] for mutant in mutants}):
        arguments.append(
            f"--package={tomllib.loads((ROOT / crate / 'Cargo.toml').read_text())['package']['name']}"
        )
    tests = []
    for built in build(copy, mutants, results.refused, arguments):
        suite = built["target"]["name"]
        if built["profile"]["test"] and suite != "gfs_tests":
            listed = list_tests(suite, Path(built["executable"]), Path(built["manifest_path"]).parent)
            tests += [
                one
                for one in listed
                if suite != INTEGRATION or any(part in one.function for part in integration)
            ]
    return Path(gfs["executable"]), sorted(tests, key=lambda test: test.name)


class Hunt:
    """Gives mutants their tests, and notes the results."""

    def __init__(self, bench: Bench, results: Results, options: argparse.Namespace) -> None:
        self._bench = bench
        self._results = results
        self._options = options
        self._tests_of_site: defaultdict[int, list[Test]] = defaultdict(list)
        # A test that has caught one mutant of a function often catches the next.
        self._catchers: defaultdict[tuple[str, str], set[Test]] = defaultdict(set)

    def record_baselines(self, tests: list[Test]) -> None:
        """Runs the tests without a mutant, unless they have passed in the last run."""
        baselines = self._results.baselines

        def record(test: Test) -> None:
            limit = TEST_SECONDS_MAX if test.suite == INTEGRATION else UNIT_PROCESSOR_SECONDS_MAX
            baselines[test.name] = self._bench.run(test, None, TEST_SECONDS_MAX, limit)

        new = [test for test in tests if test.name not in baselines or not baselines[test.name].passed]
        self._in_parallel("tests without a mutant", [partial(record, test) for test in new])
        for test in sorted(tests, key=self._cost):
            for site in baselines[test.name].sites if baselines[test.name].passed else []:
                self._tests_of_site[site].append(test)

    def try_mutants(self, mutants: Iterable[Mutant]) -> None:
        """Tries each mutant until a test fails."""
        self._in_parallel("mutants", [partial(self._try_mutant, mutant) for mutant in mutants])

    def _cost(self, test: Test) -> float:
        """Waiting costs less than computing, because other tests run meanwhile."""
        baseline = self._results.baselines[test.name]
        return baseline.processor_seconds + baseline.seconds / 10

    def _tests_for(self, mutant: Mutant) -> list[Test]:
        catchers = self._catchers[mutant.file, mutant.function]
        tests = sorted(self._tests_of_site[mutant.site], key=lambda test: test not in catchers)
        units = [test for test in tests if test.suite != INTEGRATION]
        spent = accumulate(map(self._cost, units))
        units = [
            test for test, total in zip(units, spent, strict=True) if total <= self._options.unit_seconds
        ]
        return (
            units + [test for test in tests if test.suite == INTEGRATION][: self._options.integration_count]
        )

    def _try_mutant(self, mutant: Mutant) -> None:
        survived = self._results.survived[mutant.name]
        for test in self._tests_for(mutant):
            if test.name in survived:
                continue
            # A busy machine fails tests, too. So it must fail twice, and pass without the mutant.
            if all(self._passes(test, chosen) == (chosen is None) for chosen in (mutant, None, mutant)):
                self._results.caught_by[mutant.name] = test.name
                self._catchers[mutant.file, mutant.function].add(test)
                return
            survived.add(test.name)

    def _passes(self, test: Test, mutant: Mutant | None) -> bool:
        baseline = self._results.baselines[test.name]
        seconds_max = SLOWDOWN_MAX * baseline.seconds + SLACK_SECONDS
        processor_seconds_max = SLOWDOWN_MAX * baseline.processor_seconds + 2
        number = mutant.number if mutant else None
        return self._bench.run(test, number, seconds_max, processor_seconds_max).passed

    def _in_parallel(self, what: str, jobs: list[Callable[[], None]]) -> None:
        pool = ThreadPoolExecutor(self._options.jobs)
        try:
            for done, _ in enumerate(pool.map(lambda job: job(), jobs), start=1):
                if done % 100 == 0 or done == len(jobs):
                    print(f"{done} of {len(jobs)} {what}", flush=True)
        finally:
            pool.shutdown(cancel_futures=True)


def report(mutants: list[Mutant], results: Results) -> bool:
    """Prints the survivors and the counts, and saves all outcomes. Returns whether all are caught."""
    reached = {site for baseline in results.baselines.values() if baseline.passed for site in baseline.sites}
    outcomes = []
    for mutant in mutants:
        if mutant.name in results.refused:
            outcomes.append(("not compilable", mutant.name))
        elif mutant.name in results.caught_by:
            outcomes.append(("caught", f"{mutant.name} ({results.caught_by[mutant.name]})"))
        elif tests := results.survived[mutant.name]:
            outcomes.append(("survived", f"{mutant.name} ({len(tests)} tests)"))
        else:
            outcomes.append(("not tried" if mutant.site in reached else "not reached", mutant.name))
    survivors = [f"{kind}: {what}" for kind, what in outcomes if kind not in ("caught", "not compilable")]
    left_out = [f"left out: {name}" for name, baseline in results.baselines.items() if not baseline.passed]
    path = FOLDER / "outcomes.txt"
    path.write_text("\n".join([f"{kind}: {what}" for kind, what in outcomes] + left_out) + "\n")
    counts = ", ".join(
        f"{count} {kind}" for kind, count in Counter(kind for kind, _ in outcomes).most_common()
    )
    print(*survivors, f"{len(mutants)} mutants: {counts}", sep="\n")
    print(
        f"{len(left_out)} tests were left out: they fail or are too slow without a mutant. All is in {path}"
    )
    return not survivors


def main() -> int:
    """Returns the exit code."""
    options = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    mutants = find_mutants(lines_to_change(options.files, options.base))
    if not mutants:
        print("these lines have no mutants: name FILES, or an older BASE")
        return 0
    FOLDER.mkdir(parents=True, exist_ok=True)
    results = load_results(mutants, options.again)
    wanted = [mutant for mutant in mutants if re.search(options.only, mutant.name)]
    try:
        print(f"building {len(mutants)} mutants", flush=True)
        gfs, tests = build_tests(mutants, results, options.integration)
        with tempfile.TemporaryDirectory(prefix="gfs-", ignore_cleanup_errors=True) as folder:
            hunt = Hunt(Bench(Path(folder), [gfs, *{test.program for test in tests}]), results, options)
            hunt.record_baselines([test for test in tests if re.search(options.tests, test.name)])
            settled = results.refused | results.caught_by.keys()
            hunt.try_mutants(mutant for mutant in wanted if mutant.name not in settled)
    finally:
        # An interrupted run can be continued.
        (FOLDER / "results").write_bytes(pickle.dumps(results))
    return 0 if report(wanted, results) else 1


if __name__ == "__main__":
    sys.exit(main())
