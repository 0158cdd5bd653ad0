# Code generated from client/python/src/lockd by "go generate ./client/python". DO NOT EDIT.

"""Locks from a lockd cluster, for Python 3.8 and later. This file needs no other packages.

    import lockd

    with lockd.Client().lock("jobs/report") as l:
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
import collections
import collections.abc
import concurrent.futures
import contextlib
import contextvars
import copy
import errno
import functools
import gc
import heapq
import http.client
import inspect
import io
import ipaddress
import itertools
import json
import logging
import math
import numbers
import opcode
import operator
import os
import queue
import random
import re
import selectors
import socket
import sys
import threading
import time
import types
import urllib.parse
import uuid
import weakref
from typing import Any, Callable, Generator, Iterator, Mapping, NamedTuple, NoReturn, Sequence

__all__ = ["Client", "ClientClosed", "JobBlocked", "Lock", "LockdError", "LockHeld", "LockLost", "Mutex", "Superseded"]
__version__ = "0.13.0.dev0"


# ---- settings.py: The timeouts and bounds of the client.

# Times are in seconds.
_CONNECT_TIMEOUT = 2
_CALL_TIMEOUT = 3  # how much longer than its wait a request may take
_MAX_FOREIGN_STREAK = 5  # behind a load balancer, the next connection to an address may reach the right cluster
_MAX_REQUEST_WAIT = 50  # many proxies end a request after a minute
_MIN_REQUEST_WAIT = 5  # the floor of that limit for a short TTL: see _WaitPlan
_REQUEST_WAIT_BEYOND_TTL = 3
_MAX_OVERLAP = 2  # how long before the end of a request its successor is sent at the latest
_MAX_LONG_OVERLAP = 16  # the same in a long wait: it outlasts TCP's retransmissions after an interruption of 10 seconds
_MIN_POLL_INTERVAL = 2  # between the requests of a long wait, while the nodes are healthy
_END_TOLERANCE = 0.25  # how much later than its wait a call may end, so that it gets the answer to its last request
_HEDGE_DELAY = 1  # how long a node may be silent before another one gets the request too: about one election
_PROMPT_RESPONSE = 0.25  # the longest response time at which the hedge and the timeout do not grow: see _Pace
_MAX_STRETCH = 3  # they grow at most by this factor
_MAX_PACED_TIMEOUT = 6  # and to this, so that a release and its hedge end within _RELEASE_TIMEOUT
_PACE_MEMORY = 15  # how long a slow response counts
_PACE_RECOVERY = 3  # unless all have been prompt for this long
_NO_ANSWER_TIMEOUT = 10  # how much longer than its wait an acquisition may take if no node answers
_RELEASE_TIMEOUT = 10
_MAX_JOB_OUTAGE = 300  # how late an outage can make a scheduled job, unless its caller chooses
_MIN_DUE_HOLD = 2 * 3600  # for a more frequent job, the same local time in another zone is usually a later start
_MAX_OVERDUE_AFTER = 36500 * 24 * 3600  # a node cannot parse an endless time
_WITHDRAW_TIMEOUT = 4  # enough to get past one node that hangs
_KEY_LIFETIME = 120  # for how long a cluster remembers the key of an acquire
_MAX_SHORTEN_DELAY = 10  # a holder that dies while its lease has the hold as its TTL looks alive for the whole hold
_MAX_JOB_START_DELAY = 5  # how long a job waits for its lease to get the real TTL
_CLEANUP_TIMEOUT = 60  # only guards against a loop that no longer runs
_MAX_UNCONFIRMED = 90  # well below the two minutes for which a cluster remembers that a key was superseded
# Only the refusal at the end of a request confirms a superseding wait, so that must come before any proxy's timeout.
_SHORT_REQUEST_WAIT = 10
_COPY_WAIT = 0.1  # see _Wait; if the copy arrives first, it keeps the place until the original does
_WATCH_WAIT = 10  # a node that hangs can hide a change for this long
_MIN_PAUSE = 0.05  # between retries; see _pause_after
_HANDOVER_PAUSE = 0.2  # between retries once the successor of a waiting request is due
_MAX_HELD_LEASES = 16  # that one request may name
_MAX_ENCLOSING_LOCKS = 256  # that a context remembers, and so can borrow from
# A loop that restarts itself from inside its block would borrow, and so keep the lock, for ever. Only waiting tells it
# from a block that waits for the call. So once the outermost block has ended, and two blocks of a chain have outlived
# their lenders, a call first gives its lender this long to end, and ten times as long for each further such block.
_FIRST_LENDING_PAUSE = 0.01
_MAX_LENDING_PAUSE = 60
_MAX_LISTED_HOLDERS = 10000  # in the result of state and watch
_MAX_TTL = 24 * 3600
_MAX_KEEPALIVE_LEASES = 1000
_EXIT_TIMEOUT = 4  # for the release at exit: enough to get past one node that hangs
_MAX_TOKEN_GAP = 30  # how long after the expiry of a JWT the client waits for its successor
_MAX_CLOCK_LEAD = 5  # how far a node's clock may be ahead of the client's
_DNS_MAX_AGE = 30  # after which a name is resolved again, even if its nodes work
_DNS_RETRY_INTERVAL = 1  # the same after a failure
_DNS_PATIENCE = 0.1  # how long a request waits for the resolver if it has an earlier result
_TICK = 1  # how often a thread looks at the clock, and how long an idle one stays
_MAX_WAKEUPS_PER_TICK: int = 32  # of all threads that wait for a lock: see _wakeup_interval
_RECOVERY_PAUSE = 0.05  # after an error on a _Loop, such as a lack of memory
_RESERVE_BYTES = 2 << 20  # for reporting a loss: more than the arena in which Python allocates small objects
_MAX_TURN = 0.25  # a turn of a _Loop that takes longer was paused
_IDLE_TIMEOUT = 45  # of a connection: less than that of nodes and of common proxies
_OUTAGE_DELAY = 5  # how long a call fails before the client warns: longer than an election
_OUTAGE_INTERVAL = 30  # the least time between two such warnings
_FAILED_HINT_PAUSE = 60  # how long hints to a node are ignored after it has failed
_BRIEF_TERM = 0.1  # see _Terms
_BRIEF_TERM_PAUSE = 1

# The bounds of one client: see _Engine.
_MAX_WAITS_PER_LOCK = 32
_MAX_SPARES = 8  # waits with a second request
_MANY_WAITS = _MAX_WAITS_PER_LOCK + 8
_MAX_SHORT_REQUESTS = 32
_MAX_SHORT_REQUESTS_PER_LINE = 24  # which leaves room for others while the group of one namespace has no leader
_MAX_LONG_WITHDRAWALS = 4  # for each namespace: see _Withdrawal
_MAX_BRIEF_TERMS = 3
_MAX_HINTS = 1024  # namespaces whose leader is remembered
_MAX_GATEWAY_ERRORS: int = 3  # then a request tries a new connection
_MAX_IDLE = 64  # connections, of all clients
# The sockets of one loop, if it has to use select(), which takes only 512 on Windows. Waits leave room for requests that
# end soon, and those for releases. Renewals have a loop of their own.
_MAX_SELECTED = 512
_MAX_SELECTED_FOR_CALLS = 480
_MAX_SELECTED_FOR_WAITS = 448
_MAX_RESPONSE_BYTES = 16 << 20


# ---- errors.py: The exceptions.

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
        self._verdict = problem.get("job")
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
    """The lock was not renewed in time, or was taken away. Others may have it.

    forced is true if an operator has ended the wait for the lock, so that the work should not be tried again.
    """

    def __init__(self, text: str, problem: "dict | None" = None, status: int = 0) -> None:
        super().__init__(text, problem, status)
        self.forced = bool((problem or {}).get("forced"))


class Superseded(LockdError):
    """A newer request with supersede has taken the place of this one. A retry would cancel that request.

    superseded_by is a dictionary with its "owner" and "lease_id", and its "rank" if it has one.
    """

    def __init__(self, text: str, problem: "dict | None" = None, status: int = 0) -> None:
        super().__init__(text, problem, status)
        self.superseded_by = (problem or {}).get("superseded_by", {})


class JobBlocked(LockdError):
    """Client.run_job did not run a job, and no other run is known to be alive or to have succeeded.

    The message says why. For example, the last run has failed and its hold is not over, the holder is silent or is no
    run of the job, the lock has only waiters, or the cluster cannot tell.
    """


class ClientClosed(LockdError):
    """The client was closed before the call, or while it waited."""


class _Cancelled(LockdError):
    """The caller has left the wait."""


def _refusal_in_doubt(refusal: LockHeld) -> LockdError:
    text = "a response may have been lost, so the holder may be this call: %s" % refusal
    return LockdError(text, {"code": "outcome_unknown"})


def _with_failures(error: LockdError, failures: "dict[_Node, LockdError]") -> LockdError:
    """Add each node's failure to an error. The last one alone can hide that the only live node is not trusted."""
    texts = [] if error in failures.values() else [str(error)]
    for node, failure in failures.items():
        text = str(failure)
        texts.append(text if text.startswith("ask ") else "ask %s: %s" % (node, text))
    error.args = ("; ".join(dict.fromkeys(texts)),)
    return error


# ---- client.py: Client, which has the configuration, the nodes and the locks that are held.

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
    token, token_file, ca_file, cert_file and key_file
                 replace LOCKD_TOKEN, LOCKD_TOKEN_FILE, LOCKD_CACERT, LOCKD_CLIENT_CERT and LOCKD_CLIENT_KEY.
    shuffle      uses addrs in a random order, so that a fleet spreads over the nodes. The default is
                 LOCKD_SHUFFLE_ADDRS.
    local_queue  lets only 32 calls wait at the cluster for one lock. Further ones wait in the client,
                 where other clients can overtake them. Without it, each needs a connection.

    LOCKD_CLIENT_DIR may name a directory from "lockd access token --save". Its files addresses, ca.pem
    and token provide whatever the arguments and the other variables leave out. Addresses from there
    are read again when none responds.

    The access token is sent with each request, but without https only to this machine. Its file may
    change at any time, and so may the certificates. A malformed address or token raises LockdError.

    After a fork, the locks stay with the parent process. The child can use the client for others.
    """

    def __init__(
        self, addrs=None, owner=None, ttl=30, ssl_context=None, cluster_id: "str | None" = None, *,
        token: "str | None" = None, token_file: "str | os.PathLike | None" = None,
        ca_file: "str | os.PathLike | None" = None, cert_file: "str | os.PathLike | None" = None,
        key_file: "str | os.PathLike | None" = None, shuffle: "bool | None" = None, local_queue: bool = True,
    ):
        self._pickle_guard = _PickleGuard()
        _check_seconds("ttl", ttl)
        source = "LOCKD_ADDR" if addrs is None else "addrs"
        if addrs is None:
            addrs = os.environ.get("LOCKD_ADDR", "")
        addresses = _parse_addresses(addrs, source)
        self._address_file = _AddressFile(is_source=not addresses)
        addresses = addresses or _addresses_from_directory()
        if source == "LOCKD_ADDR":
            _check_outer_addresses(addresses)
        addresses = addresses or _parse_addresses("127.0.0.1:8080", "the default")
        self._nodes = [_Node(address) for address in addresses]  # the first is asked next
        program = os.path.basename(sys.argv[0]) or "python"
        self._owner = "%s on %s" % (program, socket.gethostname()) if owner is None else owner
        self._ttl = ttl
        self._cluster = _ClusterCheck(cluster_id)
        self._tls = _TLSFiles(ssl_context, ca_file, cert_file, key_file)
        self._token_file, self._token_source = _path_setting(token_file, "token_file", "LOCKD_TOKEN_FILE")
        # Only for a file that has been read: a value that names no file may be the token itself.
        self._token_file_name = "%s (%s)" % (self._token_file, self._token_source)
        if token is None:
            self._token = "" if self._token_file else _token_from_environment()
            if token_file is None and self._token_file:
                _check_outer_token(self._token_file)
            if token_file is None and not self._token_file and not self._token:
                self._token_file, self._token_source = _directory_file("token")
                self._token_file_name = self._token_source
        elif not isinstance(token, str):
            raise TypeError("token must be a str, not %s" % type(token).__name__)
        elif token_file is None:
            self._token_file, self._token = "", _parse_token(token, "the argument token")
        else:
            raise ValueError("token and token_file exclude each other")
        self._shuffles = _is_switched_on("LOCKD_SHUFFLE_ADDRS") if shuffle is None else shuffle
        self._has_local_queue = local_queue
        self._is_closed = False
        self._is_finalizing = False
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
        if sys.is_finalizing() and not self._is_finalizing:  # Python may have stopped a thread that has the mutex
            self._condition, self._is_finalizing = _Condition(), True
        return self._condition

    def _leave_locks_to_parent(self) -> None:
        for grant in self._held:
            grant._end("it belongs to the parent process")
            grant._valid_until = 0
        self._reset()

    def _current_engine(self) -> "_Engine":
        """Return the engine for the current runtime."""
        # The condition changes when gevent patches threading, because a native mutex admits all greenlets.
        if self._changed.get_ident is not threading.get_ident:
            with _process_mutex():
                if self._condition.get_ident is not threading.get_ident:
                    self._condition, self._engines = _Condition(), {}
        runtime = _current_runtime()
        with self._changed:
            if runtime not in self._engines:
                self._engines = {other: engine for other, engine in self._engines.items() if not other.is_closed}
                engine = self._engines[runtime] = _Engine(self, runtime)
                if self._held or self._untold:
                    for keeper in engine.shortener, engine.renewer, engine.alarm, engine.listener_alarm, engine.reaper:
                        keeper.step_by(0)
            return self._engines[runtime]

    def _reset(self):
        self._condition = _Condition()
        self._engines = {}  # by _Runtime
        self._held = set()
        self._releasing = weakref.WeakSet()  # grants that have left _held, until their release has ended
        self._turns = {}  # by Lock: the _Turn of the thread that is in its block, and then those that wait to enter
        self._untold = {}  # as a set with an order: the lost locks whose work may not have been told yet
        self._waits = set()  # the _CallerJobs that are running
        self._cleanups = set()  # jobs that are withdrawing a wait, or releasing a grant that nobody has used
        self._is_exit_delayed = False  # a thread keeps the process alive for those
        self._hints = _Hints()
        self._pace = _Pace()
        self._lookups = {}  # by _Address: the latest _Lookup of its name
        self._nodes = self._spread(self._nodes)  # after a fork too, or all workers would use the parent's node
        self._pid = os.getpid()

    def _spread(self, nodes: "list[_Node]") -> "list[_Node]":
        """Shuffle the nodes of each DNS name, and with shuffle the addresses. A name's first IP version stays first."""
        addresses = list(dict.fromkeys(node.address for node in nodes))
        families = list(dict.fromkeys(node.family for node in nodes))
        if self._shuffles:
            _random.shuffle(addresses)
        return sorted(nodes, key=lambda n: (addresses.index(n.address), families.index(n.family), _random.random()))

    def _read_token(self):
        """Return the access token. While its file is being replaced, the last one counts."""
        if self._token_file:
            try:
                text = _read_text(self._token_file)
                self._token = _parse_token(text, "the file " + self._token_file_name) or self._token
            except OSError:
                pass
            if not self._token:
                # A value that names no file may be the token itself.
                where = self._token_file if os.path.exists(self._token_file) else "no such file"
                raise LockdError("the file %s has no access token: %s" % (self._token_source, where), status=401)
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
        ttl: "float | None" = None, owner: "str | None" = None, metadata: "Mapping[str, str] | None" = None,
        hold: float = 0, any: bool = False, rank: "int | None" = None, max_outage: "float | None" = None,
    ):
        """Acquire a lock, or several at once, and return a Lock for a with statement.

        names    are such as "jobs/nightly": a namespace and a lock. "nightly" alone is
                 "default/nightly". Several locks are granted all or none, so clients that take
                 them together cannot deadlock.
        any      acquires only one of up to 64 exclusive locks of one namespace: a random free one, or
                 else the first that becomes free. See Lock.name and Lock.resource.
        wait     is how many seconds to wait while others hold the lock: None for ever, 0 not at
                 all. Clients get a lock in the order in which they came. LockHeld is raised when
                 the time is over, and LockdError if no node has answered for 10 seconds more.
        shared   lets others hold the lock at the same time, if they share it too.
        limit    lets up to so many clients hold the lock at the same time. All of them name the
                 same limit. permits is for a client that counts as several.
        on_lost  is called with the Lock, in a thread of its own, if the lock is lost. If no thread can start, one
                 that was started with the grant calls it. After a MemoryError, it is called again.
        slots    asks for the lowest free number below limit, one for each permit: see Lock.slot.
        pool     is a list of resources, of which the Lock gets a free one: see Lock.resource. It
                 implies slots, and a limit of its length. All clients name the same list.
        supersede cancels the waiting requests for the lock that also have it, and takes the place
                 of the first. They raise Superseded. It needs a single name.
        rank     implies supersede, and orders the requests by a number from 1, such as that of a CI
                 run. It raises Superseded if the lock has accepted a greater one in the last 24 hours.
        ttl and owner replace those of the client. metadata is shown to others with the lock.
        hold     is how many seconds after the grant others get the lock at the earliest, even if it is
                 released or the process crashes. With wait=0, a job that every replica starts at
                 about the same time runs once: see run_job.
        max_outage replaces the 10 seconds after wait, and limits how long the release blocks. A short one, such
                 as 0.5, keeps an outage from using up the threads of a web server. A late grant is then
                 withdrawn, and the release completed, in the background. It does not limit wait=None.
                 One node that hangs is no outage: another one is asked after half that time. With hold and
                 wait=0, an exclusive lock waits for the cluster for at most half the hold, or 10 seconds if that
                 is more.

        The lock is held when this call returns. Later with statements take it again, on the same terms.

        Nested calls
        ------------
        Acquire a lock once, and pass the Lock to your helpers, because a second exclusive call for it waits for the
        first. A helper calls Lock.check, and sends Lock.token with each write. Wait for all helpers before the block
        ends. Where you cannot pass the Lock, use mutex(reentrant=True), which the holder's thread can enter again.

        A shared call inside the same shared lock would wait for itself once a writer has queued. It then borrows the
        enclosing lock: it uses that lock's grant, has the same fencing token, and is lost with it. The block that
        lends the lock is called the lender. A block lends until it ends, and the lock is released after its last user.
        If blocks keep outliving their lenders, as in a loop that restarts itself, each call pauses longer before it
        borrows, so that other clients get their turn. A call that adds further locks waits for those, and raises
        LockLost if its lender is lost meanwhile. Calls with hold, supersede or rank never borrow.

        Any other wait for the lock of an enclosing block logs a warning, except in a thread that has not inherited the
        block's context, as in a pool. The call still waits, which is right for a background task that the holder does
        not wait for.
        """
        want = _Want(
            self, names, wait=wait, shared=shared, limit=limit, permits=permits, slots=slots, pool=pool, any=any,
            supersede=supersede, ttl=ttl, owner=owner, metadata=metadata, hold=hold, rank=rank, max_outage=max_outage,
        )
        use = _next_operation(sys._getframe().f_back)
        if use == "GET_AWAITABLE":  # with a method __await__ to refuse this, libraries would take a Lock for awaitable
            raise TypeError(_ASYNC_ADVICE)
        return Lock(self, want, on_lost, use in ("SETUP_WITH", "BEFORE_WITH", "LOAD_SPECIAL"))

    def mutex(
        self, *names: str, reentrant: bool = False, wait: "float | None" = None, shared: bool = False,
        limit: "int | None" = None, permits: "int | None" = None, on_lost: "Callable[[Lock], object] | None" = None,
        slots: bool = False, pool: "Sequence[str] | None" = None, supersede: bool = False,
        ttl: "float | None" = None, owner: "str | None" = None, metadata: "Mapping[str, str] | None" = None,
        hold: float = 0, any: bool = False, rank: "int | None" = None, max_outage: "float | None" = None,
    ) -> "Mutex":
        """Return a Mutex, which acquires nothing until a with statement or a decorated function needs it.

        reentrant lets a caller that holds the Mutex enter it again, with the same fencing token. It also borrows a lock
        of the same name from an enclosing block, but only if this thread and task have entered that block. The other
        arguments are those of lock. Give other threads the Lock, and do not let them acquire it again.

        Borrowing raises LockLost if the enclosing lock was lost. It raises LockdError if the Mutex wants a shared lock
        exclusively, or an exclusively held lock together with further locks. A Mutex with limit, pool, any, hold,
        supersede or rank never borrows.
        """
        if not names:
            raise ValueError("a mutex needs the name of a lock")
        want = _Want(
            self, names, wait=wait, shared=shared, limit=limit, permits=permits, slots=slots, pool=pool, any=any,
            supersede=supersede, ttl=ttl, owner=owner, metadata=metadata, hold=hold, rank=rank, max_outage=max_outage,
            reentrant=reentrant,
        )
        return Mutex(self, want.description, functools.partial(Lock, self, want, on_lost, True), reentrant)

    def run_job(
        self, name: str, function: "Callable[[Lock], object]", *, hold: float, retryable: bool = False,
        max_outage: "float | None" = None, ttl: "float | None" = None, owner: "str | None" = None,
        metadata: "Mapping[str, str] | None" = None, on_lost: "Callable[[Lock], object] | None" = None,
        overdue_after: "float | None" = None,
    ) -> bool:
        """Call function with the Lock, as a scheduled job that several hosts start and one of them runs.

        Return True if it has run here, and False if another run has the lock or has succeeded. Anything else
        raises: the function's own exception, LockLost, JobBlocked, or LockdError after an outage. A release
        that no node confirms is only logged.

        The call never waits for its turn. But a holder that has just died looks like a live one, so a refused call
        may watch the holder until that renews, ends, or has been silent for its TTL.

        A running job survives an outage of about half the hold, up to 5 minutes, even after its hold.

        hold       is for how many seconds after its start no other run begins. From two hours on, the job is also
                   skipped if a run for the same local date and minute has succeeded, as in another time zone.
        overdue_after lets lockd report the job if it fails, or has had no success for so many seconds. Choose more
                   than the longest gap between two starts plus the length of a run, such as 26 hours for a daily
                   job. It is rounded up, and replaces the key of that name in metadata.
        retryable  gives up the rest of the hold if function raises an Exception, so that a retry can run.
        max_outage is how long to wait for the cluster, at the start and again at the release. The default is
                   half the hold, up to 5 minutes, and the minimum is 10 seconds. At the start, anything above
                   that minimum is capped at half the hold, because a later grant could run the job twice.

        The history gets the status 0 if function returns while the lock is held. After an exception it gets 1 and the
        exception's type. A failure that function has given to Lock.report is recorded instead. If function then
        returns, LockdError is raised with the code "job_failed", and the hold stays.

        A C call that holds the GIL for two thirds of the TTL can make other hosts report the job as dead. A warning at
        its end then names a ttl that avoids this. The other arguments are those of lock.
        """
        _refuse_lazy_function(function)
        want = _job_want(self, name, hold, max_outage, ttl, owner, metadata, overdue_after)
        try:
            lock = Lock(self, want, on_lost, True)
        except LockHeld as refusal:
            outcomes = queue.SimpleQueue()
            self._run(_RefusalCheck(self, want, refusal, outcomes.put), outcomes)
            return False
        try:
            with lock:
                _call_job(function, lock, retryable)
        except BaseException:
            lock._abandon_if_unused()
            raise
        return True

    def state(self, name: str) -> "dict[str, Any]":
        """Return the state of a lock as the API does, with "held", "holders", "queue_length" and more.

        It may be outdated when the call returns. LockdError is raised if no node responds for 10 seconds.

        "holders" has all holders, up to 10,000. If there are more, the state has "holders_next", and a warning is
        logged. Many holders take several requests, so one that comes or goes during the call may or may not be listed.
        """
        state = self._read(name, None)
        _warn_if_cut(state)
        return state

    def watch(self, name: str) -> "Iterator[dict[str, Any]]":
        """Yield the state of a lock, and again after each change. Quick changes may be yielded as one.

        It keeps trying while no node responds, and raises ClientClosed after close. The holders are listed as
        in state, with at most one warning.
        """
        index, has_warned = -1, False
        while True:
            state = self._read(name, index)
            if state["index"] != index:  # without a change, the node responds at the end of the wait
                index = state["index"]
                has_warned = has_warned or _warn_if_cut(state)
                yield state

    def _read(self, name: str, index: "int | None") -> "dict[str, Any]":
        outcomes = queue.SimpleQueue()
        return self._run(_Read(self, name, index, outcomes.put), outcomes)

    def lead(
        self, name: str, fn: "Callable[[Lock], object]", *, on_lost: "Callable[[Lock], object] | None" = None,
        ttl: "float | None" = None, owner: "str | None" = None, metadata: "Mapping[str, str] | None" = None,
    ) -> None:
        """Call fn with the Lock whenever this client is the leader, that is, while it holds the lock name.

        fn must return soon after the lock is lost: see Lock.wait_lost. When it returns, the next candidate
        leads, and this one joins the queue again. An exception from fn ends the call, unless the lock was
        lost. lead returns when the client is closed. If fn keeps returning immediately, lead logs a warning,
        and pauses for a second between terms. Followers see metadata, such as the leader's address, with watch.

        If the lock cannot be renewed, it counts as lost five seconds before a successor can start, or a sixth
        of the TTL if that is less. Each step of fn should be shorter.

        To hand over at SIGTERM, call close in its handler. The lock is released when fn has returned.
        """
        _refuse_lazy_function(fn)
        self._check_open()
        want, terms = _candidate_want(self, name, ttl, owner, metadata), _Terms(name)
        while True:
            try:
                with self._changed:
                    self._changed.wait_for(lambda: self._is_closed, terms.pause)
                lock = Lock(self, want, on_lost, True)
            except ClientClosed:
                return
            except LockLost:  # an operator has ended the wait, but a candidate stays one
                continue
            try:
                with lock, terms.timing():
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
        signal handler may call it. Borrowers count as holders.
        """
        if sys.is_finalizing() or _is_io_thread():  # a finalizer has called it, where nothing can be waited for
            self._is_closed = True
            if not sys.is_finalizing():
                _Thread(target=self.close, daemon=False).start()
            return
        thread = threading.current_thread()
        with self._changed:
            self._is_closed = True
            for job in list(self._waits):
                job.close()
            grants = list(self._held)
            for grant in [*grants, *self._releasing]:
                grant.end_patience()
            for grant in grants:
                grant._lose("the client was closed")
            loans = {loan for grant in grants for loan in grant._loans}
            idle = {h for h in [*grants, *loans] if not h._block_thread or not h._is_in_use()}
            busy = [h for h in [*grants, *loans] if h not in idle and h._block_thread is not thread]
            self._changed.notify_all()
            for holding in idle:
                self._changed.wait_for(lambda: not holding._is_being_told, holding._valid_until - _clock())
            for loan in loans & idle:
                loan._give_back()
            # A block may have ended meanwhile, and left its release to one of those loans.
            unused = [g for g in grants if not g._loans and (not g._is_released if g._is_left else g in idle)]
        self._release_all(unused, _RELEASE_TIMEOUT)
        with self._changed:
            for holding in busy:
                self._changed.wait_for(lambda: not self._is_in_block(holding), holding._valid_until - _clock())
            self._changed.wait_for(lambda: not self._waits and not self._cleanups, _CLEANUP_TIMEOUT)
        for runtime in list(self._engines):
            runtime.connections.close_idle(self, True)

    def _is_holder(self) -> bool:
        return bool(self._held or self._releasing)

    def _is_in_block(self, grant: "_Holding") -> bool:
        thread = grant._block_thread
        return any(lock._grant is grant and turns[0].thread is thread for lock, turns in self._turns.items())

    def _release_all(self, grants: "list[_Grant]", timeout: float) -> None:
        """Release grants that are no longer renewed. If the cluster does not respond, their leases expire."""
        outcomes, unconfirmed = queue.SimpleQueue(), []
        for grant in grants:
            grant.end_patience()
            grant._send_release(timeout, lambda error, grant=grant: outcomes.put((grant, error)))
        for _ in grants:
            grant, error = self._await(outcomes)
            if error and not isinstance(error, LockLost):  # which is gone already
                unconfirmed.append((grant._description, error))
            else:
                grant._valid_until = 0
        if unconfirmed:
            (description, error), more = unconfirmed[0], len(unconfirmed) - 1
            description += " and %d more" % more if more else ""
            logging.getLogger("lockd").warning("release %s: no node has confirmed it: %s", description, error)

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClientClosed("the client is closed")

    def _run(
        self, job: "_CallerJob", outcomes: queue.SimpleQueue, accept: "Callable[[Any], Any]" = lambda result: result
    ) -> Any:
        """Run a job, and pass its result to accept. Undo it after an exception, which a signal can raise anywhere."""
        if _is_io_thread():
            raise RuntimeError("lockd cannot be called from its own threads, such as by a logging handler")
        try:
            job.submit()
            return accept(self._await(outcomes))
        except BaseException:
            # The process may exit next, so the cleanup must have begun.
            settled = queue.SimpleQueue()
            job.interrupt(lambda: settled.put(None))
            with contextlib.suppress(queue.Empty):
                settled.get(timeout=_TICK)
            raise

    def _await(self, outcomes: queue.SimpleQueue) -> Any:
        """Return the next outcome of a job, or raise it. Unlike a Queue, a SimpleQueue is safe in a signal handler."""
        while self._changed._is_owned() and outcomes.empty():
            self._changed.wait(0.01)  # a signal handler has interrupted this thread, and the job needs the mutex
        while True:
            try:
                outcome = outcomes.get(timeout=_wakeup_interval())
            except queue.Empty:
                continue
            if isinstance(outcome, Exception):
                raise outcome
            return outcome

    def _keep(self, grant: "_Grant", engine: "_Engine") -> None:
        """Renew a grant until its end. Raise RuntimeError if the threads for that cannot start."""
        _warn_of_uwsgi_without_threads()
        with self._changed:
            self._check_open()
            engine.renewer.step_by(min(grant._renew_at, grant._valid_until))
            engine.shortener.step_by(grant._shorten_at)
            engine.reaper.step_by(_clock() + _TICK)
            self._held.add(grant)

    def _begin_cleanup(self, job: object) -> None:
        """Have close and the exit of the process wait for a job, until _end_cleanup."""
        with self._changed:
            self._cleanups.add(job)
            if not self._is_exit_delayed:
                with contextlib.suppress(RuntimeError):  # the job runs in any case, while the process does
                    thread = _Thread(target=self._delay_exit, args=(self._changed,), daemon=False)
                    self._is_exit_delayed = _launch(thread)

    def _end_cleanup(self, job: object) -> None:
        with self._changed:
            if job in self._cleanups:
                self._cleanups.remove(job)
                self._changed.notify_all()

    def _delay_exit(self, changed: "_Condition") -> None:
        with changed:
            while self._cleanups and changed is self._changed:  # a greenlet survives a fork
                changed.wait(_TICK)
            self._is_exit_delayed = False

    def _avoid(self, node):
        """Ask another node next."""
        with self._changed:
            self._hints.ignore(node)
            self._address_file.note_failure(node)
            if self._nodes[0] == node:
                self._nodes = self._nodes[1:] + self._nodes[:1]
            if node.address in self._lookups:
                self._lookups[node.address].has_failed_node = True

    def _reread_addresses(self) -> None:
        """Follow the directory's file after a failure. A slow disk must not block others, so read without the mutex."""
        if self._address_file.should_read(self._nodes):
            addresses = self._address_file.read(bool(self._token))
            with self._changed:
                self._use_addresses(self._address_file.follow(addresses, self._nodes))

    def _use_addresses(self, addresses: "list[_Address]") -> None:
        """Replace the addresses unless there are none. Old and new ones alternate: either kind may all be silent."""
        if not addresses:
            return
        known = {node.address for node in self._nodes}
        nodes = [node for node in self._nodes if node.address in addresses]
        for i, node in enumerate(self._spread([_Node(address) for address in addresses if address not in known])):
            nodes.insert(2 * i, node)
        self._nodes = nodes
        self._lookups = {address: self._lookups[address] for address in addresses if address in self._lookups}

    def _look_up(self, address: "_Address") -> "tuple[_Lookup, bool]":
        """Return a recent or running lookup of a DNS name, and whether an earlier one has found its nodes."""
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
        return lookup, is_known

    def _resolve(self, lookup: "_Lookup") -> None:
        """Replace the nodes of a DNS name. After a failure, the last result stays."""
        try:
            self._replace_nodes(lookup)
        finally:  # also without memory, or the name would never be resolved again
            lookup.has_ended = True

    def _replace_nodes(self, lookup: "_Lookup") -> None:
        address = lookup.address
        try:
            records = socket.getaddrinfo(address.host, address.port, 0, socket.SOCK_STREAM)
        except (OSError, UnicodeError) as e:
            lookup.finish(str(e))
            return
        found = self._spread([_Node(address, record[0], record[4]) for record in records])
        with self._changed:
            # Nodes that remain keep their order, so that the client stays with the one that works.
            nodes = []
            for node in self._nodes:
                nodes += found if found and node.address == address and node not in found else [node]
            if any(node.address == address for node in self._nodes):  # the directory's file may have dropped it
                self._nodes = list(dict.fromkeys(nodes + found))
        lookup.finish("" if found else "the name has no address")

    def _are_all_foreign(self, failures: "dict[_Node, LockdError]") -> bool:
        """Report whether no address leads to the expected cluster, so that retries are useless."""
        if self._cluster.foreign_streak < _MAX_FOREIGN_STREAK:
            return False
        return set(self._nodes) <= {node for error in failures.values() for node in error._foreign_nodes}


# ---- blocks.py: Tracks the with blocks that are running, and their grants.

# Flags of code objects, as in inspect, which is slow to import.
_CO_GENERATOR = 0x20 | 0x200  # a plain or an asynchronous one
_CO_COROUTINE = 0x80


def _always() -> bool:
    return True


class _WatchedExit:
    """An __exit__ method that lets __enter__ find out when its with statement is over.

    An exception from a signal handler can end the statement before the first line of __exit__ has run, and no finally
    clause can prevent that. But the statement drops its reference to __exit__ in any case. So each lookup gets an
    object of its own, and a lock whose such objects are gone is released.
    """

    last_lookup = threading.local()

    def __init__(self, function: Callable) -> None:
        self.function = function

    def __get__(self, instance: object, owner: object = None) -> Callable:
        if instance is None:
            return self.function
        method = functools.partial(self.function, instance)
        self.last_lookup.record = (self.place_of(instance, sys._getframe().f_back), weakref.ref(method))
        return method

    @classmethod
    def of_statement(cls, instance: object, frame: Any) -> "Callable[[], object]":
        """Return a function that reports whether the with statement in frame, which is calling __enter__, still runs.

        For any other caller of __enter__, it always reports that.
        """
        place, reference = vars(cls.last_lookup).pop("record", (None, None))
        return reference if place == cls.place_of(instance, frame) and reference() else _always

    @staticmethod
    def place_of(instance: object, frame: Any) -> tuple:
        return id(instance), id(frame), frame and frame.f_lineno


# Weak references to the _Holdings whose with blocks this thread or task has entered. Its calls may borrow from them,
# and its waits name their leases, so that the cluster can report deadlocks. A lock outside a block does not count:
# another thread may be about to release it.
_blocks = contextvars.ContextVar("lockd blocks", default=())


def _enclosing_locks() -> "list[_Holding]":
    """Return the locks of the blocks that have not ended, the outermost first. A block can end in another context."""
    holdings = [reference() for reference in _blocks.get()]
    return [holding for holding in holdings if holding and holding._encloses() and holding._pid == os.getpid()]


def _held_leases() -> str:
    """Return the header that names the leases of the innermost blocks."""
    grants = [grant for holding in _enclosing_locks() if holding._is_open() for grant in holding._grants()]
    ids = {grant.lease_id: None for grant in grants if grant._end_reason is None}
    return ",".join(list(ids)[-_MAX_HELD_LEASES:])


def _enter_block(holding: "_Holding", is_running: "Callable[[], object] | None" = None) -> None:
    """is_running reports whether the with statement still runs, if the lock can be released before its end."""
    holding._is_statement_running = is_running
    holding._caller = _current_caller()
    holding._generator = _generator_of_block(sys._getframe(1))
    _blocks.set(tuple(map(weakref.ref, [*_enclosing_locks(), holding][-_MAX_ENCLOSING_LOCKS:])))


def _generator_of_block(frame: Any) -> "tuple[int, object] | None":
    """Return the key of the generator, if any, that can be suspended inside the block which frame is entering.

    A generator has no context of its own. Its block stays in that of the thread, which goes on to other work.
    """
    while frame.f_back:
        if frame.f_code.co_flags & _CO_COROUTINE and frame.f_globals is not vars(contextlib):
            break  # it is suspended only together with its task
        callee, frame = frame, frame.f_back
        code = frame.f_code
        if code.co_flags & _CO_GENERATOR:
            # These two enter a block on behalf of their caller.
            is_context_manager = frame.f_back and frame.f_back.f_globals is vars(contextlib)
            if not is_context_manager and code.co_name != "<genexpr>":
                return _key_of_frame(frame)
        elif callee.f_code.co_name == "__enter__" and "__enter__" not in code.co_names:
            break  # a with statement, which ends before its function returns
    return None


def _suspended_locks(holdings: "list[_Holding]") -> "list[_Holding]":
    """Return the locks whose blocks are in a generator that is not on the caller's stack."""
    absent, frame = {holding._generator for holding in holdings if holding._generator}, sys._getframe(1)
    while absent and frame:
        absent.discard(_key_of_frame(frame))
        frame = frame.f_back
    return [holding for holding in holdings if holding._generator in absent]


def _key_of_frame(frame: Any) -> "tuple[int, object]":
    """Identify a frame without a reference, which would keep its with statements, and so its locks, alive."""
    return id(frame), frame.f_code


def _current_caller() -> "tuple[threading.Thread, object]":
    """Return the thread, and the task of asyncio or None."""
    asyncio = sys.modules.get("asyncio")  # without it there are no tasks, and it is slow to import
    try:
        return threading.current_thread(), asyncio.current_task() if asyncio else None
    except (RuntimeError, AttributeError):  # this thread runs no event loop, or another is still importing asyncio
        return threading.current_thread(), None


# ---- lock.py: Lock, which Client.lock returns.

class _Turn(NamedTuple):
    """A thread that is in the block of a Lock, or waits to enter it."""

    thread: threading.Thread
    is_running: "Callable[[], object]"  # see _WatchedExit


def _call_if_alive(reference: weakref.WeakMethod, argument: object) -> None:
    method = reference()
    if method:
        method(argument)


class Lock:
    """A lock, or several that are acquired together. Any thread may use it.

    Each with statement holds the lock, or raises. The first one uses the grant of Client.lock, and
    later ones acquire the lock again. Threads take turns, also with a shared lock or a semaphore. A
    thread that is already in the block gets a RuntimeError.

    token is the fencing token of the latest grant, which is greater than those of all earlier
    holders. tokens has one for each lock, in the order of their names.

    slots has the slot of each permit in ascending order, and resources their names in the pool. With
    several locks, those of each lock follow each other in the order of the names. slot and resource
    are the first ones. Unless the call asked for them, the lists are empty and the others are None.

    name is "namespace/lock" of the first lock. With any=True, it is the lock of the latest grant,
    and resource is its name without the namespace.

    lease_id is the public id of the latest grant's lease, by which state and watch name the holder.
    It is no secret. With several locks of which some are borrowed, it is that of the first lock.
    """

    def __init__(self, client: Client, want: "_Want", on_lost: object, is_for_block: bool) -> None:
        """Programs call Client.lock."""
        if on_lost:
            _refuse_lazy_function(on_lost)
        self._client = client
        self._description = want.description
        self._want = want
        self._on_lost = on_lost
        # Its attribute grant is the one that a thread has last used, in a block or in on_lost.
        self._local = threading.local()
        # If a signal's exception comes before the block, this object is dropped. A bare lock is meant to outlive it.
        self._acquire(want.wait, weakref.ref(self) if is_for_block else _always, is_for_block)

    def __enter__(self) -> "Lock":
        try:
            return self._enter(_WatchedExit.of_statement(self, sys._getframe().f_back))
        except BaseException:
            self._abandon_if_unused()
            raise

    def _abandon_if_unused(self) -> None:
        """Release the first grant after its with statement has failed to begin, unless another one is beginning."""
        with self._client._changed:
            grant = self._grant
            if not grant._block_thread and not grant._is_released and self not in self._client._turns:
                grant.abandon(has_worked=False)

    def _enter(self, is_running: "Callable[[], object]") -> "Lock":
        end = _clock() + self._want.wait
        thread = threading.current_thread()
        with self._client._changed:
            if any(turn.thread is thread and turn.is_running() for turn in self._client._turns.get(self, ())):
                raise RuntimeError("lock %s: this thread is already in a with block of this Lock" % self._description)
        grant = None
        try:
            self._wait_for_turn(_Turn(thread, is_running), end)
            if self._grant._block_thread or self._grant._is_released:
                self._acquire(max(end - _clock(), 0), is_running, False)
            grant = self._local.grant = self._grant
            grant._users, grant._block_thread, grant._enter_by = [is_running], thread, math.inf
            if self._on_lost:
                grant._on_lost = self._report_loss  # from here on it keeps this object alive
            if grant.lost:
                grant.release()  # what is left of several locks
                grant.check()
            _enter_block(grant, is_running)
        except BaseException:  # also KeyboardInterrupt
            if grant and not grant._is_released:
                grant.abandon(has_worked=False)
            self._end_turn(thread)
            raise
        return self

    @_WatchedExit
    def __exit__(self, exc_type, exc_value, traceback):
        grant = self._grant
        grant._is_statement_running = None
        try:
            grant.release()
        except LockLost:
            if exc_type is None:
                raise
        except LockdError as e:  # the work was done under the lock, and the lease ends by itself
            logging.getLogger("lockd").warning("%s", e)
        finally:
            self._end_turn(grant._block_thread)

    def __aenter__(self) -> None:
        self._refuse(_ASYNC_ADVICE)

    def __aexit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        """Python calls __aenter__ only if this method exists too."""

    def __call__(self, fn: object) -> None:
        self._refuse("use client.mutex() as a decorator, not client.lock()")

    def _refuse(self, advice: str) -> None:
        """Raise TypeError for a wrong use. Client.lock has acquired the lock by then, and nobody would release it."""
        grant = self._grant
        try:
            if not grant._block_thread:
                grant._hold_until = 0  # no work was done
                grant.release()
        except LockdError as e:
            raise TypeError(advice) from e
        raise TypeError(advice)

    @property
    def lost(self):
        """Whether others may have the lock."""
        return self._grant.lost

    def check(self):
        """Raise LockLost if others may have the lock."""
        self._grant.check()

    def report(self, exit_status: "int | None" = None, reason: object = None) -> None:
        """Set how the work has ended, for the lock's history. The release sends it, also at the end of a block.

        exit_status is 0 for success, and anything but an integer from 0 to 255 becomes 255. reason is a short text,
        or an exception, which everybody who may read the lock sees. The last call before the release counts. After
        a loss that the client has noticed, 0 becomes 124. A report has no effect on locks that were borrowed.
        """
        getattr(self._local, "grant", self._grant).report(exit_status, reason)

    def release(self):
        """Release the lock. A second call does nothing, even if another thread has entered since.

        LockLost tells that the lock was not held to the end. Another LockdError tells that no
        node has confirmed the release: then others get the lock when its TTL is over.

        While calls inside its block still borrow the lock, this returns immediately, and the last of them releases it.
        """
        self._local.grant = getattr(self._local, "grant", self._grant)  # a second call must not hit a later grant
        self._local.grant.release()

    def wait_lost(self, timeout: "float | None" = None) -> bool:
        """Wait until the lock is lost or released, for at most timeout seconds. Return whether it is."""
        if timeout is not None:
            _check_seconds("timeout", timeout)
        grant = self._grant
        end = math.inf if timeout is None else _clock() + timeout
        with self._client._changed:
            grant._is_awaited = True
            while not grant.lost and _clock() < end:
                self._client._changed.wait(min(end - _clock(), 1))  # Windows delivers Ctrl-C only between waits
            return grant.lost

    def _acquire(self, wait: float, user: "Callable[[], object]", awaits_block: bool) -> None:
        """Take the lock, and renew it from now on, while user returns something true."""
        def accept(grant: "_Holding") -> None:
            grant._ends_with_users = True
            report_loss = self._report_loss
            if awaits_block:
                # Nothing may keep this object alive if the block never begins. A traceback can, hence the deadline.
                report_loss = functools.partial(_call_if_alive, weakref.WeakMethod(report_loss))
                grant._enter_by = _clock() + self._want.ttl
            # In this order, a thread that passes check() cannot read the token of an earlier grant.
            self.tokens, self.token = grant.tokens, grant.tokens[0]
            self.name, self.lease_id = grant.name, grant.lease_id
            self.slots, self.slot = grant.slots, next(iter(grant.slots), None)
            self.resources, self.resource = grant.resources, next(iter(grant.resources), None)
            self._grant = grant
            if self._on_lost:
                grant.notify_of_loss(report_loss)

        outcomes = queue.SimpleQueue()
        self._client._run(_new_wait(self._client, self._want, wait, user, outcomes.put), outcomes, accept)

    def _report_loss(self, grant: "_Holding") -> None:
        self._local.grant = grant  # a release() in on_lost must not hit a later grant
        self._on_lost(self)

    def _wait_for_turn(self, turn: _Turn, end: float) -> None:
        """Wait until the threads that came earlier have left the block. Raise LockHeld at the time end."""
        with self._client._changed:
            turns = self._client._turns.setdefault(self, [])
            turns.append(turn)
            while turns[0] is not turn:
                if not turns[0].is_running():
                    del turns[0]
                    continue
                self._client._check_open()
                time_left = end - _clock()
                if time_left <= 0:
                    text = "lock %s: another thread is using this Lock" % self._description
                    holder = {"owner": self._want.owner, "token": self.token}
                    raise LockHeld(text, {"code": "lock_held", "holders": [holder]}, 409)
                self._client._changed.wait(min(time_left, _wakeup_interval()))

    def _end_turn(self, thread: threading.Thread) -> None:
        with self._client._changed:
            turns = self._client._turns.get(self, [])
            turns[:] = [turn for turn in turns if turn.thread is not thread]
            if not turns:
                self._client._turns.pop(self, None)  # a fork has removed it already
            if turns or self._client._is_closed:
                self._client._changed.notify_all()


# ---- mutex.py: Mutex, which Client.mutex returns.

# Weak references to the _Entries that this context has made. _blocks will not do: it drops released and outer grants.
_entries_of_context = contextvars.ContextVar("lockd mutex entries", default=())


class Mutex:
    """A reusable lock from Client.mutex, for with statements and as a decorator. Any thread may use it.

    Each with statement, and each call of a decorated function, acquires a Lock of its own and releases it at
    the end. Threads queue in the cluster like other clients, so they hold a shared lock or a semaphore together.
    A caller that already holds the Mutex gets a RuntimeError, unless the Mutex is reentrant. A caller is a thread
    with its task and its context of contextvars, because a server's pool runs many requests in one thread.
    A reentrant Mutex also borrows from the caller's other locks with its name, but never from another caller.

    While a generator is suspended inside a block, its caller's other code gets a RuntimeError, because a wait would
    block the thread that has to resume the generator. Only a Mutex that is both reentrant and shared admits that code.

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
        """The Lock that the caller holds through this Mutex. RuntimeError is raised if there is none."""
        entry = self._own_entry()
        if not entry or entry.pid != os.getpid():
            raise RuntimeError("lock %s: this caller does not hold the Mutex" % self._description)
        return entry.lock

    def __enter__(self) -> Lock:
        is_running = _WatchedExit.of_statement(self, sys._getframe().f_back)
        thread, task = _current_caller()
        with self._client._changed:
            self._entries = [entry for entry in self._entries if entry.is_running()]
            self._note_generators()
            # Entering would put two tasks into the block, and waiting would block the task that has to leave it.
            if any(e.thread is thread and e.task is not task and e.pid == os.getpid() for e in self._entries):
                raise RuntimeError("lock %s: another task holds the Mutex; use lockd_asyncio" % self._description)
        outer = self._own_entry()
        is_nested = outer is not None and outer.pid == os.getpid()  # a forked child holds nothing
        if is_nested:
            if not self._is_reentrant:
                raise RuntimeError("lock %s: this thread holds the Mutex, which is not reentrant" % self._description)
            lock = outer.lock
            if lock._want.mode != "shared" and _suspended_locks([lock._grant]):
                raise RuntimeError(
                    "lock %s: a suspended generator of this thread holds the Mutex; "
                    "finish or close it first, or use the lock that it holds" % self._description)
            lock.check()
            with self._client._changed:
                others = [user for user in lock._grant._users if user() and user is not is_running]
                lock._grant._users = others + [is_running]
        else:
            lock = self._acquire()
            try:
                lock._enter(is_running)
            except BaseException:
                lock._abandon_if_unused()
                raise
        entry = _Entry(lock, _block_owner(sys._getframe()), thread, task, is_running)
        entry.generator = _generator_of_block(sys._getframe())
        _entries_of_context.set((*(known for known in _entries_of_context.get() if known()), weakref.ref(entry)))
        with self._client._changed:
            self._entries.append(entry)
            self._note_generators()
        return lock

    @_WatchedExit
    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        owner = _block_owner(sys._getframe())
        with self._client._changed:
            before = {entry.lock for entry in self._entries if entry.lock}
            candidates = self._record_exit(owner)
            self._drop_ended_blocks()
            self._note_generators()
            unused = before - {entry.lock for entry in self._entries}
        with contextlib.ExitStack() as releases:  # all of them run, even if one raises
            for lock in unused:
                # The loss of another block's lock is no error of this block.
                releases.callback(lock.__exit__, exc_type if lock in candidates else LockLost, exc_value, traceback)
        if exc_type is None:
            for lock in candidates - unused:
                if len(candidates) == 1 or not lock._grant._is_released:
                    lock.check()

    def _note_generators(self) -> None:
        """Give each grant the innermost generator among its blocks. Nested blocks share the outermost one's grant."""
        generators = {}
        for entry in self._entries:
            if entry.lock:
                generators[entry.lock._grant] = entry.generator or generators.get(entry.lock._grant)
        for grant, generator in generators.items():
            grant._generator = generator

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
                    own.lock._grant._caller = None  # and does not borrow this one
                self._entries.append(_Entry(None, None, None, None, _always))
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
        thread, of_context = threading.current_thread(), [known() for known in _entries_of_context.get()]
        with self._client._changed:
            return next((e for e in reversed(self._entries) if e.thread is thread and e in of_context), None)


class _Entry:
    """A block of a Mutex that may be open. Without a lock, it is the exit of an unknown one of the earlier blocks."""

    def __init__(
        self, lock: "Lock | None", owner: object, thread: "threading.Thread | None", task: object,
        is_running: "Callable[[], object]",
    ) -> None:
        self.generator = None  # see _generator_of_block
        self.is_running = is_running  # see _WatchedExit
        self.lock = lock
        self.owner = owner  # see _block_owner
        self.pid = os.getpid()
        self.thread = thread
        self.task = task  # of asyncio, or None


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


# ---- lead.py: Marks the requests of Client.lead, and paces its terms.

_MAX_METADATA_BYTES = 4096  # the nodes' limit for all keys and values
# A leader is always at work, so one that is cut off needs time to finish its step before its successor starts. It gets
# as long as under "lockd run", but at most a sixth of the TTL, which leaves nearly half of the TTL for renewals.
_MAX_STOP_MARGIN = 5.0


def _candidate_want(
    client: "Client", name: str, ttl: "float | None", owner: "str | None", metadata: "Mapping[str, str] | None",
) -> "_Want":
    want = _Want(client, [name], ttl=ttl, owner=owner, metadata=_candidate_metadata(metadata))
    want.stop_margin = min(_MAX_STOP_MARGIN, want.ttl / 6)
    return want


def _candidate_metadata(own: "Mapping[str, str] | None") -> "Mapping[str, str] | None":
    """Add election=true, which tells a standby from a stuck job, unless own has its own value or no room."""
    marked = {"election": "true", **_metadata_terms(own).get("metadata", {})}
    size = sum(len((key + value).encode(errors="surrogatepass")) for key, value in marked.items())
    return own if size > _MAX_METADATA_BYTES else marked


class _Terms:
    """Slows down lead if its function keeps returning immediately, as one does that only starts the leader's work."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.brief_terms = 0  # in a row

    @property
    def pause(self) -> float:
        """How long to wait before the next term."""
        return _BRIEF_TERM_PAUSE if self.brief_terms >= _MAX_BRIEF_TERMS else 0

    @contextlib.contextmanager
    def timing(self) -> "Iterator[None]":
        began, earlier, self.brief_terms = _clock(), self.brief_terms, 0
        yield
        if _clock() - began < _BRIEF_TERM:
            self.brief_terms = earlier + 1
        if self.brief_terms == _MAX_BRIEF_TERMS:
            logging.getLogger("lockd").warning(
                "lead %s: the function keeps returning immediately, which ends the leadership; "
                "it should run until the lock is lost", self.name,
            )


# ---- misuse.py: Detects uses of a lock that would not cover the work.

_ASYNC_ADVICE = 'use "with" for a lock of lockd, or lockd_asyncio for "async with"'
_split_name_warnings = itertools.count()


class _PickleGuard:
    """The first attribute of a Client, so pickle meets it first in a client, a mutex or a lock.

    A method of Client itself would also refuse copy.copy, which works.
    """

    def __reduce__(self) -> NoReturn:
        raise TypeError(
            "a lockd client, mutex or lock cannot be pickled or deep-copied: create a Client in each process, "
            "such as at the top of a module, and pass on only names and lock.token"
        )


def _warn_of_split_name(first: str, second: str) -> None:
    """Warn once that two names may be meant as a namespace and a lock. Under cron, a warning would send mail."""
    try:
        is_terminal = sys.stderr.isatty()
    except (AttributeError, OSError, ValueError):  # stderr is missing, replaced or closed
        return
    if is_terminal and next(_split_name_warnings) == 0:
        logging.getLogger("lockd").warning(
            'this acquires two locks, default/%s and default/%s: write "%s/%s" for one lock, '
            'or put "default/" before each name if you mean two', first, second, first, second,
        )


def _next_operation(frame: Any) -> str:
    """Return the name of the opcode that gets the result of the call in frame, or "" if it is unknown."""
    code = frame.f_code.co_code if frame else b""
    for position in range(frame.f_lasti + 2 if frame else 0, len(code), 2):
        name = opcode.opname[code[position]]
        if name not in ("CACHE", "COPY", "EXTENDED_ARG"):
            return name
    return ""


def _refuse_lazy_function(fn: Callable) -> None:
    """Raise TypeError unless a call of fn runs its code, which is what the lock has to cover."""
    _refuse_generator_function(fn)
    if inspect.iscoroutinefunction(fn):
        raise _lazy_error(fn)


def _refuse_generator_function(fn: Callable) -> None:
    if not callable(fn):
        raise TypeError("lockd needs a function, not %s" % type(fn).__name__)
    inner = inspect.unwrap(fn)  # contextlib.contextmanager hides a generator function
    if inspect.isasyncgenfunction(inner) or inspect.isgeneratorfunction(inner):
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
        "use client.lock() inside a generator, and lockd_asyncio in a coroutine" % getattr(fn, "__name__", "it")
    )


# ---- environment.py: Reads values from environment variables and files.

def _read_text(path: str) -> str:
    """Return the text of a file. Bytes that are not UTF-8 become U+FFFD, because a comment may have any."""
    with open(path, encoding="utf-8-sig", errors="replace") as file:
        return file.read()


def _clean(text: str) -> str:
    """Remove what editors and env files leave around a value: a BOM, white space and one pair of quotes."""
    text = text.strip().lstrip("\ufeff").strip()  # "$(cat file)" copies the file's BOM into a variable
    if text[:1] in ("'", '"') and text[1:].find(text[0]) == len(text) - 2 >= 0:
        text = text[1:-1].strip()
    return text


def _path_from_environment(variable: str) -> str:
    path = os.environ.get(variable, "")
    return path if os.path.exists(path) else _clean(path)


def _path_setting(path: "str | os.PathLike | None", argument: str, variable: str) -> "tuple[str, str]":
    """Return the path in an argument, or else in a variable, and the name of whichever it is."""
    return (_path_from_environment(variable), variable) if path is None else (os.fspath(path), argument)


def _is_switched_on(variable: str) -> bool:
    return _clean(os.environ.get(variable, "")).lower() in ("1", "true", "yes", "on")


# ---- addresses.py: The configured addresses, and the nodes behind them.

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

    @property
    def may_get_token(self) -> bool:
        return self.scheme == "https" or self.host in ("localhost", "127.0.0.1", "::1")

    def is_like(self, other: "_Address") -> bool:
        """Report whether both are reached in the same way. Otherwise one may refuse a request that the other serves."""
        has_same_credentials = self.authorization == other.authorization and self.may_get_token == other.may_get_token
        return has_same_credentials and self.scheme == other.scheme and self.path == other.path


class _Node(NamedTuple):
    """Where a request goes. A DNS name is one node until it is resolved, and then one for each IP address."""

    address: _Address
    family: int = 0
    sockaddr: tuple = ()

    def __repr__(self) -> str:
        return "%r (%s)" % (self.address, self.sockaddr[0]) if self.sockaddr else repr(self.address)

    def is_at(self, netloc: str) -> bool:
        """Report whether "host:port" names the node, as it is configured or by the IP address of its DNS name."""
        host, _, port = netloc.lower().rpartition(":")
        return port == str(self.address.port) and host.strip("[]") in (self.address.host, *self.sockaddr[:1])


class _Lookup:
    """One query for a DNS name. It runs in a thread of its own, because getaddrinfo has no timeout."""

    def __init__(self, address: _Address) -> None:
        self.address = address
        self.started_at = _clock()
        self.done = threading.Event()
        self.error = "timed out"  # "" after a success
        self.has_ended = False
        self.has_failed_node = False

    def finish(self, error: str) -> None:
        self.error, self.has_ended = error, True
        self.done.set()

    def is_outdated(self) -> bool:
        max_age = _DNS_RETRY_INTERVAL if self.error or self.has_failed_node else _DNS_MAX_AGE
        return self.has_ended and _clock() >= self.started_at + max_age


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
    return list(dict.fromkeys(addresses))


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


# ---- directory.py: LOCKD_CLIENT_DIR, whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE.

# An access token, an invitation or a JWT, which somebody may have pasted in place of the directory.
_SECRET = re.compile(r"lockdj?_[0-9a-v]*_[0-9a-v]+|lockd_[0-9A-Za-z]{16,}|e[wy][\w-]{8,}\.e[wy][\w.-]+")


def _directory_file(name: str, is_optional: bool = True) -> "tuple[str, str]":
    """Return the path of a file in the directory, and its name for messages.

    The path is "" without a directory, or if an optional file is certainly absent. If the directory is missing or
    closed to this user, reading the file reports that.
    """
    directory = _path_from_environment("LOCKD_CLIENT_DIR")
    if not directory:
        return "", ""
    # The file is read again after a chdir. Links stay unresolved, because Kubernetes updates a Secret by replacing one.
    path = os.path.abspath(os.path.join(directory, name))
    if is_optional and os.path.isdir(directory) and _is_absent(path):
        return "", ""
    return path, "%s (LOCKD_CLIENT_DIR)" % _SECRET.sub("(secret)", path)


def _is_absent(path: str) -> bool:
    try:
        os.lstat(path)
    except OSError as e:
        return isinstance(e, FileNotFoundError)
    return False


def _addresses_from_directory() -> "list[_Address]":
    """Return the directory's addresses. The list is empty only if there is no directory."""
    path, source = _directory_file("addresses", is_optional=False)
    return _read_addresses(path, source) if path else []


def _read_addresses(path: str, source: str) -> "list[_Address]":
    text = _clean(re.sub(r"(?m)(^|\s)#.*", "", _clean(_read_setting(path, source))))
    if "\ufffd" in text:
        raise LockdError("%s is malformed: save it as UTF-8" % source, status=400)
    addresses = _parse_addresses(re.split("[,\n]", text), source)
    if not addresses:
        raise LockdError("%s has no address" % source, status=400)
    return addresses


class _AddressFile:
    """The directory's addresses, for a client that outlives the nodes which it knew at its start.

    The file is read again after each failure, because a holder has no time to wait for every dead address first.

    But it may have been prepared for a move to another cluster, which would grant the same locks again. So a new
    address is unproven until it has responded: its requests name the cluster that the client has seen, and only that
    cluster's responses count. The old addresses stay in use beside a changed file, until one of two things happens:

    - One of the file's addresses responds, and so confirms the file. Its other addresses stay unproven, so a stray node
      of another cluster never takes over.
    - All addresses fail, old and new. The client forgets its cluster, and the next response names the new one.

    follow and note_cluster need the client's mutex, and return the addresses to use, or none if those stay.
    """

    def __init__(self, is_source: bool) -> None:
        self.path, self.source = _directory_file("addresses", is_optional=False) if is_source else ("", "")
        self.failed: "frozenset[_Node]" = frozenset()  # since the last response; replaced, never modified
        self.is_broken = False  # the last read has failed, and was reported
        self.listed: "list[_Address]" = []  # the file's last usable content; empty before the first reread
        self.unproven: "frozenset[_Address]" = frozenset()
        self.is_pending = False  # the old addresses are in use beside the listed ones
        self.cluster = ""  # of the last response that has counted

    def required_cluster(self, node: _Node) -> str:
        """Return the cluster for which a node has to respond, or "" if any will do."""
        return self.cluster if node.address in self.unproven else ""

    def note_cluster(self, node: _Node, cluster: str, nodes: "list[_Node]") -> "list[_Address]":
        """Record the cluster of a response that counts."""
        if all(other.address != node.address for other in nodes):
            return []
        self.cluster = cluster
        self.unproven -= {node.address}
        if not self.is_pending or node.address not in self.listed:
            return []
        self.is_pending = False
        return self.listed

    def note_response(self) -> None:
        self.failed = frozenset()

    def note_failure(self, node: _Node) -> None:
        if self.path:
            self.failed |= {node}

    def should_read(self, nodes: "list[_Node]") -> bool:
        """Without a known cluster, nothing can prove a new address, so all others must fail first."""
        return bool(self.cluster) or self.failed.issuperset(nodes)

    def follow(self, addresses: "list[_Address]", nodes: "list[_Node]") -> "list[_Address]":
        """Apply the result of read."""
        in_use = [node.address for node in nodes]
        self.listed = self.listed or in_use
        changed = []
        if addresses and set(addresses) != set(self.listed):
            proven = [address for address in in_use if address not in self.unproven]
            self.unproven = frozenset(addresses).difference(proven)
            self.listed, self.is_pending = addresses, True
            changed = addresses + proven
        have_all_failed = self.failed.issuperset(nodes) and set(in_use).issuperset(self.listed)
        if self.is_pending and (not self.cluster or have_all_failed):
            self.cluster, self.failed, self.is_pending = "", frozenset(), False
            return self.listed
        return changed

    def read(self, has_token: bool) -> "list[_Address]":
        """Return the file's addresses, or none if it is unusable."""
        try:
            addresses = _read_addresses(self.path, self.source)
            if has_token and not all(address.may_get_token for address in addresses):
                raise LockdError("%s has an address that gets no access token without https" % self.source)
        except LockdError as e:
            if not self.is_broken:
                logging.getLogger("lockd").warning("the earlier addresses stay in use: %s", e)
            self.is_broken = True
            return []
        self.is_broken = False
        return addresses


def _read_setting(path: str, source: str) -> str:
    try:
        return _read_text(path)
    except OSError as e:  # its own text would show a secret in the path
        raise LockdError("cannot read %s: %s" % (source, e.strerror), status=400) from None


# "lockd run" gives its command LOCKD_ADDR and LOCKD_TOKEN_FILE, and empties LOCKD_CLIENT_DIR. If the command names a
# directory of its own, those variables would silently override it, and the command would lock in the wrong cluster.
# That is an error. Variables that the user has set still win over the directory.


def _is_from_outer_run(variable: str, copy: str) -> bool:
    """Report whether a variable has the value that "lockd run" has set, which keeps a copy under another name."""
    return bool(os.environ.get(variable)) and os.environ[variable] == os.environ.get(copy)


def _check_outer_addresses(addresses: "list[_Address]") -> None:
    """Check the addresses of LOCKD_ADDR. Their scheme does not count, because the run may add it.

    One common address shows that both lead to one cluster: the file may have followed the nodes since the run began.
    """
    # If the run has got its lock with the directory's access token, both mean one cluster, even if the run uses a
    # tunnel, or the directory has got other addresses since.
    token_file = _directory_file("token")[0]
    if token_file and token_file == os.environ.get("_LOCKD_RUN_TOKEN_FILE"):
        return
    if _is_from_outer_run("LOCKD_ADDR", "_LOCKD_RUN_ADDR") and _directory_file("addresses")[0]:
        if not {(a.netloc, a.path) for a in addresses} & {(a.netloc, a.path) for a in _addresses_from_directory()}:
            raise _overridden_error("other addresses")


def _check_outer_token(outer_file: str) -> None:
    """Check the file that LOCKD_TOKEN_FILE names."""
    path, source = _directory_file("token")
    if path and _is_from_outer_run("LOCKD_TOKEN_FILE", "_LOCKD_RUN_TOKEN_FILE"):
        own = _parse_token(_read_setting(path, source), "the file " + source)
        if own != _parse_token(_read_setting(outer_file, "LOCKD_TOKEN_FILE"), "the file LOCKD_TOKEN_FILE"):
            raise _overridden_error("another access token")


def _overridden_error(difference: str) -> LockdError:
    return LockdError(
        "LOCKD_CLIENT_DIR has %s than the outer lockd run, whose variables override it: "
        "unset LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE to use the directory" % difference, status=400,
    )


# ---- hints.py: Remembers which of the configured nodes leads the group of each namespace.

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


# ---- pace.py: Follows the pace at which the cluster has lately responded.

class _Pace:
    """How slowly the cluster has lately responded to requests that neither wait nor renew.

    Giving up a request closes its connection, and the handshake of the next one costs a node far more than the request
    did. With fixed limits, a cluster that is slow for a moment would get so many handshakes that it stayed slow. So the
    hedge and the timeout of a request grow with the time that responses have lately taken.

    Only the loop for requests writes it. A reader on another thread at worst sees the previous pace.
    """

    def __init__(self) -> None:
        self.slowest = 0.0
        self.slowest_at = self.last_slow_at = self.last_prompt_at = -math.inf

    def note(self, sent_at: float, now: float, status: int, has_timed_out: bool) -> None:
        """Record how a request has ended. The status is 0 without a response.

        A hung node or an election must not make a prompt cluster look slow, so silence counts only if no request was
        prompt meanwhile, and a node's failure never does.
        """
        took = now - sent_at
        if status and took <= _PROMPT_RESPONSE:
            self.last_prompt_at = now
            return
        is_outage = has_timed_out and self.last_prompt_at < sent_at
        if not 0 < status < 500 and not is_outage:
            return
        took = min(took, _MAX_STRETCH * _PROMPT_RESPONSE)
        if took >= self.current(now):
            self.slowest, self.slowest_at = took, now
        self.last_slow_at = now

    def current(self, now: float) -> float:
        """Return the response time that counts, which is at least _PROMPT_RESPONSE."""
        has_recovered = self.last_prompt_at >= self.last_slow_at + _PACE_RECOVERY
        if has_recovered or now >= self.slowest_at + _PACE_MEMORY:
            return _PROMPT_RESPONSE
        return max(self.slowest, _PROMPT_RESPONSE)

    @property
    def is_slow(self) -> bool:
        return self.current(_clock()) > _PROMPT_RESPONSE

    def paced(self, limit: float) -> float:
        """Return a limit for the current pace."""
        return min(limit * self.current(_clock()) / _PROMPT_RESPONSE, max(limit, _MAX_PACED_TIMEOUT))

    def limits_within(self, time_left: float) -> "tuple[float, float]":
        """Return the hedge and the timeout of a request. They grow only as far as both fit in the caller's time."""
        room = max(time_left - _HEDGE_DELAY - _CALL_TIMEOUT, 0)
        hedge = min(self.paced(_HEDGE_DELAY), _HEDGE_DELAY + room / 3)
        return hedge, min(self.paced(_CALL_TIMEOUT), _CALL_TIMEOUT + room * 2 / 3)


# ---- cluster.py: Checks that all responses come from one cluster.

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


# ---- credentials.py: Parses access tokens.

_JWT = re.compile(r"e[wy][\w-]+\.([\w-]+)\.[\w-]+")  # the first part is a JSON object in base64


def _parse_token(text: str, source: str) -> str:
    """Return the token in a variable or a file, or "" if it is blank."""
    token = _clean(re.sub(r"(?i)^bearer\s+", "", _clean(text)))
    if not re.fullmatch(r"[!-~]*", token) or re.search("[\"']", token) or token.lower() == "bearer":
        problem = "%s is malformed: it must contain one access token and nothing else, in UTF-8"
        raise LockdError(problem % source, status=401)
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


# ---- tls.py: Loads certificates, and reloads them when their files change.

class _TLSFiles:
    """The caller's SSL context, or else one that follows the files which the arguments or the environment name."""

    def __init__(self, context: object, ca_file: object, cert_file: object, key_file: object) -> None:
        if context and (ca_file or cert_file or key_file):
            raise ValueError("ssl_context excludes ca_file, cert_file and key_file")
        settings = [] if context else [
            _path_setting(ca_file, "ca_file", "LOCKD_CACERT"),
            _path_setting(cert_file, "cert_file", "LOCKD_CLIENT_CERT"),
            _path_setting(key_file, "key_file", "LOCKD_CLIENT_KEY"),
        ]
        if settings and ca_file is None and not settings[0][0]:
            settings[0] = _directory_file("ca.pem")
        self.paths, self.sources = [path for path, _ in settings], [source for _, source in settings]
        versions = self.read_versions()
        # One value, for other threads.
        self.loaded = (versions, context or _create_ssl_context(*self.paths, self.sources))
        self.default = None  # for the system's CAs, which take long to load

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
                context = _create_ssl_context(*self.paths, self.sources)
            except OSError as e:
                if e.errno in (errno.EMFILE, errno.ENFILE):  # the files may be sound, so the next request tries again
                    versions = loaded_versions
                logging.getLogger("lockd").warning("the earlier certificates stay in use: %s", e)
            self.loaded = (versions, context)
        if not context:
            import ssl  # which some builds of Python do not have

            context = self.default = self.default or ssl._create_default_https_context()  # see PEP 476
        return context

    def forget_default(self) -> None:
        """Load the system's CAs again, which may have changed."""
        self.default = None


def _create_ssl_context(authority, certificate, key, sources):
    """Return the context that the environment asks for, or None for the default."""
    if not authority and not certificate:
        return None
    import ssl  # which some builds of Python do not have

    with _blaming(sources[0]):
        context = ssl.create_default_context(cafile=authority or None)
    if certificate:
        with _blaming(" or ".join(sources[1:])):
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


# ---- clock.py: The clock of all deadlines.

def _clock():
    """Return a time that also runs while the machine sleeps, if the system has one."""
    # On macOS, CLOCK_MONOTONIC runs then, and time.monotonic() does not.
    clock = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))
    return time.monotonic() if clock is None else time.clock_gettime(clock)


# ---- threads.py: The client's own threads, and their mutexes.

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

    does_io = False  # it runs a _Loop that others wait for, so it must never wait itself


def _is_io_thread() -> bool:
    thread = threading.current_thread()
    return isinstance(thread, _Thread) and thread.does_io


def _wakeup_interval() -> float:
    """Return how long the current thread may sleep in a wait that another thread will end.

    A sleeping thread gets no Ctrl-C on Windows, and no exception that a task queue raises in it at a time limit, so it
    has to wake. But each thread that wakes needs the GIL. If hundreds do that every second on a busy machine, they
    never catch up, and the renewals starve behind them.
    """
    if threading.current_thread() is threading.main_thread():
        return _TICK
    return _TICK * max(1, threading.active_count() / _MAX_WAKEUPS_PER_TICK)


class _StartSignal(threading.Event):
    """Replaces the event for which Thread.start waits without a limit, and which a thread without memory never sets."""

    def wait(self, timeout: "float | None" = None) -> bool:
        return super().wait(_TICK if timeout is None else timeout)


def _launch(thread: threading.Thread) -> bool:
    """Start a thread, and report whether it has begun to run. If not, it has died, or is very late."""
    started = thread._started = _StartSignal()
    thread.start()
    return started.is_set()


def _start_thread(target, argument, kind=threading.Thread):
    """Start a thread. Return False if the system allows no more threads at the moment, or if it may have died."""
    try:
        return _launch(kind(target=target, args=(argument,), daemon=True))
    except (RuntimeError, MemoryError):
        return False


def _warn_in_background(message: object) -> None:
    """Log a warning from a loop. A handler may block, or take a lock."""
    warn = functools.partial(logging.getLogger("lockd").warning, "%s")
    if not _start_thread(warn, message, _Thread):
        warn(message)


_process_mutexes = {}  # by pid, because a fork can copy a mutex that is locked


def _process_mutex() -> Any:
    return _process_mutexes.setdefault(os.getpid(), threading.RLock())


@functools.lru_cache(maxsize=None)  # once is enough
def _warn_of_uwsgi_without_threads() -> None:
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        logging.getLogger("lockd").warning("start uWSGI with --enable-threads, or no lock is renewed between requests")


# ---- loop.py: The event loop.

# All requests run on a few threads per process, whatever the number of callers. A caller starts a _Job on the loop for
# requests, and waits for its outcome. So an exception from a signal handler can never interrupt the protocol, and
# lockd_asyncio needs no thread for a task. Jobs are written with callbacks, because the finally clauses of a generator
# would also run in a forked child, on the parent's connections.


class _Timer:
    def __init__(self, loop: "_Loop", at: float, callback: "Callable[[], object]", is_patient: bool) -> None:
        self.loop = loop
        self.at = at
        self.callback = callback  # None once it has run or was cancelled
        self.paused = loop.paused if is_patient else math.inf

    def __lt__(self, other: "_Timer") -> bool:
        return self.at < other.at

    def cancel(self) -> None:
        if self.callback:
            self.callback = None
            self.loop.live_timers -= 1


class _Loop:
    """Runs callbacks, timers and sockets in one thread, which exits when it is idle. Only submit is for other threads.

    It is not one of asyncio's, which under gevent would count as the running loop of all greenlets.

    The thread survives any error. Other code can use up the memory at any time, so an error can strike anywhere, even
    in the handler of another, and a callback or a timer can get lost with it. The keepers therefore start afresh.
    """

    def __init__(self, name: str, connections: "_Connections | None") -> None:
        self.name = name
        self.connections = connections  # None if it does no I/O
        self.pid = os.getpid()
        self.callbacks = collections.deque()
        self.timers = []  # a heap
        self.live_timers = 0
        self.keepers: "set[_Keeper]" = set()  # that have planned a step
        self.has_failed = False  # since those were last told
        self.reserve = None  # memory that an error frees
        self.paused = 0.0  # the total time by which turns have been late
        self.running = threading.Lock()  # is never waited for, so submit is safe in a signal handler
        self.sockets = socket.socketpair()  # a byte on the second one wakes the thread
        for sock in self.sockets:
            sock.setblocking(False)
        self.selector = selectors.DefaultSelector()
        self.selector.register(self.sockets[0], selectors.EVENT_READ, lambda: self.sockets[0].recv(4096))

    def submit(self, callback: "Callable[[], object]") -> None:
        """Have the loop call a function. Raise RuntimeError if its thread has exited and cannot be started."""
        if sys.is_finalizing():  # no other thread runs any more, and starting one would hang
            raise RuntimeError("the interpreter is shutting down")
        if self.sockets[1].fileno() < 0:
            raise RuntimeError("the thread of the loop has ended")
        self.callbacks.append(callback)
        if self.running.locked():
            with contextlib.suppress(BlockingIOError):  # there are bytes enough
                self.sockets[1].send(b"x")
            return
        try:
            while not self.start_thread():
                pass  # a second thread does no harm
        except (RuntimeError, MemoryError):
            with contextlib.suppress(ValueError):  # a thread that was about to exit has taken it
                self.callbacks.remove(callback)
                raise

    def start_thread(self) -> bool:
        thread = _Thread(target=self.run, name=self.name, daemon=True)
        thread.does_io = self.connections is not None
        return _launch(thread)

    def call_at(self, at: float, callback: "Callable[[], object]", is_patient: bool = False) -> _Timer:
        """Start a timer. A patient one does not count the pauses of this process, which are not a node's fault."""
        if len(self.timers) > 2 * self.live_timers + 1000:
            self.rebuild_timers()
        timer = _Timer(self, at, callback, is_patient)
        heapq.heappush(self.timers, timer)
        self.live_timers += 1
        return timer

    def rebuild_timers(self) -> None:
        """Drop the timers that were cancelled, and repair the order and the count, which an error can have upset."""
        timers = sorted(timer for timer in self.timers if timer.callback)
        self.timers, self.live_timers = timers, len(timers)

    def run(self) -> None:
        while self.callbacks and self.pid == os.getpid() and self.running.acquire(False):
            try:
                self.run_until_idle()
            finally:
                self.running.release()

    def run_until_idle(self) -> None:
        error = None
        while True:
            try:
                if error:
                    if not self.pause_after(error):
                        return
                    error = None
                if self.has_failed:
                    for keeper in list(self.keepers):
                        keeper.recover()
                    self.rebuild_timers()
                    self.has_failed = False
                if not self.turn():
                    return
            except Exception as e:  # this clause needs no memory
                error = e
                self.has_failed = True
                self.reserve = None

    def pause_after(self, error: Exception) -> bool:
        """Give the cause of a failed turn time to pass. Return whether the thread is still needed."""
        if isinstance(error, MemoryError):  # logging needs memory too, and a renewal that fails is reported as usual
            time.sleep(_RECOVERY_PAUSE)
        else:
            time.sleep(_TICK)
            with contextlib.suppress(Exception):  # from a filter or a handler, which has no other place to go
                logging.getLogger("lockd").error("%s: a turn has failed", self.name, exc_info=error)
        is_open = self.pid == os.getpid() and self.sockets[0].fileno() >= 0
        return is_open and bool(self.callbacks or self.timers or self.keepers)

    def turn(self) -> bool:
        """Do all that is due, and wait for more. Return False if nothing has happened, and nothing is planned."""
        began = _clock()
        while self.callbacks:
            self.call(self.callbacks.popleft())
        timeout = self.run_timers()
        waiting_since = _clock()
        try:
            events = self.selector.select(0 if self.callbacks else timeout)
        except Exception:
            if self.pid == os.getpid():
                raise
        if self.pid != os.getpid():  # a greenlet survives a fork
            return False
        waited = min(_clock() - waiting_since, timeout)
        for key, _ in events:
            self.call(key.data)
        self.paused += max(_clock() - began - waited - _MAX_TURN, 0)
        return bool(events or self.callbacks or self.timers or self.keepers or self.has_failed)

    def run_timers(self) -> float:
        """Run the timers that are due, and return how long the loop may sleep."""
        now = _clock()
        while self.timers and (self.timers[0].at <= now or not self.timers[0].callback):
            timer = heapq.heappop(self.timers)
            callback = timer.callback
            if callback and self.paused > timer.paused:
                timer.at, timer.paused = timer.at + self.paused - timer.paused, self.paused
                heapq.heappush(self.timers, timer)
            elif callback:
                timer.cancel()
                self.call(callback)
        # Timers stand still while the machine sleeps, and leases do not.
        return min(max(self.timers[0].at - _clock(), 0), _TICK) if self.timers else _TICK

    def call(self, callback: "Callable[[], object]") -> None:
        try:
            callback()
        except MemoryError:
            raise  # the next callbacks would fail too
        except (Exception, SystemExit):  # others still need this thread
            self.has_failed = True
            logging.getLogger("lockd").exception("%s: a callback has failed", self.name)


# ---- runtime.py: The loops and connections that the clients of a process share.

class _Runtime:
    """The threads and connections of a process. Its clients share them, so a client for each request costs little."""

    def __init__(self) -> None:
        self.loops = []
        self.thread = None  # under gevent, the id of the native thread
        self.is_closed = False
        self.connections = _Connections()
        self.requests = self.add_loop("lockd requests", self.connections)
        # Beside threads that compute, each system call waits for the GIL. A crowd would then starve the renewals.
        self.renewals = self.add_loop("lockd renewals", self.connections)
        # A loss is reported in time even if the others hang, such as on a token file.
        self.alarms = self.add_loop("lockd alarms", None)
        # If no thread can start, this one calls on_lost itself. That may block, and must not delay a cancellation.
        self.listeners = self.add_loop("lockd listeners", None)

    def add_loop(self, name: str, connections: "_Connections | None") -> _Loop:
        self.loops.append(_Loop(name, connections))
        return self.loops[-1]

    def close(self) -> None:
        """Close the files, and send nothing: after a fork, the parent still uses them."""
        self.is_closed = True
        for loop in self.loops:
            # A child does not inherit a kqueue, and gevent refuses once the thread has ended.
            with contextlib.suppress(OSError, ValueError):
                loop.selector.close()
            for sock in loop.sockets:
                _close_socket(sock)
        for connection in list(self.connections.all):
            connection.close()

    __del__ = close


_runtimes = {}


def _current_runtime() -> _Runtime:
    """Return the runtime of this process. Under gevent each native thread has one, as no other runs its greenlets."""
    has_greenlets = threading.get_ident.__module__ != "_thread"
    key = (os.getpid(), threading.get_ident, has_greenlets and threading.get_native_id())
    runtime = _runtimes.get(key)
    if not runtime:
        runtime = _Runtime()
        if has_greenlets:
            _replace_ended_runtimes(runtime)
    return _runtimes.setdefault(key, runtime)


def _replace_ended_runtimes(runtime: _Runtime) -> None:
    """Tie a runtime to the current native thread, and close those whose thread has ended, as in a pool."""
    earlier = list(_runtimes.items())  # before the frames, which lack a thread that starts later
    frames = sys._current_frames()
    runtime.thread = {frame: thread for thread, frame in frames.items()}[sys._getframe()]
    for key, old in earlier:
        # A thread can get the id of one that has ended.
        has_ended = old.thread is not None and (old.thread not in frames or old.thread == runtime.thread)
        if has_ended and _runtimes.pop(key, None):
            old.close()


# ---- gates.py: Queues that bound how much work runs concurrently.

class _Ticket:
    """A place at a gate: first in its queue, and then inside."""

    def __init__(self, gates: "_Gates", key: object, on_admission: "Callable[[], object]") -> None:
        self.gates = gates
        self.key = key
        self.on_admission = on_admission
        self.is_inside = False

    def cancel(self) -> None:
        """Give up the place. Further calls do nothing."""
        if self.on_admission:
            self.on_admission = None
            self.gates.remove(self)

    def notify(self) -> None:
        if self.on_admission:
            self.on_admission()


class _Gates:
    """For each key, a gate that has room for some tickets, and admits the others in order."""

    def __init__(self, loop: _Loop, size: float) -> None:
        self.loop = loop
        self.size = size
        self.by_key = {}  # the tickets inside, and those that wait

    def enter(self, key: object, on_admission: "Callable[[], object]") -> _Ticket:
        ticket = _Ticket(self, key, on_admission)
        inside, waiting = self.by_key.setdefault(key, (set(), collections.OrderedDict()))
        waiting[ticket] = None
        self.admit_next(inside, waiting)
        return ticket

    def is_full(self, key: object) -> bool:
        return key in self.by_key and len(self.by_key[key][0]) >= self.size

    def remove(self, ticket: _Ticket) -> None:
        inside, waiting = self.by_key[ticket.key]
        inside.discard(ticket)
        waiting.pop(ticket, None)
        ticket.is_inside = False
        self.admit_next(inside, waiting)
        if not inside:
            del self.by_key[ticket.key]

    def admit_next(self, inside: set, waiting: collections.OrderedDict) -> None:
        if waiting and len(inside) < self.size:
            ticket, _ = waiting.popitem(last=False)
            inside.add(ticket)
            ticket.is_inside = True
            self.loop.callbacks.append(ticket.notify)


# ---- engine.py: One client's state on the loops.

class _Engine:
    """What one client has on the loops of a runtime. Only the loop for requests uses the gates and the counters.

    Each open request needs a connection, so a thousand callers could use up the files of their process and the
    connections of a node. Waits for different locks share no bound, because that could deadlock.
    """

    def __init__(self, client: Client, runtime: _Runtime) -> None:
        def bound(size: int) -> float:
            return size if client._has_local_queue else math.inf

        self.client = client
        self.runtime = runtime
        self.loop = self.runtime.requests
        self.seats = _Gates(self.loop, bound(_MAX_WAITS_PER_LOCK))
        self.spares = _Gates(self.loop, _MAX_SPARES)
        self.lines = _Gates(self.loop, bound(_MAX_SHORT_REQUESTS_PER_LINE))
        self.short_requests = _Gates(self.loop, bound(_MAX_SHORT_REQUESTS))
        self.long_withdrawals = _Gates(self.loop, _MAX_LONG_WITHDRAWALS)
        self.supersede_turns = _Gates(self.loop, 1)
        self.supersede_lines = {}  # by the name of a lock
        self.many_waits = bound(_MANY_WAITS)
        self.waits = 0  # at the cluster
        self.served_at = -math.inf  # when a node has last served a request that had to take its turn
        self.next_warning_at = -math.inf
        self.renewer = _Renewer(self, self.runtime.renewals)
        self.shortener = _Shortener(self, self.loop)
        self.reaper = _Reaper(self, self.loop)
        self.alarm = _Alarm(self, self.runtime.alarms, is_brief=True)
        self.listener_alarm = _Alarm(self, self.runtime.listeners, is_brief=False)

    def warn_of_outage(self, since: float, action: str, failures: "dict[_Node, LockdError]") -> None:
        """Report a call that keeps failing. Otherwise a wrong address would look like a lock that is never free."""
        now = _clock()
        if now - since >= _OUTAGE_DELAY and now >= self.next_warning_at:
            self.next_warning_at = now + _OUTAGE_INTERVAL
            error = _with_failures(LockdError("still trying to %s: no node has served the request" % action), failures)
            _warn_in_background(error)


# ---- job.py: The base classes of the work on the loop for requests.

class _Job:
    """Work on the loop for requests. It calls on_done once, with a result or an exception."""

    def __init__(self, engine: _Engine, on_done: "Callable[[Any], object]") -> None:
        self.engine = engine
        self.client = engine.client
        self.loop = engine.loop
        self.on_done = on_done
        self.is_done = False
        self.parts = {}  # by name: timers, tickets, requests and jobs that are cancelled when this one is done

    def start(self) -> None:
        raise NotImplementedError

    def guarded(self, method: Callable) -> Callable:
        """Return a callback that does nothing once the job is done, and ends the job with any exception."""
        def call(*args: object) -> None:
            try:
                if not self.is_done:
                    method(*args)
            except Exception as e:
                if self.is_done:
                    raise
                self.give_up(e)

        return call

    def set_part(self, name: object, part: Any) -> None:
        """Replace a part, or with None only cancel it."""
        earlier = self.parts.pop(name, None)
        if earlier:
            earlier.cancel()
        if part:
            self.parts[name] = part

    def set_timer(self, name: str, at: float, method: Callable, is_patient: bool = False) -> None:
        self.set_part(name, self.loop.call_at(at, self.guarded(method), is_patient) if at < math.inf else None)

    def start_part(self, name: object, job: "_Job") -> None:
        self.set_part(name, job)
        job.guarded(job.start)()

    def take_turn(self, line: object, method: Callable) -> None:
        """Call method when a request that does not wait may be sent. Those of one line cannot take all turns."""
        def enter() -> None:
            self.set_part("turn", self.engine.short_requests.enter(None, self.guarded(method)))

        self.set_part("line", self.engine.lines.enter(line, self.guarded(enter)))

    def end_turn(self, answer: "dict | LockdError") -> None:
        if "turn" in self.parts and _is_served(answer):
            self.engine.served_at = _clock()
        self.set_part("turn", None)
        self.set_part("line", None)

    def is_only_queued(self, failures: dict) -> bool:
        """Report whether the job is merely behind others of its client, which is no reason for a timeout."""
        return not failures and _clock() - self.engine.served_at < _TICK

    def give_up(self, error: Exception) -> None:
        self.finish(error)

    def finish(self, outcome: object) -> None:
        if not self.is_done:
            self.cancel()
            self.on_done(outcome)

    def cancel(self) -> None:
        """End the job without an outcome."""
        self.is_done = True
        while self.parts:
            self.parts.popitem()[1].cancel()


class _CallerJob(_Job):
    """A job for which a caller waits, and which close interrupts. Any thread may call submit and interrupt."""

    def __init__(self, client: Client, on_done: "Callable[[Any], object]") -> None:
        super().__init__(client._current_engine(), on_done)
        self.is_interrupted = False

    def submit(self) -> None:
        try:
            with self.client._changed:
                self.client._waits.add(self)
                self.client._check_open()
            self.loop.submit(self.guarded(self.start))
        except (ClientClosed, RuntimeError):
            self.forget()
            raise

    def interrupt(self, on_settled: "Callable[[], object]" = lambda: None) -> None:
        """End the job, because its caller has left or its client is closed. This never blocks.

        on_settled is called when the job has no lock any more, except one that is being withdrawn in the background.
        """
        self.is_interrupted = True
        try:
            self.loop.submit(lambda: self.abandon(on_settled))
        except RuntimeError:  # the loop has no thread, so the job is not running
            self.forget()
            on_settled()

    def abandon(self, on_settled: "Callable[[], object]") -> None:
        if not self.is_done:
            self.give_up(self.interruption())
        on_settled()

    def close(self) -> None:
        self.interrupt()

    def interruption(self) -> LockdError:
        return ClientClosed("the client is closed") if self.client._is_closed else _Cancelled("the wait was cancelled")

    def finish(self, outcome: object) -> None:
        super().finish(outcome)
        self.forget()

    def forget(self) -> None:
        with self.client._changed:
            self.client._waits.discard(self)
            if self.client._is_closed:
                self.client._changed.notify_all()


# ---- messages.py: The requests of the API, with their paths, names and durations.

# A proxy that decodes paths may change a name with one of these, even into the name of another lock.
_UNSAFE_IN_PATH = re.compile(r"[/\\%?#;+\s]")


class _Message(NamedTuple):
    """A request, for any node."""

    path: str
    body: "dict | None" = None  # without one, it is a GET
    key: str = ""
    namespace: str = ""  # that it concerns, or the first of several
    is_from_holder: bool = False  # it may use the connection that waiters leave alone
    silent_since: float = -math.inf  # a new connection replaces one that has been idle since before then
    accepts_doubtful: bool = False  # a connection that may be dead is better than a new one
    hedge_delay: float = math.inf  # after which a second node gets it at the latest
    held_leases: str = ""  # the ids of those that the caller of a waiting acquire holds
    job: str = ""  # the header Lockd-Job, which requests the node's verdict on a refused job
    is_in_background: bool = False  # the cluster may delay it until its next heartbeat
    # For a holder: gets the time of sending and the body of a success that arrives after the request has ended.
    on_late_success: "Callable[[float, dict], object] | None" = None

    @property
    def is_paced(self) -> bool:
        """Whether it neither waits at the cluster nor is a watch or a keepalive. See _Pace."""
        path, _, query = self.path.partition("?")
        parameters = query.split("&")
        waits = (self.body or {}).get("wait", "0s") not in ("0s", "0ms") and "cancel=true" not in parameters
        return not (waits or path.endswith("/keepalive") or any(p.startswith("wait=") for p in parameters))


def _lock_path(namespace: str, lock: str) -> str:
    return "/v1/namespaces/%s/locks/%s" % (urllib.parse.quote(namespace, safe=""), urllib.parse.quote(lock, safe=""))


def _fits_in_path(names: "list[tuple[str, str]]") -> bool:
    return len(names) == 1 and not _UNSAFE_IN_PATH.search(names[0][1])


def _route(namespace: str, lock: str, action: str) -> str:
    """Return the path of a lock with an action such as "/release". A name that proxies may change is in the query."""
    if _UNSAFE_IN_PATH.search(lock):
        return _lock_path(namespace, "-") + action + "?lock=" + urllib.parse.quote(lock, safe="")
    return _lock_path(namespace, lock) + action


def _with_query(path: str, parameters: "list[str]") -> str:
    return path + ("&" if "?" in path else "?") + "&".join(parameters) if parameters else path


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


def _format_duration(seconds):
    return "%dms" % (seconds * 1000)


# ---- responses.py: Interprets the responses of the API.

def _tokens_of(grant: dict) -> "list[int]":
    return [granted["token"] for granted in grant.get("grants", [grant])]


def _parse_answer(text):
    """Return the JSON object in an answer. That of an answer which is not lockd's is empty."""
    try:
        answer = json.loads(text)
    except ValueError:
        answer = None
    return answer if isinstance(answer, dict) else {}


def _describe_long_holder(holders: "list[dict]") -> str:
    """Name the holder whose long lease ends last, with that end. Return "" if none is known to have one."""
    long_holders = [holder for holder in holders if holder.get("ttl_ms", 0) > _MAX_TTL * 1000]
    if not long_holders:
        return ""
    last = max(long_holders, key=lambda holder: holder.get("expires_in_ms", 0))
    end = "whose end is unknown"
    if last.get("expires_in_ms"):
        end = time.strftime("until %Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + last["expires_in_ms"] / 1000))
    return '"%s" with a long lease %s' % (last["owner"] or last["lease_id"], end)


def _error_of(status, problem):
    """Return the exception for an answer other than success."""
    code, holders = problem.get("code"), problem.get("holders")
    if code == "lock_held":
        closed_for = problem.get("closed_for_ms")
        text = "closed by a lock-delay for %s ms" % closed_for if closed_for else "others came first"
        if holders:
            first = '"%s"' % (holders[0]["owner"] or holders[0]["lease_id"])
            text = "held by " + (_describe_long_holder(holders) or first)
        return LockHeld(text, problem, status)
    if code == "superseded":
        successor = problem.get("superseded_by", {})
        name = successor.get("owner") or successor.get("lease_id")
        if "rank" in successor:
            return Superseded('superseded by rank %s of "%s"' % (successor["rank"], name), problem, status)
        return Superseded('superseded by "%s"' % name if name else "superseded by a newer request", problem, status)
    text = problem.get("detail") or code or "status %d from something that is not lockd" % status
    kind = LockLost if code in ("lease_not_found", "not_holder") else LockdError
    return kind(text, problem, status)


def _valid_until(sent_at, answer):
    """Return until when the answer to a request that was sent at sent_at can be relied on."""
    promised = (answer.get("waited_ms", 0) + answer.get("expires_in_ms", 0)) / 1000
    return sent_at + promised * 0.98 - 0.1  # clocks may differ by 1 % each way


def _is_too_late(sent_at: float, grant: dict, ttl: float, stop_margin: float, now: float) -> bool:
    """Report whether a grant has passed its deadline, or has no time for a keepalive while a retry would get more."""
    left = _valid_until(sent_at, grant) - stop_margin - now
    return left <= 0 or left < ttl / 6 and grant.get("expires_in_ms", 0) / 1000 > ttl / 2


def _ttl_of(renewal: dict) -> float:
    """Return the TTL of a renewed lease in seconds. A node writes it as "30s" or "1500ms"."""
    text = renewal.get("ttl", "0s")
    return int(text[:-2]) / 1000 if text.endswith("ms") else int(text[:-1])


# ---- retry.py: Decides whether to retry a request, and when.

_random = random.SystemRandom()  # all processes of a fleet may have given the module the same seed


def _is_served(answer: "dict | Exception") -> bool:
    """Report whether a node has served or refused a request."""
    return not (isinstance(answer, LockdError) and answer._is_retryable)


def _pause_after(failures: int) -> float:
    """Return a pause that grows with the failures in a row. Its random part keeps clients apart."""
    return _MIN_PAUSE * 2 ** min(failures, 5) * _random.uniform(0.5, 1)


# ---- call.py: Retries a request that does not wait.

class _Call(_Job):
    """Sends a request that does not wait, and retries until a node responds or the time is over."""

    def __init__(self, engine: _Engine, message: _Message, timeout: float, on_done: "Callable[[Any], object]") -> None:
        super().__init__(engine, on_done)
        self.message = message
        self.timeout = timeout  # it starts again when the first turn has come
        self.end = _clock() + timeout
        self.failures = {}  # by _Node: its last error
        self.attempts = 0
        self.sent_at = 0.0  # of the request that has brought the outcome

    def start(self) -> None:
        self.set_end(self.end)
        self.send_in_turn()

    def set_end(self, end: float) -> None:
        self.end = end
        self.set_timer("end", end, self.time_out, is_patient=True)

    def send_in_turn(self) -> None:
        self.take_turn(self.message.namespace, self.send)

    def next_message(self) -> _Message:
        return self.message

    def send(self) -> None:
        if not self.attempts:
            self.set_end(_clock() + self.timeout)
        on_end = self.guarded(self.handle_answer)
        message, time_left = self.next_message(), self.end - _clock()
        hedge, timeout = self.client._pace.limits_within(time_left if message.is_paced else 0)
        self.set_part("request", _HedgedRequest(self.client, self.loop, message, hedge, timeout, on_end))
        nodes = self.client._hints.order(self.client._nodes, message.namespace, time_left, timeout)
        self.parts["request"].send(nodes[0])

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        del self.parts["request"]
        self.end_turn(answer)
        self.sent_at = request.sent_at
        self.attempts += 1
        if _is_served(answer):
            self.finish(answer)
            return
        self.failures[request.node] = answer
        if _clock() >= self.end or self.client._are_all_foreign(self.failures):
            self.finish(_with_failures(answer, self.failures))
        else:
            rounds = (self.attempts - 1) // len(self.client._nodes)  # the pause grows once each node has had its turn
            self.set_timer("retry", _clock() + _pause_after(rounds), self.send_in_turn)

    def time_out(self) -> None:
        if self.is_only_queued(self.failures):
            self.set_end(_clock() + _TICK)
        elif "request" not in self.parts:  # which has a timeout of its own
            error = list(self.failures.values())[-1] if self.failures else LockdError("no node has answered in time")
            self.finish(_with_failures(error, self.failures))


# ---- state.py: Reads the state of a lock, for Client.state and Client.watch.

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


# ---- want.py: Checks the arguments of Client.lock, and turns them into a request.

class _Want:
    """What a call asks for. The constructor checks the arguments of Client.lock."""

    def __init__(
        self, client: Client, names: "Sequence[str]", *, wait: "float | None" = None, shared: bool = False,
        limit: "int | None" = None, permits: "int | None" = None, slots: bool = False,
        pool: "Sequence[str] | None" = None, supersede: bool = False, ttl: "float | None" = None,
        owner: "str | None" = None, metadata: "Mapping[str, str] | None" = None, hold: float = 0,
        any: bool = False, rank: "int | None" = None, max_outage: "float | None" = None, reentrant: bool = False,
    ) -> None:
        self.names = [_parse_name(name) for name in names]
        if not isinstance(any, int):
            raise TypeError('any is True or False; give the locks as names: lock("lab/a", "lab/b", any=True)')
        self.is_any = bool(any)
        if any:
            self.names = list(dict.fromkeys(self.names))  # lists of devices may overlap
        self.description = ("any of " if any else "") + ", ".join("/".join(name) for name in self.names)
        self.namespace = self.names[0][0] if self.names else ""
        if wait is True:  # in other libraries, that means to wait without a limit
            raise TypeError("wait must be a number of seconds, not True; leave it out to wait for as long as it takes")
        self.wait = math.inf if wait is None else 0 if wait is False else wait
        self.ttl = client._ttl if ttl is None else ttl
        self.owner = client._owner if owner is None else owner
        self.hold = hold
        self.stop_margin = 0.0  # of Client.lead: how much earlier than usual the lock counts as lost
        self.is_job = False  # of Client.run_job
        self.max_outage = max_outage
        if max_outage is not None:
            _check_seconds("max_outage", max_outage)
            if max_outage <= 0:
                raise ValueError("max_outage must be more than 0 seconds, because even a healthy node needs some time")
        self.rank = rank
        if rank is not None:
            _check_rank(rank, names)
            supersede = True
        self.supersedes = supersede
        for argument, seconds in ("wait", self.wait), ("ttl", self.ttl), ("hold", hold):
            _check_seconds(argument, seconds)
        if not 0 <= hold <= _MAX_TTL:
            raise ValueError("hold must be from 0 to %d seconds" % _MAX_TTL)
        if _MAX_TTL < self.ttl < math.inf:  # the error that a node would send, with advice that a program can follow
            raise LockdError(
                "ttl must be at most %d seconds: the client renews a lock for as long as it is held; "
                'to hold one for days without a process, use "lockd acquire"' % _MAX_TTL,
                {"code": "invalid_request"}, 400)
        if self.ttl < 1 and hold > self.ttl:  # the cluster would see it only after the grant
            raise ValueError("ttl must be at least a second")
        if any and (shared or supersede or slots or (limit, permits, pool) != (None, None, None)):
            raise ValueError("any takes one exclusive lock, so it excludes other modes, supersede and rank")
        if supersede and len(names) != 1:
            raise ValueError("supersede needs a single lock")
        mode = "shared" if shared else "exclusive" if limit is None and pool is None else "permit"
        self.mode = mode
        self.is_reentrant = reentrant  # a Mutex that enters the locks of its own thread and task again
        # A request that the cluster would refuse must not succeed by borrowing.
        is_valid = limit is None and permits is None and len(set(self.names)) == len(self.names)
        self.may_borrow = is_valid and mode != "permit" and not (any or hold or supersede)
        terms = {"mode": mode, "limit": limit, "permits": permits, **_slot_terms(shared, limit, slots, pool)}
        # The lease has to outlast the hold if the process crashes.
        self.body = {"ttl": _format_duration(max(self.ttl, hold)), "owner": self.owner, **_metadata_terms(metadata)}
        if supersede:
            self.body["supersede"] = True
        if rank is not None:
            self.body["rank"] = rank
        if supersede or not any and _fits_in_path(self.names):  # multi-locks cannot supersede
            self.path = _route(*self.names[0], "/acquire")
            self.body.update(terms)
        else:
            self.path = "/v1/multilock/acquire"
            self.body["locks"] = [dict(terms, namespace=namespace, lock=lock) for namespace, lock in self.names]
        if any:
            self.body["any"] = True
        elif len(names) == 2 and "/" not in names[0] + names[1]:
            _warn_of_split_name(*names)

    @property
    def outage_limit(self) -> float:
        """How much longer than its wait an acquisition may take if no node responds."""
        if self.max_outage is None:
            return _NO_ANSWER_TIMEOUT
        if self.hold and self.wait <= 0 and self.mode == "exclusive":
            # A grant after the hold of another host's run would run the job twice.
            return min(self.max_outage, max(self.hold / 2, _NO_ANSWER_TIMEOUT))
        return self.max_outage

    @property
    def time_saved(self) -> float:
        """How much earlier than usual the call gives up in an outage."""
        return max(_NO_ANSWER_TIMEOUT - self.outage_limit, 0)

    @property
    def hedge_delay(self) -> float:
        """When a second node must get a request for its response to come in time. One node that hangs is no outage."""
        return math.inf if self.max_outage is None else self.max_outage / 2

    def shuffled(self) -> "_Want":
        """Return what one wait asks for. In a fixed order, a broken first device would get every job."""
        if not self.is_any:
            return self
        want, locks = copy.copy(self), self.body["locks"]
        # The program may have seeded the generator of the module random, in the same way on all hosts.
        want.body = dict(self.body, locks=random.SystemRandom().sample(locks, len(locks)))
        return want

    def narrowed(self, grant: dict) -> "_Want":
        """Return a _Want that names only the locks of a grant."""
        if not self.is_any:
            return self
        want = copy.copy(self)
        want.names = [(granted["namespace"], granted["lock"]) for granted in grant["grants"]]
        want.description = ", ".join("/".join(name) for name in want.names)
        return want

    def limited_to(self, names: "list[tuple[str, str]]") -> "_Want":
        """Return a _Want for some locks of a multi-lock."""
        want, locks = copy.copy(self), self.body["locks"]
        want.names, want.namespace = names, names[0][0]
        want.body = dict(self.body, locks=[terms for terms in locks if (terms["namespace"], terms["lock"]) in names])
        return want

    def message(self, key: str, wait: float) -> _Message:
        job = "hold=" + _format_duration(max(self.hold, 0.001)) if self.is_job else ""
        return _Message(self.path, dict(self.body, wait=_format_duration(wait)), key, self.namespace, job=job)


def _check_rank(rank: object, names: "Sequence[str]") -> None:
    if isinstance(rank, bool) or not isinstance(rank, int):
        raise TypeError("rank must be an int, not %r" % (rank,))
    if not 1 <= rank < 2**53:
        raise ValueError("rank must be from 1 to %d" % (2**53 - 1))
    if len(names) != 1:
        raise ValueError("rank needs a single lock")


def _check_seconds(argument: str, value: object) -> None:
    if isinstance(value, bool) or not isinstance(value, numbers.Real):  # True would mean one second
        raise TypeError("%s must be a number of seconds, not %s" % (argument, type(value).__name__))
    if value != value:
        raise ValueError("%s must be a number of seconds, not NaN" % argument)


def _metadata_terms(metadata: "Mapping[str, str] | None") -> "dict[str, Any]":
    if metadata is None:
        return {}
    if not isinstance(metadata, Mapping) or not all(isinstance(text, str) for text in [*metadata, *metadata.values()]):
        raise TypeError('metadata must be a dict of str, such as {"address": "10.0.0.7:9000"}')
    return {"metadata": dict(metadata)}  # a copy, because retries must have the same body


def _slot_terms(shared: bool, limit: "int | None", slots: bool, pool: "Sequence[str] | None") -> "dict[str, Any]":
    """Return the members of a request that ask for slots."""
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


# ---- wait.py: Orders a call's wait among the others of its client.

class _SupersedeLine:
    """The superseding calls of a client for one lock that are running or being withdrawn."""

    def __init__(self) -> None:
        self.calls = 0
        self.live = {}  # as a set with an order: each _Wait that has not ended, the oldest first
        self.unordered = None  # the _Acquisition that has begun last, until the cluster is known to have ordered it


class _Wait(_CallerJob):
    """One call's wait for locks, first in the client and then at the cluster. Its result is a _Grant that is renewed.

    The cluster orders superseding requests by their arrival, and those of one client can overtake each other on their
    connections. So a superseding call begins only when the cluster has ordered the client's previous one for the lock.
    A request that waits gets no response that could prove this. The newer call therefore sends a copy of it with a
    short wait, which the cluster takes for a retry. Withdrawing the older call would give up its place in the queue.
    """

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        """user is the first of _Grant._users."""
        super().__init__(client, on_done)
        self.want = want.shuffled()
        self.wait = wait
        self.end = _clock() + wait
        self.user = user
        self.held_leases = _held_leases()
        self.acquisition = None
        self.line = None
        self.is_counted = False  # in _Engine.waits
        self.grant = None

    def start(self) -> None:
        if self.want.rank is not None:  # the cluster orders such calls by their numbers, whichever arrives first
            now = _clock()
            end = max(self.end, now + min(self.wait, _COPY_WAIT))  # as a try, a brief wait would supersede nothing
            self.attempt(_WaitPlan(now, end, self.want.ttl, _SHORT_REQUEST_WAIT), self.handle_outcome)
        elif self.want.supersedes:
            self.join_line()
        elif self.wait <= 0:
            self.try_now()
        elif len(self.want.names) != 1 and not self.want.is_any:
            self.wait_at_cluster()
        else:
            locks = frozenset(self.want.names)  # behind a call with other locks, it could miss a free one
            self.set_part("seat", self.engine.seats.enter(locks, self.guarded(self.wait_at_cluster)))
            if not self.parts["seat"].is_inside:
                self.set_timer("end", self.end, self.try_now)

    def try_now(self) -> None:
        """Send a request that does not wait. After a wait in the client, it shows who holds the lock."""
        self.set_part("seat", None)
        self.attempt(_WaitPlan(_clock(), 0, self.want.ttl), self.handle_outcome)

    def wait_at_cluster(self) -> None:
        self.set_part("end", None)
        self.engine.waits += 1
        self.is_counted = True
        # After a try, a free lock needs no connection of its own, and no spare to get past a node that hangs.
        lacks_spare = self.client._has_local_queue and self.engine.spares.is_full(None)
        if self.engine.waits > self.engine.many_waits or lacks_spare:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_try)
        else:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl), self.handle_outcome)

    def handle_try(self, outcome: object) -> None:
        if isinstance(outcome, LockHeld) and _clock() < self.end:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl), self.handle_outcome)
        else:
            self.handle_outcome(outcome)

    def attempt(self, plan: "_WaitPlan", on_done: "Callable[[Any], object]") -> None:
        if self.is_interrupted:  # so that a crowd which is cancelled together sends nothing more
            self.finish(self.interruption())
            return
        self.acquisition = _Acquisition(self.engine, self.want, plan, self.held_leases, self.guarded(on_done))
        self.acquisition.guarded(self.acquisition.start)()

    def handle_outcome(self, outcome: "tuple[float, dict] | Exception") -> None:
        if isinstance(outcome, _CutShort):
            # Before the withdrawal has ended, a try could be refused because of the call's own grant.
            self.acquisition.on_settled.append(self.guarded(self.try_after_withdrawal))
            if self.want.time_saved:
                self.set_timer("end", self.end + self.want.outage_limit, self.time_out)
            return
        if isinstance(outcome, Exception):
            self.finish(outcome)
            return
        self.grant = _Grant(self.client, self.want, *outcome, self.user)
        if self.want.is_job and self.grant._has_long_ttl:
            self.keep_with_real_ttl(self.grant)
            return
        self.client._keep(self.grant, self.engine)
        self.finish(self.grant)

    def keep_with_real_ttl(self, grant: "_Grant") -> None:
        """Lower a job's TTL before its work starts. A job that died with the hold as its TTL would look alive.

        An outage delays the work only briefly. The caller gets a lost grant too, and reports the loss as usual.
        """
        def hand_over() -> None:
            with self.client._changed:
                if self.is_interrupted:  # abandon is about to run
                    return
                grant._hold_until = hold_until
            self.finish(grant)

        # Until the work can start, a release must not keep other hosts out.
        hold_until, grant._hold_until = grant._hold_until, 0
        grant._shorten_at = math.inf
        self.client._keep(grant, self.engine)
        self.set_timer("end", _clock() + min(self.want.ttl / 6, _MAX_JOB_START_DELAY), hand_over, is_patient=True)
        self.engine.shortener.shorten(grant, self.guarded(hand_over))

    def try_after_withdrawal(self) -> None:
        self.set_part("end", None)
        on_done = self.handle_try_in_doubt if self.acquisition.may_have_grant else self.handle_outcome
        self.attempt(_WaitPlan(self.end, self.end, self.want.ttl), on_done)

    def handle_try_in_doubt(self, outcome: "tuple[float, dict] | Exception") -> None:
        if isinstance(outcome, LockHeld):
            outcome = _refusal_in_doubt(outcome)
        self.handle_outcome(outcome)

    def join_line(self) -> None:
        name = self.want.names[0]
        self.line = self.engine.supersede_lines.setdefault(name, _SupersedeLine())
        self.line.calls += 1
        self.line.live[self] = None
        self.set_part("supersede turn", self.engine.supersede_turns.enter(name, self.guarded(self.order_previous)))
        self.set_timer("end", self.end + self.want.outage_limit, self.time_out)

    def time_out(self) -> None:
        self.finish(LockdError("no node has answered"))

    def order_previous(self) -> None:
        previous = self.line.unordered
        if not previous or previous.is_settled:
            self.supersede()
            return
        previous.on_settled.append(self.guarded(self.supersede))
        if previous.plan.request_wait > 0 and not previous.is_done:
            copy = previous.want.message(previous.message.key, _COPY_WAIT)
            self.start_part("copy", _Call(self.engine, copy, math.inf, self.guarded(self.handle_copy)))

    def handle_copy(self, answer: "dict | Exception") -> None:
        if isinstance(answer, (dict, LockHeld)):  # any other refusal ends the previous call too
            self.supersede()

    def supersede(self) -> None:
        if self.acquisition:
            return  # the previous call was ordered before it ended
        for name in "copy", "end", "supersede turn":
            self.set_part(name, None)
        self.line.unordered = None
        newest = next(c for c in reversed(self.line.live) if c is self or c.wait > 0 and not c.is_interrupted)
        if self.wait > 0 and newest is not self:
            self.give_way_to(newest)
            return
        now = _clock()
        end = max(self.end, now + min(self.wait, _COPY_WAIT))  # as a try, a brief wait would supersede nothing
        self.attempt(_WaitPlan(now, end, self.want.ttl, _SHORT_REQUEST_WAIT), self.handle_outcome)
        self.line.unordered = self.acquisition

    def give_way_to(self, newer: "_Wait") -> None:
        problem = {"code": "superseded", "superseded_by": {"lease_id": "", "owner": newer.want.owner}}
        self.give_up(Superseded("superseded by a newer request of the same client", problem, 409))

    def end_older_calls(self) -> None:
        """If their requests are stuck at a node, the cluster has not superseded them, and could grant their retries."""
        for older in list(itertools.takewhile(lambda call: call is not self, self.line.live)):
            if older in self.line.live:
                older.give_way_to(self)

    def leave_line(self) -> None:
        self.line.calls -= 1
        if not self.line.calls:
            del self.engine.supersede_lines[self.want.names[0]]

    def give_up(self, error: Exception) -> None:
        if self.grant:  # which could not be kept
            self.grant.abandon(has_worked=False, on_released=lambda: self.finish(error))
        elif self.acquisition and not self.acquisition.is_done:
            self.acquisition.give_up(error)
        else:
            self.finish(error)

    def abandon(self, on_settled: "Callable[[], object]") -> None:
        if self.grant:
            self.grant.abandon(has_worked=False, on_released=on_settled)
            self.finish(self.interruption())  # a job may still be waiting for its real TTL
        else:
            super().abandon(on_settled)

    def close(self) -> None:
        """Like interrupt, but a grant that the caller may have got stays."""
        self.is_interrupted = True
        self.loop.submit(lambda: self.is_done or self.abandon(lambda: None))

    def finish(self, outcome: object) -> None:
        if self.is_done:
            return
        self.engine.waits -= self.is_counted
        if self.line:
            is_accepted = isinstance(outcome, (_Grant, Superseded)) or isinstance(outcome, LockHeld) and self.wait > 0
            if self.acquisition and is_accepted:
                self.end_older_calls()
            del self.line.live[self]
        if self.line and self.acquisition and not self.acquisition.is_settled:
            self.acquisition.on_settled.append(self.leave_line)
        elif self.line:
            self.leave_line()
        if isinstance(outcome, LockdError):
            outcome.args = ("lock %s: %s" % (self.want.description, outcome),)
        super().finish(outcome)


# ---- wait_plan.py: Decides when the requests of a wait are sent.

class _WaitPlan:
    """Divides a wait into overlapping requests. All have the same wait, because a retry must have the same body.

    A wait that has a spare keeps two requests open, so that one keeps the place in the queue if the other's node fails.
    Its last request ends with the whole wait, so no grant can follow the refusal. Any other wait withdraws its last
    request when the wait is over.

    The request of a caller that has died or frozen can be granted until it ends, and each such grant costs the others
    a TTL. So a request waits little more than a TTL, and all those of a dead machine end at about the same time. A wait
    that is longer than that sends each successor about halfway, so that it keeps its place if one request is lost.
    """

    def __init__(self, start: float, end: float, ttl: float, longest_request: float = math.inf) -> None:
        total = max(end - start, 0)
        longest = min(max(ttl + _REQUEST_WAIT_BEYOND_TTL, _MIN_REQUEST_WAIT), _MAX_REQUEST_WAIT)
        self.is_long = total > longest and longest_request > 0
        if self.is_long:
            wait = min(longest, longest_request)
            self.overlap = min(wait / 2 + 0.5, _MAX_LONG_OVERLAP)
        else:
            wait = min(total - min(total / 3, _HEDGE_DELAY) if total > _HEDGE_DELAY else total, longest_request)
            self.overlap = min(wait / 4, _MAX_OVERLAP)
        self.request_wait = wait if wait >= 0.001 else 0
        self.start = start
        self.end = max(end, start)
        self.last_start = self.end - self.request_wait  # when a request has to be sent to end with the whole wait

    def is_last(self, sent_at: float) -> bool:
        """Report whether a request lasts until the end of the wait. One that does not wait always does."""
        return self.request_wait == 0 or sent_at + 0.001 >= self.last_start

    def overshoots(self, sent_at: float) -> bool:
        return sent_at > self.last_start + _END_TOLERANCE

    def second_at(self, sent_at: float) -> float:
        """Return when a request that is alone should get company, because its node may hang."""
        if not self.is_last(sent_at):
            return min(sent_at + _HEDGE_DELAY, self.last_start)
        if self.request_wait > _HEDGE_DELAY:
            return math.inf
        # A short request is about to end anyway, so it gets company only if its response is overdue.
        return sent_at + max(_HEDGE_DELAY, self.request_wait + _HEDGE_DELAY / 2)

    def successor_at(self, sent_at: float, has_spare: bool) -> float:
        """Return when the request is due that keeps the place after this one."""
        if self.is_last(sent_at):
            return math.inf
        at = sent_at + self.request_wait - self.overlap
        return min(at, self.last_start) if has_spare else at

    def urgent_at(self, sent_at: float) -> float:
        """Return when a request is so near its end that a successor which fails must be retried quickly."""
        return sent_at + self.request_wait - min(self.request_wait / 4, _MAX_OVERLAP)

    def is_over(self, sent_at: float, now: float) -> bool:
        """Report whether the wait ends with the refusal or failure of a request. Clocks may differ by 2 %."""
        is_near_end = now + self.request_wait / 50 + 0.001 >= self.end
        return self.request_wait == 0 or now >= self.end or self.is_last(sent_at) and is_near_end


# ---- acquisition.py: Keeps a place in the cluster's queue until the lock is granted.

class _CutShort(Exception):
    """The wait is over while its request is probably in the queue, so that no refusal names the holders."""


class _Acquisition(_Job):
    """Requests under one Idempotency-Key, which stand for one place in the queue.

    Its result is when the granted request was sent, and the grant.
    """

    def __init__(
        self, engine: _Engine, want: _Want, plan: _WaitPlan, held_leases: str, on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(engine, on_done)
        self.want = want
        self.plan = plan
        self.message = want.message(uuid.uuid4().hex, plan.request_wait)._replace(held_leases=held_leases)
        # One request covers its whole wait, and max_outage may end it before a second one would usually be sent.
        self.is_hurried = want.max_outage is not None and plan.is_last(plan.start)
        self.confirmed_at = _clock()  # until when the key was certainly not superseded
        self.key_known_until = math.inf  # until when the cluster certainly remembers a grant whose response was lost
        self.served_at = _clock()  # when a node last seemed to have the call in its queue
        self.open_requests = []  # the oldest first
        self.doubtful_requests = []  # open too, but at a node that was silent: see leave_node
        self.sent_at = -math.inf  # of the latest request
        self.overshoots = False  # a request lasts longer than the wait
        self.refusal = None  # the last LockHeld
        self.last_error = None
        self.failed_at = -math.inf  # when a node last failed
        self.failures = 0  # in a row
        self.was_reached = False  # a node may have received a request
        self.may_be_queued = False  # and did not refuse it as unavailable
        self.node_failures = {}  # by _Node: its last error
        self.closed_answers = 0  # in a row: see is_cluster_closed
        self.is_settled = False  # it is done, and withdrawn if need be
        self.may_have_grant = False  # its withdrawal has failed
        self.on_settled = []

    @property
    def has_spare(self) -> bool:
        return "spare" in self.parts and self.parts["spare"].is_inside

    @property
    def handover_at(self) -> float:
        """When the newest open request needs a successor at the latest."""
        return self.plan.successor_at(self.open_requests[-1].sent_at, False) if self.open_requests else math.inf

    def start(self) -> None:
        self.set_timer("timeout", self.plan.end + self.want.outage_limit, self.time_out, is_patient=True)
        self.send_in_turn()

    def time_out(self) -> None:
        if self.plan.request_wait == 0 and not self.want.time_saved and self.is_only_queued(self.node_failures):
            self.set_timer("timeout", _clock() + _TICK, self.time_out, is_patient=True)
            return
        if self.want.time_saved and self.open_requests:
            self.open_requests[0].note_silence()  # it ends before its own timeout, which would move later calls on
        self.give_up(self.refusal or self.describe_silence())

    def send_in_turn(self) -> None:
        if self.plan.request_wait > 0 or self.open_requests:
            self.send_request()
        else:  # tries have lines of their own, so that a release does not wait behind all of them
            self.take_turn((self.want.namespace, "acquire"), self.send_request)

    def cut_short(self) -> None:
        self.give_up(self.refusal or _CutShort())

    def ask_for_spare(self) -> None:
        def send_second() -> None:
            if len(self.open_requests) == 1:
                self.send_request()

        self.set_part("spare", self.engine.spares.enter(None, self.guarded(send_second)))

    def send_request(self) -> None:
        """Send the request, and plan the next. A second one goes to a node that has none of the open ones."""
        now, plan = _clock(), self.plan
        self.check_confirmed(now)
        may_have_two = self.has_spare or plan.request_wait == 0 or self.is_hurried
        # The other nodes have failed, and the place in the queue is about to be lost.
        stays_at_node = now >= self.handover_at and self.failed_at > self.open_requests[-1].sent_at
        second_at = math.inf if self.open_requests and not stays_at_node else plan.second_at(now)
        hedge, call_timeout = self.client._pace.limits_within(self.want.outage_limit)
        if plan.request_wait == 0:
            second_at += hedge - _HEDGE_DELAY
        if self.is_hurried and not self.open_requests:
            second_at = min(second_at, now + self.want.hedge_delay)
        next_at = min(plan.successor_at(now, self.has_spare), second_at if may_have_two else math.inf)
        self.set_timer("next request", next_at, self.send_in_turn, is_patient=plan.request_wait == 0)
        if not may_have_two and "spare" not in self.parts and "second request" not in self.parts:
            self.set_timer("second request", second_at, self.ask_for_spare)
        if plan.overshoots(now) and not self.overshoots:
            self.overshoots = True
            self.set_timer("end", plan.end, lambda: self.refusal and self.give_up(self.refusal))
        busy_nodes = [request.node for request in self.open_requests if may_have_two]
        nodes = self.client._hints.order(self.client._nodes, self.want.namespace, self.want.ttl, call_timeout)
        # Among equally busy nodes, that of the newest request would soon have all that are left.
        node = min(nodes, key=lambda node: (busy_nodes.count(node), node in busy_nodes[-1:]))
        timeout = plan.request_wait + call_timeout
        if stays_at_node:
            node = self.open_requests[-1].node
        request = _Request(self.client, self.loop, self.message, node, timeout, self.guarded(self.handle_answer))
        self.open_requests.append(request)
        self.sent_at = now
        if plan.overshoots(now) and plan.request_wait > 0 and not self.want.supersedes:
            cut_at = max(plan.end, now + _CALL_TIMEOUT)
            self.set_timer("cut", cut_at, lambda: request.has_connected and not request.has_ended and self.cut_short())
        request.send()

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        now = _clock()
        (self.open_requests if request in self.open_requests else self.doubtful_requests).remove(request)
        if request.has_timed_out and request.has_connected:
            self.leave_node(request.node)
        for other in self.open_requests:
            if other.sent_at < request.sent_at and not other.has_connected:
                with self.client._changed:
                    self.client._hints.ignore(other.node)  # the call may end before that request fails
        if not self.open_requests:
            self.end_turn(answer)
        ttl, stop_margin = self.want.ttl, self.want.stop_margin
        is_too_late = isinstance(answer, dict) and _is_too_late(request.sent_at, answer, ttl, stop_margin, now)
        if is_too_late:
            answer = LockdError("the grant arrived too late to be relied on")
            answer._is_retryable = True  # a retry shows whether the grant still stands, and has a later deadline
        if isinstance(answer, dict):
            for other in self.open_requests:
                if other.sent_at < request.sent_at and not answer.get("waited_ms"):
                    self.client._avoid(other.node)  # it has sat on a request for a free lock
            self.finish((request.sent_at, answer))
            return
        if isinstance(answer, LockHeld):
            for other in self.open_requests:
                if other.sent_at < request.sent_at - _MIN_PAUSE and other.node != request.node:
                    self.client._avoid(other.node)  # its request should have ended first
        is_misdirected = answer._status == 421  # so nothing was done
        if request.has_connected and not is_misdirected:
            self.count_answer(answer, now)
            if answer._is_retryable and answer.code != "unavailable":
                self.key_known_until = min(self.key_known_until, request.sent_at + _MAX_UNCONFIRMED)
        if isinstance(answer, LockHeld) and self.may_be_forgotten_grant(answer, now):
            raise _refusal_in_doubt(answer)
        if isinstance(answer, LockLost) and not answer.forced:
            self.change_key(answer)
        else:
            self.note_error(request, answer, now)
        if self.refusal and self.plan.is_over(request.sent_at, now):
            raise self.refusal
        if is_too_late and now - request.sent_at >= _MIN_PAUSE:
            # A pause would use up the rest of the lease. The request was slow enough to stand for one.
            self.set_timer("next request", now, self.send_in_turn)
            return
        has_waited, is_held = now - request.sent_at > _CALL_TIMEOUT, answer is self.refusal
        is_last_open = len(self.open_requests) == 1 and self.plan.is_last(now)
        if (is_held or has_waited) and self.has_enough_requests() or is_held and is_last_open:
            if not is_held and request.sent_at >= self.open_requests[-1].sent_at:
                # The successor of this request could come too late for the others.
                self.set_timer("next request", max(self.handover_at, now + _HANDOVER_PAUSE), self.send_in_turn)
            return  # the others keep the place
        # It is no failure if a request has lasted its wait, or if a proxy ends each one after a while. A pause that
        # grew would outlast the other request, and lose the place.
        has_lasted = is_held and now - request.sent_at > self.plan.request_wait / 2
        self.failures = 0 if has_waited or has_lasted else self.failures + 1
        earliest = self.sent_at + _MIN_POLL_INTERVAL if is_held and self.plan.is_long else now
        self.plan_retry(now, max(now + _pause_after(self.failures), earliest))

    def plan_retry(self, now: float, at: float) -> None:
        """Send the next request at a time, or earlier if the open ones need a successor."""
        latest = self.handover_at
        if latest <= now:
            latest = self.plan.urgent_at(self.open_requests[-1].sent_at)
        self.set_timer("next request", min(at, max(latest, now + _HANDOVER_PAUSE)), self.send_in_turn)

    def may_be_forgotten_grant(self, refusal: LockHeld, now: float) -> bool:
        """Report whether a try was refused because of a holder that may be the call itself.

        A job that took such a refusal for another run would run on no host, and report nothing.
        """
        may_be_forgotten = self.want.wait <= 0 and now >= self.key_known_until
        return may_be_forgotten and any(holder["owner"] == self.want.owner for holder in refusal.holders)

    def leave_node(self, node: _Node) -> None:
        """Stop relying on the requests at a silent node. They would pass for a place, and draw their successors.

        They stay open, because the network may have lost only one request, and then they do keep the place. The only
        address may be a balancer, behind which they can be at a healthy node.
        """
        if self.client._nodes != [node]:
            for request in [r for r in self.open_requests if r.node == node]:
                self.open_requests.remove(request)
                self.doubtful_requests.append(request)

    def change_key(self, answer: LockdError) -> None:
        """Start again, because the key stands for a grant whose lease has expired before the answer arrived."""
        if self.want.supersedes:  # under a new key, it would cancel the newer requests that wait by now
            raise LockLost("the grant ended before it arrived, and newer requests may be waiting")
        for requests in self.open_requests, self.doubtful_requests:
            while requests:
                requests.pop().cancel()
        self.end_turn(answer)
        self.message = self.message._replace(key=uuid.uuid4().hex)

    def note_error(self, request: "_Request", error: LockdError, now: float) -> None:
        """Record a refusal or a failure. Raise it if it is final."""
        self.last_error = error
        if isinstance(error, LockHeld):
            self.refusal, self.served_at = error, now
            self.node_failures.pop(request.node, None)
            self.confirmed_at = max(self.confirmed_at, min(request.sent_at + self.plan.request_wait, now))
            return
        if not error._is_retryable:
            raise error
        self.node_failures[request.node], self.failed_at = error, now
        if not self.open_requests and self.client._are_all_foreign(self.node_failures) or self.is_cluster_closed():
            raise _with_failures(error, self.node_failures)
        # A request that has stayed open for a while is probably in the queue, unless it has got no response at all.
        is_unanswered = request.has_connected and request.has_timed_out
        has_waited = any(r.has_connected and now - r.sent_at > _CALL_TIMEOUT for r in [request, *self.open_requests])
        if has_waited and not is_unanswered and self.plan.request_wait > 0:
            self.served_at = now
        if not is_unanswered or self.served_at <= request.sent_at:
            self.engine.warn_of_outage(self.served_at, "lock " + self.want.description, self.node_failures)

    def has_enough_requests(self) -> bool:
        """Report whether one request is open, or with a spare two. Two at the same node may both hang."""
        nodes = [request.node for request in self.open_requests]
        return len(set(nodes) if len(self.client._nodes) > 1 else nodes) >= (2 if self.has_spare else 1)

    def check_confirmed(self, now: float) -> None:
        """Raise LockdError if the key may be superseded and forgotten. One more request would cancel its successor."""
        if not self.may_be_queued and not self.open_requests:
            self.confirmed_at = now  # no earlier request can have been superseded
        if self.want.supersedes and now > self.confirmed_at + _MAX_UNCONFIRMED:
            text = "it may have been superseded: no node has confirmed the wait for %d seconds" % _MAX_UNCONFIRMED
            raise _with_failures(LockdError(text, {"code": "outcome_unknown"}), self.node_failures)

    def count_answer(self, answer: LockdError, now: float) -> None:
        self.was_reached = True
        if answer.code != "unavailable":
            self.may_be_queued = True
        is_closed = not self.may_be_queued and now + answer._retry_after > self.plan.end + self.want.outage_limit
        self.closed_answers = self.closed_answers + 1 if is_closed else 0

    def is_cluster_closed(self) -> bool:
        """Report whether the nodes ask for a retry only after the call would have given up, as after a restore."""
        return not self.open_requests and self.closed_answers >= len(self.client._nodes)

    def describe_silence(self) -> LockdError:
        for request in self.open_requests:
            self.node_failures.setdefault(request.node, LockdError("no response"))
        return _with_failures(self.last_error or LockdError("no node has answered in time"), self.node_failures)

    def give_up(self, error: Exception) -> None:
        """End with an error, and withdraw the key in the background if the locks may yet be granted."""
        is_refused = error is self.last_error and (not error._is_retryable or self.is_cluster_closed())
        # The client's next superseding call may have sent a copy of this one.
        may_have_copy = self.want.supersedes and self.plan.request_wait > 0 and error is self.refusal
        is_open = any(request.has_connected for request in self.open_requests + self.doubtful_requests)
        if is_open or may_have_copy or self.was_reached and not is_refused:
            self.client._begin_cleanup(self)
            withdrawal = _Withdrawal(self.engine, self.want, self.message, self.want.time_saved, self.settle)
            self.loop.callbacks.append(withdrawal.guarded(withdrawal.start))
            super().finish(error)
        else:
            self.finish(error)

    def finish(self, outcome: object) -> None:
        super().finish(outcome)
        self.settle(None)

    def settle(self, outcome: object) -> None:
        """If a withdrawal has failed, a grant of the key expires. With a hold, that would take too long."""
        self.may_have_grant = isinstance(outcome, LockdError) and outcome._is_retryable
        self.is_settled = True
        self.client._end_cleanup(self)
        while self.on_settled:
            self.on_settled.pop()()
        if self.may_have_grant and self.want.hold:
            with contextlib.suppress(ClientClosed):
                _LateWithdrawal(self.client, self.want, self.message).submit()

    def cancel(self) -> None:
        super().cancel()
        for request in self.open_requests + self.doubtful_requests:
            request.cancel()


# ---- withdrawal.py: Withdraws an acquisition that was given up.

class _Withdrawal(_Job):
    """Takes a key out of the queue, and gives up its grant. A proxy may hide that the requests were closed.

    If the caller has left early, its withdrawal gets that as extra_time, so that it covers the same outages. Such
    callers can come at any rate, so only a few of their withdrawals send requests, while the others wait in memory.
    """

    def __init__(
        self, engine: _Engine, want: _Want, message: _Message, extra_time: float, on_done: "Callable[[Any], object]",
    ) -> None:
        super().__init__(engine, on_done)
        self.want = want
        self.message = message
        self.extra_time = extra_time
        self.end = _clock() + extra_time + _WITHDRAW_TIMEOUT

    def start(self) -> None:
        if not self.extra_time:
            self.withdraw()
            return
        self.set_timer("end", self.end, lambda: self.finish(LockdError("no node has answered in time")))
        self.set_part("gate", self.engine.long_withdrawals.enter(self.want.namespace, self.guarded(self.withdraw)))

    def withdraw(self) -> None:
        self.set_part("end", None)
        self.call(self.message._replace(path=_with_query(self.message.path, ["cancel=true"])), self.handle_withdrawal)

    def call(self, message: _Message, method: Callable) -> None:
        timeout = max(self.end - _clock(), _WITHDRAW_TIMEOUT)
        self.start_part("call", _Call(self.engine, message, timeout, self.guarded(method)))

    def handle_withdrawal(self, answer: "dict | Exception") -> None:
        self.set_part("gate", None)
        if isinstance(answer, dict) and "lease" in answer:  # a proxy has dropped the query
            messages = _release_messages(self.want.narrowed(answer).names, _tokens_of(answer), answer["lease"], False)
            self.start_part("call", _Release(self.engine, messages, _CALL_TIMEOUT, self.finish))
        else:
            self.finish(answer)


class _LateWithdrawal(_CallerJob):
    """Continues the failed withdrawal of an acquire with a hold, whose grant would pass for a running job.

    It ends when the cluster has forgotten the key, and delays neither close nor the exit of the program.
    """

    def __init__(self, client: Client, want: _Want, message: _Message) -> None:
        super().__init__(client, lambda outcome: None)  # the caller already has its error
        self.want = want
        self.message = message

    def start(self) -> None:
        self.start_part("withdrawal", _Withdrawal(self.engine, self.want, self.message, _KEY_LIFETIME, self.finish))


# ---- release.py: Releases a grant.

# A node cuts a reason much shorter, but only after it has removed secrets, which it must see whole.
_MAX_REASON_LENGTH = 1024
_STATUS_LOST = 124  # that of "lockd run" after a loss


class _ReleaseCall(_Call):
    """One request of a release. A lock-delay begins when it is applied, so each retry asks only for what is left."""

    def __init__(self, release: "_Release", message: _Message, on_done: "Callable[[Any], object]") -> None:
        super().__init__(release.engine, message, release.timeout, on_done)
        self.lock_delay = release.lock_delay
        self.began_at = release.began_at

    def next_message(self) -> _Message:
        left = self.lock_delay - int(_clock() - self.began_at)  # quick retries have the same body
        if left <= 0:
            return self.message
        return self.message._replace(body=dict(self.message.body, lock_delay=_format_duration(left + 0.001)))


class _Release(_Job):
    """Sends the requests of one release. Its outcome is None, or an exception: a LockLost if there is one."""

    def __init__(
        self, engine: _Engine, messages: "list[_Message]", timeout: float, on_done: "Callable[[Any], object]",
        report: "dict | None" = None, lock_delay: float = 0,
    ) -> None:
        super().__init__(engine, on_done)
        self.messages = messages
        self.timeout = timeout
        self.report = report or {}  # see _report_members
        self.lock_delay = lock_delay
        self.began_at = _clock()
        self.answers = []

    def start(self) -> None:
        for message in self.messages:
            self.send(message, self.report)

    def send(self, message: _Message, report: dict) -> None:
        on_done = self.guarded(functools.partial(self.handle_answer, message, report))
        whole = message._replace(body=dict(message.body, **report))
        self.start_part(message.key, _ReleaseCall(self, whole, on_done))

    def handle_answer(self, message: _Message, report: dict, answer: "dict | Exception") -> None:
        if self.lock_delay > 0 and isinstance(answer, LockdError) and answer.code == "idempotency_mismatch":
            answer = {}  # only a success stores its key, so an attempt with a longer delay has released the lock
        is_refused = isinstance(answer, LockdError) and _is_served(answer) and not isinstance(answer, LockLost)
        if is_refused and report:
            # A proxy may refuse the report's text. The key stays, because a node may have carried out an earlier copy.
            self.send(message, {})
            return
        # The release of several locks succeeds if any of them was still held.
        is_partial = isinstance(answer, dict) and answer.get("not_held")
        self.answers.append(LockLost("one of the locks was taken away") if is_partial else answer)
        if len(self.answers) == len(self.messages):
            errors = [answer for answer in self.answers if isinstance(answer, Exception)]
            self.finish(max(errors, key=lambda error: isinstance(error, LockLost), default=None))


def _report_members(exit_status: object, reason: object) -> dict:
    """Return what a report adds to a release. Bad values are repaired: an exception could skip the release."""
    members = {}
    if exit_status is not None:
        is_integer = isinstance(exit_status, numbers.Integral) and not isinstance(exit_status, bool)
        members["exit_status"] = int(exit_status) if is_integer and 0 <= exit_status <= 255 else 255
    if reason is not None:
        text = reason.decode(errors="replace") if isinstance(reason, (bytes, bytearray)) else str(reason)
        text = re.sub(r"[\ud800-\udfff]", "\ufffd", text.strip()[:_MAX_REASON_LENGTH])
        if text:
            members["reason"] = text
    return members


def _report_after_loss(report: dict) -> dict:
    """Replace a success, which the locks that are left would record."""
    return _report_members(_STATUS_LOST, "a lock was lost") if report.get("exit_status") == 0 else report


def _release_messages(
    names: "list[tuple[str, str]]", tokens: "list[int]", lease: str, has_lock_delay: bool
) -> "list[_Message]":
    """Return the requests of a release. Without the tokens, a late copy could end a newer grant."""
    def message(path: str, namespace: str, **body: object) -> _Message:
        # With the key, a retry succeeds if the first request did.
        return _Message(path, dict(body, lease=lease), uuid.uuid4().hex, namespace, is_from_holder=True)

    grants = [(namespace, lock, token) for (namespace, lock), token in zip(names, tokens)]
    if has_lock_delay or _fits_in_path(names):  # only the route for one lock has a lock-delay
        return [message(_route(space, lock, "/release"), space, token=token) for space, lock, token in grants]
    locks = [{"namespace": namespace, "lock": lock, "token": token} for namespace, lock, token in grants]
    return [message("/v1/multilock/release", names[0][0], locks=locks)]


# ---- unlock.py: Decides how long the release of a grant waits for the cluster, and how long its caller does.

class _Unlock(_Job):
    """Releases a grant. Its outcome is that of a _Release. Any thread may call hurry.

    With a max_outage below the timeout, the caller gets an error early, and the release continues in the background.

    With any other, the job is patient: it retries a keepalive until the cluster responds, and only then releases.
    A release that is sent into an outage can sit in a socket or in a leader's log, and its lock-delay would lengthen
    the hold by that time. A cluster without a majority expires no lease, so even a late release records its report.
    """

    def __init__(
        self, engine: _Engine, grant: "_Grant", report: dict, timeout: float, on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(engine, on_done)
        self.grant = grant
        self.report = report
        self.timeout = timeout
        self.is_patient = grant._patience >= timeout
        self.began_at = _clock()
        self.sent_at: "float | None" = None  # of the release itself
        self.loss: "LockLost | None" = None  # that the keepalive has revealed

    def hurry(self) -> None:
        """Apply the end of the grant's patience."""
        if self.is_patient and not self.is_done:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the job is not running
                self.loop.submit(self.guarded(self.limit_step))

    def start(self) -> None:
        self.grant._unlock = self
        max_outage = self.grant._want.max_outage
        if max_outage is not None:
            self.set_timer("caller", self.began_at + max_outage, self.continue_in_background, is_patient=True)
        if self.is_patient:
            self.await_cluster()
        else:
            self.release()

    def time_for_step(self) -> float:
        """Return how much longer the current step may take. The keepalive leaves the release its whole timeout."""
        end = self.began_at + self.grant._patience
        if self.sent_at is None:
            return max(self.began_at + self.timeout / 2, end - self.timeout) - _clock()
        return max(self.sent_at + self.timeout, end) - _clock()

    def limit_step(self) -> None:
        next_step = self.release if self.sent_at is None else self.time_out
        self.set_timer("limit", _clock() + self.time_for_step(), next_step)

    def await_cluster(self) -> None:
        grant = self.grant
        locks = [
            {"namespace": namespace, "lock": lock, "token": token}
            for (namespace, lock), token in zip(grant._want.names, grant.tokens)
        ]
        body = {"lease": grant._lease, "locks": locks}
        message = _Message("/v1/multilock/keepalive", body, namespace=grant._want.namespace, is_from_holder=True)
        self.limit_step()
        call = _Call(self.engine, message, self.time_for_step(), self.guarded(self.handle_keepalive))
        self.set_timer("warning", self.began_at + self.timeout, lambda: self.warn(call))
        self.start_part("step", call)

    def warn(self, call: _Call) -> None:
        self.engine.warn_of_outage(self.began_at, "release " + self.grant._description, call.failures)

    def handle_keepalive(self, answer: "dict | Exception") -> None:
        # After its deadline, the lease may have expired when the work was already done.
        if isinstance(answer, LockLost) and (answer.code == "not_holder" or _clock() < self.grant._valid_until):
            self.loss = answer
        self.release()

    def release(self) -> None:
        grant, self.sent_at = self.grant, _clock()
        self.set_part("limit", None)
        report = _report_after_loss(self.report) if self.loss else self.report
        lock_delay = grant._hold_until - self.sent_at
        messages = _release_messages(grant._want.names, grant.tokens, grant._lease, lock_delay > 0)
        messages = [message._replace(hedge_delay=grant._want.hedge_delay) for message in messages]
        on_done = self.guarded(self.handle_release)
        self.start_part("step", _Release(self.engine, messages, self.time_for_step(), on_done, report, lock_delay))

    def handle_release(self, error: "Exception | None") -> None:
        # After a long retry, the cluster may also have forgotten the key of an attempt that succeeded.
        may_have_ended_since = _clock() >= min(self.grant._valid_until, self.sent_at + _MAX_UNCONFIRMED)
        if isinstance(error, LockLost) and self.is_patient and may_have_ended_since:
            error = LockdError("the hold ended while no node was reachable, so the history may lack its status")
        self.finish(error)

    def time_out(self) -> None:
        self.finish(LockdError("no node has answered in time"))

    def continue_in_background(self) -> None:
        self.client._begin_cleanup(self)
        notify_caller, self.on_done = self.on_done, lambda _: self.client._end_cleanup(self)
        notify_caller(self.loss or LockdError("no node has answered within %g seconds" % self.grant._want.max_outage))

    def finish(self, outcome: object) -> None:
        self.grant._unlock = None
        super().finish(self.loss or outcome)


class _ReleaseAfterMargin(_CallerJob):
    """Releases the grant of a leader that was told to stop early, and whose function has returned.

    Its lease may still live, and keepalives that the network delivers late would renew it, so that nobody leads for
    another TTL. The margin must pass first, because the threads of a cancelled task may still be working. Nobody waits
    for this job. Closing the client interrupts it, and leaves the lease to expire.
    """

    def __init__(self, grant: "_Grant", timeout: float, may_start: "Callable[[], bool]") -> None:
        super().__init__(grant._client, self.warn_if_unconfirmed)
        self.grant = grant
        self.timeout = timeout
        self.may_start = may_start

    def start(self) -> None:
        if self.may_start():
            self.set_timer("margin", self.grant._margin_ends_at, self.release)
        else:
            self.finish(None)

    def release(self) -> None:
        self.start_part("release", _Unlock(self.engine, self.grant, {}, self.timeout, self.guarded(self.finish)))

    def warn_if_unconfirmed(self, error: "Exception | None") -> None:
        if error and not isinstance(error, LockLost) and not self.is_interrupted:
            logging.getLogger("lockd").warning(
                "release %s: no node has confirmed it: %s", self.grant._description, error,
            )


# ---- keepers.py: The periodic work on the locks that are held.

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


# ---- renewer.py: Renews leases.

class _Lane:
    """Renews some of a client's locks, with its own requests, pauses and node.

    Locks for which the last response had an error use a second lane. So a group without a leader
    does not delay the locks of the others.
    """

    def __init__(self):
        self.retry_at = 0
        self.node = None  # that gets the next keepalive; None for the client's current one
        self.is_renewing = False


class _Renewer(_Keeper):
    """Renews the locks of a client in batches.

    TTLs that are within a factor of two share a pair of lanes. So a lock with a short TTL neither waits for a slow
    request of the others, nor has them renewed at its pace.

    A lane retries after a few seconds, because the node may hang. But the network may only be slow, so a response that
    arrives later still counts. _Connections bounds the number of requests that stay open for it.
    """

    def __init__(self, engine: _Engine, loop: _Loop) -> None:
        super().__init__(engine, loop)
        self.lanes = collections.defaultdict(_Lane)  # by _Grant._ttl_class and _Grant._is_failing

    def recover(self) -> None:
        with self.client._changed:
            for lane in self.lanes.values():
                lane.is_renewing = False  # its request may never end, and a second one does no harm
        super().recover()

    def run(self) -> None:
        try:
            self.loop.connections.read_late_responses(self.client)
        finally:
            super().run()

    def step(self, now: float) -> float:
        members = collections.defaultdict(list)
        for grant in list(self.client._held):
            grant._lose_if_expired(now)
            grant._visited_at = now
            if grant._needs_keepalive(now):
                members[self.lanes[grant._ttl_class, grant._is_failing]].append(grant)
        step_at = min((grant._valid_until for grant in self.client._held), default=math.inf)
        for lane, grants in members.items():
            if lane.is_renewing:
                continue  # the response brings the next step
            batch = heapq.nsmallest(_MAX_KEEPALIVE_LEASES, grants, key=operator.attrgetter("_renew_at"))
            due_at = max(batch[0]._renew_at, lane.retry_at)
            if due_at > now:
                step_at = min(step_at, due_at)
            else:
                lane.is_renewing = True
                self.loop.callbacks.append(functools.partial(self.renew, lane, batch))
        return step_at

    def renew(self, lane: _Lane, batch: "list[_Grant]") -> None:
        def is_final(request: _Request, answer: "dict | LockdError") -> bool:
            # A second node that is cut off fails quickly, and must not cancel a first one that is only slow.
            results = _keepalive_results(answer, len(batch))
            is_renewed = all(result.get("code") in (None, "", "lease_not_found") for result in results)
            return bool(results) and (is_renewed or request is hedged.requests[0])

        leases = [grant._lease for grant in batch]
        message = _Message(
            "/v1/leases/keepalive", {"leases": leases}, is_from_holder=True, is_in_background=True,
            on_late_success=functools.partial(self.handle_late_success, batch, leases),
        )
        timeout = min(_CALL_TIMEOUT, min(grant._want.ttl for grant in batch) / 6)
        on_end = functools.partial(self.handle_answer, lane, batch)
        hedged = _HedgedRequest(self.client, self.loop, message, _HEDGE_DELAY, timeout, on_end, is_final)
        hedged.send(lane.node if lane.node in self.client._nodes else self.client._nodes[0])

    def handle_late_success(self, batch: "list[_Grant]", leases: "list[str]", sent_at: float, answer: dict) -> None:
        """Apply the results that nothing has outdated. The lane has already retried, so errors change nothing."""
        with self.client._changed:
            for grant, lease, result in zip(batch, leases, _keepalive_results(answer, len(batch))):
                is_current = grant in self.client._held and grant._lease == lease and sent_at > grant._renewed_at
                if is_current and grant._apply_renewal(_clock(), sent_at, result) is None:
                    grant._renewal_error = None

    def handle_answer(
        self, lane: _Lane, batch: "list[_Grant]", request: "_Request", answer: "dict | LockdError"
    ) -> None:
        results, error = _keepalive_results(answer, len(batch)), answer if isinstance(answer, LockdError) else None
        if not results and not error:
            error = LockdError("the answer to the keepalive names other leases")
        with self.client._changed:
            now, nodes, failing_lane = _clock(), self.client._nodes, self.lanes[batch[0]._ttl_class, True]
            # With a fixed pause, clients would retry in step, and a round robin could keep sending one to a bad node.
            lane.is_renewing, lane.retry_at = False, now + _random.uniform(0, batch[0]._want.ttl / 30)
            position = nodes.index(request.node) if request.node in nodes else -1  # DNS may have dropped it
            next_node = nodes[(position + 1) % len(nodes)]
            for grant in batch:
                grant._renewal_error = error
            for grant, result in zip(batch, results):
                grant._renewal_error = grant._apply_renewal(now, request.sent_at, result)
                grant._is_failing = bool(grant._renewal_error)
            failed = sum(1 for grant in batch if grant._renewal_error)
            retrying = lane if error else failing_lane
            if failed:
                retrying.node, retrying.retry_at = next_node, lane.retry_at
            if not failed or lane is not retrying:
                lane.node, lane.retry_at = next_node if failed == len(batch) else request.node, 0
            if failed == len(batch) and lane is not failing_lane:
                self.client._avoid(request.node)  # it may be cut off from the cluster
        self.run()


def _keepalive_results(answer: "dict | LockdError", count: int) -> "list[dict]":
    """Return the result for each of count leases, or none if the keepalive has failed as a whole."""
    results = answer.get("results") if isinstance(answer, dict) else None
    is_valid = isinstance(results, list) and len(results) == count and all(isinstance(r, dict) for r in results)
    return results if is_valid else []


# ---- holding.py: What the holder of a grant has in common with a call that borrows it.

class _Holding:
    """One call's use of its locks: a _Grant or a _Loan. Once it is lost or released, it is never held again."""

    _ends = itertools.count()

    def __init__(self, client: Client, want: _Want, user: "Callable[[], object]") -> None:
        self.name = "/".join(want.names[0])
        self._client = client
        self._want = want
        self._description = want.description
        self._on_lost = None
        self._alarm = None  # that calls on_lost
        self._is_on_lost_brief = False  # it needs no thread of its own
        self._end_reason = None  # why the lock is not held any more
        self._is_released = False
        self._is_awaited = False  # by wait_lost
        self._was_lost = False  # before it was released
        self._is_being_told = False  # it is lost, and on_lost has not returned yet
        self._is_told = False  # on_lost needs no further call
        self._telling = None  # a mutex, which the thread that calls on_lost takes
        self._is_loss_noted = False  # _note_loss has run to its end
        self._pid = os.getpid()
        self._block_thread = None  # that has used it for a with statement
        self._caller = None  # the thread and the task that have entered its block
        self._generator = None  # that can be suspended inside its block; see _generator_of_block
        # Functions that report whether some code can still release the lock. Without any, it is not renewed.
        self._users = [user]
        # It is then also released. That is not so in asyncio, where a thread can continue the work of a closed loop.
        self._ends_with_users = False
        self._enter_by = math.inf  # when its renewals stop, unless the with statement that it is for has begun
        self._warned_names = ()  # for which a call inside it has waited
        self._loss_in_block = None  # why the lock was lost before its block had ended
        self._ended_as = math.inf  # orders the ends of all blocks
        self._is_statement_running = None  # see _enter_block

    @property
    def lost(self) -> bool:
        """Whether others may have the lock."""
        raise NotImplementedError

    @property
    def lease_id(self) -> str:
        """The public id of the first lock's lease."""
        return self._grant_of(self._want.names[0])._lease.partition(".")[0]

    def check(self) -> None:
        """Raise LockLost if others may have the lock."""
        if self.lost:
            raise LockLost("%s: %s" % (self._description, self._end_reason or "it was released"))

    def report(self, exit_status: "int | None", reason: object) -> None:
        """See Lock.report."""
        raise NotImplementedError

    def end_patience(self) -> None:
        """Limit the release to its usual time, even if it has begun."""
        raise NotImplementedError

    def begin_release(self, on_done: "Callable[[Exception | None], object]") -> None:
        """Release the lock without blocking. on_done gets what release would raise, or None."""
        raise NotImplementedError

    def release(self) -> None:
        """See Lock.release."""
        outcomes = queue.SimpleQueue()
        self.begin_release(outcomes.put)
        if not _is_io_thread():  # there, the garbage collector has closed a generator
            self._client._await(outcomes)

    def abandon(self, has_worked: bool, on_released: "Callable[[], object]" = lambda: None) -> None:
        """Release the lock in the background, because its caller has left. Without any work, it needs no hold."""
        def on_done(_: object) -> None:  # if the release fails, the lease expires
            self._client._end_cleanup(on_done)
            on_released()

        if not has_worked:
            self._hold_until = 0
        self.end_patience()
        try:
            self._client._begin_cleanup(on_done)
            self.begin_release(on_done)
        except BaseException:  # a second signal must not keep the process from exiting
            self._client._end_cleanup(on_done)
            raise

    def notify_of_loss(self, on_lost: "Callable[[_Holding], object]", is_brief: bool = False) -> None:
        """Have on_lost called if the lock is lost, or has been. Raise RuntimeError if no thread can watch it.

        A brief one never blocks, and is called about once a second until it returns True, which says that the work has
        been told. Any other gets a thread, and is called again only after a MemoryError.
        """
        engine = self._client._current_engine()
        alarm = engine.alarm if is_brief else engine.listener_alarm
        with self._client._changed:
            self._client._check_open()  # close may have released the lock without waiting for on_lost
            alarm.step_by(self._valid_until)
            alarm.reserve_memory()
            self._telling, self._is_on_lost_brief, self._alarm = threading.Lock(), is_brief, alarm
            self._on_lost = on_lost
            if self._end_reason:
                self._plan_telling()

    def _tell(self) -> None:
        """Make an attempt. The alarm's next step makes another, because a new thread can die before it calls."""
        if self._is_on_lost_brief:
            self._is_told = self._is_told or bool(self._on_lost(self)) or self._is_released
            self._end_telling()
        elif not self._telling.locked() and not _start_thread(_Holding._call_on_lost, self):
            self._call_on_lost()

    def _call_on_lost(self) -> None:
        if not self._telling.acquire(False):
            return
        is_done = True
        try:
            self._on_lost(self)
        except MemoryError:
            is_done = self._is_released
            raise
        finally:
            if is_done:
                self._is_told = True
                self._end_telling()
            else:
                self._telling.release()

    def _end_telling(self) -> None:
        self._is_being_told = False
        with self._client._changed:
            self._client._changed.notify_all()

    def _is_in_use(self) -> bool:
        return any(user() for user in self._users)

    def _is_open(self) -> bool:
        return not self._is_released and self._is_in_use()

    def _encloses(self) -> bool:
        """Report whether it still counts for the calls inside its block. A loss does, even after an early release."""
        is_running = self._is_statement_running
        return self._is_open() or bool(self._loss_in_block and is_running and is_running())

    def _grants(self) -> "Sequence[_Grant]":
        raise NotImplementedError

    def _grant_of(self, name: "tuple[str, str]") -> "_Grant":
        raise NotImplementedError

    # The methods below are called with client._changed.

    def _note_loss(self, reason: str) -> None:
        """After an error, a further call completes it."""
        if self._is_released or self._is_loss_noted:
            return
        self._end_reason = self._end_reason or reason
        if self._is_in_use():  # otherwise its block has ended in time, and only borrowers have lost the lock
            self._loss_in_block = self._end_reason
            if self._on_lost:
                self._plan_telling()
        self._is_loss_noted = True

    def _stop_lending(self) -> None:
        self._ended_as = min(self._ended_as, next(self._ends))

    def _generation(self, name: "tuple[str, str]") -> int:
        """Return how many blocks, from this one up to the grant, have outlived the block that lent to them."""
        return 0

    def _plan_telling(self) -> None:
        if self._is_told or self in self._client._untold:
            return
        self._is_being_told = True
        self._client._untold[self] = None
        with contextlib.suppress(RuntimeError):  # its thread has ended, and another alarm tells if there is one
            self._alarm.step_by(0)


# ---- grant.py: Decides until when a lock is held.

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


# ---- loan.py: The locks of a call that has borrowed them from enclosing calls.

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


# ---- lending.py: The rules by which a call borrows the locks of the blocks around it. All of them need client._changed.

def _loss_of(name: "tuple[str, str]", lender: _Holding) -> LockLost:
    return LockLost("the enclosing lock %s was lost: %s" % ("/".join(name), lender._loss_in_block))


def _is_lent(name: "tuple[str, str]", block: _Holding) -> bool:
    """Report whether an open loan has the name from this block, directly or through other borrowers."""
    grant = block._grant_of(name)
    for holding in grant._loans:
        if not holding._is_open():  # a signal's exception has left it to the reaper
            continue
        while holding is not grant and name in holding._lenders:
            holding = holding._lenders[name]
            if holding is block:
                return True
    return False


class _Surroundings:
    """The blocks around a call when it was made. It must be created in the caller's context, and needs no mutex then.

    A block that the call has inherited with its context may not wait for it: a server's requests can inherit each
    other's contexts. So an exclusive grant is lent only by the caller's own blocks, those of its thread and task.
    """

    def __init__(self, client: Client, want: _Want) -> None:
        self.client = client
        self.want = want
        self.holdings = _enclosing_locks()  # the outermost first
        caller, suspended = _current_caller(), _suspended_locks(self.holdings)
        self.own = [holding for holding in self.holdings if holding._caller == caller and holding not in suspended]

    def nearest(self) -> "dict[tuple[str, str], _Holding]":
        """Return the innermost block that holds each name. Raise LockLost if a Mutex would enter a lost block again.

        A new grant would give the work of that block a token that passes the fence, although its reads are stale.
        """
        blocks = {}
        for holding in reversed(self.holdings if self.want.may_borrow else ()):
            if holding._client is not self.client or holding._want.mode == "permit":
                continue
            for name in set(holding._want.names).intersection(self.want.names).difference(blocks):
                if holding._is_open() and not holding.lost:
                    blocks[name] = holding
                elif holding._loss_in_block and self.want.is_reentrant and holding in self.own:
                    raise _loss_of(name, holding)
        return blocks

    def enters_again(self, blocks: "dict[tuple[str, str], _Holding]") -> bool:
        """Report whether a reentrant Mutex borrows without a request. Raise LockdError if it can only wait in vain."""
        if not (self.want.is_reentrant and blocks and all(block in self.own for block in blocks.values())):
            return False
        for name, block in blocks.items():
            if self.want.mode == "exclusive" and block._want.mode == "shared":
                problem = "an enclosing call shares %s/%s, which cannot be upgraded: take it exclusively there"
                raise LockdError(problem % name, status=400)
            if block._want.mode == "exclusive" and len(blocks) < len(self.want.names):
                raise LockdError(
                    "an enclosing call holds %s/%s exclusively, but not all of the other locks: "
                    "take them there too, or in a separate call" % name, status=400,
                )
            if block._want.mode == "exclusive" and _is_lent(name, block):
                problem = "another caller has entered %s/%s again: pass the lock to your helpers"
                raise LockdError(problem % name, status=400)
        return True

    def lend_to_reader(self, blocks: "dict[tuple[str, str], _Holding]") -> bool:
        """Report whether the call is a shared one that may borrow from these blocks, once the cluster refuses it."""
        return bool(blocks) and self.want.mode == "shared" and all(
            (block if block in self.own else block._grant_of(name))._want.mode == "shared"
            for name, block in blocks.items()
        )

    def obstacles(self, want: _Want) -> "list[tuple[tuple[str, str], _Holding]]":
        """Return the names for which a call may wait for itself, each with the nearest enclosing lock of any client."""
        if want.is_any:
            return []
        held = [holding for holding in self.holdings if holding._is_open() and holding._end_reason is None]
        nearest = {name: holding for holding in held for name in holding._want.names if name in want.names}
        return [(name, h) for name, h in nearest.items() if not want.mode == h._want.mode == "permit"]


# ---- nested.py: The wait of a call for locks that an enclosing call holds.

_SELF_WAIT = (
    "lock %s/%s: an enclosing call holds it, so this call may wait for itself; "
    "pass the lock to your helpers instead of acquiring it again"
)


def _new_wait(
    client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
) -> _Wait:
    """Return the wait of a call in the current context. Its result is a _Holding."""
    is_nested = any(name in holding._want.names for holding in _enclosing_locks() for name in want.names)
    return (_NestedWait if is_nested else _Wait)(client, want, wait, user, on_done)


class _NestedWait(_Wait):
    """Borrows what the rules of lending allow, and acquires the rest like any _Wait."""

    def __init__(
        self, client: Client, want: _Want, wait: float, user: "Callable[[], object]", on_done: "Callable[[Any], object]"
    ) -> None:
        super().__init__(client, want, wait, user, on_done)
        self.surroundings = _Surroundings(client, want)
        self.whole_want = self.want  # want is limited to the rest while the call acquires that
        self.lenders = {}  # by name: the blocks from which it will borrow once it has the rest
        self.refusal = None  # of the try for a grant of its own
        self.refused_at = 0.0

    def start(self) -> None:
        """Choose the next step. Enclosing locks can end at any time, so each step looks at them anew."""
        self.set_part("end", None)
        with self.client._changed:
            if self.is_interrupted:
                raise self.interruption()
            lenders = self.surroundings.nearest()
            is_reader = self.surroundings.lend_to_reader(lenders)
            # Readers get a grant of their own unless a writer waits.
            may_borrow = self.surroundings.enters_again(lenders) or is_reader and self.refusal
            must_pause = may_borrow and _clock() < self.refused_at + self.pause(lenders)
            rest = [name for name in self.want.names if name not in lenders]
            if may_borrow and not must_pause and not rest:
                self.borrow(lenders)
            obstacles = [holding._want.mode for _, holding in self.surroundings.obstacles(self.want)]
        if self.grant:
            self.finish(self.grant)
        elif may_borrow and not must_pause:
            # A loan would keep the lender's grant while the call waits, perhaps behind a writer that needs it too.
            self.want, self.lenders = self.want.limited_to(rest), lenders
            self.watch_lenders()
            self.acquire()
        elif self.refusal and _clock() >= self.end:
            self.finish(self.refusal)
        elif must_pause:
            self.set_timer("end", _clock() + _FIRST_LENDING_PAUSE, self.start)
        elif not self.refusal and not self.want.supersedes and obstacles and {self.want.mode, *obstacles} == {"shared"}:
            self.attempt(_WaitPlan(_clock(), self.end, self.want.ttl, longest_request=0), self.handle_own_try)
        else:
            self.acquire()

    def watch_lenders(self) -> None:
        """End the wait for the rest if a lender is lost."""
        self.check_lenders()
        self.set_timer("lenders", _clock() + _TICK, self.watch_lenders)

    def check_lenders(self) -> None:
        """Raise LockLost if a lender was lost in its block. A new grant would let its stale work pass the fence."""
        for name, lender in self.lenders.items():
            if lender.lost and lender._loss_in_block:  # without the latter, its block has merely ended
                raise _loss_of(name, lender)

    def pause(self, lenders: "dict[tuple[str, str], _Holding]") -> float:
        """Return for how many seconds the call lets its lenders end, if they may be rounds of a loop."""
        others = [(name, lender) for name, lender in lenders.items() if lender not in self.surroundings.own]
        generation = max((h._generation(name) for name, h in others if h._grant_of(name)._is_left), default=0)
        return 0 if generation < 2 else min(_FIRST_LENDING_PAUSE * 10 ** min(generation - 2, 10), _MAX_LENDING_PAUSE)

    def borrow(self, lenders: "dict[tuple[str, str], _Holding]") -> None:
        self.grant = _Loan(self.client, self.whole_want, lenders, self.user)
        self.grant.begin()

    def handle_own_try(self, outcome: object) -> None:
        if isinstance(outcome, LockHeld):
            self.refusal, self.refused_at = outcome, _clock()
            self.start()
        else:
            self.handle_outcome(outcome)

    def acquire(self) -> None:
        """A warning is no error, because a background task may rightly queue behind the block that started it."""
        with self.client._changed:
            for name, holding in self.surroundings.obstacles(self.want) if self.wait > 0 else ():
                if name not in holding._warned_names:
                    holding._warned_names += (name,)
                    self.loop.callbacks.append(lambda text=_SELF_WAIT % name: _warn_in_background(text))
        super().start()

    def borrow_beside(self, rest: _Grant) -> None:
        """Borrow the names that rest lacks. If a lender has gone meanwhile, release rest and start again."""
        def on_released() -> None:
            with contextlib.suppress(RuntimeError):  # the loop has no thread, so the call has ended
                self.loop.submit(self.guarded(self.start_again))

        with self.client._changed:
            self.check_lenders()
            lenders = {name: h for name, h in self.surroundings.nearest().items() if name not in self.want.names}
            is_complete = len(lenders) + len(self.want.names) == len(self.whole_want.names)
            if is_complete and self.surroundings.lend_to_reader(lenders) and not self.is_interrupted:
                self.borrow(lenders)
                self.grant.add_own(rest)
            else:
                self.grant = None
        if self.grant:
            self.finish(self.grant)
        else:
            rest.abandon(has_worked=False, on_released=on_released)

    def start_again(self) -> None:
        self.set_part("seat", None)
        self.set_part("lenders", None)
        self.engine.waits -= self.is_counted
        self.want, self.lenders, self.refusal, self.is_counted = self.whole_want, {}, None, False
        self.start()

    def finish(self, outcome: object) -> None:
        if self.is_done:
            return
        if isinstance(outcome, _Grant) and self.lenders:
            self.borrow_beside(outcome)
            return
        if isinstance(outcome, LockHeld):
            self.check_lenders()  # a caller that retries after a refusal would get a new grant
        super().finish(outcome)


# ---- scheduled.py: The rules of Client.run_job: what it asks for, and what it reports.

def _job_want(
    client: Client, name: str, hold: float, max_outage: "float | None", ttl: "float | None", owner: "str | None",
    metadata: "Mapping[str, str] | None", overdue_after: "float | None" = None,
) -> _Want:
    _check_seconds("hold", hold)
    if hold <= 0:
        raise ValueError("a job needs a hold of more than 0 seconds, or a host that starts later would run it again")
    if max_outage is None:
        # The other half is for hosts that start late: the end of their wait must still fall into this run's hold.
        max_outage = min(hold / 2, _MAX_JOB_OUTAGE)
    _check_seconds("max_outage", max_outage)
    if max_outage > 0:  # _Want refuses the others
        max_outage = max(max_outage, _NO_ANSWER_TIMEOUT)
    if overdue_after is not None:
        metadata = {**_metadata_terms(metadata).get("metadata", {}), "overdue_after": _overdue_text(overdue_after)}
    if hold >= _MIN_DUE_HOLD:  # hosts in other time zones start this run at the same local time (R49)
        metadata = {"lockd_due": time.strftime("%Y-%m-%d %H:%M"), **_metadata_terms(metadata).get("metadata", {})}
    want = _Want(client, [name], wait=0, hold=hold, max_outage=max_outage, ttl=ttl, owner=owner, metadata=metadata)
    want.is_job = True
    return want


def _overdue_text(overdue_after: float) -> str:
    _check_seconds("overdue_after", overdue_after)
    if overdue_after <= 0:
        raise ValueError("overdue_after must be more than 0 seconds")
    seconds = math.ceil(min(overdue_after, _MAX_OVERDUE_AFTER))
    return "%ds" % seconds if seconds % 3600 else "%dh" % (seconds // 3600)


def _call_job(function: "Callable[[Lock], object]", lock: Lock, is_retryable: bool) -> None:
    has_returned = False
    try:
        result = function(lock)
        has_returned = True
        _check_job_result(function, result)
        _record_return(lock._grant)
    except BaseException as error:
        _record_failure(lock._grant, error, is_retryable and not has_returned)
        raise


def _check_job_result(function: Callable, result: Any) -> None:
    """Raise an exception if a job has returned work that is not done, or a future that has failed."""
    _refuse_lazy_result(function, result)
    # This is how asyncio.isfuture tells, without the import of asyncio.
    if isinstance(result, concurrent.futures.Future) or hasattr(type(result), "_asyncio_future_blocking"):
        if not result.done():
            result.cancel()  # or it would start without the lock
            raise TypeError("the job has returned an unfinished task or future; it must wait for its work")
        result.result()
    elif isinstance(result, collections.abc.Awaitable):
        raise TypeError("the job has returned an awaitable %s, which nothing awaits" % type(result).__name__)


def _record_return(grant: "_Grant") -> None:
    """Report a job whose function has returned. Raise an exception if it has lost the lock, or reported a failure."""
    grant.check()
    status = grant._report.get("exit_status")
    if status:
        raise LockdError("job %s has reported the status %d" % (grant._description, status), {"code": "job_failed"})
    grant._job_report = {"exit_status": 0, **grant._report}
    _warn_of_standstill(grant)


def _record_failure(grant: "_Grant", error: BaseException, is_retryable: bool) -> None:
    """Report the type of an error, because its text can contain secrets. The job's own report of a failure stays."""
    grant._job_report = grant._report if grant._report.get("exit_status") else _report_members(1, type(error).__name__)
    if not isinstance(error, Exception) or grant._client._is_closed:  # the program wants to stop
        grant.end_patience()
    elif is_retryable and not grant.lost:
        grant._hold_until = 0
    _warn_of_standstill(grant)


def _warn_of_standstill(grant: "_Grant") -> None:
    """Explain why other hosts may have reported a job as dead. Under the GIL, no thread could have prevented that."""
    with grant._client._changed:
        grant._lose_if_expired(_clock())  # the standstill may have lasted until now
    if grant._standstill:
        # A standstill can begin just before a renewal, when a third of the TTL has passed.
        logging.getLogger("lockd").warning(
            "job %s: no renewal could run for %d seconds, as when a C call holds the GIL, so other hosts may have "
            "reported the job as dead; ttl=%d avoids that",
            grant._description, grant._standstill, math.ceil(2 * grant._standstill),
        )


# ---- verdict.py: Follows the node's verdict on a refused job.

_DEFINITE_REFUSALS = (400, 401, 403, 404)


class _RefusalCheck(_CallerJob):
    """Finds out why a job was refused. Its outcome is None if another run has the lock or has succeeded.

    A holder that has just died looks like a live one, so the node may ask for rechecks, whose number it bounds. They
    only read the lock: another acquire could run the job a second time.
    """

    def __init__(self, client: Client, want: _Want, refusal: LockHeld, on_done: "Callable[[Any], object]") -> None:
        super().__init__(client, on_done)
        self.want = want
        self.refusal = refusal
        self.holders = refusal.holders  # of the latest response

    def start(self) -> None:
        if isinstance(self.refusal._verdict, dict):
            self.follow(self.refusal._verdict)
        else:
            self.block("the refusal has no verdict; check that your proxy passes the header Lockd-Job")

    def follow(self, verdict: dict) -> None:
        if verdict.get("recheck"):
            pause = max(verdict.get("retry_after_ms", 0) / 1000, _MIN_PAUSE)
            self.set_timer("recheck", _clock() + pause, lambda: self.recheck(verdict["recheck"]))
        elif verdict.get("harmless") is True:
            self.finish(None)
        else:
            self.block(verdict.get("detail") or "the node has given no reason")

    def recheck(self, header: str) -> None:
        message = _Message(_route(*self.want.names[0], ""), namespace=self.want.namespace, job=header)
        self.start_part("call", _Recheck(self.engine, message, self.want.outage_limit, self.guarded(self.handle_state)))

    def handle_state(self, state: "dict | Exception") -> None:
        if isinstance(state, dict) and (state.get("namespace"), state.get("lock")) != self.want.names[0]:
            state = LockdError("the response names another lock; check the proxy")
        if isinstance(state, Exception):
            self.block("cannot tell whether the other run is alive: %s" % state)
            return
        self.holders = state.get("holders", [])
        self.follow(state["job"])

    def block(self, why: str) -> None:
        problem = {"code": "job_blocked", "holders": self.holders}
        self.finish(JobBlocked("job %s did not run: %s" % (self.want.description, why), problem, 409))


class _Recheck(_Call):
    """Reads a lock until a node gives a verdict or a definite refusal. Another address may have a better proxy."""

    def handle_answer(self, request: "_Request", answer: "dict | LockdError") -> None:
        if isinstance(answer, dict) and not isinstance(answer.get("job"), dict):
            answer = LockdError("the response has no verdict: a proxy drops the header Lockd-Job")
        if isinstance(answer, LockdError) and answer._status not in _DEFINITE_REFUSALS:
            answer._is_retryable = True
            self.client._avoid(request.node)
        super().handle_answer(request, answer)


# ---- request.py: Sends a request to a node, and a copy to another if that is slow.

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


# ---- connections.py: Non-blocking HTTP connections, and their pool.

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


# ---- process.py: What happens to the locks when the process forks or exits.

_clients = weakref.WeakSet()


def _leave_locks_to_parent():
    """Forget the locks and the connections in a child process after a fork."""
    while _runtimes:
        _runtimes.popitem()[1].close()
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
                grant._end("it was released at exit")
                for holding in (grant, *grant._loans):
                    holding._is_released = True
        client._release_all(grants, _EXIT_TIMEOUT)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_locks_to_parent)
