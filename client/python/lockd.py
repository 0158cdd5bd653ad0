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
"""

import contextlib
import http.client
import json
import logging
import math
import os
import queue
import random
import socket
import sys
import threading
import time
import urllib.parse
import uuid
import weakref
from typing import Iterator

__all__ = ["Client", "ClientClosed", "Lock", "LockdError", "LockHeld", "LockLost"]
__version__ = "0.3.0.dev0"

# Times are in seconds.
_CONNECT_TIMEOUT = 2
_CALL_TIMEOUT = 3  # how much longer than its wait a request may take
_MAX_REQUEST_WAIT = 50  # many proxies end a request after a minute
_REPEAT_INTERVAL = 24  # less than half of that, so that two requests wait at any time
_ALONE_INTERVAL = 3  # the same while only one request waits, whose node may hang
_NO_ANSWER_TIMEOUT = 10  # how much longer than its wait an acquisition may take if no node answers
_RELEASE_TIMEOUT = 10
_PLACE_TIMEOUT = 1.5  # longer than a cluster keeps the place of a client that has disconnected
_MAX_KEEPALIVE_LEASES = 1000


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


class ClientClosed(LockdError):
    """The client was closed before the call, or while it waited."""


class _Cancelled(LockdError):
    """Another thread has cancelled the wait."""


class Client:
    """Takes locks from one cluster, and keeps them. Any number of threads may use it.

    addrs        are the addresses of some or all nodes, in a list or with commas between them, such
                 as "10.0.0.1:8080,10.0.0.2:8080" or "https://lockd.example.com". They are asked in
                 turn when one does not answer. The default is the environment variable LOCKD_ADDR,
                 or else 127.0.0.1:8080.
    owner        tells others who holds the locks. The default names the program and the host.
    ttl          is for how many seconds a lock stays closed to others after its holder has crashed.
    ssl_context  is for addresses with https. The default trusts the authority in the file LOCKD_CACERT,
                 or else those of the system, and shows LOCKD_CLIENT_CERT with its LOCKD_CLIENT_KEY.

    The access token in LOCKD_TOKEN, or in the file LOCKD_TOKEN_FILE, is sent with each request, but
    without https only to this machine. The file may change at any time.

    After a fork, the locks stay with the parent process. The child can use the client for others.
    """

    def __init__(self, addrs=None, owner=None, ttl=30, ssl_context=None):
        if addrs is None:
            addrs = os.environ.get("LOCKD_ADDR", "")
        if isinstance(addrs, str):
            addrs = addrs.split(",")
        addrs = [addr.strip().rstrip("/") for addr in addrs if addr.strip()] or ["127.0.0.1:8080"]
        urls = (addr if "://" in addr else "http://" + addr for addr in addrs)
        self._nodes = list(dict.fromkeys(urls))  # the first is asked next
        program = os.path.basename(sys.argv[0]) or "python"
        self._owner = "%s on %s" % (program, socket.gethostname()) if owner is None else owner
        self._ttl = ttl
        self._ssl_context = ssl_context or _create_ssl_context()
        self._token_file = os.environ.get("LOCKD_TOKEN_FILE")
        token = os.environ.get("LOCKD_TOKEN", "")  # under "lockd run", this may be the fencing token
        self._token = token if token.startswith("lockd_") and not self._token_file else ""
        self._is_closed = False
        self._reset()
        _clients.add(self)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        self.close()

    def _reset(self):
        self._changed = threading.Condition()  # guards the fields below, and those of the locks
        self._held = set()
        self._turns = {}  # by Lock: the thread that is in its block, and then those that wait to enter
        self._untold = []  # lost locks whose on_lost was not called yet
        self._has_thread = False
        self._healthy_lane, self._failing_lane = _Lane(), _Lane()
        self._waits = {}  # by _Cancellation: the thread that is acquiring
        self._cleanups = weakref.WeakSet()  # threads that release late grants

    def _read_token(self):
        """Return the access token. While its file is being replaced, the last one counts."""
        if self._token_file:
            try:
                with open(self._token_file) as f:
                    self._token = f.read().strip() or self._token
            except OSError:
                pass
            if not self._token:
                raise LockdError("the file LOCKD_TOKEN_FILE has no access token: " + self._token_file, status=401)
        return self._token

    def lock(self, *names, wait=None, shared=False, limit=None, permits=None, on_lost=None):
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

        The lock is held when this call returns. Later with statements take it again, on the same terms.
        """
        return self._lock(names, wait, shared, limit, permits, on_lost, _Cancellation())

    def close(self) -> None:
        """Cancel all waits, and release all locks. Later calls raise ClientClosed, except close.

        Every lock counts as lost immediately. One that is in a with block is released only when the block
        ends, because the work may not have stopped yet. close waits for the blocks of other threads, but
        at most until their leases expire. Any thread or signal handler may call it.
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
        try:
            with self._changed:
                self._waits[cancellation] = threading.current_thread()
                self._check_open()
            yield
        finally:
            with self._changed:
                self._waits.pop(cancellation, None)
                self._changed.notify_all()

    def _lock(self, names, wait, shared, limit, permits, on_lost, cancellation):
        """Like lock, but raise _Cancelled if another thread cancels the wait before the grant arrives."""
        names = [_parse_name(name) for name in names]
        mode = "shared" if shared else "exclusive" if limit is None else "permit"
        terms = {"mode": mode, "limit": limit, "permits": permits}
        body = {"ttl": _format_duration(self._ttl), "owner": self._owner}
        if len(names) == 1:
            path = "/v1/namespaces/%s/locks/%s/" % tuple(urllib.parse.quote(part, safe="") for part in names[0])
            body.update(terms)
        else:
            path = "/v1/multilock/"
            body["locks"] = [dict(terms, namespace=namespace, lock=lock) for namespace, lock in names]
        description = ", ".join("/".join(name) for name in names)
        return Lock(self, description, path, body, wait, on_lost, cancellation)

    def _keep(self, lock):
        """Renew a lock until its end."""
        with self._changed:
            self._check_open()
            if not self._has_thread:
                # Without it, nobody would keep the lock: so the lock is added after that.
                _Thread(target=self._keep_locks, daemon=True).start()
                self._has_thread = True
            self._held.add(lock)
            self._changed.notify_all()

    def _keep_locks(self):
        """Renew the locks and watch over their ends, until none is left."""
        with self._changed:
            try:
                while self._held or self._untold:
                    now = _clock()
                    for lock in list(self._held):
                        lock._lose_if_expired(now)
                    self._untold = [lock for lock in self._untold if not _start_thread(lock._on_lost, lock)]
                    # Timers stand still while the machine sleeps, and leases do not.
                    wake_at = min([now + 1] + [lock._valid_until for lock in self._held])
                    for lane in (self._healthy_lane, self._failing_lane):
                        wake_at = min(wake_at, self._start_renewal(lane, now))
                    self._changed.wait(max(wake_at - now, 0))
            finally:
                self._has_thread = False
                self._healthy_lane.node = None

    def _start_renewal(self, lane, now):
        """Renew the locks of a lane if that is due. Return when to look at the lane again."""
        locks = [lock for lock in self._held if lock._lane is lane]
        if not locks or lane.is_renewing:
            return math.inf
        batch = sorted(locks, key=lambda lock: lock._renew_at)[:_MAX_KEEPALIVE_LEASES]
        renew_at = max(batch[0]._renew_at, lane.retry_at)
        if renew_at > now:
            return renew_at
        # In a thread of its own, because a lock can expire meanwhile.
        lane.is_renewing = _start_thread(lambda batch: self._renew(lane, batch), batch, _Thread)
        return math.inf if lane.is_renewing else now + self._ttl / 30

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
            next_node = nodes[(nodes.index(request.node) + 1) % len(nodes)]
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
            lane.is_renewing = False
            self._changed.notify_all()

    def _avoid(self, node):
        """Ask another node next."""
        if self._nodes[0] == node:
            self._nodes = self._nodes[1:] + self._nodes[:1]

    def _release(self, path, lease, timeout):
        """Release all locks of a lease, and repeat that until a node has answered."""
        end = _clock() + timeout
        key = uuid.uuid4().hex  # with it, a repeated request succeeds if the first one did
        while True:
            try:
                return _Request(self, path + "release", {"lease": lease}, _CALL_TIMEOUT, key).send()
            except LockdError as e:
                if not e._is_retryable or _clock() >= end:
                    raise
                time.sleep(0.1)


class Lock:
    """A lock, or several that are taken together. Any thread may use it.

    Each with statement holds the lock, or raises. The first one uses the grant of Client.lock, and
    later ones take the lock again. Threads take turns, also with a shared lock or a semaphore. A
    thread that is already in the block gets a RuntimeError.

    token is the fencing token of the latest grant, which is greater than those of all earlier
    holders. tokens has one for each lock, in the order of their names.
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
        self._on_lost(self)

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


class _Lane:
    """Renews some of a client's locks, with its own requests, pauses and node.

    Locks for which the last response had an error use a second lane. So a group without a leader
    does not delay the locks of the others.
    """

    def __init__(self):
        self.is_renewing = False
        self.retry_at = 0
        self.node = None  # that gets the next keepalive; None for the client's current one


class _Grant:
    """One grant of a Lock, with its lease. Once it is lost or released, it is never held again."""

    def __init__(self, client, description, path, sent_at, grant, on_lost):
        self.tokens = [g["token"] for g in grant.get("grants", [grant])]
        self._client = client
        self._description = description
        self._path = path
        self._on_lost = on_lost
        self._lease = grant["lease"]  # the secret of the holder
        self._end_reason = None  # why the lock is not held any more
        self._is_released = False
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
        if time_left > 0:
            try:
                self._client._release(self._path, self._lease, min(time_left, _RELEASE_TIMEOUT))
            except LockLost as e:
                lost_reason = lost_reason or e
            except LockdError as e:
                if not lost_reason:
                    raise LockdError("release %s: no node has confirmed it: %s" % (self._description, e)) from e
        if lost_reason:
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
        self.path = path + "acquire"
        self.release_path = path
        self.end = math.inf if wait is None else _clock() + wait
        # A repeated request must be the same, so all have the same wait. The last one ends with
        # the whole wait. So its refusal is certain.
        if wait is None:
            wait = _MAX_REQUEST_WAIT
        elif wait > 2 * _ALONE_INTERVAL:
            wait = min(wait * 2 / 3, _MAX_REQUEST_WAIT)
        self.request_wait = wait
        self.body = dict(body, wait=_format_duration(wait))
        self.key = uuid.uuid4().hex
        self.open_requests = []
        self.answers = cancellation.answers  # pairs of a request and its answer or LockdError
        self.last_error = None
        self.may_be_queued = False  # a request may have had an effect

    def run(self):
        """Return when the granted request was sent, and the grant."""
        try:
            return self.wait_for_grant()
        except BaseException as e:  # also KeyboardInterrupt
            for request in self.open_requests:
                request.cancel()
            if self.open_requests or self.may_be_queued and (e is not self.last_error or e._is_retryable):
                # The locks may be granted at this very moment. The process ends after this thread.
                self.start_cleanup()
            if isinstance(e, LockdError):
                e.args = ("lock %s: %s" % (self.description, e),)
            raise

    def start_cleanup(self) -> None:
        cleanup = _Thread(target=self.release_late_grant, daemon=False)
        try:
            cleanup.start()
        except RuntimeError:  # the system allows no more threads, or the program is exiting
            self.release_late_grant()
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
                raise refusal or self.last_error or LockdError("no node has answered in time")
            if now >= send_at:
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
            self.may_be_queued = True
            self.open_requests.remove(request)
            if isinstance(answer, (dict, LockLost)):
                # The locks were granted, and the lease has expired before the answer arrived. The
                # key stands for that grant.
                self.key, self.open_requests = uuid.uuid4().hex, []
            else:
                self.last_error = answer
                if isinstance(answer, LockHeld):
                    refusal = answer
                elif not answer._is_retryable:
                    raise answer
            if refusal and now + self.request_wait / 50 >= self.end:  # clocks may differ by 2 %
                raise refusal
            has_waited = now - request.sent_at > _CALL_TIMEOUT
            if self.open_requests and (has_waited or answer is refusal):
                continue  # the other request keeps the place
            # It is no failure if a proxy ends each request after a while.
            failures = 0 if has_waited else min(failures + 1, 5)
            send_at = now + 0.05 * 2**failures * random.uniform(0.5, 1)

    def send_request(self, now):
        """Send the request to one more node. Return when to send it again."""
        interval = _REPEAT_INTERVAL if self.open_requests else _ALONE_INTERVAL
        busy_nodes = [request.node for request in self.open_requests]
        request = _Request(self.client, self.path, self.body, self.request_wait + _CALL_TIMEOUT, self.key, busy_nodes)
        self.open_requests.append(request)
        _Thread(target=request.deliver, args=(self.answers,), daemon=True).start()
        last = self.end - self.request_wait
        if last <= now:
            return math.inf
        return last if last <= now + interval + 5 else now + interval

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
        self.body = json.dumps(body)
        self.timeout = timeout
        self.headers = {"Content-Type": "application/json", "Connection": "close"}
        if key:
            self.headers["Idempotency-Key"] = key
        self.is_cancelled = False
        self.url = urllib.parse.urlsplit(self.node)
        if self.url.scheme == "https":
            self.connection = http.client.HTTPSConnection(self.url.netloc, context=client._ssl_context)
        else:
            self.connection = http.client.HTTPConnection(self.url.netloc)

    def send(self):
        """Return the JSON object of the answer, or raise a LockdError."""
        token = self.client._read_token()
        if token:
            if self.url.scheme != "https" and self.url.hostname not in ("localhost", "127.0.0.1", "::1"):
                raise LockdError("%s gets no access token without https" % self.node, status=401)
            self.headers["Authorization"] = "Bearer " + token
        self.sent_at = _clock()
        try:
            self.connection.timeout = min(_CONNECT_TIMEOUT, self.timeout)
            self.connection.connect()
            self.connection.sock.settimeout(self.timeout)
            if self.is_cancelled:
                raise OSError("the request was cancelled")
            self.connection.request("POST", self.url.path + self.path, self.body, self.headers)
            response = self.connection.getresponse()
            status, text = response.status, response.read()
        except (OSError, ValueError, http.client.HTTPException) as e:
            error = LockdError("ask %s: %s" % (self.node, e))
        else:
            answer = _parse_answer(text)
            if status == 200 and answer:
                return answer
            error = _error_of(status, answer)
        finally:
            self.connection.close()
        if error._is_retryable:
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


class _Thread(threading.Thread):
    """A thread that runs none of the program's code, and so does no work under a lock."""


def _start_thread(target, argument, kind=threading.Thread):
    """Start a thread. Return False if the system allows no more threads at the moment."""
    try:
        kind(target=target, args=(argument,), daemon=True).start()
    except RuntimeError:
        return False
    return True


def _create_ssl_context():
    """Return the context that the environment asks for, or None for the default."""
    authority, certificate, key = (os.environ.get("LOCKD_" + name) for name in ("CACERT", "CLIENT_CERT", "CLIENT_KEY"))
    if not authority and not certificate:
        return None
    import ssl  # which some builds of Python do not have

    context = ssl.create_default_context(cafile=authority or None)
    if certificate:
        context.load_cert_chain(certificate, key or None)
    return context


def _parse_name(name):
    """Split a name at its first slash: that of a lock may have more."""
    namespace, slash, lock = name.partition("/")
    if not slash:
        namespace, lock = "default", name
    if not namespace or lock in ("", ".", ".."):
        raise ValueError('%r does not name a lock: write "namespace/lock"' % name)
    return namespace, lock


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
        for lock in client._held:
            lock._end_reason, lock._valid_until = "it belongs to the parent process", 0
        client._reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_locks_to_parent)
