"""The native library inside a JVM: loading, interrupts and memory."""

from gfs_cluster import GfsCluster
from programs import CONNECTOR, QUICK_START, java, run, started


def test_class_loaders_work_together_and_leave_no_threads(cluster, url):
    run(java("ClassLoaders", cluster.settings(), CONNECTOR, f"{url}/a", jars=[]))


def test_interrupt_ends_a_call_and_close_then_fails():
    with GfsCluster(masters=1, chunkservers=3) as cluster:
        # Only an interrupt can end the calls.
        settings = cluster.settings() | {"fs.gfs.timeout": "3600s"}
        with started(java("Interrupts", settings, cluster.url("/a"))) as program:
            assert program.read() == "ready"
            with cluster.paused("master"), cluster.paused("chunkserver"):
                program.send("paused")
                for call in "mkdirs", "read", "write":
                    assert program.read() == "InterruptedIOException", call
            assert program.ask("resumed").endswith("IOException")
            program.finish()


def test_200_writers_need_at_most_256_mib_off_heap():
    options = [*QUICK_START, "-Xms512m", "-Xmx512m", "-XX:+AlwaysPreTouch"]
    # A writer frees its data at the end of each chunk, so small chunks would hide the need.
    with GfsCluster(masters=1, chunkservers=1, chunk_size="64MiB") as cluster:
        (mib,) = run(java("ManyWriters", cluster.settings(), cluster.url("/parts"), 200, 4, options=options))
    print(f"{mib} MiB outside the heap")
    assert int(mib) <= 256
