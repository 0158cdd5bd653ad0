"""Reads the state of a lock, for Client.state and Client.watch."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Callable

from .call import _Call
from .clock import _clock
from .errors import LockdError
from .job import _CallerJob
from .messages import _Message, _format_duration, _parse_name, _route, _with_query
from .request import _Request
from .retry import _is_served, _pause_after
from .settings import _CALL_TIMEOUT, _MAX_LISTED_HOLDERS, _NO_ANSWER_TIMEOUT, _WATCH_WAIT

if TYPE_CHECKING:
    from .client import Client


class _Read(_CallerJob):
    """Reads a lock. With an index it waits for a change, and with -1 or an index it keeps trying during an outage.

    It follows the pages of holders. The state has the index of the first page, so a watch sees any change since then.
    """

    def __init__(self, client: Client, name: str, index: "int | None", on_done: "Callable[[Any], object]") -> None:
        self.namespace, self.lock = _parse_name(name)
        super().__init__(client, on_done)
        self.index = index
        self.wait = 0 if index in (None, -1) else _WATCH_WAIT
        self.query = ["index=%d" % index, "wait=" + _format_duration(self.wait)] if self.wait else []
        self.path = _route(self.namespace, self.lock, "")
        self.state = None  # the first page, with the holders of those that have followed
        self.failures = {}  # by _Node: its last error
        self.attempts = 0
        self.served_at = _clock()

    def start(self) -> None:
        message = _Message(_with_query(self.path, self.query), namespace=self.namespace)
        if self.index is None:
            self.start_part("call", _Call(self.engine, message, _NO_ANSWER_TIMEOUT, self.guarded(self.handle_state)))
            return
        on_end = self.guarded(self.handle_answer)
        request = _Request(self.client, self.loop, message, self.client._nodes[0], self.wait + _CALL_TIMEOUT, on_end)
        self.set_part("request", request)
        request.send()

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        if _is_served(answer):
            self.handle_state(answer)
            return
        if _clock() - request.sent_at > _CALL_TIMEOUT and not request.has_timed_out:
            self.served_at, self.attempts = _clock(), 0  # it is no outage if a proxy ends each request after a while
        self.failures[request.node] = answer
        self.attempts += 1
        self.engine.warn_of_outage(self.served_at, "watch %s/%s" % (self.namespace, self.lock), self.failures)
        self.set_timer("retry", _clock() + _pause_after(self.attempts), self.start)

    def handle_state(self, state: "dict | Exception") -> None:
        if isinstance(state, dict):
            if (state.get("namespace"), state.get("lock")) == (self.namespace, self.lock):
                self.handle_page(state)
                return
            state = LockdError("the response names another lock; check the proxy", status=400)
        state.args = ("state of %s/%s: %s" % (self.namespace, self.lock, state),)
        self.finish(state)

    def handle_page(self, page: dict) -> None:
        state = self.state = self.state or page
        after = page.get("holders_next")
        if page is not state:
            if any(holder["token"] <= state["holders_next"] for holder in page["holders"]):
                self.handle_state(LockdError("a page repeats holders; check the proxy", status=400))
                return
            state["holders"] += page["holders"]
        elif not after:
            self.finish(state)
            return
        holders = state["holders"]
        if not after and len(holders) <= _MAX_LISTED_HOLDERS:
            del state["holders_next"]
            state["holders_count"] = len(holders)
            self.finish(state)
        elif len(holders) >= _MAX_LISTED_HOLDERS:
            state["holders_count"] = max(state["holders_count"], page["holders_count"], _MAX_LISTED_HOLDERS + 1)
            del holders[_MAX_LISTED_HOLDERS:]
            state["holders_next"] = holders[-1]["token"]
            self.finish(state)
        else:
            state["holders_next"], self.query, self.wait = after, ["holders_after=%d" % after], 0
            self.served_at, self.attempts = _clock(), 0
            self.start()


def _warn_if_cut(state: "dict[str, Any]") -> bool:
    """Log a warning if a state lacks some holders, and report whether it does."""
    is_cut = bool(state.get("holders_next"))
    if is_cut:
        logging.getLogger("lockd").warning(
            "state of %s/%s: only %d of its %d holders are listed",
            state["namespace"], state["lock"], len(state["holders"]), state["holders_count"],
        )
    return is_cut
