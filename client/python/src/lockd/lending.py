"""The rules by which a call borrows the locks of the blocks around it. All of them need client._changed."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .blocks import _current_caller, _enclosing_locks, _suspended_locks
from .errors import LockdError, LockLost
from .holding import _Holding
from .want import _Want

if TYPE_CHECKING:
    from .client import Client


def _loss_of(name: "tuple[str, str]", lender: _Holding) -> LockLost:
    return LockLost("the enclosing lock %s was lost: %s" % ("/".join(name), lender._loss_in_block))


def _is_lent(name: "tuple[str, str]", block: _Holding) -> bool:
    """Report whether an open loan has the name from this block, directly or through other borrowers."""
    grant = block._grant_of(name)
    for holding in grant._loans:
        if not holding._is_open():  # a signal's exception has left it to the reaper
            continue
        while holding is not grant and name in holding._lenders:
            holding = holding._lenders[name]
            if holding is block:
                return True
    return False


class _Surroundings:
    """The blocks around a call when it was made. It must be created in the caller's context, and needs no mutex then.

    A block that the call has inherited with its context may not wait for it: a server's requests can inherit each
    other's contexts. So an exclusive grant is lent only by the caller's own blocks, those of its thread and task.
    """

    def __init__(self, client: Client, want: _Want) -> None:
        self.client = client
        self.want = want
        self.holdings = _enclosing_locks()  # the outermost first
        caller, suspended = _current_caller(), _suspended_locks(self.holdings)
        self.own = [holding for holding in self.holdings if holding._caller == caller and holding not in suspended]

    def nearest(self) -> "dict[tuple[str, str], _Holding]":
        """Return the innermost block that holds each name. Raise LockLost if a Mutex would enter a lost block again.

        A new grant would give the work of that block a token that passes the fence, although its reads are stale.
        """
        blocks = {}
        for holding in reversed(self.holdings if self.want.may_borrow else ()):
            if holding._client is not self.client or holding._want.mode == "permit":
                continue
            for name in set(holding._want.names).intersection(self.want.names).difference(blocks):
                if holding._is_open() and not holding.lost:
                    blocks[name] = holding
                elif holding._loss_in_block and self.want.is_reentrant and holding in self.own:
                    raise _loss_of(name, holding)
        return blocks

    def enters_again(self, blocks: "dict[tuple[str, str], _Holding]") -> bool:
        """Report whether a reentrant Mutex borrows without a request. Raise LockdError if it can only wait in vain."""
        if not (self.want.is_reentrant and blocks and all(block in self.own for block in blocks.values())):
            return False
        for name, block in blocks.items():
            if self.want.mode == "exclusive" and block._want.mode == "shared":
                problem = "an enclosing call shares %s/%s, which cannot be upgraded: take it exclusively there"
                raise LockdError(problem % name, status=400)
            if block._want.mode == "exclusive" and len(blocks) < len(self.want.names):
                raise LockdError(
                    "an enclosing call holds %s/%s exclusively, but not all of the other locks: "
                    "take them there too, or in a separate call" % name, status=400,
                )
            if block._want.mode == "exclusive" and _is_lent(name, block):
                problem = "another caller has entered %s/%s again: pass the lock to your helpers"
                raise LockdError(problem % name, status=400)
        return True

    def lend_to_reader(self, blocks: "dict[tuple[str, str], _Holding]") -> bool:
        """Report whether the call is a shared one that may borrow from these blocks, once the cluster refuses it."""
        return bool(blocks) and self.want.mode == "shared" and all(
            (block if block in self.own else block._grant_of(name))._want.mode == "shared"
            for name, block in blocks.items()
        )

    def obstacles(self, want: _Want) -> "list[tuple[tuple[str, str], _Holding]]":
        """Return the names for which a call may wait for itself, each with the nearest enclosing lock of any client."""
        if want.is_any:
            return []
        held = [holding for holding in self.holdings if holding._is_open() and holding._end_reason is None]
        nearest = {name: holding for holding in held for name in holding._want.names if name in want.names}
        return [(name, h) for name, h in nearest.items() if not want.mode == h._want.mode == "permit"]
