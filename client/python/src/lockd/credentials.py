"""Parses access tokens."""

import base64
import json
import os
import re
import time

from .environment import _clean
from .errors import LockdError
from .settings import _MAX_CLOCK_LEAD, _MAX_TOKEN_GAP

_JWT = re.compile(r"e[wy][\w-]+\.([\w-]+)\.[\w-]+")  # the first part is a JSON object in base64


def _parse_token(text: str, source: str) -> str:
    """Return the token in a variable or a file, or "" if it is blank."""
    token = _clean(re.sub(r"(?i)^bearer\s+", "", _clean(text)))
    if not re.fullmatch(r"[!-~]*", token) or re.search("[\"']", token) or token.lower() == "bearer":
        problem = "%s is malformed: it must contain one access token and nothing else, in UTF-8"
        raise LockdError(problem % source, status=401)
    return token


def _token_from_environment() -> str:
    token = _parse_token(os.environ.get("LOCKD_TOKEN", ""), "LOCKD_TOKEN")
    if re.fullmatch(r"[0-9,]*", token):  # under "lockd run", these are the fencing tokens
        return ""
    if not token.startswith("lockd_") and not _JWT.fullmatch(token):
        raise LockdError('LOCKD_TOKEN is malformed: an access token begins with "lockd_", or is a JWT', status=401)
    return token


def _has_just_expired(token: str) -> bool:
    """Report whether a token is a JWT whose successor may still arrive."""
    parts = _JWT.fullmatch(token)
    if not parts:
        return False
    try:
        age = time.time() - json.loads(base64.urlsafe_b64decode(parts[1] + "=="))["exp"]
    except (ValueError, TypeError, KeyError, OverflowError):
        return False
    return -_MAX_CLOCK_LEAD <= age < _MAX_TOKEN_GAP
