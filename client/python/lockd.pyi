# The types of lockd.py, which has the documentation. The private names here are those that lockd_asyncio uses.

from __future__ import annotations

import ssl
import threading
from typing import Any, Callable, Iterable, Sequence, TypeVar

__all__ = ["Client", "ClientClosed", "Lock", "LockdError", "LockHeld", "LockLost", "Mutex", "Superseded"]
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
    ...


class Superseded(LockdError):
    superseded_by: dict[str, str]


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
    ) -> Mutex:
        ...

    def state(self, name: str) -> dict[str, Any]:
        ...

    def lead(
        self, name: str, fn: Callable[[Lock], object], *, on_lost: Callable[[Lock], object] | None = ...
    ) -> None:
        ...

    def close(self) -> None:
        ...

    def _lock(
        self,
        names: Sequence[str],
        wait: float | None,
        shared: bool,
        limit: int | None,
        permits: int | None,
        on_lost: Callable[[Lock], object] | None,
        cancellation: _Cancellation,
        slots: bool = ...,
        pool: Sequence[str] | None = ...,
        supersede: bool = ...,
    ) -> Lock:
        ...


class Lock:
    token: int
    tokens: list[int]
    slot: int | None
    slots: list[int]
    resource: str | None
    resources: list[str]

    def __init__(
        self,
        client: Client,
        description: str,
        path: str,
        body: dict[str, Any],
        wait: float | None,
        on_lost: Callable[[Lock], object] | None,
        cancellation: _Cancellation | None = ...,
    ) -> None:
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


class _Cancellation:
    def __init__(self) -> None:
        ...

    def cancel(self) -> None:
        ...

    def join(self) -> None:
        ...


class _Thread(threading.Thread):
    ...
