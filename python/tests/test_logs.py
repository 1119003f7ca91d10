"""Records, bookmarks and waiting."""

import threading

import pytest

import gfs


def payloads(records):
    return [record.payload for record in records]


@pytest.fixture
def log(fs, home):
    return fs.log(f"{home}/logs/events", parents=True)


def test_record_with_a_repeated_id_is_read_once(log):
    record_id = log.append("one")
    log.append("one", id=record_id)
    other = log.append(b"")
    assert list(log.read()) == [gfs.Record(record_id, b"one"), gfs.Record(other, b"")]


def test_many_records_are_appended_in_order_and_once(log):
    lines = [b"%0100d" % number for number in range(10_000)]
    ids = log.append_all(iter(lines))
    assert log.append_all(lines, first_id=ids[0]) == ids
    assert log.append_all([]) == []
    with pytest.raises(TypeError, match="use append"):
        log.append_all("one")
    with pytest.raises(gfs.InvalidInputError, match="reserve_ids"):
        log.append_all(["a", "b"], first_id=log.new_id())
    assert list(log.read()) == list(zip(ids, lines, strict=True))


def test_generator_may_use_its_buffer_again(log):
    def records():
        buffer = bytearray()
        for text in b"one", b"two":
            buffer[:] = text
            yield buffer

    log.append_all(records())
    assert [record.payload for record in log.read()] == [b"one", b"two"]


def test_bookmark_continues_after_a_rotation(fs, log):
    log.append("one")
    log.append("two")
    records = log.read()
    assert next(records).payload == b"one"
    fs.rename(log.path, f"{log.path}.1")
    rotated = fs.log(log.path)
    rotated.append("three")
    assert payloads(rotated.read(records.bookmark)) == [b"two", b"three"]


def test_reader_waits_for_new_records(log):
    log.append("old")
    records = log.read_new()
    assert not records.wait(0.3)
    assert payloads(records) == []
    appender = threading.Timer(0.2, log.append, ["new"])
    appender.start()
    assert next(records.follow()).payload == b"new"
    appender.join()
    log.append("newer")
    assert records.wait(60)
    assert payloads(records) == [b"newer"]


def test_bad_records_ids_and_bookmarks_are_refused(log):
    for call in [
        lambda: log.append(bytes(1 << 20)),
        lambda: log.append("a", id="7"),
        lambda: log.read("start"),
    ]:
        with pytest.raises(gfs.InvalidInputError):
            call()
    assert payloads(log.read()) == []
