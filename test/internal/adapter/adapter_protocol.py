"""What the two Python adapters share. README.md specifies the protocol."""

from __future__ import annotations

import contextvars
import json
import os
import sys
import time
from typing import Any, AsyncIterator, Iterator

import lockd
from adapter_troubles import MemoryHog, despite_memory

OWNER = os.environ["ADAPTER_OWNER"]
TTL = int(os.environ["ADAPTER_TTL_MS"]) / 1000
TOKEN = os.environ.get("ADAPTER_TOKEN")
CALLS = ("acquire", "job", "state", "lead", "watch", "close")

_blocks: dict[int, contextvars.Context] = {}  # of the calls with "encloses"
_hog = MemoryHog()


class JobError(Exception):
    """The error of a job's function, or of a block."""


def read_commands() -> Iterator[dict[str, Any]]:
    """Report that the adapter is ready, and yield its commands. The process exits at the end of its input."""
    emit(0, "ready")
    commands = open(sys.stdin.fileno(), "rb")
    while despite_memory(commands.peek):  # a line that is in the buffer survives a failure of readline
        command = despite_memory(json.loads, despite_memory(commands.readline))
        if command.get("trouble") == "memory":
            _hog.begin()
            despite_memory(_emit_done, command)
            continue
        if command.get("trouble") == "none":
            _hog.end()
        yield command
    os._exit(0)


def _emit_done(command: dict[str, Any]) -> None:
    emit(command["id"], "done", outcome="ok")


def report_loss(call: int) -> None:
    """Write the event of a loss. The call then continues when there is memory again, so that its outcome is certain."""
    despite_memory(emit, call, "lost")
    _hog.wait()


def report_grant(command: dict[str, Any], lock: Any, **fields: object) -> None:
    """Write the event of a grant, and be busy if asked. The caller must be in its block, which later calls may need."""
    if command.get("encloses"):
        _blocks[command["id"]] = contextvars.copy_context()
    emit(command["id"], "granted", tokens=lock.tokens, **fields)
    if "busy_ms" in command:
        time.sleep(command["busy_ms"] / 1000)


def context_of(command: dict[str, Any]) -> contextvars.Context:
    """Return the context for a call: that of a task which the enclosing block has started, or else an empty one."""
    return _blocks[command["inside"]].copy() if "inside" in command else contextvars.Context()


def options_of(command: dict[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments of Client.lock for an acquire."""
    names = ("any", "limit", "pool", "permits", "supersede", "rank", "shared", "reentrant", "owner", "metadata")
    options = {name: command[name] for name in names if name in command}
    durations = ("wait", "ttl", "hold", "max_outage")
    times = {name: command[name + "_ms"] / 1000 for name in durations if name + "_ms" in command}
    return dict(options, **times, slots="limit" in command)


def job_options_of(command: dict[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments of Client.run_job."""
    options = {name: command[name] for name in ("retryable", "owner", "metadata") if name in command}
    names = "ttl", "hold", "max_outage", "overdue_after"
    times = {name: command[name + "_ms"] / 1000 for name in names if name + "_ms" in command}
    return dict(options, **times)


def end_job(command: dict[str, Any]) -> object:
    """Raise the error of a job's function, or return its result."""
    def generator() -> Iterator[None]:
        yield

    async def async_generator() -> AsyncIterator[None]:
        yield

    if command["ending"] in ("error", "panic"):
        raise JobError(command.get("error_text"))
    if command["ending"] == "generator":
        return generator()
    if command["ending"] == "async-generator":
        return async_generator()
    return None


def ends_watch(command: dict[str, Any], state: dict[str, Any]) -> bool:
    return any(holder["metadata"] == command["metadata"] for holder in state["holders"])


def holders_of(state: dict[str, Any]) -> list[int]:
    return [holder["token"] for holder in state["holders"]]


def emit(call: int, event: str, **fields: object) -> None:
    """Write an event. It is a single write, so any thread may call this."""
    os.write(sys.stdout.fileno(), json.dumps({"id": call, "event": event, **fields}).encode() + b"\n")


def emit_failure(call: int, error: BaseException) -> None:
    outcome = "failed"
    if isinstance(error, lockd.LockHeld):
        outcome = "refused"
    elif isinstance(error, lockd.LockLost):
        outcome = "lost"
    elif isinstance(error, lockd.Superseded):
        outcome = "superseded"
    elif isinstance(error, lockd.JobBlocked):
        outcome = "blocked"
    elif isinstance(error, JobError):
        outcome = "raised"
    emit(call, "done", outcome=outcome, error=f"{type(error).__name__}: {error}")
