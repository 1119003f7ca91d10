"""The same random calls on gfs and on a real HDFS. SEED chooses other calls."""

import os
import re

import pytest

import hdfs
from programs import java, run

CALLS = 10_000
# Patterns for "call | situation | outcome on HDFS | outcome on gfs". The manual lists these differences.
DIFFERENCES = [
    # Below a file, HDFS 2.7 fails an internal check or throws another class than Hadoop specifies.
    r".*below file \| (IllegalState|FileAlreadyExists)Exception \| ParentNotDirectoryException",
    r".*far below file \| FileNotFoundException \| ParentNotDirectoryException",
    r"context.create\(\[OVERWRITE\].* \| below file \| ParentNotDirectoryException \| FileNotFoundException",
    r"rename \| .* -> below file \| IllegalStateException \| false",
    # HDFS 2.7 doesn't notice that an attribute is missing if the entry has none at all.
    r"getXAttr.* \| unset \| (null|value) \| IOException",
    # HDFS drops a single byte that is written to a closed stream.
    r"out\.write\(\) \| closed \| ok \| .*ClosedChannelException",
]


def test_seeded_calls_give_the_results_of_hdfs(cluster, url, tmp_path):
    settings = cluster.settings() | hdfs.CLIENT_SETTINGS | {"dfs.replication": 1, "dfs.blocksize": "1m"}
    with hdfs.running(datanodes=1) as reference:
        command = java("SeededCalls", settings, f"{reference}/test", url, os.environ.get("SEED", 1), CALLS)
        lines = run(command, tmp_path / "log")
    (tmp_path / "outcomes").write_text("\n".join(lines))
    unexpected = [
        f"{kind}\n    {example[:400]}"
        for label, kind, example in (line.split("\t", 2) for line in lines)
        if label == "mismatch" and not any(re.fullmatch(pattern, kind) for pattern in DIFFERENCES)
    ]
    if unexpected:
        heading = f"call | situation | HDFS | gfs (all outcomes are in {tmp_path / 'outcomes'})"
        pytest.fail("\n".join([heading, *unexpected]), pytrace=False)
