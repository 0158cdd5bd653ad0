"""Tracks the with blocks that are running, and their grants."""

from __future__ import annotations

import contextlib
import contextvars
import functools
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Any, Callable

from .settings import _MAX_ENCLOSING_LOCKS, _MAX_HELD_LEASES

if TYPE_CHECKING:
    from .holding import _Holding

# Flags of code objects, as in inspect, which is slow to import.
_CO_GENERATOR = 0x20 | 0x200  # a plain or an asynchronous one
_CO_COROUTINE = 0x80


def _always() -> bool:
    return True


class _WatchedExit:
    """An __exit__ method that lets __enter__ find out when its with statement is over.

    An exception from a signal handler can end the statement before the first line of __exit__ has run, and no finally
    clause can prevent that. But the statement drops its reference to __exit__ in any case. So each lookup gets an
    object of its own, and a lock whose such objects are gone is released.
    """

    last_lookup = threading.local()

    def __init__(self, function: Callable) -> None:
        self.function = function

    def __get__(self, instance: object, owner: object = None) -> Callable:
        if instance is None:
            return self.function
        method = functools.partial(self.function, instance)
        self.last_lookup.record = (self.place_of(instance, sys._getframe().f_back), weakref.ref(method))
        return method

    @classmethod
    def of_statement(cls, instance: object, frame: Any) -> "Callable[[], object]":
        """Return a function that reports whether the with statement in frame, which is calling __enter__, still runs.

        For any other caller of __enter__, it always reports that.
        """
        place, reference = vars(cls.last_lookup).pop("record", (None, None))
        return reference if place == cls.place_of(instance, frame) and reference() else _always

    @staticmethod
    def place_of(instance: object, frame: Any) -> tuple:
        return id(instance), id(frame), frame and frame.f_lineno


# Weak references to the _Holdings whose with blocks this thread or task has entered. Its calls may borrow from them,
# and its waits name their leases, so that the cluster can report deadlocks. A lock outside a block does not count:
# another thread may be about to release it.
_blocks = contextvars.ContextVar("lockd blocks", default=())


def _enclosing_locks() -> "list[_Holding]":
    """Return the locks of the blocks that have not ended, the outermost first. A block can end in another context."""
    holdings = [reference() for reference in _blocks.get()]
    return [holding for holding in holdings if holding and holding._encloses() and holding._pid == os.getpid()]


def _held_leases() -> str:
    """Return the header that names the leases of the innermost blocks."""
    grants = [grant for holding in _enclosing_locks() if holding._is_open() for grant in holding._grants()]
    ids = {grant.lease_id: None for grant in grants if grant._end_reason is None}
    return ",".join(list(ids)[-_MAX_HELD_LEASES:])


def _enter_block(holding: "_Holding", is_running: "Callable[[], object] | None" = None) -> None:
    """is_running reports whether the with statement still runs, if the lock can be released before its end."""
    holding._is_statement_running = is_running
    holding._caller = _current_caller()
    holding._generator = _generator_of_block(sys._getframe(1))
    _blocks.set(tuple(map(weakref.ref, [*_enclosing_locks(), holding][-_MAX_ENCLOSING_LOCKS:])))


def _generator_of_block(frame: Any) -> "tuple[int, object] | None":
    """Return the key of the generator, if any, that can be suspended inside the block which frame is entering.

    A generator has no context of its own. Its block stays in that of the thread, which goes on to other work.
    """
    while frame.f_back:
        if frame.f_code.co_flags & _CO_COROUTINE and frame.f_globals is not vars(contextlib):
            break  # it is suspended only together with its task
        callee, frame = frame, frame.f_back
        code = frame.f_code
        if code.co_flags & _CO_GENERATOR:
            # These two enter a block on behalf of their caller.
            is_context_manager = frame.f_back and frame.f_back.f_globals is vars(contextlib)
            if not is_context_manager and code.co_name != "<genexpr>":
                return _key_of_frame(frame)
        elif callee.f_code.co_name == "__enter__" and "__enter__" not in code.co_names:
            break  # a with statement, which ends before its function returns
    return None


def _suspended_locks(holdings: "list[_Holding]") -> "list[_Holding]":
    """Return the locks whose blocks are in a generator that is not on the caller's stack."""
    absent, frame = {holding._generator for holding in holdings if holding._generator}, sys._getframe(1)
    while absent and frame:
        absent.discard(_key_of_frame(frame))
        frame = frame.f_back
    return [holding for holding in holdings if holding._generator in absent]


def _key_of_frame(frame: Any) -> "tuple[int, object]":
    """Identify a frame without a reference, which would keep its with statements, and so its locks, alive."""
    return id(frame), frame.f_code


def _current_caller() -> "tuple[threading.Thread, object]":
    """Return the thread, and the task of asyncio or None."""
    asyncio = sys.modules.get("asyncio")  # without it there are no tasks, and it is slow to import
    try:
        return threading.current_thread(), asyncio.current_task() if asyncio else None
    except (RuntimeError, AttributeError):  # this thread runs no event loop, or another is still importing asyncio
        return threading.current_thread(), None
