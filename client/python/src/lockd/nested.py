"""The wait of a call for locks that an enclosing call holds."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Callable, Iterable

from .blocks import _enclosing_locks
from .clock import _clock
from .errors import LockHeld
from .grant import _Grant
from .holding import _Holding
from .lending import _Surroundings, _are_grants_shared, _check_reentry, _is_shared_inside_shared, _turns_of
from .loan import _Loan
from .settings import _LONG_BORROWER_WAIT
from .threads import _warn_in_background
from .wait import _Wait
from .wait_plan import _WaitPlan
from .want import _Want

if TYPE_CHECKING:
    from .claims import _Claim
    from .client import Client

_PASS_THE_LOCK = "pass the lock to your helpers instead of acquiring it again"


def _new_wait(
    client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
) -> _Wait:
    """Return the wait of a call in the current context. Its result is a _Holding."""
    scopes = [*want.inside, *(holding._scope for holding in _enclosing_locks())]
    is_nested = any(name in scope.claims for scope in scopes for name in want.names)
    return (_NestedWait if is_nested else _Wait)(client, want, wait, user, on_done)


class _NestedWait(_Wait):
    """Borrows what the rules of lending allow, and acquires the rest like any _Wait."""

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(client, want, wait, user, on_done)
        self.surroundings = _Surroundings(client, want)
        self.whole_want = self.want  # want is limited to the rest while the call acquires that
        self.pause_ends = {}  # by the _Claim of each lender that the call has given time to end
        self.refusal = None  # of the try for a grant of its own
        self.is_decided = False  # it no longer waits for a lender or for that try
        self.is_settling = False  # it has a grant, and waits for the release of an earlier one
        self.warn_at = _clock() + _LONG_BORROWER_WAIT

    def start(self) -> None:
        self.decide()

    def look_again(self) -> None:
        """React to the end or the loss of a lender, or to a free turn."""
        with self.client._changed:
            self.client._borrowers.woken.discard(self)
            if self.is_decided and not self.grant:  # it waits at the cluster for its other names
                self.watch(self.surroundings.asked_lenders())
        if self.is_settling:
            self.finish(self.grant)
        else:
            self.decide()

    def decide(self) -> None:
        """Choose the next step. Enclosing locks can end at any time, so each step looks at them anew."""
        if self.is_decided:
            return
        with self.client._changed:
            if self.is_interrupted:
                raise self.interruption()
            lenders = self.find_lenders()
            self.watch(lenders)
            # Readers need no pause while no writer waits.
            tries_first = bool(self.pauses(lenders)) and _are_grants_shared(lenders) and not self.refusal
            if not tries_first and (self.must_pause(lenders) or self.must_wait_for_turn(lenders)):
                return
            rest = [name for name in self.want.names if name not in lenders]
            if not rest and not tries_first:
                self.borrow(lenders)
            self.client._borrowers.leave_turns(self)
        self.set_part("end", None)
        self.set_part("warning", None)
        self.is_decided = True
        if tries_first:
            self.try_own()
        elif not lenders:
            self.acquire_all()
        elif rest:
            # A loan would keep the lender's grant while the call waits, perhaps behind a writer that needs it too.
            self.want = self.want.limited_to(rest)
            self.acquire()
        else:
            self.finish(self.grant)

    def find_lenders(self) -> "dict[tuple[str, str], _Holding]":
        lenders = self.surroundings.asked_lenders()
        _check_reentry(self.whole_want, lenders)
        if lenders or not self.refusal:
            return lenders
        lenders = self.surroundings.nearest_lenders()
        return lenders if _is_shared_inside_shared(self.want, list(lenders.values())) else {}

    def watch(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        self.client._borrowers.watch(self, [lender._scope for lender in lenders.values()])

    def pauses(self, lenders: "dict[tuple[str, str], _Holding]") -> "dict[_Claim, float]":
        claims = [h._scope.claims[name] for name, h in lenders.items() if not self.surroundings.is_own(h)]
        return {claim: claim.pause() for claim in claims if claim.pause()}

    def must_pause(self, lenders: "dict[tuple[str, str], _Holding]") -> bool:
        """Give the lenders time to end, if they may be rounds of a loop. See _FIRST_LENDING_PAUSE."""
        now = until = _clock()
        for claim, pause in self.pauses(lenders).items():
            until = max(until, self.pause_ends.setdefault(claim, now + pause))
        if until <= now:
            return False
        self.client._borrowers.leave_turns(self)  # a call of the lender's own thread must not queue behind this one
        if now >= self.end:
            raise self.refusal or _held_by(lenders, "an enclosing call still holds it")
        self.set_timer("end", min(until, self.end), self.decide)
        return True

    def must_wait_for_turn(self, lenders: "dict[tuple[str, str], _Holding]") -> bool:
        exclusive = _turns_of(lenders)
        turns = {lender._scope.claims[name]: lender._scope for name, lender in exclusive.items()}
        # A call that holds a further lock inside the lender does not let earlier ones go first: they may want that too.
        in_order = frozenset(claim for claim, scope in turns.items() if scope is self.surroundings.innermost)
        if self.client._borrowers.take_turns(self, tuple(turns), in_order):
            return False
        if self.wait > 0:
            self.warn_of_waits(
                self.surroundings.turn_takers(lenders),
                lambda _: "a block inside the lender has borrowed it, so this call may wait for itself; "
                + _PASS_THE_LOCK,
            )
            if self.want.is_bound_to_caller:
                self.set_timer("warning", self.warn_at, lambda: self.warn_of_borrowers(exclusive))
        if _clock() >= self.end:
            raise _held_by(exclusive, "an enclosing call lends it to another call")
        self.set_timer("end", self.end, self.decide)
        return True

    def borrow(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        self.grant = _Loan(self.client, self.whole_want, lenders, self.user)
        self.grant._taker = self.surroundings.caller
        self.grant.begin()
        for name, lender in lenders.items():
            if self.surroundings.is_risky(name, lender) and not self.client._borrowers.has_warned_of_inheritance:
                self.client._borrowers.has_warned_of_inheritance = True
                self.log(
                    name,
                    "borrowing an exclusive lock from another thread or task through an inherited context is "
                    "deprecated, because unrelated work can inherit that context and run beside the holder; "
                    + _PASS_THE_LOCK + " at " + self.surroundings.call_site,
                )

    def acquire_all(self) -> None:
        obstacles = [holding for _, holding in self.surroundings.obstacles(self.want)]
        # Readers get a grant of their own unless a writer waits, and only then is there anything to borrow or warn of.
        may_try = obstacles and _is_shared_inside_shared(self.want, obstacles) and not self.want.supersedes
        if may_try and not self.refusal:
            self.try_own()
        elif self.refusal and _clock() >= self.end:
            self.finish(self.refusal)
        else:
            self.acquire()

    def try_own(self) -> None:
        self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_own_try)

    def handle_own_try(self, outcome: object) -> None:
        if isinstance(outcome, LockHeld):
            self.refusal, self.is_decided = outcome, False
            self.decide()
        else:
            self.handle_outcome(outcome)

    def acquire(self) -> None:
        if self.wait > 0:
            self.warn()
        super().start()

    def warn(self) -> None:
        """The call still waits, because a task in the background may rightly queue behind the block that started it."""
        with self.client._changed:
            self.warn_of_waits(
                self.surroundings.obstacles(self.want),
                lambda holding: "an enclosing call holds it, so this call may wait for itself; " + self.advice(holding),
            )

    def warn_of_borrowers(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        """Explain why a Mutex does not let its holder in again. The client cannot see what a borrower waits for."""
        with self.client._changed:
            self.warn_of_waits(
                lenders.items(),
                lambda _: "entering the Mutex again waits for a call that has borrowed the lock, "
                "and hangs if that call waits for this one; " + _PASS_THE_LOCK,
            )

    def advice(self, obstacle: _Holding) -> str:
        if obstacle._client is not self.client:
            return "that lock belongs to another client, and only the same client lends; " + _PASS_THE_LOCK
        if self.want.inside and self.want.may_borrow:
            return "the option inside does not name that lock; " + _PASS_THE_LOCK
        return _PASS_THE_LOCK

    def warn_of_waits(
        self, obstacles: "Iterable[tuple[tuple[str, str], _Holding]]", text_for: "Callable[[_Holding], str]"
    ) -> None:
        """Warn once for each name of each block. The caller has client._changed."""
        for name, holding in obstacles:
            if name not in holding._warned_names:
                holding._warned_names += (name,)
                self.log(name, text_for(holding))

    def log(self, name: "tuple[str, str]", text: str) -> None:
        """Log a warning once the caller has let go of client._changed."""
        self.loop.callbacks.append(lambda: _warn_in_background("lock %s/%s: %s" % (*name, text)))

    def borrow_beside(self, rest: _Grant) -> None:
        """Borrow the names that rest lacks. If a lender has gone meanwhile, release rest and start again."""
        def on_released() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the call has ended
                self.loop.submit(self.guarded(self.start_again))

        with self.client._changed:
            found = self.surroundings.asked_lenders() or self.surroundings.nearest_lenders()
            lenders = {name: lender for name, lender in found.items() if name not in self.want.names}
            is_complete = len(lenders) + len(self.want.names) == len(self.whole_want.names)
            if is_complete and _is_shared_inside_shared(self.want, list(lenders.values())) and not self.is_interrupted:
                self.borrow(lenders)
                self.grant.add_own(rest)
            else:
                self.grant = None
        if self.grant:
            self.finish(self.grant)
        else:
            rest.abandon(has_worked=False, on_released=on_released)

    def start_again(self) -> None:
        self.set_part("seat", None)
        self.engine.waits -= self.is_counted
        self.want, self.refusal, self.is_counted, self.is_decided = self.whole_want, None, False, False
        self.decide()

    def finish(self, outcome: object) -> None:
        if self.is_done:
            return
        if isinstance(outcome, _Grant) and self.must_settle(outcome):
            return
        if isinstance(outcome, _Grant) and self.want is not self.whole_want:
            self.borrow_beside(outcome)
            return
        with self.client._changed:
            self.client._borrowers.leave(self)
        super().finish(outcome)

    def must_settle(self, own: _Grant) -> bool:
        """Wait for the releases of the grants that the call has asked for. Raise LockLost if one of them was lost."""
        self.is_settling = False
        with self.client._changed:
            releasing = self.surroundings.settle(own)
            self.surroundings.asked_lenders()
            self.client._borrowers.watch(self, releasing)
        self.is_settling = bool(releasing)
        return self.is_settling


def _held_by(lenders: "dict[tuple[str, str], _Holding]", text: str) -> LockHeld:
    grants = [(name, lender._grant_of(name)) for name, lender in lenders.items()]
    holders = [{"owner": g._want.owner, "token": g._token_of(name), "lease_id": g.lease_id} for name, g in grants]
    return LockHeld(text, {"code": "lock_held", "holders": holders}, 409)
