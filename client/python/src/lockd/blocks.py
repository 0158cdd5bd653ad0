"""Tracks the with blocks that are running, and their grants."""

from __future__ import annotations

import contextvars
import functools
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, Any, Callable

from .settings import _MAX_HELD_LEASES

if TYPE_CHECKING:
    from .grant import _Grant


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


# Weak references to the grants whose with blocks this thread or task has entered. Its waits name their leases, so that
# the cluster can report deadlocks. A lock outside a block does not count: another thread may be about to release it.
_blocks = contextvars.ContextVar("lockd blocks", default=())


def _grants_of_blocks() -> "list[_Grant]":
    """Return the grants of the innermost blocks that are still held. A block can end in another context."""
    grants = [reference() for reference in _blocks.get()]
    return [g for g in grants if g and g._end_reason is None and g._pid == os.getpid()][-_MAX_HELD_LEASES:]


def _enter_block(grant: "_Grant") -> None:
    _blocks.set(tuple(weakref.ref(g) for g in _grants_of_blocks() + [grant]))
