"""Decides until when a lock is held."""

from __future__ import annotations

import math
import os
import sys
from typing import TYPE_CHECKING, Callable, Sequence

from .clock import _clock
from .errors import ClientClosed, LockdError, LockLost
from .holding import _Holding
from .release import _report_after_loss, _report_members
from .responses import _tokens_of, _ttl_of, _valid_until
from .settings import _MAX_JOB_OUTAGE, _MAX_SHORTEN_DELAY, _RELEASE_TIMEOUT, _TICK
from .unlock import _ReleaseAfterMargin, _Unlock

if TYPE_CHECKING:
    from .loan import _Loan


class _Grant(_Holding):
    """One grant of a Lock, with its lease. It is released when its holder and all its borrowers have ended."""

    def __init__(self, client, want, sent_at, grant, user):
        want = want.narrowed(grant)
        super().__init__(client, want, user)
        self.tokens = _tokens_of(grant)
        self.slots = [slot for g in grant.get("grants", [grant]) for slot in g.get("slots", [])]
        self.resources = [name for g in grant.get("grants", [grant]) for name in g.get("resources", [])]
        if want.is_any:
            self.resources = [want.names[0][1]]
        self._lease = grant["lease"]  # the secret of the holder
        self._loans = ()  # that use it: a set once there has been one
        self._is_left = False  # its holder has ended, and the release is left to the last of those
        self._report = {}  # of the program
        # For a job, this replaces it. Only a function that has returned can have succeeded.
        self._job_report = _report_members(1, "released before the job had ended") if want.is_job else None
        self._patience = want.max_outage or 0  # for how long the release waits for the cluster, if longer than usual
        self._is_release_sent = False  # by begin_release; only the loop uses it
        self._unlock = None  # the _Unlock that is running
        self._ttl_class = math.frexp(want.ttl)[1]
        self._is_failing = False  # the last response to a keepalive had an error for this lease
        self._renewal_error = None  # of the last keepalive
        self._loss = None  # the reason, from the moment at which it is known
        self._visited_at = _clock()  # when the renewer has last looked at it
        self._standstill = 0.0  # the longest one that has made a job look dead
        self._valid_until = 0  # when others may get the lock, less a leader's stop_margin
        self._margin_ends_at: "float | None" = None  # if a leader has lost it by that early deadline
        self._hold_until = _clock() + want.hold  # until when they cannot, even after the release
        self._has_long_ttl = want.hold > want.ttl  # the lease may have the hold or the promise as its TTL
        # What a job asks for with each extension, or 0 if keepalives give it about as much. See _Shortener.
        promise = min(want.hold, 2 * _MAX_JOB_OUTAGE)
        self._promise = promise if want.is_job and promise >= 2 * want.ttl else 0
        self._shorten_at = _clock() + min(want.ttl / 3, _MAX_SHORTEN_DELAY)
        self._extend(_clock(), sent_at, grant)
        if self._valid_until - _clock() < want.ttl * 2 / 3:
            self._renew_at = _clock()  # the first keepalive is overdue

    @property
    def lost(self):
        """Whether others may have the lock."""
        with self._client._changed:
            self._lose_if_expired(_clock())
            return self._end_reason is not None or self._is_left

    def report(self, exit_status: "int | None", reason: object) -> None:
        """See Lock.report."""
        if not self._is_left:
            self._report = _report_members(exit_status, reason)

    def end_patience(self) -> None:
        """Limit the release to its usual time, even if it has begun."""
        self._patience = 0
        unlock = self._unlock
        if unlock:
            unlock.hurry()

    def begin_release(self, on_done: "Callable[[Exception | None], object]") -> None:
        """Release the lock without blocking. on_done gets what release would raise, or None."""
        def report(error: "Exception | None") -> None:
            reason = lost_reason or (str(error) if isinstance(error, LockLost) else None)
            with self._client._changed:
                self._client._releasing.discard(self)
            if reason:
                self._was_lost = True
                if not self._is_left:
                    self._loss_in_block = reason
                on_done(LockLost("%s: %s" % (self._description, reason)))
            elif error:
                unconfirmed = LockdError("release %s: no node has confirmed it: %s" % (self._description, error))
                unconfirmed.__cause__ = error
                on_done(unconfirmed)
            else:
                on_done(None)

        def let_go() -> None:
            self._client._releasing.add(self)
            self._client._held.discard(self)
            self._stop_lending()
            if self._is_awaited or self._client._is_closed:  # each notification wakes every thread in wait_lost
                self._client._changed.notify_all()

        def send() -> None:
            self._send_release(_RELEASE_TIMEOUT, report, is_lost=bool(lost_reason), may_start=self._claim_release)

        is_first, loss = False, None
        try:
            with self._client._changed:
                if self._loans:
                    if not self._is_left and self.lost:
                        self._was_lost, loss = True, LockLost("%s: %s" % (self._description, self._end_reason))
                    self._leave()
                elif not self._is_released:
                    self._lose_if_expired(_clock())
                    lost_reason = self._end_reason
                    is_first, self._is_released, self._end_reason = True, True, "it was released"
                    let_go()
            if is_first:
                send()
            else:
                on_done(loss)
        except BaseException:  # from a signal handler; no later call would send the release
            if is_first:
                with self._client._changed:
                    let_go()
                send()
            raise

    def _claim_release(self) -> bool:
        """Return True only once. After an interruption, the release may be submitted twice."""
        was_sent, self._is_release_sent = self._is_release_sent, True
        return not was_sent

    def _send_release(
        self, timeout: float, on_done: "Callable[[Exception | None], object]", is_lost: bool = False,
        may_start: "Callable[[], bool]" = lambda: True,
    ) -> None:
        is_lease_gone = not self._valid_until
        # After a fork, the parent may still be stopping its work. While Python shuts down, no thread sends requests.
        if is_lease_gone or self._pid != os.getpid() or sys.is_finalizing():
            on_done(None)
            return
        if self._margin_ends_at is not None:
            on_done(self._release_after_margin(timeout, may_start))
            return
        time_left = self._valid_until + self._want.stop_margin - _clock()
        if self._patience >= timeout:  # an outage may have kept the lease from expiring
            time_left = timeout
        if time_left <= 0:
            on_done(None)
            return
        report = self._job_report or self._report
        if is_lost:
            report = _report_after_loss(report)
        unlock = _Unlock(self._client._current_engine(), self, report, min(time_left, timeout), on_done)
        try:
            unlock.loop.submit(unlock.guarded(lambda: may_start() and unlock.start()))
        except RuntimeError as e:  # the lock was lost a while ago, and the system allows no more threads
            on_done(e)

    def _release_after_margin(self, timeout: float, may_start: "Callable[[], bool]") -> "Exception | None":
        """Plan the release in the background. Return the error that prevents it, if any."""
        try:
            _ReleaseAfterMargin(self, timeout, may_start).submit()
        except (ClientClosed, RuntimeError) as e:
            return e
        return None

    def _grants(self) -> "Sequence[_Grant]":
        return (self,)

    def _grant_of(self, name: "tuple[str, str]") -> "_Grant":
        return self

    def _token_of(self, name: "tuple[str, str]") -> int:
        return self.tokens[self._want.names.index(name)]

    # The methods below are called with client._changed.

    def _add_loan(self, loan: "_Loan") -> None:
        self._loans = self._loans or set()
        self._loans.add(loan)

    def _leave(self) -> None:
        self._is_left, self._users = True, []
        self._stop_lending()
        self._client._changed.notify_all()

    def _is_needed(self, now: float) -> bool:
        return any(now < holding._enter_by and holding._is_in_use() for holding in (self, *self._loans))

    def _end(self, reason: str) -> None:
        """End it for its holder and its borrowers, without calling on_lost."""
        for holding in (self, *self._loans):
            holding._end_reason = reason

    def _needs_keepalive(self, now: float) -> bool:
        # A keepalive would extend a hold. So a lease with a long TTL gets one only if it could not get a shorter TTL
        # for so long that it would soon expire.
        is_short = not self._has_long_ttl or self._valid_until - now <= self._want.ttl * 2 / 3
        return is_short and not self._end_reason and self._is_needed(now)

    def _needs_promise(self, now: float) -> bool:
        return self._promise > 0 and self._valid_until - now <= self._promise / 2

    def _extend(self, now, sent_at, answer):
        """Apply an answer that promises the lock for some time."""
        ttl, self._renewed_at = self._want.ttl, sent_at
        margin = self._want.stop_margin
        self._valid_until = max(self._valid_until, _valid_until(sent_at, answer) - margin)
        self._renew_at = max(min(self._valid_until + margin, now + ttl) - ttl * 2 / 3, now + ttl / 10)

    def _apply_renewal(self, now, sent_at, result):
        """Apply the answer to a keepalive. Return an error if it should be repeated soon."""
        self._lose_if_expired(now)  # an answer that came too late does not bring the lock back
        code, lost = result.get("code"), result.get("lost")
        if code == "lease_not_found":
            self._lose("it expired while this machine was paused, was taken away, or released by another process")
            self._valid_until = 0
        elif code:
            return LockdError("the answer to the keepalive is " + code)
        elif lost:
            self._lose("it was taken away: " + lost[0]["reason"])
        elif self in self._client._held:
            self._lease = result.get("lease", self._lease)
            self._extend(now, sent_at, result)
            # A request that raises the TTL can arrive after the one that lowers it. TTLs are rounded to milliseconds.
            if self._promise and _ttl_of(result) > self._want.ttl + 0.001:
                self._has_long_ttl = True

    def _note_standstill(self, now: float) -> None:
        """Remember if the renewer could not run, and the holder has therefore been silent for longer than its TTL."""
        standstill, is_silent = now - self._visited_at, now - self._renewed_at > self._want.ttl
        if is_silent and standstill > max(self._want.ttl / 2, _TICK) and not self._has_long_ttl:
            self._standstill = max(self._standstill, standstill)

    def _lose_if_expired(self, now):
        if self._want.is_job and self in self._client._held:
            self._note_standstill(now)
        if self._loss:
            self._lose(self._loss)
        elif now >= self._valid_until:
            is_in_use = any(holding._is_in_use() for holding in (self, *self._loans))
            why = self._renewal_error or ("the process stood still" if is_in_use else "its block was left")
            if self._want.stop_margin and self in self._client._held:
                self._margin_ends_at = now + self._want.stop_margin
            self._lose("it was not renewed in time: %s" % why)

    def _lose(self, reason):
        if self in self._client._held:
            self._loss = self._loss or reason
            for holding in (self, *self._loans):
                holding._note_loss(self._loss)
            self._client._changed.notify_all()
            self._client._held.discard(self)  # last, so that the keepers complete what an error has interrupted
