"""The fallback for nodes before v0.8.0, which give no verdict on a refused job. New rules belong in the node."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import LockdError, LockHeld
from .job import _Job
from .messages import _Message, _route
from .responses import _describe_long_holder
from .settings import _NO_ANSWER_TIMEOUT
from .want import _Want

if TYPE_CHECKING:
    from .engine import _Engine


class _FallbackVerdict(_Job):
    """Judges a refusal. Its result has the members "harmless" and "detail" of a node's verdict."""

    def __init__(self, engine: _Engine, want: _Want, refusal: LockHeld, on_done: "Callable[[Any], object]") -> None:
        super().__init__(engine, on_done)
        self.want = want
        self.refusal = refusal
        self.opens_at = time.time() + refusal._closed_for

    def start(self) -> None:
        silent = next(filter(_is_silent, self.refusal.holders), None)
        outsider = _describe_outsider(self.refusal.holders)
        if outsider:
            self.block("the lock is held by %s, which does not run the job" % outsider)
        elif silent:
            self.block('its holder "%s" has been silent for %d seconds: it is dead or cut off, and may still be working'
                       % (silent["owner"], silent["heard_ms"] / 1000))
        elif self.refusal._closed_for and not self.refusal.holders:
            self.read_history()
        elif self.refusal.holders or self.refusal._is_reserved:
            self.finish({"harmless": True})
        else:
            self.block("no run has the lock, but others are waiting for it")

    def read_history(self) -> None:
        silence = LockdError("no node has answered in time")
        self.set_timer("end", _clock() + _NO_ANSWER_TIMEOUT, lambda: self.handle_history(silence), is_patient=True)
        message = _Message(_route(*self.want.names[0], "/history"), namespace=self.want.namespace)
        self.start_part("call", _Call(self.engine, message, _NO_ANSWER_TIMEOUT, self.guarded(self.handle_history)))

    def handle_history(self, history: "dict | Exception") -> None:
        opening = time.strftime("the lock opens at %Y-%m-%dT%H:%M:%SZ", time.gmtime(self.opens_at))
        if isinstance(history, dict) and "holds" not in history:
            history = LockdError("the response is no history; check the proxy")
        if isinstance(history, LockdError) and history.code == "not_found":  # an older node keeps none
            self.finish({"harmless": True})
        elif isinstance(history, Exception):
            self.block("%s; cannot read how its last run ended: %s" % (opening, history))
        elif history["holds"] and _has_failed(history["holds"][0]):
            self.block("%s; %s" % (_describe_failure(history["holds"][0]), opening))
        else:
            self.finish({"harmless": True})

    def block(self, why: str) -> None:
        self.finish({"harmless": False, "detail": why})


def _describe_outsider(holders: "list[dict[str, Any]]") -> str:
    """Name a holder that is no run of the job: its retirement, or a long lease. Return "" if there is none."""
    for holder in holders:
        if holder.get("owner", "").endswith(": lockd jobs retire"):
            return '"%s"' % holder["owner"]
    return _describe_long_holder(holders)


def _is_silent(holder: "dict[str, Any]") -> bool:
    """Report whether an exclusive holder is known to have sent nothing for longer than its TTL."""
    return holder.get("mode") == "exclusive" and 0 < holder.get("ttl_ms", 0) < holder.get("heard_ms", 0)


def _has_failed(hold: "dict[str, Any]") -> bool:
    return hold["end"] != "released" or bool(hold.get("exit_status"))


def _describe_failure(hold: "dict[str, Any]") -> str:
    end = "failed with status %d" % hold["exit_status"] if hold.get("exit_status") else hold["end"]
    if hold.get("reason"):
        end += ": " + hold["reason"]
    # A holder that was forced out may have been a freeze, which the history does not tell from a run.
    verb = "held the lock from" if hold["end"] == "forced" else "ran at"
    return '"%s" %s %s (%s)' % (hold["owner"], verb, hold["acquired_at"], end)
