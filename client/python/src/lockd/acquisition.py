"""Keeps a place in the cluster's queue until the lock is granted."""

from __future__ import annotations

import contextlib
import math
import uuid
from typing import TYPE_CHECKING, Any, Callable

from .addresses import _Node
from .clock import _clock
from .errors import ClientClosed, LockdError, LockHeld, LockLost, _refusal_in_doubt, _with_failures
from .job import _Job
from .request import _Request
from .responses import _is_too_late
from .retry import _pause_after
from .settings import (
    _CALL_TIMEOUT, _HANDOVER_PAUSE, _HEDGE_DELAY, _MAX_UNCONFIRMED, _MIN_PAUSE, _MIN_POLL_INTERVAL, _TICK,
)
from .wait_plan import _WaitPlan
from .want import _Want
from .withdrawal import _LateWithdrawal, _Withdrawal

if TYPE_CHECKING:
    from .engine import _Engine


class _CutShort(Exception):
    """The wait is over while its request is probably in the queue, so that no refusal names the holders."""


class _Acquisition(_Job):
    """Requests under one Idempotency-Key, which stand for one place in the queue.

    Its result is when the granted request was sent, and the grant.
    """

    def __init__(
        self, engine: _Engine, want: _Want, plan: _WaitPlan, held_leases: str, on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(engine, on_done)
        self.want = want
        self.plan = plan
        self.message = want.message(uuid.uuid4().hex, plan.request_wait)._replace(held_leases=held_leases)
        # One request covers its whole wait, and max_outage may end it before a second one would usually be sent.
        self.is_hurried = want.max_outage is not None and plan.is_last(plan.start)
        self.confirmed_at = _clock()  # until when the key was certainly not superseded
        self.key_known_until = math.inf  # until when the cluster certainly remembers a grant whose response was lost
        self.served_at = _clock()  # when a node last seemed to have the call in its queue
        self.open_requests = []  # the oldest first
        self.doubtful_requests = []  # open too, but at a node that was silent: see leave_node
        self.sent_at = -math.inf  # of the latest request
        self.overshoots = False  # a request lasts longer than the wait
        self.refusal = None  # the last LockHeld
        self.last_error = None
        self.failed_at = -math.inf  # when a node last failed
        self.failures = 0  # in a row
        self.was_reached = False  # a node may have received a request
        self.may_be_queued = False  # and did not refuse it as unavailable
        self.node_failures = {}  # by _Node: its last error
        self.closed_answers = 0  # in a row: see is_cluster_closed
        self.is_settled = False  # it is done, and withdrawn if need be
        self.may_have_grant = False  # its withdrawal has failed
        self.on_settled = []

    @property
    def has_spare(self) -> bool:
        return "spare" in self.parts and self.parts["spare"].is_inside

    @property
    def handover_at(self) -> float:
        """When the newest open request needs a successor at the latest."""
        return self.plan.successor_at(self.open_requests[-1].sent_at, False) if self.open_requests else math.inf

    def start(self) -> None:
        self.set_timer("timeout", self.plan.end + self.want.outage_limit, self.time_out, is_patient=True)
        self.send_in_turn()

    def time_out(self) -> None:
        if self.plan.request_wait == 0 and not self.want.time_saved and self.is_only_queued(self.node_failures):
            self.set_timer("timeout", _clock() + _TICK, self.time_out, is_patient=True)
            return
        if self.want.time_saved and self.open_requests:
            self.open_requests[0].note_silence()  # it ends before its own timeout, which would move later calls on
        self.give_up(self.refusal or self.describe_silence())

    def send_in_turn(self) -> None:
        if self.plan.request_wait > 0 or self.open_requests:
            self.send_request()
        else:  # tries have lines of their own, so that a release does not wait behind all of them
            self.take_turn((self.want.namespace, "acquire"), self.send_request)

    def cut_short(self) -> None:
        self.give_up(self.refusal or _CutShort())

    def ask_for_spare(self) -> None:
        def send_second() -> None:
            if len(self.open_requests) == 1:
                self.send_request()

        self.set_part("spare", self.engine.spares.enter(None, self.guarded(send_second)))

    def send_request(self) -> None:
        """Send the request, and plan the next. A second one goes to a node that has none of the open ones."""
        now, plan = _clock(), self.plan
        self.check_confirmed(now)
        may_have_two = self.has_spare or plan.request_wait == 0 or self.is_hurried
        # The other nodes have failed, and the place in the queue is about to be lost.
        stays_at_node = now >= self.handover_at and self.failed_at > self.open_requests[-1].sent_at
        second_at = math.inf if self.open_requests and not stays_at_node else plan.second_at(now)
        hedge, call_timeout = self.client._pace.limits_within(self.want.outage_limit)
        if plan.request_wait == 0:
            second_at += hedge - _HEDGE_DELAY
        if self.is_hurried and not self.open_requests:
            second_at = min(second_at, now + self.want.hedge_delay)
        next_at = min(plan.successor_at(now, self.has_spare), second_at if may_have_two else math.inf)
        self.set_timer("next request", next_at, self.send_in_turn, is_patient=plan.request_wait == 0)
        if not may_have_two and "spare" not in self.parts and "second request" not in self.parts:
            self.set_timer("second request", second_at, self.ask_for_spare)
        if plan.overshoots(now) and not self.overshoots:
            self.overshoots = True
            self.set_timer("end", plan.end, lambda: self.refusal and self.give_up(self.refusal))
        busy_nodes = [request.node for request in self.open_requests if may_have_two]
        nodes = self.client._hints.order(self.client._nodes, self.want.namespace, self.want.ttl, call_timeout)
        # Among equally busy nodes, that of the newest request would soon have all that are left.
        node = min(nodes, key=lambda node: (busy_nodes.count(node), node in busy_nodes[-1:]))
        timeout = plan.request_wait + call_timeout
        if stays_at_node:
            node = self.open_requests[-1].node
        request = _Request(self.client, self.loop, self.message, node, timeout, self.guarded(self.handle_answer))
        self.open_requests.append(request)
        self.sent_at = now
        if plan.overshoots(now) and plan.request_wait > 0 and not self.want.supersedes:
            cut_at = max(plan.end, now + _CALL_TIMEOUT)
            self.set_timer("cut", cut_at, lambda: request.has_connected and not request.has_ended and self.cut_short())
        request.send()

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        now = _clock()
        (self.open_requests if request in self.open_requests else self.doubtful_requests).remove(request)
        if request.has_timed_out and request.has_connected:
            self.leave_node(request.node)
        for other in self.open_requests:
            if other.sent_at < request.sent_at and not other.has_connected:
                with self.client._changed:
                    self.client._hints.ignore(other.node)  # the call may end before that request fails
        if not self.open_requests:
            self.end_turn(answer)
        ttl, stop_margin = self.want.ttl, self.want.stop_margin
        is_too_late = isinstance(answer, dict) and _is_too_late(request.sent_at, answer, ttl, stop_margin, now)
        if is_too_late:
            answer = LockdError("the grant arrived too late to be relied on")
            answer._is_retryable = True  # a retry shows whether the grant still stands, and has a later deadline
        if isinstance(answer, dict):
            for other in self.open_requests:
                if other.sent_at < request.sent_at and not answer.get("waited_ms"):
                    self.client._avoid(other.node)  # it has sat on a request for a free lock
            self.finish((request.sent_at, answer))
            return
        if isinstance(answer, LockHeld):
            for other in self.open_requests:
                if other.sent_at < request.sent_at - _MIN_PAUSE and other.node != request.node:
                    self.client._avoid(other.node)  # its request should have ended first
        is_misdirected = answer._status == 421  # so nothing was done
        if request.has_connected and not is_misdirected:
            self.count_answer(answer, now)
            if answer._is_retryable and answer.code != "unavailable":
                self.key_known_until = min(self.key_known_until, request.sent_at + _MAX_UNCONFIRMED)
        if isinstance(answer, LockHeld) and self.may_be_forgotten_grant(answer, now):
            raise _refusal_in_doubt(answer)
        if isinstance(answer, LockLost) and not answer.forced:
            self.change_key(answer)
        else:
            self.note_error(request, answer, now)
        if self.refusal and self.plan.is_over(request.sent_at, now):
            raise self.refusal
        if is_too_late and now - request.sent_at >= _MIN_PAUSE:
            # A pause would use up the rest of the lease. The request was slow enough to stand for one.
            self.set_timer("next request", now, self.send_in_turn)
            return
        has_waited, is_held = now - request.sent_at > _CALL_TIMEOUT, answer is self.refusal
        is_last_open = len(self.open_requests) == 1 and self.plan.is_last(now)
        if (is_held or has_waited) and self.has_enough_requests() or is_held and is_last_open:
            if not is_held and request.sent_at >= self.open_requests[-1].sent_at:
                # The successor of this request could come too late for the others.
                self.set_timer("next request", max(self.handover_at, now + _HANDOVER_PAUSE), self.send_in_turn)
            return  # the others keep the place
        # It is no failure if a request has lasted its wait, or if a proxy ends each one after a while. A pause that
        # grew would outlast the other request, and lose the place.
        has_lasted = is_held and now - request.sent_at > self.plan.request_wait / 2
        self.failures = 0 if has_waited or has_lasted else self.failures + 1
        earliest = self.sent_at + _MIN_POLL_INTERVAL if is_held and self.plan.is_long else now
        self.plan_retry(now, max(now + _pause_after(self.failures), earliest))

    def plan_retry(self, now: float, at: float) -> None:
        """Send the next request at a time, or earlier if the open ones need a successor."""
        latest = self.handover_at
        if latest <= now:
            latest = self.plan.urgent_at(self.open_requests[-1].sent_at)
        self.set_timer("next request", min(at, max(latest, now + _HANDOVER_PAUSE)), self.send_in_turn)

    def may_be_forgotten_grant(self, refusal: LockHeld, now: float) -> bool:
        """Report whether a try was refused because of a holder that may be the call itself.

        A job that took such a refusal for another run would run on no host, and report nothing.
        """
        may_be_forgotten = self.want.wait <= 0 and now >= self.key_known_until
        return may_be_forgotten and any(holder["owner"] == self.want.owner for holder in refusal.holders)

    def leave_node(self, node: _Node) -> None:
        """Stop relying on the requests at a silent node. They would pass for a place, and draw their successors.

        They stay open, because the network may have lost only one request, and then they do keep the place. The only
        address may be a balancer, behind which they can be at a healthy node.
        """
        if self.client._nodes != [node]:
            for request in [r for r in self.open_requests if r.node == node]:
                self.open_requests.remove(request)
                self.doubtful_requests.append(request)

    def change_key(self, answer: LockdError) -> None:
        """Start again, because the key stands for a grant whose lease has expired before the answer arrived."""
        if self.want.supersedes:  # under a new key, it would cancel the newer requests that wait by now
            raise LockLost("the grant ended before it arrived, and newer requests may be waiting")
        for requests in self.open_requests, self.doubtful_requests:
            while requests:
                requests.pop().cancel()
        self.end_turn(answer)
        self.message = self.message._replace(key=uuid.uuid4().hex)

    def note_error(self, request: "_Request", error: LockdError, now: float) -> None:
        """Record a refusal or a failure. Raise it if it is final."""
        self.last_error = error
        if isinstance(error, LockHeld):
            self.refusal, self.served_at = error, now
            self.node_failures.pop(request.node, None)
            self.confirmed_at = max(self.confirmed_at, min(request.sent_at + self.plan.request_wait, now))
            return
        if not error._is_retryable:
            raise error
        self.node_failures[request.node], self.failed_at = error, now
        if not self.open_requests and self.client._are_all_foreign(self.node_failures) or self.is_cluster_closed():
            raise _with_failures(error, self.node_failures)
        # A request that has stayed open for a while is probably in the queue, unless it has got no response at all.
        is_unanswered = request.has_connected and request.has_timed_out
        has_waited = any(r.has_connected and now - r.sent_at > _CALL_TIMEOUT for r in [request, *self.open_requests])
        if has_waited and not is_unanswered and self.plan.request_wait > 0:
            self.served_at = now
        if not is_unanswered or self.served_at <= request.sent_at:
            self.engine.warn_of_outage(self.served_at, "lock " + self.want.description, self.node_failures)

    def has_enough_requests(self) -> bool:
        """Report whether one request is open, or with a spare two. Two at the same node may both hang."""
        nodes = [request.node for request in self.open_requests]
        return len(set(nodes) if len(self.client._nodes) > 1 else nodes) >= (2 if self.has_spare else 1)

    def check_confirmed(self, now: float) -> None:
        """Raise LockdError if the key may be superseded and forgotten. One more request would cancel its successor."""
        if not self.may_be_queued and not self.open_requests:
            self.confirmed_at = now  # no earlier request can have been superseded
        if self.want.supersedes and now > self.confirmed_at + _MAX_UNCONFIRMED:
            text = "it may have been superseded: no node has confirmed the wait for %d seconds" % _MAX_UNCONFIRMED
            raise _with_failures(LockdError(text, {"code": "outcome_unknown"}), self.node_failures)

    def count_answer(self, answer: LockdError, now: float) -> None:
        self.was_reached = True
        if answer.code != "unavailable":
            self.may_be_queued = True
        is_closed = not self.may_be_queued and now + answer._retry_after > self.plan.end + self.want.outage_limit
        self.closed_answers = self.closed_answers + 1 if is_closed else 0

    def is_cluster_closed(self) -> bool:
        """Report whether the nodes ask for a retry only after the call would have given up, as after a restore."""
        return not self.open_requests and self.closed_answers >= len(self.client._nodes)

    def describe_silence(self) -> LockdError:
        for request in self.open_requests:
            self.node_failures.setdefault(request.node, LockdError("no response"))
        return _with_failures(self.last_error or LockdError("no node has answered in time"), self.node_failures)

    def give_up(self, error: Exception) -> None:
        """End with an error, and withdraw the key in the background if the locks may yet be granted."""
        is_refused = error is self.last_error and (not error._is_retryable or self.is_cluster_closed())
        # The client's next superseding call may have sent a copy of this one.
        may_have_copy = self.want.supersedes and self.plan.request_wait > 0 and error is self.refusal
        is_open = any(request.has_connected for request in self.open_requests + self.doubtful_requests)
        if is_open or may_have_copy or self.was_reached and not is_refused:
            self.client._begin_cleanup(self)
            withdrawal = _Withdrawal(self.engine, self.want, self.message, self.want.time_saved, self.settle)
            self.loop.callbacks.append(withdrawal.guarded(withdrawal.start))
            super().finish(error)
        else:
            self.finish(error)

    def finish(self, outcome: object) -> None:
        super().finish(outcome)
        self.settle(None)

    def settle(self, outcome: object) -> None:
        """If a withdrawal has failed, a grant of the key expires. With a hold, that would take too long."""
        self.may_have_grant = isinstance(outcome, LockdError) and outcome._is_retryable
        self.is_settled = True
        self.client._end_cleanup(self)
        while self.on_settled:
            self.on_settled.pop()()
        if self.may_have_grant and self.want.hold:
            with contextlib.suppress(ClientClosed):
                _LateWithdrawal(self.client, self.want, self.message).submit()

    def cancel(self) -> None:
        super().cancel()
        for request in self.open_requests + self.doubtful_requests:
            request.cancel()
