"""Hadoop's users and credentials on a secured cluster, and the names of owners."""

import grp
import os
import pwd
import shlex

import pytest

import manual
from gfs_cluster import GfsCluster
from programs import client_java
from shell import JavaError

TEAM = 42000
USERS = {
    "service": ["--uid=41001"],
    "ann": ["--uid=41002", f"--groups={TEAM}"],
    "ben": ["--uid=41003", f"--groups={TEAM}"],
    "job": ["--uid=41004", "--directory=/jobs/a"],
    "boss": ["--admin"],
    "s3": ["--gateway"],
    "machine": ["--host"],
}


@pytest.fixture(scope="module")
def secured():
    with GfsCluster(masters=1, chunkservers=1, secured=True) as cluster:
        cluster.gfs("mkdir", "-p", "/jobs/a", "/jobs/ab", "/open")
        cluster.gfs("chown", "41004", "/jobs/a")
        cluster.gfs("chmod", "777", "/open")
        yield cluster


@pytest.fixture(scope="module")
def tokens(secured, tmp_path_factory):
    directory = tmp_path_factory.mktemp("tokens")
    for name, flags in USERS.items():
        (directory / name).touch(0o600)
        (directory / name).write_text(secured.gfs("user", "add", name, *flags))
    return directory


@pytest.fixture(scope="module")
def stranger(secured, shell):
    return shell.having(secured.settings())


@pytest.fixture(scope="module")
def holder(stranger, tokens):
    """The shell with the token file of a user."""
    return lambda name: stranger.having({"fs.gfs.token.file": tokens / name})


@pytest.fixture(scope="module")
def credentials(holder, tokens):
    """Files with the credentials that a job of each user gets."""
    files = {name: tokens / f"{name}.credentials" for name in ("service", "ann", "job")}
    for name, file in files.items():
        holder(name)("delegate", "gfs:///", file)
    return files


def acting(user, credentials=""):
    return {"test.user": user, "test.credentials": credentials}


@pytest.mark.parametrize(
    ("user", "received", "proxy_users", "uid", "is_passed_on"),
    [
        ("", "", "refuse", 41001, True),
        ("remote service", "", "refuse", 41001, True),
        ("remote guest", "", "refuse", 41001, False),
        ("remote guest", "ann", "refuse", 41002, True),
        ("proxy service", "", "refuse", 41001, True),
        ("proxy ann", "ann", "refuse", 41002, True),
        ("proxy ann", "", "refuse", None, False),
        ("proxy ann", "service", "refuse", None, False),
        ("proxy guest", "ann", "refuse", None, False),
        ("proxy ann", "", "share-token", 41001, False),
        ("proxy ann", "service", "share-token", 41001, False),
        ("proxy ann", "ann", "share-token", 41002, True),
    ],
)
def test_whose_token_a_service_uses_and_passes_on(
    secured, holder, credentials, tmp_path, user, received, proxy_users, uid, is_passed_on
):
    settings = acting(user, credentials.get(received, "")) | {"fs.gfs.proxy.users": proxy_users}
    service, path = holder("service").having(settings), f"/open/{tmp_path.name}"
    if uid is None:
        with pytest.raises(JavaError, match=r"AccessControlException.*fs\.gfs\.proxy\.users"):
            service("write", f"gfs://{path}")
        return
    service("write", f"gfs://{path}")
    assert secured.rows("stat", path)[0]["owner"] == uid
    assert len(service("delegate", "gfs:///", tmp_path / "credentials")) == is_passed_on


def test_file_system_of_a_service_gives_a_proxy_user_nothing(holder):
    assert holder("service")("delegate-for", "gfs:///", "guest") == []


@pytest.mark.parametrize("name", ["boss", "s3", "machine"])
def test_powerful_token_goes_to_no_job(holder, tmp_path, name):
    assert holder(name)("delegate", "gfs:///", tmp_path / "credentials") == []


def test_unsecured_cluster_has_no_tokens_and_takes_proxy_users(shell, credentials, url, tmp_path):
    guest = shell.having(acting("proxy guest", credentials["ann"]))
    guest("write", f"{url}/a")
    assert guest("delegate", url, tmp_path / "credentials") == []


def test_job_gets_only_the_token_of_this_cluster(stranger, tokens, tmp_path):
    with GfsCluster(masters=1, chunkservers=0, secured=True) as other:
        foreign = other.token_file.read_text().strip()
    own = (tokens / "ann").read_text().strip()
    (tmp_path / "both").write_text(f"{foreign}\r\n{own}\r\n")
    (shown,) = stranger.having({"fs.gfs.token.file": tmp_path / "both"})(
        "delegate", "gfs:///", tmp_path / "job"
    )
    saved = (tmp_path / "job").read_bytes()
    assert (own.encode() in saved, foreign.encode() in saved) == (True, False)
    assert own not in shown
    assert own.encode().hex(" ") not in shown


@pytest.mark.parametrize("masters", ["named", "in the token"])
def test_credentials_serve_each_form_of_url(secured, stranger, credentials, masters):
    job = stranger.having(acting("remote job", credentials["job"]))
    if masters == "in the token":
        job = job.having({"fs.gfs.masters": ""})
    job("write", "gfs:///jobs/a/forms", masters)
    for name in "", "main", secured.masters:
        assert job("read", secured.url("/jobs/a/forms", name)) == [masters]


def hadoop_command(secured, directory):
    """Bash for a function `hadoop`. Spark has the classes of that command, but not its script."""
    (directory / "core-site.xml").write_text(secured.gfs("hadoop", "config", "--xml"))
    java = shlex.join(map(str, client_java([directory])))
    return f"""hadoop() {{
        case $1 in
        dtutil) {java} org.apache.hadoop.security.token.DtUtilShell "${{@:2}}" ;;
        fs) {java} org.apache.hadoop.fs.FsShell "${{@:2}}" ;;
        esac
    }}
    """


def test_recipe_for_yarn_delivers_a_job_s_files(secured, stranger, tmp_path):
    script = manual.block("gfs user add") + "gfs put - /lake/lookup <<<text\n" + manual.block("dtutil")
    done = manual.run(hadoop_command(secured, tmp_path) + script, secured, tmp_path)
    assert (done.returncode, "/lake/lookup" in done.stdout) == (0, True), done.stdout
    assert (tmp_path / "job.token").read_text().strip() not in done.stdout
    assert {(tmp_path / name).stat().st_mode & 0o777 for name in ("job.token", "job.credentials")} == {0o600}

    job = stranger.having(acting("remote alice", tmp_path / "job.credentials"))
    assert job("localize", "gfs://main/lake/lookup", tmp_path / "cache") == ["private", "text"]


def test_saved_token_goes_to_no_job(secured, tokens, tmp_path):
    script = f"gfs login <{tokens / 'ann'}\nhadoop dtutil get gfs://main job.credentials"
    done = manual.run(
        hadoop_command(secured, tmp_path) + "unset GFS_TOKEN_FILE\n" + script, secured, tmp_path
    )
    assert "name the file of the job's token" in done.stdout
    assert not (tmp_path / "job.credentials").exists()


def test_confined_token_sees_closed_directories_above_it(holder):
    for path in "/", "/jobs":
        assert holder("job")("status", f"gfs://{path}")[2] == "rwx------"
        with pytest.raises(JavaError, match="AccessControlException"):
            holder("job")("list", f"gfs://{path}")
    for path in "/job", "/jobs/ab", "/open":
        with pytest.raises(JavaError, match="AccessControlException"):
            holder("job")("status", f"gfs://{path}")


@pytest.mark.parametrize("umask", ["007", "022"])
@pytest.mark.parametrize(("name", "group"), [("ann", TEAM), ("boss", TEAM), ("service", 41001)])
def test_new_entries_get_their_directory_s_group(secured, holder, name, group, umask):
    top = f"/team-{name}-{umask}"
    secured.gfs("mkdir", top)
    secured.gfs("chown", f"0:{TEAM}", top)
    secured.gfs("chmod", "777", top)
    user = holder(name).having({"fs.permissions.umask-mode": umask})
    for path in "a", "a", "b/c/d":
        user("write", f"gfs://{top}/{path}")
    assert user("command", f"gfs://{top}/e/f/g", "-mkdir -p") == ["0", ""]
    assert [row["group"] for row in secured.rows("find", top) if row["path"] != top] == [group] * 7


def test_colleague_s_tree_is_deleted_with_what_listings_hide(secured, holder):
    secured.gfs("mkdir", "-p", "/open/table/day", "/open/kept")
    for path in "table/day/part", "table/.gfs-upload", "kept/part":
        secured.gfs("put", "-", f"/open/{path}")
    for name, target in ("gone", "missing"), ("out", "../kept"), ("loop", "."):
        secured.gfs("ln", "-s", target, f"/open/table/{name}")
    secured.gfs("chmod", "777", "/open/table", "/open/table/day", "/open/kept")
    assert holder("ann")("delete", "gfs:///open/table") == ["true"]
    assert holder("ann")("exists", "gfs:///open/table") == ["false"]
    assert holder("ann")("list", "gfs:///open/kept") == ["part 0"]


@pytest.mark.parametrize("mode", ["755", "1777"])
def test_refused_delete_of_a_link_or_tree_removes_nothing(secured, holder, mode):
    top = f"/closed-{mode}"
    secured.gfs("mkdir", "-p", f"{top}/table")
    secured.gfs("put", "-", f"{top}/table/part")
    secured.gfs("ln", "-s", "table", f"{top}/link")
    secured.gfs("chmod", "777", f"{top}/table")
    secured.gfs("chmod", mode, top)
    for name in "link", "table":
        with pytest.raises(JavaError, match="AccessControlException"):
            holder("ann")("delete", f"gfs://{top}/{name}")
    assert holder("ann")("list", f"gfs://{top}/table") == ["part 0"]


def test_owners_have_the_names_of_this_machine(cluster, shell, home, url):
    owner = next(one for one in pwd.getpwall() if one.pw_uid not in (0, os.getuid()))
    group = next(one for one in grp.getgrall() if one.gr_gid not in (0, os.getgid()))
    assert shell("command", url, f"-chown {owner.pw_name}:{group.gr_name}") == ["0", ""]
    (row,) = cluster.rows("stat", home)
    assert (row["owner"], row["group"]) == (owner.pw_uid, group.gr_gid)
    assert shell("status", url)[:2] == [owner.pw_name, group.gr_name]

    assert shell("command", url, "-chown 41999:41999") == ["0", ""]
    for user, owners, kind in (
        ("", "unknown", "user"),
        ("", ":unknown", "group"),
        ("remote unknown", "unknown", "user"),
    ):
        status, output = shell.having(acting(user))("command", url, f"-chown {owners}")
        assert (status, f'no {kind} "unknown"' in output) == ("1", True), output
    assert shell("status", url)[:2] == ["41999", "41999"]


def test_name_of_hadoop_s_user_means_only_the_token_s_ids(holder):
    root = holder("ann").having(acting("remote root"))
    root("write", "gfs:///open/own")
    assert root("status", "gfs:///open/own")[:2] == ["root", "root"]
    assert root("status", "gfs:///jobs")[:2] == ["0", "0"]


def test_count_shows_what_the_trash_leaves_of_a_quota(secured, holder):
    secured.gfs("mkdir", "/quota")
    secured.gfs("chown", "41002", "/quota")
    secured.gfs("set", "/quota", "max-bytes=1000", "max-entries=10", "replication=1")
    for _ in range(3):
        holder("ann")("write", "gfs:///quota/a", "x" * 100)
    _, entries_left, _, bytes_left, _, files, length, _ = holder("ann")(
        "command", "gfs:///quota", "-count -q"
    )[1].split()
    assert (entries_left, bytes_left, files, length) == ("7", "700", "1", "100")
