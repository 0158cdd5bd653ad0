"""What happens to the locks when the process forks or exits."""

import atexit
import gc
import io
import logging
import os
import sys
import threading
import weakref

from .runtime import _runtimes
from .settings import _EXIT_TIMEOUT
from .threads import _Thread

_clients = weakref.WeakSet()


def _leave_locks_to_parent():
    """Forget the locks and the connections in a child process after a fork."""
    while _runtimes:
        _runtimes.popitem()[1].close()
    for client in list(_clients):
        client._leave_locks_to_parent()


def _flush_files() -> bool:
    """Write what the program's open files have buffered. Return whether that has succeeded."""
    for file in gc.get_objects():
        # Unlike isinstance, this runs no code of a lazy proxy.
        if issubclass(type(file), (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)):
            try:
                file.flush()
            except ValueError:
                pass  # it is closed or detached
            except OSError as e:
                logging.getLogger("lockd").warning("the locks are left to expire, because a flush has failed: %s", e)
                return False
    return True


@atexit.register
def _release_at_exit() -> None:
    """Release the locks that are still held, unless a thread may still be working under one.

    Python has joined all other threads by now, except the daemon threads. Any thread may use any Lock, so a
    single daemon thread of the program is a reason to let the leases expire instead.
    """
    current = threading.current_thread()
    if any(thread is not current and not isinstance(thread, _Thread) for thread in threading.enumerate()):
        return
    # multiprocessing joins its processes in an exit handler too, which may run after this one.
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing and multiprocessing.active_children():
        return
    # Python itself flushes files only after the exit handlers, when the next holder may be writing.
    if not any(client._held for client in list(_clients)) or not _flush_files():
        return
    for client in list(_clients):
        if client._pid != os.getpid():  # a fork in C code runs no hooks
            continue
        with client._changed:
            grants = list(client._held)
            client._held.clear()
            for grant in grants:
                grant._end("it was released at exit")
                for holding in (grant, *grant._loans):
                    holding._is_released = True
        client._release_all(grants, _EXIT_TIMEOUT)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_locks_to_parent)
