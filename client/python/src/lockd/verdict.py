"""Follows the node's verdict on a refused job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import JobBlocked, LockdError, LockHeld
from .job import _CallerJob
from .messages import _Message, _route
from .request import _Request
from .settings import _MIN_PAUSE
from .want import _Want

if TYPE_CHECKING:
    from .client import Client

_DEFINITE_REFUSALS = (400, 401, 403, 404)


class _RefusalCheck(_CallerJob):
    """Finds out why a job was refused. Its outcome is None if another run has the lock or has succeeded.

    A holder that has just died looks like a live one, so the node may ask for rechecks, whose number it bounds. They
    only read the lock: another acquire could run the job a second time.
    """

    def __init__(self, client: Client, want: _Want, refusal: LockHeld, on_done: "Callable[[Any], object]") -> None:
        super().__init__(client, on_done)
        self.want = want
        self.refusal = refusal
        self.holders = refusal.holders  # of the latest response

    def start(self) -> None:
        if isinstance(self.refusal._verdict, dict):
            self.follow(self.refusal._verdict)
        else:
            self.block("the refusal has no verdict; check that your proxy passes the header Lockd-Job")

    def follow(self, verdict: dict) -> None:
        if verdict.get("recheck"):
            pause = max(verdict.get("retry_after_ms", 0) / 1000, _MIN_PAUSE)
            self.set_timer("recheck", _clock() + pause, lambda: self.recheck(verdict["recheck"]))
        elif verdict.get("harmless") is True:
            self.finish(None)
        else:
            self.block(verdict.get("detail") or "the node has given no reason")

    def recheck(self, header: str) -> None:
        message = _Message(_route(*self.want.names[0], ""), namespace=self.want.namespace, job=header)
        self.start_part("call", _Recheck(self.engine, message, self.want.outage_limit, self.guarded(self.handle_state)))

    def handle_state(self, state: "dict | Exception") -> None:
        if isinstance(state, dict) and (state.get("namespace"), state.get("lock")) != self.want.names[0]:
            state = LockdError("the response names another lock; check the proxy")
        if isinstance(state, Exception):
            self.block("cannot tell whether the other run is alive: %s" % state)
            return
        self.holders = state.get("holders", [])
        self.follow(state["job"])

    def block(self, why: str) -> None:
        problem = {"code": "job_blocked", "holders": self.holders}
        self.finish(JobBlocked("job %s did not run: %s" % (self.want.description, why), problem, 409))


class _Recheck(_Call):
    """Reads a lock until a node gives a verdict or a definite refusal. Another address may have a better proxy."""

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        if isinstance(answer, dict) and not isinstance(answer.get("job"), dict):
            answer = LockdError("the response has no verdict: a proxy drops the header Lockd-Job")
        if isinstance(answer, LockdError) and answer._status not in _DEFINITE_REFUSALS:
            answer._is_retryable = True
            self.client._avoid(request.node)
        super().handle_answer(request, answer)
