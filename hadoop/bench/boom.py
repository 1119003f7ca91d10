"""BOOM's experiment: word count and sort on gfs, on HDFS, and on gfs while its leading master is killed."""

import contextlib
import itertools
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from pyspark import SparkConf
from pyspark.sql import DataFrame, SparkSession

from gfs_cluster import GfsCluster
from programs import Program, spark_settings
from results import GFS, HDFS, Results, rotated

KILLED = "leader killed"
WORDS_PER_LINE = 10
# A word has nine digits and a separator.
LINE_BYTES = 10 * WORDS_PER_LINE
VOCABULARY = 50_000
FILES = 8
SETTLE_SECONDS = 1


def start_spark(directory: Path, hadoop_settings: dict[str, str]) -> SparkSession:
    settings = spark_settings(directory) | {
        "spark.master": "local[*]",
        "spark.driver.memory": "3g",
        "spark.driver.extraJavaOptions": "-XX:+UseParallelGC",
        "spark.log.level": "ERROR",
        "spark.sql.shuffle.partitions": str(FILES),
    }
    settings |= {f"spark.hadoop.{key}": value for key, value in hadoop_settings.items()}
    return SparkSession.Builder().config(conf=SparkConf().setAll(list(settings.items()))).getOrCreate()


def random_text(spark: SparkSession, mib: int) -> DataFrame:
    words = [
        f"string(100000000 + 17977 * pmod(xxhash64(id, {n}), {VOCABULARY}))" for n in range(WORDS_PER_LINE)
    ]
    numbers = spark.range((mib << 20) // LINE_BYTES, numPartitions=FILES)
    return numbers.selectExpr(f"concat_ws(' ', {', '.join(words)}) as value")


def count_words(text: DataFrame) -> DataFrame:
    counts = text.selectExpr("explode(split(value, ' ')) as word").groupBy("word").count()
    return counts.selectExpr("concat(word, ' ', string(count)) as value")


def sort(text: DataFrame) -> DataFrame:
    return text.orderBy("value")


def digest(text: DataFrame) -> object:
    return text.selectExpr("count(*)", "sum(hash(value))").first()


def check_order(text: DataFrame) -> None:
    """Checks the order of a sample, within and across the files."""
    sample = text.where("hash(value) % 1000 = 0")
    rows = sample.select("_metadata.file_name", "_metadata.file_block_start", "value").collect()
    rows.sort(key=lambda row: (row.file_name, row.file_block_start))
    assert all(one.value <= other.value for one, other in itertools.pairwise(rows)), (
        "the output is not sorted"
    )


@dataclass
class Experiment:
    spark: SparkSession
    cluster: GfsCluster
    stopwatch: Program
    urls: dict[str, str]
    rounds: int
    results: Results

    def run(self, mib: int) -> None:
        self._write_probe()
        text = random_text(self.spark, mib)
        for url in self.urls.values():
            text.write.text(f"{url}/text")
        self._compare(f"word count of {mib} MiB", count_words, digest(count_words(text)))
        self._compare(f"sort of {mib} MiB", sort, digest(text))

    def _compare(self, name: str, job: Callable[[DataFrame], DataFrame], expected: object) -> None:
        plain, killed = f"{name}, s", f"{name}, {KILLED}, s"
        self._time(job, HDFS, expected)
        warm_seconds = self._time(job, GFS, expected)
        for number in range(self.rounds):
            for variant in rotated([GFS, HDFS, KILLED], number):
                if variant == KILLED:
                    half = min(warm_seconds, self.results.median(plain, GFS)) / 2
                    self.results.add(killed, GFS, self._time(job, GFS, expected, kill_after=half))
                else:
                    self.results.add(plain, variant, self._time(job, variant, expected))
        usual = self.results.median(plain, GFS)
        added = self.results.median(killed, GFS) - usual
        self.results.notes.append(
            f"Killing the leading master halfway through the {name} adds {added:.2f} s, "
            f"or {100 * added / usual:.1f} %."
        )

    @contextlib.contextmanager
    def _leader_killed(self, after_seconds: float) -> Iterator[None]:
        """The master stays down during the block, because its restart would take the job's processors."""
        leader = self.cluster.leader()
        waits: list[float] = []

        def kill() -> None:
            os.kill(leader, signal.SIGKILL)
            waits.append(self._write_probe())

        killer = threading.Timer(after_seconds, kill)
        with self.cluster.restart_held_back(leader):
            killer.start()
            try:
                yield
            finally:
                killer.cancel()
                killer.join()
            assert waits, "the job ended before the kill"
        self.results.add("write of 1 MiB that begins at the kill, s", GFS, waits[0])

    def _write_probe(self) -> float:
        return float(self.stopwatch.ask("write-stream", f"{self.urls[GFS]}/probe-{time.monotonic_ns()}", 1))

    def _time(
        self, job: Callable[[DataFrame], DataFrame], system: str, expected: object, kill_after: float = 0
    ) -> float:
        """Runs a job, checks its output, and returns its seconds."""
        url = self.urls[system]
        output = f"{url}/{job.__name__}"
        with self._leader_killed(kill_after) if kill_after else contextlib.nullcontext():
            start = time.monotonic()
            job(self.spark.read.text(f"{url}/text")).write.text(output)
            seconds = time.monotonic() - start

        stored = self.spark.read.text(output)
        assert digest(stored) == expected, f"{output} is wrong"
        if job is sort:
            check_order(stored)
        # Servers free the space in the background, which would slow the next job down.
        self.stopwatch.ask("delete", output, 0)
        time.sleep(SETTLE_SECONDS)
        return seconds
