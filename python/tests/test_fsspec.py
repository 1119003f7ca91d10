"""fsspec's own tests for a file system, and pandas and pyarrow through it."""

import pickle

import fsspec
import pandas
import pyarrow.dataset
import pytest
from fsspec.tests import abstract

import gfs
from gfs.fsspec import GfsFileSystem


@pytest.fixture
def fs(cluster):
    return GfsFileSystem(cluster.masters)


class Fixtures(abstract.AbstractFixtures):
    @pytest.fixture
    def fs(self, cluster):
        return GfsFileSystem(cluster.masters)

    @pytest.fixture
    def fs_path(self, home):
        return home


class TestCopy(abstract.AbstractCopyTests, Fixtures):
    pass


class TestGet(abstract.AbstractGetTests, Fixtures):
    pass


class TestPut(abstract.AbstractPutTests, Fixtures):
    pass


class TestOpen(abstract.AbstractOpenTests, Fixtures):
    pass


class TestPipe(abstract.AbstractPipeTests, Fixtures):
    pass


@pytest.fixture
def table():
    return pandas.DataFrame({"year": [2025, 2026] * 100_000, "amount": range(200_000)})


def test_urls_name_the_masters_or_leave_them_out(cluster, home):
    url = f"gfs://{cluster.masters},{cluster.masters}{home}/a"
    with fsspec.open(url, "w") as file:
        file.write("text")
    fs, path = fsspec.url_to_fs(f"gfs://{home}//a", patience=20)
    assert (type(fs), path) == (GfsFileSystem, f"{home}/a")
    assert fs.unstrip_protocol(path) == f"gfs://{cluster.masters}{home}/a"
    assert pickle.loads(pickle.dumps(fs)).cat(path) == b"text"
    with fsspec.open(f"simplecache::{url}") as file:
        assert file.read() == b"text"


def test_pandas_writes_and_reads_parquet_and_csv(cluster, home, table):
    url = f"gfs://{cluster.masters}{home}/new/table"
    table.to_parquet(f"{url}.parquet", row_group_size=50_000)
    pandas.testing.assert_frame_equal(pandas.read_parquet(f"{url}.parquet"), table)
    table.to_csv(f"{url}.csv.gz", index=False)
    read = pandas.read_csv(f"gfs://{home}/new/table.csv.gz", storage_options={"patience": 20})
    pandas.testing.assert_frame_equal(read, table)
    with pytest.raises(FileNotFoundError):
        pandas.read_parquet(f"{url}.missing")


def test_pyarrow_reads_a_partitioned_data_set(fs, home, table):
    table.to_parquet(f"gfs://{home}/sales", partition_cols=["year"])
    assert fs.ls(f"{home}/sales", detail=False) == [f"{home}/sales/year={year}" for year in (2025, 2026)]
    sales = pyarrow.dataset.dataset(f"{home}/sales", filesystem=fs, partitioning="hive")
    assert sales.to_table(filter=pyarrow.dataset.field("year") == 2026).num_rows == 100_000
    assert pandas.read_parquet(f"gfs://{home}/sales")["amount"].sum() == table["amount"].sum()


@pytest.mark.parametrize(
    ("start", "end"), [(2, 5), (None, 3), (7, None), (-3, -1), (-50, 50), (5, 2), (20, 30)]
)
def test_cat_takes_slices(fs, home, start, end):
    fs.pipe(f"{home}/a", b"0123456789")
    assert fs.cat_file(f"{home}/a", start, end) == b"0123456789"[start:end]


def test_listings_have_exact_sizes_and_no_unfinished_files(fs, home):
    with fs.open(f"{home}/growing", "ab") as growing, fs.open(f"{home}/unfinished", "wb"):
        growing.append("12345")
        fs.gfs.symlink("growing", f"{home}/link")
        fs.gfs.symlink("missing", f"{home}/nowhere")
        listed = [(entry["type"], entry["size"], entry["islink"]) for entry in fs.ls(home)]
        assert listed == [("file", 5, False), ("file", 5, True), ("other", 7, True)]
        assert fs.find(home) == fs.ls(home, detail=False)
    assert fs.ls(f"{home}/growing", detail=False) == fs.find(f"{home}/growing") == [f"{home}/growing"]
    assert (fs.exists(f"{home}/nowhere"), fs.lexists(f"{home}/nowhere")) == (False, True)


def test_move_renames_and_remove_uses_the_trash(fs, home):
    fs.pipe(f"{home}/d/a", b"text", permissions=0o600)
    before = fs.info(f"{home}/d/a")
    fs.mv(f"{home}/d", f"{home}/e", recursive=True)
    fs.mkdir(f"{home}/f")
    fs.mv(f"{home}/e/a", f"{home}/f")
    after = fs.info(f"{home}/f/a")
    assert (after["ino"], after["mode"]) == (before["ino"], 0o600)
    fs.mv(f"{home}/f/*", f"{home}/e/")
    assert fs.find(home) == [f"{home}/e/a"]

    with pytest.raises(IsADirectoryError):
        fs.rm(f"{home}/e")
    fs.rm(f"{home}/e", recursive=True)
    fs.gfs.restore(f"{home}/e")
    fs.touch(f"{home}/e/a", truncate=False)
    assert fs.cat(f"{home}/e/a") == b"text"
    assert fs.modified(f"{home}/e/a") > fs.created(f"{home}/e/a")


def test_files_of_a_transaction_appear_at_its_end(fs, home):
    def write_and_fail():
        with fs.transaction:
            fs.pipe(f"{home}/lost", b"")
            raise RuntimeError

    with fs.transaction:
        fs.pipe(f"{home}/a", b"1")
        fs.write_text(f"{home}/b", "2")
        assert fs.ls(home) == []
        with pytest.raises(gfs.InvalidInputError):
            fs.open(f"{home}/c", "ab")
    with pytest.raises(RuntimeError):
        write_and_fail()
    assert fs.cat(f"{home}/*") == {f"{home}/a": b"1", f"{home}/b": b"2"}


def test_silent_cluster_is_not_a_missing_file(own_cluster):
    fs = GfsFileSystem(own_cluster.masters, patience=2)
    with own_cluster.paused("master"), pytest.raises(TimeoutError):
        fs.exists("/a")


def test_expansion_can_leave_out_directories(fs, home):
    files = {f"{home}/a": b"1", f"{home}/d/b": b"2"}
    fs.pipe(files)
    assert fs.expand_path(home, recursive=True, withdirs=False) == list(files)
    assert fs.expand_path(f"{home}/*", withdirs=False) == [f"{home}/a"]
    assert fs.cat(home, recursive=True) == files
