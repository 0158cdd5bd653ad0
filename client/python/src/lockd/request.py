"""Sends a request to a node, and a copy to another if that is slow."""

from __future__ import annotations

import errno
import json
import math
import re
import selectors
import socket
from typing import TYPE_CHECKING, Any, Callable, Generator

from .addresses import _Node
from .clock import _clock
from .connections import _Response
from .errors import LockdError
from .loop import _Loop
from .messages import _Message
from .responses import _error_of, _parse_answer
from .retry import _is_served
from .settings import (
    _CALL_TIMEOUT, _CONNECT_TIMEOUT, _DNS_PATIENCE, _MAX_SELECTED, _MAX_SELECTED_FOR_CALLS, _MAX_SELECTED_FOR_WAITS,
)

if TYPE_CHECKING:
    from .client import Client


class _HedgedRequest:
    """A request that is safe to retry, at one node, and if that is slow also at another one.

    on_end gets the first answer that is_final accepts, or else the last one.
    """

    def __init__(
        self, client: Client, loop: _Loop, message: _Message, hedge: float, timeout: float,
        on_end: "Callable[[_Request, Any], object]",
        is_final: "Callable[[_Request, Any], bool]" = lambda request, answer: _is_served(answer),
    ) -> None:
        self.client = client
        self.loop = loop
        self.message = message
        self.hedge = hedge
        self.timeout = timeout
        self.on_end = on_end
        self.is_final = is_final
        self.requests = []
        self.timer = None
        self.best = None  # the last request with a response, and its answer

    def send(self, node: _Node) -> None:
        if not self.requests:
            # A node takes half the timeout of a keepalive to report a group without a leader.
            delay = min(self.hedge, self.timeout * 2 / 3, self.message.hedge_delay)
            self.timer = self.loop.call_at(_clock() + delay, self.send_second, is_patient=True)
        self.requests.append(_Request(self.client, self.loop, self.message, node, self.timeout, self.handle_answer))
        self.requests[-1].send()

    def send_second(self) -> None:
        first = self.requests[0]
        if not first.has_reused_connection:  # a full proxy serves only old connections
            is_from_holder = self.message.is_from_holder
            self.message = self.message._replace(accepts_doubtful=is_from_holder)
        elif self.message.is_from_holder:  # all of them may have died together
            self.message = self.message._replace(silent_since=first.sent_at)
        self.send(min(self.client._nodes, key=lambda node: node == first.node))

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        is_final = self.is_final(request, answer)
        if is_final or not self.best or isinstance(answer, dict):
            self.best = (request, answer)
        if is_final or all(other.has_ended for other in self.requests):
            if not self.requests[0].has_ended:
                self.requests[0].note_silence()
            self.cancel()
            self.on_end(*self.best)

    def cancel(self) -> None:
        self.timer.cancel()
        for request in self.requests:
            request.cancel()


class _Request:
    """One request to one node. on_end gets it with the JSON object of the answer or a LockdError, in a later turn."""

    def __init__(
        self, client: Client, loop: _Loop, message: _Message, node: _Node, timeout: float,
        on_end: "Callable[[_Request, Any], object]",
    ) -> None:
        self.client = client
        self.loop = loop
        self.connections = loop.connections
        self.message = message
        self.body = b"" if message.body is None else json.dumps(message.body).encode()
        self.node = node
        self.url = node.address
        self.timeout = timeout
        self.on_end = on_end
        self.sent_at = _clock()
        self.token = ""
        self.requested_cluster = ""  # that the request has named
        self.unreachable_nodes = []  # of the same DNS name
        self.has_connected = False
        self.has_reused_connection = False
        self.has_timed_out = False
        self.lacks_file = False  # the process has too many open
        self.has_ended = False
        self.connection = None
        self.steps = self.exchange()
        self.timer = None
        self.step_timer = None
        self.watched = None  # the socket in the loop's selector

    def send(self) -> None:
        self.timer = self.loop.call_at(self.sent_at + self.timeout, self.time_out, is_patient=True)
        self.loop.callbacks.append(self.resume)

    def exchange(self) -> "Generator[tuple[int, float], None, tuple[_Response, bytes]]":
        """Yield each event of the socket to wait for, or 0 for none, with the time after which it is too late."""
        head = self.build_head()
        context = self.client._tls.context() if self.url.scheme == "https" else None
        nodes = (yield from self.locate()) if self.url.is_name else [self.node]
        self.check_selector()
        failures = []
        for node in nodes:  # a server may listen on IPv4 or IPv6 alone
            if failures and not self.lacks_file:
                self.client._avoid(self.node)
            self.node = node
            self.connection = self.connections.take(self.client, node, context, self.message)
            if self.connection:
                self.has_reused_connection = True
                break
            try:
                self.connection = self.connections.open(self.client, node, context, self.message)
                yield from self.connection.connect(_clock() + _CONNECT_TIMEOUT)
            except OSError as e:
                self.close_connection()
                self.lacks_file = e.errno in (errno.EMFILE, errno.ENFILE)
                if self.lacks_file and self.message.is_from_holder:
                    self.connections.close_overdue()
                failures.append("%s: %s" % (node.sockaddr[0], e) if node.sockaddr else str(e))
                self.unreachable_nodes.append(node)
                continue
            if context:
                yield from self.connection.shake_hands(_clock() + self.client._pace.paced(_CALL_TIMEOUT))
            break
        else:
            raise OSError(", ".join(failures))
        self.has_connected = True
        yield from self.connection.write(head + self.body)
        self.connection.received, self.connection.idle_since = b"", _clock()
        return (yield from self.connection.read_response())

    def check_selector(self) -> None:
        """Raise OSError if the loop cannot watch one more socket. The caller retries, as after any lack of files.

        All other requests of the loop that have a connection are in its selector now, so the count is exact.
        """
        if not isinstance(self.loop.selector, selectors.SelectSelector):
            return
        if self.message.is_from_holder:
            limit = _MAX_SELECTED
        elif self.timeout > _CALL_TIMEOUT and not self.message.is_paced:  # it waits at the node
            limit = _MAX_SELECTED_FOR_WAITS
        else:
            limit = _MAX_SELECTED_FOR_CALLS
        if len(self.loop.selector.get_map()) >= limit:
            self.lacks_file = True
            raise OSError("too many calls of this process are waiting: select() takes only %d sockets" % _MAX_SELECTED)

    def build_head(self) -> bytes:
        host = self.url.netloc if self.url.netloc.isascii() else self.url.netloc.encode("idna").decode()
        try:
            self.token = self.client._read_token()
        except LockdError:
            # Held locks must not depend on whoever writes the token file. Other requests report a malformed one.
            if not (self.message.is_from_holder and self.client._token):
                raise
            self.token = self.client._token
        if self.token and not self.url.may_get_token:
            raise LockdError("%s gets no access token without https" % (self.url,), status=401)
        self.requested_cluster = self.client._cluster.expected or self.client._address_file.required_cluster(self.node)
        headers = {
            "Host": host,
            "Accept-Encoding": "identity",
            "Authorization": "Bearer " + self.token if self.token else self.url.authorization,
            "Content-Type": "application/json" if self.body else "",
            "Content-Length": len(self.body),
            "Idempotency-Key": self.message.key,
            "Lockd-Background": "true" if self.message.is_in_background else "",
            "Lockd-Cluster": self.requested_cluster,
            "Lockd-Holding": self.message.held_leases,
            "Lockd-Job": self.message.job,
        }
        lines = ["%s %s HTTP/1.1" % ("POST" if self.body else "GET", self.url.path + self.message.path)]
        lines += ["%s: %s" % header for header in headers.items() if header[1]]
        return ("\r\n".join(lines) + "\r\n\r\n").encode("ascii")

    def locate(self) -> "Generator[tuple[int, float], None, list[_Node]]":
        """Return the nodes of the DNS name, in the order in which to connect. Raise OSError if it has none."""
        lookup, is_known = self.client._look_up(self.url)
        # Only the requests right after the start of a lookup wait for a slow resolver.
        end = lookup.started_at + _DNS_PATIENCE if is_known else self.sent_at + self.timeout * 0.9
        while not lookup.done.is_set() and _clock() < end:
            yield 0, _clock() + max((_clock() - lookup.started_at) / 8, 0.001)
        nodes = [node for node in self.client._nodes if node.address == self.url and node.sockaddr]
        if not nodes:
            raise OSError("resolve %s: %s" % (self.url.host, lookup.error))
        return sorted(nodes, key=lambda node: node != self.node)

    def resume(self, error: "Exception | None" = None) -> None:
        self.stop_waiting()  # also if a lack of memory has interrupted cancel, or the socket would fire for ever
        if self.has_ended:
            return
        response = None
        try:
            event, end = self.steps.throw(error) if error else next(self.steps)
            if event:
                self.loop.selector.register(self.connection.sock, event, self.resume)
                self.watched = self.connection.sock
        except StopIteration as result:
            response = result.value
        except Exception as e:
            self.close_connection()
            self.handle_failure(e)
        else:
            if end < math.inf:
                error = socket.timeout("timed out") if event else None
                self.step_timer = self.loop.call_at(end, lambda: self.resume(error), is_patient=bool(event))
        # Inside the except clause, each error would get the response as its context, and print its secrets.
        if response is not None:
            self.handle_response(*response)

    def stop_waiting(self) -> None:
        if self.watched:
            self.loop.selector.unregister(self.watched)
        if self.step_timer:
            self.step_timer.cancel()
        self.watched = self.step_timer = None

    def time_out(self) -> None:
        self.has_timed_out = True
        self.note_silence()
        self.note_pace(0)
        self.handle_failure(socket.timeout("timed out"))

    def note_pace(self, status: int) -> None:
        if self.message.is_paced:
            self.client._pace.note(self.sent_at, _clock(), status, self.has_timed_out)

    @property
    def is_excused(self) -> bool:
        """Whether its silence is no sign of dead connections. In a slow cluster, any request may be overtaken."""
        return not self.has_timed_out and self.client._pace.is_slow

    def note_silence(self) -> None:
        """Move on from a node that has not responded. Idle connections may be as dead as that of the request."""
        self.client._avoid(self.node)
        if not self.message.is_from_holder and not self.is_excused:  # see _Connections
            self.connections.close_idle(self.client, False)

    def handle_failure(self, cause: Exception) -> None:
        if isinstance(cause, LockdError):  # about the access token
            self.end(cause)
            return
        is_untrusted = re.search("self.signed|local issuer", getattr(cause, "verify_message", ""))
        if is_untrusted:
            self.client._tls.forget_default()
        advice = ("; name the file of the right CA in LOCKD_CACERT, or replace ca.pem in LOCKD_CLIENT_DIR"
                  if is_untrusted else "")
        self.end(LockdError("ask %s: %s%s" % (self.node if self.has_connected else self.url, cause, advice)))

    def handle_response(self, response: "_Response", text: bytes) -> None:
        self.note_pace(response.status)
        try:
            answer = self.interpret(response.status, response.headers.get("lockd-cluster", ""), text)
        except Exception as e:  # JSON of an unexpected form
            answer = LockdError("ask %s: the response is not from lockd: %r" % (self.node, e))
        if _is_served(answer):
            self.client._address_file.note_response()
            hint = response.headers.get("lockd-leader", "")
            self.client._hints.learn(self.client._nodes, self.message.namespace, self.node, hint)
        # Behind a balancer, another connection may reach the right cluster.
        if not response.will_close and not getattr(answer, "_foreign_nodes", None):
            is_from_gateway = response.status >= 400 and not getattr(answer, "code", "")
            self.connection.has_failed = self.connection.has_failed or is_from_gateway
            self.connection.gateway_errors = self.connection.gateway_errors + 1 if is_from_gateway else 0
            self.connection.idle_since = _clock()
            self.connections.put(self.connection)
            self.connection = None
        self.end(answer)

    def handle_late_response(self, response: "_Response", text: bytes) -> None:
        """Pass a success on to this request's loop. Any loop may call this, while it has the connections' mutex."""
        def deliver() -> None:
            answer = self.interpret(response.status, response.headers.get("lockd-cluster", ""), text)
            if isinstance(answer, dict):
                self.message.on_late_success(self.sent_at, answer)

        if self.message.on_late_success and response.status == 200:
            self.loop.callbacks.append(deliver)

    def check_cluster(self, status: int, cluster: str) -> "LockdError | None":
        """Return a retryable error if a response must not be used."""
        client, file = self.client, self.client._address_file
        if not file.path:
            return client._cluster.check(self.node, status, cluster)
        with client._changed:
            # The request may have been sent before the client knew its cluster, or before it forgot it.
            others = {self.requested_cluster, file.required_cluster(self.node)} - {"", cluster}
            if cluster and not others:
                client._use_addresses(file.note_cluster(self.node, cluster, client._nodes))
        if not others or client._cluster.expected:
            return client._cluster.check(self.node, status, cluster)
        text = "%s is new in LOCKD_CLIENT_DIR, and does not respond for the client's cluster %s"
        code = "wrong_cluster" if status == 421 else "outcome_unknown"
        error = LockdError(text % (self.url, min(others)), {"code": code}, status)
        error._is_retryable = True
        return error

    def interpret(self, status: int, cluster: str, text: bytes) -> "dict | LockdError":
        error = self.check_cluster(status, cluster)
        if error:
            # A server that listens on IPv4 or IPv6 alone will never respond at the other address of its name.
            error._foreign_nodes = [self.node] + [n for n in self.unreachable_nodes if n.family != self.node.family]
            return error
        answer = _parse_answer(text)
        if status == 200 and answer or status == 204 and self.message.path.endswith(("?cancel=true", "&cancel=true")):
            return answer
        if not answer and re.search(b"HTTP request.*HTTPS", text):
            answer = {"detail": "%s expects TLS: use an https:// address" % (self.url,)}
        error = _error_of(status, answer)
        if status == 401 and self.client._is_stale(self.token):
            error._is_retryable = True
        return error

    def end(self, answer: "dict | LockdError") -> None:
        self.cancel()
        # Without a file, only a holder gains from another node, where its reserved connection may be.
        if not _is_served(answer) and (not self.lacks_file or self.message.is_from_holder):
            self.client._avoid(self.node)
            self.client._reread_addresses()
        self.on_end(self, answer)

    def cancel(self) -> None:
        self.has_ended = True
        self.timer.cancel()
        self.stop_waiting()
        if self.message.is_from_holder and self.connection and self.connection.is_overdue:
            self.connection.is_excused = self.is_excused
            self.connection.on_late_response = self.handle_late_response
            self.connections.put(self.connection)
            self.connection = None
        self.close_connection()
        self.steps.close()

    def close_connection(self) -> None:
        if self.connection:
            self.connection.shut_down()
            self.connection = None
