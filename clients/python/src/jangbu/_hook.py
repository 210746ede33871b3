"""The application's hook, which observes each attempt and may add headers to it.

Invariant: neither an error of the hook nor a header from it changes a call's outcome. Both are logged, because
`warnings.warn` may be configured to raise.

Not here: the context in which the hook runs (`Request.context`).
"""

from __future__ import annotations

import logging
import re
from asyncio import CancelledError
from dataclasses import dataclass, field
from typing import Callable, Optional

#: A node or a proxy refuses a request whose head is too large, so the hook's headers have these bounds.
_HEADERS_MAX = 32
_HEADER_BYTES_MAX = 8000
_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_VALUE = re.compile(r"[\t -~]*")
#: These headers decide who the caller is, or how a request and its response are read.
_RESERVED = re.compile(
    r"accept|accept-encoding|authorization|connection|expect|host|keep-alive|te|trailer|transfer-encoding|upgrade"
    r"|range|(content|if|jangbu|proxy)-.*",
    re.IGNORECASE,
)

_log = logging.getLogger("jangbu")


@dataclass(frozen=True)
class Attempt:
    """An HTTP request that is about to be sent. It is unrelated to the `attempt` of a step."""

    #: The node's URL, such as `https://seoul:7403`.
    node: str
    method: str
    #: The path has no query.
    path: str
    #: The attempts of a request are counted from 1.
    number: int
    #: What the hook adds to this empty dictionary before it returns is sent with the attempt.
    headers: dict[str, str] = field(default_factory=dict)


#: A function of this type gets the HTTP status and `None`, or `None` and the error if there was no response.
OnEnd = Callable[[Optional[int], Optional[BaseException]], object]
AttemptHook = Callable[[Attempt], Optional[OnEnd]]


class Observation:
    """What the hook has returned for one attempt. Leaving its `with` block reports the attempt's end."""

    header_lines = ""
    #: The sender sets the HTTP status when the response has arrived.
    status: int | None = None
    _on_end: OnEnd | None = None

    def begin(self, hook: AttemptHook, attempt: Attempt) -> None:
        """Calls the hook, and keeps its headers if all of them are usable."""
        try:
            self._on_end = hook(attempt)
            self.header_lines = _format(attempt.headers)
        except (Exception, CancelledError):  # noqa: BLE001 (no error of the hook may reach the call)
            _log.warning("on_attempt failed, so the request is sent without the hook's headers", exc_info=True)

    def __enter__(self) -> Observation:
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        if not callable(self._on_end):
            return
        try:
            if self.status is not None:
                self._on_end(self.status, None)
            else:
                self._on_end(None, error or TimeoutError("the request was abandoned before it was sent"))
        except (Exception, CancelledError):  # noqa: BLE001 (no error of the hook may reach the call)
            _log.warning("the callback returned by on_attempt failed", exc_info=True)


def _format(headers: dict[str, str]) -> str:
    """Returns the lines of the hook's headers. An error has no header's value, which may be a secret."""
    lines = ""
    for count, (name, value) in enumerate(headers.items(), start=1):
        are_strings = isinstance(name, str) and isinstance(value, str)
        if not are_strings or not _NAME.fullmatch(name) or not _VALUE.fullmatch(value):
            raise ValueError(f"the header {name!r} is malformed")
        if _RESERVED.fullmatch(name):
            raise ValueError(f"the header {name!r} is reserved by the client library")
        lines += name + ": " + value + "\r\n"
        if count > _HEADERS_MAX or len(lines) > _HEADER_BYTES_MAX:
            limit = f"{_HEADERS_MAX} headers or {_HEADER_BYTES_MAX} bytes"
            raise ValueError(f"the header {name!r} exceeds the limit of {limit}")
    return lines
