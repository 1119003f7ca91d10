"""The calls of fsspec that take patterns, trees and URLs touch what they name, and lose nothing."""

import os

import fsspec
import pandas
import pytest

import gfs
from gfs.fsspec import GfsFileSystem


@pytest.fixture
def fs(cluster):
    return GfsFileSystem(cluster.masters)


def fill(fs, home, *names):
    fs.pipe({f"{home}/{name}": name.encode() for name in names})


def tree(fs, home):
    """The present name of each file, and the one that it was made with."""
    return {path[len(home) + 1 :]: fs.cat_file(path).decode() for path in fs.find(home, follow_links=False)}


def test_move_leaves_files_that_arrive_meanwhile(fs, home, monkeypatch):
    fill(fs, home, "in/1.csv", "in/2.csv")
    rename = fs.gfs.rename

    def deliver_and_rename(*arguments, **options):
        fill(fs, home, "in/late.csv")
        return rename(*arguments, **options)

    monkeypatch.setattr(fs.gfs, "rename", deliver_and_rename)
    fs.mv(f"{home}/in/*.csv", f"{home}/out/")
    assert list(tree(fs, home)) == ["in/late.csv", "out/1.csv", "out/2.csv"]


@pytest.mark.parametrize(
    ("source", "target", "options", "names"),
    [
        ("d/*.csv", "d/", {}, "d/a.csv d/done/b.csv e/done/c.csv"),
        ("d/*.csv", "new", {}, "new/a.csv d/done/b.csv e/done/c.csv"),
        ("d/", "e/", {"recursive": True}, "e/a.csv e/done/b.csv e/done/c.csv"),
        ("d/*", "e/", {"recursive": True}, "e/a.csv e/done/b.csv e/done/c.csv"),
        ("d/**", "e", {"recursive": True}, "e/a.csv e/done/b.csv e/done/c.csv"),
        ("d/**/*.csv", "new/", {}, "new/a.csv new/done/b.csv e/done/c.csv"),
        ("d", "new", {"recursive": True, "maxdepth": 1}, "new/a.csv d/done/b.csv e/done/c.csv"),
        (["d/a.csv", "d/done/b.csv"], "e", {}, "e/a.csv e/b.csv e/done/c.csv"),
        (["d/a.csv", "d/done/b.csv"], ["x", "y"], {}, "x y e/done/c.csv"),
        ("d/", "d/archive/", {"recursive": True}, None),
        ("d/*", "d/done/", {"recursive": True}, None),
        ("d/*", "e/", {}, None),
        (["d/a.csv", "d/done/b.csv"], ["d/done/b.csv", "x"], {}, None),
        (["d/a.csv", "d/done/b.csv"], ["x", "x"], {}, None),
    ],
)
def test_move_renames_each_file_or_refuses(fs, home, source, target, options, names):
    def in_home(paths):
        return f"{home}/{paths}" if isinstance(paths, str) else list(map(in_home, paths))

    before = ["d/a.csv", "d/done/b.csv", "e/done/c.csv"]
    fill(fs, home, *before)
    if names is None:
        with pytest.raises((gfs.InvalidInputError, IsADirectoryError)):
            fs.mv(in_home(source), in_home(target), **options)
    else:
        fs.mv(in_home(source), in_home(target), **options)
    assert tree(fs, home) == dict(zip(names.split() if names else before, before, strict=True))
    assert all(one.kind == "directory" for one in fs.gfs.trash(home))


def test_name_with_brackets_hits_no_other_file(fs, home, tmp_path):
    fill(fs, home, "r[1]", "r1", "d[1]/a", "d1/b")
    assert (fs.cat(f"{home}/r[1]"), fs.glob(f"{home}/d[1]/*")) == (b"r[1]", [f"{home}/d[1]/a"])
    fs.copy(f"{home}/r[1]", f"{home}/copy")
    fs.get(f"{home}/d[1]", str(tmp_path), recursive=True)
    assert os.listdir(tmp_path / "d[1]") == ["a"]
    (tmp_path / "d1").mkdir()
    (tmp_path / "d1/a").touch()
    fs.put(str(tmp_path / "d[1]/a"), f"{home}/back")
    fs.mv(f"{home}/r[1]", f"{home}/moved")
    with pytest.raises(FileNotFoundError):
        fs.rm(f"{home}/r[1]")
    fs.rm(f"{home}/d[1]/*")
    assert tree(fs, home) == {"back": "d[1]/a", "copy": "r[1]", "d1/b": "d1/b", "moved": "r[1]", "r1": "r1"}


def test_url_with_other_masters_is_refused(fs, home, tmp_path):
    fill(fs, home, "a")
    for masters in "127.0.0.1:1", "tmp":
        for call in [
            lambda url: fs.rm(url, recursive=True),
            lambda url: fs.pipe(url, b""),
            lambda url: fs.mv(f"{home}/a", f"{url}/"),
            lambda url: fs.copy(f"{home}/a", f"{url}/"),
            lambda url: fs.get(url, str(tmp_path)),
            lambda url: fs.open(url, "wb"),
            fs.cat,
            fs.exists,
        ]:
            with pytest.raises(gfs.InvalidInputError, match="names the masters"):
                call(f"gfs://{masters}{home}/a")
    assert fs.cat(f"gfs://{fs.gfs.masters}{home}/a") == b"a"


def test_url_spells_ipv6_without_double_colons(cluster):
    masters = f"{cluster.masters},[::1]:{cluster.masters.rpartition(':')[2]}"
    url = GfsFileSystem(masters).unstrip_protocol("/a")
    fs, path = fsspec.url_to_fs(url)
    assert ("::" in url, fs.gfs.masters, path) == (False, masters, "/a")


def test_reading_follows_links_and_removing_does_not(fs, home):
    pandas.DataFrame({"year": [2025, 2026], "n": [1, 2]}).to_parquet(
        f"gfs://{home}/t", partition_cols=["year"]
    )
    fs.gfs.rename(f"{home}/t/year=2025", f"{home}/cold")
    fs.gfs.symlink(f"{home}/cold", f"{home}/t/year=2025")
    assert len(pandas.read_parquet(f"gfs://{home}/t")) == len(fs.glob(f"{home}/t/*/*")) == 2
    assert sum(len(files) for _, _, files in fs.walk(f"{home}/t")) == 2
    fs.gfs.symlink(f"{home}/t", f"{home}/cold/loop")
    assert len(fs.find(f"{home}/t")) == 2
    fs.rm(f"{home}/t/**/*.parquet")
    fs.rm(f"{home}/t", recursive=True, maxdepth=5)
    assert len(fs.glob(f"{home}/cold/*.parquet")) == 1
