# The types of lockd.py, which has the documentation. The private names here are those that lockd_asyncio uses.

from __future__ import annotations

import os
import ssl
import threading
from typing import Any, Callable, ContextManager, Iterable, Iterator, Mapping, Sequence, TypeVar

__all__ = ["Client", "ClientClosed", "JobBlocked", "Lock", "LockdError", "LockHeld", "LockLost", "Mutex", "Superseded"]
__version__: str

_Function = TypeVar("_Function", bound=Callable[..., Any])
_Client = TypeVar("_Client", bound="Client")


class LockdError(Exception):
    code: str
    detail: str
    holders: list[dict[str, Any]]

    def __init__(self, text: str, problem: dict[str, Any] | None = ..., status: int = ...) -> None:
        ...


class LockHeld(LockdError):
    ...


class LockLost(LockdError):
    forced: bool

    def __init__(self, text: str, problem: dict[str, Any] | None = None, status: int = 0) -> None:
        ...


class Superseded(LockdError):
    superseded_by: dict[str, Any]


class JobBlocked(LockdError):
    ...


class ClientClosed(LockdError):
    ...


class _Cancelled(LockdError):
    ...


class Client:
    def __init__(
        self,
        addrs: str | Iterable[str] | None = ...,
        owner: str | None = ...,
        ttl: float = ...,
        ssl_context: ssl.SSLContext | None = ...,
        cluster_id: str | None = ...,
        *,
        token: str | None = ...,
        token_file: str | os.PathLike[str] | None = ...,
        ca_file: str | os.PathLike[str] | None = ...,
        cert_file: str | os.PathLike[str] | None = ...,
        key_file: str | os.PathLike[str] | None = ...,
        shuffle: bool | None = ...,
        local_queue: bool = ...,
    ) -> None:
        ...

    def __enter__(self: _Client) -> _Client:
        ...

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        ...

    def lock(
        self,
        *names: str,
        wait: float | None = ...,
        shared: bool = ...,
        limit: int | None = ...,
        permits: int | None = ...,
        on_lost: Callable[[Lock], object] | None = ...,
        slots: bool = ...,
        pool: Sequence[str] | None = ...,
        supersede: bool = ...,
        rank: int | None = ...,
        ttl: float | None = ...,
        owner: str | None = ...,
        metadata: Mapping[str, str] | None = ...,
        hold: float = ...,
        any: bool = ...,
        max_outage: float | None = ...,
    ) -> Lock:
        ...

    def mutex(
        self,
        *names: str,
        reentrant: bool = ...,
        wait: float | None = ...,
        shared: bool = ...,
        limit: int | None = ...,
        permits: int | None = ...,
        on_lost: Callable[[Lock], object] | None = ...,
        slots: bool = ...,
        pool: Sequence[str] | None = ...,
        supersede: bool = ...,
        rank: int | None = ...,
        ttl: float | None = ...,
        owner: str | None = ...,
        metadata: Mapping[str, str] | None = ...,
        hold: float = ...,
        any: bool = ...,
        max_outage: float | None = ...,
    ) -> Mutex:
        ...

    def run_job(
        self,
        name: str,
        function: Callable[[Lock], object],
        *,
        hold: float,
        retryable: bool = ...,
        max_outage: float | None = ...,
        ttl: float | None = ...,
        owner: str | None = ...,
        metadata: Mapping[str, str] | None = ...,
        on_lost: Callable[[Lock], object] | None = ...,
        overdue_after: float | None = ...,
    ) -> bool:
        ...

    def state(self, name: str) -> dict[str, Any]:
        ...

    def watch(self, name: str) -> Iterator[dict[str, Any]]:
        ...

    def lead(
        self,
        name: str,
        fn: Callable[[Lock], object],
        *,
        on_lost: Callable[[Lock], object] | None = ...,
        ttl: float | None = ...,
        owner: str | None = ...,
        metadata: Mapping[str, str] | None = ...,
    ) -> None:
        ...

    def close(self) -> None:
        ...


class Lock:
    name: str
    lease_id: str
    token: int
    tokens: list[int]
    slot: int | None
    slots: list[int]
    resource: str | None
    resources: list[str]

    def __init__(self, client: Client, want: _Want, on_lost: object, is_for_block: bool) -> None:
        ...

    def __enter__(self) -> Lock:
        ...

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        ...

    @property
    def lost(self) -> bool:
        ...

    def check(self) -> None:
        ...

    def wait_lost(self, timeout: float | None = ...) -> bool:
        ...

    def report(self, exit_status: int | None = ..., reason: object = ...) -> None:
        ...

    def release(self) -> None:
        ...


class Mutex:
    def __init__(self, client: Client, description: str, acquire: Callable[[], Lock], reentrant: bool) -> None:
        ...

    @property
    def current(self) -> Lock:
        ...

    def __enter__(self) -> Lock:
        ...

    def __exit__(self, exc_type: object, exc_value: object, traceback: object) -> None:
        ...

    def __call__(self, fn: _Function) -> _Function:
        ...


class _Want:
    description: str
    wait: float

    def __init__(
        self,
        client: Client,
        names: Sequence[str],
        *,
        wait: float | None = ...,
        shared: bool = ...,
        limit: int | None = ...,
        permits: int | None = ...,
        slots: bool = ...,
        pool: Sequence[str] | None = ...,
        supersede: bool = ...,
        rank: int | None = ...,
        ttl: float | None = ...,
        owner: str | None = ...,
        metadata: Mapping[str, str] | None = ...,
        hold: float = ...,
        any: bool = ...,
        max_outage: float | None = ...,
        reentrant: bool = ...,
    ) -> None:
        ...


class _CallerJob:
    def __init__(self, client: Client, on_done: Callable[[Any], object]) -> None:
        ...

    def submit(self) -> None:
        ...

    def interrupt(self, on_settled: Callable[[], object] = ...) -> None:
        ...

    def close(self) -> None:
        ...


class _Read(_CallerJob):
    def __init__(self, client: Client, name: str, index: int | None, on_done: Callable[[Any], object]) -> None:
        ...


def _warn_if_cut(state: dict[str, Any]) -> bool:
    ...


def _enter_block(holding: _Holding, is_running: Callable[[], object] | None = ...) -> None:
    ...


def _new_wait(
    client: Client, want: _Want, wait: float, user: Callable[[], object], on_done: Callable[[Any], object]
) -> _CallerJob:
    ...


class _Holding:
    name: str
    tokens: list[int]
    slots: list[int]
    resources: list[str]

    def __init__(self, client: Client, want: _Want, user: Callable[[], object]) -> None:
        ...

    @property
    def lease_id(self) -> str:
        ...

    @property
    def lost(self) -> bool:
        ...

    def check(self) -> None:
        ...

    def report(self, exit_status: int | None, reason: object) -> None:
        ...

    def end_patience(self) -> None:
        ...

    def begin_release(self, on_done: Callable[[Exception | None], object]) -> None:
        ...

    def notify_of_loss(self, on_lost: Callable[[_Holding], object], is_brief: bool = ...) -> None:
        ...


def _job_want(
    client: Client, name: str, hold: float, max_outage: float | None, ttl: float | None, owner: str | None,
    metadata: Mapping[str, str] | None, overdue_after: float | None = ...,
) -> _Want:
    ...


def _record_return(grant: _Holding) -> None:
    ...


def _record_failure(grant: _Holding, error: BaseException, is_retryable: bool) -> None:
    ...


class _RefusalCheck(_CallerJob):
    def __init__(self, client: Client, want: _Want, refusal: LockHeld, on_done: Callable[[Any], object]) -> None:
        ...


def _refuse_generator_function(fn: Callable[..., object]) -> None:
    ...


def _check_job_result(function: Callable[..., object], result: object) -> None:
    ...


def _candidate_want(
    client: Client, name: str, ttl: float | None, owner: str | None, metadata: Mapping[str, str] | None,
) -> _Want:
    ...


class _Terms:
    def __init__(self, name: str) -> None:
        ...

    @property
    def pause(self) -> float:
        ...

    def timing(self) -> ContextManager[None]:
        ...


class _Thread(threading.Thread):
    ...
