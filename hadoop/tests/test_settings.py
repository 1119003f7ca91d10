"""URLs and settings, right and wrong."""

import re
import socket
import subprocess
from xml.etree import ElementTree

import pytest

from shell import JavaError


def test_xml_has_the_same_settings(cluster):
    text = cluster.gfs("hadoop", "config", "--xml")
    properties = map(ElementTree.fromstring, re.findall("<property>.*?</property>", text, re.DOTALL))
    assert {one.findtext("name"): one.findtext("value") for one in properties} == cluster.settings()


@pytest.fixture
def dead_address():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{unused.getsockname()[1]}"


def test_each_form_of_url_finds_its_masters(cluster, shell, home, url, dead_address):
    shell("write", f"{url}/a", "text")
    assert shell("read", f"gfs:{home}/a") == ["text"]
    named = shell.having({"fs.gfs.masters": dead_address, "fs.gfs.lake.masters": cluster.masters})
    for name in "lake", cluster.masters:
        named("replace", cluster.url(f"{home}/a", name), cluster.url(f"{home}/b", name))
        assert named("rename", cluster.url(f"{home}/b", name), cluster.url(f"{home}/a", name)) == ["true"]


def test_url_without_a_name_means_the_default_cluster(cluster, shell, home, url, dead_address):
    shell("write", f"{url}/a", "text")
    usual = shell.having({"fs.gfs.masters": dead_address, "fs.defaultFS": cluster.url("", cluster.masters)})
    usual("replace", f"{url}/a", f"{url}/b")
    assert f"{home[1:]}/" in usual("list", cluster.url("", cluster.masters))


@pytest.mark.parametrize("namenode", ["127.0.0.1:1", "name_service"])
def test_authority_of_a_default_hdfs_is_no_master(shell, home, url, namenode):
    shell("write", f"{url}/a", "text")
    assert shell.having({"fs.defaultFS": f"hdfs://{namenode}"})("read", f"gfs://{namenode}{home}/a") == [
        "text"
    ]


def test_printed_settings_name_the_cluster(cluster, shell, home):
    assert shell("exists", f"gfs://main{home}") == ["true"]
    assert f"fs.gfs.lake-2.masters {cluster.masters}" in cluster.gfs("hadoop", "config", "--name=lake-2")
    for name in "", "my_lake", "a b", "lake-", "x" * 64:
        with pytest.raises(subprocess.CalledProcessError):
            cluster.gfs("hadoop", "config", f"--name={name}")


def test_name_that_file_context_fails_on_is_refused(cluster, shell):
    with pytest.raises(JavaError, match="hyphens"):
        shell.having({"fs.gfs.my_lake.masters": cluster.masters})("list", "gfs://my_lake/")


def test_unknown_name_says_which_setting_it_needs(shell):
    with pytest.raises(JavaError, match=r"fs\.gfs\.lake\.masters"):
        shell("list", "gfs://lake/")


def test_several_masters_in_a_url_are_refused(cluster, shell):
    with pytest.raises(JavaError, match=r"fs\.gfs\.\S*masters"):
        shell("list", f"gfs://{cluster.masters},{cluster.masters}/")


@pytest.mark.parametrize(
    ("key", "value", "hint"),
    [
        ("fs.gfs.masters", "127.0.0.1:port", "127.0.0.1:port"),
        ("fs.gfs.timeout", "soon", "fs.gfs.timeout"),
        ("fs.gfs.write.buffer", "much", "fs.gfs.write.buffer"),
        ("fs.gfs.token", "secret", "fs.gfs.token.file"),
        ("fs.gfs.locations", "everywhere", "addresses"),
        ("fs.gfs.links", "hide", "show or follow"),
        ("fs.gfs.proxy.users", "true", "refuse or share-token"),
        ("fs.gfs.token.file", "/nonexistent/token", "/nonexistent/token"),
    ],
)
def test_bad_setting_is_explained(shell, url, key, value, hint):
    with pytest.raises(JavaError, match=re.escape(hint)):
        shell.having({key: value})("list", url)


@pytest.mark.parametrize("call", ["exists", "delete", "rename"])
def test_unreachable_cluster_never_answers_false(shell, dead_address, call):
    with pytest.raises(JavaError, match=re.escape(dead_address)):
        shell.having({"fs.gfs.masters": dead_address, "fs.gfs.timeout": "1s"})(call, "gfs:///a", "gfs:///b")


def test_locations_are_addresses_names_or_none(shell, url):
    def hosts(kind):
        blocks = shell.having({"fs.gfs.locations": kind})("blocks", f"{url}/a", 0)
        return {host for block in blocks for host in block.split()[2:]}

    shell("write", f"{url}/a", "text")
    assert hosts("addresses") == {"127.0.0.1"}
    assert {socket.gethostbyname(host) for host in hosts("names")} == {"127.0.0.1"}
    # "localhost" is Hadoop's word for an unknown location.
    assert hosts("none") <= {"localhost"}
