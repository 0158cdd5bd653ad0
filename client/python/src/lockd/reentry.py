"""The turn of a block that enters a Mutex again, which keeps it from running beside a borrower."""

from __future__ import annotations

import queue
import threading
from typing import Callable

from .blocks import _current_caller, _enter_block, _named_scopes
from .holding import _Holding
from .loan import _Loan
from .lock import Lock
from .nested import _new_wait
from .scopes import _in_nesting_order
from .want import _Want


class _Reentry(Lock):
    """The Lock of such a block. It equals the outer Lock, and shares all of its state.

    It differs only as the option inside, where it names the block's turn. A call that names the outer Lock may have
    been started before the block, so it has to wait for its end. But the block itself may wait for its own helpers.
    """

    __slots__ = ("_outer", "_turn")

    def __init__(self, outer: Lock, turn: "_Loan") -> None:
        self.__dict__ = outer.__dict__
        self._outer = outer
        self._turn = turn

    def __eq__(self, other: object) -> bool:
        return self._outer is getattr(other, "_outer", other)

    def __hash__(self) -> int:
        return hash(self._outer)

    def _meant_holding(self) -> "_Holding":
        return super()._meant_holding() if self._is_reused else self._turn


def _begin_reentry(outer: Lock, is_running: "Callable[[], object]") -> "_Loan | None":
    """Borrow the locks of a Mutex for a further block, and enter the loan. Return None if they have no turns."""
    client, held, turn = outer._client, outer._grant, None
    try:
        with client._changed:
            outer.check()
            lenders = _own_lenders(held)
            if not lenders:
                return None
            named = _in_nesting_order([*_named_scopes(held), *(lender._scope for lender in lenders.values())])
            want = _Want(client, ["/".join(name) for name in lenders], wait=held._want.wait, inside=named)
            want.is_bound_to_caller = True
            claims = [lender._scope.claims[name] for name, lender in lenders.items()]
            if not any(claim.borrowers or claim in client._borrowers.queues for claim in claims):
                turn = _Loan(client, want, lenders, is_running)
                turn._ends_with_users = True
                turn.begin()
        if not turn:
            outcomes = queue.SimpleQueue()
            turn = client._run(_new_wait(client, want, want.wait, is_running, outcomes.put), outcomes, _tie_to_users)
        with client._changed:
            outer.check()  # if another thread has released it meanwhile, turn is a new grant
            _enter_reentry(turn, held, is_running)
    except BaseException:  # also KeyboardInterrupt
        if turn:
            turn.abandon(has_worked=False)
        raise
    return turn


def _own_lenders(held: "_Holding") -> "dict[tuple[str, str], _Holding]":
    """Return, for each name that has turns, the innermost of the caller's own calls that have borrowed it.

    Waiting for the turn that such a call has would never end, even if it is in a suspended generator or has no block.
    """
    caller, lenders = _current_caller(), {}
    for name in held._want.names:
        lender = borrower = held
        while borrower and lender._want.mode == "exclusive":
            borrower = next((h for h in lender._scope.claims[name].open_borrowers() if h.belongs_to(caller)), None)
            lender = borrower or lender
        if lender._want.mode == "exclusive":
            lenders[name] = lender
    return lenders


def _tie_to_users(turn: "_Holding") -> "_Holding":
    turn._ends_with_users = True
    return turn


def _enter_reentry(turn: "_Loan", held: "_Holding", is_running: "Callable[[], object]") -> None:
    turn._is_reentry, turn._block_thread = True, threading.current_thread()
    held._reentries += (turn,)
    _enter_block(turn, is_running)
    # It lends to whom the outer block would, so also to the code that has suspended its generator inside that block.
    turn._generator = turn._generator and held._generator
    turn._scope.is_lent_by_name = held._scope.is_lent_by_name


def _end_reentry(outer: Lock, turn: "_Loan") -> None:
    """Give back a turn. The outer Lock reports a loss."""
    with outer._client._changed:
        turn._is_statement_running = None
        outer._grant._reentries = tuple(other for other in outer._grant._reentries if other is not turn)
        turn.begin_release(lambda _: None)
