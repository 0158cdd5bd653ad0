"""The locks of a call that has borrowed them from enclosing calls."""

from __future__ import annotations

from typing import TYPE_CHECKING, Callable, Sequence

from .clock import _clock
from .errors import LockLost
from .holding import _Holding
from .want import _Want

if TYPE_CHECKING:
    from .client import Client
    from .grant import _Grant


class _Loan(_Holding):
    """Stands for a grant in a call that borrows. It keeps the grants that it uses, and is lost with any of them.

    Every loan is in _Grant._loans of its grants until it ends, however many borrowers are between them.
    """

    def __init__(
        self, client: Client, want: _Want, lenders: "dict[tuple[str, str], _Holding]", user: "Callable[[], object]"
    ) -> None:
        """The caller has client._changed, and keeps it until it has called begin."""
        super().__init__(client, want, user)
        self.slots, self.resources = [], []
        self._lenders = lenders
        self._sources = {name: lender._grant_of(name) for name, lender in lenders.items()}
        self._own = None  # the _Grant of the names that were not borrowed
        self._due = []  # the grants whose release it has begun

    def begin(self) -> None:
        """Keep the grants. The reaper undoes what a signal has interrupted."""
        for grant in self._grants():
            grant._add_loan(self)

    def add_own(self, grant: "_Grant") -> None:
        """Take over the grant of the other names. The caller has client._changed."""
        self._own, grant._users = grant, []
        self._sources = {**self._sources, **dict.fromkeys(grant._want.names, grant)}
        grant._add_loan(self)
        if grant._end_reason:
            self._note_loss(grant._end_reason)

    @property
    def tokens(self) -> "list[int]":
        return [self._sources[name]._token_of(name) for name in self._want.names]

    @property
    def lost(self) -> bool:
        with self._client._changed:
            for grant in self._grants():
                grant._lose_if_expired(_clock())
            return self._end_reason is not None

    @property
    def _valid_until(self) -> float:
        return min(grant._valid_until for grant in self._grants())

    def report(self, exit_status: "int | None", reason: object) -> None:
        if self._own:
            self._own.report(exit_status, reason)

    def end_patience(self) -> None:
        for grant in self._grants():
            if grant is self._own or grant in self._due:  # the others may be a job's, which is still running
                grant.end_patience()

    def begin_release(self, on_done: "Callable[[Exception | None], object]") -> None:
        """End the loan, and release the grants of which it was the last user."""
        def collect(error: "Exception | None") -> None:
            with self._client._changed:
                outcomes.append(error)
                if len(outcomes) <= len(self._due):
                    return
            error = max(filter(None, outcomes), key=lambda error: isinstance(error, LockLost), default=None)
            self._was_lost = isinstance(error, LockLost)
            if self._was_lost:
                self._loss_in_block = self._loss_in_block or str(error)
            on_done(error)

        outcomes = []
        with self._client._changed:
            if self._is_released:
                on_done(None)
                return
            loss = LockLost("%s: %s" % (self._description, self._end_reason)) if self.lost else None
            # If a signal's exception interrupts the rest, the reaper completes it.
            self._is_released, self._end_reason, self._users = True, "it was released", []
            self._give_back()
            self._due = [g for g in self._grants() if g is self._own or g._is_left and not g._loans]
            for grant in self._due:
                grant.begin_release(collect)
        collect(loss)

    def _grants(self) -> "Sequence[_Grant]":
        return list(dict.fromkeys(self._sources.values()))

    def _grant_of(self, name: "tuple[str, str]") -> "_Grant":
        return self._sources[name]

    # The methods below are called with client._changed.

    def _generation(self, name: "tuple[str, str]") -> int:
        lender = self._lenders.get(name)
        return lender._generation(name) + (lender._ended_as < self._ended_as) if lender else 0

    def _give_back(self) -> None:
        """Stop keeping the grants."""
        self._stop_lending()
        if self._own:
            self._own._leave()
        for grant in self._grants():
            grant._loans.discard(self)
        self._client._changed.notify_all()

    def _is_orphan(self, now: float) -> bool:
        """Report whether no code will end the loan. Unlike a grant, it would not expire while its lender runs."""
        return self._is_released or now >= self._enter_by or self._ends_with_users and not self._is_in_use()
