"""Remembers the addresses of the nodes' names, so that a slow or failed DNS server doesn't prevent a connection."""

from __future__ import annotations

import socket
import threading
import time
from contextlib import suppress
from contextvars import Context
from typing import Any


class Resolver:
    """The names of one client's nodes. Thread-safe."""

    def __init__(self) -> None:
        self._names: dict[tuple[str, int], _Name] = {}
        self._is_first_use = True

    def add(self, host: str, port: int) -> None:
        """Registers a node, before the first connection."""
        self._names[host, port] = _Name(host, port)

    def resolve(self, host: str, port: int, ends_at: float) -> list[Any]:
        """Returns the last result of `getaddrinfo`, and refreshes it in the background.

        Blocks only if no lookup of the name has succeeded yet, and until `ends_at` at most. Raises `OSError`.
        """
        name = self._names[host, port]
        finished = name.refresh()
        if self._is_first_use:
            self._is_first_use = False
            # The DNS server may fail together with this node, so a failover must not need a first lookup.
            for other in self._names.values():
                if other is not name:
                    other.refresh()
        if not name.addresses and not finished.wait(ends_at - time.monotonic()):
            raise socket.timeout(f"the DNS lookup for {host} timed out")
        if not name.addresses:
            raise OSError(f"the DNS lookup for {host} failed: {name.error}")
        return name.addresses


class _Name:
    def __init__(self, host: str, port: int):
        self._host = host
        self._port = port
        #: The result of the last lookup that succeeded.
        self.addresses: list[Any] = []
        #: The message of the last lookup that failed.
        self.error = ""
        self._lock = threading.RLock()
        self._finished = threading.Event()
        self._finished.set()

    def refresh(self) -> threading.Event:
        """Starts a lookup, unless one is running. Returns an event that is set when the lookup has finished."""
        with self._lock:
            if not self._finished.is_set():
                return self._finished
            finished = threading.Event()
            with suppress(RuntimeError, MemoryError):
                arguments = (self._look_up, finished)
                threading.Thread(target=Context().run, args=arguments, name="jangbu", daemon=True).start()
                self._finished = finished
                return finished
        self._look_up(finished)  # no thread can be started, as when the interpreter exits
        return finished

    def _look_up(self, finished: threading.Event) -> None:
        try:
            self.addresses = list(socket.getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM))
        except (OSError, ValueError) as error:
            self.error = str(error)
        finally:
            finished.set()
