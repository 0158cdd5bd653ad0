"""Loads certificates, and reloads them when their files change."""

import contextlib
import errno
import logging
import os
from typing import Iterator

from .directory import _directory_file
from .environment import _path_setting


class _TLSFiles:
    """The caller's SSL context, or else one that follows the files which the arguments or the environment name."""

    def __init__(self, context: object, ca_file: object, cert_file: object, key_file: object) -> None:
        if context and (ca_file or cert_file or key_file):
            raise ValueError("ssl_context excludes ca_file, cert_file and key_file")
        settings = [] if context else [
            _path_setting(ca_file, "ca_file", "LOCKD_CACERT"),
            _path_setting(cert_file, "cert_file", "LOCKD_CLIENT_CERT"),
            _path_setting(key_file, "key_file", "LOCKD_CLIENT_KEY"),
        ]
        if settings and ca_file is None and not settings[0][0]:
            settings[0] = _directory_file("ca.pem")
        self.paths, self.sources = [path for path, _ in settings], [source for _, source in settings]
        versions = self.read_versions()
        # One value, for other threads.
        self.loaded = (versions, context or _create_ssl_context(*self.paths, self.sources))
        self.default = None  # for the system's CAs, which take long to load

    def read_versions(self) -> list:
        versions = []
        for path in filter(None, self.paths):
            try:
                info = os.stat(path)
                versions.append((info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns))
            except OSError:
                versions.append(None)  # loading reports it
        return versions

    def context(self) -> object:
        """Return the context. While the files are being replaced and do not load, the last one counts."""
        loaded_versions, context = self.loaded
        versions = self.read_versions()
        if versions != loaded_versions:
            try:
                context = _create_ssl_context(*self.paths, self.sources)
            except OSError as e:
                if e.errno in (errno.EMFILE, errno.ENFILE):  # the files may be sound, so the next request tries again
                    versions = loaded_versions
                logging.getLogger("lockd").warning("the earlier certificates stay in use: %s", e)
            self.loaded = (versions, context)
        if not context:
            import ssl  # which some builds of Python do not have

            context = self.default = self.default or ssl._create_default_https_context()  # see PEP 476
        return context

    def forget_default(self) -> None:
        """Load the system's CAs again, which may have changed."""
        self.default = None


def _create_ssl_context(authority, certificate, key, sources):
    """Return the context that the environment asks for, or None for the default."""
    if not authority and not certificate:
        return None
    import ssl  # which some builds of Python do not have

    with _blaming(sources[0]):
        context = ssl.create_default_context(cafile=authority or None)
    if certificate:
        with _blaming(" or ".join(sources[1:])):
            context.load_cert_chain(certificate, key or None)
    return context


@contextlib.contextmanager
def _blaming(variable: str) -> "Iterator[None]":
    """Name a variable in an OSError from the block, because ssl does not say which file it could not load."""
    try:
        yield
    except OSError as e:
        e.strerror = "%s: %s" % (variable, e.strerror or e)
        raise
