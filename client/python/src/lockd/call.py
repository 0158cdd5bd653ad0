"""Retries a request that does not wait."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable

from .clock import _clock
from .errors import LockdError, _with_failures
from .job import _Job
from .messages import _Message
from .request import _HedgedRequest, _Request
from .retry import _is_served, _pause_after
from .settings import _TICK

if TYPE_CHECKING:
    from .engine import _Engine


class _Call(_Job):
    """Sends a request that does not wait, and retries until a node responds or the time is over."""

    def __init__(self, engine: _Engine, message: _Message, timeout: float, on_done: "Callable[[Any], object]") -> None:
        super().__init__(engine, on_done)
        self.message = message
        self.timeout = timeout  # it starts again when the first turn has come
        self.end = _clock() + timeout
        self.failures = {}  # by _Node: its last error
        self.attempts = 0
        self.sent_at = 0.0  # of the request that has brought the outcome

    def start(self) -> None:
        self.set_end(self.end)
        self.send_in_turn()

    def set_end(self, end: float) -> None:
        self.end = end
        self.set_timer("end", end, self.time_out, is_patient=True)

    def send_in_turn(self) -> None:
        self.take_turn(self.message.namespace, self.send)

    def next_message(self) -> _Message:
        return self.message

    def send(self) -> None:
        if not self.attempts:
            self.set_end(_clock() + self.timeout)
        on_end = self.guarded(self.handle_answer)
        message, time_left = self.next_message(), self.end - _clock()
        hedge, timeout = self.client._pace.limits_within(time_left if message.is_paced else 0)
        self.set_part("request", _HedgedRequest(self.client, self.loop, message, hedge, timeout, on_end))
        nodes = self.client._hints.order(self.client._nodes, message.namespace, time_left, timeout)
        self.parts["request"].send(nodes[0])

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        del self.parts["request"]
        self.end_turn(answer)
        self.sent_at = request.sent_at
        self.attempts += 1
        if _is_served(answer):
            self.finish(answer)
            return
        self.failures[request.node] = answer
        if _clock() >= self.end or self.client._are_all_foreign(self.failures):
            self.finish(_with_failures(answer, self.failures))
        else:
            rounds = (self.attempts - 1) // len(self.client._nodes)  # the pause grows once each node has had its turn
            self.set_timer("retry", _clock() + _pause_after(rounds), self.send_in_turn)

    def time_out(self) -> None:
        if self.is_only_queued(self.failures):
            self.set_end(_clock() + _TICK)
        elif "request" not in self.parts:  # which has a timeout of its own
            error = list(self.failures.values())[-1] if self.failures else LockdError("no node has answered in time")
            self.finish(_with_failures(error, self.failures))
