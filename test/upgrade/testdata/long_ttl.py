"""Takes a lock with a TTL. Arguments: the client's directory, its module, and the TTL in seconds."""

import asyncio
import importlib
import sys

sys.path.insert(0, sys.argv[1])
client = importlib.import_module(sys.argv[2]).Client(ttl=int(sys.argv[3]))


async def lock_in_task():
    async with client, client.lock("long/a"):
        pass


if sys.argv[2] == "lockd_asyncio":
    asyncio.run(lock_in_task())
else:
    with client.lock("long/a"):
        pass
