"""Commits while the leader of three masters is killed again and again."""

import json

import pytest

from gfs_cluster import GfsCluster
from programs import CONNECTOR, ICEBERG, java, spark_job, started

KILLS = 3


@pytest.fixture(scope="module")
def group():
    with GfsCluster(masters=3, chunkservers=3) as cluster:
        yield cluster


def run_with_kills(group, command, steps, tmp_path):
    """Lets a program make at least so many steps. It checks them itself, and never pauses for a kill."""
    with started(command, tmp_path / "log") as program:
        for _ in range(KILLS):
            program.ask(steps // (KILLS + 1))
            group.kill_master(group.leader())
        program.ask(steps // (KILLS + 1))
        program.finish()


def test_racing_iceberg_writers_lose_no_commit(group, tmp_path):
    settings = group.settings() | {"fs.gfs.lake.masters": group.masters}
    urls = group.url("/table"), group.url("/table", name="lake")
    run_with_kills(group, java("IcebergRace", settings, *urls, jars=[CONNECTOR, ICEBERG]), 52, tmp_path)


def test_each_rename_race_has_one_winner(group, tmp_path):
    run_with_kills(group, java("RenameRaces", group.settings(), group.url("/races")), 1000, tmp_path)


def test_closed_files_have_exact_lengths(group, tmp_path):
    run_with_kills(group, java("ClosedLengths", group.settings(), group.url("/lengths")), 96, tmp_path)


def test_restarted_stream_yields_each_row_once(group, tmp_path):
    rows, files, stuck_batch = 1200, 12, 6

    def query(*arguments):
        job = spark_job("stream", tmp_path, group.spark_defaults(), group.url("/stream"), *arguments)
        return started(job, tmp_path / "log")

    with query(rows, files, stuck_batch) as first:
        assert first.read() == "running"
        group.kill_master(group.leader())
        assert first.read() == "stuck"
    with query() as second:
        assert second.read() == "running"
        group.kill_master(group.leader())
        assert json.loads(second.finish()[-1]) == list(range(rows))
