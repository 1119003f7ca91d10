"""Gives each proof a namespace of its own, and describes it after a failure."""

import contextlib
import os
from collections.abc import Generator, Iterator

import pytest

from frame import Namespace, Release, kubectl, nodes, recycle_disks
from frame.namespaces import namespaces_of_proofs

# The namespaces that the running proof can use.
in_use: list[Namespace] = []
# Those that outlast it.
shared_namespaces: set[Namespace] = set()


def uncordon_all() -> None:
    """Undoes the drains of a proof."""
    kubectl("uncordon", *(node.name for node in nodes()))


@contextlib.contextmanager
def new_namespace() -> Iterator[Namespace]:
    """A namespace that is removed afterwards, unless KEEP is set."""
    in_use.append(namespace := Namespace.create())
    yield namespace
    in_use.remove(namespace)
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
    uncordon_all()
    left = namespaces_of_proofs()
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
    """One namespace for all proofs of a file."""
    with new_namespace() as namespace:
        shared_namespaces.add(namespace)
        yield namespace


@pytest.fixture(scope="module")
def shared(shared_namespace: Namespace) -> Release:
    """One installation for all proofs of a file."""
    return shared_namespace.install()


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skips the proofs that need more nodes."""
    for item in items:
        if (mark := item.get_closest_marker("nodes")) and len(nodes()) < mark.args[0]:
            item.add_marker(pytest.mark.skip(reason=f"it needs NODES={mark.args[0]}"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds pods, Events and logs to the report of a failure."""
    report = yield
    if report.failed:
        report.sections += [(f"namespace {namespace.name}", namespace.report()) for namespace in in_use]
    return report
