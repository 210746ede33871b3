"""One node: its address, its connections, and what the client knows about its health."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Callable

from ._connection import Connection
from ._errors import InvalidRequest
from ._pool import PollPool, Pool
from ._resolver import Resolver
from ._tls import TlsSource

_ADDRESS = re.compile(
    r"(?P<scheme>https?://)?"
    r"(?P<host>[\w-]{1,63}(?:\.[\w-]{1,63})*\.?|\[[0-9a-fA-F:.]+\])"  # a name, an IPv4 address, or [an IPv6 address]
    r":(?P<port>\d{1,5})/?",
    re.ASCII,
)


class Node:
    """A node of the cluster. Thread-safe: each request has a connection of its own, which is kept for the next one."""

    def __init__(self, address: str, resolver: Resolver, tls: TlsSource, attempt_timeout: float, setting: str):
        """`setting` names the list that has the address, for an error's message."""
        parts = _ADDRESS.fullmatch(address) if isinstance(address, str) else None
        if not parts or not 0 < int(parts["port"]) < 65536:
            raise InvalidRequest(setting, f"{address!r} must be host:port or https://host:port (a node's listen.api)")
        self.address = f"{parts['host']}:{parts['port']}"
        self.is_plain = parts["scheme"] == "http://"
        self.url = (parts["scheme"] or "https://") + self.address
        #: Other nodes are preferred until this time. It is 0 unless the node has failed since its last final response.
        self.avoided_until = 0.0
        #: When the node last sent a response, on any connection.
        self.responded_at = float("-inf")
        host = parts["host"].strip("[]")
        port = int(parts["port"])
        resolver.add(host, port)
        connect = partial(Connection, host, port, resolver, None if self.is_plain else tls)
        self._pool = Pool(connect, attempt_timeout)
        self._poll_pool = PollPool(connect)

    @contextmanager
    def connection(self, ends_at: float, is_poll: bool, is_cancelled: Callable[[], bool]) -> Iterator[Connection]:
        """Lends a connection. Blocks until one is free, and raises `NotSent` if none is by `ends_at`."""
        pool = self._poll_pool if is_poll else self._pool
        connection = pool.take(ends_at)
        connection.is_cancelled = is_cancelled
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        connection.is_cancelled = None  # so that an idle connection doesn't keep the request in memory
        if connection.will_close:
            connection.close()
        else:
            pool.put(connection)

    def close_idle(self) -> None:
        """Closes the idle connections."""
        self._pool.close_idle()
        self._poll_pool.close_idle()

    def close(self) -> None:
        """Closes the idle connections, and ends the waits for a connection."""
        self._pool.close()
        self._poll_pool.close_idle()
