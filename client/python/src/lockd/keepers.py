"""The periodic work on the locks that are held."""

from __future__ import annotations

import contextlib
import functools
import math
from typing import TYPE_CHECKING, Callable

from .call import _Call
from .clock import _clock
from .errors import LockLost
from .grant import _Grant
from .loop import _Loop
from .messages import _Message, _format_duration
from .settings import _MAX_SHORTEN_DELAY, _RECOVERY_PAUSE, _RESERVE_BYTES, _TICK

if TYPE_CHECKING:
    from .engine import _Engine


class _Keeper:
    """Looks at the locks of a client on one of the loops, at least once a second while there are any.

    That keeps the loop's thread running, so that keeping or releasing a lock never depends on a new thread.
    """

    def __init__(self, engine: _Engine, loop: _Loop) -> None:
        self.engine = engine
        self.client = engine.client
        self.loop = loop
        self.step_at = math.inf  # guarded by client._changed
        self.timer = None

    def step(self, now: float) -> float:
        """Do what is due, and return when more will be. The caller has client._changed."""
        raise NotImplementedError

    def step_by(self, at: float) -> None:
        """Plan a step for a time at the latest, or raise RuntimeError. Any thread that has _changed may call this."""
        at = min(at, _clock() + _TICK)
        if at < self.step_at:
            self.loop.submit(self.set_timer)
            self.loop.keepers.add(self)
            self.step_at = at

    def recover(self) -> None:
        """Step soon, because an error on the loop may have cost this keeper its timer, or the rest of a step."""
        with self.client._changed:
            self.step_at = min(self.step_at, _clock() + _RECOVERY_PAUSE)
            self.set_timer()

    def set_timer(self) -> None:
        with self.client._changed:
            if self.timer:
                self.timer.cancel()
            self.timer = self.loop.call_at(self.step_at, self.run) if self.step_at < math.inf else None
            if not self.timer:
                self.loop.keepers.discard(self)

    def run(self) -> None:
        with self.client._changed:
            now = _clock()
            is_needed = self.engine in self.client._engines.values() and (self.client._held or self.client._untold)
            self.step_at = now + _TICK if is_needed else math.inf
            try:
                if is_needed:
                    self.step_at = min(self.step(now), self.step_at)
            finally:
                self.set_timer()


class _Alarm(_Keeper):
    """Ends the locks that have expired, and reports each loss until its work has been told.

    Its thread runs from before the work begins. It also sets memory aside, which it frees when there is a loss.
    """

    def __init__(self, engine: _Engine, loop: _Loop, is_brief: bool) -> None:
        super().__init__(engine, loop)
        self.is_brief = is_brief  # the kind of on_lost that it calls: see _Holding.notify_of_loss

    def reserve_memory(self) -> None:
        with contextlib.suppress(MemoryError):  # the next step tries again
            self.loop.reserve = self.loop.reserve or bytes(_RESERVE_BYTES)  # its pages are never touched

    def step(self, now: float) -> float:
        for grant in list(self.client._held):
            grant._lose_if_expired(now)
        self.client._untold = {holding: None for holding in self.client._untold if not holding._is_told}
        untold = [holding for holding in self.client._untold if holding._is_on_lost_brief == self.is_brief]
        if untold:
            self.loop.reserve = None
            self.loop.callbacks.extend(holding._tell for holding in untold)
        else:
            self.reserve_memory()
        return min((grant._valid_until for grant in self.client._held), default=math.inf)


class _Reaper(_Keeper):
    """Releases the locks whose with statements have ended without doing so. See _WatchedExit."""

    def step(self, now: float) -> float:
        for grant in list(self.client._held):
            for loan in [loan for loan in grant._loans if loan._is_orphan(now)]:
                loan._note_loss("its block was left")
                loan._give_back()
            if grant._is_left:
                if not grant._loans:
                    grant.abandon(has_worked=True)
            elif grant._ends_with_users and not grant._is_in_use():
                grant.abandon(has_worked=bool(grant._block_thread))
        return math.inf


class _Shortener(_Keeper):
    """Gives a lease the TTL of its lock in place of the hold, which also renews it. Earlier promises stand.

    A job that outlasts its hold would be left with its TTL in an outage, and a long TTL would hide a dead host. So when
    half of a promise is left, the job raises its TTL and immediately lowers it again.
    """

    def step(self, now: float) -> float:
        grants = [
            grant for grant in self.client._held
            if (grant._has_long_ttl or grant._needs_promise(now)) and grant._is_needed(now)
        ]
        for grant in grants:
            if now >= grant._shorten_at:
                grant._shorten_at = math.inf
                change = self.shorten if grant._has_long_ttl else self.extend_promise
                self.loop.callbacks.append(functools.partial(change, grant))
        return min((grant._shorten_at for grant in grants), default=math.inf)

    def extend_promise(self, grant: "_Grant") -> None:
        def on_done(_is_confirmed: bool) -> None:
            with self.client._changed:
                grant._has_long_ttl = True  # a request that has failed may still have raised the TTL
            self.shorten(grant)

        self.change_ttl(grant, grant._promise, on_done)

    def shorten(self, grant: "_Grant", on_end: "Callable[[], object]" = lambda: None) -> None:
        """Send the keepalive with the TTL. on_end is called when that has succeeded, or is left to a later step."""
        def on_done(is_confirmed: bool) -> None:
            with self.client._changed:
                grant._shorten_at = _clock() + min(grant._want.ttl / 3, _MAX_SHORTEN_DELAY)
                if is_confirmed:
                    grant._has_long_ttl = False
            on_end()

        self.change_ttl(grant, grant._want.ttl, on_done)

    def change_ttl(self, grant: "_Grant", ttl: float, on_done: "Callable[[bool], object]") -> None:
        """Renew a lease with a TTL, and apply the response. on_done gets False if that needs a retry."""
        def on_answer(answer: "dict | Exception") -> None:
            is_confirmed = False
            if isinstance(answer, (dict, LockLost)):
                result = answer if isinstance(answer, dict) else _result_of_loss(answer)
                with self.client._changed:
                    is_confirmed = grant._apply_renewal(_clock(), call.sent_at, result) is None
            on_done(is_confirmed)

        path, body = "/v1/multilock/keepalive", {"lease": grant._lease, "ttl": _format_duration(ttl)}
        message = _Message(path, body, namespace=grant._want.namespace, is_from_holder=True)
        call = _Call(self.engine, message, grant._want.ttl / 3, on_answer)
        call.guarded(call.start)()


def _result_of_loss(error: LockLost) -> dict:
    """Return a loss as the result of a keepalive reports it."""
    return {"lost": [{"reason": error.detail}]} if error.code == "not_holder" else {"code": error.code}
