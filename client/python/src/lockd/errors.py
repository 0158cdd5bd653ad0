"""The exceptions."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .addresses import _Node


class LockdError(Exception):
    """A request was refused, or no node has answered it.

    code tells programs what went wrong, and is "" if no node of lockd has answered. detail
    tells people.
    """

    def __init__(self, text, problem=None, status=0):
        super().__init__(text)
        problem = problem or {}
        self.code = problem.get("code", "")
        self.detail = problem.get("detail", text)
        self.holders = problem.get("holders", [])
        self._status = status
        self._retry_after = problem.get("retry_after_ms", 0) / 1000
        self._verdict = problem.get("job")
        self._foreign_nodes = []  # that the response has shown not to serve the expected cluster
        # An answer without a code comes from a proxy, and the outcome is unknown.
        self._is_retryable = (
            status >= 500 and status != 501
            or not self.code and status in (0, 408, 429)
            # The node has not looked whether an earlier request with the same key was granted.
            or problem.get("quota") in ("caller_rate", "caller_waits")
        )


class LockHeld(LockdError):
    """Others hold the lock, or came first.

    holders has a dictionary for each holder, with "owner", "token" and more.
    """


class LockLost(LockdError):
    """The lock was not renewed in time, or was taken away. Others may have it.

    forced is true if an operator has ended the wait for the lock, so that the work should not be tried again.
    """

    def __init__(self, text: str, problem: "dict | None" = None, status: int = 0) -> None:
        super().__init__(text, problem, status)
        self.forced = bool((problem or {}).get("forced"))


class Superseded(LockdError):
    """A newer request with supersede has taken the place of this one. A retry would cancel that request.

    superseded_by is a dictionary with its "owner" and "lease_id", and its "rank" if it has one.
    """

    def __init__(self, text: str, problem: "dict | None" = None, status: int = 0) -> None:
        super().__init__(text, problem, status)
        self.superseded_by = (problem or {}).get("superseded_by", {})


class JobBlocked(LockdError):
    """Client.run_job did not run a job, and no other run is known to be alive or to have succeeded.

    The message says why. For example, the last run has failed and its hold is not over, the holder is silent or is no
    run of the job, the lock has only waiters, or the cluster cannot tell.
    """


class ClientClosed(LockdError):
    """The client was closed before the call, or while it waited."""


class _Cancelled(LockdError):
    """The caller has left the wait."""


def _refusal_in_doubt(refusal: LockHeld) -> LockdError:
    text = "a response may have been lost, so the holder may be this call: %s" % refusal
    return LockdError(text, {"code": "outcome_unknown"})


def _with_failures(error: LockdError, failures: "dict[_Node, LockdError]") -> LockdError:
    """Add each node's failure to an error. The last one alone can hide that the only live node is not trusted."""
    texts = [] if error in failures.values() else [str(error)]
    for node, failure in failures.items():
        text = str(failure)
        texts.append(text if text.startswith("ask ") else "ask %s: %s" % (node, text))
    error.args = ("; ".join(dict.fromkeys(texts)),)
    return error
