"""A plugin for pytest that runs a sample of the tests, as the script `sample` chooses it."""

import os

import pytest


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Keeps one test in SAMPLE, of those that other options have selected."""
    if items:
        one_in = min(int(os.environ.get("SAMPLE") or 1), len(items))
        items[:] = items[-int(os.environ.get("SEED") or 0) % one_in :: one_in]
