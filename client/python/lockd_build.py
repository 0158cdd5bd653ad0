"""The build backend (PEP 517 and PEP 660) that pip uses to install the Python clients.

Nodes serve each client as a single file, but type checkers only trust packages (PEP 561). So the wheel has lockd.py as
lockd/__init__.py. The backend needs only the standard library, so pip also works without a package index.

The hooks run in the root of the repository or of the source distribution.
"""

from __future__ import annotations

import base64
import hashlib
import io
import re
import tarfile
import zipfile
from pathlib import Path

_SOURCE = Path("client/python")
_MODULES = {  # the files in _SOURCE, by their paths in the wheel
    "lockd/__init__.py": "lockd.py",
    "lockd/__init__.pyi": "lockd.pyi",
    "lockd_asyncio/__init__.py": "lockd_asyncio.py",
}
_METADATA_FIELDS = {  # by their keys in pyproject.toml
    "name": "Name",
    "version": "Version",
    "description": "Summary",
    "requires-python": "Requires-Python",
}


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    files = {path: (_SOURCE / name).read_bytes() for path, name in _MODULES.items()}
    files.update({path.split("/")[0] + "/py.typed": b"" for path in _MODULES})
    return _write_wheel(wheel_directory, files)


def build_editable(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    return _write_wheel(wheel_directory, {"lockd.pth": bytes(_SOURCE.resolve()) + b"\n"})


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    paths = [Path("pyproject.toml"), _SOURCE / "lockd_build.py", *(_SOURCE / name for name in _MODULES.values())]
    files = {path.as_posix(): path.read_bytes() for path in paths}
    files["PKG-INFO"] = _metadata()
    name = _release() + ".tar.gz"
    with tarfile.open(Path(sdist_directory, name), "w:gz", format=tarfile.PAX_FORMAT) as archive:
        for path, content in files.items():
            entry = tarfile.TarInfo(f"{_release()}/{path}")
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return name


def _write_wheel(directory: str, files: dict[str, bytes]) -> str:
    """Write a wheel with the files and their metadata, and return its name."""
    info = _release() + ".dist-info"
    files = {
        **files,
        f"{info}/METADATA": _metadata(),
        f"{info}/WHEEL": b"Wheel-Version: 1.0\nGenerator: lockd_build\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    record = "".join(f"{path},sha256={_digest(content)},{len(content)}\n" for path, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    name = _release() + "-py3-none-any.whl"
    with zipfile.ZipFile(Path(directory, name), "w") as archive:
        for path, content in files.items():
            entry = zipfile.ZipInfo(path)  # with a fixed date, so that builds are reproducible
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return name


def _digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()


def _release() -> str:
    project = _read_project()
    return f"{project['name']}-{project['version']}"


def _metadata() -> bytes:
    project = _read_project()
    fields = "".join(f"{field}: {project[key]}\n" for key, field in _METADATA_FIELDS.items())
    return f"Metadata-Version: 2.2\n{fields}".encode()


def _read_project() -> dict[str, str]:
    """Return the table [project] of pyproject.toml, with the version of lockd.py.

    Python before 3.11 cannot parse TOML, so only plain strings are supported.
    """
    source = (_SOURCE / "lockd.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__ = "([^"]+)"', source, re.MULTILINE)
    project = {"version": version}
    table = Path("pyproject.toml").read_text(encoding="utf-8").partition("[project]\n")[2].partition("\n[")[0]
    for line in table.splitlines():
        match = re.fullmatch(r'([a-z-]+) = "([^"\\]*)"', line)
        if match and match[1] in _METADATA_FIELDS:
            project[match[1]] = match[2]
        elif line not in ("", 'dynamic = ["version"]'):
            raise ValueError(f"pyproject.toml: lockd_build.py does not support the line {line!r}")
    return project
