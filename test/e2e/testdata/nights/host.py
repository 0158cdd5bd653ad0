"""The counterpart of host.go for Python."""

import subprocess
import sys

import lockd


def report(lock):
    with subprocess.Popen("./report") as job:
        while job.poll() is None:
            if lock.wait_lost(0.1):
                job.kill()
    if job.returncode != 0:
        raise subprocess.CalledProcessError(job.returncode, job.args)


hold, ttl = map(int, sys.argv[1:3])
metadata = {"overdue_after": sys.argv[3]}
sys.exit(0 if lockd.Client().run_job("jobs/nightly", report, hold=hold, ttl=ttl, metadata=metadata) else 75)
