"""The rules of Client.run_job: what it asks for, what it reports, and which refusals are errors."""

from __future__ import annotations

import collections.abc
import concurrent.futures
import time
from typing import TYPE_CHECKING, Any, Callable, Mapping

from .call import _Call
from .clock import _clock
from .errors import JobBlocked, LockdError, LockHeld
from .job import _CallerJob
from .messages import _Message, _route
from .misuse import _refuse_lazy_result
from .release import _report_members
from .responses import _describe_long_holder
from .settings import _MAX_JOB_OUTAGE, _NO_ANSWER_TIMEOUT
from .want import _Want, _check_seconds

if TYPE_CHECKING:
    from .client import Client
    from .grant import _Grant
    from .lock import Lock


def _job_want(
    client: Client, name: str, hold: float, max_outage: "float | None", ttl: "float | None", owner: "str | None",
    metadata: "Mapping[str, str] | None",
) -> _Want:
    _check_seconds("hold", hold)
    if hold <= 0:
        raise ValueError("a job needs a hold of more than 0 seconds, or a host that starts later would run it again")
    if max_outage is None:
        # The other half is for hosts that start late: the end of their wait must still fall into this run's hold.
        max_outage = min(hold / 2, _MAX_JOB_OUTAGE)
    _check_seconds("max_outage", max_outage)
    if max_outage > 0:  # _Want refuses the others
        max_outage = max(max_outage, _NO_ANSWER_TIMEOUT)
    want = _Want(client, [name], wait=0, hold=hold, max_outage=max_outage, ttl=ttl, owner=owner, metadata=metadata)
    want.is_job = True
    return want


def _call_job(function: "Callable[[Lock], object]", lock: Lock, is_retryable: bool) -> None:
    has_returned = False
    try:
        result = function(lock)
        has_returned = True
        _check_job_result(function, result)
        _record_return(lock._grant)
    except BaseException as error:
        _record_failure(lock._grant, error, is_retryable and not has_returned)
        raise


def _check_job_result(function: Callable, result: Any) -> None:
    """Raise an exception if a job has returned work that is not done, or a future that has failed."""
    _refuse_lazy_result(function, result)
    # This is how asyncio.isfuture tells, without the import of asyncio.
    if isinstance(result, concurrent.futures.Future) or hasattr(type(result), "_asyncio_future_blocking"):
        if not result.done():
            result.cancel()  # or it would start without the lock
            raise TypeError("the job has returned an unfinished task or future; it must wait for its work")
        result.result()
    elif isinstance(result, collections.abc.Awaitable):
        raise TypeError("the job has returned an awaitable %s, which nothing awaits" % type(result).__name__)


def _record_return(grant: "_Grant") -> None:
    """Report a job whose function has returned. Raise an exception if it has lost the lock, or reported a failure."""
    grant.check()
    status = grant._report.get("exit_status")
    if status:
        raise LockdError("job %s has reported the status %d" % (grant._description, status), {"code": "job_failed"})
    grant._job_report = {"exit_status": 0, **grant._report}


def _record_failure(grant: "_Grant", error: BaseException, is_retryable: bool) -> None:
    """Report the type of an error, because its text can contain secrets. The job's own report of a failure stays."""
    grant._job_report = grant._report if grant._report.get("exit_status") else _report_members(1, type(error).__name__)
    if not isinstance(error, Exception) or grant._client._is_closed:  # the program wants to stop
        grant.end_patience()
    elif is_retryable and not grant.lost:
        grant._hold_until = 0


class _RefusalCheck(_CallerJob):
    """Finds out why a job was refused. Its outcome is None if another run has the lock or has succeeded."""

    def __init__(self, client: Client, want: _Want, refusal: LockHeld, on_done: "Callable[[Any], object]") -> None:
        super().__init__(client, on_done)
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
            self.finish(None)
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
            self.finish(None)
        elif isinstance(history, Exception):
            self.block("%s; cannot read how its last run ended: %s" % (opening, history))
        elif history["holds"] and _has_failed(history["holds"][0]):
            self.block("%s; %s" % (_describe_failure(history["holds"][0]), opening))
        else:
            self.finish(None)

    def block(self, why: str) -> None:
        problem = {"code": "job_blocked", "holders": self.refusal.holders}
        self.finish(JobBlocked("job %s did not run: %s" % (self.want.description, why), problem, 409))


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
