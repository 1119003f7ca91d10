"""Gives each test a namespace of its own, and describes it after a failure."""

import contextlib
import os
import time
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from frame import Namespace, Release, items, kubectl, nodes, recycle_disks
from frame.commands import RUN
from frame.namespaces import namespaces_of_tests

# The namespaces that the running test can use.
in_use: list[Namespace] = []
# Those that outlast it.
shared_namespaces: set[Namespace] = set()


def uncordon_all() -> None:
    """Undoes the drains of a test."""
    if cordoned := [node["metadata"]["name"] for node in items("nodes") if node["spec"].get("unschedulable")]:
        kubectl("uncordon", *cordoned)


@contextlib.contextmanager
def new_namespace() -> Iterator[Namespace]:
    """A namespace that is removed afterwards, unless KEEP is set."""
    in_use.append(namespace := Namespace.create())
    yield namespace
    in_use.remove(namespace)
    if not os.environ.get("BESIDE"):
        uncordon_all()
    if not os.environ.get("KEEP"):
        # A pod in one namespace may have a volume of the release in another.
        for user in in_use:
            if user not in shared_namespaces:
                user.remove_users()
        namespace.remove()


@pytest.fixture(scope="session", autouse=True)
def clean_cluster() -> None:
    """Removes what earlier runs have left."""
    if os.environ.get("BESIDE"):
        return
    uncordon_all()
    left = namespaces_of_tests()
    for namespace in left:
        namespace.remove_users()
    for namespace in left:
        namespace.remove()
    recycle_disks()


@pytest.fixture
def namespace() -> Iterator[Namespace]:
    """An empty namespace."""
    with new_namespace() as namespace:
        yield namespace


@pytest.fixture
def other_namespace() -> Iterator[Namespace]:
    """A second empty namespace."""
    with new_namespace() as namespace:
        yield namespace


@pytest.fixture
def release(namespace: Namespace) -> Release:
    """A new installation."""
    return namespace.install()


@pytest.fixture(scope="module")
def shared_namespace() -> Iterator[Namespace]:
    """One namespace for all tests of a file."""
    with new_namespace() as namespace:
        shared_namespaces.add(namespace)
        yield namespace


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    """One installation for all tests of a file."""
    return shared_namespace.install()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declares the setting that `run` passes."""
    parser.addini("skips_file", "gets a line for each skipped test", default=os.devnull)


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skips the tests that need more nodes."""
    if (mark := item.get_closest_marker("nodes")) and len(nodes()) < mark.args[0]:
        pytest.skip(f"it needs NODES={mark.args[0]}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds pods, Events and logs to the report of a failure, and saves it among the cluster's logs."""
    report = yield
    if report.skipped and isinstance(report.longrepr, tuple):
        with Path(item.config.getini("skips_file")).open("a") as skips:
            skips.write(f"{report.nodeid}\t{report.longrepr[2].removeprefix('Skipped: ')}\n")
    if report.failed:
        report.sections += [(f"namespace {namespace.name}", namespace.report()) for namespace in in_use]
        # pytest shows a failure only at the end, which may be an hour away.
        parts = [report.nodeid, report.longreprtext, *(text for _, text in report.sections)]
        (RUN / "log" / f"failed-{time.strftime('%H%M%S')}").write_text("\n".join(parts))
    return report
