"""The client's own threads, and their mutexes."""

import functools
import logging
import operator
import os
import sys
import threading
from typing import Any

from .settings import _MAX_WAKEUPS_PER_TICK, _TICK


class _Condition(threading.Condition):
    """A Condition whose with statement runs no Python code.

    A KeyboardInterrupt in that code would leave it locked, which stops all renewals and on_lost.
    """

    __enter__ = property(operator.attrgetter("_mutex.__enter__"))
    __exit__ = property(operator.attrgetter("_mutex.__exit__"))

    def __init__(self) -> None:
        self.get_ident = threading.get_ident  # shows which kind of thread the mutex can tell apart
        self._mutex = threading.RLock()
        super().__init__(self._mutex)


class _Thread(threading.Thread):
    """A thread that runs none of the program's code, and so does no work under a lock."""

    does_io = False  # it runs a _Loop that others wait for, so it must never wait itself


def _is_io_thread() -> bool:
    thread = threading.current_thread()
    return isinstance(thread, _Thread) and thread.does_io


def _wakeup_interval() -> float:
    """Return how long the current thread may sleep in a wait that another thread will end.

    A sleeping thread gets no Ctrl-C on Windows, and no exception that a task queue raises in it at a time limit, so it
    has to wake. But each thread that wakes needs the GIL. If hundreds do that every second on a busy machine, they
    never catch up, and the renewals starve behind them.
    """
    if threading.current_thread() is threading.main_thread():
        return _TICK
    return _TICK * max(1, threading.active_count() / _MAX_WAKEUPS_PER_TICK)


class _StartSignal(threading.Event):
    """Replaces the event for which Thread.start waits without a limit, and which a thread without memory never sets."""

    def wait(self, timeout: "float | None" = None) -> bool:
        return super().wait(_TICK if timeout is None else timeout)


def _launch(thread: threading.Thread) -> bool:
    """Start a thread, and report whether it has begun to run. If not, it has died, or is very late."""
    started = thread._started = _StartSignal()
    thread.start()
    return started.is_set()


def _start_thread(target, argument, kind=threading.Thread):
    """Start a thread. Return False if the system allows no more threads at the moment, or if it may have died."""
    try:
        return _launch(kind(target=target, args=(argument,), daemon=True))
    except (RuntimeError, MemoryError):
        return False


def _warn_in_background(message: object) -> None:
    """Log a warning from a loop. A handler may block, or take a lock."""
    warn = functools.partial(logging.getLogger("lockd").warning, "%s")
    if not _start_thread(warn, message, _Thread):
        warn(message)


_process_mutexes = {}  # by pid, because a fork can copy a mutex that is locked


def _process_mutex() -> Any:
    return _process_mutexes.setdefault(os.getpid(), threading.RLock())


@functools.lru_cache(maxsize=None)  # once is enough
def _warn_of_uwsgi_without_threads() -> None:
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        logging.getLogger("lockd").warning("start uWSGI with --enable-threads, or no lock is renewed between requests")
