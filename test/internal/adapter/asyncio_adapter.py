"""The adapter of lockd_asyncio.py. Each call is a task, and cancel cancels that task."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import lockd_asyncio
from adapter_protocol import (
    CALLS, OWNER, TOKEN, TTL, context_of, emit, emit_failure, end_job, ends_watch, holders_of,
    job_options_of, options_of, read_commands, report_grant, report_loss,
)
from adapter_troubles import despite_memory

_MAX_POOL_SIZE = 32  # of a loop's default executor


class Adapter:
    def __init__(self) -> None:
        self._calls: dict[int, tuple[asyncio.Task[None], asyncio.Queue[str]]] = {}  # that are not done
        self._clients: dict[int, lockd_asyncio.Client] = {}
        self._loop = asyncio.new_event_loop()
        self._is_pool_free = threading.Event()

    def _client(self, command: dict[str, Any]) -> lockd_asyncio.Client:
        """Return the client of a call. The first call creates it, and so reports a bad setting."""
        number = command.get("client", 0)
        if number not in self._clients:
            self._clients[number] = lockd_asyncio.Client(owner=OWNER, ttl=TTL, token=TOKEN)
        return self._clients[number]

    def serve(self) -> None:
        threading.Thread(target=self._read, daemon=True).start()
        despite_memory(self._loop.run_forever)

    def _read(self) -> None:
        for command in read_commands():
            self._loop.call_soon_threadsafe(self._dispatch, command)

    def _set_trouble(self, trouble: str) -> None:
        self._is_pool_free.set()
        if trouble == "pools":
            self._is_pool_free = threading.Event()
            for _ in range(_MAX_POOL_SIZE):
                self._loop.run_in_executor(None, self._is_pool_free.wait)

    def _dispatch(self, command: dict[str, Any]) -> None:
        call, op = command["id"], command["op"]
        if op in CALLS:
            ops: asyncio.Queue[str] = asyncio.Queue()
            task = context_of(command).run(lambda: asyncio.create_task(self._call(command, ops)))
            self._calls[call] = task, ops
        elif op == "trouble":
            self._set_trouble(command["trouble"])
            emit(call, "done", outcome="ok")
        elif call in self._calls:
            task, ops = self._calls[call]
            if op == "cancel":
                self._loop.call_soon(task.cancel)  # before its first step, a task would end without any event
            else:
                ops.put_nowait(op)

    async def _call(self, command: dict[str, Any], ops: asyncio.Queue[str]) -> None:
        call, outcome, tokens = command["id"], "ok", []
        try:
            if command["op"] == "acquire" and command.get("bare"):
                await self._hold_bare(command, ops)
            elif command["op"] == "acquire":
                await self._hold(command, ops)
            elif command["op"] == "job":
                outcome = "ok" if await self._run_job(command, ops) else "skipped"
            elif command["op"] == "state":
                tokens = holders_of(await self._client(command).state(command["locks"][0]))
            elif command["op"] == "lead":
                await self._lead(command)
            elif command["op"] == "watch":
                async for state in self._client(command).watch(command["locks"][0]):
                    if ends_watch(command, state):
                        tokens = holders_of(state)
                        break
            else:
                await self._client(command).close()
        except (Exception, asyncio.CancelledError) as error:
            emit_failure(call, error)
        else:
            emit(call, "done", outcome=outcome, tokens=tokens)
        del self._calls[call]

    async def _lead(self, command: dict[str, Any]) -> None:
        async def lead(lock: lockd_asyncio.Lock) -> None:
            if command.get("encloses"):
                report_grant(command, lock)
            if not command.get("brief"):
                try:
                    await asyncio.Event().wait()
                finally:
                    report_loss(command["id"])

        await self._client(command).lead(command["locks"][0], lead, metadata=command.get("metadata"))

    async def _hold_bare(self, command: dict[str, Any], ops: asyncio.Queue[str]) -> None:
        call, options = command["id"], options_of(command)
        client = self._client(command)
        lock = await client.acquire(*command["locks"], on_lost=lambda _: ops.put_nowait("lost"), **options)
        report_grant(command, lock, slots=lock.slots, resources=lock.resources)
        while (op := await ops.get()) == "check":
            emit(call, "checked", held=not lock.lost)
        if op != "release":
            report_loss(call)
        if "exit_status" in command:
            lock.report(command["exit_status"], command.get("reason"))
        await lock.release()

    async def _hold(self, command: dict[str, Any], ops: asyncio.Queue[str]) -> None:
        async with self._client(command).lock(*command["locks"], **options_of(command)) as lock:
            report_grant(command, lock, slots=lock.slots, resources=lock.resources)
            try:
                await self._work(command, ops, lock)
            finally:
                if "exit_status" in command:
                    lock.report(command["exit_status"], command.get("reason"))

    async def _work(self, command: dict[str, Any], ops: asyncio.Queue[str], lock: lockd_asyncio.Lock) -> None:
        try:
            while await ops.get() == "check":
                emit(command["id"], "checked", held=not lock.lost)
        except asyncio.CancelledError:
            report_loss(command["id"])
            raise

    async def _run_job(self, command: dict[str, Any], ops: asyncio.Queue[str]) -> bool:
        call = command["id"]

        async def job(lock: lockd_asyncio.Lock) -> object:
            report_grant(command, lock)
            try:
                while await ops.get() == "check":
                    emit(call, "checked", held=not lock.lost)
            except asyncio.CancelledError:
                report_loss(call)
                if command["ending"] == "stop":
                    raise
            if "exit_status" in command:
                lock.report(command["exit_status"], command.get("reason"))
            if command["ending"] == "refusal":
                await self._client(command).acquire(command["locks"][1], wait=0)
            return end_job(command)

        return await self._client(command).run_job(command["locks"][0], job, **job_options_of(command))


if __name__ == "__main__":
    Adapter().serve()
