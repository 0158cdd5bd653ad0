"""The calls that wait for the blocks from which they borrow. All of this needs client._changed."""

from __future__ import annotations

import collections
import contextlib
import heapq
import itertools
from typing import TYPE_CHECKING, Iterable, NamedTuple, Sequence

if TYPE_CHECKING:
    from .claims import _Claim
    from .nested import _NestedWait
    from .scopes import _Scope


class _Place(NamedTuple):
    """What a call needs to borrow exclusive locks."""

    number: int  # in the order of arrival
    turns: "tuple[_Claim, ...]"  # the claims of its lenders, which must all be free together
    in_order: "frozenset[_Claim]"  # those for which it lets earlier calls go first


class _TurnQueue:
    """The calls that want the turn of one claim."""

    def __init__(self) -> None:
        self.calls: "dict[int, _NestedWait]" = {}  # by their numbers
        self.numbers: "list[int]" = []  # a heap, which may still have those of calls that have left
        # The calls that need not be first, and have last been stopped by this turn.
        self.overtakers: "collections.OrderedDict[_NestedWait, None]" = collections.OrderedDict()

    def add(self, number: int, call: "_NestedWait") -> None:
        if len(self.numbers) > 2 * len(self.calls):
            self.numbers = sorted(self.calls)
        self.calls[number] = call
        heapq.heappush(self.numbers, number)

    def first(self) -> "_NestedWait":
        while self.numbers[0] not in self.calls:
            heapq.heappop(self.numbers)
        return self.calls[self.numbers[0]]


class _Borrowers:
    """The calls of a client that wait for lenders. The first that came gets all of its turns together.

    A free turn is offered to one call, and the end of a block concerns only the calls that wait for that block. So
    the work for each call does not grow with their number. Waking a call only submits, so any thread may do it.
    """

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.turns: "dict[_NestedWait, _Place]" = {}
        self.queues: "dict[_Claim, _TurnQueue]" = {}
        self.lenders: "dict[_NestedWait, set[_Scope]]" = {}  # whose end or loss wakes the call
        self.watchers: "dict[_Scope, dict[_NestedWait, None]]" = {}  # the reverse, in the order of arrival
        self.woken: "set[_NestedWait]" = set()  # calls that are about to look again
        self.has_warned_of_inheritance = False

    def watch(self, call: "_NestedWait", lenders: "Iterable[_Scope]") -> None:
        """Replace the blocks whose end or loss wakes a call."""
        old, new = self.lenders.pop(call, set()), set(lenders)
        for scope in old - new:
            del self.watchers[scope][call]
            if not self.watchers[scope]:
                del self.watchers[scope]
        for scope in new - old:
            self.watchers.setdefault(scope, {})[call] = None
        if new:
            self.lenders[call] = new

    def take_turns(self, call: "_NestedWait", turns: "tuple[_Claim, ...]", in_order: "frozenset[_Claim]") -> bool:
        """Join the queues, or keep the place there. Report whether the call may borrow now, after which it leaves."""
        old = self.turns.get(call)
        place = self.turns[call] = _Place(old.number if old else next(self.numbers), turns, in_order)
        for claim in turns:
            if not old or claim not in old.turns:
                self.queues.setdefault(claim, _TurnQueue()).add(place.number, call)
        if old:
            self.leave_queues(call, old.number, [claim for claim in old.turns if claim not in turns])
        if self.is_due(call):
            return True
        for claim in turns:  # one of them may have been offered to this call
            self.offer(claim)
        return False

    def leave_turns(self, call: "_NestedWait") -> None:
        place = self.turns.pop(call, None)
        if place:
            self.leave_queues(call, place.number, place.turns)

    def leave(self, call: "_NestedWait") -> None:
        self.leave_turns(call)
        self.watch(call, ())
        self.woken.discard(call)

    def leave_queues(self, call: "_NestedWait", number: int, claims: "Sequence[_Claim]") -> None:
        for claim in claims:
            line = self.queues[claim]
            del line.calls[number]
            line.overtakers.pop(call, None)
            if not line.calls:
                del self.queues[claim]
        for claim in claims:
            self.offer(claim)

    def is_due(self, call: "_NestedWait") -> bool:
        """Report whether a call can have all its turns. If not, offer will find it when its obstacle has gone."""
        place = self.turns[call]
        for obstacle in place.turns:
            if obstacle.borrowers or obstacle in place.in_order and self.queues[obstacle].first() is not call:
                break
        else:
            return True
        if obstacle not in place.in_order:
            self.queues[obstacle].overtakers[call] = None
        for claim in place.turns:
            if claim is not obstacle or claim in place.in_order:
                self.queues[claim].overtakers.pop(call, None)
        return False

    def offer(self, claim: "_Claim | None") -> None:
        """If the turn of a claim is free, wake the next call that can use it."""
        line = self.queues.get(claim)
        if not line or claim.borrowers:
            return
        call = line.first()
        while not self.is_due(call):  # which removes it from the overtakers, because this turn is free
            if not line.overtakers:
                return
            call = next(iter(line.overtakers))
        self.wake(call)

    def wake_watchers(self, scope: "_Scope") -> None:
        for call in list(self.watchers.get(scope, ())):
            self.wake(call)

    def wake_overdue(self) -> None:
        """Make up for what an exception from a signal handler has interrupted."""
        for scope in list(self.watchers):
            if not scope.lender():
                self.wake_watchers(scope)
        for claim in list(self.queues):
            self.offer(claim)

    def wake(self, call: "_NestedWait") -> None:
        if call not in self.woken:
            with contextlib.suppress(RuntimeError):  # the loop has no thread; the reaper tries again
                call.loop.submit(call.guarded(call.look_again))
                self.woken.add(call)
