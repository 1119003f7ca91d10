"""Does the jobs in /jobs/new, together with other workers: python jobs.py NAME."""

import sys
import time

import gfs

fs = gfs.Gfs()
taken = f"/jobs/taken/{sys.argv[1]}"
fs.mkdir(taken, parents=True)
fs.mkdir("/jobs/new", parents=True)


def take_job() -> str | None:
    # This worker was stopped while it had a job, or it got no answer when it took one.
    if unfinished := fs.listdir(taken):
        return unfinished[0]
    for job in fs.scandir("/jobs/new"):
        # The file of a job that is still being written has a hidden name.
        if job.name.startswith("."):
            continue
        try:
            fs.rename(f"/jobs/new/{job.name}", f"{taken}/{job.name}")
            return job.name
        except FileNotFoundError:
            pass  # Another worker was faster.
    return None


while True:
    try:
        if job := take_job():
            fs.write(f"/jobs/done/{job}", fs.read_text(f"{taken}/{job}").upper(), parents=True)
            fs.remove(f"{taken}/{job}", forever=True)
        else:
            time.sleep(1)
    except (gfs.UnavailableError, gfs.TooFewServersError) as error:
        print(error, file=sys.stderr)
