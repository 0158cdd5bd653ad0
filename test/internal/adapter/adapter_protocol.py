"""What the two Python adapters share. docs/design/testing.md specifies the protocol."""

from __future__ import annotations

import json
import os
import sys
from typing import Any, AsyncIterator, Iterator

import lockd

OWNER = os.environ["ADAPTER_OWNER"]
TTL = int(os.environ["ADAPTER_TTL_MS"]) / 1000
TOKEN = os.environ.get("ADAPTER_TOKEN")
CALLS = ("acquire", "job", "state", "lead", "watch", "close")


class JobError(Exception):
    """The error of a job's function."""


def read_commands() -> Iterator[dict[str, Any]]:
    """Report that the adapter is ready, and yield its commands. The process exits at the end of its input."""
    emit(0, "ready")
    for line in sys.stdin:
        yield json.loads(line)
    os._exit(0)


def options_of(command: dict[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments of Client.lock for an acquire."""
    names = ("any", "limit", "pool", "permits", "supersede", "owner", "metadata")
    options = {name: command[name] for name in names if name in command}
    times = {name: command[name + "_ms"] / 1000 for name in ("wait", "ttl", "hold") if name + "_ms" in command}
    return dict(options, **times, slots="limit" in command)


def job_options_of(command: dict[str, Any]) -> dict[str, Any]:
    """Return the keyword arguments of Client.run_job."""
    options = {name: command[name] for name in ("retryable", "owner", "metadata") if name in command}
    times = {name: command[name + "_ms"] / 1000 for name in ("ttl", "hold", "max_outage") if name + "_ms" in command}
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
