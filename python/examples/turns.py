"""Raises a counter. Any number of these programs can run at once, on any hosts."""

import gfs

with gfs.Gfs() as fs, fs.lock("/turns/lock", parents=True, timeout=60) as lock:
    count = int(lock.fs.read("/turns/count")) if lock.fs.exists("/turns/count") else 0
    lock.fs.write("/turns/count", str(count + 1))
    print(count + 1)
