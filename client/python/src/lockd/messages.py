"""The requests of the API, with their paths, names and durations."""

import math
import re
import urllib.parse
from typing import Callable, NamedTuple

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
