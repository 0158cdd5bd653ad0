"""Mutex, which Client.mutex returns."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Any, Callable

from .blocks import _WatchedExit, _always, _current_caller, _generator_of_block, _suspended_locks
from .errors import LockLost
from .lock import Lock
from .misuse import _refuse_lazy_function, _refuse_lazy_result

if TYPE_CHECKING:
    from .client import Client

# Weak references to the _Entries that this context has made. _blocks will not do: it drops released and outer grants.
_entries_of_context = contextvars.ContextVar("lockd mutex entries", default=())


class Mutex:
    """A reusable lock from Client.mutex, for with statements and as a decorator. Any thread may use it.

    Each with statement, and each call of a decorated function, acquires a Lock of its own and releases it at
    the end. Threads queue in the cluster like other clients, so they hold a shared lock or a semaphore together.
    A caller that already holds the Mutex gets a RuntimeError, unless the Mutex is reentrant. A caller is a thread
    with its task and its context of contextvars, because a server's pool runs many requests in one thread.
    A reentrant Mutex also borrows from the caller's other locks with its name, but never from another caller.

    While a generator is suspended inside a block, its caller's other code gets a RuntimeError, because a wait would
    block the thread that has to resume the generator. Only a Mutex that is both reentrant and shared admits that code.

    A with statement or an ExitStack releases its own Lock, in whichever thread it ends. After any other call of
    __exit__, the Locks that it could mean are kept until all their blocks have ended.
    """

    def __init__(self, client: Client, description: str, acquire: "Callable[[], Lock]", reentrant: bool) -> None:
        self._client = client
        self._description = description
        self._acquire = acquire
        self._is_reentrant = reentrant
        self._entries = []  # in the order of time, guarded by client._changed

    @property
    def current(self) -> Lock:
        """The Lock that the caller holds through this Mutex. RuntimeError is raised if there is none."""
        entry = self._own_entry()
        if not entry or entry.pid != os.getpid():
            raise RuntimeError("lock %s: this caller does not hold the Mutex" % self._description)
        return entry.lock

    def __enter__(self) -> Lock:
        is_running = _WatchedExit.of_statement(self, sys._getframe().f_back)
        thread, task = _current_caller()
        with self._client._changed:
            self._entries = [entry for entry in self._entries if entry.is_running()]
            self._note_generators()
            # Entering would put two tasks into the block, and waiting would block the task that has to leave it.
            if any(e.thread is thread and e.task is not task and e.pid == os.getpid() for e in self._entries):
                raise RuntimeError("lock %s: another task holds the Mutex; use lockd_asyncio" % self._description)
        outer = self._own_entry()
        is_nested = outer is not None and outer.pid == os.getpid()  # a forked child holds nothing
        if is_nested:
            if not self._is_reentrant:
                raise RuntimeError("lock %s: this thread holds the Mutex, which is not reentrant" % self._description)
            lock = outer.lock
            if lock._want.mode != "shared" and _suspended_locks([lock._grant]):
                raise RuntimeError(
                    "lock %s: a suspended generator of this thread holds the Mutex; "
                    "finish or close it first, or use the lock that it holds" % self._description)
            lock.check()
            with self._client._changed:
                others = [user for user in lock._grant._users if user() and user is not is_running]
                lock._grant._users = others + [is_running]
        else:
            lock = self._acquire()
            try:
                lock._enter(is_running)
            except BaseException:
                lock._abandon_if_unused()
                raise
        entry = _Entry(lock, _block_owner(sys._getframe()), thread, task, is_running)
        entry.generator = _generator_of_block(sys._getframe())
        _entries_of_context.set((*(known for known in _entries_of_context.get() if known()), weakref.ref(entry)))
        with self._client._changed:
            self._entries.append(entry)
            self._note_generators()
        return lock

    @_WatchedExit
    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        owner = _block_owner(sys._getframe())
        with self._client._changed:
            before = {entry.lock for entry in self._entries if entry.lock}
            candidates = self._record_exit(owner)
            self._drop_ended_blocks()
            self._note_generators()
            unused = before - {entry.lock for entry in self._entries}
        with contextlib.ExitStack() as releases:  # all of them run, even if one raises
            for lock in unused:
                # The loss of another block's lock is no error of this block.
                releases.callback(lock.__exit__, exc_type if lock in candidates else LockLost, exc_value, traceback)
        if exc_type is None:
            for lock in candidates - unused:
                if len(candidates) == 1 or not lock._grant._is_released:
                    lock.check()

    def _note_generators(self) -> None:
        """Give each grant the innermost generator among its blocks. Nested blocks share the outermost one's grant."""
        generators = {}
        for entry in self._entries:
            if entry.lock:
                generators[entry.lock._grant] = entry.generator or generators.get(entry.lock._grant)
        for grant, generator in generators.items():
            grant._generator = generator

    def _record_exit(self, owner: object) -> "set[Lock]":
        """Note that a block has ended, and return the Locks that it may have held."""
        entry = next((e for e in reversed(self._entries) if e.owner is owner), None)
        if not entry:
            entries = [e for e in self._entries if e.pid == os.getpid()] or self._entries
            if not entries:
                raise RuntimeError("lock %s: this thread does not hold the Mutex" % self._description)
            own = self._own_entry()
            locks = {e.lock for e in entries}
            if len(locks) > 1:
                if own:
                    own.thread = None  # its next block acquires a Lock, which is safe whichever block has ended
                    own.lock._grant._caller = None  # and does not borrow this one
                self._entries.append(_Entry(None, None, None, None, _always))
                return locks - {None}
            entry = own or entries[-1]
        self._entries.remove(entry)
        return {entry.lock}

    def _drop_ended_blocks(self) -> None:
        """Forget the oldest blocks once there are as many unmatched exits as blocks: then all have ended."""
        oldest, open_blocks = [], 0
        for entry in [e for e in self._entries if e.pid == os.getpid()]:
            oldest.append(entry)
            open_blocks += 1 if entry.lock else -1
            while oldest and open_blocks == 0:
                self._entries.remove(oldest.pop())

    def __call__(self, fn: Callable) -> Callable:
        """Return a function that holds the lock during each call of fn.

        TypeError is raised for generators and coroutines, whose code would run after the release.
        """
        _refuse_lazy_function(fn)

        @functools.wraps(fn)
        def locked(*args: object, **kwargs: object) -> object:
            with self:
                return _refuse_lazy_result(fn, fn(*args, **kwargs))

        return locked

    def _own_entry(self) -> "_Entry | None":
        thread, of_context = threading.current_thread(), [known() for known in _entries_of_context.get()]
        with self._client._changed:
            return next((e for e in reversed(self._entries) if e.thread is thread and e in of_context), None)


class _Entry:
    """A block of a Mutex that may be open. Without a lock, it is the exit of an unknown one of the earlier blocks."""

    def __init__(
        self, lock: "Lock | None", owner: object, thread: "threading.Thread | None", task: object,
        is_running: "Callable[[], object]",
    ) -> None:
        self.generator = None  # see _generator_of_block
        self.is_running = is_running  # see _WatchedExit
        self.lock = lock
        self.owner = owner  # see _block_owner
        self.pid = os.getpid()
        self.thread = thread
        self.task = task  # of asyncio, or None


def _block_owner(frame: Any) -> object:
    """Return the frame or the ExitStack on whose behalf the __enter__ or __exit__ in frame runs.

    The blocks of one owner end in reverse order. Those of one thread need not: a pool resumes generators anywhere.
    """
    while True:
        if frame.f_globals is vars(contextlib):
            stack = frame.f_locals.get("self")
            if isinstance(stack, (contextlib.ExitStack, contextlib.AsyncExitStack)):
                return getattr(stack, "_exit_callbacks", stack)  # pop_all() moves these to another stack
        if frame.f_code.co_name not in ("__enter__", "__exit__") or not frame.f_back:
            return frame
        frame = frame.f_back
