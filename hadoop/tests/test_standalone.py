"""A secured cluster on three hosts, each with a chunkserver and a worker of a standalone Spark."""

import contextlib
import json
import os
from collections import Counter

import pytest

import manual
from cluster import reserve_ports, wait_until
from gfs_cluster import GfsCluster
from programs import HERE, QUICK_START, SPARK, started, write_spark_defaults
from shell import JavaError

HOSTS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
FILES = 30
UID = 1001
AUTHENTICATION = {
    "spark.authenticate": "true",
    "spark.authenticate.secret": "shared",
    "spark.network.crypto.enabled": "true",
}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    directory = tmp_path_factory.mktemp("chunkservers")
    with GfsCluster(masters=1, chunkservers=0, secured=True) as cluster, contextlib.ExitStack() as stack:
        reservation, port = reserve_ports(1)
        stack.enter_context(reservation)
        invitation = write_secret(directory / "invitation", cluster.gfs("invite", "chunkserver"))
        for host in HOSTS:
            command = [os.environ["GFS_BIN"], "chunkserver", f"--data={directory / host}"]
            command += [f"--listen={host}:{port}", f"--masters={cluster.masters}", f"--invited={invitation}"]
            stack.enter_context(started(command, directory / "log"))
        wait_until(
            lambda: sum(row["alive"] for row in cluster.rows("server", "list")) == len(HOSTS),
            "the chunkservers are up",
        )
        cluster.gfs("mkdir", "/lake", "/other")
        cluster.gfs("chown", f"{UID}:{UID}", "/lake", "/other")
        # With more replicas, most tasks would be local by chance.
        cluster.gfs("set", "/lake", "replication=1")
        yield cluster


def write_secret(file, text):
    file.touch(0o600)
    file.write_text(text)
    return file


@pytest.fixture(scope="module")
def token_file(secured, tmp_path_factory):
    token = secured.gfs("user", "add", "alice", f"--uid={UID}", "--directory=/lake")
    return write_secret(tmp_path_factory.mktemp("secrets") / "token", token)


@contextlib.contextmanager
def standalone_spark(directory):
    """Runs a master and the workers, and yields the master's URL."""
    with contextlib.ExitStack() as stack:
        reservation, port = reserve_ports(1)
        stack.enter_context(reservation)
        url, log = f"spark://127.0.0.1:{port}", directory / "servers.log"
        options = [f"-D{key}={value}" for key, value in AUTHENTICATION.items()]
        environment = {
            "SPARK_DAEMON_JAVA_OPTS": " ".join([*QUICK_START, *options, "-Dspark.master.rest.enabled=false"]),
            "SPARK_LOCAL_DIRS": str(directory),
        }

        def start(name, host, *flags):
            command = [SPARK / "bin/spark-class", f"org.apache.spark.deploy.{name}", "--host", host]
            command += ["--webui-port", "0", *flags]
            stack.enter_context(started(command, log, SPARK_LOCAL_IP=host, **environment))

        start("master.Master", "127.0.0.1", "--port", str(port))
        wait_until(lambda: "I have been elected leader" in log.read_text(), "Spark's master is up")
        for host in HOSTS:
            start(
                "worker.Worker", host, "--cores", "1", "--memory", "1g", "--work-dir", directory / host, url
            )
        wait_until(
            lambda: log.read_text().count("Successfully registered") >= len(HOSTS), "the workers are up"
        )
        yield url


@pytest.fixture(scope="module")
def job_directory(secured, tmp_path_factory):
    """Submits a job as the manual does, and returns the directory with all of Spark's logs."""
    directory = tmp_path_factory.mktemp("spark")
    with standalone_spark(directory) as master:
        defaults = f"""{secured.spark_defaults()}
            spark.master {master}
            spark.cores.max {len(HOSTS)}
            spark.scheduler.minRegisteredResourcesRatio 1
            spark.scheduler.maxRegisteredResourcesWaitingTime 300s
            # On a busy machine, Spark would give up waiting for the right host.
            spark.locality.wait 60s
            spark.logConf true
            spark.eventLog.enabled true
            spark.eventLog.dir {directory.as_uri()}
            spark.eventLog.compress false
            spark.eventLog.rolling.enabled false
        """
        defaults += "".join(f"{key} {value}\n" for key, value in AUTHENTICATION.items())
        write_spark_defaults(directory, defaults)
        arguments = f"import sys; sys.argv[1:] = 'gfs:///lake/numbers', {FILES}\n"
        scan = (HERE / "jobs/scan.py").read_text()
        (directory / "job.py").write_text(manual.block("SparkSession") + arguments + scan)
        done = manual.run(manual.block("gfs user add") + manual.block("spark.plugins"), secured, directory)
    (directory / "driver.out").write_text(done.stdout)
    assert done.returncode == 0, done.stdout[-4000:]
    return directory


def test_tasks_run_where_their_data_is(secured, job_directory):
    (log,) = job_directory.glob("app-*")
    events = [json.loads(line) for line in log.read_text().splitlines()]
    jobs = [event for event in events if event["Event"] == "SparkListenerJobStart"]
    (stages,) = (job["Stage IDs"] for job in jobs if job["Properties"].get("spark.jobGroup.id") == "scan")
    ends = [event for event in events if event["Event"] == "SparkListenerTaskEnd"]
    tasks = [end["Task Info"] for end in ends if end["Stage ID"] in stages]
    assert len(tasks) == FILES
    local = Counter(task["Host"] for task in tasks if task["Locality"] == "NODE_LOCAL")

    # Spark believes the connector, so compare with where the replicas really are.
    paths = [row["path"] for row in secured.rows("find", "/lake/numbers") if row.get("bytes")]
    stored = Counter(
        secured.rows("chunks", path)[0]["replicas"][0]["address"].split(":")[0] for path in paths
    )
    print(f"{(local & stored).total()} of {FILES} tasks were local")
    assert (local & stored).total() >= 0.9 * FILES, (local, stored)


def test_executors_use_a_token_that_no_file_or_log_has(secured, job_directory):
    assert len(list(job_directory.glob("*/app-*/*/stderr"))) == len(HOSTS)
    token_file = job_directory / "job.token"
    token = token_file.read_text().strip()
    files = [file for file in job_directory.rglob("*") if file.is_file()]
    assert [file for file in files if token.encode() in file.read_bytes()] == [token_file]
    assert token not in secured.logs()
    assert {row["owner"] for row in secured.rows("find", "/lake/numbers")} == {UID}


def test_confined_token_is_refused_elsewhere(secured, token_file, shell):
    alice = shell.having(secured.settings() | {"fs.gfs.token.file": token_file})
    alice("write", "gfs:///lake/a", "text")
    for call in "write", "read", "list", "exists", "delete":
        with pytest.raises(JavaError, match="AccessControlException"):
            alice(call, "gfs:///other/a")


def test_token_in_place_of_its_file_is_not_shown(secured, token_file, shell):
    token = token_file.read_text().strip()
    with pytest.raises(JavaError, match="token") as raised:
        shell.having(secured.settings() | {"fs.gfs.token.file": token})("list", "gfs:///lake")
    assert token not in str(raised.value)


def test_plain_user_moves_lists_and_deletes_as_on_hdfs(secured, token_file, shell):
    alice = shell.having(secured.settings() | {"fs.gfs.token.file": token_file})
    secured.gfs("mkdir", "-p", "/lake/own/shared")
    secured.gfs("chown", f"{UID}:{UID}", "/lake/own")
    secured.gfs("chmod", "777", "/lake/own/shared")
    secured.gfs("ln", "-s", "/other", "/lake/own/outside")
    for name in "moved", "deleted":
        alice("write", f"gfs:///lake/own/shared/{name}", "text")
    assert alice("rename", "gfs:///lake/own/shared/moved", "gfs:///lake") == ["true"]
    assert alice("delete", "gfs:///lake/own/shared") == ["true"]
    assert (alice("list", "gfs:///lake/own"), alice("read", "gfs:///lake/moved")) == ([], ["text"])
