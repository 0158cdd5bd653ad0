"""LOCKD_CLIENT_DIR, whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE."""

import logging
import os
import re

from .addresses import _Address, _Node, _parse_addresses
from .credentials import _parse_token
from .environment import _clean, _path_from_environment, _read_text
from .errors import LockdError

# An access token, an invitation or a JWT, which somebody may have pasted in place of the directory.
_SECRET = re.compile(r"lockdj?_[0-9a-v]*_[0-9a-v]+|lockd_[0-9A-Za-z]{16,}|e[wy][\w-]{8,}\.e[wy][\w.-]+")


def _directory_file(name: str, is_optional: bool = True) -> "tuple[str, str]":
    """Return the path of a file in the directory, and its name for messages.

    The path is "" without a directory, or if an optional file is certainly absent. If the directory is missing or
    closed to this user, reading the file reports that.
    """
    directory = _path_from_environment("LOCKD_CLIENT_DIR")
    if not directory:
        return "", ""
    # The file is read again after a chdir. Links stay unresolved, because Kubernetes updates a Secret by replacing one.
    path = os.path.abspath(os.path.join(directory, name))
    if is_optional and os.path.isdir(directory) and _is_absent(path):
        return "", ""
    return path, "%s (LOCKD_CLIENT_DIR)" % _SECRET.sub("(secret)", path)


def _is_absent(path: str) -> bool:
    try:
        os.lstat(path)
    except OSError as e:
        return isinstance(e, FileNotFoundError)
    return False


def _addresses_from_directory() -> "list[_Address]":
    """Return the directory's addresses. The list is empty only if there is no directory."""
    path, source = _directory_file("addresses", is_optional=False)
    return _read_addresses(path, source) if path else []


def _read_addresses(path: str, source: str) -> "list[_Address]":
    text = _clean(re.sub(r"(?m)(^|\s)#.*", "", _clean(_read_setting(path, source))))
    if "\ufffd" in text:
        raise LockdError("%s is malformed: save it as UTF-8" % source, status=400)
    addresses = _parse_addresses(re.split("[,\n]", text), source)
    if not addresses:
        raise LockdError("%s has no address" % source, status=400)
    return addresses


class _AddressFile:
    """The directory's addresses, for a client that outlives the nodes which it knew at its start.

    The file is read again after each failure, because a holder has no time to wait for every dead address first.

    But it may have been prepared for a move to another cluster, which would grant the same locks again. So a new
    address is unproven until it has responded: its requests name the cluster that the client has seen, and only that
    cluster's responses count. The old addresses stay in use beside a changed file, until one of two things happens:

    - One of the file's addresses responds, and so confirms the file. Its other addresses stay unproven, so a stray node
      of another cluster never takes over.
    - All addresses fail, old and new. The client forgets its cluster, and the next response names the new one.

    follow and note_cluster need the client's mutex, and return the addresses to use, or none if those stay.
    """

    def __init__(self, is_source: bool) -> None:
        self.path, self.source = _directory_file("addresses", is_optional=False) if is_source else ("", "")
        self.failed: "frozenset[_Node]" = frozenset()  # since the last response; replaced, never modified
        self.is_broken = False  # the last read has failed, and was reported
        self.listed: "list[_Address]" = []  # the file's last usable content; empty before the first reread
        self.unproven: "frozenset[_Address]" = frozenset()
        self.is_pending = False  # the old addresses are in use beside the listed ones
        self.cluster = ""  # of the last response that has counted

    def required_cluster(self, node: _Node) -> str:
        """Return the cluster for which a node has to respond, or "" if any will do."""
        return self.cluster if node.address in self.unproven else ""

    def note_cluster(self, node: _Node, cluster: str, nodes: "list[_Node]") -> "list[_Address]":
        """Record the cluster of a response that counts."""
        if all(other.address != node.address for other in nodes):
            return []
        self.cluster = cluster
        self.unproven -= {node.address}
        if not self.is_pending or node.address not in self.listed:
            return []
        self.is_pending = False
        return self.listed

    def note_response(self) -> None:
        self.failed = frozenset()

    def note_failure(self, node: _Node) -> None:
        if self.path:
            self.failed |= {node}

    def should_read(self, nodes: "list[_Node]") -> bool:
        """Without a known cluster, nothing can prove a new address, so all others must fail first."""
        return bool(self.cluster) or self.failed.issuperset(nodes)

    def follow(self, addresses: "list[_Address]", nodes: "list[_Node]") -> "list[_Address]":
        """Apply the result of read."""
        in_use = [node.address for node in nodes]
        self.listed = self.listed or in_use
        changed = []
        if addresses and set(addresses) != set(self.listed):
            proven = [address for address in in_use if address not in self.unproven]
            self.unproven = frozenset(addresses).difference(proven)
            self.listed, self.is_pending = addresses, True
            changed = addresses + proven
        have_all_failed = self.failed.issuperset(nodes) and set(in_use).issuperset(self.listed)
        if self.is_pending and (not self.cluster or have_all_failed):
            self.cluster, self.failed, self.is_pending = "", frozenset(), False
            return self.listed
        return changed

    def read(self, has_token: bool) -> "list[_Address]":
        """Return the file's addresses, or none if it is unusable."""
        try:
            addresses = _read_addresses(self.path, self.source)
            if has_token and not all(address.may_get_token for address in addresses):
                raise LockdError("%s has an address that gets no access token without https" % self.source)
        except LockdError as e:
            if not self.is_broken:
                logging.getLogger("lockd").warning("the earlier addresses stay in use: %s", e)
            self.is_broken = True
            return []
        self.is_broken = False
        return addresses


def _read_setting(path: str, source: str) -> str:
    try:
        return _read_text(path)
    except OSError as e:  # its own text would show a secret in the path
        raise LockdError("cannot read %s: %s" % (source, e.strerror), status=400) from None


# "lockd run" gives its command LOCKD_ADDR and LOCKD_TOKEN_FILE, and empties LOCKD_CLIENT_DIR. If the command names a
# directory of its own, those variables would silently override it, and the command would lock in the wrong cluster.
# That is an error. Variables that the user has set still win over the directory.


def _is_from_outer_run(variable: str, copy: str) -> bool:
    """Report whether a variable has the value that "lockd run" has set, which keeps a copy under another name."""
    return bool(os.environ.get(variable)) and os.environ[variable] == os.environ.get(copy)


def _check_outer_addresses(addresses: "list[_Address]") -> None:
    """Check the addresses of LOCKD_ADDR. Their scheme does not count, because the run may add it.

    One common address shows that both lead to one cluster: the file may have followed the nodes since the run began.
    """
    # If the run has got its lock with the directory's access token, both mean one cluster, even if the run uses a
    # tunnel, or the directory has got other addresses since.
    token_file = _directory_file("token")[0]
    if token_file and token_file == os.environ.get("_LOCKD_RUN_TOKEN_FILE"):
        return
    if _is_from_outer_run("LOCKD_ADDR", "_LOCKD_RUN_ADDR") and _directory_file("addresses")[0]:
        if not {(a.netloc, a.path) for a in addresses} & {(a.netloc, a.path) for a in _addresses_from_directory()}:
            raise _overridden_error("other addresses")


def _check_outer_token(outer_file: str) -> None:
    """Check the file that LOCKD_TOKEN_FILE names."""
    path, source = _directory_file("token")
    if path and _is_from_outer_run("LOCKD_TOKEN_FILE", "_LOCKD_RUN_TOKEN_FILE"):
        own = _parse_token(_read_setting(path, source), "the file " + source)
        if own != _parse_token(_read_setting(outer_file, "LOCKD_TOKEN_FILE"), "the file LOCKD_TOKEN_FILE"):
            raise _overridden_error("another access token")


def _overridden_error(difference: str) -> LockdError:
    return LockdError(
        "LOCKD_CLIENT_DIR has %s than the outer lockd run, whose variables override it: "
        "unset LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE to use the directory" % difference, status=400,
    )
