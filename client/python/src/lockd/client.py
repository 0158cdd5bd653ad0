"""Client, which has the configuration, the nodes and the locks that are held."""

import contextlib
import functools
import logging
import os
import queue
import socket
import sys
import threading
import weakref
from typing import Any, Callable, Iterator, Mapping, Sequence

from .addresses import _Address, _Lookup, _Node, _parse_addresses
from .clock import _clock
from .cluster import _ClusterCheck
from .credentials import _has_just_expired, _parse_token, _token_from_environment
from .directory import (
    _AddressFile, _addresses_from_directory, _check_outer_addresses, _check_outer_token, _directory_file,
)
from .engine import _Engine
from .environment import _is_switched_on, _path_setting, _read_text
from .errors import ClientClosed, LockdError, LockHeld, LockLost
from .grant import _Grant
from .hints import _Hints
from .holding import _Holding
from .job import _CallerJob
from .lead import _candidate_want, _Terms
from .lock import Lock
from .misuse import _ASYNC_ADVICE, _PickleGuard, _next_operation, _refuse_lazy_function, _refuse_lazy_result
from .mutex import Mutex
from .pace import _Pace
from .process import _clients
from .retry import _random
from .runtime import _current_runtime
from .scheduled import _call_job, _job_want
from .settings import _CLEANUP_TIMEOUT, _MAX_FOREIGN_STREAK, _RELEASE_TIMEOUT, _TICK
from .state import _Read, _warn_if_cut
from .threads import (
    _Condition, _Thread, _is_io_thread, _launch, _process_mutex, _start_thread, _wakeup_interval,
    _warn_of_uwsgi_without_threads,
)
from .tls import _TLSFiles
from .verdict import _RefusalCheck
from .want import _Want, _check_seconds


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
