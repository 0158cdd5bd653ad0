"""Decides how long the release of a grant waits for the cluster, and how long its caller does."""

from __future__ import annotations

import contextlib
import logging
from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import LockdError, LockLost
from .job import _CallerJob, _Job
from .messages import _Message
from .release import _Release, _release_messages, _report_after_loss
from .settings import _MAX_UNCONFIRMED

if TYPE_CHECKING:
    from .engine import _Engine
    from .grant import _Grant


class _Unlock(_Job):
    """Releases a grant. Its outcome is that of a _Release. Any thread may call hurry.

    With a max_outage below the timeout, the caller gets an error early, and the release continues in the background.

    With any other, the job is patient: it retries a keepalive until the cluster responds, and only then releases.
    A release that is sent into an outage can sit in a socket or in a leader's log, and its lock-delay would lengthen
    the hold by that time. A cluster without a majority expires no lease, so even a late release records its report.
    """

    def __init__(
        self, engine: _Engine, grant: "_Grant", report: dict, timeout: float, on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(engine, on_done)
        self.grant = grant
        self.report = report
        self.timeout = timeout
        self.is_patient = grant._patience >= timeout
        self.began_at = _clock()
        self.sent_at: "float | None" = None  # of the release itself
        self.loss: "LockLost | None" = None  # that the keepalive has revealed

    def hurry(self) -> None:
        """Apply the end of the grant's patience."""
        if self.is_patient and not self.is_done:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the job is not running
                self.loop.submit(self.guarded(self.limit_step))

    def start(self) -> None:
        self.grant._unlock = self
        max_outage = self.grant._want.max_outage
        if max_outage is not None:
            self.set_timer("caller", self.began_at + max_outage, self.continue_in_background, is_patient=True)
        if self.is_patient:
            self.await_cluster()
        else:
            self.release()

    def time_for_step(self) -> float:
        """Return how much longer the current step may take. The keepalive leaves the release its whole timeout."""
        end = self.began_at + self.grant._patience
        if self.sent_at is None:
            return max(self.began_at + self.timeout / 2, end - self.timeout) - _clock()
        return max(self.sent_at + self.timeout, end) - _clock()

    def limit_step(self) -> None:
        next_step = self.release if self.sent_at is None else self.time_out
        self.set_timer("limit", _clock() + self.time_for_step(), next_step)

    def await_cluster(self) -> None:
        grant = self.grant
        locks = [
            {"namespace": namespace, "lock": lock, "token": token}
            for (namespace, lock), token in zip(grant._want.names, grant.tokens)
        ]
        body = {"lease": grant._lease, "locks": locks}
        message = _Message("/v1/multilock/keepalive", body, namespace=grant._want.namespace, is_from_holder=True)
        self.limit_step()
        call = _Call(self.engine, message, self.time_for_step(), self.guarded(self.handle_keepalive))
        self.set_timer("warning", self.began_at + self.timeout, lambda: self.warn(call))
        self.start_part("step", call)

    def warn(self, call: _Call) -> None:
        self.engine.warn_of_outage(self.began_at, "release " + self.grant._description, call.failures)

    def handle_keepalive(self, answer: "dict | Exception") -> None:
        # After its deadline, the lease may have expired when the work was already done.
        if isinstance(answer, LockLost) and (answer.code == "not_holder" or _clock() < self.grant._valid_until):
            self.loss = answer
        self.release()

    def release(self) -> None:
        grant, self.sent_at = self.grant, _clock()
        self.set_part("limit", None)
        report = _report_after_loss(self.report) if self.loss else self.report
        lock_delay = grant._hold_until - self.sent_at
        messages = _release_messages(grant._want.names, grant.tokens, grant._lease, lock_delay > 0)
        messages = [message._replace(hedge_delay=grant._want.hedge_delay) for message in messages]
        on_done = self.guarded(self.handle_release)
        self.start_part("step", _Release(self.engine, messages, self.time_for_step(), on_done, report, lock_delay))

    def handle_release(self, error: "Exception | None") -> None:
        # After a long retry, the cluster may also have forgotten the key of an attempt that succeeded.
        may_have_ended_since = _clock() >= min(self.grant._valid_until, self.sent_at + _MAX_UNCONFIRMED)
        if isinstance(error, LockLost) and self.is_patient and may_have_ended_since:
            error = LockdError("the hold ended while no node was reachable, so the history may lack its status")
        self.finish(error)

    def time_out(self) -> None:
        self.finish(LockdError("no node has answered in time"))

    def continue_in_background(self) -> None:
        self.client._begin_cleanup(self)
        notify_caller, self.on_done = self.on_done, lambda _: self.client._end_cleanup(self)
        notify_caller(self.loss or LockdError("no node has answered within %g seconds" % self.grant._want.max_outage))

    def finish(self, outcome: object) -> None:
        self.grant._unlock = None
        super().finish(self.loss or outcome)


class _ReleaseAfterMargin(_CallerJob):
    """Releases the grant of a leader that was told to stop early, and whose function has returned.

    Its lease may still live, and keepalives that the network delivers late would renew it, so that nobody leads for
    another TTL. The margin must pass first, because the threads of a cancelled task may still be working. Nobody waits
    for this job. Closing the client interrupts it, and leaves the lease to expire.
    """

    def __init__(self, grant: "_Grant", timeout: float, may_start: "Callable[[], bool]") -> None:
        super().__init__(grant._client, self.warn_if_unconfirmed)
        self.grant = grant
        self.timeout = timeout
        self.may_start = may_start

    def start(self) -> None:
        if self.may_start():
            self.set_timer("margin", self.grant._margin_ends_at, self.release)
        else:
            self.finish(None)

    def release(self) -> None:
        self.start_part("release", _Unlock(self.engine, self.grant, {}, self.timeout, self.guarded(self.finish)))

    def warn_if_unconfirmed(self, error: "Exception | None") -> None:
        if error and not isinstance(error, LockLost) and not self.is_interrupted:
            logging.getLogger("lockd").warning(
                "release %s: no node has confirmed it: %s", self.grant._description, error,
            )
