"""Lock, which Client.lock returns."""

from __future__ import annotations

import functools
import logging
import math
import queue
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Callable, NamedTuple

from .blocks import _WatchedExit, _always, _enter_block
from .clock import _clock
from .errors import LockdError, LockHeld, LockLost
from .holding import _Holding
from .misuse import _ASYNC_ADVICE, _refuse_lazy_function
from .nested import _new_wait
from .threads import _wakeup_interval
from .want import _Want, _check_seconds

if TYPE_CHECKING:
    from .client import Client


class _Turn(NamedTuple):
    """A thread that is in the block of a Lock, or waits to enter it."""

    thread: threading.Thread
    is_running: "Callable[[], object]"  # see _WatchedExit


def _call_if_alive(reference: weakref.WeakMethod, argument: object) -> None:
    method = reference()
    if method:
        method(argument)


class Lock:
    """A lock, or several that are acquired together. Any thread may use it.

    Each with statement holds the lock, or raises. The first one uses the grant of Client.lock, and
    later ones acquire the lock again. Threads take turns, also with a shared lock or a semaphore. A
    thread that is already in the block gets a RuntimeError.

    token is the fencing token of the latest grant, which is greater than those of all earlier
    holders. tokens has one for each lock, in the order of their names.

    slots has the slot of each permit in ascending order, and resources their names in the pool. With
    several locks, those of each lock follow each other in the order of the names. slot and resource
    are the first ones. Unless the call asked for them, the lists are empty and the others are None.

    name is "namespace/lock" of the first lock. With any=True, it is the lock of the latest grant,
    and resource is its name without the namespace.

    lease_id is the public id of the latest grant's lease, by which state and watch name the holder.
    It is no secret. With several locks of which some are borrowed, it is that of the first lock.
    """

    def __init__(self, client: Client, want: "_Want", on_lost: object, is_for_block: bool) -> None:
        """Programs call Client.lock."""
        if on_lost:
            _refuse_lazy_function(on_lost)
        self._client = client
        self._description = want.description
        self._want = want
        self._on_lost = on_lost
        # Its attribute grant is the one that a thread has last used, in a block or in on_lost.
        self._local = threading.local()
        # If a signal's exception comes before the block, this object is dropped. A bare lock is meant to outlive it.
        self._acquire(want.wait, weakref.ref(self) if is_for_block else _always, is_for_block)

    def __enter__(self) -> "Lock":
        try:
            return self._enter(_WatchedExit.of_statement(self, sys._getframe().f_back))
        except BaseException:
            self._abandon_if_unused()
            raise

    def _abandon_if_unused(self) -> None:
        """Release the first grant after its with statement has failed to begin, unless another one is beginning."""
        with self._client._changed:
            grant = self._grant
            if not grant._block_thread and not grant._is_released and self not in self._client._turns:
                grant.abandon(has_worked=False)

    def _enter(self, is_running: "Callable[[], object]") -> "Lock":
        end = _clock() + self._want.wait
        thread = threading.current_thread()
        with self._client._changed:
            if any(turn.thread is thread and turn.is_running() for turn in self._client._turns.get(self, ())):
                raise RuntimeError("lock %s: this thread is already in a with block of this Lock" % self._description)
        grant = None
        try:
            self._wait_for_turn(_Turn(thread, is_running), end)
            if self._grant._block_thread or self._grant._is_released:
                self._acquire(max(end - _clock(), 0), is_running, False)
            grant = self._local.grant = self._grant
            grant._users, grant._block_thread, grant._enter_by = [is_running], thread, math.inf
            if self._on_lost:
                grant._on_lost = self._report_loss  # from here on it keeps this object alive
            if grant.lost:
                grant.release()  # what is left of several locks
                grant.check()
            _enter_block(grant, is_running)
        except BaseException:  # also KeyboardInterrupt
            if grant and not grant._is_released:
                grant.abandon(has_worked=False)
            self._end_turn(thread)
            raise
        return self

    @_WatchedExit
    def __exit__(self, exc_type, exc_value, traceback):
        grant = self._grant
        grant._is_statement_running = None
        try:
            grant.release()
        except LockLost:
            if exc_type is None:
                raise
        except LockdError as e:  # the work was done under the lock, and the lease ends by itself
            logging.getLogger("lockd").warning("%s", e)
        finally:
            self._end_turn(grant._block_thread)

    def __aenter__(self) -> None:
        self._refuse(_ASYNC_ADVICE)

    def __aexit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        """Python calls __aenter__ only if this method exists too."""

    def __call__(self, fn: object) -> None:
        self._refuse("use client.mutex() as a decorator, not client.lock()")

    def _refuse(self, advice: str) -> None:
        """Raise TypeError for a wrong use. Client.lock has acquired the lock by then, and nobody would release it."""
        grant = self._grant
        try:
            if not grant._block_thread:
                grant._hold_until = 0  # no work was done
                grant.release()
        except LockdError as e:
            raise TypeError(advice) from e
        raise TypeError(advice)

    @property
    def lost(self):
        """Whether others may have the lock."""
        return self._grant.lost

    def check(self):
        """Raise LockLost if others may have the lock."""
        self._grant.check()

    def report(self, exit_status: "int | None" = None, reason: object = None) -> None:
        """Set how the work has ended, for the lock's history. The release sends it, also at the end of a block.

        exit_status is 0 for success, and anything but an integer from 0 to 255 becomes 255. reason is a short text,
        or an exception, which everybody who may read the lock sees. The last call before the release counts. After
        a loss that the client has noticed, 0 becomes 124. A report has no effect on locks that were borrowed.
        """
        getattr(self._local, "grant", self._grant).report(exit_status, reason)

    def release(self):
        """Release the lock. A second call does nothing, even if another thread has entered since.

        LockLost tells that the lock was not held to the end. Another LockdError tells that no
        node has confirmed the release: then others get the lock when its TTL is over.

        While calls inside its block still borrow the lock, this returns immediately, and the last of them releases it.
        """
        self._local.grant = getattr(self._local, "grant", self._grant)  # a second call must not hit a later grant
        self._local.grant.release()

    def wait_lost(self, timeout: "float | None" = None) -> bool:
        """Wait until the lock is lost or released, for at most timeout seconds. Return whether it is."""
        if timeout is not None:
            _check_seconds("timeout", timeout)
        grant = self._grant
        end = math.inf if timeout is None else _clock() + timeout
        with self._client._changed:
            grant._is_awaited = True
            while not grant.lost and _clock() < end:
                self._client._changed.wait(min(end - _clock(), 1))  # Windows delivers Ctrl-C only between waits
            return grant.lost

    def _acquire(self, wait: float, user: "Callable[[], object]", awaits_block: bool) -> None:
        """Take the lock, and renew it from now on, while user returns something true."""
        def accept(grant: "_Holding") -> None:
            grant._ends_with_users = True
            report_loss = self._report_loss
            if awaits_block:
                # Nothing may keep this object alive if the block never begins. A traceback can, hence the deadline.
                report_loss = functools.partial(_call_if_alive, weakref.WeakMethod(report_loss))
                grant._enter_by = _clock() + self._want.ttl
            # In this order, a thread that passes check() cannot read the token of an earlier grant.
            self.tokens, self.token = grant.tokens, grant.tokens[0]
            self.name, self.lease_id = grant.name, grant.lease_id
            self.slots, self.slot = grant.slots, next(iter(grant.slots), None)
            self.resources, self.resource = grant.resources, next(iter(grant.resources), None)
            self._grant = grant
            if self._on_lost:
                grant.notify_of_loss(report_loss)

        outcomes = queue.SimpleQueue()
        self._client._run(_new_wait(self._client, self._want, wait, user, outcomes.put), outcomes, accept)

    def _report_loss(self, grant: "_Holding") -> None:
        self._local.grant = grant  # a release() in on_lost must not hit a later grant
        self._on_lost(self)

    def _wait_for_turn(self, turn: _Turn, end: float) -> None:
        """Wait until the threads that came earlier have left the block. Raise LockHeld at the time end."""
        with self._client._changed:
            turns = self._client._turns.setdefault(self, [])
            turns.append(turn)
            while turns[0] is not turn:
                if not turns[0].is_running():
                    del turns[0]
                    continue
                self._client._check_open()
                time_left = end - _clock()
                if time_left <= 0:
                    text = "lock %s: another thread is using this Lock" % self._description
                    holder = {"owner": self._want.owner, "token": self.token}
                    raise LockHeld(text, {"code": "lock_held", "holders": [holder]}, 409)
                self._client._changed.wait(min(time_left, _wakeup_interval()))

    def _end_turn(self, thread: threading.Thread) -> None:
        with self._client._changed:
            turns = self._client._turns.get(self, [])
            turns[:] = [turn for turn in turns if turn.thread is not thread]
            if not turns:
                self._client._turns.pop(self, None)  # a fork has removed it already
            if turns or self._client._is_closed:
                self._client._changed.notify_all()
