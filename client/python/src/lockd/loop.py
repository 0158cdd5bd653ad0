"""The event loop."""

from __future__ import annotations

import collections
import contextlib
import heapq
import logging
import math
import os
import selectors
import socket
import sys
import threading
import time
from typing import TYPE_CHECKING, Callable

from .clock import _clock
from .settings import _MAX_TURN, _RECOVERY_PAUSE, _TICK
from .threads import _Thread, _launch

if TYPE_CHECKING:
    from .connections import _Connections
    from .keepers import _Keeper


# All requests run on a few threads per process, whatever the number of callers. A caller starts a _Job on the loop for
# requests, and waits for its outcome. So an exception from a signal handler can never interrupt the protocol, and
# lockd_asyncio needs no thread for a task. Jobs are written with callbacks, because the finally clauses of a generator
# would also run in a forked child, on the parent's connections.


class _Timer:
    def __init__(self, loop: "_Loop", at: float, callback: "Callable[[], object]", is_patient: bool) -> None:
        self.loop = loop
        self.at = at
        self.callback = callback  # None once it has run or was cancelled
        self.paused = loop.paused if is_patient else math.inf

    def __lt__(self, other: "_Timer") -> bool:
        return self.at < other.at

    def cancel(self) -> None:
        if self.callback:
            self.callback = None
            self.loop.live_timers -= 1


class _Loop:
    """Runs callbacks, timers and sockets in one thread, which exits when it is idle. Only submit is for other threads.

    It is not one of asyncio's, which under gevent would count as the running loop of all greenlets.

    The thread survives any error. Other code can use up the memory at any time, so an error can strike anywhere, even
    in the handler of another, and a callback or a timer can get lost with it. The keepers therefore start afresh.
    """

    def __init__(self, name: str, connections: "_Connections | None") -> None:
        self.name = name
        self.connections = connections  # None if it does no I/O
        self.pid = os.getpid()
        self.callbacks = collections.deque()
        self.timers = []  # a heap
        self.live_timers = 0
        self.keepers: "set[_Keeper]" = set()  # that have planned a step
        self.has_failed = False  # since those were last told
        self.reserve = None  # memory that an error frees
        self.paused = 0.0  # the total time by which turns have been late
        self.running = threading.Lock()  # is never waited for, so submit is safe in a signal handler
        self.sockets = socket.socketpair()  # a byte on the second one wakes the thread
        for sock in self.sockets:
            sock.setblocking(False)
        self.selector = selectors.DefaultSelector()
        self.selector.register(self.sockets[0], selectors.EVENT_READ, lambda: self.sockets[0].recv(4096))

    def submit(self, callback: "Callable[[], object]") -> None:
        """Have the loop call a function. Raise RuntimeError if its thread has exited and cannot be started."""
        if sys.is_finalizing():  # no other thread runs any more, and starting one would hang
            raise RuntimeError("the interpreter is shutting down")
        if self.sockets[1].fileno() < 0:
            raise RuntimeError("the thread of the loop has ended")
        self.callbacks.append(callback)
        if self.running.locked():
            with contextlib.suppress(BlockingIOError):  # there are bytes enough
                self.sockets[1].send(b"x")
            return
        try:
            while not self.start_thread():
                pass  # a second thread does no harm
        except (RuntimeError, MemoryError):
            with contextlib.suppress(ValueError):  # a thread that was about to exit has taken it
                self.callbacks.remove(callback)
                raise

    def start_thread(self) -> bool:
        thread = _Thread(target=self.run, name=self.name, daemon=True)
        thread.does_io = self.connections is not None
        return _launch(thread)

    def call_at(self, at: float, callback: "Callable[[], object]", is_patient: bool = False) -> _Timer:
        """Start a timer. A patient one does not count the pauses of this process, which are not a node's fault."""
        if len(self.timers) > 2 * self.live_timers + 1000:
            self.rebuild_timers()
        timer = _Timer(self, at, callback, is_patient)
        heapq.heappush(self.timers, timer)
        self.live_timers += 1
        return timer

    def rebuild_timers(self) -> None:
        """Drop the timers that were cancelled, and repair the order and the count, which an error can have upset."""
        timers = sorted(timer for timer in self.timers if timer.callback)
        self.timers, self.live_timers = timers, len(timers)

    def run(self) -> None:
        while self.callbacks and self.pid == os.getpid() and self.running.acquire(False):
            try:
                self.run_until_idle()
            finally:
                self.running.release()

    def run_until_idle(self) -> None:
        error = None
        while True:
            try:
                if error:
                    if not self.pause_after(error):
                        return
                    error = None
                if self.has_failed:
                    for keeper in list(self.keepers):
                        keeper.recover()
                    self.rebuild_timers()
                    self.has_failed = False
                if not self.turn():
                    return
            except Exception as e:  # this clause needs no memory
                error = e
                self.has_failed = True
                self.reserve = None

    def pause_after(self, error: Exception) -> bool:
        """Give the cause of a failed turn time to pass. Return whether the thread is still needed."""
        if isinstance(error, MemoryError):  # logging needs memory too, and a renewal that fails is reported as usual
            time.sleep(_RECOVERY_PAUSE)
        else:
            time.sleep(_TICK)
            with contextlib.suppress(Exception):  # from a filter or a handler, which has no other place to go
                logging.getLogger("lockd").error("%s: a turn has failed", self.name, exc_info=error)
        is_open = self.pid == os.getpid() and self.sockets[0].fileno() >= 0
        return is_open and bool(self.callbacks or self.timers or self.keepers)

    def turn(self) -> bool:
        """Do all that is due, and wait for more. Return False if nothing has happened, and nothing is planned."""
        began = _clock()
        while self.callbacks:
            self.call(self.callbacks.popleft())
        timeout = self.run_timers()
        waiting_since = _clock()
        try:
            events = self.selector.select(0 if self.callbacks else timeout)
        except Exception:
            if self.pid == os.getpid():
                raise
        if self.pid != os.getpid():  # a greenlet survives a fork
            return False
        waited = min(_clock() - waiting_since, timeout)
        for key, _ in events:
            self.call(key.data)
        self.paused += max(_clock() - began - waited - _MAX_TURN, 0)
        return bool(events or self.callbacks or self.timers or self.keepers or self.has_failed)

    def run_timers(self) -> float:
        """Run the timers that are due, and return how long the loop may sleep."""
        now = _clock()
        while self.timers and (self.timers[0].at <= now or not self.timers[0].callback):
            timer = heapq.heappop(self.timers)
            callback = timer.callback
            if callback and self.paused > timer.paused:
                timer.at, timer.paused = timer.at + self.paused - timer.paused, self.paused
                heapq.heappush(self.timers, timer)
            elif callback:
                timer.cancel()
                self.call(callback)
        # Timers stand still while the machine sleeps, and leases do not.
        return min(max(self.timers[0].at - _clock(), 0), _TICK) if self.timers else _TICK

    def call(self, callback: "Callable[[], object]") -> None:
        try:
            callback()
        except MemoryError:
            raise  # the next callbacks would fail too
        except (Exception, SystemExit):  # others still need this thread
            self.has_failed = True
            logging.getLogger("lockd").exception("%s: a callback has failed", self.name)
