"""Records who has borrowed a lock from whom."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING

from .settings import _FIRST_LENDING_PAUSE, _MAX_LENDING_PAUSE

if TYPE_CHECKING:
    from .holding import _Holding


class _Claim:
    """One block's use of one name. The claims on a grant form a tree, which client._changed guards.

    The tree has only the root and the open claims: one that ends hands its borrowers to its own lender. So the turn of
    an exclusive claim is free when it has no borrowers, and a chain of blocks that outlive each other stays short.
    """

    __slots__ = ("holding", "lender", "borrowers", "is_ended", "loss", "was_kept", "_root", "_is_direct", "_outlived")

    def __init__(self, holding: "_Holding", lender: "_Claim | None" = None) -> None:
        """A borrower's claim must then be added to lender.borrowers."""
        self.holding = weakref.ref(holding)
        self.lender = lender
        self.borrowers: "set[_Claim]" = set()
        self.is_ended = False
        # The root records the fate of the grant. Its block can end normally before that is known.
        self.loss: "str | None" = None
        self.was_kept = False  # the release has ended, and has revealed no loss
        self._root = lender and lender.root
        self._is_direct = True  # the block from which it has borrowed is still open
        self._outlived = 0  # how many blocks from here up to lender have outlived the block that lent to them

    @property
    def root(self) -> "_Claim":
        """The claim of the block that has acquired the grant."""
        return self._root or self

    def end(self) -> "_Claim | None":
        """Leave the tree, and return the lender. After an exception from a signal handler, it can be called again."""
        self.is_ended, lender = True, self.lender
        for borrower in list(self.borrowers):
            borrower._outlived += borrower._is_direct
            borrower._is_direct = False
            if lender and borrower.lender is self:
                borrower._outlived += self._outlived
                borrower.lender = lender
                lender.borrowers.add(borrower)
        if lender:
            self.borrowers.clear()
            lender.borrowers.discard(self)
            self.lender = None
        return lender

    def open_borrowers(self) -> "list[_Holding]":
        holdings = [borrower.holding() for borrower in self.borrowers]
        return [holding for holding in holdings if holding and holding._is_open()]

    def descends_from(self, other: "_Claim") -> bool:
        claim = self.lender
        while claim and claim is not other:
            claim = claim.lender
        return claim is other

    def pause(self) -> float:
        """Return for how many seconds a call lets this claim's block end, before it borrows from it."""
        if not self.root.is_ended:
            return 0
        generation, claim = 0, self
        while claim:
            generation, claim = generation + claim._outlived, claim.lender
        if generation < 2:
            return 0
        return min(_FIRST_LENDING_PAUSE * 10 ** min(generation - 2, 10), _MAX_LENDING_PAUSE)
