"""Follows the pace at which the cluster has lately responded."""

import math

from .clock import _clock
from .settings import (
    _CALL_TIMEOUT, _HEDGE_DELAY, _MAX_PACED_TIMEOUT, _MAX_STRETCH, _PACE_MEMORY, _PACE_RECOVERY, _PROMPT_RESPONSE,
)


class _Pace:
    """How slowly the cluster has lately responded to requests that neither wait nor renew.

    Giving up a request closes its connection, and the handshake of the next one costs a node far more than the request
    did. With fixed limits, a cluster that is slow for a moment would get so many handshakes that it stayed slow. So the
    hedge and the timeout of a request grow with the time that responses have lately taken.

    Only the loop for requests writes it. A reader on another thread at worst sees the previous pace.
    """

    def __init__(self) -> None:
        self.slowest = 0.0
        self.slowest_at = self.last_slow_at = self.last_prompt_at = -math.inf

    def note(self, sent_at: float, now: float, status: int, has_timed_out: bool) -> None:
        """Record how a request has ended. The status is 0 without a response.

        A hung node or an election must not make a prompt cluster look slow, so silence counts only if no request was
        prompt meanwhile, and a node's failure never does.
        """
        took = now - sent_at
        if status and took <= _PROMPT_RESPONSE:
            self.last_prompt_at = now
            return
        is_outage = has_timed_out and self.last_prompt_at < sent_at
        if not 0 < status < 500 and not is_outage:
            return
        took = min(took, _MAX_STRETCH * _PROMPT_RESPONSE)
        if took >= self.current(now):
            self.slowest, self.slowest_at = took, now
        self.last_slow_at = now

    def current(self, now: float) -> float:
        """Return the response time that counts, which is at least _PROMPT_RESPONSE."""
        has_recovered = self.last_prompt_at >= self.last_slow_at + _PACE_RECOVERY
        if has_recovered or now >= self.slowest_at + _PACE_MEMORY:
            return _PROMPT_RESPONSE
        return max(self.slowest, _PROMPT_RESPONSE)

    @property
    def is_slow(self) -> bool:
        return self.current(_clock()) > _PROMPT_RESPONSE

    def paced(self, limit: float) -> float:
        """Return a limit for the current pace."""
        return min(limit * self.current(_clock()) / _PROMPT_RESPONSE, max(limit, _MAX_PACED_TIMEOUT))

    def limits_within(self, time_left: float) -> "tuple[float, float]":
        """Return the hedge and the timeout of a request. They grow only as far as both fit in the caller's time."""
        room = max(time_left - _HEDGE_DELAY - _CALL_TIMEOUT, 0)
        hedge = min(self.paced(_HEDGE_DELAY), _HEDGE_DELAY + room / 3)
        return hedge, min(self.paced(_CALL_TIMEOUT), _CALL_TIMEOUT + room * 2 / 3)
