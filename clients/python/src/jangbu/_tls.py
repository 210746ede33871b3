"""The TLS context of new connections, which is rebuilt when the CA, the certificate or the key changes on disk."""

from __future__ import annotations

import ssl
import time
from contextlib import suppress
from pathlib import Path

from ._errors import InvalidRequest
from ._files import read_regular_file

#: How long a context is used before its files are read again, in seconds.
_RELOAD_INTERVAL = 1.0


class TlsSource:
    """The TLS files of one client. It has no lock, so that a child process can use it after a fork."""

    def __init__(self, ca: str | None, certificate: str | None, key: str | None):
        self._paths = [Path(file).absolute() if file else None for file in (ca, certificate, key)]
        self._read_at = time.monotonic()
        #: The files' contents and their context, in one attribute so that threads replace both together. The contents
        #: are read first, so the next reload notices a change in between.
        self._loaded = (self._read(), self._build(password=None))

    def current(self) -> ssl.SSLContext:
        """Returns the context to use now. It is the same object until a file changes."""
        if time.monotonic() - self._read_at >= _RELOAD_INTERVAL:
            return self.reload()
        return self.last()

    def last(self) -> ssl.SSLContext:
        """Returns the newest context, without reading any file."""
        _, context = self._loaded
        return context

    def reload(self) -> ssl.SSLContext:
        """Reads the files immediately, and returns the context. Unusable files keep the last context."""
        self._read_at = time.monotonic()
        old_contents, _ = self._loaded
        with suppress(InvalidRequest):  # as for a key that doesn't match
            contents = self._read()
            if contents is not None and contents != old_contents:
                # Without a password, OpenSSL would prompt on the terminal for that of an encrypted key.
                self._loaded = (contents, self._build(password=""))
        return self.last()

    def _read(self) -> list[bytes | None] | None:
        """Returns the files' contents, or `None` unless all are regular files."""
        settings = zip(("ca", "certificate", "key"), self._paths)
        contents = [read_regular_file(setting, path) for setting, path in settings if path]
        return None if None in contents else contents

    def _build(self, password: str | None) -> ssl.SSLContext:
        ca, certificate, key = self._paths
        try:
            context = ssl.create_default_context(cafile=ca)
        except OSError as error:  # the errors of `ssl` have no path
            raise InvalidRequest("ca", f"failed to load the PEM file: {error}") from error
        context.set_alpn_protocols(["http/1.1"])  # which the gRPC port refuses
        if certificate:
            try:
                context.load_cert_chain(certificate, key, password)
            except OSError as error:
                raise InvalidRequest("certificate", f"failed to load the PEM file with its key: {error}") from error
        return context
