"""Renews leases."""

from __future__ import annotations

import collections
import functools
import heapq
import math
import operator
from typing import TYPE_CHECKING

from .clock import _clock
from .errors import LockdError
from .grant import _Grant
from .keepers import _Keeper
from .loop import _Loop
from .messages import _Message
from .request import _HedgedRequest, _Request
from .retry import _random
from .settings import _CALL_TIMEOUT, _HEDGE_DELAY, _MAX_KEEPALIVE_LEASES

if TYPE_CHECKING:
    from .engine import _Engine


class _Lane:
    """Renews some of a client's locks, with its own requests, pauses and node.

    Locks for which the last response had an error use a second lane. So a group without a leader
    does not delay the locks of the others.
    """

    def __init__(self):
        self.retry_at = 0
        self.node = None  # that gets the next keepalive; None for the client's current one
        self.is_renewing = False


class _Renewer(_Keeper):
    """Renews the locks of a client in batches.

    TTLs that are within a factor of two share a pair of lanes. So a lock with a short TTL neither waits for a slow
    request of the others, nor has them renewed at its pace.

    A lane retries after a few seconds, because the node may hang. But the network may only be slow, so a response that
    arrives later still counts. _Connections bounds the number of requests that stay open for it.
    """

    def __init__(self, engine: _Engine, loop: _Loop) -> None:
        super().__init__(engine, loop)
        self.lanes = collections.defaultdict(_Lane)  # by _Grant._ttl_class and _Grant._is_failing

    def recover(self) -> None:
        with self.client._changed:
            for lane in self.lanes.values():
                lane.is_renewing = False  # its request may never end, and a second one does no harm
        super().recover()

    def run(self) -> None:
        try:
            self.loop.connections.read_late_responses(self.client)
        finally:
            super().run()

    def step(self, now: float) -> float:
        members = collections.defaultdict(list)
        for grant in list(self.client._held):
            grant._lose_if_expired(now)
            grant._visited_at = now
            if grant._needs_keepalive(now):
                members[self.lanes[grant._ttl_class, grant._is_failing]].append(grant)
        step_at = min((grant._valid_until for grant in self.client._held), default=math.inf)
        for lane, grants in members.items():
            if lane.is_renewing:
                continue  # the response brings the next step
            batch = heapq.nsmallest(_MAX_KEEPALIVE_LEASES, grants, key=operator.attrgetter("_renew_at"))
            due_at = max(batch[0]._renew_at, lane.retry_at)
            if due_at > now:
                step_at = min(step_at, due_at)
            else:
                lane.is_renewing = True
                self.loop.callbacks.append(functools.partial(self.renew, lane, batch))
        return step_at

    def renew(self, lane: _Lane, batch: "list[_Grant]") -> None:
        def is_final(request: _Request, answer: "dict | LockdError") -> bool:
            # A second node that is cut off fails quickly, and must not cancel a first one that is only slow.
            results = _keepalive_results(answer, len(batch))
            is_renewed = all(result.get("code") in (None, "", "lease_not_found") for result in results)
            return bool(results) and (is_renewed or request is hedged.requests[0])

        leases = [grant._lease for grant in batch]
        message = _Message(
            "/v1/leases/keepalive", {"leases": leases}, is_from_holder=True, is_in_background=True,
            on_late_success=functools.partial(self.handle_late_success, batch, leases),
        )
        timeout = min(_CALL_TIMEOUT, min(grant._want.ttl for grant in batch) / 6)
        on_end = functools.partial(self.handle_answer, lane, batch)
        hedged = _HedgedRequest(self.client, self.loop, message, _HEDGE_DELAY, timeout, on_end, is_final)
        hedged.send(lane.node if lane.node in self.client._nodes else self.client._nodes[0])

    def handle_late_success(self, batch: "list[_Grant]", leases: "list[str]", sent_at: float, answer: dict) -> None:
        """Apply the results that nothing has outdated. The lane has already retried, so errors change nothing."""
        with self.client._changed:
            for grant, lease, result in zip(batch, leases, _keepalive_results(answer, len(batch))):
                is_current = grant in self.client._held and grant._lease == lease and sent_at > grant._renewed_at
                if is_current and grant._apply_renewal(_clock(), sent_at, result) is None:
                    grant._renewal_error = None

    def handle_answer(
        self, lane: _Lane, batch: "list[_Grant]", request: "_Request", answer: "dict | LockdError"
    ) -> None:
        results, error = _keepalive_results(answer, len(batch)), answer if isinstance(answer, LockdError) else None
        if not results and not error:
            error = LockdError("the answer to the keepalive names other leases")
        with self.client._changed:
            now, nodes, failing_lane = _clock(), self.client._nodes, self.lanes[batch[0]._ttl_class, True]
            # With a fixed pause, clients would retry in step, and a round robin could keep sending one to a bad node.
            lane.is_renewing, lane.retry_at = False, now + _random.uniform(0, batch[0]._want.ttl / 30)
            position = nodes.index(request.node) if request.node in nodes else -1  # DNS may have dropped it
            next_node = nodes[(position + 1) % len(nodes)]
            for grant in batch:
                grant._renewal_error = error
            for grant, result in zip(batch, results):
                grant._renewal_error = grant._apply_renewal(now, request.sent_at, result)
                grant._is_failing = bool(grant._renewal_error)
            failed = sum(1 for grant in batch if grant._renewal_error)
            retrying = lane if error else failing_lane
            if failed:
                retrying.node, retrying.retry_at = next_node, lane.retry_at
            if not failed or lane is not retrying:
                lane.node, lane.retry_at = next_node if failed == len(batch) else request.node, 0
            if failed == len(batch) and lane is not failing_lane:
                self.client._avoid(request.node)  # it may be cut off from the cluster
        self.run()


def _keepalive_results(answer: "dict | LockdError", count: int) -> "list[dict]":
    """Return the result for each of count leases, or none if the keepalive has failed as a whole."""
    results = answer.get("results") if isinstance(answer, dict) else None
    is_valid = isinstance(results, list) and len(results) == count and all(isinstance(r, dict) for r in results)
    return results if is_valid else []
