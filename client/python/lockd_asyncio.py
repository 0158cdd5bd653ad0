"""Locks from a lockd cluster, for asyncio in Python 3.8 and later. This file needs only lockd.py.

    import lockd_asyncio

    async with lockd_asyncio.Client() as client:
        async with client.lock("jobs/nightly") as lock:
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
import logging
import math
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Any, AsyncContextManager, Awaitable, Callable, Iterable, Sequence, TypeVar

import lockd

if TYPE_CHECKING:
    import ssl

if not hasattr(lockd, "_ClusterCheck"):
    raise ImportError(
        f"{getattr(lockd, '__file__', None) or 'lockd.py'} is missing or too old for lockd_asyncio: "
        "download /clients/lockd.py from the node that served lockd_asyncio.py",
        name="lockd",
    )

from lockd import ClientClosed, LockdError, LockHeld, LockLost, Superseded

__all__ = ["Client", "ClientClosed", "Lock", "LockdError", "LockHeld", "LockLost", "Superseded"]

_T = TypeVar("_T")
_log = logging.getLogger("lockd")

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
    ) -> None:
        self._blocking = lockd.Client(addrs, owner, ttl, ssl_context, cluster_id)
        self._mutex = threading.Lock()  # guards the fields below
        self._blocks: set[_Block] = set()  # whose workers are running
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
    ) -> AsyncContextManager[Lock]:
        """Return a context manager for one async with statement, which holds a lock or several at once.

        The arguments are those of lockd.Client.lock. Entering raises LockHeld after wait seconds.

        If the lock is lost, the task is cancelled, and the statement raises LockLost in place of that CancelledError.
        The statement never completes before the release, which delays a cancellation by about 10 seconds if no node
        responds.
        """
        return _Block(self, names, wait, shared, limit, permits, slots, pool, supersede)

    async def state(self, name: str) -> dict[str, Any]:
        """Return the state of a lock, with "held", "holders" and more. See lockd.Client.state."""
        self._check_open()
        return await _run_in_thread(lambda: self._blocking.state(name))

    async def lead(self, name: str, fn: Callable[[Lock], Awaitable[object]]) -> None:
        """Await fn(lock) whenever this client is the leader, that is, while it holds the lock.

        If the leadership is lost, fn is cancelled. After that, or after fn has returned, the client joins the queue
        again. An exception from fn ends the call, unless the lock was lost. lead returns when the client is closed.
        """
        self._check_open()
        while not self._is_closed:
            # In a task of its own, so that a loss never cancels this one. Before Python 3.11, the caller's cancellation
            # could be mistaken for that, and this loop would continue.
            term = asyncio.ensure_future(self._lead_once(name, fn))
            cancelled = None
            while not term.done():
                try:
                    await asyncio.wait([term])
                except asyncio.CancelledError as e:
                    cancelled = e
                    term.cancel()
            term.result()
            if cancelled:
                raise cancelled

    async def close(self) -> None:
        """Cancel all waits and blocks of this client, and return when their locks are released.

        Waits and later calls raise ClientClosed, and blocks raise LockLost. If the caller is cancelled, closing
        continues in the background. A caller that is itself in a block cannot wait for it, and returns immediately.
        """
        with self._mutex:
            self._is_closed = True
            blocks = [block for block in self._blocks if block.pid == os.getpid()]  # a fork copies no workers
        for block in blocks:
            block.close()

        def finish() -> None:
            # Closing the blocking client releases its locks, which must not happen while a block is still running.
            for block in blocks:
                block.worker_done.wait()
            self._blocking.close()

        closed = _run_in_thread(finish)
        if any(block.task is asyncio.current_task() for block in blocks):
            closed.cancel()
        else:
            await closed

    async def _lead_once(self, name: str, fn: Callable[[Lock], Awaitable[object]]) -> None:
        block = _Block(self, [name])
        try:
            async with block as lock:
                await fn(lock)
        except ClientClosed:
            if not self._is_closed:  # it comes from another client that fn uses
                raise
        except Exception as e:
            if not isinstance(block.error, LockLost):
                raise
            if not isinstance(e, LockLost):
                _log.warning("lead %s: the function failed after the lock was lost", name, exc_info=True)

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client is closed")

    def _start(self, block: _Block) -> None:
        with self._mutex:
            self._check_open()
            block.start_worker()
            self._blocks.add(block)

    def _forget(self, block: _Block) -> None:
        with self._mutex:
            self._blocks.discard(block)


class Lock:
    """A lock that a block holds, or several that were taken together. Any task or thread may use it.

    token is the fencing token, which is greater than those of all earlier holders. tokens has one for each lock, in the
    order of their names. slot, slots, resource and resources are those of lockd.Lock.
    """

    def __init__(self, lock: lockd.Lock) -> None:
        self._lock = lock
        self.token: int = lock.token
        self.tokens: list[int] = lock.tokens
        self.slot: int | None = lock.slot
        self.slots: list[int] = lock.slots
        self.resource: str | None = lock.resource
        self.resources: list[str] = lock.resources

    @property
    def lost(self) -> bool:
        """Whether others may have the lock. This is current even if the event loop was blocked."""
        return self._lock.lost

    def check(self) -> None:
        """Raise LockLost if others may have the lock."""
        self._lock.check()


class _Block:
    """One async with statement.

    A worker thread acquires the lock, waits until the task leaves, and releases the lock. The task only has to signal
    that it is leaving, which takes no await, so no cancellation can get between a grant and its release. A pool of
    threads would be cheaper, but waiters could fill it and keep the holder from releasing.
    """

    task: asyncio.Task[Any]

    def __init__(
        self,
        client: Client,
        names: Sequence[str],
        wait: float | None = None,
        shared: bool = False,
        limit: int | None = None,
        permits: int | None = None,
        slots: bool = False,
        pool: Sequence[str] | None = None,
        supersede: bool = False,
    ) -> None:
        self._client = client
        self._names = names
        self._acquire = functools.partial(
            client._blocking._lock, names, wait, shared, limit, permits, slots=slots, pool=pool, supersede=supersede
        )
        self._cancellation = lockd._Cancellation()
        self._leaving = threading.Event()
        self.worker_done = threading.Event()
        self.pid = os.getpid()
        # The worker writes these before it notifies the task.
        self._lock: lockd.Lock | None = None
        self.error: Exception | None = None  # of the acquisition or the release
        # Only the loop uses these.
        self._is_used = False
        self._is_inside = False
        self._own_cancellations = 0
        self._pause = math.inf  # between them
        self._next_cancellation: asyncio.TimerHandle | None = None

    def __enter__(self) -> None:
        raise TypeError('use "async with" for a lock of lockd_asyncio')

    def __exit__(self, exc_type: object, error: object, traceback: object) -> None:
        """Python calls __enter__ only if this method exists too."""

    async def __aenter__(self) -> Lock:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("a lock can only be taken in a task")
        if self._is_used:
            raise RuntimeError("call client.lock() again for each async with statement")
        self._is_used = True
        self.task, self._loop = task, task.get_loop()
        self._wait_over, self._finished = asyncio.Event(), asyncio.Event()
        self._client._start(self)
        try:
            await self._wait_over.wait()
            self._client._check_open()
            if self._lock is None:
                assert self.error
                raise self.error
            self._lock.check()  # the loop may have been blocked since the grant
        except BaseException:
            await self._leave()
            raise
        self._earlier_cancellations = _count_cancellations(task)
        self._is_inside = True
        return Lock(self._lock)

    async def __aexit__(self, exc_type: object, error: BaseException | None, traceback: object) -> None:
        self._is_inside = False
        if self._next_cancellation:
            self._next_cancellation.cancel()
        for _ in range(self._own_cancellations):
            _uncancel(self.task)
        # If others have cancelled the task too, such as a timeout or an outer lock, they expect the CancelledError.
        is_only_canceller = self._own_cancellations and _count_cancellations(self.task) <= self._earlier_cancellations
        await self._leave()
        if self._own_cancellations and not self.error:
            self.error = LockLost(f"{', '.join(self._names)}: the client was closed")
        if self.error and (error is None or is_only_canceller and isinstance(error, asyncio.CancelledError)):
            raise self.error from error

    def start_worker(self) -> None:
        _starter().start(self._hold, self._finish)

    def close(self) -> None:
        """Cancel the wait or the block. Any thread may call this."""
        self._cancellation.cancel()
        self._call_in_loop(functools.partial(self._interrupt, _PAUSE_AFTER_CLOSE))

    async def _leave(self) -> None:
        """Have the worker stop waiting or release the lock, and wait for it.

        Cancellation is postponed until then. Otherwise the program could exit in the middle of the release.
        """
        self._cancellation.cancel()
        self._leaving.set()
        cancelled = None
        # The loop has stopped if the garbage collector is closing an abandoned task.
        while self._loop.is_running() and not self._finished.is_set():
            try:
                await self._finished.wait()
            except asyncio.CancelledError as e:
                cancelled = e
        if cancelled:
            raise cancelled

    def _interrupt(self, pause: float) -> None:
        """Cancel the block now, and again after each pause, in which its clean-up can await.

        Once is not enough: before Python 3.12, wait_for swallows a cancellation that coincides with its result.
        """
        if self._is_inside and pause < self._pause:
            self._pause = pause
            self._cancel_task()

    def _cancel_task(self) -> None:
        if self._next_cancellation:
            self._next_cancellation.cancel()
        self._own_cancellations += 1
        _cancel(self.task)
        if self.task.done():
            _log.warning("lock %s: the block cannot be cancelled, because its task has ended", ", ".join(self._names))
            return
        if self._own_cancellations == 2:
            _log.warning("lock %s: the block is still running after its cancellation", ", ".join(self._names))
        self._next_cancellation = self._loop.call_later(self._pause, self._cancel_task)

    def _hold(self) -> None:
        """Acquire, hold and release the lock. This is the worker."""
        try:
            interrupt = functools.partial(self._interrupt, _PAUSE_AFTER_LOSS)
            self._lock = self._acquire(lambda _: self._call_in_loop(interrupt), self._cancellation)
            self._call_in_loop(self._wait_over.set)
            self._leaving.wait()
            _release(self._lock)
        except Exception as e:
            self._finish(e)
        else:
            self._finish(None)

    def _finish(self, error: Exception | None) -> None:
        self.error = error
        self._client._forget(self)
        self._call_in_loop(self._finished.set)
        self._call_in_loop(self._wait_over.set)
        self.worker_done.set()

    def _call_in_loop(self, callback: Callable[[], None]) -> None:
        try:
            self._loop.call_soon_threadsafe(callback)
        except RuntimeError:  # the loop is closed, so the task will never run again
            self._leaving.set()


def _release(lock: lockd.Lock) -> None:
    """Release a lock, and raise LockLost if it was not held to the end."""
    try:
        lock.release()
    except LockLost:
        raise
    except LockdError as e:  # the work was done under the lock, and the lease expires by itself
        _log.warning("%s", e)


def _run_in_thread(call: Callable[[], _T]) -> asyncio.Future[_T]:
    """Start a call in a thread of its own. It runs to its end even if the future is cancelled."""
    future: concurrent.futures.Future[_T] = concurrent.futures.Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as e:
            future.set_exception(e)

    _starter().start(run, future.set_exception)
    return asyncio.wrap_future(future)


class _Starter:
    """Starts threads on behalf of event loops.

    Thread.start waits until the new thread runs. If a loop did that for a few hundred tasks in a row, it would be
    blocked for seconds on a busy machine. This way it waits only for the starter's thread, which exits when it is idle.
    """

    def __init__(self) -> None:
        self._mutex = threading.Lock()
        self._pending: list[tuple[Callable[[], None], Callable[[Exception], None]]] = []
        self._is_running = False

    def start(self, target: Callable[[], None], on_failure: Callable[[Exception], None]) -> None:
        """Run target in a new thread. If the system allows no more threads, raise or call on_failure."""
        with self._mutex:
            if not self._is_running:
                lockd._Thread(target=self._run, daemon=True).start()
                self._is_running = True
            self._pending.append((target, on_failure))

    def _run(self) -> None:
        while True:
            with self._mutex:
                batch, self._pending = self._pending, []
                if not batch:
                    self._is_running = False
                    return
            for target, on_failure in batch:
                try:
                    lockd._Thread(target=target, daemon=True).start()
                except RuntimeError as e:
                    on_failure(e)


_starters: dict[int, _Starter] = {}  # by pid: a fork copies no threads, and in uWSGI it runs no hooks


def _starter() -> _Starter:
    return _starters.setdefault(os.getpid(), _Starter())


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
