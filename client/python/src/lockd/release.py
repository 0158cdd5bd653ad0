"""Releases a grant."""

from __future__ import annotations

import functools
import numbers
import re
import uuid
from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import LockdError, LockLost
from .job import _Job
from .messages import _Message, _fits_in_path, _format_duration, _route
from .retry import _is_served

if TYPE_CHECKING:
    from .engine import _Engine

# A node cuts a reason much shorter, but only after it has removed secrets, which it must see whole.
_MAX_REASON_LENGTH = 1024
_STATUS_LOST = 124  # that of "lockd run" after a loss


class _ReleaseCall(_Call):
    """One request of a release. A lock-delay begins when it is applied, so each retry asks only for what is left."""

    def __init__(self, release: "_Release", message: _Message, on_done: "Callable[[Any], object]") -> None:
        super().__init__(release.engine, message, release.timeout, on_done)
        self.lock_delay = release.lock_delay
        self.began_at = release.began_at

    def next_message(self) -> _Message:
        left = self.lock_delay - int(_clock() - self.began_at)  # quick retries have the same body
        if left <= 0:
            return self.message
        return self.message._replace(body=dict(self.message.body, lock_delay=_format_duration(left + 0.001)))


class _Release(_Job):
    """Sends the requests of one release. Its outcome is None, or an exception: a LockLost if there is one."""

    def __init__(
        self, engine: _Engine, messages: "list[_Message]", timeout: float, on_done: "Callable[[Any], object]",
        report: "dict | None" = None, lock_delay: float = 0,
    ) -> None:
        super().__init__(engine, on_done)
        self.messages = messages
        self.timeout = timeout
        self.report = report or {}  # see _report_members
        self.lock_delay = lock_delay
        self.began_at = _clock()
        self.answers = []

    def start(self) -> None:
        for message in self.messages:
            self.send(message, self.report)

    def send(self, message: _Message, report: dict) -> None:
        on_done = self.guarded(functools.partial(self.handle_answer, message, report))
        whole = message._replace(body=dict(message.body, **report))
        self.start_part(message.key, _ReleaseCall(self, whole, on_done))

    def handle_answer(self, message: _Message, report: dict, answer: "dict | Exception") -> None:
        if self.lock_delay > 0 and isinstance(answer, LockdError) and answer.code == "idempotency_mismatch":
            answer = {}  # only a success stores its key, so an attempt with a longer delay has released the lock
        is_refused = isinstance(answer, LockdError) and _is_served(answer) and not isinstance(answer, LockLost)
        if is_refused and report:
            # A proxy may refuse the report's text. The key stays, because a node may have carried out an earlier copy.
            self.send(message, {})
            return
        # The release of several locks succeeds if any of them was still held.
        is_partial = isinstance(answer, dict) and answer.get("not_held")
        self.answers.append(LockLost("one of the locks was taken away") if is_partial else answer)
        if len(self.answers) == len(self.messages):
            errors = [answer for answer in self.answers if isinstance(answer, Exception)]
            self.finish(max(errors, key=lambda error: isinstance(error, LockLost), default=None))


def _report_members(exit_status: object, reason: object) -> dict:
    """Return what a report adds to a release. Bad values are repaired: an exception could skip the release."""
    members = {}
    if exit_status is not None:
        is_integer = isinstance(exit_status, numbers.Integral) and not isinstance(exit_status, bool)
        members["exit_status"] = int(exit_status) if is_integer and 0 <= exit_status <= 255 else 255
    if reason is not None:
        text = reason.decode(errors="replace") if isinstance(reason, (bytes, bytearray)) else str(reason)
        text = re.sub(r"[\ud800-\udfff]", "\ufffd", text.strip()[:_MAX_REASON_LENGTH])
        if text:
            members["reason"] = text
    return members


def _report_after_loss(report: dict) -> dict:
    """Replace a success, which the locks that are left would record."""
    return _report_members(_STATUS_LOST, "a lock was lost") if report.get("exit_status") == 0 else report


def _release_messages(
    names: "list[tuple[str, str]]", tokens: "list[int]", lease: str, has_lock_delay: bool
) -> "list[_Message]":
    """Return the requests of a release. Without the tokens, a late copy could end a newer grant."""
    def message(path: str, namespace: str, **body: object) -> _Message:
        # With the key, a retry succeeds if the first request did.
        return _Message(path, dict(body, lease=lease), uuid.uuid4().hex, namespace, is_from_holder=True)

    grants = [(namespace, lock, token) for (namespace, lock), token in zip(names, tokens)]
    if has_lock_delay or _fits_in_path(names):  # only the route for one lock has a lock-delay
        return [message(_route(space, lock, "/release"), space, token=token) for space, lock, token in grants]
    locks = [{"namespace": namespace, "lock": lock, "token": token} for namespace, lock, token in grants]
    return [message("/v1/multilock/release", names[0][0], locks=locks)]
