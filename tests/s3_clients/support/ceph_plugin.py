"""Adapts Ceph's s3-tests to gfs, and counts the tests that pass. `../ceph` loads it into pytest."""
import contextlib
import os

import pytest
from s3tests import functional

# It waits for two days, and an object of one day expires at the midnight after that day. So it fails at times, and isn't counted.
RACY = "test_lifecycle_expiration_size_lt"
# The short form leaves out the tests with this mark. They wait for days of lifecycle rules, which is most of a run.
IS_SHORT = os.environ.get("QUICK") == "1"
WAITING_MARK = "lifecycle_expiration"
# In the full form, the number in docs/reference/s3-api.md without the racy test.
PASSING_MIN = 418 if IS_SHORT else 436
NEEDS_EMPTY_CLUSTER = "test_list_buckets_paginated"

# A test with several cases counts once, and only if all pass.
has_passed = {}


def choose_prefix():
    """Gives each test its own buckets, so that one which can't be removed fails no later test."""
    functional.prefix = functional.choose_bucket_prefix("test-{random}-")


def remove_buckets():
    """Unlike the original teardown, this doesn't call IAM. Buckets with locked objects stay."""
    with contextlib.suppress(Exception):
        functional.nuke_prefixed_buckets(functional.prefix)


def pytest_addoption(parser):
    parser.addoption("--require-documented-count", action="store_true", help="fail only if too few tests pass")


def pytest_configure():
    functional.setup, functional.teardown = choose_prefix, remove_buckets


def pytest_collection_modifyitems(items):
    items.sort(key=lambda item: item.name != NEEDS_EMPTY_CLUSTER)
    if IS_SHORT:
        items[:] = [item for item in items if not item.get_closest_marker(WAITING_MARK)]


def pytest_runtest_logreport(report):
    test = report.nodeid.partition("[")[0]
    if not test.endswith(RACY):
        has_passed[test] = has_passed.get(test, True) and report.passed


def pytest_sessionfinish(session, exitstatus):
    is_complete = exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED)
    if is_complete and session.config.option.require_documented_count:
        session.exitstatus = pytest.ExitCode.OK if sum(has_passed.values()) >= PASSING_MIN else pytest.ExitCode.TESTS_FAILED


def pytest_unconfigure(config):
    if config.option.require_documented_count:
        print(f"ceph: {sum(has_passed.values())} of {len(has_passed)} tests pass; at least {PASSING_MIN} must")
