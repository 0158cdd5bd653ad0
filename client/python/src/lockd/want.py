"""Checks the arguments of Client.lock, and turns them into a request."""

from __future__ import annotations

import copy
import math
import numbers
import random
from typing import TYPE_CHECKING, Any, Mapping, Sequence

from .errors import LockdError
from .messages import _Message, _fits_in_path, _format_duration, _parse_name, _route
from .misuse import _warn_of_split_name
from .settings import _MAX_TTL, _NO_ANSWER_TIMEOUT

if TYPE_CHECKING:
    from .client import Client


class _Want:
    """What a call asks for. The constructor checks the arguments of Client.lock."""

    def __init__(
        self, client: Client, names: "Sequence[str]", *, wait: "float | None" = None, shared: bool = False,
        limit: "int | None" = None, permits: "int | None" = None, slots: bool = False,
        pool: "Sequence[str] | None" = None, supersede: bool = False, ttl: "float | None" = None,
        owner: "str | None" = None, metadata: "Mapping[str, str] | None" = None, hold: float = 0,
        any: bool = False, rank: "int | None" = None, max_outage: "float | None" = None, reentrant: bool = False,
    ) -> None:
        self.names = [_parse_name(name) for name in names]
        if not isinstance(any, int):
            raise TypeError('any is True or False; give the locks as names: lock("lab/a", "lab/b", any=True)')
        self.is_any = bool(any)
        if any:
            self.names = list(dict.fromkeys(self.names))  # lists of devices may overlap
        self.description = ("any of " if any else "") + ", ".join("/".join(name) for name in self.names)
        self.namespace = self.names[0][0] if self.names else ""
        if wait is True:  # in other libraries, that means to wait without a limit
            raise TypeError("wait must be a number of seconds, not True; leave it out to wait for as long as it takes")
        self.wait = math.inf if wait is None else 0 if wait is False else wait
        self.ttl = client._ttl if ttl is None else ttl
        self.owner = client._owner if owner is None else owner
        self.hold = hold
        self.stop_margin = 0.0  # of Client.lead: how much earlier than usual the lock counts as lost
        self.is_job = False  # of Client.run_job
        self.max_outage = max_outage
        if max_outage is not None:
            _check_seconds("max_outage", max_outage)
            if max_outage <= 0:
                raise ValueError("max_outage must be more than 0 seconds, because even a healthy node needs some time")
        self.rank = rank
        if rank is not None:
            _check_rank(rank, names)
            supersede = True
        self.supersedes = supersede
        for argument, seconds in ("wait", self.wait), ("ttl", self.ttl), ("hold", hold):
            _check_seconds(argument, seconds)
        if not 0 <= hold <= _MAX_TTL:
            raise ValueError("hold must be from 0 to %d seconds" % _MAX_TTL)
        if _MAX_TTL < self.ttl < math.inf:  # the error that a node would send, with advice that a program can follow
            raise LockdError(
                "ttl must be at most %d seconds: the client renews a lock for as long as it is held; "
                'to hold one for days without a process, use "lockd acquire"' % _MAX_TTL,
                {"code": "invalid_request"}, 400)
        if self.ttl < 1 and hold > self.ttl:  # the cluster would see it only after the grant
            raise ValueError("ttl must be at least a second")
        if any and (shared or supersede or slots or (limit, permits, pool) != (None, None, None)):
            raise ValueError("any takes one exclusive lock, so it excludes other modes, supersede and rank")
        if supersede and len(names) != 1:
            raise ValueError("supersede needs a single lock")
        mode = "shared" if shared else "exclusive" if limit is None and pool is None else "permit"
        self.mode = mode
        self.is_reentrant = reentrant  # a Mutex that enters the locks of its own thread and task again
        # A request that the cluster would refuse must not succeed by borrowing.
        is_valid = limit is None and permits is None and len(set(self.names)) == len(self.names)
        self.may_borrow = is_valid and mode != "permit" and not (any or hold or supersede)
        terms = {"mode": mode, "limit": limit, "permits": permits, **_slot_terms(shared, limit, slots, pool)}
        # The lease has to outlast the hold if the process crashes.
        self.body = {"ttl": _format_duration(max(self.ttl, hold)), "owner": self.owner, **_metadata_terms(metadata)}
        if supersede:
            self.body["supersede"] = True
        if rank is not None:
            self.body["rank"] = rank
        if supersede or not any and _fits_in_path(self.names):  # multi-locks cannot supersede
            self.path = _route(*self.names[0], "/acquire")
            self.body.update(terms)
        else:
            self.path = "/v1/multilock/acquire"
            self.body["locks"] = [dict(terms, namespace=namespace, lock=lock) for namespace, lock in self.names]
        if any:
            self.body["any"] = True
        elif len(names) == 2 and "/" not in names[0] + names[1]:
            _warn_of_split_name(*names)

    @property
    def outage_limit(self) -> float:
        """How much longer than its wait an acquisition may take if no node responds."""
        if self.max_outage is None:
            return _NO_ANSWER_TIMEOUT
        if self.hold and self.wait <= 0 and self.mode == "exclusive":
            # A grant after the hold of another host's run would run the job twice.
            return min(self.max_outage, max(self.hold / 2, _NO_ANSWER_TIMEOUT))
        return self.max_outage

    @property
    def time_saved(self) -> float:
        """How much earlier than usual the call gives up in an outage."""
        return max(_NO_ANSWER_TIMEOUT - self.outage_limit, 0)

    @property
    def hedge_delay(self) -> float:
        """When a second node must get a request for its response to come in time. One node that hangs is no outage."""
        return math.inf if self.max_outage is None else self.max_outage / 2

    def shuffled(self) -> "_Want":
        """Return what one wait asks for. In a fixed order, a broken first device would get every job."""
        if not self.is_any:
            return self
        want, locks = copy.copy(self), self.body["locks"]
        # The program may have seeded the generator of the module random, in the same way on all hosts.
        want.body = dict(self.body, locks=random.SystemRandom().sample(locks, len(locks)))
        return want

    def narrowed(self, grant: dict) -> "_Want":
        """Return a _Want that names only the locks of a grant."""
        if not self.is_any:
            return self
        want = copy.copy(self)
        want.names = [(granted["namespace"], granted["lock"]) for granted in grant["grants"]]
        want.description = ", ".join("/".join(name) for name in want.names)
        return want

    def limited_to(self, names: "list[tuple[str, str]]") -> "_Want":
        """Return a _Want for some locks of a multi-lock."""
        want, locks = copy.copy(self), self.body["locks"]
        want.names, want.namespace = names, names[0][0]
        want.body = dict(self.body, locks=[terms for terms in locks if (terms["namespace"], terms["lock"]) in names])
        return want

    def message(self, key: str, wait: float) -> _Message:
        job = "hold=" + _format_duration(max(self.hold, 0.001)) if self.is_job else ""
        return _Message(self.path, dict(self.body, wait=_format_duration(wait)), key, self.namespace, job=job)


def _check_rank(rank: object, names: "Sequence[str]") -> None:
    if isinstance(rank, bool) or not isinstance(rank, int):
        raise TypeError("rank must be an int, not %r" % (rank,))
    if not 1 <= rank < 2**53:
        raise ValueError("rank must be from 1 to %d" % (2**53 - 1))
    if len(names) != 1:
        raise ValueError("rank needs a single lock")


def _check_seconds(argument: str, value: object) -> None:
    if isinstance(value, bool) or not isinstance(value, numbers.Real):  # True would mean one second
        raise TypeError("%s must be a number of seconds, not %s" % (argument, type(value).__name__))
    if value != value:
        raise ValueError("%s must be a number of seconds, not NaN" % argument)


def _metadata_terms(metadata: "Mapping[str, str] | None") -> "dict[str, Any]":
    if metadata is None:
        return {}
    if not isinstance(metadata, Mapping) or not all(isinstance(text, str) for text in [*metadata, *metadata.values()]):
        raise TypeError('metadata must be a dict of str, such as {"address": "10.0.0.7:9000"}')
    return {"metadata": dict(metadata)}  # a copy, because retries must have the same body


def _slot_terms(shared: bool, limit: "int | None", slots: bool, pool: "Sequence[str] | None") -> "dict[str, Any]":
    """Return the members of a request that ask for slots."""
    if pool is None and not slots:
        return {}
    if shared:
        raise ValueError("a shared lock has no slots and no pool")
    if pool is None:
        if limit is None:
            raise ValueError("slots needs a limit")
        return {"slots": True}
    # The order of a set differs between processes, so their pools would conflict.
    if isinstance(pool, str) or not isinstance(pool, Sequence) or not all(isinstance(name, str) for name in pool):
        raise TypeError('pool must be a list of str, such as ["gpu-a", "gpu-b"]')
    if not pool:
        raise ValueError("pool needs at least one resource")
    return {"pool": list(pool)}  # a copy, because retries must have the same body
