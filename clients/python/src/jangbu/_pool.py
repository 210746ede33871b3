"""The pool of connections to one node, which limits how many of them are being opened at the same time.

A TLS handshake costs a node as much as dozens of calls. If each request without an idle connection opened one, slow
responses would cause handshakes, and the handshakes would make the responses slower still.

So a request doesn't open its own connection. It waits in a queue, and takes the first connection that is free: a new
one, or one that another request has released. Threads of the pool open the connections. They finish a handshake even if
no request waits any more, because the node may have paid for it already.

One opening at a time has an extended deadline, so that a handshake succeeds even if it takes longer than several
attempts. After the usual deadline it no longer counts as an opening, so a stalled handshake doesn't delay new ones.

Invariants
* At most `_OPENINGS_MAX` connections are being opened.
* An opening starts only while more requests wait than connections are being opened. So, late handshakes aside, the
  pool never has more connections than the dispatcher allows requests in flight.
* No connection is idle while a request waits.
"""

from __future__ import annotations

import queue
import threading
import time
from collections import deque
from contextlib import suppress
from contextvars import Context
from typing import Callable

from ._connection import Connection, NotSent

#: How many connections to one node are opened at the same time. With two, one stalled handshake doesn't stop the pool
#: from growing.
_OPENINGS_MAX = 2
#: The extended time limit of a handshake, in seconds. It is well above the 10 s that a node allows.
_SLOW_HANDSHAKE_MAX = 30.0

#: Opens a connection. Its arguments are the deadlines of the TCP connection and of the TLS handshake.
Connect = Callable[[float, float], Connection]


class _Opening:
    """A connection that is being opened."""

    def __init__(self, attempt_timeout: float):
        now = time.monotonic()
        self.connect_ends_at = now + attempt_timeout
        #: An overloaded node lets a new connection wait about as long as an attempt lasts, and may serve it then.
        self.handshake_ends_at = now + 2 * attempt_timeout


class Pool:
    """The connections for all requests except long polls. Thread-safe."""

    def __init__(self, connect: Connect, attempt_timeout: float):
        self._connect = connect
        self._attempt_timeout = attempt_timeout
        #: The lock is reentrant, because a signal handler may call `close` while its own thread holds the lock.
        self._lock = threading.RLock()
        self._idle: list[Connection] = []
        #: Each waiting request has a mailbox here, the oldest first. It receives a connection, or why there is none.
        self._waiters: deque[queue.SimpleQueue[Connection | NotSent]] = deque()
        self._openings: set[_Opening] = set()
        #: The thread whose opening has the extended deadline holds this lock.
        self._extension = threading.Lock()
        self._is_closed = False

    def take(self, ends_at: float) -> Connection:
        """Blocks until a connection is free. Raises `NotSent` at `ends_at`, or as soon as an opening fails."""
        mailbox: queue.SimpleQueue[Connection | NotSent] = queue.SimpleQueue()
        try:
            with self._lock:
                if connection := _take_idle(self._idle):
                    return connection
                self._waiters.append(mailbox)
                if self._is_closed:
                    raise NotSent("the client is closed")
                opening = self._next_opening()
            if opening and not self._start(opening):
                # No thread could be started, so the request opens its own connection.
                return self._connect(ends_at, ends_at)
            received = mailbox.get(timeout=max(0.0, ends_at - time.monotonic()))
        except queue.Empty:
            raise NotSent("timed out connecting") from None
        finally:
            self._stop_waiting(mailbox)
        if isinstance(received, NotSent):
            raise NotSent(str(received)) from received.__cause__  # requests can't share one traceback
        return received

    def put(self, connection: Connection) -> None:
        """Takes back a connection after its response."""
        with self._lock:
            if self._waiters and connection.is_closed_by_node():
                connection.close()
            else:
                self._offer(connection)

    def close_idle(self) -> None:
        """Closes the idle connections."""
        with self._lock:
            _close_idle(self._idle)

    def close(self) -> None:
        """Closes the idle connections, and fails the waiting requests. A busy connection is closed when it returns."""
        with self._lock:
            self._is_closed = True
            self._fail_waiters(NotSent("the client is closed"))
            _close_idle(self._idle)

    def _offer(self, connection: Connection) -> None:
        """Gives a free connection to the request that has waited longest, or keeps it. Needs the lock."""
        if self._is_closed or connection.is_outdated():
            connection.close()
            return
        try:
            self._waiters.popleft().put(connection)
        except IndexError:
            self._idle.append(connection)

    def _fail_waiters(self, error: NotSent) -> None:
        """Ends the wait of every request, so that each can try another node at once. Needs the lock."""
        with suppress(IndexError):
            while True:
                self._waiters.popleft().put(error)

    def _stop_waiting(self, mailbox: queue.SimpleQueue[Connection | NotSent]) -> None:
        """Removes a request from the queue, and passes on a connection that has arrived too late for it."""
        with self._lock:
            with suppress(ValueError):
                self._waiters.remove(mailbox)
            if not mailbox.empty():
                late = mailbox.get()
                if isinstance(late, Connection):
                    self._offer(late)

    def _next_opening(self) -> _Opening | None:
        """Registers another opening if one is needed and allowed. The caller must run it. Needs the lock."""
        # A signal handler may raise before an opening has its thread, so an opening counts only until its deadline.
        now = time.monotonic()
        self._openings = {opening for opening in self._openings if opening.handshake_ends_at > now}
        if len(self._openings) >= min(_OPENINGS_MAX, len(self._waiters)):
            return None
        opening = _Opening(self._attempt_timeout)
        self._openings.add(opening)
        return opening

    def _start(self, opening: _Opening) -> bool:
        """Runs an opening in a new thread. Returns `False` if none can be started, as when the interpreter exits."""
        try:
            # A thread may inherit its starter's context, but this thread opens connections for all callers.
            threading.Thread(target=Context().run, args=(self._open, opening), name="jangbu", daemon=True).start()
        except (RuntimeError, MemoryError):
            with self._lock:
                self._openings.discard(opening)
            return False
        return True

    def _open(self, opening: _Opening | None) -> None:
        """Opens one connection after another, for as long as requests wait for them."""
        while opening:
            try:
                connection = self._run(opening)
            except NotSent as error:
                with self._lock:
                    # If the opening no longer counts, the requests are waiting for newer openings.
                    if opening in self._openings:
                        self._openings.remove(opening)
                        self._fail_waiters(error)
                return
            with self._lock:
                self._openings.discard(opening)
                self._offer(connection)
                opening = self._next_opening()

    def _run(self, opening: _Opening) -> Connection:
        """Blocks while it opens a connection, with the extended deadline unless another opening has that."""
        if not self._extension.acquire(blocking=False):
            return self._connect(opening.connect_ends_at, opening.handshake_ends_at)
        try:
            extended = max(opening.handshake_ends_at, time.monotonic() + _SLOW_HANDSHAKE_MAX)
            return self._connect(opening.connect_ends_at, extended)
        finally:
            self._extension.release()


class PollPool:
    """The connections for long polls. A poll keeps its connection for long, so it opens one instead of waiting."""

    def __init__(self, connect: Connect):
        self._connect = connect
        self._idle: list[Connection] = []

    def take(self, ends_at: float) -> Connection:
        """Returns an idle connection, or blocks while it opens a new one. Raises `NotSent`."""
        return _take_idle(self._idle) or self._connect(ends_at, ends_at)

    def put(self, connection: Connection) -> None:
        """Takes back a connection after its response."""
        self._idle.append(connection)

    def close_idle(self) -> None:
        """Closes the idle connections."""
        _close_idle(self._idle)


def _take_idle(idle: list[Connection]) -> Connection | None:
    """Removes and returns the most recently used connection that is still usable."""
    with suppress(IndexError):
        while True:
            connection = idle.pop()
            if not connection.is_outdated() and not connection.is_closed_by_node():
                return connection
            connection.close()
    return None


def _close_idle(idle: list[Connection]) -> None:
    """Empties the list, and closes its connections. `pop` is atomic, so other threads may use the list meanwhile."""
    with suppress(IndexError):
        while True:
            idle.pop().close()
