"""Appends each line of its input to a log: tail -f FILE | python collect.py."""

import sys

import gfs

log = gfs.Gfs().log("/logs/events", parents=True)
for line in sys.stdin:
    record_id = log.new_id()
    while True:
        try:
            log.append(line, id=record_id)  # A repeat with the same id does no harm.
            break
        except (gfs.UnavailableError, gfs.TooFewServersError) as error:
            print(error, file=sys.stderr)
