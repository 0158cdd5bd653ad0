"""Remembers which of the configured nodes leads the group of each namespace."""

import os

from .addresses import _Node
from .clock import _clock
from .settings import _FAILED_HINT_PAUSE, _MAX_HINTS


class _Hints:
    """Follows the header Lockd-Leader, which saves a hop.

    A hint only changes the order of the configured nodes. So no request or credential goes to another address, and
    unlike the Go client, this one needs no probe. Keepalives have no namespace, and therefore follow no hint.
    """

    def __init__(self) -> None:
        self.is_enabled = os.environ.get("LOCKD_IGNORE_LEADER_HINTS", "").lower() in ("", "0", "false")
        self.leaders = {}  # by namespace: a _Node. Only the loop for requests uses it.
        self.ignored_until = {}  # by _Node. It is replaced and never modified, so readers need no mutex.

    def order(self, nodes: "list[_Node]", namespace: str, time_left: float, timeout: float) -> "list[_Node]":
        """Return the nodes with the leader first, unless a lease with time_left could expire while that is silent."""
        leader = self.leaders.get(namespace)
        if leader not in nodes or time_left <= timeout or self.is_ignored(leader):
            return nodes
        return [leader] + [node for node in nodes if node != leader]

    def learn(self, nodes: "list[_Node]", namespace: str, source: _Node, hint: str) -> None:
        """Record the hint in a response from source. The leader itself sends none."""
        if not self.is_enabled or not namespace or not hint and self.leaders.get(namespace) == source:
            return
        self.leaders.pop(namespace, None)
        for node in nodes if hint else ():
            if node.is_at(hint) and node.address.is_like(source.address) and not self.is_ignored(node):
                if len(self.leaders) >= _MAX_HINTS:
                    self.leaders.clear()
                self.leaders[namespace] = node
                return

    def is_ignored(self, node: _Node) -> bool:
        return _clock() < self.ignored_until.get(node, 0)

    def ignore(self, node: _Node) -> None:
        """Ignore hints to a node that has failed. Others keep naming a leader that only this client cannot reach."""
        now = _clock()
        current = {other: end for other, end in self.ignored_until.items() if end > now}
        self.ignored_until = {**current, node: now + _FAILED_HINT_PAUSE}
