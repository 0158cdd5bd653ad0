"""Locks from a lockd cluster, for asyncio in Python 3.8 and later. This file needs only lockd.py.

    import lockd_asyncio

    async with lockd_asyncio.Client() as client:
        async with client.lock("jobs/report") as lock:
            await write(await create_report(), fence=lock.token)

One client at a time is in such a block, on all machines. The lock is renewed in the background, and released at the end
of the block. If it is lost, the block is cancelled, and the async with statement raises LockLost.

Cancellation takes effect only at an await, and a process can pause at any time. So the resource behind the lock should
refuse a write whose token is smaller than the greatest one that it has seen.
"""

# lockd.py makes all requests and decides when a lock is lost. This module only connects its threads to tasks.

from __future__ import annotations

import asyncio
import concurrent.futures
import functools
import inspect
import logging
import math
import os
import sys
import threading
import weakref
from typing import (
    TYPE_CHECKING, Any, AsyncContextManager, AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence, TypeVar,
)

import lockd

if TYPE_CHECKING:
    import ssl

if not hasattr(lockd, "_new_wait"):
    raise ImportError(
        f"{getattr(lockd, '__file__', None) or 'lockd.py'} is missing or too old for lockd_asyncio: "
        "download /clients/lockd.py from the node that served lockd_asyncio.py",
        name="lockd",
    )

from lockd import ClientClosed, JobBlocked, LockdError, LockHeld, LockLost, Superseded

__all__ = [
    "Client", "ClientClosed", "HeldLock", "JobBlocked", "Lock", "LockdError", "LockHeld", "LockLost", "Superseded",
]

_T = TypeVar("_T")
_WITH_ADVICE = 'use "async with" for a lock of lockd_asyncio'
_log = logging.getLogger("lockd")
_loss_tasks: set[asyncio.Future[Any]] = set()  # of on_lost; a loop keeps only weak references to its tasks

# Seconds until a block that has not ended is cancelled again. After close, it still has the lock for its clean-up.
_PAUSE_AFTER_LOSS = 1
_PAUSE_AFTER_CLOSE = 10


class Client:
    """Takes locks from one cluster. Any number of tasks and event loops may use it.

    The arguments and the environment variables are those of lockd.Client. The constructor does not use the network,
    and needs no running loop. "async with" closes the client at the end of the block.
    """

    def __init__(
        self,
        addrs: str | Iterable[str] | None = None,
        owner: str | None = None,
        ttl: float = 30,
        ssl_context: ssl.SSLContext | None = None,
        cluster_id: str | None = None,
        *,
        token: str | None = None,
        token_file: str | os.PathLike[str] | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        cert_file: str | os.PathLike[str] | None = None,
        key_file: str | os.PathLike[str] | None = None,
        shuffle: bool | None = None,
        local_queue: bool = True,
    ) -> None:
        self._blocking = lockd.Client(
            addrs, owner, ttl, ssl_context, cluster_id, token=token, token_file=token_file, ca_file=ca_file,
            cert_file=cert_file, key_file=key_file, shuffle=shuffle, local_queue=local_queue,
        )
        self._mutex = threading.Lock()  # guards the fields below
        self._blocks: set[_Block] = set()  # that wait, or have a lock
        self._is_closed = False

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, exc_type: object, error: object, traceback: object) -> None:
        await self.close()

    def lock(
        self,
        *names: str,
        wait: float | None = None,
        shared: bool = False,
        limit: int | None = None,
        permits: int | None = None,
        slots: bool = False,
        pool: Sequence[str] | None = None,
        supersede: bool = False,
        rank: int | None = None,
        ttl: float | None = None,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        hold: float = 0,
        any: bool = False,
        max_outage: float | None = None,
    ) -> AsyncContextManager[Lock]:
        """Return a context manager for one async with statement, which holds a lock or several at once.

        The arguments are those of lockd.Client.lock. Entering raises LockHeld after wait seconds.

        If the lock is lost, the task is cancelled, and the statement raises LockLost in place of that CancelledError.
        The statement never completes before the release, which delays a cancellation by about 10 seconds if no node
        responds, or by a shorter max_outage.

        Acquire a lock once, and pass the Lock to your helpers, because a second exclusive call for it waits for the
        first. A helper calls Lock.check, and sends Lock.token with each write. Wait for all helpers before the block
        ends, also after an error. A TaskGroup does that, but plain gather returns at the first error.
        """
        return _Block(self, functools.partial(
            lockd._Want, self._blocking, names, wait=wait, shared=shared, limit=limit, permits=permits, slots=slots,
            any=any, pool=pool, supersede=supersede, ttl=ttl, owner=owner, metadata=metadata, hold=hold, rank=rank,
            max_outage=max_outage,
        ))

    async def acquire(
        self,
        *names: str,
        wait: float | None = None,
        shared: bool = False,
        limit: int | None = None,
        permits: int | None = None,
        slots: bool = False,
        pool: Sequence[str] | None = None,
        supersede: bool = False,
        rank: int | None = None,
        ttl: float | None = None,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        hold: float = 0,
        any: bool = False,
        max_outage: float | None = None,
        on_lost: Callable[[HeldLock], object] | None = None,
    ) -> HeldLock:
        """Return a lock that is held until its release, or until the client is closed.

        A loss cancels no task. on_lost, which may be a coroutine function, is then called in this event loop. The other
        arguments are those of lock.
        """
        block = _Block(self, functools.partial(
            lockd._Want, self._blocking, names, wait=wait, shared=shared, limit=limit, permits=permits, slots=slots,
            any=any, pool=pool, supersede=supersede, ttl=ttl, owner=owner, metadata=metadata, hold=hold, rank=rank,
            max_outage=max_outage,
        ))
        return await block.acquire(on_lost)

    async def run_job(
        self,
        name: str,
        function: Callable[[Lock], Awaitable[object]],
        *,
        hold: float,
        retryable: bool = False,
        max_outage: float | None = None,
        ttl: float | None = None,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
        overdue_after: float | None = None,
    ) -> bool:
        """Await function(lock) as a scheduled job, in a task of its own. See lockd.Client.run_job.

        Return True if it has run here, and False if another run has the lock or has succeeded. If the lock is lost,
        function is cancelled, and LockLost is raised. A cancelled job has failed, even if function returns normally.
        It keeps its hold, and its release no longer waits for the end of an outage.
        """
        lockd._refuse_generator_function(function)
        want = lockd._job_want(self._blocking, name, hold, max_outage, ttl, owner, metadata, overdue_after)
        block = _Block(self, lambda: want)
        try:
            await _run_in_task(_run_job(block, function, retryable), block.note_cancellation)
        except LockdError as error:
            if block.was_cancelled and not block.was_granted:  # the acquire has failed at the same moment
                raise asyncio.CancelledError from None
            if block.was_granted or not isinstance(error, LockHeld):  # a lock inside the function can be refused too
                raise
            outcome = _Outcome()
            await outcome.get_from(lockd._RefusalCheck(self._blocking, want, error, outcome.set))
            return False
        return True

    async def state(self, name: str) -> dict[str, Any]:
        """Return the state of a lock, with "held", "holders" and more. See lockd.Client.state."""
        state = await self._read(name, None)
        lockd._warn_if_cut(state)
        return state

    async def watch(self, name: str) -> AsyncIterator[dict[str, Any]]:
        """Yield the state of a lock, and again after each change. See lockd.Client.watch."""
        index, has_warned = -1, False
        while True:
            state = await self._read(name, index)
            if state["index"] != index:  # without a change, the node responds at the end of the wait
                index = state["index"]
                has_warned = has_warned or lockd._warn_if_cut(state)
                yield state

    async def lead(
        self,
        name: str,
        fn: Callable[[Lock], Awaitable[object]],
        *,
        ttl: float | None = None,
        owner: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> None:
        """Await fn(lock) whenever this client is the leader, that is, while it holds the lock.

        If the leadership is lost, fn is cancelled. After that, or after fn has returned, the client joins the queue
        again. An exception from fn ends the call, unless the lock was lost. lead returns when the client is closed.
        If fn keeps returning immediately, lead logs a warning, and pauses for a second between terms. Followers see
        metadata, such as the leader's address, with watch.

        If the lock cannot be renewed, fn is cancelled five seconds before a successor can start, or a sixth of the TTL
        if that is less. It should need less time to stop.
        """
        self._check_open()
        want, terms = lockd._candidate_want(self._blocking, name, ttl, owner, metadata), lockd._Terms(name)
        while not self._is_closed:
            await asyncio.sleep(terms.pause)
            # In a task of its own, so that a loss never cancels this one. Before Python 3.11, the caller's cancellation
            # could be mistaken for that, and this loop would continue.
            await _run_in_task(self._lead_once(want, fn, terms))

    async def close(self) -> None:
        """Cancel all waits and blocks of this client, and return when their locks are released.

        Waits and later calls raise ClientClosed, and blocks raise LockLost. If the caller is cancelled, closing
        continues in the background. A caller that is itself in a block cannot wait for it, and returns immediately.
        """
        with self._mutex:
            self._is_closed = True
            blocks = [block for block in self._blocks if block.pid == os.getpid()]  # the others are the parent's
        for block in blocks:
            block.close()

        def finish() -> None:
            # Closing the blocking client releases its locks, which must not happen while a block is still running.
            for block in blocks:
                block.is_over.wait()
            self._blocking.close()

        closed = _run_in_thread(finish)
        if any(block.task is asyncio.current_task() for block in blocks):
            closed.cancel()
        else:
            await closed

    async def _read(self, name: str, index: int | None) -> dict[str, Any]:
        self._check_open()
        outcome = _Outcome()
        state: dict[str, Any] = await outcome.get_from(lockd._Read(self._blocking, name, index, outcome.set))
        return state

    async def _lead_once(self, want: lockd._Want, fn: Callable[[Lock], Awaitable[object]], terms: lockd._Terms) -> None:
        block = _Block(self, lambda: want)
        try:
            async with block as lock:
                with terms.timing():
                    await fn(lock)
        except ClientClosed:
            if not self._is_closed:  # it comes from another client that fn uses
                raise
        except Exception as e:
            if isinstance(e, LockLost) and not block.was_granted:
                return  # the wait was ended, or the lock was lost before this task saw it; a candidate stays one
            if not isinstance(block.error, LockLost):
                raise
            if not isinstance(e, LockLost):
                _log.warning("lead %s: the function failed after the lock was lost", want.description, exc_info=True)

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client is closed")

    def _add(self, block: _Block) -> None:
        with self._mutex:
            self._check_open()
            self._blocks.add(block)

    def _forget(self, block: _Block) -> None:
        with self._mutex:
            self._blocks.discard(block)


class Lock:
    """A lock that a block holds, or several that were acquired together. Any task or thread may use it.

    token is the fencing token, which is greater than those of all earlier holders. tokens has one for each lock, in the
    order of their names. name, lease_id, slot, slots, resource and resources are those of lockd.Lock.
    """

    def __init__(self, lock: lockd._Holding) -> None:
        self._lock = lock
        self.name: str = lock.name
        self.lease_id: str = lock.lease_id
        self.token: int = lock.tokens[0]
        self.tokens: list[int] = lock.tokens
        self.slot: int | None = next(iter(lock.slots), None)
        self.slots: list[int] = lock.slots
        self.resource: str | None = next(iter(lock.resources), None)
        self.resources: list[str] = lock.resources

    @property
    def lost(self) -> bool:
        """Whether others may have the lock. This is current even if the event loop was blocked."""
        return self._lock.lost

    def check(self) -> None:
        """Raise LockLost if others may have the lock."""
        self._lock.check()

    def report(self, exit_status: int | None = None, reason: object = None) -> None:
        """Set how the work has ended, which the release sends to the lock's history. See lockd.Lock.report."""
        self._lock.report(exit_status, reason)


class HeldLock(Lock):
    """A lock from Client.acquire. "async with" releases it at the end of the block, but a loss cancels nothing."""

    _is_entered = False

    async def __aenter__(self) -> HeldLock:
        self.check()
        self._is_entered = True
        lockd._enter_block(self._lock, lambda: self._is_entered)
        return self

    async def __aexit__(self, exc_type: object, error: object, traceback: object) -> None:
        self._is_entered = False
        await self.release()

    if not TYPE_CHECKING:  # so that a type checker still reports the mistake
        def __enter__(self) -> None:
            """Refuse a plain with statement, after which nobody would release the lock."""
            try:
                self._lock.release()
            except LockdError as e:
                raise TypeError(_WITH_ADVICE) from e
            raise TypeError(_WITH_ADVICE)

        def __exit__(self, exc_type: object, error: object, traceback: object) -> None:
            """Python calls __enter__ only if this method exists too."""

    async def release(self) -> None:
        """Release the lock, and raise as lockd.Lock.release does. A cancellation takes effect afterwards."""
        outcome = _Outcome()
        self._lock.begin_release(outcome.set)
        await outcome.wait_despite_cancellation(self._lock.end_patience)
        await outcome.get()


class _Outcome:
    """Carries a result or an exception from a thread of lockd.py to the running event loop."""

    def __init__(self, on_closed_loop: Callable[[], None] = lambda: None) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_closed_loop = on_closed_loop
        self._is_set = asyncio.Event()
        self._value: Any = None

    def set(self, value: object = None) -> None:
        self._value = value
        try:
            self._loop.call_soon_threadsafe(self._is_set.set)
        except RuntimeError:  # the loop is closed, so the task will never run again
            self._on_closed_loop()

    async def wait(self) -> None:
        await self._is_set.wait()

    async def get(self) -> Any:
        await self.wait()
        if isinstance(self._value, Exception):
            raise self._value
        return self._value

    async def get_from(self, job: lockd._CallerJob) -> Any:
        """Run the job that sets this outcome."""
        try:
            job.submit()
            return await self.get()
        except asyncio.CancelledError:
            job.interrupt()
            raise

    async def wait_despite_cancellation(self, on_cancel: Callable[[], None]) -> None:
        """Postpone a cancellation until the outcome is set. Otherwise the program could exit during a release."""
        cancelled = None
        # The loop has stopped if the garbage collector is closing an abandoned task.
        while self._loop.is_running() and not self._is_set.is_set():
            try:
                await self._is_set.wait()
            except asyncio.CancelledError as e:
                cancelled = e
                on_cancel()
        if cancelled:
            raise cancelled


class _Block:
    """One async with statement, or the wait of one acquire.

    The threads of lockd.py acquire, renew and release the lock. The task only has to signal that it is leaving, which
    takes no await, so no cancellation can get between a grant and its release.
    """

    task: asyncio.Task[Any]

    def __init__(self, client: Client, make_want: Callable[[], lockd._Want]) -> None:
        self._client = client
        self._make_want = make_want
        self.is_over = threading.Event()  # it neither waits nor has a lock
        self.pid = os.getpid()
        self.error: Exception | None = None  # of the release
        self._leaving = threading.Lock()  # is taken by whoever begins to leave
        self._grant: lockd._Holding | None = None  # once the task uses it
        self._is_loss_submitted = False  # to the loop
        # Only the loop changes these.
        self.was_cancelled = False
        self._is_told = False  # of a loss
        self._is_used = False
        self._is_inside = False
        self._own_cancellations = 0
        self._pause = math.inf  # between them
        self._next_cancellation: asyncio.TimerHandle | None = None

    @property
    def was_granted(self) -> bool:
        return self._grant is not None

    def __enter__(self) -> None:
        raise TypeError(_WITH_ADVICE)

    def __exit__(self, exc_type: object, error: object, traceback: object) -> None:
        """Python calls __enter__ only if this method exists too."""

    async def __aenter__(self) -> Lock:
        loop = asyncio.get_running_loop()
        interrupt = functools.partial(self._interrupt, _PAUSE_AFTER_LOSS)
        # A closed loop never runs the rest of the block, so its lock is not renewed.
        grant = await self._take(lambda: not loop.is_closed(), interrupt)
        self._earlier_cancellations = _count_cancellations(self.task)
        self._is_inside = True
        lockd._enter_block(grant)
        return Lock(grant)

    async def acquire(self, on_lost: Callable[[HeldLock], object] | None) -> HeldLock:
        locks: list[HeldLock] = []

        def report_loss() -> None:
            if on_lost and locks:  # otherwise this call has raised
                result = on_lost(locks[0])
                if inspect.isawaitable(result):
                    task = asyncio.ensure_future(result)
                    _loss_tasks.add(task)
                    task.add_done_callback(_loss_tasks.discard)

        locks.append(HeldLock(await self._take(lambda: True, report_loss)))
        self._leaving.acquire(blocking=False)  # from here on, the lock belongs to the caller
        self._finish(None)
        return locks[0]

    async def _take(self, user: Callable[[], bool], on_lost: Callable[[], None]) -> lockd._Holding:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock can only be taken in a task")
        if self._is_used:
            raise RuntimeError("call client.lock() again for each async with statement")
        self._is_used = True
        self.task, self._loop = task, task.get_loop()
        want = self._make_want()
        self._description = want.description
        granted, self._finished = _Outcome(self._begin_leaving), _Outcome()
        self._wait = lockd._new_wait(self._client._blocking, want, want.wait, user, granted.set)
        self._client._add(self)
        try:
            self._wait.submit()
            await granted.wait()
            self._client._check_open()
            grant: lockd._Holding = await granted.get()
            grant.notify_of_loss(lambda _: self._report_loss(on_lost), is_brief=True)
            grant.check()  # the loop may have been blocked since the grant
        except BaseException:
            await self._leave()
            raise
        self._grant = grant
        return grant

    async def __aexit__(self, exc_type: object, error: BaseException | None, traceback: object) -> None:
        self._is_inside = False
        if error is not None and not isinstance(error, Exception):
            self.note_cancellation()
        if self._next_cancellation:
            self._next_cancellation.cancel()
        for _ in range(self._own_cancellations):
            _uncancel(self.task)
        # If others have cancelled the task too, such as a timeout or an outer lock, they expect the CancelledError.
        is_only_canceller = self._own_cancellations and _count_cancellations(self.task) <= self._earlier_cancellations
        try:
            await self._leave()
        finally:
            if self.error and not isinstance(self.error, LockLost):
                _log.warning("%s", self.error)  # the work was done under the lock, and the lease expires by itself
                self.error = None
        if self._own_cancellations and not self.error:
            self.error = LockLost(f"{self._description}: the client was closed")
        if self.error and (error is None or is_only_canceller and isinstance(error, asyncio.CancelledError)):
            raise self.error from error

    def close(self) -> None:
        """Cancel the wait or the block. Any thread may call this."""
        self._wait.close()
        self._call_in_loop(functools.partial(self._interrupt, _PAUSE_AFTER_CLOSE))
        if self._grant:
            self._grant.end_patience()

    def note_cancellation(self) -> None:
        self.was_cancelled = True
        if self._grant:
            self._grant.end_patience()

    async def _leave(self) -> None:
        """Stop waiting or release the lock, and wait for that."""
        self._begin_leaving()
        await self._finished.wait_despite_cancellation(self.note_cancellation)

    def _begin_leaving(self) -> None:
        if not self._leaving.acquire(blocking=False):
            return
        if self._grant:
            self._grant.begin_release(self._finish)
        else:
            self._wait.interrupt(lambda: self._finish(None))

    def _interrupt(self, pause: float) -> None:
        """Cancel the block now, and again after each pause, in which its clean-up can await.

        Once is not enough: before Python 3.12, wait_for swallows a cancellation that coincides with its result.
        """
        if self._is_inside and pause < self._pause:
            self._cancel_task(pause)
            self._pause = pause  # last, so that a retry after an error is not ignored

    def _cancel_task(self, pause: float) -> None:
        if self._next_cancellation:
            self._next_cancellation.cancel()
        _cancel(self.task)
        self._own_cancellations += 1
        self.was_cancelled = True
        if self.task.done():
            _log.warning("lock %s: the block cannot be cancelled, because its task has ended", self._description)
            return
        if self._own_cancellations == 2:
            _log.warning("lock %s: the block is still running after its cancellation", self._description)
        self._next_cancellation = self._loop.call_later(pause, self._cancel_task, pause)

    def _report_loss(self, on_lost: Callable[[], None]) -> bool:
        """Have the loop call on_lost, and return whether it has. Without memory, a loop can drop a callback."""
        def tell() -> None:
            if self._is_told:
                return
            is_done = True
            try:
                on_lost()
            except MemoryError:
                is_done = False
                raise
            finally:
                self._is_told = is_done

        is_queued = self._is_loss_submitted and not self._loop.is_running() and not self._loop.is_closed()
        if not self._is_told and not is_queued:
            self._call_in_loop(tell)
            self._is_loss_submitted = True
        return self._is_told or self._loop.is_closed()

    def _finish(self, error: Exception | None) -> None:
        self.error = error
        self._client._forget(self)
        self._finished.set()
        self.is_over.set()

    def _call_in_loop(self, callback: Callable[[], None]) -> None:
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:  # the loop is closed, so the task will never run again
            self._begin_leaving()


async def _run_job(block: _Block, function: Callable[[Lock], object], retryable: bool) -> None:
    async with block as lock:
        has_returned = False
        try:
            result = function(lock)
            if inspect.isawaitable(result):
                result = await result
            has_returned = True
            lockd._check_job_result(function, result)
            if block.was_cancelled:  # the function has swallowed that, and may have skipped some of its work
                raise asyncio.CancelledError
            lockd._record_return(lock._lock)
        except BaseException as error:
            lockd._record_failure(lock._lock, error, retryable and not has_returned and not block.was_cancelled)
            raise


async def _run_in_task(work: Awaitable[None], on_cancel: Callable[[], None] = lambda: None) -> None:
    """Await work in a task of its own. A cancellation is passed on, and raised at the end even if work swallows it."""
    task = asyncio.ensure_future(work)
    cancelled = None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as e:
            cancelled = e
            on_cancel()
            task.cancel()
    task.result()
    if cancelled:
        raise cancelled


def _run_in_thread(call: Callable[[], _T]) -> asyncio.Future[_T]:
    """Start a call in a thread of its own. It runs to its end even if the future is cancelled."""
    future: concurrent.futures.Future[_T] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as e:
            future.set_exception(e)

    lockd._Thread(target=run, daemon=True).start()
    return asyncio.wrap_future(future)


if sys.version_info >= (3, 11):
    def _cancel(task: asyncio.Task[Any]) -> None:
        task.cancel()

    def _uncancel(task: asyncio.Task[Any]) -> None:
        task.uncancel()

    def _count_cancellations(task: asyncio.Task[Any]) -> int:
        return task.cancelling()
else:
    # These tasks do not count their cancellations. Counting those of this module at least keeps an inner block from
    # consuming the cancellation of an outer one, which would then continue without its lock.
    _cancellations: weakref.WeakKeyDictionary[asyncio.Task[Any], int] = weakref.WeakKeyDictionary()

    def _cancel(task: asyncio.Task[Any]) -> None:
        _cancellations[task] = _count_cancellations(task) + 1
        task.cancel()

    def _uncancel(task: asyncio.Task[Any]) -> None:
        _cancellations[task] -= 1

    def _count_cancellations(task: asyncio.Task[Any]) -> int:
        return _cancellations.get(task, 0)
