"""A real HDFS on loopback, to compare gfs with."""

import contextlib
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from cluster import reserve_ports, wait_until
from programs import QUICK_START, TARGET, Command, run, started

HOME = TARGET / "hadoop/hdfs"
# By default, `close` sleeps for 400 ms if it reaches the NameNode before the DataNode's report.
CLIENT_SETTINGS = {
    "dfs.client.block.write.locateFollowingBlock.initial.delay.ms": "1",
    "dfs.client.block.write.locateFollowingBlock.retries": "16",
}
SERVER_SETTINGS = {
    "dfs.namenode.http-address": "127.0.0.1:0",
    "dfs.datanode.address": "127.0.0.1:0",
    "dfs.datanode.ipc.address": "127.0.0.1:0",
    "dfs.datanode.http.address": "127.0.0.1:0",
    "dfs.datanode.hostname": "127.0.0.1",
    "dfs.heartbeat.interval": "1",
    "dfs.webhdfs.enabled": "false",
    "dfs.namenode.safemode.extension": "0",
    "dfs.namenode.replication.considerLoad": "false",
    "dfs.namenode.fs-limits.min-block-size": "0",
}


def version() -> str:
    (jar,) = HOME.glob("pyspark/jars/hadoop-hdfs-*.jar")
    return jar.stem.removeprefix("hadoop-hdfs-")


def prepare_server(name: str, home: Path, settings: Mapping[str, object], options: Sequence[str]) -> Command:
    # The jar has no web pages, and the servers refuse to start without their folders.
    for folder in "hdfs", "datanode", "static":
        (home / "webapps" / folder).mkdir(parents=True)
    properties = "".join(
        f"<property><name>{key}</name><value>{value}</value></property>"
        for key, value in {**SERVER_SETTINGS, **settings, "hadoop.tmp.dir": home / "data"}.items()
    )
    (home / "hdfs-site.xml").write_text(f"<configuration>{properties}</configuration>")
    return [
        HOME / "bin/java",
        *options,
        f"-Djava.io.tmpdir={home}",
        "-Dlog4j.configuration=org/apache/spark/log4j-defaults.properties",
        *("-cp", f"{home}:{HOME}/pyspark/jars/*"),
        f"org.apache.hadoop.hdfs.server.{name.lower()}.{name}",
    ]


@contextlib.contextmanager
def running(datanodes: int, *, synced: bool = False, options: Sequence[str] = QUICK_START) -> Iterator[str]:
    """Runs a NameNode and its DataNodes, and yields their URL."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gfs-hdfs-")))
        reservation, port = reserve_ports(1)
        stack.enter_context(reservation)
        url, log = f"hdfs://127.0.0.1:{port}", directory / "servers.log"
        settings = {"fs.defaultFS": url, "dfs.replication": datanodes, "dfs.datanode.synconclose": synced}
        commands = [prepare_server("NameNode", directory / "name", settings, options)]
        run([*commands[0], "-format", "-nonInteractive"], log)
        commands += [
            prepare_server("DataNode", directory / str(n), settings, options) for n in range(datanodes)
        ]
        servers = [stack.enter_context(started(command, log)) for command in commands]

        def is_up() -> bool:
            assert all(server.process.poll() is None for server in servers), "a server of HDFS has ended"
            return log.read_text().count("Successfully sent block report") >= datanodes

        wait_until(is_up, "HDFS is up")
        yield url
