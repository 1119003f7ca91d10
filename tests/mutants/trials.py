"""Runs single tests of the woven programs, with a mutant or without."""

import contextlib
import os
import select
import signal
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

INTEGRATION = "integration"


@dataclass(frozen=True)
class Test:
    """One test of a test program."""

    # The crate, or `INTEGRATION`.
    suite: str
    function: str
    program: Path
    folder: Path

    @property
    def name(self) -> str:
        """Differs from that of every other test."""
        return f"{self.suite}::{self.function}"


@dataclass(frozen=True)
class Trial:
    """One run of a test."""

    passed: bool
    seconds: float
    processor_seconds: float
    # Noted only in a run without a mutant.
    sites: list[int]


def list_tests(suite: str, program: Path, folder: Path) -> list[Test]:
    """The tests of a program that are not ignored."""

    def listed(*flags: str) -> set[str]:
        lines = subprocess.check_output([program, "--list", "--format=terse", *flags], text=True).splitlines()
        return {line.removesuffix(": test") for line in lines}

    return [Test(suite, function, program, folder) for function in sorted(listed() - listed("--ignored"))]


class Bench:
    """Holds the programs in the temporary folder, where the other users of a test can reach them."""

    def __init__(self, folder: Path, programs: list[Path]) -> None:
        self._folder = folder
        folder.chmod(0o755)
        subprocess.run(["cp", "--reflink=auto", *programs, folder], check=True)

    def run(self, test: Test, mutant: int | None, seconds_max: float, processor_seconds_max: float) -> Trial:
        """Runs a test in a folder of its own. A test that exceeds a limit has failed."""
        with tempfile.TemporaryDirectory(dir=self._folder, ignore_cleanup_errors=True) as name:
            folder = Path(name)
            folder.chmod(0o1777)
            for program in (test.program.name, "gfs"):
                (folder / program).hardlink_to(self._folder / program)
            (folder / "chosen").write_text("" if mutant is None else str(mutant))
            (folder / "reached").touch()
            (folder / "reached").chmod(0o666)
            limit = ["prlimit", f"--cpu={round(processor_seconds_max)}", "--core=0"]
            environment = {"GFS_BIN": f"{name}/gfs", "TMPDIR": name, "CARGO_MANIFEST_DIR": str(test.folder)}
            # Shrinking takes long, and a saved failure would be tried with the next mutant.
            environment |= {"PROPTEST_MAX_SHRINK_ITERS": "0", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1"}
            started = os.times().elapsed
            process = subprocess.Popen(
                [*limit, folder / test.program.name, "--exact", test.function],
                cwd=test.folder,
                env=os.environ | environment,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                process_group=0,
            )
            processor_seconds = _wait_and_end_group(process, seconds_max)
            sites = sorted({int(site) for site in (folder / "reached").read_text().split()})
            return Trial(process.returncode == 0, os.times().elapsed - started, processor_seconds, sites)


def _wait_and_end_group(process: subprocess.Popen[bytes], seconds_max: float) -> float:
    """Returns the processor time of the process and of the children that it has waited for."""
    ended = os.pidfd_open(process.pid)
    select.select([ended], [], [], seconds_max)
    os.close(ended)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_utime + usage.ru_stime
