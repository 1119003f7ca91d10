"""The programs of docs/use/python.md, also while they and the servers are killed; and the types."""

import contextlib
import json
import os
import random
import re
import subprocess
import sys
from pathlib import Path

import pytest

import gfs
from cluster import TIMEOUT_SECONDS, Cluster, wait_until

PROJECT = Path(__file__).parents[1]
EXAMPLES = PROJECT / "examples"


def run(*arguments):
    ended = subprocess.run(
        [sys.executable, *arguments],
        cwd=PROJECT,
        capture_output=True,
        text=True,
        timeout=2 * TIMEOUT_SECONDS,
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


@pytest.fixture
def start():
    with contextlib.ExitStack() as stack:

        def start(name, *arguments, **options):
            command = [sys.executable, EXAMPLES / name, *arguments]
            process = stack.enter_context(subprocess.Popen(command, text=True, **options))
            stack.callback(process.kill)
            return process

        yield start


def test_manual_shows_the_examples_as_they_are():
    shown = re.findall(r"```python\n(.*?)```", (PROJECT.parent / "docs/use/python.md").read_text(), re.DOTALL)
    assert sorted(shown) == sorted(example.read_text() for example in EXAMPLES.glob("*.py"))


def test_stubs_match_the_native_module():
    assert "Success" in run("-m", "mypy.stubtest", "--mypy-config-file=pyproject.toml", "gfs._native")


def test_ordinary_uses_pass_the_type_checker():
    program = """
import typing, gfs
fs = gfs.Gfs()
fs.write("/b", "", xattrs=fs.xattrs("/a"))
file: typing.IO[bytes] = fs.open("/a", "rb")
"""
    assert "Success" in run("-m", "mypy", "-c", program)


def test_collector_repeats_while_servers_are_too_few(start, tmp_path):
    program = (EXAMPLES / "collect.py").read_text().replace("gfs.Gfs()", "gfs.Gfs(patience=2)")
    (tmp_path / "collect.py").write_text(program)
    with Cluster(masters=1, chunkservers=0) as cluster:
        environment = os.environ | {"GFS_MASTERS": cluster.masters}
        collector = start(
            tmp_path / "collect.py", stdin=subprocess.PIPE, stderr=subprocess.PIPE, env=environment
        )
        print("a line", file=collector.stdin, flush=True)
        for _ in range(2):
            assert "chunkserver" in collector.stderr.readline()


def test_quickstart_and_table_can_run_twice():
    for _ in range(2):
        assert run(EXAMPLES / "quickstart.py").splitlines() == [
            "640 61 bytes monday",
            "Files are broken into chunks.",
            "Each chunk has three replicas.",
        ]
        assert run(EXAMPLES / "table.py") == "50\n"


def test_turns_count_each_run_once(start):
    programs = [start("turns.py", stdout=subprocess.PIPE) for _ in range(4)]
    assert sorted(program.stdout.read() for program in programs) == ["1\n", "2\n", "3\n", "4\n"]


def test_events_count_once_whatever_is_killed(own_cluster, start):
    fs = gfs.Gfs()
    collectors = {word: start("collect.py", stdin=subprocess.PIPE) for word in ("red", "blue")}
    counter = start("count.py")

    def counts():
        return json.loads(fs.read("/logs/count"))["counts"] if fs.exists("/logs/count") else {}

    def restart_counter():
        counter.kill()
        counter.wait()
        start("count.py")

    faults = [lambda: own_cluster.kill("chunkserver"), restart_counter, lambda: own_cluster.kill("master")]
    for number, fault in enumerate(faults):
        for word, collector in collectors.items():
            collector.stdin.write(f"{word} event\n" * 300)
            collector.stdin.flush()
        wait_until(lambda done=600 * number: sum(counts().values()) > done, "more events are counted")
        fault()
    for collector in collectors.values():
        collector.stdin.write("last event\n")
        collector.stdin.close()
        assert collector.wait(TIMEOUT_SECONDS) == 0
    wait_until(lambda: counts().get("last") == 2, "the last events are counted")
    assert counts() == {"red": 900, "blue": 900, "last": 2}


def test_all_jobs_are_done_whatever_is_killed(own_cluster, start):
    fs = gfs.Gfs()
    fs.mkdir("/jobs/done", parents=True)
    jobs = {f"{number:03}": f"job {number}" for number in range(120)}
    for name, text in jobs.items():
        fs.write(f"/jobs/new/{name}", text, parents=True)
    first = start("jobs.py", "first")
    start("jobs.py", "second")
    wait_until(lambda: fs.listdir("/jobs/done"), "a job is done")
    first.kill()
    own_cluster.kill("master")
    own_cluster.kill("chunkserver")
    start("jobs.py", "first")

    def is_done():
        return not fs.listdir("/jobs/new") and not list(fs.find("/jobs/taken", kind="file"))

    wait_until(is_done, "no job is left")
    assert {name: fs.read_text(f"/jobs/done/{name}") for name in jobs} == {
        name: text.upper() for name, text in jobs.items()
    }


def test_mirror_copies_what_changed_despite_kills(own_cluster, start, tmp_path):
    fs = gfs.Gfs()
    files = {f"{number % 3}/{number}": random.randbytes(number * 70_000) for number in range(30)}
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(content)
    mirror = start("mirror.py", tmp_path, "/mirror", stdout=subprocess.DEVNULL)
    wait_until(lambda: fs.exists("/mirror") and fs.usage("/mirror").files, "a file is copied")
    own_cluster.kill("chunkserver")
    own_cluster.kill("master")
    assert mirror.wait(TIMEOUT_SECONDS) == 0

    files["1/1"] = b"changed"
    (tmp_path / "1/1").write_bytes(files["1/1"])
    assert run(EXAMPLES / "mirror.py", tmp_path, "/mirror") == "/mirror/1/1\n"
    assert all(fs.read(f"/mirror/{name}") == content for name, content in files.items())
