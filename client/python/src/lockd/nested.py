"""The wait of a call for locks that an enclosing call holds."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Callable

from .blocks import _current_caller, _enclosing_locks, _suspended_locks
from .clock import _clock
from .errors import LockHeld
from .grant import _Grant
from .holding import _Holding
from .lending import _check_reentry, _find_lenders, _is_shared_inside_shared, _own_obstacles, _turns_of
from .loan import _Loan
from .threads import _warn_in_background
from .wait import _Wait
from .wait_plan import _WaitPlan
from .want import _Want

if TYPE_CHECKING:
    from .client import Client


def _new_wait(
    client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
) -> _Wait:
    """Return the wait of a call in the current context. Its result is a _Holding."""
    is_nested = any(name in want.names for holding in _enclosing_locks() for name in holding._want.names)
    return (_NestedWait if is_nested else _Wait)(client, want, wait, user, on_done)


class _NestedWait(_Wait):
    """Borrows what the rules of lending allow, and acquires the rest like any _Wait."""

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(client, want, wait, user, on_done)
        self.enclosing = _enclosing_locks()
        self.suspended = _suspended_locks(self.enclosing)  # the call may be unrelated to these
        self.whole_want = self.want  # want is limited to the rest while the call acquires that
        self.caller = _current_caller()
        self.refusal = None  # of the try for a grant of its own
        self.is_decided = False  # it no longer waits for a turn or for that try

    def start(self) -> None:
        self.decide()

    def decide(self) -> None:
        """Choose the next step. Enclosing locks can end at any time, so each step looks at them anew."""
        if self.is_decided:
            return
        with self.client._changed:
            if self.is_interrupted:
                raise self.interruption()
            lenders = _find_lenders(self.client, self.want, self.enclosing)
            if lenders and self.reenters(lenders):
                _check_reentry(self.want, lenders)
                if not self.client._borrowers.take_turns(self, _turns_of(lenders)):
                    self.wait_for_turn(lenders)
                    return
            elif not (self.refusal and _is_shared_inside_shared(self.want, list(lenders.values()))):
                lenders = {}
            rest = [name for name in self.want.names if name not in lenders]
            if not rest:
                self.grant = _Loan(self.client, self.want, lenders, self.user)
            self.client._borrowers.leave(self)
        self.set_part("end", None)
        self.is_decided = True
        if not lenders:
            self.acquire_all()
        elif rest:
            # A loan would keep the lender's grant while the call waits, perhaps behind a writer that needs it too.
            self.want = self.want.limited_to(rest)
            self.acquire()
        else:
            self.finish(self.grant)

    def reenters(self, lenders: "dict[tuple[str, str], _Holding]") -> bool:
        if self.want.is_bound_to_caller and any(lender._caller != self.caller for lender in lenders.values()):
            return False
        return self.want.is_reentrant and not any(lender in self.suspended for lender in lenders.values())

    def wait_for_turn(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        if _clock() < self.end:
            self.set_timer("end", self.end, self.decide)
            return
        grants = [(name, lender._grant_of(name)) for name, lender in _turns_of(lenders)]
        holders = [{"owner": g._want.owner, "token": g._token_of(name), "lease_id": g.lease_id} for name, g in grants]
        raise LockHeld("an enclosing call lends it to another call", {"code": "lock_held", "holders": holders}, 409)

    def acquire_all(self) -> None:
        obstacles = [holding for _, holding in _own_obstacles(self.want, self.enclosing)]
        # Readers get a grant of their own unless a writer waits, and only then is there anything to borrow or warn of.
        may_try = obstacles and _is_shared_inside_shared(self.want, obstacles) and not self.want.supersedes
        if may_try and not self.refusal:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_own_try)
        elif self.refusal and _clock() >= self.end:
            self.finish(self.refusal)
        else:
            self.acquire()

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
            obstacles = [(n, h) for n, h in _own_obstacles(self.want, self.enclosing) if n not in h._warned_names]
            for name, holding in obstacles:
                holding._warned_names += (name,)
        for name, _ in obstacles:
            _warn_in_background(
                "lock %s/%s: an enclosing call holds it, so this call may wait for itself; see the option reentrant"
                % name
            )

    def borrow_beside(self, rest: _Grant) -> None:
        """Borrow the names that rest lacks. If a lender has gone meanwhile, release rest and start again."""
        def on_released() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the call has ended
                self.loop.submit(self.guarded(self.start_again))

        with self.client._changed:
            found = _find_lenders(self.client, self.whole_want, self.enclosing)
            lenders = {name: lender for name, lender in found.items() if name not in self.want.names}
            is_complete = len(lenders) + len(self.want.names) == len(self.whole_want.names)
            if is_complete and _is_shared_inside_shared(self.want, list(lenders.values())) and not self.is_interrupted:
                self.grant = _Loan(self.client, self.whole_want, lenders, self.user)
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
        if isinstance(outcome, _Grant) and self.want is not self.whole_want:
            self.borrow_beside(outcome)
            return
        with self.client._changed:
            self.client._borrowers.leave(self)
        super().finish(outcome)
