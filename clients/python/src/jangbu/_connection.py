"""One HTTP/1.1 connection to a node.

Invariants
* A request ends by its time limit, however slowly bytes arrive.
* `NotSent` means that no node has read the request.
"""

from __future__ import annotations

import http.client
import io
import os
import re
import selectors
import socket
import ssl
import time
from contextlib import suppress
from typing import Any, Callable

from ._dial import dial
from ._resolver import Resolver
from ._tls import TlsSource

#: How often a request that waits for its response checks whether it was cancelled, in seconds.
_CHECK_EVERY = 0.2
#: The header of an HTTP/2 SETTINGS or GOAWAY frame.
_HTTP2_FRAME = re.compile(rb"\0..[\x04\x07]\0{5}", re.DOTALL)
#: Checks one socket with one system call; epoll needs four.
_Selector = getattr(selectors, "PollSelector", selectors.SelectSelector)
_GRPC_PORT = "this is the gRPC port, which speaks only HTTP/2: use the address of the HTTP API (listen.api)"


class NotSent(Exception):
    """There was no connection to the HTTP API, so nothing was done."""


class Connection:
    """An HTTP/1.1 connection; `http.client` parses the responses. Every wait ends at `ends_at`; a socket's own timeout
    would begin anew with each byte.
    """

    def __init__(
        self,
        host: str,
        port: int,
        resolver: Resolver,
        tls: TlsSource | None,
        connect_ends_at: float,
        handshake_ends_at: float,
    ):
        """Blocks while it connects, and during the TLS handshake. Raises `NotSent`."""
        self.ends_at = connect_ends_at
        #: Tells whether the request that uses the connection was cancelled. An idle connection has no such function.
        self.is_cancelled: Callable[[], bool] | None = None
        #: Whether the connection must be closed after the last response.
        self.will_close = False
        self._is_new = True
        self._tls = tls
        self._context = tls.last() if tls else None
        try:
            self._socket = dial(resolver.resolve(host, port, connect_ends_at), connect_ends_at)
            try:
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self._context:
                    self.ends_at = handshake_ends_at
                    self._socket.settimeout(self._seconds_left())
                    self._socket = self._context.wrap_socket(self._socket, server_hostname=host)
            except BaseException:
                self._socket.close()
                raise
        except (OSError, ValueError) as error:  # `ValueError`: TLS doesn't accept the host's name
            is_alpn = "no application protocol" in str(error)
            raise NotSent(_GRPC_PORT if is_alpn else f"failed to connect: {error}") from error

    def exchange(self, head: str, body: bytes, ends_at: float) -> tuple[int, str, bytes]:
        """Sends a request, and blocks until it can return the response's status, content type and body.

        Raises `NotSent`, or an `OSError` or `HTTPException` after which the request may have been carried out.
        """
        self.ends_at = ends_at
        request_id = os.urandom(8).hex()
        head += f"jangbu-request-id: {request_id}\r\n"
        try:
            # A node that refuses a request before it has read the body closes the connection, but has responded.
            with suppress(ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
                self._socket.settimeout(self._seconds_left())
                self._socket.sendall(f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body)
            response = http.client.HTTPResponse(self)  # type: ignore[arg-type]
            response.begin()
            # `http.client` skips no interim response but 100. Without headers, `begin` reads the next response.
            while 102 <= response.status < 200:
                response.headers = None  # type: ignore[assignment]
                response.begin()
            if response.getheader("jangbu-request-id", request_id) != request_id:
                raise http.client.HTTPException("received the response to a different request")
            self.will_close = response.will_close
            return response.status, response.headers.get_content_type(), response.read()
        except ssl.SSLError as error:
            # In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request.
            if any(word in str(error.reason) for word in ("CERTIFICATE", "UNKNOWN_CA", "HANDSHAKE_FAILURE")):
                raise NotSent(f"the node refused the client's certificate: {error}") from error
            raise

    def _seconds_left(self) -> float:
        left = self.ends_at - time.monotonic()
        if left <= 0:
            raise socket.timeout("timed out")
        return left

    def recv_into(self, buffer: memoryview) -> int:
        """Blocks until bytes arrive, and returns their count. Raises at `ends_at`, or if the request is cancelled."""
        while True:
            if self.is_cancelled is not None and self.is_cancelled():
                raise ConnectionAbortedError("cancelled")
            self._socket.settimeout(min(self._seconds_left(), _CHECK_EVERY))
            try:
                count = self._socket.recv_into(buffer)
            except socket.timeout:
                continue
            if self._is_new and _HTTP2_FRAME.match(buffer[:count]):
                raise NotSent(_GRPC_PORT)
            self._is_new = False
            return count

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Returns the stream of the response. `http.client` takes the connection for a socket, and calls this."""
        return io.BufferedReader(_Reader(self))

    def is_outdated(self) -> bool:
        """Returns whether the TLS files have changed. A connection keeps the certificate that it began with."""
        return self._tls is not None and self._tls.last() is not self._context

    def is_closed_by_node(self) -> bool:
        """Returns whether an idle connection has become useless. Doesn't block."""
        with _Selector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            if not selector.select(0):
                return False
        # Session tickets follow a TLS handshake, and make an unused connection readable without any data.
        self._socket.setblocking(False)
        try:
            self._socket.recv(1)
        except ssl.SSLWantReadError:
            return False
        except OSError:
            return True
        return True  # the stream has ended, or has data that no request has asked for

    def close(self) -> None:
        self._socket.close()


class _Reader(io.RawIOBase):
    def __init__(self, source: Connection):
        self._source = source

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._source.recv_into(buffer)
