"""Workers that share partitions. Start any number of them, with LOCKD_ADDR set, and stop one with SIGTERM.

Each worker is a member while it holds a shared lock. It watches that lock's holders, and leads the partitions that hash
to it. For a moment, members can disagree about the list. Each partition has a lock of its own, so it still has at most
one leader.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import hashlib
import signal
from typing import Any, Iterable, Sequence

import lockd_asyncio

MEMBERS = "partitions/members"
PARTITIONS = [f"partitions/p{number}" for number in range(24)]
TTL = 10  # for how many seconds the partitions of a worker that has crashed have no leader


async def consume(partition: str, lock: lockd_asyncio.Lock) -> None:
    """Do the work of a partition until it is cancelled. Pass lock.token with each write."""
    print("leading", partition, flush=True)
    try:
        await asyncio.Event().wait()
    finally:
        print("leaving", partition, flush=True)


def assign(partitions: Sequence[str], members: Iterable[str]) -> dict[str, list[str]]:
    """Return the partitions of each member. The shares differ by at most one, and most stay when the members change."""
    shares: dict[str, list[str]] = {member: [] for member in sorted(members)}
    size, larger_shares = divmod(len(partitions), len(shares))
    for partition in partitions:
        limit = size + 1 if larger_shares else size
        candidates = [member for member, share in shares.items() if len(share) < limit]
        winner = max(candidates, key=lambda member: hashlib.sha256(f"{member}/{partition}".encode()).digest())
        shares[winner].append(partition)
        if len(shares[winner]) > size:
            larger_shares -= 1
    return shares


def members_of(state: dict[str, Any]) -> list[str]:
    """Return the ids of the members' leases. Unlike owners, they are unique, also after a restart."""
    if state.get("holders_next"):
        raise RuntimeError(f"{MEMBERS} has {state['holders_count']} holders, which is too many to list")
    return [holder["lease_id"] for holder in state["holders"]]


async def stop(tasks: Sequence[asyncio.Future[Any]]) -> None:
    """Cancel tasks, wait until they have released their locks, and raise the exception of one that has failed."""
    for task in tasks:
        task.cancel()
    for result in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(result, Exception):
            raise result


async def lead_share(client: lockd_asyncio.Client, member: str) -> None:
    """Lead the partitions of a member, until it is none any more or the client is closed."""
    leaders: dict[str, asyncio.Future[Any]] = {}
    states = client.watch(MEMBERS)
    change = asyncio.ensure_future(states.__anext__())
    try:
        while True:
            await asyncio.wait([change, *leaders.values()], return_when=asyncio.FIRST_COMPLETED)
            if any(leader.done() for leader in leaders.values()):
                return  # stop raises its exception
            members = members_of(change.result())
            if member not in members:
                return
            share = assign(PARTITIONS, members)[member]
            await stop([leaders.pop(partition) for partition in list(leaders) if partition not in share])
            for partition in share:
                if partition not in leaders:
                    consumer = functools.partial(consume, partition)
                    leaders[partition] = asyncio.ensure_future(client.lead(partition, consumer))
            change = asyncio.ensure_future(states.__anext__())
    finally:
        await stop([change, *leaders.values()])


async def work(client: lockd_asyncio.Client) -> None:
    """Be a member until the client is closed. After a loss, join again with a new lease."""
    with contextlib.suppress(lockd_asyncio.ClientClosed):
        while True:
            with contextlib.suppress(lockd_asyncio.LockLost):
                async with client.lock(MEMBERS, shared=True) as membership:
                    await lead_share(client, membership.lease_id)


async def main() -> None:
    is_stopping = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, is_stopping.set)
    async with lockd_asyncio.Client(ttl=TTL) as client:  # closing it ends the work, and releases all locks
        worker = asyncio.ensure_future(work(client))
        worker.add_done_callback(lambda _: is_stopping.set())
        await is_stopping.wait()
    await worker


if __name__ == "__main__":
    asyncio.run(main())
