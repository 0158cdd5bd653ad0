"""Locks from a lockd cluster, for Python 3.8 and later. This file needs no other packages.

    import lockd

    with lockd.Client().lock("jobs/nightly") as l:
        for part in parts:
            l.check()                      # raises LockLost if others may have the lock
            write(part, fence=l.token)

One client at a time is in such a block, on all machines. The lock is renewed in the background,
and released at the end of the block. If it cannot be renewed, it counts as lost before another
client can get it.

A machine can stand still between check() and a write. So the resource behind the lock should
refuse a write whose token is smaller than the greatest one that it has seen.

Renewals run in Python threads, which need the GIL. A C call that holds the GIL for two thirds of
the TTL can therefore lose the lock, and neither check() nor on_lost can run before it returns.
Choose a ttl well above the longest such call, or make the call in another process.

A normal exit releases the locks that are still held, unless a daemon thread of the program or a
process of multiprocessing is still running and might be working under them. Then they expire
after their TTL.
"""

import atexit
import base64
import codecs
import contextlib
import functools
import gc
import http.client
import inspect
import io
import ipaddress
import json
import logging
import math
import numbers
import operator
import os
import queue
import random
import re
import socket
import sys
import threading
import time
import urllib.parse
import uuid
import weakref
from typing import Any, Callable, Iterator, NamedTuple, Sequence

__all__ = ["Client", "ClientClosed", "Lock", "LockdError", "LockHeld", "LockLost", "Mutex", "Superseded"]
__version__ = "0.4.0.dev0"

# Times are in seconds.
_CONNECT_TIMEOUT = 2
_CALL_TIMEOUT = 3  # how much longer than its wait a request may take
_MAX_FOREIGN_STREAK = 5  # behind a load balancer, the next connection to an address may reach the right cluster
_MAX_REQUEST_WAIT = 50  # many proxies end a request after a minute
_REPEAT_INTERVAL = 24  # less than half of that, so that two requests wait at any time
_ALONE_INTERVAL = 3  # the same while only one request waits, whose node may hang
_NO_ANSWER_TIMEOUT = 10  # how much longer than its wait an acquisition may take if no node answers
_RELEASE_TIMEOUT = 10
_WITHDRAW_TIMEOUT = 4  # enough to get past one node that hangs
_PLACE_TIMEOUT = 1.5  # longer than a cluster keeps the place of a client that has disconnected
_MAX_UNCONFIRMED = 90  # well below the two minutes for which a cluster remembers that a key was superseded
# Only the refusal at the end of a request confirms a superseding wait, so that must come before any proxy's timeout.
_SHORT_REQUEST_WAIT = 10
_SHORT_REPEAT_INTERVAL = 4
_MAX_KEEPALIVE_LEASES = 1000
_EXIT_TIMEOUT = 4  # for the release at exit: enough to get past one node that hangs
_MAX_TOKEN_GAP = 30  # how long after the expiry of a JWT the client waits for its successor
_MAX_CLOCK_LEAD = 5  # how far a node's clock may be ahead of the client's
_DNS_MAX_AGE = 30  # after which a name is resolved again, even if its nodes work
_DNS_RETRY_INTERVAL = 1  # the same after a failure
_DNS_PATIENCE = 0.1  # how long a request waits for the resolver if it has an earlier result

# A proxy that decodes paths may change a name with one of these, even into the name of another lock.
_UNSAFE_IN_PATH = re.compile(r"[/\\%?#;+\s]")
_JWT = re.compile(r"e[wy][\w-]+\.([\w-]+)\.[\w-]+")  # the first part is a JSON object in base64


class LockdError(Exception):
    """A request was refused, or no node has answered it.

    code tells programs what went wrong, and is "" if no node of lockd has answered. detail
    tells people.
    """

    def __init__(self, text, problem=None, status=0):
        super().__init__(text)
        problem = problem or {}
        self.code = problem.get("code", "")
        self.detail = problem.get("detail", text)
        self.holders = problem.get("holders", [])
        self._status = status
        self._retry_after = problem.get("retry_after_ms", 0) / 1000
        self._node = None  # at which the request failed
        self._foreign_nodes = []  # that the response has shown not to serve the expected cluster
        # An answer without a code comes from a proxy, and the outcome is unknown.
        self._is_retryable = (
            status >= 500 and status != 501
            or not self.code and status in (0, 408, 429)
            # The node has not looked whether an earlier request with the same key was granted.
            or problem.get("quota") in ("caller_rate", "caller_waits")
        )


class LockHeld(LockdError):
    """Others hold the lock, or came first.

    holders has a dictionary for each holder, with "owner", "token" and more.
    """


class LockLost(LockdError):
    """The lock was not renewed in time, or was taken away. Others may have it."""


class Superseded(LockdError):
    """A newer request with supersede has taken the place of this one. A retry would cancel that request.

    superseded_by is a dictionary with its "owner" and "lease_id".
    """

    def __init__(self, text: str, problem: "dict | None" = None, status: int = 0) -> None:
        super().__init__(text, problem, status)
        self.superseded_by = (problem or {}).get("superseded_by", {})


class ClientClosed(LockdError):
    """The client was closed before the call, or while it waited."""


class _Cancelled(LockdError):
    """Another thread has cancelled the wait."""


class Client:
    """Takes locks from one cluster, and keeps them. Any number of threads may use it.

    addrs        are the addresses of some or all nodes, in a list or with commas between them, such
                 as "10.0.0.1:8080,10.0.0.2:8080" or "https://lockd.example.com". They are asked in
                 turn when one does not answer. The default is the environment variable LOCKD_ADDR,
                 or else 127.0.0.1:8080. Each IP address of a DNS name counts as a node. For a proxy,
                 an address may have a path and a password: "https://user:password@example.com/lockd".
    owner        tells others who holds the locks. The default names the program and the host.
    ttl          is for how many seconds a lock stays closed to others after its holder has crashed.
    ssl_context  is for addresses with https. The default trusts the authority in the file LOCKD_CACERT,
                 or else those of the system, and shows LOCKD_CLIENT_CERT with its LOCKD_CLIENT_KEY.
    cluster_id   is the id from "lockd cluster status". Nodes of other clusters are then skipped. The
                 default is LOCKD_CLUSTER_ID. Without one, meeting two clusters logs a warning.

    The access token in LOCKD_TOKEN, or in the file LOCKD_TOKEN_FILE, is sent with each request, but
    without https only to this machine. The file may change at any time, and so may the certificates.
    A malformed address or token raises LockdError.

    After a fork, the locks stay with the parent process. The child can use the client for others.
    """

    def __init__(self, addrs=None, owner=None, ttl=30, ssl_context=None, cluster_id: "str | None" = None):
        _check_seconds("ttl", ttl)
        source = "LOCKD_ADDR" if addrs is None else "addrs"
        if addrs is None:
            addrs = os.environ.get("LOCKD_ADDR", "")
        self._nodes = [_Node(address) for address in _parse_addresses(addrs, source)]  # the first is asked next
        program = os.path.basename(sys.argv[0]) or "python"
        self._owner = "%s on %s" % (program, socket.gethostname()) if owner is None else owner
        self._ttl = ttl
        self._cluster = _ClusterCheck(cluster_id)
        self._tls = _TLSFiles(ssl_context)
        self._token_file = _path_from_environment("LOCKD_TOKEN_FILE")
        self._token = "" if self._token_file else _token_from_environment()
        self._is_closed = False
        self._reset()
        _clients.add(self)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        self.close()

    @property
    def _changed(self) -> "_Condition":
        """The condition of this process. It guards the fields that _reset sets, and those of the locks."""
        pid = os.getpid()
        if self._pid != pid:  # a fork in C code, as in uWSGI, runs no hooks
            with _process_mutex():
                if self._pid != pid:
                    self._leave_locks_to_parent()
        return self._condition

    def _leave_locks_to_parent(self) -> None:
        for grant in self._held:
            grant._end_reason, grant._valid_until = "it belongs to the parent process", 0
        self._reset()

    def _follow_monkey_patch(self) -> None:
        """Replace the condition and its threads after gevent patches threading: a native mutex admits all greenlets."""
        if self._changed.get_ident is not threading.get_ident:
            with _process_mutex():
                if self._condition.get_ident is not threading.get_ident:
                    self._keepers, self._condition = set(), _Condition()
            with self._changed:
                if self._held or self._untold:
                    self._start_keepers()

    def _reset(self):
        self._condition = _Condition()
        self._held = set()
        self._turns = {}  # by Lock: the thread that is in its block, and then those that wait to enter
        self._untold = []  # lost locks whose on_lost was not called yet
        self._keepers = set()  # the lanes whose threads are running, and None for the alarm
        self._healthy_lane, self._failing_lane = _Lane(), _Lane()
        self._waits = {}  # by _Cancellation: the thread that is acquiring
        self._cleanups = weakref.WeakSet()  # threads that release late grants
        self._lookups = {}  # by _Address: the latest _Lookup of its name
        self._pid = os.getpid()

    def _read_token(self):
        """Return the access token. While its file is being replaced, the last one counts."""
        if self._token_file:
            try:
                with open(self._token_file, "rb") as f:
                    self._token = _parse_token(_decode(f.read()), "the file LOCKD_TOKEN_FILE") or self._token
            except OSError:
                pass
            if not self._token:
                # A value that names no file may be the token itself.
                where = self._token_file if os.path.exists(self._token_file) else "no such file"
                raise LockdError("the file LOCKD_TOKEN_FILE has no access token: " + where, status=401)
        return self._token

    def _is_stale(self, token: str) -> bool:
        """Report whether the file has replaced a token that got 401, or should soon. A wait can outlive a JWT."""
        if not self._token_file:
            return False
        with contextlib.suppress(LockdError):  # the next request reports a malformed file
            if self._read_token() != token:
                return True
        return _has_just_expired(token)

    def lock(
        self, *names, wait=None, shared=False, limit=None, permits=None, on_lost=None,
        slots: bool = False, pool: "Sequence[str] | None" = None, supersede: bool = False,
    ):
        """Take a lock, or several at once, and return a Lock for a with statement.

        names    are such as "jobs/nightly": a namespace and a lock. "nightly" alone is
                 "default/nightly". Several locks are granted all or none, so clients that take
                 them together cannot deadlock.
        wait     is how many seconds to wait while others hold the lock: None for ever, 0 not at
                 all. Clients get a lock in the order in which they came. LockHeld is raised when
                 the time is over, and LockdError if no node has answered for 10 seconds more.
        shared   lets others hold the lock at the same time, if they share it too.
        limit    lets up to so many clients hold the lock at the same time. All of them name the
                 same limit. permits is for a client that counts as several.
        on_lost  is called with the Lock, in a thread of its own, if the lock is lost.
        slots    asks for the lowest free number below limit, one for each permit: see Lock.slot.
        pool     is a list of resources, of which the Lock gets a free one: see Lock.resource. It
                 implies slots, and a limit of its length. All clients name the same list.
        supersede cancels the waiting requests for the lock that also have it, and takes the place
                 of the first. They raise Superseded. It needs a single name.

        The lock is held when this call returns. Later with statements take it again, on the same terms.
        """
        return self._lock(names, wait, shared, limit, permits, on_lost, _Cancellation(), slots, pool, supersede)

    def mutex(
        self, *names: str, reentrant: bool = False, wait: "float | None" = None, shared: bool = False,
        limit: "int | None" = None, permits: "int | None" = None, on_lost: "Callable[[Lock], object] | None" = None,
        slots: bool = False, pool: "Sequence[str] | None" = None, supersede: bool = False,
    ) -> "Mutex":
        """Return a Mutex, which acquires nothing until a with statement or a decorated function needs it.

        reentrant lets a thread that holds the Mutex enter it again. The other arguments are those of lock.
        """
        if not names:
            raise ValueError("a mutex needs the name of a lock")
        if wait is not None:
            _check_seconds("wait", wait)
        description = ", ".join("/".join(_parse_name(name)) for name in names)
        terms = {"wait": wait, "shared": shared, "limit": limit, "permits": permits, "on_lost": on_lost}
        terms.update(_slot_terms(shared, limit, slots, pool), supersede=supersede)
        return Mutex(self, description, functools.partial(self.lock, *names, **terms), reentrant)

    def state(self, name: str) -> "dict[str, Any]":
        """Return the state of a lock as the API does, with "held", "holders", "queue_length" and more.

        It may be outdated when the call returns. LockdError is raised if no node responds for 10 seconds.
        """
        self._check_open()
        namespace, lock = _parse_name(name)
        paths = [_lock_path(namespace, lock)]
        if _UNSAFE_IN_PATH.search(lock):
            # Older nodes know only the plain form. They refuse this one, or take it for the lock named "-".
            paths.insert(0, _lock_path(namespace, "-") + "?lock=" + urllib.parse.quote(lock, safe=""))
        for path in paths:
            try:
                state = self._call(path, None, _NO_ANSWER_TIMEOUT, stops_at_close=True)
            except LockdError as e:
                if path == paths[-1] or e._status not in (400, 403):
                    e.args = ("state of %s/%s: %s" % (namespace, lock, e),)
                    raise
            else:
                if (state.get("namespace"), state.get("lock")) == (namespace, lock):
                    return state
        raise LockdError("state of %s/%s: the response names another lock; check the proxy" % (namespace, lock))

    def lead(
        self, name: str, fn: "Callable[[Lock], object]", *, on_lost: "Callable[[Lock], object] | None" = None
    ) -> None:
        """Call fn with the Lock whenever this client is the leader, that is, while it holds the lock name.

        fn must return soon after the lock is lost: see Lock.wait_lost. When it returns, the next candidate
        leads, and this one joins the queue again. An exception from fn ends the call, unless the lock was
        lost. lead returns when the client is closed.
        """
        _refuse_lazy_function(fn)
        self._check_open()
        while True:
            try:
                lock = self.lock(name, on_lost=on_lost)
            except ClientClosed:
                return
            try:
                with lock:
                    _refuse_lazy_result(fn, fn(lock))
            except Exception as e:
                if not lock._grant._was_lost:
                    raise
                if not isinstance(e, (LockLost, ClientClosed)):
                    logging.getLogger("lockd").warning("lead %s: error after the loss of the lock", name, exc_info=True)

    def close(self) -> None:
        """Cancel all waits, and release all locks. Later calls raise ClientClosed, except close.

        Every lock counts as lost immediately. One that is in a with block is released only when the block
        ends, and another one when its on_lost has returned, because the work may not have stopped yet. close
        waits for that, except for the caller's own blocks, but at most until the leases expire. Any thread or
        signal handler may call it.
        """
        thread = threading.current_thread()
        with self._changed:
            self._is_closed = True
            for cancellation in list(self._waits):
                cancellation.cancel()
            grants = list(self._held)
            for grant in grants:
                grant._lose("the client was closed")
            idle = [grant for grant in grants if not grant._block_thread]
            busy = [grant for grant in grants if grant._block_thread not in (None, thread)]
            self._changed.notify_all()
            for grant in idle:
                self._changed.wait_for(lambda: not grant._is_being_told, grant._valid_until - _clock())
        self._release_all(idle, _RELEASE_TIMEOUT)
        with self._changed:
            for grant in busy:
                self._changed.wait_for(lambda: not self._is_in_block(grant), grant._valid_until - _clock())
            # A signal handler runs on top of its thread's wait, which cannot end before close returns.
            self._changed.wait_for(lambda: set(self._waits.values()) <= {thread})
            cleanups = list(self._cleanups)
        for cleanup in cleanups:
            cleanup.join()

    def _is_in_block(self, grant: "_Grant") -> bool:
        return any(lock._grant is grant and threads[0] is grant._block_thread for lock, threads in self._turns.items())

    def _release_all(self, grants: "list[_Grant]", timeout: float) -> None:
        """Release grants that are no longer renewed. If the cluster does not respond, their leases expire."""
        for grant in grants:
            time_left = grant._valid_until - _clock()
            if time_left <= 0:
                continue
            try:
                self._release(grant._path, grant._lease, min(time_left, timeout))
            except LockLost:
                pass  # it is gone already
            except LockdError as e:
                logging.getLogger("lockd").warning("release %s: no node has confirmed it: %s", grant._description, e)
                if e._is_retryable:
                    return  # each further lock would take as long
            grant._valid_until = 0

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client is closed")

    @contextlib.contextmanager
    def _waiting(self, cancellation: "_Cancellation") -> "Iterator[None]":
        """Let close cancel the acquisition in the block, and wait for it."""
        self._follow_monkey_patch()
        try:
            with self._changed:
                self._waits[cancellation] = threading.current_thread()
                self._check_open()
            yield
        finally:
            with self._changed:
                self._waits.pop(cancellation, None)
                self._changed.notify_all()

    def _lock(
        self, names, wait, shared, limit, permits, on_lost, cancellation,
        slots: bool = False, pool: "Sequence[str] | None" = None, supersede: bool = False,
    ):
        """Like lock, but raise _Cancelled if another thread cancels the wait before the grant arrives."""
        names = [_parse_name(name) for name in names]
        if wait is not None:
            _check_seconds("wait", wait)
        mode = "shared" if shared else "exclusive" if limit is None and pool is None else "permit"
        terms = {"mode": mode, "limit": limit, "permits": permits, **_slot_terms(shared, limit, slots, pool)}
        body = {"ttl": _format_duration(self._ttl), "owner": self._owner}
        if supersede:
            if len(names) != 1:
                raise ValueError("supersede needs a single lock")
            body["supersede"] = True
        if len(names) == 1 and not _UNSAFE_IN_PATH.search(names[0][1]):
            path = _lock_path(*names[0]) + "/"
            body.update(terms)
        elif supersede:  # which multi-locks refuse
            path = _lock_path(names[0][0], "-") + "/?lock=" + urllib.parse.quote(names[0][1], safe="")
            body.update(terms)
        else:
            path = "/v1/multilock/"
            body["locks"] = [dict(terms, namespace=namespace, lock=lock) for namespace, lock in names]
        description = ", ".join("/".join(name) for name in names)
        return Lock(self, description, path, body, wait, on_lost, cancellation)

    def _keep(self, lock):
        """Renew a lock until its end."""
        with self._changed:
            self._start_keepers()  # first, because it can fail
            self._held.add(lock)
            if self._is_closed:  # checked last, because a signal handler can call close between any two lines
                self._held.discard(lock)
                self._check_open()
            self._changed.notify_all()

    def _start_keepers(self) -> None:
        """Return when the alarm and the renewers run, or raise RuntimeError. The caller has _changed.

        They stay for as long as any lock is held, so that keeping a lock never depends on a new thread.
        """
        _warn_of_uwsgi_without_threads()
        for lane in (None, self._healthy_lane, self._failing_lane):
            if lane not in self._keepers:
                _Thread(target=self._run_keeper, args=(lane, self._changed, self._keepers), daemon=True).start()
                self._keepers.add(lane)

    def _run_keeper(self, lane: "_Lane | None", changed: "_Condition", keepers: set) -> None:
        """Renew the locks of a lane, or without one report losses, until no lock is left."""
        while True:
            with changed:
                # A greenlet survives a fork, but the child has keepers of its own.
                if changed is not self._changed or not (self._held or self._untold):
                    keepers.discard(lane)
                    if lane:
                        lane.node = None
                    return
                now = _clock()
                due_at, work = self._next_renewal(lane) if lane else self._next_alarm(now)
                if due_at > now:
                    changed.wait(min(due_at - now, 1))  # timers stand still while the machine sleeps, and leases do not
                    continue
            try:
                work()
            except (Exception, SystemExit):  # the other locks still need this thread
                logging.getLogger("lockd").exception("a renewal has failed" if lane else "on_lost has failed")
                if lane:
                    lane.retry_at = _clock() + self._ttl / 30

    def _next_renewal(self, lane: "_Lane") -> "tuple[float, Callable[[], None] | None]":
        """Return when a lane's next renewal is due, and the function that makes it."""
        grants = sorted((grant for grant in self._held if grant._lane is lane), key=lambda grant: grant._renew_at)
        if not grants:
            return math.inf, None
        return max(grants[0]._renew_at, lane.retry_at), lambda: self._renew(lane, grants[:_MAX_KEEPALIVE_LEASES])

    def _next_alarm(self, now: float) -> "tuple[float, Callable[[], None] | None]":
        """Report the losses up to now. Return the next expiry, or now and an on_lost that could get no thread."""
        for grant in list(self._held):
            grant._lose_if_expired(now)
        while self._untold:
            grant = self._untold.pop(0)
            if not _start_thread(grant._on_lost, grant):
                return now, functools.partial(grant._on_lost, grant)
        return min((grant._valid_until for grant in self._held), default=math.inf), None

    def _renew(self, lane, batch):
        """Renew the leases of some locks of a lane with one request."""
        body = {"leases": [lock._lease for lock in batch]}
        request = _Request(self, "/v1/leases/keepalive", body, min(_CALL_TIMEOUT, self._ttl / 6), node=lane.node)
        error, results = None, []
        try:
            results = request.send().get("results", [])
        except LockdError as e:
            error = e
        if not error and len(results) != len(batch):
            error, results = LockdError("the answer to the keepalive names other leases"), []
        with self._changed:
            now, nodes = _clock(), self._nodes
            position = nodes.index(request.node) if request.node in nodes else -1  # DNS may have dropped it
            next_node = nodes[(position + 1) % len(nodes)]
            for lock in batch:
                lock._renewal_error = error
            for lock, result in zip(batch, results):
                lock._renewal_error = lock._apply_renewal(now, request.sent_at, result)
                lock._lane = self._failing_lane if lock._renewal_error else self._healthy_lane
            failed = [lock for lock in batch if lock._renewal_error]
            lane.node = next_node if len(failed) == len(batch) else request.node
            if failed:
                retrying = lane if error else self._failing_lane
                retrying.node, retrying.retry_at = next_node, now + self._ttl / 30
            if len(failed) == len(batch) and lane is self._healthy_lane:
                self._avoid(request.node)  # it may be cut off from the cluster
            self._changed.notify_all()

    def _avoid(self, node):
        """Ask another node next."""
        with self._changed:
            if self._nodes[0] == node:
                self._nodes = self._nodes[1:] + self._nodes[:1]
            if node.address in self._lookups:
                self._lookups[node.address].has_failed_node = True

    def _locate(self, node: "_Node", timeout: float) -> "list[_Node]":
        """Return the nodes of a node's DNS name, in the order in which to connect. Raise OSError if it has none."""
        address = node.address
        with self._changed:
            lookup = self._lookups.get(address)
            if not lookup or lookup.is_outdated():
                lookup = self._lookups[address] = _Lookup(address)
                is_started = _start_thread(self._resolve, lookup, _Thread)
            else:
                is_started = True
            is_known = _Node(address) not in self._nodes
        if not is_started:
            if is_known:
                lookup.finish("no thread could be started")
            else:
                self._resolve(lookup)
        # Only the requests right after the start of a lookup wait for a slow resolver.
        lookup.done.wait(max(lookup.started_at + _DNS_PATIENCE - _clock(), 0) if is_known else timeout)
        nodes = [n for n in self._nodes if n.address == address and n.sockaddr]
        if not nodes:
            raise OSError("resolve %s: %s" % (address.host, lookup.error))
        return sorted(nodes, key=lambda n: n != node)

    def _resolve(self, lookup: "_Lookup") -> None:
        """Replace the nodes of a DNS name. After a failure, the last result stays."""
        address = lookup.address
        try:
            records = socket.getaddrinfo(address.host, address.port, 0, socket.SOCK_STREAM)
        except (OSError, UnicodeError) as e:
            lookup.finish(str(e))
            return
        found = [_Node(address, record[0], record[4]) for record in records]
        with self._changed:
            # Nodes that remain keep their order, so that the client stays with the one that works.
            nodes = []
            for node in self._nodes:
                nodes += found if found and node.address == address and node not in found else [node]
            self._nodes = list(dict.fromkeys(nodes + found))
        lookup.finish("" if found else "the name has no address")

    def _release(self, path, lease, timeout):
        """Release all locks of a lease, and repeat that until a node has answered."""
        key = uuid.uuid4().hex  # with it, a repeated request succeeds if the first one did
        return self._call(_action_path(path, "release"), {"lease": lease}, timeout, key)

    def _call(
        self, path: str, body: "dict | None", timeout: float, key: str = "", stops_at_close: bool = False
    ) -> dict:
        """Send a request, which is a GET if it has no body, and retry until a node responds."""
        end = _clock() + timeout
        failures = {}
        while True:
            if stops_at_close:
                self._check_open()
            try:
                return _Request(self, path, body, _CALL_TIMEOUT, key).send()
            except LockdError as e:
                failures[e._node] = e
                if not e._is_retryable:
                    raise
                if _clock() >= end or self._are_all_foreign(failures):
                    raise _with_failures(e, failures)
                time.sleep(0.1)

    def _are_all_foreign(self, failures: "dict[_Node, LockdError]") -> bool:
        """Report whether no address leads to the expected cluster, so that retries are useless."""
        if self._cluster.foreign_streak < _MAX_FOREIGN_STREAK:
            return False
        return set(self._nodes) <= {node for error in failures.values() for node in error._foreign_nodes}


class Lock:
    """A lock, or several that are taken together. Any thread may use it.

    Each with statement holds the lock, or raises. The first one uses the grant of Client.lock, and
    later ones take the lock again. Threads take turns, also with a shared lock or a semaphore. A
    thread that is already in the block gets a RuntimeError.

    token is the fencing token of the latest grant, which is greater than those of all earlier
    holders. tokens has one for each lock, in the order of their names.

    slots has the slot of each permit in ascending order, and resources their names in the pool. With
    several locks, those of each lock follow each other in the order of the names. slot and resource
    are the first ones. Unless the call asked for them, the lists are empty and the others are None.
    """

    def __init__(
        self, client: Client, description: str, path: str, body: dict, wait: "float | None", on_lost: object,
        cancellation: "_Cancellation | None" = None,
    ) -> None:
        self._client = client
        self._description = description
        self._path = path
        self._body = body
        self._wait = wait
        self._on_lost = on_lost
        # Its attribute grant is the one that a thread has last used, in a block or in on_lost.
        self._local = threading.local()
        self._acquire(wait, cancellation)

    def __enter__(self) -> "Lock":
        end = math.inf if self._wait is None else _clock() + self._wait
        thread = threading.current_thread()
        with self._client._changed:
            if thread in self._client._turns.get(self, ()):
                raise RuntimeError("lock %s: this thread is already in a with block of this Lock" % self._description)
        try:
            self._wait_for_turn(thread, end)
            if self._grant._block_thread or self._grant._is_released:
                self._acquire(None if self._wait is None else max(end - _clock(), 0))
            grant = self._local.grant = self._grant
            grant._block_thread = thread
            if grant.lost:
                grant.release()  # what is left of several locks
                grant.check()
        except BaseException:  # also KeyboardInterrupt
            self._end_turn(thread)
            raise
        return self

    def __exit__(self, exc_type, exc_value, traceback):
        grant = self._grant
        try:
            grant.release()
        except LockLost:
            if exc_type is None:
                raise
        except LockdError as e:  # the work was done under the lock, and the lease ends by itself
            logging.getLogger("lockd").warning("%s", e)
        finally:
            self._end_turn(grant._block_thread)

    @property
    def lost(self):
        """Whether others may have the lock."""
        return self._grant.lost

    def check(self):
        """Raise LockLost if others may have the lock."""
        self._grant.check()

    def release(self):
        """Release the lock. A second call does nothing, even if another thread has entered since.

        LockLost tells that the lock was not held to the end. Another LockdError tells that no
        node has confirmed the release: then others get the lock when its TTL is over.
        """
        self._local.grant = getattr(self._local, "grant", self._grant)  # a second call must not hit a later grant
        self._local.grant.release()

    def wait_lost(self, timeout: "float | None" = None) -> bool:
        """Wait until the lock is lost or released, for at most timeout seconds. Return whether it is."""
        grant = self._grant
        end = math.inf if timeout is None else _clock() + timeout
        with self._client._changed:
            while not grant.lost and _clock() < end:
                self._client._changed.wait(min(end - _clock(), 1))  # Windows delivers Ctrl-C only between waits
            return grant.lost

    def _acquire(self, wait: "float | None", cancellation: "_Cancellation | None" = None) -> None:
        """Take the lock, and renew it from now on."""
        cancellation = cancellation or _Cancellation()
        with self._client._waiting(cancellation):
            acquisition = _Acquisition(self._client, self._description, self._path, self._body, wait, cancellation)
            self._hold(*acquisition.run())

    def _hold(self, sent_at: float, answer: dict) -> None:
        on_lost = self._report_loss if self._on_lost else None
        grant = _Grant(self._client, self._description, self._path, sent_at, answer, on_lost)
        # In this order, a thread that passes check() cannot read the token of an earlier grant.
        self.tokens, self.token = grant.tokens, grant.tokens[0]
        self.slots, self.slot = grant.slots, next(iter(grant.slots), None)
        self.resources, self.resource = grant.resources, next(iter(grant.resources), None)
        self._grant = grant
        try:
            self._client._keep(grant)
        except RuntimeError:  # the system allows no more threads
            grant.release()
            raise
        except ClientClosed:
            grant._end_reason, grant._is_released = "the client was closed", True
            self._client._release_all([grant], _RELEASE_TIMEOUT)
            raise

    def _report_loss(self, grant: "_Grant") -> None:
        self._local.grant = grant  # a release() in on_lost must not hit a later grant
        try:
            self._on_lost(self)
        finally:
            with self._client._changed:
                grant._is_being_told = False
                self._client._changed.notify_all()

    def _wait_for_turn(self, thread: threading.Thread, end: float) -> None:
        """Wait until the threads that came earlier have left the block. Raise LockHeld at the time end."""
        with self._client._changed:
            threads = self._client._turns.setdefault(self, [])
            threads.append(thread)
            while threads[0] is not thread:
                self._client._check_open()
                time_left = end - _clock()
                if time_left <= 0:
                    text = "lock %s: another thread is using this Lock" % self._description
                    holder = {"owner": self._client._owner, "token": self.token}
                    raise LockHeld(text, {"code": "lock_held", "holders": [holder]}, 409)
                self._client._changed.wait(min(time_left, threading.TIMEOUT_MAX))

    def _end_turn(self, thread: threading.Thread) -> None:
        with self._client._changed:
            threads = self._client._turns.get(self, [])
            if thread in threads:  # a fork empties the list
                threads.remove(thread)
                if not threads:
                    del self._client._turns[self]
                self._client._changed.notify_all()


class Mutex:
    """A reusable lock from Client.mutex, for with statements and as a decorator. Any thread may use it.

    Each with statement, and each call of a decorated function, acquires a Lock of its own and releases it at
    the end. Threads queue in the cluster like other clients, so they hold a shared lock or a semaphore together.
    A thread that already holds the Mutex gets a RuntimeError, unless the Mutex is reentrant.

    A with statement or an ExitStack releases its own Lock, in whichever thread it ends. After any other call of
    __exit__, the Locks that it could mean are kept until all their blocks have ended.
    """

    def __init__(self, client: Client, description: str, acquire: "Callable[[], Lock]", reentrant: bool) -> None:
        self._client = client
        self._description = description
        self._acquire = acquire
        self._is_reentrant = reentrant
        self._entries = []  # in the order of time, guarded by client._changed

    @property
    def current(self) -> Lock:
        """The Lock that the calling thread holds through this Mutex. RuntimeError is raised if there is none."""
        entry = self._own_entry()
        if not entry or entry.pid != os.getpid():
            raise RuntimeError("lock %s: this thread does not hold the Mutex" % self._description)
        return entry.lock

    def __enter__(self) -> Lock:
        outer, task = self._own_entry(), _current_task()
        is_nested = outer is not None and outer.pid == os.getpid()  # a forked child holds nothing
        if is_nested:
            # Entering would put two tasks into the block, and waiting would block the task that has to leave it.
            if outer.task is not task:
                raise RuntimeError("lock %s: another task holds the Mutex; use lockd_asyncio" % self._description)
            if not self._is_reentrant:
                raise RuntimeError("lock %s: this thread holds the Mutex, which is not reentrant" % self._description)
            lock = outer.lock
            lock.check()
        else:
            lock = self._acquire().__enter__()
        entry = _Entry(lock, _block_owner(sys._getframe()), threading.current_thread(), task)
        with self._client._changed:
            self._entries.append(entry)
        return lock

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        owner = _block_owner(sys._getframe())
        with self._client._changed:
            before = {entry.lock for entry in self._entries if entry.lock}
            candidates = self._record_exit(owner)
            self._drop_ended_blocks()
            unused = before - {entry.lock for entry in self._entries}
        with contextlib.ExitStack() as releases:  # all of them run, even if one raises
            for lock in unused:
                # The loss of another block's lock is no error of this block.
                releases.callback(lock.__exit__, exc_type if lock in candidates else LockLost, exc_value, traceback)
        if exc_type is None:
            for lock in candidates - unused:
                if len(candidates) == 1 or not lock._grant._is_released:
                    lock.check()

    def _record_exit(self, owner: object) -> "set[Lock]":
        """Note that a block has ended, and return the Locks that it may have held."""
        entry = next((e for e in reversed(self._entries) if e.owner is owner), None)
        if not entry:
            entries = [e for e in self._entries if e.pid == os.getpid()] or self._entries
            if not entries:
                raise RuntimeError("lock %s: this thread does not hold the Mutex" % self._description)
            own = self._own_entry()
            locks = {e.lock for e in entries}
            if len(locks) > 1:
                if own:
                    own.thread = None  # its next block acquires a Lock, which is safe whichever block has ended
                self._entries.append(_Entry(None, None, None, None))
                return locks - {None}
            entry = own or entries[-1]
        self._entries.remove(entry)
        return {entry.lock}

    def _drop_ended_blocks(self) -> None:
        """Forget the oldest blocks once there are as many unmatched exits as blocks: then all have ended."""
        oldest, open_blocks = [], 0
        for entry in [e for e in self._entries if e.pid == os.getpid()]:
            oldest.append(entry)
            open_blocks += 1 if entry.lock else -1
            while oldest and open_blocks == 0:
                self._entries.remove(oldest.pop())

    def __call__(self, fn: Callable) -> Callable:
        """Return a function that holds the lock during each call of fn.

        TypeError is raised for generators and coroutines, whose code would run after the release.
        """
        _refuse_lazy_function(fn)

        @functools.wraps(fn)
        def locked(*args: object, **kwargs: object) -> object:
            with self:
                return _refuse_lazy_result(fn, fn(*args, **kwargs))

        return locked

    def _own_entry(self) -> "_Entry | None":
        thread = threading.current_thread()
        with self._client._changed:
            return next((entry for entry in reversed(self._entries) if entry.thread is thread), None)


class _Entry:
    """A block of a Mutex that may be open. Without a lock, it is the exit of an unknown one of the earlier blocks."""

    def __init__(self, lock: "Lock | None", owner: object, thread: "threading.Thread | None", task: object) -> None:
        self.lock = lock
        self.owner = owner  # see _block_owner
        self.pid = os.getpid()
        self.thread = thread
        self.task = task  # of asyncio, or None


class _Address(NamedTuple):
    """One of the configured addresses."""

    scheme: str
    netloc: str  # without user and password
    host: str
    port: int
    path: str
    authorization: str  # the header for user and password, or ""
    is_name: bool  # the host is no IP address

    def __repr__(self) -> str:
        return "%s://%s%s" % (self.scheme, self.netloc, self.path)


class _Node(NamedTuple):
    """Where a request goes. A DNS name is one node until it is resolved, and then one for each IP address."""

    address: _Address
    family: int = 0
    sockaddr: tuple = ()

    def __repr__(self) -> str:
        return "%r (%s)" % (self.address, self.sockaddr[0]) if self.sockaddr else repr(self.address)


class _Lookup:
    """One query for a DNS name. It runs in a thread of its own, because getaddrinfo has no timeout."""

    def __init__(self, address: _Address) -> None:
        self.address = address
        self.started_at = _clock()
        self.done = threading.Event()
        self.error = "timed out"  # "" after a success
        self.has_failed_node = False

    def finish(self, error: str) -> None:
        self.error = error
        self.done.set()

    def is_outdated(self) -> bool:
        max_age = _DNS_RETRY_INTERVAL if self.error or self.has_failed_node else _DNS_MAX_AGE
        return self.done.is_set() and _clock() >= self.started_at + max_age


class _ClusterCheck:
    """Compares the cluster of each response with the expected one, or else with that of the first response."""

    def __init__(self, value: "str | None") -> None:
        self.source = "LOCKD_CLUSTER_ID" if value is None else "cluster_id (in place of LOCKD_CLUSTER_ID)"
        if value is None:
            value = os.environ.get("LOCKD_CLUSTER_ID", "")
        if not isinstance(value, str):
            raise TypeError("cluster_id must be a str, not %s" % type(value).__name__)
        value = _clean(value)
        if value and not re.fullmatch(r"[A-Za-z2-7]{24}", value):
            raise LockdError('%s is malformed: copy the id from "lockd cluster status"' % self.source, status=400)
        self.expected = value.upper()
        self.foreign_streak = 0  # responses since the last one of the expected cluster
        self.sightings = {}  # "first" and "second": an id with its node. setdefault needs no mutex.

    def check(self, node: _Node, status: int, actual: str) -> "LockdError | None":
        """Return a retryable error if a response must not be used. actual is its header Lockd-Cluster."""
        if not self.expected:
            if actual:
                self.warn_of_second(node, actual)
            return None
        if actual == self.expected:
            self.foreign_streak = 0
        # The errors of a proxy, or of a node that is starting, have no id.
        if actual == self.expected or not actual and status >= 300 and status != 421:
            return None
        self.foreign_streak += 1
        found = "the node belongs to cluster " + actual if actual else "the response has no header Lockd-Cluster"
        code = "wrong_cluster" if actual or status == 421 else "outcome_unknown"
        error = LockdError("%s is %s, but %s" % (self.source, self.expected, found), {"code": code}, status)
        error._is_retryable = True
        return error

    def warn_of_second(self, node: _Node, actual: str) -> None:
        sighting = (actual, node)
        first = self.sightings.setdefault("first", sighting)
        if first[0] != actual and self.sightings.setdefault("second", sighting) is sighting:
            logging.getLogger("lockd").warning(
                "the addresses lead to two clusters, which can both grant a lock: %s at %s, and %s at %s; "
                "set LOCKD_CLUSTER_ID to the right one", *first, *sighting
            )


class _TLSFiles:
    """The caller's SSL context, or else one that follows the files which the environment names."""

    def __init__(self, context: object) -> None:
        names = ("LOCKD_CACERT", "LOCKD_CLIENT_CERT", "LOCKD_CLIENT_KEY")
        self.paths = [] if context else [_path_from_environment(name) for name in names]
        versions = self.read_versions()
        self.loaded = (versions, context or _create_ssl_context(*self.paths))  # one value, for other threads

    def read_versions(self) -> list:
        versions = []
        for path in filter(None, self.paths):
            try:
                info = os.stat(path)
                versions.append((info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns))
            except OSError:
                versions.append(None)  # loading reports it
        return versions

    def context(self) -> object:
        """Return the context. While the files are being replaced and do not load, the last one counts."""
        loaded_versions, context = self.loaded
        versions = self.read_versions()
        if versions != loaded_versions:
            try:
                context = _create_ssl_context(*self.paths)
            except OSError as e:
                logging.getLogger("lockd").warning("the earlier certificates stay in use: %s", e)
            self.loaded = (versions, context)
        return context


class _Lane:
    """Renews some of a client's locks, with its own requests, pauses and node.

    Locks for which the last response had an error use a second lane. So a group without a leader
    does not delay the locks of the others.
    """

    def __init__(self):
        self.retry_at = 0
        self.node = None  # that gets the next keepalive; None for the client's current one


class _Grant:
    """One grant of a Lock, with its lease. Once it is lost or released, it is never held again."""

    def __init__(self, client, description, path, sent_at, grant, on_lost):
        self.tokens = [g["token"] for g in grant.get("grants", [grant])]
        self.slots = [slot for g in grant.get("grants", [grant]) for slot in g.get("slots", [])]
        self.resources = [name for g in grant.get("grants", [grant]) for name in g.get("resources", [])]
        self._client = client
        self._description = description
        self._path = path
        self._on_lost = on_lost
        self._lease = grant["lease"]  # the secret of the holder
        self._end_reason = None  # why the lock is not held any more
        self._is_released = False
        self._was_lost = False  # before it was released
        self._is_being_told = False  # it is lost, and on_lost has not returned yet
        self._pid = os.getpid()
        self._block_thread = None  # that has used it for a with statement
        self._lane = client._healthy_lane
        self._renewal_error = None  # of the last keepalive
        self._valid_until = 0  # when others may get the lock
        self._extend(_clock(), sent_at, grant)

    @property
    def lost(self):
        """Whether others may have the lock."""
        with self._client._changed:
            self._lose_if_expired(_clock())
            return self._end_reason is not None

    def check(self):
        """Raise LockLost if others may have the lock."""
        if self.lost:
            raise LockLost("%s: %s" % (self._description, self._end_reason))

    def release(self):
        """See Lock.release."""
        with self._client._changed:
            if self._is_released:
                return
            now = _clock()
            self._lose_if_expired(now)
            lost_reason, self._end_reason = self._end_reason, "it was released"
            self._is_released = True
            self._client._held.discard(self)
            self._client._changed.notify_all()
            time_left = self._valid_until - now
        if time_left > 0 and self._pid == os.getpid():  # the parent may still be stopping its work
            try:
                answer = self._client._release(self._path, self._lease, min(time_left, _RELEASE_TIMEOUT))
                # The release of several locks succeeds if any of them was still held.
                if len(self.tokens) > 1 and len(answer["released"]) < len(self.tokens):
                    lost_reason = lost_reason or "one of the locks was taken away"
            except LockLost as e:
                lost_reason = lost_reason or e
            except LockdError as e:
                if not lost_reason:
                    raise LockdError("release %s: no node has confirmed it: %s" % (self._description, e)) from e
        if lost_reason:
            self._was_lost = True
            raise LockLost("%s: %s" % (self._description, lost_reason))

    # The methods below are called with client._changed.

    def _extend(self, now, sent_at, answer):
        """Apply an answer that promises the lock for some time."""
        self._valid_until = max(self._valid_until, _valid_until(sent_at, answer))
        self._renew_at = max(self._valid_until - self._client._ttl * 2 / 3, now + self._client._ttl / 10)

    def _apply_renewal(self, now, sent_at, result):
        """Apply the answer to a keepalive. Return an error if it should be repeated soon."""
        self._lose_if_expired(now)  # an answer that came too late does not bring the lock back
        code, lost = result.get("code"), result.get("lost")
        if code == "lease_not_found":
            self._lose("it was taken away, or its lease has expired")
            self._valid_until = 0
        elif code:
            return LockdError("the answer to the keepalive is " + code)
        elif lost:
            self._lose("it was taken away: " + lost[0]["reason"])
        elif self in self._client._held:
            self._lease = result.get("lease", self._lease)
            self._extend(now, sent_at, result)

    def _lose_if_expired(self, now):
        if now >= self._valid_until:
            self._lose("it was not renewed in time: %s" % (self._renewal_error or "the process stood still"))

    def _lose(self, reason):
        if self in self._client._held:
            self._client._held.discard(self)
            self._end_reason = reason
            if self._on_lost:
                self._is_being_told = True
                self._client._untold.append(self)
            self._client._changed.notify_all()


class _Cancellation:
    """Lets another thread end one wait for a lock."""

    def __init__(self) -> None:
        self.is_cancelled = False
        self.answers = queue.SimpleQueue()  # unlike a Queue, it is safe in a signal handler
        self.cleanup = None  # the thread that releases a late grant

    def cancel(self) -> None:
        """End the wait, even if it has not begun yet. This never blocks."""
        self.is_cancelled = True
        self.answers.put((None, None))

    def join(self) -> None:
        """Wait until a wait that has ended has left nothing behind."""
        if self.cleanup:
            self.cleanup.join()


class _Acquisition:
    """Requests under one Idempotency-Key, which stand for one place in the queue.

    Two of them wait at any time, at different nodes. So one keeps the place if the node or the
    connection of the other one fails.
    """

    def __init__(self, client, description, path, body, wait, cancellation):
        self.client = client
        self.cancellation = cancellation
        self.description = description
        self.path = _action_path(path, "acquire")
        self.release_path = path
        self.end = math.inf if wait is None else _clock() + wait
        # A repeated request must be the same, so all have the same wait. The last one ends with
        # the whole wait. So its refusal is certain.
        if wait is None:
            wait = _MAX_REQUEST_WAIT
        elif wait > 2 * _ALONE_INTERVAL:
            wait = min(wait * 2 / 3, _MAX_REQUEST_WAIT)
        self.supersedes = "supersede" in body
        if self.supersedes:
            wait = min(wait, _SHORT_REQUEST_WAIT)
        self.request_wait = wait
        self.body = dict(body, wait=_format_duration(wait))
        self.key = uuid.uuid4().hex
        self.confirmed_at = _clock()  # until when the key was certainly not superseded
        self.open_requests = []
        self.answers = cancellation.answers  # pairs of a request and its answer or LockdError
        self.last_error = None
        self.was_reached = False  # a node may have received a request
        self.may_be_queued = False  # and did not refuse it as unavailable
        self.node_failures = {}  # by _Node: its last error
        self.closed_answers = 0  # in a row: see is_cluster_closed

    def run(self):
        """Return when the granted request was sent, and the grant."""
        try:
            return self.wait_for_grant()
        except BaseException as e:  # also KeyboardInterrupt
            for request in self.open_requests:
                request.cancel()
            is_refused = e is self.last_error and (not e._is_retryable or self.is_cluster_closed())
            if self.open_requests or self.was_reached and not is_refused:
                # The locks may be granted at this very moment. The process ends after this thread.
                self.start_cleanup()
            if isinstance(e, LockdError):
                e.args = ("lock %s: %s" % (self.description, e),)
            raise

    def start_cleanup(self) -> None:
        cleanup = _Thread(target=self.withdraw, daemon=False)
        try:
            cleanup.start()
        except RuntimeError:  # the system allows no more threads, or the program is exiting
            self.withdraw()
            return
        self.cancellation.cleanup = cleanup
        with self.client._changed:
            self.client._cleanups.add(cleanup)

    def wait_for_grant(self):
        refusal, failures, send_at = None, 0, _clock()
        while True:
            if self.cancellation.is_cancelled:
                self.client._check_open()
                raise _Cancelled("the wait was cancelled")
            now = _clock()
            if now >= self.end + _NO_ANSWER_TIMEOUT:
                raise refusal or self.describe_silence()
            if now >= send_at:
                self.check_confirmed(now)
                send_at = self.send_request(now)
            try:
                request, answer = self.answers.get(timeout=min(send_at, self.end + _NO_ANSWER_TIMEOUT) - now)
            except queue.Empty:
                continue
            if request not in self.open_requests:
                continue  # its key was given up
            now = _clock()
            if isinstance(answer, dict) and _valid_until(request.sent_at, answer) > now:
                return request.sent_at, answer
            is_misdirected = isinstance(answer, LockdError) and answer._status == 421  # so nothing was done
            if request.has_connected and not is_misdirected:
                self.count_answer(answer, now)
            self.open_requests.remove(request)
            if isinstance(answer, (dict, LockLost)):
                if self.supersedes:  # under a new key, it would cancel the newer requests that wait by now
                    raise LockLost("the grant ended before it arrived, and newer requests may be waiting")
                # The locks were granted, and the lease has expired before the answer arrived. The
                # key stands for that grant.
                self.key, self.open_requests = uuid.uuid4().hex, []
            else:
                self.last_error = answer
                if isinstance(answer, LockHeld):
                    refusal = answer
                    self.node_failures.pop(request.node, None)
                    self.confirmed_at = max(self.confirmed_at, min(request.sent_at + self.request_wait, now))
                elif not answer._is_retryable:
                    raise answer
                else:
                    self.node_failures[request.node] = answer
                    has_no_node = not self.open_requests and self.client._are_all_foreign(self.node_failures)
                    if has_no_node or self.is_cluster_closed():
                        raise _with_failures(answer, self.node_failures)
            if refusal and now + self.request_wait / 50 >= self.end:  # clocks may differ by 2 %
                raise refusal
            has_waited = now - request.sent_at > _CALL_TIMEOUT
            if self.open_requests and (has_waited or answer is refusal):
                continue  # the other request keeps the place
            # It is no failure if a proxy ends each request after a while.
            failures = 0 if has_waited else min(failures + 1, 5)
            send_at = now + 0.05 * 2**failures * random.uniform(0.5, 1)

    def check_confirmed(self, now: float) -> None:
        """Raise LockdError if the key may be superseded and forgotten. One more request would cancel its successor."""
        if not self.may_be_queued and not self.open_requests:
            self.confirmed_at = now  # no earlier request can have been superseded
        if self.supersedes and now > self.confirmed_at + _MAX_UNCONFIRMED:
            text = "it may have been superseded: no node has confirmed the wait for %d seconds" % _MAX_UNCONFIRMED
            raise _with_failures(LockdError(text, {"code": "outcome_unknown"}), self.node_failures)

    def count_answer(self, answer: "dict | LockdError", now: float) -> None:
        self.was_reached = True
        if not isinstance(answer, LockdError) or answer.code != "unavailable":
            self.may_be_queued = True
        is_closed = not self.may_be_queued and now + answer._retry_after > self.end + _NO_ANSWER_TIMEOUT
        self.closed_answers = self.closed_answers + 1 if is_closed else 0

    def is_cluster_closed(self) -> bool:
        """Report whether the nodes ask for a retry only after the call would have given up, as after a restore."""
        return not self.open_requests and self.closed_answers >= len(self.client._nodes)

    def describe_silence(self) -> LockdError:
        for request in self.open_requests:
            self.node_failures.setdefault(request.node, LockdError("no response"))
        return _with_failures(self.last_error or LockdError("no node has answered in time"), self.node_failures)

    def send_request(self, now):
        """Send the request to one more node. Return when to send it again."""
        interval = _REPEAT_INTERVAL if self.open_requests else _ALONE_INTERVAL
        if self.supersedes:
            interval = min(interval, _SHORT_REPEAT_INTERVAL)
        busy_nodes = [request.node for request in self.open_requests]
        request = _Request(self.client, self.path, self.body, self.request_wait + _CALL_TIMEOUT, self.key, busy_nodes)
        self.open_requests.append(request)
        _Thread(target=request.deliver, args=(self.answers,), daemon=True).start()
        last = self.end - self.request_wait
        if last <= now:
            return math.inf
        return last if last <= now + interval + 5 else now + interval

    def withdraw(self) -> None:
        """Take the key out of the queue, and give up its grant. A proxy may hide that the requests were closed."""
        try:
            separator = "&" if "?" in self.path else "?"
            answer = self.client._call(self.path + separator + "cancel=true", self.body, _WITHDRAW_TIMEOUT, self.key)
            if "lease" in answer:  # a proxy has dropped the query
                self.client._release(self.release_path, answer["lease"], _CALL_TIMEOUT)
        except LockdError as e:
            # Older nodes refuse the parameter. They have no supersede, with which one more acquire could cancel others.
            if not e._is_retryable and not self.supersedes:
                self.release_late_grant()

    def release_late_grant(self):
        """Release the locks if they were granted just when the caller gave up."""
        time.sleep(_PLACE_TIMEOUT)
        body = dict(self.body, wait="0ms")
        for _ in range(len(self.client._nodes) + 1):
            try:
                grant = _Request(self.client, self.path, body, _CALL_TIMEOUT, self.key).send()
                self.client._release(self.release_path, grant["lease"], _CALL_TIMEOUT)
                return
            except LockdError as e:
                if e.code == "idempotency_mismatch":
                    body = self.body  # the key has a grant, which the same request brings again
                elif not e._is_retryable:
                    return  # the key has no grant


class _Request:
    """One request to one node."""

    def __init__(self, client, path, body, timeout, key="", busy_nodes=(), node=None):
        self.client = client
        self.node = node or min(client._nodes, key=busy_nodes.count)
        self.path = path
        self.body = None if body is None else json.dumps(body)
        self.timeout = timeout
        self.headers = {"Content-Type": "application/json", "Connection": "close"}
        if key:
            self.headers["Idempotency-Key"] = key
        if client._cluster.expected:
            self.headers["Lockd-Cluster"] = client._cluster.expected
        self.unreachable_nodes = []  # of the same DNS name
        self.is_cancelled = False
        self.has_connected = False
        self.url = self.node.address
        if self.url.scheme == "https":
            self.connection = http.client.HTTPSConnection(self.url.netloc, context=client._tls.context())
        else:
            self.connection = http.client.HTTPConnection(self.url.netloc)
        if self.url.is_name:
            # Only the socket is ours, so the Host header and the name that TLS checks stay those of the address.
            self.connection._create_connection = self.connect_by_name
        if self.url.authorization:
            self.headers["Authorization"] = self.url.authorization  # an access token replaces it

    def connect_by_name(self, host_and_port: tuple, timeout: float, source_address: object) -> socket.socket:
        """Connect to the node, or else to another one of its name: a server may listen on IPv4 or IPv6 alone."""
        failures = []
        for node in self.client._locate(self.node, self.timeout):
            if failures:
                self.client._avoid(self.node)
            self.node = node
            try:
                return _connect(node, timeout)
            except OSError as e:
                failures.append("%s: %s" % (node.sockaddr[0], e))
                self.unreachable_nodes.append(node)
            if self.is_cancelled:
                break
        raise OSError(", ".join(failures))

    def send(self):
        """Return the JSON object of the answer, or raise a LockdError."""
        token = self.client._read_token()
        if token:
            if self.url.scheme != "https" and self.url.host not in ("localhost", "127.0.0.1", "::1"):
                raise LockdError("%s gets no access token without https" % (self.url,), status=401)
            self.headers["Authorization"] = "Bearer " + token
        self.sent_at = _clock()
        try:
            self.connection.timeout = min(_CONNECT_TIMEOUT, self.timeout)
            self.connection.connect()
            self.connection.sock.settimeout(self.timeout)
            if self.is_cancelled:
                raise OSError("the request was cancelled")
            self.has_connected = True
            method = "GET" if self.body is None else "POST"
            self.connection.request(method, self.url.path + self.path, self.body, self.headers)
            response = self.connection.getresponse()
            status, text = response.status, response.read()
        except (OSError, ValueError, http.client.HTTPException) as e:
            is_untrusted = re.search("self.signed|local issuer", getattr(e, "verify_message", ""))
            advice = "; name the file of the right CA in LOCKD_CACERT" if is_untrusted else ""
            error = LockdError("ask %s: %s%s" % (self.node if self.has_connected else self.url, e, advice))
        else:
            self.check_cluster(status, response.getheader("Lockd-Cluster", ""))
            answer = _parse_answer(text)
            if status == 200 and answer or status == 204 and self.path.endswith(("?cancel=true", "&cancel=true")):
                return answer
            if not answer and re.search(b"HTTP request.*HTTPS", text):
                answer = {"detail": "%s expects TLS: use an https:// address" % (self.url,)}
            error = _error_of(status, answer)
            if status == 401 and self.client._is_stale(token):
                error._is_retryable = True
        finally:
            self.connection.close()
        error._node = self.node
        if error._is_retryable:
            self.client._avoid(self.node)
        raise error

    def check_cluster(self, status: int, cluster: str) -> None:
        """Raise LockdError, and skip the node, if its response may come from another cluster."""
        error = self.client._cluster.check(self.node, status, cluster)
        if error:
            error._node = self.node
            # A server that listens on IPv4 or IPv6 alone will never respond at the other address of its name.
            error._foreign_nodes = [self.node] + [n for n in self.unreachable_nodes if n.family != self.node.family]
            self.client._avoid(self.node)
            raise error

    def deliver(self, answers):
        """Send the request, and put the answer or the error into a queue."""
        try:
            answers.put((self, self.send()))
        except LockdError as e:
            answers.put((self, e))

    def cancel(self):
        """End the request, which another thread has sent."""
        self.is_cancelled = True
        sock = self.connection.sock
        if sock:
            try:
                sock.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass  # the connection has ended


class _Condition(threading.Condition):
    """A Condition whose with statement runs no Python code.

    A KeyboardInterrupt in that code would leave it locked, which stops all renewals and on_lost.
    """

    __enter__ = property(operator.attrgetter("_mutex.__enter__"))
    __exit__ = property(operator.attrgetter("_mutex.__exit__"))

    def __init__(self) -> None:
        self.get_ident = threading.get_ident  # shows which kind of thread the mutex can tell apart
        self._mutex = threading.RLock()
        super().__init__(self._mutex)


class _Thread(threading.Thread):
    """A thread that runs none of the program's code, and so does no work under a lock."""


def _start_thread(target, argument, kind=threading.Thread):
    """Start a thread. Return False if the system allows no more threads at the moment."""
    try:
        kind(target=target, args=(argument,), daemon=True).start()
    except RuntimeError:
        return False
    return True


_process_mutexes = {}  # by pid, because a fork can copy a mutex that is locked


def _process_mutex() -> Any:
    return _process_mutexes.setdefault(os.getpid(), threading.RLock())


@functools.lru_cache(maxsize=None)  # once is enough
def _warn_of_uwsgi_without_threads() -> None:
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        logging.getLogger("lockd").warning("start uWSGI with --enable-threads, or no lock is renewed between requests")


def _connect(node: _Node, timeout: float) -> socket.socket:
    sock = socket.socket(node.family, socket.SOCK_STREAM)
    try:
        sock.settimeout(timeout)
        sock.connect(node.sockaddr)
    except BaseException:
        sock.close()
        raise
    return sock


def _with_failures(error: LockdError, failures: "dict[_Node, LockdError]") -> LockdError:
    """Add each node's failure to an error. The last one alone can hide that the only live node is not trusted."""
    texts = [] if error in failures.values() else [str(error)]
    for node, failure in failures.items():
        text = str(failure)
        texts.append(text if text.startswith("ask ") else "ask %s: %s" % (node, text))
    error.args = ("; ".join(dict.fromkeys(texts)),)
    return error


def _block_owner(frame: Any) -> object:
    """Return the frame or the ExitStack on whose behalf the __enter__ or __exit__ in frame runs.

    The blocks of one owner end in reverse order. Those of one thread need not: a pool resumes generators anywhere.
    """
    while True:
        if frame.f_globals is vars(contextlib):
            stack = frame.f_locals.get("self")
            if isinstance(stack, (contextlib.ExitStack, contextlib.AsyncExitStack)):
                return getattr(stack, "_exit_callbacks", stack)  # pop_all() moves these to another stack
        if frame.f_code.co_name not in ("__enter__", "__exit__") or not frame.f_back:
            return frame
        frame = frame.f_back


def _current_task() -> object:
    asyncio = sys.modules.get("asyncio")  # without it there are no tasks, and it is slow to import
    try:
        return asyncio.current_task() if asyncio else None
    except RuntimeError:  # this thread runs no event loop
        return None


def _refuse_lazy_function(fn: Callable) -> None:
    """Raise TypeError unless a call of fn runs its code, which is what the lock has to cover."""
    if not callable(fn):
        raise TypeError("lockd needs a function, not %s" % type(fn).__name__)
    inner = inspect.unwrap(fn)  # contextlib.contextmanager hides a generator function
    if inspect.iscoroutinefunction(fn) or inspect.isasyncgenfunction(inner) or inspect.isgeneratorfunction(inner):
        raise _lazy_error(fn)


def _refuse_lazy_result(fn: Callable, result: object) -> object:
    """Return the result of fn, unless it shows that fn only wraps a generator or coroutine function."""
    if inspect.iscoroutine(result):
        result.close()  # or Python warns that it was never awaited
    if inspect.iscoroutine(result) or inspect.isasyncgen(result) or inspect.isgenerator(result):
        raise _lazy_error(fn)
    return result


def _lazy_error(fn: Callable) -> TypeError:
    return TypeError(
        "%s returns a generator or coroutine, which would run after the lock is released: "
        "use a with statement inside a generator, and lockd_asyncio in a coroutine" % getattr(fn, "__name__", "it")
    )


def _decode(data: bytes) -> str:
    """Decode a file. Windows PowerShell writes UTF-16."""
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf16 else "utf-8", errors="replace")


def _clean(text: str) -> str:
    """Remove what editors and env files leave around a value: a BOM, white space and one pair of quotes."""
    text = text.strip().lstrip("\ufeff").strip()
    if text[:1] in ("'", '"') and text[1:].find(text[0]) == len(text) - 2 >= 0:
        text = text[1:-1].strip()
    return text


def _path_from_environment(variable: str) -> str:
    path = os.environ.get(variable, "")
    return path if os.path.exists(path) else _clean(path)


def _parse_token(text: str, source: str) -> str:
    """Return the token in a variable or a file, or "" if it is blank."""
    token = _clean(re.sub(r"(?i)^bearer\s+", "", _clean(text)))
    if not re.fullmatch(r"[!-~]*", token) or re.search("[\"']", token) or token.lower() == "bearer":
        raise LockdError("%s is malformed: it must contain one access token and nothing else" % source, status=401)
    return token


def _token_from_environment() -> str:
    token = _parse_token(os.environ.get("LOCKD_TOKEN", ""), "LOCKD_TOKEN")
    if re.fullmatch(r"[0-9,]*", token):  # under "lockd run", these are the fencing tokens
        return ""
    if not token.startswith("lockd_") and not _JWT.fullmatch(token):
        raise LockdError('LOCKD_TOKEN is malformed: an access token begins with "lockd_", or is a JWT', status=401)
    return token


def _has_just_expired(token: str) -> bool:
    """Report whether a token is a JWT whose successor may still arrive."""
    parts = _JWT.fullmatch(token)
    if not parts:
        return False
    try:
        age = time.time() - json.loads(base64.urlsafe_b64decode(parts[1] + "=="))["exp"]
    except (ValueError, TypeError, KeyError, OverflowError):
        return False
    return -_MAX_CLOCK_LEAD <= age < _MAX_TOKEN_GAP


def _parse_addresses(addrs: "str | list[str]", source: str) -> "list[_Address]":
    if isinstance(addrs, str):
        addrs = _clean(addrs).split(",")
    addresses = []
    for number, text in enumerate(filter(None, map(_clean, addrs)), 1):
        address = _parse_address(text)
        if not address:  # the message leaves out the text, any part of which may be a password
            raise LockdError(
                "address %d of %s is malformed: write host:port or https://[user:password@]host[:port][/path], with "
                "commas between addresses, and percent-encode special characters in a password" % (number, source),
                status=400,
            )
        addresses.append(address)
    return list(dict.fromkeys(addresses)) or [_parse_address("127.0.0.1:8080")]


def _parse_address(text: str) -> "_Address | None":
    """Return None if the address is malformed."""
    try:
        url = urllib.parse.urlsplit(text if "://" in text else "http://" + text)
        port = url.port
    except ValueError:
        return None
    netloc = url.netloc.rpartition("@")[2]
    is_password_cut = "@" in url.path + url.query + url.fragment  # by a slash or the like in it
    if not url.hostname or is_password_cut or re.search(r"[\x00-\x1f\x7f]", text):
        return None
    if re.search(r"[\s\"';]", netloc) or not re.fullmatch(r"[!#-~]*", url.path):
        return None
    authorization = ""
    if url.username or url.password:
        pair = urllib.parse.unquote_to_bytes(os.fsencode("%s:%s" % (url.username, url.password or "")))
        authorization = "Basic " + base64.b64encode(pair).decode()
    if port is None:
        port = 443 if url.scheme == "https" else 80
    return _Address(url.scheme, netloc, url.hostname, port, url.path.rstrip("/"), authorization, _is_name(url.hostname))


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


def _create_ssl_context(authority, certificate, key):
    """Return the context that the environment asks for, or None for the default."""
    if not authority and not certificate:
        return None
    import ssl  # which some builds of Python do not have

    with _blaming("LOCKD_CACERT"):
        context = ssl.create_default_context(cafile=authority or None)
    if certificate:
        with _blaming("LOCKD_CLIENT_CERT or LOCKD_CLIENT_KEY"):
            context.load_cert_chain(certificate, key or None)
    return context


@contextlib.contextmanager
def _blaming(variable: str) -> "Iterator[None]":
    """Name a variable in an OSError from the block, because ssl does not say which file it could not load."""
    try:
        yield
    except OSError as e:
        e.strerror = "%s: %s" % (variable, e.strerror or e)
        raise


def _lock_path(namespace: str, lock: str) -> str:
    return "/v1/namespaces/%s/locks/%s" % (urllib.parse.quote(namespace, safe=""), urllib.parse.quote(lock, safe=""))


def _action_path(path: str, action: str) -> str:
    """Append an action such as "release" to a path that ends with a slash, or with a slash and a query."""
    directory, mark, query = path.partition("?")
    return directory + action + mark + query


def _parse_name(name):
    """Split a name at its first slash: that of a lock may have more."""
    if not isinstance(name, str):
        advice = ": pass several names as separate arguments" if isinstance(name, (list, tuple, set)) else ""
        raise TypeError("the name of a lock must be a str, not %s%s" % (type(name).__name__, advice))
    namespace, slash, lock = name.partition("/")
    if not slash:
        namespace, lock = "default", name
    if not namespace or lock in ("", ".", ".."):
        raise ValueError('%r does not name a lock: write "namespace/lock"' % name)
    return namespace, lock


def _check_seconds(argument: str, value: object) -> None:
    if not isinstance(value, numbers.Real):
        raise TypeError("%s must be a number of seconds, not %s" % (argument, type(value).__name__))


def _slot_terms(shared: bool, limit: "int | None", slots: bool, pool: "Sequence[str] | None") -> "dict[str, Any]":
    """Return the members of a request that ask for slots. Other requests have none: older nodes refuse them."""
    if pool is None and not slots:
        return {}
    if shared:
        raise ValueError("a shared lock has no slots and no pool")
    if pool is None:
        if limit is None:
            raise ValueError("slots needs a limit")
        return {"slots": True}
    # The order of a set differs between processes, so their pools would conflict.
    if isinstance(pool, str) or not isinstance(pool, Sequence) or not all(isinstance(name, str) for name in pool):
        raise TypeError('pool must be a list of str, such as ["gpu-a", "gpu-b"]')
    if not pool:
        raise ValueError("pool needs at least one resource")
    return {"pool": list(pool)}  # a copy, because retries must have the same body


def _format_duration(seconds):
    return "%dms" % (seconds * 1000)


def _parse_answer(text):
    """Return the JSON object in an answer. That of an answer which is not lockd's is empty."""
    try:
        answer = json.loads(text)
    except ValueError:
        answer = None
    return answer if isinstance(answer, dict) else {}


def _error_of(status, problem):
    """Return the exception for an answer other than success."""
    code, holders = problem.get("code"), problem.get("holders")
    if code == "lock_held":
        text = "others came first, or the lock is closed by a lock-delay"
        if holders:
            text = 'held by "%s"' % (holders[0]["owner"] or holders[0]["lease_id"])
        return LockHeld(text, problem, status)
    if code == "superseded":
        successor = problem.get("superseded_by", {})
        name = successor.get("owner") or successor.get("lease_id")
        return Superseded('superseded by "%s"' % name if name else "superseded by a newer request", problem, status)
    text = problem.get("detail") or code or "status %d from something that is not lockd" % status
    kind = LockLost if code in ("lease_not_found", "not_holder") else LockdError
    return kind(text, problem, status)


def _valid_until(sent_at, answer):
    """Return until when the answer to a request that was sent at sent_at can be relied on."""
    promised = (answer.get("waited_ms", 0) + answer.get("expires_in_ms", 0)) / 1000
    return sent_at + promised * 0.98 - 0.1  # clocks may differ by 1 % each way


def _clock():
    """Return a time that also runs while the machine sleeps, if the system has one."""
    # On macOS, CLOCK_MONOTONIC runs then, and time.monotonic() does not.
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic() if clock is None else time.clock_gettime(clock)


_clients = weakref.WeakSet()


def _leave_locks_to_parent():
    """Forget the locks in a child process after a fork."""
    for client in list(_clients):
        client._leave_locks_to_parent()


def _flush_files() -> bool:
    """Write what the program's open files have buffered. Return whether that has succeeded."""
    for file in gc.get_objects():
        # Unlike isinstance, this runs no code of a lazy proxy.
        if issubclass(type(file), (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)):
            try:
                file.flush()
            except ValueError:
                pass  # it is closed or detached
            except OSError as e:
                logging.getLogger("lockd").warning("the locks are left to expire, because a flush has failed: %s", e)
                return False
    return True


@atexit.register
def _release_at_exit() -> None:
    """Release the locks that are still held, unless a thread may still be working under one.

    Python has joined all other threads by now, except the daemon threads. Any thread may use any Lock, so a
    single daemon thread of the program is a reason to let the leases expire instead.
    """
    current = threading.current_thread()
    if any(thread is not current and not isinstance(thread, _Thread) for thread in threading.enumerate()):
        return
    # multiprocessing joins its processes in an exit handler too, which may run after this one.
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing and multiprocessing.active_children():
        return
    # Python itself flushes files only after the exit handlers, when the next holder may be writing.
    if not any(client._held for client in list(_clients)) or not _flush_files():
        return
    for client in list(_clients):
        if client._pid != os.getpid():  # a fork in C code runs no hooks
            continue
        with client._changed:
            grants = list(client._held)
            client._held.clear()
            for grant in grants:
                grant._end_reason, grant._is_released = "it was released at exit", True
        client._release_all(grants, _EXIT_TIMEOUT)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_locks_to_parent)
