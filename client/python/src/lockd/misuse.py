"""Detects uses of a lock that would not cover the work."""

import inspect
import opcode
from typing import Any, Callable

_ASYNC_ADVICE = 'use "with" for a lock of lockd, or lockd_asyncio for "async with"'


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
