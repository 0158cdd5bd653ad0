"""The counterpart of host.go for asyncio."""

import asyncio
import subprocess
import sys

import lockd_asyncio


async def report(lock):
    job = await asyncio.create_subprocess_exec("./report")
    try:
        if await job.wait() != 0:
            raise subprocess.CalledProcessError(job.returncode, "./report")
    except asyncio.CancelledError:
        job.kill()
        raise


async def main(hold, ttl, metadata):
    async with lockd_asyncio.Client() as locks:
        return 0 if await locks.run_job("jobs/nightly", report, hold=hold, ttl=ttl, metadata=metadata) else 75


sys.exit(asyncio.run(main(*map(int, sys.argv[1:3]), {"overdue_after": sys.argv[3]})))
