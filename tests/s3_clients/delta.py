# needs: deltalake==1.7.0 pyarrow==26.0.1
# masters: 3
"""Eight writers commit to one Delta table while the leader of the masters is killed: no commit may be lost or doubled."""
import json
import os
import signal
import subprocess
import threading
import time
from pathlib import Path

import pyarrow
from deltalake import CommitProperties, DeltaTable, write_deltalake

WRITERS, COMMITS = 8, 10
TABLE = "s3://bucket/delta"
OPTIONS = {"allow_http": "true"}
# With eight writers, some lose the race for a commit more often than the default limit of 15 retries.
PERSISTENT = CommitProperties(max_commit_retries=1000)


def kill_leader():
    time.sleep(2)
    status = subprocess.run([os.environ["GFS_BIN"], "cluster", "status", "--json"], check=True, capture_output=True).stdout
    leader = json.loads(status.splitlines()[0])["leader"]
    processes = json.loads(Path(os.environ["GFS_S3_TEST_DIR"], "cluster.json").read_text())["processes"]
    [victim] = [process["pid"] for process in processes if process["addr"] == leader]
    os.kill(victim, signal.SIGKILL)
    print("killed the leader", leader, flush=True)


def rows(writer, number):
    return pyarrow.table({"writer": [writer], "number": [number]})


def write(writer):
    for number in range(COMMITS):
        write_deltalake(
            TABLE, rows(writer, number), mode="append", storage_options=OPTIONS, commit_properties=PERSISTENT
        )
        committed.append((writer, number))


committed = []
write_deltalake(TABLE, rows(-1, 0), storage_options=OPTIONS)
threads = [threading.Thread(target=write, args=[writer]) for writer in range(WRITERS)]
threads.append(threading.Thread(target=kill_leader))
[thread.start() for thread in threads]
[thread.join() for thread in threads]
assert len(committed) == WRITERS * COMMITS, f"{len(committed)} commits"
table = DeltaTable(TABLE, storage_options=OPTIONS)
found = table.to_pyarrow_table().to_pylist()
found = sorted((row["writer"], row["number"]) for row in found)
assert found == sorted([(-1, 0), *committed]), f"{len(found)} rows of {len(committed) + 1}"
assert table.version() == WRITERS * COMMITS
print("ok")
