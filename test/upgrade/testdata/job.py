"""Runs a monitored job with each Python client. Argument: their directory."""

import asyncio
import importlib
import sys

sys.path.insert(0, sys.argv[1])
lockd = importlib.import_module("lockd")
lockd_asyncio = importlib.import_module("lockd_asyncio")


async def work(_lock):
    pass


async def run_jobs():
    options = {"hold": 1, "metadata": {"overdue_after": "26h"}}
    if not lockd.Client().run_job("jobs/python", lambda _lock: None, **options):
        sys.exit("jobs/python did not run")
    if not await lockd_asyncio.Client().run_job("jobs/asyncio", work, **options):
        sys.exit("jobs/asyncio did not run")


asyncio.run(run_jobs())
