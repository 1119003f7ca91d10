"""One cluster and one JVM for the tests that leave the servers alone, and a directory for each test."""

import itertools

import pytest

from gfs_cluster import GfsCluster
from programs import java, started
from shell import Shell

numbers = itertools.count()


@pytest.fixture(scope="session")
def cluster():
    with GfsCluster(masters=1, chunkservers=3, volumes=1) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def shell(cluster):
    with started(java("Shell", {})) as program:
        yield Shell(program, cluster.settings())
        program.finish()


@pytest.fixture
def home(cluster):
    path = f"/test-{next(numbers)}"
    cluster.gfs("mkdir", path)
    return path


@pytest.fixture
def url(cluster, home):
    return cluster.url(home)
