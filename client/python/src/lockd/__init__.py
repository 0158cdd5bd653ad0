"""Locks from a lockd cluster, for Python 3.8 and later. This file needs no other packages.

    import lockd

    with lockd.Client().lock("jobs/report") as l:
        for part in parts:
            l.check()                      # raises LockLost if others may have the lock
            write(part, fence=l.token)

One client at a time is in such a block, on all machines. The lock is renewed in the background,
and released at the end of the block. If it cannot be renewed, it counts as lost before another
client can get it.

A machine can stand still between check() and a write. So the resource behind the lock should
refuse a write whose token is smaller than the greatest one that it has seen.

Renewals run in Python threads, which need the GIL. A C call that holds the GIL for two thirds of
the TTL can therefore lose the lock, and neither check() nor on_lost can run before it returns.
Choose a ttl well above the longest such call, or make the call in another process.

A normal exit releases the locks that are still held, unless a daemon thread of the program or a
process of multiprocessing is still running and might be working under them. Then they expire
after their TTL.
"""

from .client import Client
from .errors import ClientClosed, JobBlocked, LockdError, LockHeld, LockLost, Superseded
from .lock import Lock
from .mutex import Mutex

__all__ = ["Client", "ClientClosed", "JobBlocked", "Lock", "LockdError", "LockHeld", "LockLost", "Mutex", "Superseded"]
__version__ = "0.13.0.dev0"
