"""Old versions and object locks."""

import errno
from datetime import UTC, datetime, timedelta

import pytest

import gfs

GOVERNANCE, COMPLIANCE = gfs.RetentionMode.GOVERNANCE, gfs.RetentionMode.COMPLIANCE


def in_days(days):
    return datetime.now(UTC).replace(microsecond=0) + timedelta(days=days)


def test_replaced_and_removed_files_stay_as_versions(fs, home):
    path = f"{home}/d/a"
    assert fs.set_versioning(home, "on").versioning is gfs.Versioning.ON
    first = fs.write(path, "one", parents=True).version_id
    with fs.open(path, "w") as file:
        file.write("three")
    fs.remove(f"{home}/d", recursive=True)
    marker, *files = fs.versions(path)
    assert (marker.is_marker(), marker.is_latest(), marker.id) == (True, True, fs.file_version(path).id)
    assert [fs.read(version.file.id) for version in files] == [b"three", b"one"]
    assert [version.key for version in fs.old_versions(home, prefix="d/")] == ["d/a"] * 3
    assert (fs.usage(home).versions, fs.usage(home).version_bytes) == (3, 8)
    with pytest.raises(gfs.InvalidInputError, match="delete marker"):
        fs.restore_version(path, marker.id)
    with pytest.raises(gfs.NotEmptyError):
        fs.set_versioning(home, gfs.Versioning.OFF)

    assert fs.restore_version(path).size == 5
    fs.restore_version(path, first)
    assert fs.read(path) == b"one"
    fs.remove_version(path, first)
    assert fs.read(path) == b"three"
    with pytest.raises(FileNotFoundError):
        fs.file_version(path, first)
    assert fs.mark_deleted(f"{home}/never") == fs.file_version(f"{home}/never").id


def test_lock_keeps_files_until_their_retention_ends(fs, home):
    lock = gfs.ObjectLock(default=(GOVERNANCE, timedelta(days=1)), longest=timedelta(days=30))
    assert fs.set_object_lock(home, lock).object_lock == lock
    path = f"{home}/a"
    file = fs.write(path, "one")
    assert (file.is_immutable, file.retention.mode) == (True, GOVERNANCE)
    for refused in (
        lambda: fs.remove_version(path, file.version_id),
        lambda: fs.retain(path, clear=True),
        lambda: fs.open(path, "a"),
        lambda: fs.open(path, "r+"),
        lambda: fs.rename(path, f"{home}/b"),
    ):
        with pytest.raises(gfs.ProtectedError) as caught:
            refused()
        assert caught.value.errno == errno.EPERM
    assert fs.retain(path, legal_hold=True).retention == file.retention
    assert fs.retain(path, clear=True, legal_hold=False, bypass_governance=True).retention is None
    fs.remove_version(path, file.version_id)

    strict = gfs.Retention(COMPLIANCE, in_days(2))
    with fs.open(path, "w", retention=strict, legal_hold=True) as new:
        new.write("two")
    kept = fs.stat(path)
    assert (kept.retention, kept.legal_hold) == (strict, True)
    fs.write(path, "three")
    with pytest.raises(PermissionError, match="compliance"):
        fs.remove_version(path, kept.version_id, bypass_governance=True)
    with pytest.raises(gfs.InvalidInputError, match="longest-retention"):
        fs.retain(path, gfs.Retention(COMPLIANCE, in_days(31)), version=kept.version_id)


def test_retention_outside_a_lock_is_refused(fs, home):
    with pytest.raises(gfs.InvalidInputError, match="object lock"):
        fs.write(f"{home}/a", "", retention=gfs.Retention(COMPLIANCE, in_days(1)))
    with pytest.raises(ValueError, match="complaince"):
        fs.write(f"{home}/a", "", retention=gfs.Retention("complaince", in_days(1)))
    assert fs.listdir(home) == []


def test_events_name_their_versions(fs, home):
    fs.set_versioning(home, "on")
    events = fs.watch(home)
    first = fs.write(f"{home}/a", "one").version_id
    marker = fs.mark_deleted(f"{home}/a")
    fs.remove_version(f"{home}/a", first)
    told = [(event.kind, event.version) for event in events]
    assert told == [("created", first), ("removed", marker), ("version_removed", first)]
