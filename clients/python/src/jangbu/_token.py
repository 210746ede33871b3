"""The bearer token of requests: none, a fixed token, or the token in a file that another program rotates."""

from __future__ import annotations

import contextlib
import os
import re
import time
from pathlib import Path

from ._errors import InvalidRequest
from ._files import read_regular_file

#: How long a token is used before its file is read again, in seconds.
_RELOAD_INTERVAL = 1.0
_TOKEN = re.compile(r"[!-~]+")


class TokenSource:
    """The token of one setting. It has no lock, so that a child process can use it after a fork."""

    def __init__(self, setting: str, text: str | None, file: str | os.PathLike[str] | None):
        """`text` is the value of the setting `setting`, and `file` that of the same setting with `_file`."""
        #: The setting that errors name.
        self.setting = f"{setting}_file" if file else setting
        self._path = Path(file).absolute() if file else None
        self._read_at = time.monotonic()
        self._token = (text or "").strip()
        if self._token and not _TOKEN.fullmatch(self._token):
            raise InvalidRequest(setting, "contains characters that aren't valid in a token")
        if self._path:
            if self._token:
                raise InvalidRequest(self.setting, f"can't be used together with {setting}")
            self._token = self._read(self._path)

    def current(self) -> str:
        """Returns the token to send now, or an empty string if there is none."""
        if self._path and time.monotonic() - self._read_at >= _RELOAD_INTERVAL:
            return self.reload()
        return self._token

    def reload(self) -> str:
        """Reads the file at once, if there is one, and returns the token. An unusable file keeps the last token."""
        if self._path:
            self._read_at = time.monotonic()
            with contextlib.suppress(InvalidRequest):
                self._token = self._read(self._path)
        return self._token

    def _read(self, path: Path) -> str:
        content = read_regular_file(self.setting, path)
        if content is None:
            raise InvalidRequest(self.setting, "is not a regular file")
        token = content.decode("utf-8-sig", errors="replace").strip()
        if not _TOKEN.fullmatch(token):
            raise InvalidRequest(self.setting, "the file doesn't contain a token")
        return token
