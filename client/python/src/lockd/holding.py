"""What the holder of a grant has in common with a call that borrows it."""

from __future__ import annotations

import contextlib
import itertools
import math
import os
import queue
import threading
from typing import TYPE_CHECKING, Callable, Sequence

from .errors import LockLost
from .threads import _is_io_thread, _start_thread
from .want import _Want

if TYPE_CHECKING:
    from .client import Client
    from .grant import _Grant


class _Holding:
    """One call's use of its locks: a _Grant or a _Loan. Once it is lost or released, it is never held again."""

    _ends = itertools.count()

    def __init__(self, client: Client, want: _Want, user: "Callable[[], object]") -> None:
        self.name = "/".join(want.names[0])
        self._client = client
        self._want = want
        self._description = want.description
        self._on_lost = None
        self._alarm = None  # that calls on_lost
        self._is_on_lost_brief = False  # it needs no thread of its own
        self._end_reason = None  # why the lock is not held any more
        self._is_released = False
        self._is_awaited = False  # by wait_lost
        self._was_lost = False  # before it was released
        self._is_being_told = False  # it is lost, and on_lost has not returned yet
        self._is_told = False  # on_lost needs no further call
        self._telling = None  # a mutex, which the thread that calls on_lost takes
        self._is_loss_noted = False  # _note_loss has run to its end
        self._pid = os.getpid()
        self._block_thread = None  # that has used it for a with statement
        self._caller = None  # the thread and the task that have entered its block
        self._generator = None  # that can be suspended inside its block; see _generator_of_block
        # Functions that report whether some code can still release the lock. Without any, it is not renewed.
        self._users = [user]
        # It is then also released. That is not so in asyncio, where a thread can continue the work of a closed loop.
        self._ends_with_users = False
        self._enter_by = math.inf  # when its renewals stop, unless the with statement that it is for has begun
        self._warned_names = ()  # for which a call inside it has waited
        self._loss_in_block = None  # why the lock was lost before its block had ended
        self._ended_as = math.inf  # orders the ends of all blocks
        self._is_statement_running = None  # see _enter_block

    @property
    def lost(self) -> bool:
        """Whether others may have the lock."""
        raise NotImplementedError

    @property
    def lease_id(self) -> str:
        """The public id of the first lock's lease."""
        return self._grant_of(self._want.names[0])._lease.partition(".")[0]

    def check(self) -> None:
        """Raise LockLost if others may have the lock."""
        if self.lost:
            raise LockLost("%s: %s" % (self._description, self._end_reason or "it was released"))

    def report(self, exit_status: "int | None", reason: object) -> None:
        """See Lock.report."""
        raise NotImplementedError

    def end_patience(self) -> None:
        """Limit the release to its usual time, even if it has begun."""
        raise NotImplementedError

    def begin_release(self, on_done: "Callable[[Exception | None], object]") -> None:
        """Release the lock without blocking. on_done gets what release would raise, or None."""
        raise NotImplementedError

    def release(self) -> None:
        """See Lock.release."""
        outcomes = queue.SimpleQueue()
        self.begin_release(outcomes.put)
        if not _is_io_thread():  # there, the garbage collector has closed a generator
            self._client._await(outcomes)

    def abandon(self, has_worked: bool, on_released: "Callable[[], object]" = lambda: None) -> None:
        """Release the lock in the background, because its caller has left. Without any work, it needs no hold."""
        def on_done(_: object) -> None:  # if the release fails, the lease expires
            self._client._end_cleanup(on_done)
            on_released()

        if not has_worked:
            self._hold_until = 0
        self.end_patience()
        try:
            self._client._begin_cleanup(on_done)
            self.begin_release(on_done)
        except BaseException:  # a second signal must not keep the process from exiting
            self._client._end_cleanup(on_done)
            raise

    def notify_of_loss(self, on_lost: "Callable[[_Holding], object]", is_brief: bool = False) -> None:
        """Have on_lost called if the lock is lost, or has been. Raise RuntimeError if no thread can watch it.

        A brief one never blocks, and is called about once a second until it returns True, which says that the work has
        been told. Any other gets a thread, and is called again only after a MemoryError.
        """
        engine = self._client._current_engine()
        alarm = engine.alarm if is_brief else engine.listener_alarm
        with self._client._changed:
            self._client._check_open()  # close may have released the lock without waiting for on_lost
            alarm.step_by(self._valid_until)
            alarm.reserve_memory()
            self._telling, self._is_on_lost_brief, self._alarm = threading.Lock(), is_brief, alarm
            self._on_lost = on_lost
            if self._end_reason:
                self._plan_telling()

    def _tell(self) -> None:
        """Make an attempt. The alarm's next step makes another, because a new thread can die before it calls."""
        if self._is_on_lost_brief:
            self._is_told = self._is_told or bool(self._on_lost(self)) or self._is_released
            self._end_telling()
        elif not self._telling.locked() and not _start_thread(_Holding._call_on_lost, self):
            self._call_on_lost()

    def _call_on_lost(self) -> None:
        if not self._telling.acquire(False):
            return
        is_done = True
        try:
            self._on_lost(self)
        except MemoryError:
            is_done = self._is_released
            raise
        finally:
            if is_done:
                self._is_told = True
                self._end_telling()
            else:
                self._telling.release()

    def _end_telling(self) -> None:
        self._is_being_told = False
        with self._client._changed:
            self._client._changed.notify_all()

    def _is_in_use(self) -> bool:
        return any(user() for user in self._users)

    def _is_open(self) -> bool:
        return not self._is_released and self._is_in_use()

    def _encloses(self) -> bool:
        """Report whether it still counts for the calls inside its block. A loss does, even after an early release."""
        is_running = self._is_statement_running
        return self._is_open() or bool(self._loss_in_block and is_running and is_running())

    def _grants(self) -> "Sequence[_Grant]":
        raise NotImplementedError

    def _grant_of(self, name: "tuple[str, str]") -> "_Grant":
        raise NotImplementedError

    # The methods below are called with client._changed.

    def _note_loss(self, reason: str) -> None:
        """After an error, a further call completes it."""
        if self._is_released or self._is_loss_noted:
            return
        self._end_reason = self._end_reason or reason
        if self._is_in_use():  # otherwise its block has ended in time, and only borrowers have lost the lock
            self._loss_in_block = self._end_reason
            if self._on_lost:
                self._plan_telling()
        self._is_loss_noted = True

    def _stop_lending(self) -> None:
        self._ended_as = min(self._ended_as, next(self._ends))

    def _generation(self, name: "tuple[str, str]") -> int:
        """Return how many blocks, from this one up to the grant, have outlived the block that lent to them."""
        return 0

    def _plan_telling(self) -> None:
        if self._is_told or self in self._client._untold:
            return
        self._is_being_told = True
        self._client._untold[self] = None
        with contextlib.suppress(RuntimeError):  # its thread has ended, and another alarm tells if there is one
            self._alarm.step_by(0)
