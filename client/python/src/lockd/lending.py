"""The rules by which a call borrows the locks of the calls that enclose it. All of them need client._changed."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Sequence

from .errors import LockdError
from .holding import _Holding
from .want import _Want

if TYPE_CHECKING:
    from .client import Client
    from .nested import _NestedWait


def _can_lend(lender: _Holding, name: "tuple[str, str]") -> bool:
    """Nothing is lent after the outermost block has ended, so that borrowers cannot starve a writer."""
    return not lender.lost and lender._is_in_use() and not lender._grant_of(name)._is_left


def _find_lenders(client: Client, want: _Want, enclosing: "Sequence[_Holding]") -> "dict[tuple[str, str], _Holding]":
    """Return the lender of each name that has one: the client's nearest enclosing lock that has not ended."""
    if not want.may_borrow:
        return {}
    own = [holding for holding in enclosing if holding._client is client and holding._encloses()]
    nearest = {name: holding for holding in own for name in holding._want.names if name in want.names}
    return {name: h for name, h in nearest.items() if h._want.mode != "permit" and _can_lend(h, name)}


def _is_shared_inside_shared(want: _Want, holdings: "Sequence[_Holding]") -> bool:
    return want.mode == "shared" and all(holding._want.mode == "shared" for holding in holdings)


def _check_reentry(want: _Want, lenders: "dict[tuple[str, str], _Holding]") -> None:
    """Raise LockdError for a reentrant call that can neither borrow its locks nor wait for them."""
    for name, lender in lenders.items():
        if want.mode == "exclusive" and lender._want.mode == "shared":
            raise LockdError(
                "an enclosing call shares %s/%s, which cannot be upgraded: take it exclusively there" % name, status=400
            )
        if lender._want.mode == "exclusive" and len(lenders) < len(want.names):
            raise LockdError(
                "an enclosing call holds %s/%s exclusively, but not all of the other locks: "
                "take them there too, or in a separate call" % name, status=400,
            )


def _turns_of(lenders: "dict[tuple[str, str], _Holding]") -> "set[tuple[tuple[str, str], _Holding]]":
    """Return the names, each with its lender, that are lent to one call at a time."""
    return {(name, lender) for name, lender in lenders.items() if lender._want.mode == "exclusive"}


def _is_turn_taken(name: "tuple[str, str]", lender: _Holding) -> bool:
    """A turn is free again only when its borrower and all who have borrowed from that one have ended."""
    return any(lender in loan._lenders_of(name) for loan in lender._grant_of(name)._loans)


def _own_obstacles(want: _Want, enclosing: "Sequence[_Holding]") -> "list[tuple[tuple[str, str], _Holding]]":
    """Return the names for which a call may wait for itself, each with the nearest enclosing lock of any client."""
    if want.is_any:
        return []
    held = [h for h in enclosing if h._end_reason is None and h._encloses()]
    nearest = {name: holding for holding in held for name in holding._want.names if name in want.names}
    return [(name, h) for name, h in nearest.items() if not want.mode == h._want.mode == "permit"]


def _turns_in_order(call: "_NestedWait", turns: set) -> set:
    """Return the turns for which a call lets earlier ones go first.

    A call that holds a further lock inside the lender does not: an earlier one may want that lock too.
    """
    return {(name, lender) for name, lender in turns if lender is call.enclosing[-1]}


class _Borrowers:
    """The calls of a client that wait for turns. The first that came gets all of its turns together."""

    def __init__(self) -> None:
        self.turns = {}  # by _NestedWait, the oldest first
        self.woken = set()  # calls that are about to look again

    def take_turns(self, call: "_NestedWait", turns: set) -> bool:
        """Report whether a call may borrow now. Otherwise it joins the queue, or keeps its place there."""
        self.woken.discard(call)
        has_new_lenders = self.turns.get(call, turns) != turns
        self.turns[call] = turns
        in_order = _turns_in_order(call, turns)
        first = next((other for other, wanted in self.turns.items() if not in_order.isdisjoint(wanted)), call)
        is_free = first is call and not any(_is_turn_taken(*turn) for turn in turns)
        if is_free:
            del self.turns[call]
        if has_new_lenders:
            self.wake()
        return is_free

    def leave(self, call: "_NestedWait") -> None:
        self.woken.discard(call)
        if self.turns.pop(call, None):
            self.wake()

    def wake(self) -> None:
        """Notify the calls whose turn has come, or whose lender has ended. This only submits, so any thread may."""
        claimed, can_lend = set(), {}
        for call, turns in list(self.turns.items()):
            is_next = claimed.isdisjoint(_turns_in_order(call, turns))
            for turn in turns - claimed:
                can_lend[turn] = _can_lend(turn[1], turn[0])
            claimed |= turns
            is_due = not all(map(can_lend.get, turns)) or is_next and not any(_is_turn_taken(*t) for t in turns)
            if is_due and call not in self.woken:
                with contextlib.suppress(RuntimeError):  # the loop has no thread; the reaper tries again
                    call.loop.submit(call.guarded(call.decide))
                    self.woken.add(call)
