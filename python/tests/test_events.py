"""Watching a directory."""

import asyncio
import threading

import pytest

import gfs


def told(events):
    return [(event.kind, event.path.rsplit("/", 1)[1]) for event in events]


def test_watcher_continues_at_its_bookmark(fs, home):
    events = fs.watch(home)
    fs.write(f"{home}/a", "text")
    fs.rename(f"{home}/a", f"{home}/b")
    first = next(events)
    assert (first.kind, first.entry_kind, first.length) == (gfs.EventKind.CREATED, gfs.Kind.FILE, 4)
    assert told(fs.watch(home, events.bookmark)) == [("moved", "b")]
    assert next(events).moved_from == f"{home}/a"
    assert not events.wait(0.2)
    with pytest.raises(gfs.InvalidInputError):
        fs.watch(home, "no bookmark")


def test_follow_waits_for_the_next_change(fs, home):
    events = fs.watch(home)
    threading.Timer(0.1, fs.mkdir, [f"{home}/d"]).start()
    assert told([next(events.follow())]) == [("created", "d")]


def test_cancelled_task_loses_no_event(fs, home):
    events = fs.watch(home)

    async def first():
        return await anext(aiter(events))

    async def main():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(first(), 0.1)
        fs.mkdir(f"{home}/d")
        return await asyncio.wait_for(first(), 30)

    assert told([asyncio.run(main())]) == [("created", "d")]
