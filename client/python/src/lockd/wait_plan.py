"""Decides when the requests of a wait are sent."""

import math

from .settings import (
    _END_TOLERANCE, _HEDGE_DELAY, _MAX_LONG_OVERLAP, _MAX_OVERLAP, _MAX_REQUEST_WAIT, _MIN_REQUEST_WAIT,
    _REQUEST_WAIT_BEYOND_TTL,
)


class _WaitPlan:
    """Divides a wait into overlapping requests. All have the same wait, because a retry must have the same body.

    A wait that has a spare keeps two requests open, so that one keeps the place in the queue if the other's node fails.
    Its last request ends with the whole wait, so no grant can follow the refusal. Any other wait withdraws its last
    request when the wait is over.

    The request of a caller that has died or frozen can be granted until it ends, and each such grant costs the others
    a TTL. So a request waits little more than a TTL, and all those of a dead machine end at about the same time. A wait
    that is longer than that sends each successor about halfway, so that it keeps its place if one request is lost.
    """

    def __init__(self, start: float, end: float, ttl: float, longest_request: float = math.inf) -> None:
        total = max(end - start, 0)
        longest = min(max(ttl + _REQUEST_WAIT_BEYOND_TTL, _MIN_REQUEST_WAIT), _MAX_REQUEST_WAIT)
        self.is_long = total > longest and longest_request > 0
        if self.is_long:
            wait = min(longest, longest_request)
            self.overlap = min(wait / 2 + 0.5, _MAX_LONG_OVERLAP)
        else:
            wait = min(total - min(total / 3, _HEDGE_DELAY) if total > _HEDGE_DELAY else total, longest_request)
            self.overlap = min(wait / 4, _MAX_OVERLAP)
        self.request_wait = wait if wait >= 0.001 else 0
        self.start = start
        self.end = max(end, start)
        self.last_start = self.end - self.request_wait  # when a request has to be sent to end with the whole wait

    def is_last(self, sent_at: float) -> bool:
        """Report whether a request lasts until the end of the wait. One that does not wait always does."""
        return self.request_wait == 0 or sent_at + 0.001 >= self.last_start

    def overshoots(self, sent_at: float) -> bool:
        return sent_at > self.last_start + _END_TOLERANCE

    def second_at(self, sent_at: float) -> float:
        """Return when a request that is alone should get company, because its node may hang."""
        if not self.is_last(sent_at):
            return min(sent_at + _HEDGE_DELAY, self.last_start)
        if self.request_wait > _HEDGE_DELAY:
            return math.inf
        # A short request is about to end anyway, so it gets company only if its response is overdue.
        return sent_at + max(_HEDGE_DELAY, self.request_wait + _HEDGE_DELAY / 2)

    def successor_at(self, sent_at: float, has_spare: bool) -> float:
        """Return when the request is due that keeps the place after this one."""
        if self.is_last(sent_at):
            return math.inf
        at = sent_at + self.request_wait - self.overlap
        return min(at, self.last_start) if has_spare else at

    def urgent_at(self, sent_at: float) -> float:
        """Return when a request is so near its end that a successor which fails must be retried quickly."""
        return sent_at + self.request_wait - min(self.request_wait / 4, _MAX_OVERLAP)

    def is_over(self, sent_at: float, now: float) -> bool:
        """Report whether the wait ends with the refusal or failure of a request. Clocks may differ by 2 %."""
        is_near_end = now + self.request_wait / 50 + 0.001 >= self.end
        return self.request_wait == 0 or now >= self.end or self.is_last(sent_at) and is_near_end
