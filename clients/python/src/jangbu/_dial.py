"""Opens the TCP connection to a host that may have several addresses.

`socket.create_connection` won't do: it lets a silent address use up all the time.
"""

from __future__ import annotations

import os
import selectors
import socket
import time
from contextlib import suppress
from typing import Any

#: How long an address is tried alone before the next address joins it, in seconds, as RFC 8305 recommends.
_HEAD_START_MAX = 0.25


def dial(addresses: list[Any], ends_at: float) -> socket.socket:
    """Blocks until any address from `getaddrinfo` accepts a connection, and returns it. Raises `OSError`."""
    untried = list(addresses)
    head_start = min(_HEAD_START_MAX, (ends_at - time.monotonic()) / (len(untried) + 1))
    failure = OSError("the host has no address")
    connecting: list[socket.socket] = []
    try:
        while untried or connecting:
            seconds_left = ends_at - time.monotonic()
            if seconds_left <= 0:
                raise socket.timeout("timed out")
            try:
                if untried:
                    family, _, _, _, address = untried.pop(0)
                    connecting.append(_start(family, address))
                wait = min(head_start, seconds_left) if untried else seconds_left
                if connected := _take_finished(connecting, wait):
                    return connected
            except OSError as error:
                failure = error
        raise failure
    finally:
        for unwanted in connecting:
            unwanted.close()


def _start(family: int, address: Any) -> socket.socket:
    """Returns a socket that has begun to connect. Doesn't block."""
    started = socket.socket(family, socket.SOCK_STREAM)
    try:
        started.setblocking(False)
        with suppress(BlockingIOError):
            started.connect(address)
    except BaseException:
        started.close()
        raise
    return started


def _take_finished(connecting: list[socket.socket], wait: float) -> socket.socket | None:
    """Waits until a socket has connected or failed, and removes it. Returns that socket, or raises its error."""
    # The class is looked up only now, because gevent's patch may have replaced it. Unlike epoll, poll needs no file
    # descriptor, and so can't fail for the lack of one.
    with getattr(selectors, "PollSelector", selectors.DefaultSelector)() as selector:
        for index, candidate in enumerate(connecting):
            selector.register(candidate, selectors.EVENT_WRITE, index)
        indexes = [key.data for key, _ in selector.select(wait)]
    if not indexes:
        return None
    finished = connecting.pop(min(indexes))
    if code := finished.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
        finished.close()
        raise OSError(code, os.strerror(code))
    return finished
