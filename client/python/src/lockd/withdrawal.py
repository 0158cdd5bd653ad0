"""Withdraws an acquisition that was given up."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import LockdError
from .job import _CallerJob, _Job
from .messages import _Message, _with_query
from .release import _Release, _release_messages
from .responses import _tokens_of
from .settings import _CALL_TIMEOUT, _KEY_LIFETIME, _WITHDRAW_TIMEOUT
from .want import _Want

if TYPE_CHECKING:
    from .client import Client
    from .engine import _Engine


class _Withdrawal(_Job):
    """Takes a key out of the queue, and gives up its grant. A proxy may hide that the requests were closed.

    If the caller has left early, its withdrawal gets that as extra_time, so that it covers the same outages. Such
    callers can come at any rate, so only a few of their withdrawals send requests, while the others wait in memory.
    """

    def __init__(
        self, engine: _Engine, want: _Want, message: _Message, extra_time: float, on_done: "Callable[[Any], object]",
    ) -> None:
        super().__init__(engine, on_done)
        self.want = want
        self.message = message
        self.extra_time = extra_time
        self.end = _clock() + extra_time + _WITHDRAW_TIMEOUT

    def start(self) -> None:
        if not self.extra_time:
            self.withdraw()
            return
        self.set_timer("end", self.end, lambda: self.finish(LockdError("no node has answered in time")))
        self.set_part("gate", self.engine.long_withdrawals.enter(self.want.namespace, self.guarded(self.withdraw)))

    def withdraw(self) -> None:
        self.set_part("end", None)
        self.call(self.message._replace(path=_with_query(self.message.path, ["cancel=true"])), self.handle_withdrawal)

    def call(self, message: _Message, method: Callable) -> None:
        timeout = max(self.end - _clock(), _WITHDRAW_TIMEOUT)
        self.start_part("call", _Call(self.engine, message, timeout, self.guarded(method)))

    def handle_withdrawal(self, answer: "dict | Exception") -> None:
        self.set_part("gate", None)
        if isinstance(answer, dict) and "lease" in answer:  # a proxy has dropped the query
            messages = _release_messages(self.want.narrowed(answer).names, _tokens_of(answer), answer["lease"], False)
            self.start_part("call", _Release(self.engine, messages, _CALL_TIMEOUT, self.finish))
        else:
            self.finish(answer)


class _LateWithdrawal(_CallerJob):
    """Continues the failed withdrawal of an acquire with a hold, whose grant would pass for a running job.

    It ends when the cluster has forgotten the key, and delays neither close nor the exit of the program.
    """

    def __init__(self, client: Client, want: _Want, message: _Message) -> None:
        super().__init__(client, lambda outcome: None)  # the caller already has its error
        self.want = want
        self.message = message

    def start(self) -> None:
        self.start_part("withdrawal", _Withdrawal(self.engine, self.want, self.message, _KEY_LIFETIME, self.finish))
