"""Takes locks with lockd.py for the lifetime test. Usage: driver.py SOCKET

Each connection is one with block in a thread of its own. Its first line is a pythonRequest
(user_python_test.go), and the rest follows echoGrant (echo_test.go).
"""

from __future__ import annotations

import json
import socketserver
import sys
import threading
from typing import Any

import lockd

_mutex = threading.Lock()
_clients: dict[str, lockd.Client] = {}  # by owner
_last_locks: dict[str, lockd.Lock] = {}  # by owner


def _lock_for(request: dict[str, Any]) -> lockd.Lock:
    owner = request["owner"]
    if request["reuse"]:
        return _last_locks[owner]
    with _mutex:
        if owner not in _clients:
            _clients[owner] = lockd.Client(request["addrs"], owner=owner, ttl=request["ttl"])
    lock: lockd.Lock = _clients[owner].lock(*request["locks"], wait=request["wait"])
    return lock


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        line = self.rfile.readline()
        if not line:  # the test checks whether the socket is open
            return
        request = json.loads(line)
        try:
            lock = _lock_for(request)
            with lock:
                _last_locks[request["owner"]] = lock
                self._send(",".join(str(token) for token in lock.tokens))
                for _ in self.rfile:
                    self._send("lost" if lock.lost else "held")
        except (lockd.LockdError, RuntimeError) as error:
            self._send(f"{request['owner']}: {error!r}")

    def _send(self, line: str) -> None:
        self.wfile.write(line.encode() + b"\n")


if __name__ == "__main__":
    socketserver.ThreadingUnixStreamServer(sys.argv[1], Handler).serve_forever()
