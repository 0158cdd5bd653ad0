"""The troubles that the Python adapters cause, as an application would. README.md specifies them."""

from __future__ import annotations

import resource
import threading
import time
from typing import Callable, TypeVar

_T = TypeVar("_T")
_HEADROOM = 16 << 20  # bytes
_FULL_SECONDS, _FREE_SECONDS = 1.3, 0.4
# Each limit, with its field in /proc/self/statm. Under the first alone, threads keep the heaps that they have reserved.
_LIMITS = {resource.RLIMIT_AS: 0, resource.RLIMIT_DATA: 5}


class MemoryHog:
    """A thread that keeps using up all memory."""

    def __init__(self) -> None:
        self._is_wanted = False
        self._has_begun = threading.Event()
        self._is_over = threading.Event()
        self._is_over.set()

    def begin(self) -> None:
        """Return when the limits are in place."""
        self._is_wanted = True
        self._is_over.clear()
        self._has_begun.clear()
        threading.Thread(target=self._run, daemon=True).start()
        despite_memory(self._has_begun.wait)

    def end(self) -> None:
        self._is_wanted = False
        self.wait()

    def wait(self) -> None:
        despite_memory(self._is_over.wait)

    def _run(self) -> None:
        previous = {limit: resource.getrlimit(limit) for limit in _LIMITS}
        with open("/proc/self/statm") as file:
            pages = file.read().split()
        for limit, field in _LIMITS.items():
            resource.setrlimit(limit, (int(pages[field]) * resource.getpagesize() + _HEADROOM, previous[limit][1]))
        self._has_begun.set()
        while self._is_wanted:
            despite_memory(_fill_memory)
            time.sleep(_FREE_SECONDS)
        for limit, values in previous.items():
            resource.setrlimit(limit, values)
        self._is_over.set()


def _fill_memory() -> None:
    """Allocate ever smaller pieces until none is left, and keep them for a while."""
    pieces: list[bytes | None] = [None] * 200_000
    count, size = 0, 1 << 20
    while size > 8 and count < len(pieces):
        try:
            pieces[count] = bytes(size)
            count += 1
        except MemoryError:
            size = size // 2 if size > 512 else size - 16
    time.sleep(_FULL_SECONDS)


def despite_memory(function: Callable[..., _T], *args: object) -> _T:
    """Call a function until it has had enough memory."""
    while True:
        try:
            return function(*args)
        except MemoryError:
            pass
        except RuntimeError as error:
            if "allocate lock" not in error.args[0]:
                raise
        time.sleep(0.05)
