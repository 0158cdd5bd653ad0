"""The rules by which a call borrows the locks of the calls that enclose it. All of them need client._changed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Iterator, Sequence

from .blocks import _call_site, _current_caller, _enclosing_locks, _suspended_locks
from .errors import LockdError, LockLost
from .holding import _Holding
from .scopes import _Scope, _in_nesting_order
from .want import _Want

if TYPE_CHECKING:
    from .client import Client


class _Surroundings:
    """The blocks around a call when it was made. It must be created in the caller's context, and needs no mutex then.

    A block is named if it is the option inside, or proven to be around that one. Others are inherited with the
    context, which does not prove that they wait for the call: a server's requests can inherit each other's contexts.
    """

    def __init__(self, client: Client, want: _Want) -> None:
        self.client = client
        self.want = want
        self.caller = _current_caller()
        self.call_site = "" if client._borrowers.has_warned_of_inheritance else _call_site()
        holdings = _enclosing_locks()
        inherited = [holding._scope for holding in holdings]
        self.suspended = {h._scope for h in _suspended_locks(holdings)}  # the call may be unrelated to these
        own = {holding._scope for holding in holdings if self.is_own(holding)}
        # The call's option asks the blocks in asked to lend, but relies on none in doubtful. The outermost is first.
        if want.inside:
            self.named = self.named_scopes(own)
            self.scopes = _in_nesting_order([*self.named, *inherited])
            self.asked, self.doubtful = self.named, set()
        else:
            self.named, self.scopes = (), inherited
            self.asked = inherited if want.is_reentrant else ()
            self.doubtful = set(inherited) - own if want.is_bound_to_caller else self.suspended
        self.innermost = next((scope for scope in reversed(self.scopes) if scope.open_holding()), None)

    def named_scopes(self, own: "set[_Scope]") -> "tuple[_Scope, ...]":
        """Return the named blocks, and those that continue them, whose turn the call would wait for in vain."""
        roots = {claim.root for scope in self.want.inside for claim in scope.claims.values()}
        borrowers = [scope for scope in own if any(claim.root in roots for claim in scope.claims.values())]
        return _in_nesting_order([*self.want.inside, *borrowers])

    def is_own(self, holding: _Holding) -> bool:
        """Report whether the caller's own thread and task are in a block, which therefore waits for the call."""
        return holding._caller == self.caller and holding._scope not in self.suspended

    def is_risky(self, name: "tuple[str, str]", lender: _Holding) -> bool:
        """Report whether a block would lend an exclusive grant only because the call has inherited it."""
        is_proven = self.is_own(lender) or lender._scope in self.named
        return lender._grant_of(name)._want.mode == "exclusive" and not is_proven

    def candidates(self, name: "tuple[str, str]", scopes: "Sequence[_Scope]") -> "Iterator[_Scope]":
        """Yield those of the scopes that could lend a name, the innermost first."""
        for scope in reversed(scopes if self.want.may_borrow else ()):
            if scope.client is self.client and name in scope.claims and scope.mode != "permit":
                yield scope

    def asked_lenders(self) -> "dict[tuple[str, str], _Holding]":
        """Return the lender of each name that the call's option borrows. Raise LockLost inside a lost block.

        A new grant would give the work of that block a token that passes the fence, although its reads are stale.
        """
        lenders = {}
        for name in self.want.names:
            for scope in self.candidates(name, self.asked):
                lender = scope.lender()
                if lender:
                    lenders[name] = lender
                    break
                loss = scope.loss_of(name)
                if loss and scope not in self.doubtful:
                    raise LockLost("the enclosing lock %s was lost: %s" % ("/".join(name), loss))
        if any(lender._scope in self.doubtful for lender in lenders.values()):
            return {}
        if lenders and self.want.inside and self.want.mode == "shared":  # readers also lend through the context
            for name, nearest in self.nearest_lenders().items():
                if nearest._want.mode == "shared" and (name not in lenders or lenders[name]._want.mode != "shared"):
                    lenders[name] = nearest
        return {name: self.own_reentry(name, lender) or lender for name, lender in lenders.items()}

    def own_reentry(self, name: "tuple[str, str]", lender: _Holding) -> "_Holding | None":
        """Return the innermost of the blocks with which the caller itself has taken the lender's turn for a Mutex."""
        reentry = None
        while lender and lender._want.mode == "exclusive":
            borrowers = lender._scope.claims[name].open_borrowers()
            lender = next((loan for loan in borrowers if loan._is_reentry and self.is_own(loan)), None)
            reentry = lender or reentry
        return reentry

    def settle(self, own: _Holding) -> "list[_Scope]":
        """Find out the fate of the grants that a new one replaces. Return those whose release has yet to show it.

        A block can end normally without knowing of a loss, because its release waits for a borrower, or is in flight.
        """
        releasing = []
        for name in own._want.names:
            for scope in self.candidates(name, self.asked):
                root = scope.claims[name].root
                grant = root.holding()
                if not grant or root.loss or root.was_kept:
                    continue
                if not grant._is_released and "exclusive" in (grant._want.mode, own._want.mode):
                    grant._lose("another call has been granted it")
                elif grant._is_released and scope not in self.doubtful:
                    releasing.append(grant._scope)
        return releasing

    def nearest_lenders(self) -> "dict[tuple[str, str], _Holding]":
        """Return the innermost block that holds each name, whatever the call's options.

        An exclusive grant that was lent by name is left out unless that block is proven, or strangers would get in.
        """
        lenders = {}
        for name in self.want.names:
            lender = next(filter(None, (scope.lender() for scope in self.candidates(name, self.scopes))), None)
            if lender and not (lender._scope.is_lent_by_name and self.is_risky(name, lender)):
                lenders[name] = lender
        return lenders

    def obstacles(self, want: _Want) -> "list[tuple[tuple[str, str], _Holding]]":
        """Return the names for which a call may wait for itself, each with the nearest enclosing lock of any client."""
        if want.is_any:
            return []
        held = [h for h in map(_Scope.open_holding, self.scopes) if h and h._end_reason is None]
        nearest = {name: holding for holding in held for name in holding._want.names if name in want.names}
        return [(name, h) for name, h in nearest.items() if not want.mode == h._want.mode == "permit"]

    def turn_takers(self, lenders: "dict[tuple[str, str], _Holding]") -> "Iterator[tuple[tuple[str, str], _Holding]]":
        """Yield the names whose turn is with a block that may wait for the call, each with that block."""
        for name, lender in _turns_of(lenders).items():
            # A Mutex has several Locks for one grant, so the call may easily have named the wrong one.
            reentries = [loan._scope for loan in lender._scope.claims[name].open_borrowers() if loan._is_reentry]
            for scope in self.candidates(name, [*self.scopes, *reentries]):
                holding = scope.open_holding()
                if holding and scope.claims[name].descends_from(lender._scope.claims[name]):
                    yield name, holding
                    break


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


def _are_grants_shared(lenders: "dict[tuple[str, str], _Holding]") -> bool:
    return all(lender._grant_of(name)._want.mode == "shared" for name, lender in lenders.items())


def _turns_of(lenders: "dict[tuple[str, str], _Holding]") -> "dict[tuple[str, str], _Holding]":
    """Return the names, each with its lender, that are lent to one call at a time."""
    return {name: lender for name, lender in lenders.items() if lender._want.mode == "exclusive"}
