"""Symbolic links: paths follow them, but recursive calls stay inside their tree."""

import pytest

from shell import JavaError

FOLLOW = {"fs.gfs.links": "follow"}


def test_paths_follow_links(cluster, shell, home, url):
    shell("write", f"{url}/d/a", "text")
    cluster.gfs("ln", "-s", "d", f"{home}/current")
    cluster.gfs("ln", "-s", "d/a", f"{home}/link")
    assert shell("read", f"{url}/link") == shell("read", f"{url}/current/a") == ["text"]
    assert shell("list", f"{url}/current") == shell("files", f"{url}/current") == ["a 4"]
    # Spark reads as many bytes as the listing says.
    assert shell("list", url) == [f"current -> {home}/d", "d/", "link 4"]
    assert shell.having(FOLLOW)("list", url) == ["current/", "d/", "link 4"]


def test_deleting_a_link_keeps_its_target(cluster, shell, home, url):
    shell("write", f"{url}/d/a", "text")
    cluster.gfs("ln", "-s", "d", f"{home}/current")
    assert shell("delete", f"{url}/current") == ["true"]
    assert (shell("list", url), shell("files", url)) == (["d/"], ["a 4"])


def test_dangling_link_does_not_break_a_listing(cluster, shell, home, url):
    shell("write", f"{url}/a", "text")
    cluster.gfs("ln", "-s", "missing", f"{home}/link")
    assert "a 4" in shell("list", url)
    with pytest.raises(JavaError, match="FileNotFoundException"):
        shell("read", f"{url}/link")


@pytest.fixture
def trees(cluster, shell, home, url):
    """`public` has links to `private` and to its file, one of them through another link."""
    shell("write", f"{url}/private/pay", "secret")
    shell("write", f"{url}/public/rows", "text")
    cluster.gfs("chmod", "700", f"{home}/private", f"{home}/private/pay")
    for name, target in ("a", "../private"), ("b", f"{home}/private/pay"), ("c", "a/pay"):
        cluster.gfs("ln", "-s", target, f"{home}/public/{name}")


@pytest.mark.usefixtures("trees")
@pytest.mark.parametrize(
    "command", ["-chmod -R 775", "-chown -R 4242", "-chgrp -R 4242", "-setrep 1", "-rm -r"]
)
@pytest.mark.parametrize("top", ["public", "public/*"])
def test_recursive_command_stays_in_its_tree(cluster, shell, home, url, command, top):
    def state(*names):
        rows = [cluster.rows("stat", f"{home}/{name}")[0] for name in names]
        return [[row.get(key) for key in ("mode", "owner", "group", "replication")] for row in rows]

    outside, inside = state("private", "private/pay"), state("public/rows")
    status, output = shell("command", f"{url}/{top}", command)
    assert state("private", "private/pay") == outside
    if command == "-rm -r":
        assert shell("files", url) == ["pay 6"]
        # Hadoop removes the matches one by one, and `c` leads nowhere once `a` is gone.
        missing = [line for line in output.splitlines() if "public/c" in line and "rm:" in line]
        assert (status, len(missing)) == (("0", 0) if top == "public" else ("1", 1)), output
    else:
        assert state("public/rows") != inside
        assert (status, "leads out of its directory" in output) == ("1", True), output


@pytest.mark.usefixtures("trees")
def test_setting_lets_changes_follow_links(shell, url):
    assert shell.having(FOLLOW)("command", f"{url}/public", "-chmod -R 755")[0] == "0"
    assert shell("status", f"{url}/private/pay")[2] == "rwxr-xr-x"


def test_links_within_a_tree_do_not_disturb_chmod(cluster, shell, home, url):
    shell("write", f"{url}/d/a", "text")
    cluster.gfs("chmod", "700", home, f"{home}/d", f"{home}/d/a")
    for name, target in ("x", "d"), ("y", "d/a"), ("z", "."):
        cluster.gfs("ln", "-s", target, f"{home}/{name}")
    assert shell("command", url, "-chmod -R g+r") == ["0", ""]
    assert {shell("status", f"{url}/{name}")[2] for name in ("", "d", "d/a")} == {"rwxr-----"}


@pytest.mark.parametrize("target", [".", "..", "../other", "link"])
def test_walks_count_each_file_once(cluster, shell, home, url, target):
    shell("write", f"{url}/table/rows", "text")
    shell("write", f"{url}/other/rows", "other")
    cluster.gfs("ln", "-s", target, f"{home}/table/link")
    assert shell("files", f"{url}/table") == shell("context-files", f"{url}/table") == ["rows 4"]
    assert shell("command", f"{url}/table", "-du -s")[1].split()[0] == "4"
    # Spark takes the link for a file, and must not skip it as an empty one.
    with pytest.raises(JavaError, match="symbolic link"):
        shell("read-listed", f"{url}/table")


@pytest.mark.parametrize("target", [".", "link"])
def test_followed_loop_is_an_error(cluster, shell, home, url, target):
    cluster.gfs("ln", "-s", target, f"{home}/link")
    with pytest.raises(JavaError, match="too many symbolic links"):
        shell.having(FOLLOW)("files", url)
