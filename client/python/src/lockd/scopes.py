"""What nested calls know of a block, also after its end."""

from __future__ import annotations

import itertools
import os
import weakref
from typing import TYPE_CHECKING, Iterable

from .clock import _clock
from .settings import _MAX_ENCLOSING_LOCKS

if TYPE_CHECKING:
    from .claims import _Claim
    from .holding import _Holding


class _Scope:
    """Stands for a _Holding in the calls inside it.

    It keeps neither the _Holding nor the blocks around it alive. Otherwise a loop that passes each lock to its next
    round would keep all of them.
    """

    serials = itertools.count()

    def __init__(self, holding: "_Holding") -> None:
        self.holding = weakref.ref(holding)
        self.client = holding._client
        self.pid = holding._pid
        self.mode = holding._want.mode
        self.serial = next(self.serials)  # a borrower's is greater than its lender's
        self.claims: "dict[tuple[str, str], _Claim]" = {}
        self.loss: "str | None" = None  # why the lock was lost before the block had ended
        self.is_lent_by_name = False  # it has borrowed with the option inside, or its lender has

    def open_holding(self) -> "_Holding | None":
        holding = self.holding()
        return holding if holding and holding._is_open() else None

    def lender(self) -> "_Holding | None":
        """Return the _Holding if it is open and held. This checks its deadline, so it may set loss."""
        holding = self.open_holding()
        return holding if holding and not holding.lost else None

    def loss_of(self, name: "tuple[str, str]") -> "str | None":
        """Return why the block was lost, or its grant of a name, even if that was noticed after the block's end."""
        root = self.claims[name].root
        grant = root.holding()
        if grant:
            grant._lose_if_expired(_clock())
        return self.loss or root.loss


def _in_nesting_order(scopes: "Iterable[_Scope]") -> "tuple[_Scope, ...]":
    """Return the scopes of this process without duplicates, the outermost first."""
    pid = os.getpid()
    return tuple(sorted({scope for scope in scopes if scope.pid == pid}, key=lambda scope: scope.serial))


def _without_ended(scopes: "Iterable[_Scope]") -> "tuple[_Scope, ...]":
    """Drop the ended blocks that cannot make a call fail. Of those that have used one grant, the last is enough."""
    relevant, seen = [], set()
    for scope in reversed(_in_nesting_order(scopes)):
        doubtful = {claim.root for claim in scope.claims.values() if not claim.root.was_kept}
        if scope.loss or doubtful - seen or scope.open_holding():
            relevant.append(scope)
            seen |= doubtful
    return tuple(reversed(relevant[:_MAX_ENCLOSING_LOCKS]))
