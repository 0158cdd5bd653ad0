"""Orders a call's wait among the others of its client."""

from __future__ import annotations

import itertools
import math
from typing import TYPE_CHECKING, Any, Callable

from .acquisition import _Acquisition, _CutShort
from .blocks import _held_leases
from .call import _Call
from .clock import _clock
from .errors import LockdError, LockHeld, Superseded, _refusal_in_doubt
from .grant import _Grant
from .job import _CallerJob
from .settings import _COPY_WAIT, _MAX_JOB_START_DELAY, _SHORT_REQUEST_WAIT
from .wait_plan import _WaitPlan
from .want import _Want

if TYPE_CHECKING:
    from .client import Client


class _SupersedeLine:
    """The superseding calls of a client for one lock that are running or being withdrawn."""

    def __init__(self) -> None:
        self.calls = 0
        self.live = {}  # as a set with an order: each _Wait that has not ended, the oldest first
        self.unordered = None  # the _Acquisition that has begun last, until the cluster is known to have ordered it


class _Wait(_CallerJob):
    """One call's wait for locks, first in the client and then at the cluster. Its result is a _Grant that is renewed.

    The cluster orders superseding requests by their arrival, and those of one client can overtake each other on their
    connections. So a superseding call begins only when the cluster has ordered the client's previous one for the lock.
    A request that waits gets no response that could prove this. The newer call therefore sends a copy of it with a
    short wait, which the cluster takes for a retry. Withdrawing the older call would give up its place in the queue.
    """

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        """user is the first of _Grant._users."""
        super().__init__(client, on_done)
        self.want = want.shuffled()
        self.wait = wait
        self.end = _clock() + wait
        self.user = user
        self.held_leases = _held_leases()
        self.acquisition = None
        self.line = None
        self.is_counted = False  # in _Engine.waits
        self.grant = None

    def start(self) -> None:
        if self.want.rank is not None:  # the cluster orders such calls by their numbers, whichever arrives first
            now = _clock()
            end = max(self.end, now + min(self.wait, _COPY_WAIT))  # as a try, a brief wait would supersede nothing
            self.attempt(_WaitPlan(now, end, self.want.ttl, _SHORT_REQUEST_WAIT), self.handle_outcome)
        elif self.want.supersedes:
            self.join_line()
        elif self.wait <= 0:
            self.try_now()
        elif len(self.want.names) != 1 and not self.want.is_any:
            self.wait_at_cluster()
        else:
            locks = frozenset(self.want.names)  # behind a call with other locks, it could miss a free one
            self.set_part("seat", self.engine.seats.enter(locks, self.guarded(self.wait_at_cluster)))
            if not self.parts["seat"].is_inside:
                self.set_timer("end", self.end, self.try_now)

    def try_now(self) -> None:
        """Send a request that does not wait. After a wait in the client, it shows who holds the lock."""
        self.set_part("seat", None)
        self.attempt(_WaitPlan(_clock(), 0, self.want.ttl), self.handle_outcome)

    def wait_at_cluster(self) -> None:
        self.set_part("end", None)
        self.engine.waits += 1
        self.is_counted = True
        # After a try, a free lock needs no connection of its own, and no spare to get past a node that hangs.
        lacks_spare = self.client._has_local_queue and self.engine.spares.is_full(None)
        if self.engine.waits > self.engine.many_waits or lacks_spare:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_try)
        else:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl), self.handle_outcome)

    def handle_try(self, outcome: object) -> None:
        if isinstance(outcome, LockHeld) and _clock() < self.end:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl), self.handle_outcome)
        else:
            self.handle_outcome(outcome)

    def attempt(self, plan: "_WaitPlan", on_done: "Callable[[Any], object]") -> None:
        if self.is_interrupted:  # so that a crowd which is cancelled together sends nothing more
            self.finish(self.interruption())
            return
        self.acquisition = _Acquisition(self.engine, self.want, plan, self.held_leases, self.guarded(on_done))
        self.acquisition.guarded(self.acquisition.start)()

    def handle_outcome(self, outcome: "tuple[float, dict] | Exception") -> None:
        if isinstance(outcome, _CutShort):
            # Before the withdrawal has ended, a try could be refused because of the call's own grant.
            self.acquisition.on_settled.append(self.guarded(self.try_after_withdrawal))
            if self.want.time_saved:
                self.set_timer("end", self.end + self.want.outage_limit, self.time_out)
            return
        if isinstance(outcome, Exception):
            self.finish(outcome)
            return
        self.grant = _Grant(self.client, self.want, *outcome, self.user)
        if self.want.is_job and self.grant._has_long_ttl:
            self.keep_with_real_ttl(self.grant)
            return
        self.client._keep(self.grant, self.engine)
        self.finish(self.grant)

    def keep_with_real_ttl(self, grant: "_Grant") -> None:
        """Lower a job's TTL before its work starts. A job that died with the hold as its TTL would look alive.

        An outage delays the work only briefly. The caller gets a lost grant too, and reports the loss as usual.
        """
        def hand_over() -> None:
            with self.client._changed:
                if self.is_interrupted:  # abandon is about to run
                    return
                grant._hold_until = hold_until
            self.finish(grant)

        # Until the work can start, a release must not keep other hosts out.
        hold_until, grant._hold_until = grant._hold_until, 0
        grant._shorten_at = math.inf
        self.client._keep(grant, self.engine)
        self.set_timer("end", _clock() + min(self.want.ttl / 6, _MAX_JOB_START_DELAY), hand_over, is_patient=True)
        self.engine.shortener.shorten(grant, self.guarded(hand_over))

    def try_after_withdrawal(self) -> None:
        self.set_part("end", None)
        on_done = self.handle_try_in_doubt if self.acquisition.may_have_grant else self.handle_outcome
        self.attempt(_WaitPlan(self.end, self.end, self.want.ttl), on_done)

    def handle_try_in_doubt(self, outcome: "tuple[float, dict] | Exception") -> None:
        if isinstance(outcome, LockHeld):
            outcome = _refusal_in_doubt(outcome)
        self.handle_outcome(outcome)

    def join_line(self) -> None:
        name = self.want.names[0]
        self.line = self.engine.supersede_lines.setdefault(name, _SupersedeLine())
        self.line.calls += 1
        self.line.live[self] = None
        self.set_part("supersede turn", self.engine.supersede_turns.enter(name, self.guarded(self.order_previous)))
        self.set_timer("end", self.end + self.want.outage_limit, self.time_out)

    def time_out(self) -> None:
        self.finish(LockdError("no node has answered"))

    def order_previous(self) -> None:
        previous = self.line.unordered
        if not previous or previous.is_settled:
            self.supersede()
            return
        previous.on_settled.append(self.guarded(self.supersede))
        if previous.plan.request_wait > 0 and not previous.is_done:
            copy = previous.want.message(previous.message.key, _COPY_WAIT)
            self.start_part("copy", _Call(self.engine, copy, math.inf, self.guarded(self.handle_copy)))

    def handle_copy(self, answer: "dict | Exception") -> None:
        if isinstance(answer, (dict, LockHeld)):  # any other refusal ends the previous call too
            self.supersede()

    def supersede(self) -> None:
        if self.acquisition:
            return  # the previous call was ordered before it ended
        for name in "copy", "end", "supersede turn":
            self.set_part(name, None)
        self.line.unordered = None
        newest = next(c for c in reversed(self.line.live) if c is self or c.wait > 0 and not c.is_interrupted)
        if self.wait > 0 and newest is not self:
            self.give_way_to(newest)
            return
        now = _clock()
        end = max(self.end, now + min(self.wait, _COPY_WAIT))  # as a try, a brief wait would supersede nothing
        self.attempt(_WaitPlan(now, end, self.want.ttl, _SHORT_REQUEST_WAIT), self.handle_outcome)
        self.line.unordered = self.acquisition

    def give_way_to(self, newer: "_Wait") -> None:
        problem = {"code": "superseded", "superseded_by": {"lease_id": "", "owner": newer.want.owner}}
        self.give_up(Superseded("superseded by a newer request of the same client", problem, 409))

    def end_older_calls(self) -> None:
        """If their requests are stuck at a node, the cluster has not superseded them, and could grant their retries."""
        for older in list(itertools.takewhile(lambda call: call is not self, self.line.live)):
            if older in self.line.live:
                older.give_way_to(self)

    def leave_line(self) -> None:
        self.line.calls -= 1
        if not self.line.calls:
            del self.engine.supersede_lines[self.want.names[0]]

    def give_up(self, error: Exception) -> None:
        if self.grant:  # which could not be kept
            self.grant.abandon(has_worked=False, on_released=lambda: self.finish(error))
        elif self.acquisition and not self.acquisition.is_done:
            self.acquisition.give_up(error)
        else:
            self.finish(error)

    def abandon(self, on_settled: "Callable[[], object]") -> None:
        if self.grant:
            self.grant.abandon(has_worked=False, on_released=on_settled)
            self.finish(self.interruption())  # a job may still be waiting for its real TTL
        else:
            super().abandon(on_settled)

    def close(self) -> None:
        """Like interrupt, but a grant that the caller may have got stays."""
        self.is_interrupted = True
        self.loop.submit(lambda: self.is_done or self.abandon(lambda: None))

    def finish(self, outcome: object) -> None:
        if self.is_done:
            return
        self.engine.waits -= self.is_counted
        if self.line:
            is_accepted = isinstance(outcome, (_Grant, Superseded)) or isinstance(outcome, LockHeld) and self.wait > 0
            if self.acquisition and is_accepted:
                self.end_older_calls()
            del self.line.live[self]
        if self.line and self.acquisition and not self.acquisition.is_settled:
            self.acquisition.on_settled.append(self.leave_line)
        elif self.line:
            self.leave_line()
        if isinstance(outcome, LockdError):
            outcome.args = ("lock %s: %s" % (self.want.description, outcome),)
        super().finish(outcome)
