"""Open files behave as Python's own."""

import csv
import gc
import io
import random
import zipfile
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

import gfs

MIB = 1 << 20


@pytest.fixture
def path(home):
    return f"{home}/file"


@pytest.mark.parametrize("seed", range(3))
def test_random_calls_match_a_local_file(fs, path, tmp_path, seed):
    chance = random.Random(seed)
    start = chance.randbytes(4 * MIB + 17)
    fs.write(path, start)
    (tmp_path / "file").write_bytes(start)

    def read_into(file, size):
        buffer = bytearray(size)
        return file.readinto(buffer), buffer

    calls = [
        *[lambda file, size, data: file.read(size)] * 4,
        *[lambda file, size, data: read_into(file, size)] * 2,
        *[lambda file, size, data: file.write(data)] * 2,
        *[lambda file, size, data: file.seek(size)] * 2,
        lambda file, size, data: file.seek(size % 1000, io.SEEK_CUR),
        lambda file, size, data: file.seek(-(size % 1000), io.SEEK_END),
        lambda file, size, data: file.readline(),
        lambda file, size, data: file.readline(size % 100),
        lambda file, size, data: file.read(),
        lambda file, size, data: file.truncate((3 << 20) + size),
    ]
    # Without a buffer, because Python's own keeps bytes that were truncated.
    with fs.open(path, "r+b") as ours, open(tmp_path / "file", "r+b", buffering=0) as local:
        for step in range(120):
            call = chance.choice(calls)
            size = chance.randrange(chance.choice([2, 100, 100_000, 3 * MIB]))
            data = chance.randbytes(size)
            is_same = call(ours, size, data) == call(local, size, data)
            assert is_same, f"step {step}: call {calls.index(call)} with {size}"
            assert ours.tell() == local.tell()
    assert fs.read(path) == (tmp_path / "file").read_bytes()


@pytest.mark.parametrize("size", [1000, 65_537, MIB, MIB + 1, 20 * MIB])
def test_file_is_read_in_pieces_of_any_size(fs, path, size):
    data = random.randbytes(3 * MIB + 5)
    fs.write(path, data)
    with fs.open(path, "rb") as file:
        pieces = list(iter(lambda: file.read(size), b""))
        assert b"".join(pieces) == data
        assert all(len(piece) == size for piece in pieces[:-1])
        file.seek(0)
        assert b"".join(iter(file.read1, b"")) == data


def test_new_file_appears_when_it_is_closed(fs, path):
    fs.write(path, "old", permissions=0o600)
    with fs.open(path, "w+b") as file:
        file.write(b"new")
        file.seek(0)
        assert (file.read(), fs.read(path)) == (b"new", b"old")
    assert (fs.read(path), fs.stat(path).permissions) == (b"new", 0o600)


@pytest.mark.parametrize("mode", ["w", "wb"])
def test_exception_discards_a_new_file(fs, home, path, mode):
    def write_and_fail():
        with fs.open(path, mode) as file:
            file.write("half")
            file.flush()
            raise RuntimeError

    fs.write(path, "old")
    with pytest.raises(RuntimeError):
        write_and_fail()
    with pytest.raises(LookupError):
        fs.open(path, "w", encoding="no such encoding")
    gc.collect()
    assert fs.read(path) == b"old"
    assert fs.listdir(home) == ["file"]


def test_file_that_is_not_closed_is_stored(fs, path):
    fs.open(path, "w").write("text")
    gc.collect()
    assert fs.read(path) == b"text"


def test_one_of_two_exclusive_files_is_stored(fs, path):
    first, second = fs.open(path, "xb"), fs.open(path, "xb")
    first.write(b"first")
    assert first.commit().size == 5
    with pytest.raises(FileExistsError):
        second.close()
    with pytest.raises(FileExistsError):
        fs.open(path, "x")
    assert (second.closed, fs.read(path)) == (True, b"first")


def test_appended_lines_of_several_writers_stay_whole(fs, path):
    def lines_of(writer):
        return [f"{writer} {number} {'x' * 500}\n" for number in range(700)]

    def append(writer):
        with fs.open(path, "a") as file:
            file.writelines(lines_of(writer))

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(append, "abc"))
    with fs.open(path) as file:
        lines = list(file)
    assert sorted(lines, key=lambda line: line[0]) == lines_of("a") + lines_of("b") + lines_of("c")


def test_long_append_is_made_in_pieces(fs, path):
    data = random.randbytes(MIB + 3)
    fs.write(path, "head")
    with fs.open(path, "ab") as file:
        assert (file.tell(), file.write(data), file.tell()) == (4, len(data), 4 + len(data))
    assert fs.read(path) == b"head" + data


def test_calls_at_offsets_leave_the_position(fs, path):
    with fs.open(path, "r+b", create=True, replication=2) as file:
        file.write(b"ab")
        file.write_at(4, "ef")
        assert (file.append("g"), file.read_at(1, 100), file.tell()) == (6, b"b\0\0efg", 2)
        file.sync()
        assert (file.size, file.stat().replication, file.id) == (7, 2, fs.stat(path).id)


def test_reader_at_the_end_sees_what_is_appended(fs, path):
    fs.write(path, "one\n")
    with fs.open(path, "rb") as reader, fs.open(path, "ab") as writer:
        assert list(reader) == [b"one\n"]
        writer.append("two\n")
        assert list(reader) == [b"two\n"]


def test_reader_that_reads_ahead_sees_the_file_grow(fs, path):
    fs.write(path, bytes(4 * MIB))
    with fs.open(path, "rb") as reader, fs.open(path, "ab") as writer:
        for _ in range(4):
            reader.read(MIB)
        writer.append("more")
        assert reader.read() == b"more"


def test_only_a_held_file_outlives_its_name(fs, path):
    fs.write(path, "text")
    with fs.open(path, "r+b") as file:
        file.hold()
        fs.remove(path, forever=True)
        file.write(b"T")
        assert file.read_at(0, 4) == b"Text"

    fs.write(path, "text")
    file = fs.open(path, "r+b")
    fs.remove(path, forever=True)
    file.write(b"lost")
    with pytest.raises(gfs.NotFoundError):
        file.close()
    assert file.closed


def test_other_libraries_use_the_files(fs, path):
    with fs.open(path, "w", newline="", encoding="latin-1") as file:
        csv.writer(file).writerows([["ä", "b\nc"]])
    assert fs.read(path) == b'\xe4,"b\nc"\r\n'
    with fs.open(path, "wb") as file, zipfile.ZipFile(file, "w") as archive:
        archive.writestr("inner", "text")
    with fs.open(path, "rb") as file, zipfile.ZipFile(file) as archive:
        assert archive.read("inner") == b"text"

    numbers, read = numpy.arange(300_000.0).reshape(3, -1), numpy.empty((3, 100_000))
    fs.write(path, numbers)
    with fs.open(path, "rb") as file:
        assert file.readinto(read) == numbers.nbytes
    assert (read == numbers).all()


def test_misuse_raises_what_a_local_file_raises(fs, path):
    with fs.open(path, "wb") as file, pytest.raises(io.UnsupportedOperation):
        file.read()
    with fs.open(path, "rb") as file:
        for call in [lambda: file.write(b"a"), file.truncate, file.commit, file.fileno]:
            with pytest.raises(io.UnsupportedOperation):
                call()
        with pytest.raises(OSError, match="not a valid file position"):
            file.seek(-1)
        with pytest.raises(TypeError):
            file.readinto(b"bytes")
    for call in [file.read, file.tell, file.flush, file.__enter__]:
        with pytest.raises(ValueError, match="closed file"):
            call()
    file.close()


def test_locations_name_the_servers_of_a_range(fs, path):
    fs.write(path, "some bytes")
    with fs.open(path, "rb") as file:
        [chunk] = file.locations()
        assert (chunk.offset, chunk.size) == (0, 10)
        assert chunk.replicas[0].address.startswith(f"{chunk.replicas[0].host}:")
        assert file.locations(3, 1) == [chunk]
        assert file.locations(10) == []
