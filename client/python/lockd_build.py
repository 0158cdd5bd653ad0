"""The build backend (PEP 517 and PEP 660) that pip uses to install the Python clients.

Nodes serve each client as a single file, but type checkers only trust packages (PEP 561). So the wheel has lockd.py as
lockd/__init__.py. With Python 3.11 or later, the backend needs only the standard library, so pip also works without a
package index.

The hooks run in the root of the repository or of the source distribution.
"""

from __future__ import annotations

import base64
import hashlib
import io
import re
import sys
import tarfile
import zipfile
from email.utils import formataddr
from pathlib import Path
from typing import Any, Iterator

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

_SOURCE = Path("client/python")
_MODULES = {  # the files in _SOURCE, by their paths in the wheel
    "lockd/__init__.py": "lockd.py",
    "lockd/__init__.pyi": "lockd.pyi",
    "lockd_asyncio/__init__.py": "lockd_asyncio.py",
}
_PLAIN_FIELDS = {  # of the metadata, by their keys in pyproject.toml; a list gives one line for each item
    "name": "Name",
    "version": "Version",
    "description": "Summary",
    "requires-python": "Requires-Python",
    "classifiers": "Classifier",
    "dependencies": "Requires-Dist",
}
_ENTRY_POINT_GROUPS = {"scripts": "console_scripts", "gui-scripts": "gui_scripts"}
_CONTENT_TYPES = {".md": "text/markdown", ".rst": "text/x-rst"}


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    files = {path: (_SOURCE / name).read_bytes() for path, name in _MODULES.items()}
    files.update({path.split("/")[0] + "/py.typed": b"" for path in _MODULES})
    return _write_wheel(wheel_directory, files)


def build_editable(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    return _write_wheel(wheel_directory, {"lockd.pth": bytes(_SOURCE.resolve()) + b"\n"})


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    paths = [Path("pyproject.toml"), _SOURCE / "lockd_build.py", *(_SOURCE / name for name in _MODULES.values())]
    project = _read_project()
    paths += _license_files(project) + [Path(t["file"]) for t in _text_tables(project).values() if "file" in t]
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
    project = _read_project()
    files.update({f"{info}/licenses/{path.as_posix()}": path.read_bytes() for path in _license_files(project)})
    if entry_points := _entry_points(project):
        files[f"{info}/entry_points.txt"] = entry_points.encode()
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
    lines = [f"{field}: " + value.replace("\n", "\n        ") for field, value in _metadata_fields(project)]
    readme = _text_tables(project).get("readme")
    return "\n".join(["Metadata-Version: 2.4", *lines, "", _text_of(readme) if readme else ""]).encode()


def _metadata_fields(project: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the fields of the core metadata for a table [project] (PEP 621 and PEP 639)."""
    for key, value in project.items():
        if key in _PLAIN_FIELDS:
            yield from ((_PLAIN_FIELDS[key], item) for item in ([value] if isinstance(value, str) else value))
        elif key in ("authors", "maintainers"):
            field = key[:-1].capitalize()
            names = [person["name"] for person in value if "email" not in person]
            emails = [formataddr((person.get("name"), person["email"])) for person in value if "email" in person]
            yield from ((f, ", ".join(items)) for f, items in ((field, names), (field + "-email", emails)) if items)
        elif key == "keywords":
            yield "Keywords", ",".join(value)
        elif key == "urls":
            yield from (("Project-URL", f"{label}, {url}") for label, url in value.items())
        elif key == "license":
            yield ("License-Expression", value) if isinstance(value, str) else ("License", _text_of(value).strip())
        elif key == "license-files":
            yield from (("License-File", path.as_posix()) for path in _license_files(project))
        elif key == "readme":
            readme = _text_tables(project)["readme"]
            suffix = Path(readme.get("file", "")).suffix.lower()
            yield "Description-Content-Type", readme.get("content-type", _CONTENT_TYPES.get(suffix, "text/plain"))
        elif key == "optional-dependencies":
            for extra, requirements in value.items():
                yield "Provides-Extra", extra
                yield from (("Requires-Dist", _with_extra(requirement, extra)) for requirement in requirements)
        elif key not in ("dynamic", "entry-points", *_ENTRY_POINT_GROUPS):
            raise ValueError(f"pyproject.toml: {key} is not a field of [project]")


def _with_extra(requirement: str, extra: str) -> str:
    package, _, marker = requirement.partition(";")
    return f"{package.strip()} ; " + (f"({marker.strip()}) and " if marker else "") + f'extra == "{extra}"'


def _text_tables(project: dict[str, Any]) -> dict[str, dict[str, str]]:
    """Return the fields that have a text or name its file."""
    readme = project.get("readme")
    fields = {"readme": {"file": readme} if isinstance(readme, str) else readme, "license": project.get("license")}
    return {key: table for key, table in fields.items() if isinstance(table, dict)}


def _text_of(table: dict[str, str]) -> str:
    return Path(table["file"]).read_text(encoding="utf-8") if "file" in table else table["text"]


def _license_files(project: dict[str, Any]) -> list[Path]:
    return sorted({path for pattern in project.get("license-files", []) for path in Path().glob(pattern)})


def _entry_points(project: dict[str, Any]) -> str:
    groups = {group: project[key] for key, group in _ENTRY_POINT_GROUPS.items() if key in project}
    return "".join(
        f"[{group}]\n" + "".join(f"{name} = {target}\n" for name, target in points.items())
        for group, points in {**groups, **project.get("entry-points", {})}.items()
    )


def _read_project() -> dict[str, Any]:
    """Return the table [project] of pyproject.toml, with the version of lockd.py."""
    source = (_SOURCE / "lockd.py").read_text(encoding="utf-8")
    (version,) = re.findall(r'^__version__ = "([^"]+)"', source, re.MULTILINE)
    document = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8-sig"))
    return {"version": version, **document["project"]}
