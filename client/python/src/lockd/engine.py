"""One client's state on the loops."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from .addresses import _Node
from .clock import _clock
from .errors import LockdError, _with_failures
from .gates import _Gates
from .keepers import _Alarm, _Reaper, _Shortener
from .renewer import _Renewer
from .runtime import _Runtime
from .settings import (
    _MANY_WAITS, _MAX_LONG_WITHDRAWALS, _MAX_SHORT_REQUESTS, _MAX_SHORT_REQUESTS_PER_LINE, _MAX_SPARES,
    _MAX_WAITS_PER_LOCK, _OUTAGE_DELAY, _OUTAGE_INTERVAL,
)
from .threads import _warn_in_background

if TYPE_CHECKING:
    from .client import Client


class _Engine:
    """What one client has on the loops of a runtime. Only the loop for requests uses the gates and the counters.

    Each open request needs a connection, so a thousand callers could use up the files of their process and the
    connections of a node. Waits for different locks share no bound, because that could deadlock.
    """

    def __init__(self, client: Client, runtime: _Runtime) -> None:
        def bound(size: int) -> float:
            return size if client._has_local_queue else math.inf

        self.client = client
        self.runtime = runtime
        self.loop = self.runtime.requests
        self.seats = _Gates(self.loop, bound(_MAX_WAITS_PER_LOCK))
        self.spares = _Gates(self.loop, _MAX_SPARES)
        self.lines = _Gates(self.loop, bound(_MAX_SHORT_REQUESTS_PER_LINE))
        self.short_requests = _Gates(self.loop, bound(_MAX_SHORT_REQUESTS))
        self.long_withdrawals = _Gates(self.loop, _MAX_LONG_WITHDRAWALS)
        self.supersede_turns = _Gates(self.loop, 1)
        self.supersede_lines = {}  # by the name of a lock
        self.many_waits = bound(_MANY_WAITS)
        self.waits = 0  # at the cluster
        self.served_at = -math.inf  # when a node has last served a request that had to take its turn
        self.next_warning_at = -math.inf
        self.renewer = _Renewer(self, self.runtime.renewals)
        self.shortener = _Shortener(self, self.loop)
        self.reaper = _Reaper(self, self.loop)
        self.alarm = _Alarm(self, self.runtime.alarms, is_brief=True)
        self.listener_alarm = _Alarm(self, self.runtime.listeners, is_brief=False)

    def warn_of_outage(self, since: float, action: str, failures: "dict[_Node, LockdError]") -> None:
        """Report a call that keeps failing. Otherwise a wrong address would look like a lock that is never free."""
        now = _clock()
        if now - since >= _OUTAGE_DELAY and now >= self.next_warning_at:
            self.next_warning_at = now + _OUTAGE_INTERVAL
            error = _with_failures(LockdError("still trying to %s: no node has served the request" % action), failures)
            _warn_in_background(error)
