"""One node, and the connections to it.

Invariants
* A request ends by its time limit, however slowly bytes arrive.
* No two processes share a connection.
* `NotSent` means that no byte of the request has left.
"""

from __future__ import annotations

import http.client
import io
import os
import selectors
import socket
import ssl
import time
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from ._errors import InvalidRequest


class NotSent(Exception):
    """There was no connection, so nothing was done."""


class Node:
    """Thread-safe: each request has a connection of its own, which is kept for the next one."""

    def __init__(self, address: str, tls: ssl.SSLContext):
        url = urlsplit(address if "://" in address else f"https://{address}")
        try:
            port = url.port
        except ValueError:
            port = None
        if url.scheme not in ("http", "https") or not url.hostname or not port or url.path.strip("/") or url.username:
            raise InvalidRequest("nodes", f"{address!r} must be host:port or https://host:port (listen.api of a node)")
        self.address = f"{url.hostname}:{port}"
        self.is_plain = url.scheme == "http"
        #: Other nodes are preferred until then.
        self.avoided_until = 0.0
        self._host, self._port, self._tls = url.hostname, port, tls
        self._idle: list[_Connection] = []
        self._process = os.getpid()

    def request(
        self, method: str, path: str, headers: dict[str, str], body: bytes | None, limit: float
    ) -> tuple[int, str, bytes]:
        """Returns status, content type and body of the response. Raises `NotSent`, or another `OSError` or
        `HTTPException` after which the request may have been carried out.
        """
        ends_at = time.monotonic() + limit
        connection = self._connection(ends_at)
        stream = connection.sock
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            answer = response.status, response.headers.get_content_type(), response.read()
        except ssl.SSLError as error:
            stream.end()
            # In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request.
            if any(word in str(error.reason) for word in ("CERTIFICATE", "UNKNOWN_CA", "HANDSHAKE_FAILURE")):
                raise NotSent(f"the node refused the client's certificate: {error}") from error
            raise
        except BaseException:
            stream.end()
            raise
        if connection.sock is None:  # the node closes it
            stream.end()
        else:
            self._idle.append(connection)
        return answer

    def close(self) -> None:
        while self._idle:
            self._idle.pop().sock.end()

    def _connection(self, ends_at: float) -> _Connection:
        if self._process != os.getpid():
            # After a fork, parent and child would read each other's responses.
            self._idle, self._process = [], os.getpid()
        while True:
            try:
                connection = self._idle.pop()
            except IndexError:
                break
            if not connection.sock.is_closed_by_node():
                connection.sock.ends_at = ends_at
                return connection
            connection.sock.end()
        connection = _Connection(self._host, self._port)
        connection.sock = _Socket(self._host, self._port, None if self.is_plain else self._tls, ends_at)
        return connection


class _Connection(http.client.HTTPConnection):
    sock: Any  # a `_Socket`; `None` if the node closes it after the response


class _Socket:
    """What `http.client` needs of a socket. Every wait ends at `ends_at`; a socket's own timeout would begin anew with
    each byte.
    """

    def __init__(self, host: str, port: int, tls: ssl.SSLContext | None, ends_at: float):
        self.ends_at = ends_at
        try:
            self._socket = self._connect(host, port)
            try:
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if tls:
                    self._socket.settimeout(self._left())
                    self._socket = tls.wrap_socket(self._socket, server_hostname=host)
            except BaseException:
                self._socket.close()
                raise
        except OSError as error:
            raise NotSent(f"no connection: {error}") from error

    def _connect(self, host: str, port: int) -> socket.socket:
        """The addresses of a name share the time; `create_connection` would give each all of it."""
        *others, last = [str(found[4][0]) for found in socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)]
        for address in others:
            with suppress(OSError):
                return socket.create_connection((address, port), self._left() / 2)
        return socket.create_connection((last, port), self._left())

    def _left(self) -> float:
        left = self.ends_at - time.monotonic()
        if left <= 0:
            raise socket.timeout("timed out")
        return left

    def sendall(self, data: bytes) -> None:
        self._socket.settimeout(self._left())
        self._socket.sendall(data)

    def recv_into(self, buffer: memoryview) -> int:
        self._socket.settimeout(self._left())
        return self._socket.recv_into(buffer)

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(self))

    def is_closed_by_node(self) -> bool:
        with selectors.DefaultSelector() as selector:
            selector.register(self._socket, selectors.EVENT_READ)
            return bool(selector.select(0))  # nothing else arrives between two responses

    def close(self) -> None:
        """Does nothing: `http.client` calls it before it reads the response, if that is the connection's last one."""

    def end(self) -> None:
        self._socket.close()


class _Reader(io.RawIOBase):
    def __init__(self, source: _Socket):
        self._source = source

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._source.recv_into(buffer)
