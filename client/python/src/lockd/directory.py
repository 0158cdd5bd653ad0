"""LOCKD_CLIENT_DIR, whose files stand for LOCKD_ADDR, LOCKD_CACERT and LOCKD_TOKEN_FILE."""

import os
import re

from .addresses import _Address, _parse_addresses
from .environment import _clean, _path_from_environment, _read_text
from .errors import LockdError

# An access token, an invitation or a JWT, which somebody may have pasted in place of the directory.
_SECRET = re.compile(r"lockdj?_[0-9a-v]*_[0-9a-v]+|e[wy][\w-]{8,}\.e[wy][\w.-]+")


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
    if not path:
        return []
    try:
        text = _clean(_read_text(path))
    except OSError as e:  # its own text would show a secret in the path
        raise LockdError("cannot read %s: %s" % (source, e.strerror), status=400) from None
    text = _clean(re.sub(r"(?m)(^|\s)#.*", "", text))
    if "\ufffd" in text:
        raise LockdError("%s is malformed: save it as UTF-8" % source, status=400)
    addresses = _parse_addresses(re.split("[,\n]", text), source)
    if not addresses:
        raise LockdError("%s has no address" % source, status=400)
    return addresses
