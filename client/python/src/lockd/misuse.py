"""Detects uses of a lock that would not cover the work."""

import inspect
import itertools
import logging
import opcode
import sys
from typing import Any, Callable, NoReturn

_ASYNC_ADVICE = 'use "with" for a lock of lockd, or lockd_asyncio for "async with"'
_split_name_warnings = itertools.count()


class _PickleGuard:
    """The first attribute of a Client, so pickle meets it first in a client, a mutex or a lock.

    A method of Client itself would also refuse copy.copy, which works.
    """

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lockd client, mutex or lock cannot be pickled or deep-copied: create a Client in each process, "
            "such as at the top of a module, and pass on only names and lock.token"
        )


def _warn_of_split_name(first: str, second: str) -> None:
    """Warn once that two names may be meant as a namespace and a lock. Under cron, a warning would send mail."""
    try:
        is_terminal = sys.stderr.isatty()
    except (AttributeError, OSError, ValueError):  # stderr is missing, replaced or closed
        return
    if is_terminal and next(_split_name_warnings) == 0:
        logging.getLogger("lockd").warning(
            'this acquires two locks, default/%s and default/%s: write "%s/%s" for one lock, '
            'or put "default/" before each name if you mean two', first, second, first, second,
        )


def _next_operation(frame: Any) -> str:
    """Return the name of the opcode that gets the result of the call in frame, or "" if it is unknown."""
    code = frame.f_code.co_code if frame else b""
    for position in range(frame.f_lasti + 2 if frame else 0, len(code), 2):
        name = opcode.opname[code[position]]
        if name not in ("CACHE", "COPY", "EXTENDED_ARG"):
            return name
    return ""


def _refuse_lazy_function(fn: Callable) -> None:
    """Raise TypeError unless a call of fn runs its code, which is what the lock has to cover."""
    _refuse_generator_function(fn)
    if inspect.iscoroutinefunction(fn):
        raise _lazy_error(fn)


def _refuse_generator_function(fn: Callable) -> None:
    if not callable(fn):
        raise TypeError("lockd needs a function, not %s" % type(fn).__name__)
    inner = inspect.unwrap(fn)  # contextlib.contextmanager hides a generator function
    if inspect.isasyncgenfunction(inner) or inspect.isgeneratorfunction(inner):
        raise _lazy_error(fn)


def _refuse_lazy_result(fn: Callable, result: object) -> object:
    """Return the result of fn, unless it shows that fn only wraps a generator or coroutine function."""
    if inspect.iscoroutine(result):
        result.close()  # or Python warns that it was never awaited
    if inspect.iscoroutine(result) or inspect.isasyncgen(result) or inspect.isgenerator(result):
        raise _lazy_error(fn)
    return result


def _lazy_error(fn: Callable) -> TypeError:
    return TypeError(
        "%s returns a generator or coroutine, which would run after the lock is released: "
        "use client.lock() inside a generator, and lockd_asyncio in a coroutine" % getattr(fn, "__name__", "it")
    )
