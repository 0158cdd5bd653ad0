"""The adapter of lockd.py.

Its users cancel a wait with Ctrl-C, which only the main thread receives. So an acquire or a job runs in the main
thread if that is idle, and only then can it be cancelled. A call that encloses others leaves that thread to them. Every
other call gets a thread of its own.
"""

from __future__ import annotations

import contextlib
import queue
import signal
import threading
from typing import Any

import lockd
from adapter_protocol import (
    CALLS, OWNER, TOKEN, TTL, context_of, emit, emit_failure, end_job, ends_watch, holders_of,
    job_options_of, options_of, read_commands, report_grant, report_loss,
)


class Adapter:
    def __init__(self) -> None:
        self._ops: dict[int, queue.SimpleQueue[str]] = {}  # of the acquires and jobs that are not done
        self._last_lock: lockd.Lock | None = None
        self._main_commands: queue.SimpleQueue[dict[str, Any]] = queue.SimpleQueue()
        self._main_call: int | None = None  # the call that occupies the main thread
        self._is_main_waiting = False
        self._clients: dict[int, lockd.Client] = {}
        self._clients_mutex = threading.Lock()

    def _client(self, command: dict[str, Any]) -> lockd.Client:
        """Return the client of a call. The first call creates it, and so reports a bad setting."""
        number = command.get("client", 0)
        with self._clients_mutex:
            if number not in self._clients:
                self._clients[number] = lockd.Client(owner=OWNER, ttl=TTL, token=TOKEN)
            return self._clients[number]

    def serve(self) -> None:
        signal.signal(signal.SIGINT, self._interrupt_wait)
        threading.Thread(target=self._dispatch, args=(threading.get_ident(),), daemon=True).start()
        while True:
            command = self._main_commands.get()
            context_of(command).run(self._call, command)

    def _interrupt_wait(self, _signal: int, _frame: object) -> None:
        if self._is_main_waiting:
            raise KeyboardInterrupt

    def _dispatch(self, main_thread: int) -> None:
        for command in read_commands():
            call, op = command["id"], command["op"]
            if op in ("acquire", "job"):
                self._ops[call] = queue.SimpleQueue()
            if op in ("acquire", "job") and self._main_call is None and not command.get("encloses"):
                self._main_call = call
                self._main_commands.put(command)
            elif op in CALLS:
                threading.Thread(target=context_of(command).run, args=(self._call, command)).start()
            elif op == "trouble":  # the blocking client shares no pool with the application
                emit(call, "done", outcome="ok")
            elif op == "cancel":
                if call == self._main_call:
                    signal.pthread_kill(main_thread, signal.SIGINT)
            elif ops := self._ops.get(call):
                ops.put(op)

    def _call(self, command: dict[str, Any]) -> None:
        call, outcome, tokens = command["id"], "ok", []
        try:
            if command["op"] == "acquire":
                self._hold(command)
            elif command["op"] == "job":
                outcome = "ok" if self._run_job(command) else "skipped"
            elif command["op"] == "state":
                tokens = holders_of(self._client(command).state(command["locks"][0]))
            elif command["op"] == "lead":
                self._lead(command)
            elif command["op"] == "watch":
                states = self._client(command).watch(command["locks"][0])
                tokens = holders_of(next(state for state in states if ends_watch(command, state)))
            else:
                self._client(command).close()
        except (Exception, KeyboardInterrupt) as error:
            emit_failure(call, error)
        else:
            emit(call, "done", outcome=outcome, tokens=tokens)

    def _lead(self, command: dict[str, Any]) -> None:
        def lead(lock: lockd.Lock) -> None:
            if command.get("encloses"):
                report_grant(command, lock)
            if not command.get("brief"):
                lock.wait_lost()
                report_loss(command["id"])

        self._client(command).lead(command["locks"][0], lead, metadata=command.get("metadata"))

    def _hold(self, command: dict[str, Any]) -> None:
        call = command["id"]
        try:
            if command.get("bare"):
                lock = self._lock_for(command)
                self._work(command, lock)
                lock.release()
            elif "mutexes" in command:
                self._hold_mutexes(command)
            else:
                with self._lock_for(command) as lock:
                    self._work(command, lock)
        finally:
            self._forget(call)

    def _hold_mutexes(self, command: dict[str, Any]) -> None:
        with contextlib.ExitStack() as blocks:
            for _ in range(command["mutexes"]):
                lock = blocks.enter_context(self._client(command).mutex(*command["locks"], **options_of(command)))
            self._work(command, lock)

    def _run_job(self, command: dict[str, Any]) -> bool:
        call, options = command["id"], job_options_of(command)
        client, ops = self._client(command), self._ops[call]

        def job(lock: lockd.Lock) -> object:
            self._work(command, lock)  # Ctrl-C passes through: a client cannot know of one that the function catches
            if command["ending"] == "refusal":
                client.lock(command["locks"][1], wait=0)
            return end_job(command)

        if call == self._main_call:
            self._is_main_waiting = True
        try:
            return client.run_job(command["locks"][0], job, on_lost=lambda _: ops.put("lost"), **options)
        finally:
            self._forget(call)

    def _forget(self, call: int) -> None:
        del self._ops[call]
        if call == self._main_call:
            self._is_main_waiting = False
            self._main_call = None

    def _work(self, command: dict[str, Any], lock: lockd.Lock) -> None:
        """Serve the commands for a lock until the release or a loss."""
        call = command["id"]
        self._last_lock = lock
        report_grant(command, lock, slots=lock.slots, resources=lock.resources)
        while (op := self._ops[call].get()) == "check":
            emit(call, "checked", held=not lock.lost)
        if op != "release":
            report_loss(call)
        if "exit_status" in command:
            lock.report(command["exit_status"], command.get("reason"))

    def _lock_for(self, command: dict[str, Any]) -> lockd.Lock:
        if command.get("reuse") and self._last_lock:
            return self._last_lock
        call = command["id"]
        client, ops = self._client(command), self._ops[call]
        if call == self._main_call:
            self._is_main_waiting = True
        try:
            return client.lock(*command["locks"], on_lost=lambda _: ops.put("lost"), **options_of(command))
        finally:
            if call == self._main_call:
                self._is_main_waiting = False


if __name__ == "__main__":
    Adapter().serve()
