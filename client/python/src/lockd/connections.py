"""Non-blocking HTTP connections, and their pool."""

from __future__ import annotations

import contextlib
import errno
import http.client
import io
import math
import operator
import os
import re
import selectors
import socket
import threading
import types
from typing import TYPE_CHECKING, Any, Callable, Generator, Iterator, NamedTuple

from .addresses import _Node
from .clock import _clock
from .messages import _Message
from .settings import _IDLE_TIMEOUT, _MAX_GATEWAY_ERRORS, _MAX_IDLE, _MAX_RESPONSE_BYTES

if TYPE_CHECKING:
    from .client import Client

# The status line and headers of a grant or a refusal, in printable ASCII and without folded lines.
_PLAIN_HEAD = re.compile(rb"HTTP/1\.1 (200|409) [ -~]{0,64}((?:\r\n[\w-]{1,64}:[ -~]{0,1024}){1,64})\r\n\r\n")


class _Connection:
    """A socket that never blocks. Its generators yield as _Request.exchange does."""

    def __init__(self, connections: "_Connections", client: Client, node: _Node, context: Any) -> None:
        self.connections = connections
        self.client = client
        self.node = node
        self.context = context  # for TLS, or None
        self.idle_since = 0.0  # when it has last sent a request, or got a response
        self.has_responded = False  # otherwise its silence says nothing about the other connections
        self.is_excused = False  # its overdue response says nothing about the others, because the cluster is slow
        self.has_failed = False  # its last response was a 5xx, or an error from no node
        self.gateway_errors: int = 0  # errors from no node, in a row, since the last new connection to the node
        self.replaces = []  # at most one idle connection, which is closed once this one has proved to work
        self.received = None  # what has arrived of a response, while that is incomplete
        self.on_late_response: "Callable[[_Response, bytes], object] | None" = None  # set while it is overdue
        self.sock = socket.socket(node.family or (socket.AF_INET6 if ":" in node.address.host else socket.AF_INET))
        self.sock.setblocking(False)
        connections.all.add(self)

    @property
    def is_overdue(self) -> bool:
        """Whether the response to its last request has not been read."""
        return self.received is not None

    def connect(self, end: float) -> "Iterator[tuple[int, float]]":
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        try:
            self.sock.connect(self.node.sockaddr or (self.node.address.host, self.node.address.port))
        except (BlockingIOError, InterruptedError):
            pass
        yield selectors.EVENT_WRITE, end
        code = self.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            name = errno.errorcode.get(code, "")
            raise OSError(code, name if name.startswith("WSA") else os.strerror(code))  # which lacks those of Winsock

    def shake_hands(self, end: float) -> "Iterator[tuple[int, float]]":
        host = self.node.address.host
        self.sock = self.context.wrap_socket(self.sock, server_hostname=host, do_handshake_on_connect=False)
        yield from self.retry(self.sock.do_handshake, selectors.EVENT_READ, end)

    def write(self, data: bytes) -> "Iterator[tuple[int, float]]":
        while data:
            data = data[(yield from self.retry(lambda: self.sock.send(data), selectors.EVENT_WRITE)):]

    def read_response(self) -> "Generator[tuple[int, float], None, tuple[_Response, bytes]]":
        yield selectors.EVENT_READ, math.inf
        while len(self.received) < _MAX_RESPONSE_BYTES:
            size = 1 << 18 if self.received else 1 << 14  # most responses are small, and a large buffer is costly
            part = yield from self.retry(lambda: self.sock.recv(size), selectors.EVENT_READ)
            self.received += part
            parsed = _parse_response(self.received, is_complete=not part)
            if parsed:
                self.received, self.has_responded, self.has_failed = None, True, parsed[0].status >= 500
                return parsed
        raise OSError("the response is too large")

    def read_late_response(self) -> bool:
        """Read what has arrived of an overdue response, without waiting. Return False if the connection has ended."""
        steps = self.read_response()
        try:
            next(steps)  # it begins with a wait
            next(steps)
        except StopIteration as result:
            on_late_response, self.on_late_response = self.on_late_response, None
            if on_late_response:
                on_late_response(*result.value)
            return not result.value[0].will_close
        except (OSError, ValueError, http.client.HTTPException):
            return False
        return True

    def retry(self, call: Callable, event: int, end: float = math.inf) -> "Generator[tuple[int, float], None, Any]":
        """Return the result of a call of the socket, and wait whenever it would block."""
        while True:
            try:
                return call()
            except OSError as e:
                awaited = self.awaited_event(e, event)
                if not awaited:
                    raise
            yield awaited, end

    def awaited_event(self, error: OSError, event: int) -> int:
        """Return for what a call has to wait, or 0 if it has failed."""
        if self.context:
            import ssl  # which some builds of Python do not have

            if isinstance(error, (ssl.SSLWantReadError, ssl.SSLWantWriteError)):
                return selectors.EVENT_READ if isinstance(error, ssl.SSLWantReadError) else selectors.EVENT_WRITE
        return event if isinstance(error, BlockingIOError) else 0

    def is_usable(self) -> bool:
        """Report whether the other side has neither closed the idle connection nor sent anything."""
        try:
            self.sock.recv(1)
        except OSError as e:
            return bool(self.awaited_event(e, selectors.EVENT_READ))
        return False

    def shut_down(self) -> None:
        """Close the connection, even if a child process has inherited it."""
        with contextlib.suppress(OSError):  # it has ended already
            self.sock.shutdown(socket.SHUT_RDWR)
        self.close()

    def close(self) -> None:
        self.connections.all.discard(self)
        _close_socket(self.sock)


def _close_socket(sock: socket.socket) -> None:
    native = getattr(sock, "_sock", sock)
    try:
        sock.close()
    except ValueError:  # gevent cannot close a socket of a thread that has ended
        native.close()


class _Connections:
    """The connections of a process. Its loops share them.

    While a client holds locks, its last idle connection to a node is reserved for renewals and releases, because
    waiters may have used up the files of the process.

    A holder's connection stays even if its response is overdue: the node may be overloaded, and a new connection would
    cost it a handshake. The connection may also be dead, like all that have been idle for longer. So none of these is
    used until the response has come, and they are closed if a second one from that node is overdue.

    A new connection that stays silent casts no doubt on others, and replaces only one of its own kind. A full proxy
    leaves it in the backlog, and keeps serving the old ones. So even those that may be dead are then worth a try.

    Behind a balancer, each connection may lead to another node. So one that has brought a 5xx is the last choice. Only
    a new connection reaches another gateway, so a request tries one after a few errors that come from no node.
    """

    def __init__(self) -> None:
        self.all = set()
        self.mutex = threading.Lock()  # guards idle
        self.idle = []  # in the order of idle_since

    def take(self, client: Client, node: _Node, context: Any, message: _Message) -> "_Connection | None":
        reserved = 0 if message.is_from_holder or not client._is_holder() else 1
        while True:
            with self.mutex:
                doubtful, trusted = self.sort_out(client, node)
                candidates = doubtful + trusted if message.accepts_doubtful else trusted
                fitting = [c for c in candidates if c.context is context and not c.is_overdue]
                if len(fitting) <= reserved:
                    break
                connection = next((c for c in reversed(fitting) if not c.has_failed), fitting[0])
                if connection.idle_since < message.silent_since:
                    break
                if connection.gateway_errors and sum(c.gateway_errors for c in fitting) >= _MAX_GATEWAY_ERRORS:
                    break
                self.idle.remove(connection)
            if _clock() - connection.idle_since < _IDLE_TIMEOUT and connection.is_usable():
                return connection
            connection.shut_down()
        return None

    def open(self, client: Client, node: _Node, context: Any, message: _Message) -> _Connection:
        """Return a new connection, which has yet to connect."""
        with self.mutex:
            trusted = self.sort_out(client, node)[1]
            replaced = [c for c in trusted if c.idle_since < message.silent_since or c.gateway_errors][-1:]
            for old in trusted:
                old.gateway_errors = 0  # they serve again if the new one fails
        try:
            connection = _Connection(self, client, node, context)
        except OSError as e:
            if not replaced or e.errno not in (errno.EMFILE, errno.ENFILE):
                raise
            with self.mutex:  # the new connection needs the file of the old one
                self.remove([c for c in replaced if c in self.idle])
            return _Connection(self, client, node, context)
        connection.replaces = replaced
        return connection

    def put(self, connection: _Connection) -> None:
        with self.mutex:
            if not connection.is_overdue:  # or each slow response, and an outage, would add connections
                no_better = [c for c in connection.replaces if c.has_failed or not connection.has_failed]
                self.remove([c for c in no_better if c in self.idle])
            connection.replaces = []
            if connection.is_overdue and not connection.is_excused:
                doubtful = self.sort_out(connection.client, connection.node)[0]
                self.remove([c for c in doubtful if connection.has_responded or not c.has_responded])
            self.idle.append(connection)
            self.idle.sort(key=operator.attrgetter("idle_since"))
            is_old = connection.idle_since - self.idle[0].idle_since >= _IDLE_TIMEOUT
            unwanted = [self.idle[0]] if is_old else self.unreserved()[:1] if len(self.idle) > _MAX_IDLE else []
            self.remove(unwanted)

    def close_idle(self, client: Client, includes_reserved: bool) -> None:
        if self.mutex.acquire(timeout=0.1):  # in a signal handler, this thread may have it already
            try:
                self.remove([c for c in (self.idle if includes_reserved else self.unreserved()) if c.client is client])
            finally:
                self.mutex.release()

    def read_late_responses(self, client: Client) -> None:
        """Read the overdue responses that have arrived. No loop watches an idle connection."""
        with self.mutex:
            for node in {c.node for c in self.idle if c.client is client and c.is_overdue}:
                self.sort_out(client, node)

    def close_overdue(self) -> None:
        """Free the files of the connections that may be dead."""
        with self.mutex:
            for client, node in {(c.client, c.node) for c in self.idle if c.is_overdue}:
                self.remove(self.sort_out(client, node)[0])

    def sort_out(self, client: Client, node: _Node) -> "tuple[list[_Connection], list[_Connection]]":
        """Return the idle connections to a node that may be dead, and the others."""
        own = [c for c in self.idle if c.client is client and c.node == node]
        ended = [c for c in own if c.is_overdue and not c.read_late_response()]
        self.remove(ended)
        own = [c for c in own if c not in ended]
        older = max((i for i, c in enumerate(own) if c.is_overdue and c.has_responded and not c.is_excused), default=0)
        return own[:older] + [c for c in own[older:] if c.is_overdue], [c for c in own[older:] if not c.is_overdue]

    def unreserved(self) -> "list[_Connection]":
        latest = {(c.client, c.node): c for c in sorted(self.idle, key=operator.attrgetter("has_responded"))}
        return [c for c in self.idle if not c.client._is_holder() or latest[c.client, c.node] is not c]

    def remove(self, connections: "list[_Connection]") -> None:
        for connection in connections:
            self.idle.remove(connection)
            connection.shut_down()


class _Response(NamedTuple):
    """The head of a response."""

    status: int
    headers: "dict[str, str]"  # by name in lower case; commas join the values of a repeated header
    will_close: bool


def _parse_plain_response(data: bytes) -> "tuple[_Response, bytes] | None":
    """Parse a complete response of the usual form, which http.client does slowly. Return None for anything else."""
    head = _PLAIN_HEAD.match(data)
    if not head:
        return None
    fields = [line.partition(":") for line in head[2].decode().split("\r\n")[1:]]
    headers = {name.lower(): value.strip() for name, _, value in fields}
    body = data[head.end():]
    has_repeated_header = len(headers) < len(fields)
    if has_repeated_header or "transfer-encoding" in headers or headers.get("content-length") != str(len(body)):
        return None
    return _Response(int(head[1]), headers, "close" in headers.get("connection", "").lower()), body


def _parse_response(data: bytes, is_complete: bool) -> "tuple[_Response, bytes] | None":
    """Return a response with its body, or None if more data must come. is_complete says that none will."""
    if not is_complete and b"\r\n\r\n" not in data:
        return None
    plain = _parse_plain_response(data)
    if plain:
        return plain
    response = http.client.HTTPResponse(types.SimpleNamespace(makefile=lambda mode: io.BytesIO(data)))
    response.begin()
    has_ended = data.endswith(b"\r\n\r\n") if response.chunked else response.length is not None
    headers = {name.lower(): response.getheader(name).strip() for name in response.headers}
    head = _Response(response.status, headers, response.will_close)
    try:
        return (head, response.read()) if is_complete or has_ended else None
    except http.client.IncompleteRead:
        if is_complete:
            raise
        return None
