"""Compares gfs with HDFS on this machine, in alternation, and prints a table in Markdown."""

import argparse
import contextlib
import os
import tempfile
from pathlib import Path

import hdfs
from boom import Experiment, start_spark
from files import Files
from gfs_cluster import GfsCluster
from programs import java, started
from results import GFS, HDFS, Results

PARTS = ["streams", "small", "listing", "jobs"]
JVM_OPTIONS = ["-XX:+UseSerialGC", "-Xms512m", "-Xmx1g"]


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_flags() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="hadoop/run bench", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS, help="what to measure")
    parser.add_argument("--rounds", type=positive, default=5, help="measurements after one for warming up")
    parser.add_argument("--stream-mib", type=positive, default=256, help="size of a stream")
    parser.add_argument("--small-files", type=positive, default=200, help="small files in each round")
    parser.add_argument("--listed-files", type=positive, default=1000, help="files in the listing")
    parser.add_argument("--job-mib", type=positive, default=384, help="input of word count and sort")
    return parser.parse_args()


def main() -> None:
    flags, results = parse_flags(), Results()
    with contextlib.ExitStack() as stack:
        cluster: GfsCluster = stack.enter_context(GfsCluster(masters=3, chunkservers=3, chunk_size="64MiB"))
        cluster.gfs("mkdir", "/bench")
        cluster.gfs("set", "/bench", "replication=3", "trash=0s")
        reference = stack.enter_context(hdfs.running(datanodes=3, synced=True, options=JVM_OPTIONS))
        urls = {GFS: cluster.url("/bench"), HDFS: f"{reference}/bench"}
        settings = (
            cluster.settings() | hdfs.CLIENT_SETTINGS | {"dfs.replication": "3", "dfs.blocksize": "64m"}
        )
        results.notes += [
            f"{cluster.gfs('--version').strip()} with three masters, and HDFS with one NameNode and without "
            f"its native library, on {os.cpu_count()} cores. Rounds: {flags.rounds}.",
            "Both have three replicas and blocks of 64 MiB, and sync each file when it is closed.",
        ]
        stopwatch = stack.enter_context(started(java("Stopwatch", settings, options=JVM_OPTIONS)))
        files = Files(stopwatch, urls, flags.rounds, results)
        if "streams" in flags.parts:
            files.streams(flags.stream_mib)
        if "small" in flags.parts:
            files.small(flags.small_files)
        if "listing" in flags.parts:
            files.listing(flags.listed_files)
        if "jobs" in flags.parts:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gfs-spark-")))
            # Spark also makes temporary files in its working directory.
            stack.enter_context(contextlib.chdir(directory))
            spark = stack.enter_context(start_spark(directory, settings))
            Experiment(spark, cluster, stopwatch, urls, flags.rounds, results).run(flags.job_mib)
        stopwatch.finish()
        print(results.markdown(hdfs.version()))


if __name__ == "__main__":
    main()
