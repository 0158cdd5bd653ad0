"""Interprets the responses of the API."""

import json
import time

from .errors import LockdError, LockHeld, LockLost, Superseded
from .settings import _MAX_TTL


def _tokens_of(grant: dict) -> "list[int]":
    return [granted["token"] for granted in grant.get("grants", [grant])]


def _parse_answer(text):
    """Return the JSON object in an answer. That of an answer which is not lockd's is empty."""
    try:
        answer = json.loads(text)
    except ValueError:
        answer = None
    return answer if isinstance(answer, dict) else {}


def _describe_long_holder(holders: "list[dict]") -> str:
    """Name the holder whose long lease ends last, with that end. Return "" if none is known to have one."""
    long_holders = [holder for holder in holders if holder.get("ttl_ms", 0) > _MAX_TTL * 1000]
    if not long_holders:
        return ""
    last = max(long_holders, key=lambda holder: holder.get("expires_in_ms", 0))
    end = "whose end is unknown"
    if last.get("expires_in_ms"):
        end = time.strftime("until %Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + last["expires_in_ms"] / 1000))
    return '"%s" with a long lease %s' % (last["owner"] or last["lease_id"], end)


def _error_of(status, problem):
    """Return the exception for an answer other than success."""
    code, holders = problem.get("code"), problem.get("holders")
    if code == "lock_held":
        closed_for = problem.get("closed_for_ms")
        text = "closed by a lock-delay for %s ms" % closed_for if closed_for else "others came first"
        if holders:
            first = '"%s"' % (holders[0]["owner"] or holders[0]["lease_id"])
            text = "held by " + (_describe_long_holder(holders) or first)
        return LockHeld(text, problem, status)
    if code == "superseded":
        successor = problem.get("superseded_by", {})
        name = successor.get("owner") or successor.get("lease_id")
        if "rank" in successor:
            return Superseded('superseded by rank %s of "%s"' % (successor["rank"], name), problem, status)
        return Superseded('superseded by "%s"' % name if name else "superseded by a newer request", problem, status)
    text = problem.get("detail") or code or "status %d from something that is not lockd" % status
    kind = LockLost if code in ("lease_not_found", "not_holder") else LockdError
    return kind(text, problem, status)


def _valid_until(sent_at, answer):
    """Return until when the answer to a request that was sent at sent_at can be relied on."""
    promised = (answer.get("waited_ms", 0) + answer.get("expires_in_ms", 0)) / 1000
    return sent_at + promised * 0.98 - 0.1  # clocks may differ by 1 % each way


def _is_too_late(sent_at: float, grant: dict, ttl: float, stop_margin: float, now: float) -> bool:
    """Report whether a grant has passed its deadline, or has no time for a keepalive while a retry would get more."""
    left = _valid_until(sent_at, grant) - stop_margin - now
    return left <= 0 or left < ttl / 6 and grant.get("expires_in_ms", 0) / 1000 > ttl / 2


def _ttl_of(renewal: dict) -> float:
    """Return the TTL of a renewed lease in seconds. A node writes it as "30s" or "1500ms"."""
    text = renewal.get("ttl", "0s")
    return int(text[:-2]) / 1000 if text.endswith("ms") else int(text[:-1])
