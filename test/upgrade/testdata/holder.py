"""Holds locks with the Python clients of a release until its input ends. Arguments: their directory, namespaces."""

import asyncio
import contextlib
import importlib
import sys

sys.path.insert(0, sys.argv[1])
lockd = importlib.import_module("lockd")
lockd_asyncio = importlib.import_module("lockd_asyncio")


async def hold():
    threads, tasks = lockd.Client(ttl=10), lockd_asyncio.Client(ttl=10)
    async with contextlib.AsyncExitStack() as locks:  # a lost lock raises LockLost here
        for namespace in sys.argv[2:]:
            locks.enter_context(threads.lock(namespace + "/python")).report(0)
            (await locks.enter_async_context(tasks.lock(namespace + "/asyncio"))).report(0)
        locks.enter_context(threads.lock(*(namespace + "/python-multilock" for namespace in sys.argv[2:]))).report(0)
        print("held", flush=True)
        await asyncio.get_running_loop().run_in_executor(None, sys.stdin.read)


asyncio.run(hold())
