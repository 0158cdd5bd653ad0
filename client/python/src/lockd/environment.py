"""Reads values from environment variables and files."""

import os


def _read_text(path: str) -> str:
    """Return the text of a file. Bytes that are not UTF-8 become U+FFFD, because a comment may have any."""
    with open(path, encoding="utf-8-sig", errors="replace") as file:
        return file.read()


def _clean(text: str) -> str:
    """Remove what editors and env files leave around a value: a BOM, white space and one pair of quotes."""
    text = text.strip().lstrip("\ufeff").strip()  # "$(cat file)" copies the file's BOM into a variable
    if text[:1] in ("'", '"') and text[1:].find(text[0]) == len(text) - 2 >= 0:
        text = text[1:-1].strip()
    return text


def _path_from_environment(variable: str) -> str:
    path = os.environ.get(variable, "")
    return path if os.path.exists(path) else _clean(path)


def _path_setting(path: "str | os.PathLike | None", argument: str, variable: str) -> "tuple[str, str]":
    """Return the path in an argument, or else in a variable, and the name of whichever it is."""
    return (_path_from_environment(variable), variable) if path is None else (os.fspath(path), argument)


def _is_switched_on(variable: str) -> bool:
    return _clean(os.environ.get(variable, "")).lower() in ("1", "true", "yes", "on")
