"""Reads credential files. An error never repeats a path, which may be a token or PEM text that was passed by mistake."""

from __future__ import annotations

import stat
from pathlib import Path

from ._errors import InvalidRequest


def read_regular_file(setting: str, path: Path) -> bytes | None:
    """Returns a file's content, or `None` unless it is a regular file. Reading a pipe could block indefinitely.

    Raises `InvalidRequest` for the setting if the file is missing or unreadable.
    """
    try:
        return path.read_bytes() if stat.S_ISREG(path.stat().st_mode) else None
    except OSError as error:
        cause = error.strerror
    except ValueError:
        cause = "the path has an invalid character"
    # The error is raised outside of the handlers, because it would keep their exceptions, which have the path.
    raise InvalidRequest(setting, f"must be the path of a readable file ({cause})")
