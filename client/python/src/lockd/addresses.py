"""The configured addresses, and the nodes behind them."""

import base64
import ipaddress
import os
import re
import threading
import urllib.parse
from typing import NamedTuple

from .clock import _clock
from .environment import _clean
from .errors import LockdError
from .settings import _DNS_MAX_AGE, _DNS_RETRY_INTERVAL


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
