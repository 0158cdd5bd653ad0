"""The rules of Client.run_job: what it asks for, and what it reports."""

from __future__ import annotations

import collections.abc
import concurrent.futures
import logging
import math
import time
from typing import TYPE_CHECKING, Any, Callable, Mapping

from .clock import _clock
from .errors import LockdError
from .misuse import _refuse_lazy_result
from .release import _report_members
from .settings import _MAX_JOB_OUTAGE, _MAX_OVERDUE_AFTER, _MIN_DUE_HOLD, _NO_ANSWER_TIMEOUT
from .want import _Want, _check_seconds, _metadata_terms

if TYPE_CHECKING:
    from .client import Client
    from .grant import _Grant
    from .lock import Lock


def _job_want(
    client: Client, name: str, hold: float, max_outage: "float | None", ttl: "float | None", owner: "str | None",
    metadata: "Mapping[str, str] | None", overdue_after: "float | None" = None,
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
    if overdue_after is not None:
        metadata = {**_metadata_terms(metadata).get("metadata", {}), "overdue_after": _overdue_text(overdue_after)}
    if hold >= _MIN_DUE_HOLD:  # hosts in other time zones start this run at the same local time (R49)
        metadata = {"lockd_due": time.strftime("%Y-%m-%d %H:%M"), **_metadata_terms(metadata).get("metadata", {})}
    want = _Want(client, [name], wait=0, hold=hold, max_outage=max_outage, ttl=ttl, owner=owner, metadata=metadata)
    want.is_job = True
    return want


def _overdue_text(overdue_after: float) -> str:
    _check_seconds("overdue_after", overdue_after)
    if overdue_after <= 0:
        raise ValueError("overdue_after must be more than 0 seconds")
    seconds = math.ceil(min(overdue_after, _MAX_OVERDUE_AFTER))
    return "%ds" % seconds if seconds % 3600 else "%dh" % (seconds // 3600)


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
    _warn_of_standstill(grant)


def _record_failure(grant: "_Grant", error: BaseException, is_retryable: bool) -> None:
    """Report the type of an error, because its text can contain secrets. The job's own report of a failure stays."""
    grant._job_report = grant._report if grant._report.get("exit_status") else _report_members(1, type(error).__name__)
    if not isinstance(error, Exception) or grant._client._is_closed:  # the program wants to stop
        grant.end_patience()
    elif is_retryable and not grant.lost:
        grant._hold_until = 0
    _warn_of_standstill(grant)


def _warn_of_standstill(grant: "_Grant") -> None:
    """Explain why other hosts may have reported a job as dead. Under the GIL, no thread could have prevented that."""
    with grant._client._changed:
        grant._lose_if_expired(_clock())  # the standstill may have lasted until now
    if grant._standstill:
        # A standstill can begin just before a renewal, when a third of the TTL has passed.
        logging.getLogger("lockd").warning(
            "job %s: no renewal could run for %d seconds, as when a C call holds the GIL, so other hosts may have "
            "reported the job as dead; ttl=%d avoids that",
            grant._description, grant._standstill, math.ceil(2 * grant._standstill),
        )
