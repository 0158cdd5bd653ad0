"""Marks the requests of Client.lead, and paces its terms."""

import contextlib
import logging
from typing import TYPE_CHECKING, Iterator, Mapping

from .clock import _clock
from .settings import _BRIEF_TERM, _BRIEF_TERM_PAUSE, _MAX_BRIEF_TERMS
from .want import _metadata_terms, _Want

if TYPE_CHECKING:
    from .client import Client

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
