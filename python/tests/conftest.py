"""One cluster for all tests that leave its servers alone, and a directory in it for each test."""

import itertools
import os

import pytest

import gfs
from cluster import Cluster

numbers = itertools.count()
# With GFS_IN_VOLUME=1, the directories of the tests are in a volume.
IN_VOLUME = os.environ.get("GFS_IN_VOLUME") == "1"


@pytest.fixture(scope="session")
def cluster():
    with Cluster(masters=1, chunkservers=3, volumes=int(IN_VOLUME)) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def only_our_masters(cluster, monkeypatch):
    monkeypatch.setenv("GFS_MASTERS", cluster.masters)


@pytest.fixture(scope="session")
def connection(cluster):
    with gfs.Gfs(cluster.masters) as fs:
        yield fs


@pytest.fixture
def fs(connection):
    return connection


@pytest.fixture
def home(connection):
    path = f"{'/vol1' if IN_VOLUME else ''}/test-{next(numbers)}"
    connection.mkdir(path)
    return path


@pytest.fixture
def own_cluster(only_our_masters, monkeypatch):
    """A cluster whose servers the test may kill or pause."""
    with Cluster(masters=1, chunkservers=4) as cluster:
        monkeypatch.setenv("GFS_MASTERS", cluster.masters)
        yield cluster
