"""The wait of a call for locks that an enclosing call holds."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any, Callable

from .blocks import _enclosing_locks
from .clock import _clock
from .errors import LockHeld
from .grant import _Grant
from .holding import _Holding
from .lending import _Surroundings, _loss_of
from .loan import _Loan
from .settings import _FIRST_LENDING_PAUSE, _MAX_LENDING_PAUSE, _TICK
from .threads import _warn_in_background
from .wait import _Wait
from .wait_plan import _WaitPlan
from .want import _Want

if TYPE_CHECKING:
    from .client import Client

_SELF_WAIT = (
    "lock %s/%s: an enclosing call holds it, so this call may wait for itself; "
    "pass the lock to your helpers instead of acquiring it again"
)


def _new_wait(
    client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
) -> _Wait:
    """Return the wait of a call in the current context. Its result is a _Holding."""
    is_nested = any(name in holding._want.names for holding in _enclosing_locks() for name in want.names)
    return (_NestedWait if is_nested else _Wait)(client, want, wait, user, on_done)


class _NestedWait(_Wait):
    """Borrows what the rules of lending allow, and acquires the rest like any _Wait."""

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(client, want, wait, user, on_done)
        self.surroundings = _Surroundings(client, want)
        self.whole_want = self.want  # want is limited to the rest while the call acquires that
        self.lenders = {}  # by name: the blocks from which it will borrow once it has the rest
        self.refusal = None  # of the try for a grant of its own
        self.refused_at = 0.0

    def start(self) -> None:
        """Choose the next step. Enclosing locks can end at any time, so each step looks at them anew."""
        self.set_part("end", None)
        with self.client._changed:
            if self.is_interrupted:
                raise self.interruption()
            lenders = self.surroundings.nearest()
            is_reader = self.surroundings.lend_to_reader(lenders)
            # Readers get a grant of their own unless a writer waits.
            may_borrow = self.surroundings.enters_again(lenders) or is_reader and self.refusal
            must_pause = may_borrow and _clock() < self.refused_at + self.pause(lenders)
            rest = [name for name in self.want.names if name not in lenders]
            if may_borrow and not must_pause and not rest:
                self.borrow(lenders)
            obstacles = [holding._want.mode for _, holding in self.surroundings.obstacles(self.want)]
        if self.grant:
            self.finish(self.grant)
        elif may_borrow and not must_pause:
            # A loan would keep the lender's grant while the call waits, perhaps behind a writer that needs it too.
            self.want, self.lenders = self.want.limited_to(rest), lenders
            self.watch_lenders()
            self.acquire()
        elif self.refusal and _clock() >= self.end:
            self.finish(self.refusal)
        elif must_pause:
            self.set_timer("end", _clock() + _FIRST_LENDING_PAUSE, self.start)
        elif not self.refusal and not self.want.supersedes and obstacles and {self.want.mode, *obstacles} == {"shared"}:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_own_try)
        else:
            self.acquire()

    def watch_lenders(self) -> None:
        """End the wait for the rest if a lender is lost."""
        self.check_lenders()
        self.set_timer("lenders", _clock() + _TICK, self.watch_lenders)

    def check_lenders(self) -> None:
        """Raise LockLost if a lender was lost in its block. A new grant would let its stale work pass the fence."""
        for name, lender in self.lenders.items():
            if lender.lost and lender._loss_in_block:  # without the latter, its block has merely ended
                raise _loss_of(name, lender)

    def pause(self, lenders: "dict[tuple[str, str], _Holding]") -> float:
        """Return for how many seconds the call lets its lenders end, if they may be rounds of a loop."""
        others = [(name, lender) for name, lender in lenders.items() if lender not in self.surroundings.own]
        generation = max((h._generation(name) for name, h in others if h._grant_of(name)._is_left), default=0)
        return 0 if generation < 2 else min(_FIRST_LENDING_PAUSE * 10 ** min(generation - 2, 10), _MAX_LENDING_PAUSE)

    def borrow(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        self.grant = _Loan(self.client, self.whole_want, lenders, self.user)
        self.grant.begin()

    def handle_own_try(self, outcome: object) -> None:
        if isinstance(outcome, LockHeld):
            self.refusal, self.refused_at = outcome, _clock()
            self.start()
        else:
            self.handle_outcome(outcome)

    def acquire(self) -> None:
        """A warning is no error, because a background task may rightly queue behind the block that started it."""
        with self.client._changed:
            for name, holding in self.surroundings.obstacles(self.want) if self.wait > 0 else ():
                if name not in holding._warned_names:
                    holding._warned_names += (name,)
                    self.loop.callbacks.append(lambda text=_SELF_WAIT % name: _warn_in_background(text))
        super().start()

    def borrow_beside(self, rest: _Grant) -> None:
        """Borrow the names that rest lacks. If a lender has gone meanwhile, release rest and start again."""
        def on_released() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the call has ended
                self.loop.submit(self.guarded(self.start_again))

        with self.client._changed:
            self.check_lenders()
            lenders = {name: h for name, h in self.surroundings.nearest().items() if name not in self.want.names}
            is_complete = len(lenders) + len(self.want.names) == len(self.whole_want.names)
            if is_complete and self.surroundings.lend_to_reader(lenders) and not self.is_interrupted:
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
        self.set_part("lenders", None)
        self.engine.waits -= self.is_counted
        self.want, self.lenders, self.refusal, self.is_counted = self.whole_want, {}, None, False
        self.start()

    def finish(self, outcome: object) -> None:
        if self.is_done:
            return
        if isinstance(outcome, _Grant) and self.lenders:
            self.borrow_beside(outcome)
            return
        if isinstance(outcome, LockHeld):
            self.check_lenders()  # a caller that retries after a refusal would get a new grant
        super().finish(outcome)
