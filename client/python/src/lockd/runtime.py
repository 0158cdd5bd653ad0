"""The loops and connections that the clients of a process share."""

import contextlib
import os
import sys
import threading

from .connections import _Connections, _close_socket
from .loop import _Loop


class _Runtime:
    """The threads and connections of a process. Its clients share them, so a client for each request costs little."""

    def __init__(self) -> None:
        self.loops = []
        self.thread = None  # under gevent, the id of the native thread
        self.is_closed = False
        self.connections = _Connections()
        self.requests = self.add_loop("lockd requests", self.connections)
        # Beside threads that compute, each system call waits for the GIL. A crowd would then starve the renewals.
        self.renewals = self.add_loop("lockd renewals", self.connections)
        # A loss is reported in time even if the others hang, such as on a token file.
        self.alarms = self.add_loop("lockd alarms", None)
        # If no thread can start, this one calls on_lost itself. That may block, and must not delay a cancellation.
        self.listeners = self.add_loop("lockd listeners", None)

    def add_loop(self, name: str, connections: "_Connections | None") -> _Loop:
        self.loops.append(_Loop(name, connections))
        return self.loops[-1]

    def close(self) -> None:
        """Close the files, and send nothing: after a fork, the parent still uses them."""
        self.is_closed = True
        for loop in self.loops:
            # A child does not inherit a kqueue, and gevent refuses once the thread has ended.
            with contextlib.suppress(OSError, ValueError):
                loop.selector.close()
            for sock in loop.sockets:
                _close_socket(sock)
        for connection in list(self.connections.all):
            connection.close()

    __del__ = close


_runtimes = {}


def _current_runtime() -> _Runtime:
    """Return the runtime of this process. Under gevent each native thread has one, as no other runs its greenlets."""
    has_greenlets = threading.get_ident.__module__ != "_thread"
    key = (os.getpid(), threading.get_ident, has_greenlets and threading.get_native_id())
    runtime = _runtimes.get(key)
    if not runtime:
        runtime = _Runtime()
        if has_greenlets:
            _replace_ended_runtimes(runtime)
    return _runtimes.setdefault(key, runtime)


def _replace_ended_runtimes(runtime: _Runtime) -> None:
    """Tie a runtime to the current native thread, and close those whose thread has ended, as in a pool."""
    earlier = list(_runtimes.items())  # before the frames, which lack a thread that starts later
    frames = sys._current_frames()
    runtime.thread = {frame: thread for thread, frame in frames.items()}[sys._getframe()]
    for key, old in earlier:
        # A thread can get the id of one that has ended.
        has_ended = old.thread is not None and (old.thread not in frames or old.thread == runtime.thread)
        if has_ended and _runtimes.pop(key, None):
            old.close()
