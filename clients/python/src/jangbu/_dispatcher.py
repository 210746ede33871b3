"""The queue between calls and requests: bounds the requests in flight, batches waiting calls, and ends each call.

    call ─► submit ─► a queue for each kind ─► Request ─► Cluster.send ─► each call's outcome ─► its waiter

A request blocks a thread: that of a blocking caller who found a free slot, or else a worker. There are about as many
workers as requests in flight, and an idle one ends. A request that pauses before a retry has no thread and no
connection's slot; one timer thread resumes them all.

Invariants
* A call ends once, under the lock. If it ends before its request is sealed, it is never sent.
* A write that may have been carried out never ends with an error that says that nothing was done (`_truthful`).
* No call waits while a request could start for it.
* A signal handler may raise at any point and orphan a request, so a slot is held only until the request's deadline.
"""

from __future__ import annotations

import _thread
import bisect
import copy
import queue
import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Iterable
from contextlib import suppress
from itertools import takewhile
from typing import Any

from ._calls import LOOKUPS, SEND_ALONE, TRANSFERS, Call, batch
from ._cluster import Absent, Cluster
from ._errors import Error, NotAllowed, OutcomeUnknown, Overloaded, Refused, Unavailable
from ._node import Node
from ._schema import AT_LIMIT, Reason

#: The kind of the calls that are sent again singly after a batch. They may be thousands, and older than all others.
_RESENT = "resent"
#: The most events of a batch: with full text, its body stays far below the 4 MiB that a node takes.
_BATCH_EVENTS_MAX = 1000
#: The `retry_after` of the client's own `Overloaded`, in seconds: the time of several requests.
_RETRY_AFTER = 0.1
#: How long an idle worker stays, in seconds, so that a client that is never closed leaves no threads.
_WORKER_IDLE_MAX = 2.0
#: How long `close` waits for the lock, in seconds.
_CLOSE_DELAY = 0.1
#: How often the timer looks for pauses that have ended, in seconds: half of the shortest bound of a random pause.
_TICK = 0.01


class Ticket:
    """A call in progress. `waiter`: a held lock or an asyncio future, which is released when the call ends."""

    has_ended = False
    outcome: Any = None
    #: Whether it is in an attempt, or in a sealed batch, which may be sent again after the call has ended.
    is_sent = False
    #: The error of its last attempt, from a pause until the next attempt.
    error: Error | None = None
    #: Whether an attempt may have been carried out, also of a batch that was then refused as a whole.
    in_doubt = False
    #: The last request in which it has paused.
    paused_in: Request | None = None
    #: The address and the response of a node of another cluster, if an attempt has met one.
    wrong_cluster: str | None = None

    def __init__(self, call: Call[Any], timeout: float, waiter: Any):
        self.call, self.timeout, self.waiter = call, timeout, waiter
        self.started = time.monotonic()
        self.ends_at = self.started + timeout + call.wait

    def result(self) -> Any:
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        return self.outcome


class Request:
    """The calls that travel together, through all attempts."""

    def __init__(self, dispatcher: Dispatcher, tickets: list[Ticket]):
        first = tickets[0]
        self.tickets, self.kind, self.wait = tickets, first.call.kind, first.call.wait
        self.timeout = max(ticket.timeout for ticket in tickets)
        #: When it loses its slot, even if no thread has run it.
        self.expires_at = max(ticket.ends_at for ticket in tickets)
        #: Whether an attempt may have been carried out.
        self.in_doubt = False
        #: The HTTP status of the final response; 0 if there was none.
        self.status = 0
        #: The attempts that reached a node, and all attempts by node.
        self.attempts = 0
        self.tries: Counter[Node] = Counter()
        #: The node of the next attempt, and the error of the last one.
        self.node: Node | None = None
        self.error: Error | None = None
        #: When its pause ends; 0 unless it pauses.
        self.resumes_at = 0.0
        self._dispatcher = dispatcher
        self._sealed: Call[Any] | None = None
        #: How often it was sent, without the times that a node refused it for its cluster id.
        self._sent_count = 0

    def ends_at(self) -> float:
        """The latest deadline of the calls that haven't ended."""
        return max((ticket.ends_at for ticket in self.tickets if not ticket.has_ended), default=0.0)

    def retries_end_at(self) -> float:
        """A retry without the time for a response could only put the request in doubt."""
        return self.ends_at() - min(0.1, self.timeout / 5)

    def is_cancelled(self) -> bool:
        """Whether to give up the connection. Other attempts run to their end, which shows whether the node works."""
        return self._dispatcher.is_closed or (bool(self.wait) and self.tickets[0].has_ended)

    def pause(self, seconds: float) -> None:
        self.resumes_at = seconds and time.monotonic() + seconds

    def __lt__(self, other: Request) -> bool:
        return self.resumes_at < other.resumes_at

    def seal(self) -> Call[Any] | None:
        """Returns what to send now, or `None` if all calls have ended. The first time, drops the ended ones."""
        with self._dispatcher.lock:
            now = time.monotonic()
            tickets = [ticket for ticket in self.tickets if not ticket.has_ended and ticket.ends_at > now]
            for ticket in tickets:
                ticket.is_sent, ticket.error = True, None
            if tickets and not self._sealed:
                self.tickets, calls = tickets, [ticket.call for ticket in tickets]
                self._sealed = batch(calls, self._dispatcher.read) if len(calls) > 1 else calls[0]
            if not tickets:
                return None
            self._sent_count += 1
            return self._sealed

    def unseal(self) -> None:
        """Takes back the last `seal`, because the node has refused the request for its cluster id."""
        with self._dispatcher.lock:
            self._sent_count -= 1
            if self._sent_count == 0:
                self._sealed = None
                for ticket in self.tickets:
                    ticket.is_sent = False

    def note_wrong_cluster(self, message: str) -> None:
        """Records that a node belongs to another cluster, for the error of each call that ends without a result."""
        for ticket in self.tickets:
            ticket.wrong_cluster = message


class Dispatcher:
    """The calls of one client in one process. Thread-safe."""

    def __init__(
        self, cluster: Cluster, read: str, batching: bool, batches_max: int, connections_max: int, queue_max: int
    ):
        self.read, self.lock, self.is_closed = read, threading.Lock(), False
        self._cluster, self._batching = cluster, batching
        self._connections_max, self._queue_max = connections_max, queue_max
        self._requests_max = {TRANSFERS: batches_max, LOOKUPS: batches_max, None: connections_max}
        self._requests_max[_RESENT] = max(1, connections_max // 2)
        #: Ordered sets, so that a call can leave from the middle.
        self._queues: dict[str | None, OrderedDict[Ticket, None]] = {kind: OrderedDict() for kind in self._requests_max}
        self._requests: set[Request] = set()
        #: Sorted by `resumes_at`. Only the batches among them are also in `_requests`.
        self._paused: list[Request] = []
        self._has_timer = False
        self._for_workers: queue.SimpleQueue[Request] = queue.SimpleQueue()
        self._idle_workers = 0

    def submit(self, ticket: Ticket) -> Request | None:
        """Queues a call. If it needn't wait, returns its request, which the caller must `run` or `start`."""
        call = ticket.call
        if not self._batching:
            call.kind = None
        with self.lock:
            expired = [request for request in self._requests if request.expires_at < ticket.started]
        if expired:
            self.start(*self._release(*expired))
        with self.lock:
            if self.is_closed:
                raise Unavailable("the client is closed")
            # Free slots alone would let the paused requests grow without a bound.
            has_room = len(self._paused) < self._queue_max + self._connections_max
            if call.wait or (has_room and self._has_slot(call.kind)):
                return self._request([ticket])
            if sum(map(len, self._queues.values())) + len(self._paused) >= self._queue_max:
                raise Overloaded(_RETRY_AFTER, f"the client's queue is full (queue_max is {self._queue_max})")
            self._queues[call.kind][ticket] = None
            return None

    def start(self, *requests: Request) -> None:
        """Has workers run the requests. Ends the calls of those for which no thread can be started."""
        left = list(requests)
        while left:
            request = left.pop(0)
            with self.lock:
                if self._idle_workers:
                    self._idle_workers -= 1
                    self._for_workers.put(request)
                    continue
            try:
                threading.Thread(target=self._work, args=([request],), name="jangbu", daemon=True).start()
            except (RuntimeError, MemoryError) as error:
                for ticket in request.tickets:
                    self.leave(ticket, f"the client failed: {error!r}")
                left += self._release(request)

    def run(self, request: Request) -> None:
        """Sends the request, and ends its calls or pauses it. Blocks until then."""
        self.start(*self._run(request))

    def leave(self, ticket: Ticket, why: str = "timed out") -> None:
        """Ends a call at its deadline or its cancellation, unless it has ended."""
        with self.lock:
            ended = _end([(ticket, self._interrupted(ticket, why))])
            dropped = self._drop_paused(ticket.paused_in)
        _wake(ended)
        if dropped:
            self.start(*self._release(dropped))

    def close(self) -> None:
        """May be called from a signal handler, whose own thread may hold the lock: then another thread does the work."""
        self.is_closed = True
        ends_at = time.monotonic() + _CLOSE_DELAY
        while self.lock.locked():
            if time.monotonic() > ends_at:
                _thread.start_new_thread(self._close, ())  # `Thread.start` takes locks too
                return
            time.sleep(0.001)
        self._close()

    def _close(self) -> None:
        with self.lock:
            tickets = [ticket for waiting in self._queues.values() for ticket in waiting]
            for waiting in self._queues.values():
                waiting.clear()
            tickets += [ticket for request in (*self._requests, *self._paused) for ticket in request.tickets]
            self._paused.clear()
            ended = _end((ticket, self._interrupted(ticket, "the client is closed")) for ticket in tickets)
        _wake(ended)
        for node in self._cluster.nodes:
            node.close()

    def _interrupted(self, ticket: Ticket, why: str) -> Error:
        """Takes a call out of its queue, and returns its error."""
        if ticket in self._queues[ticket.call.kind]:
            del self._queues[ticket.call.kind][ticket]
            return Overloaded(_RETRY_AFTER, f"{why} in the client's queue")
        ticket.in_doubt |= ticket.is_sent
        return ticket.error if ticket.error and not self.is_closed else Unavailable(why)

    def _drop_paused(self, request: Request | None) -> Request | None:
        """Removes and returns the request if it pauses and all of its calls have ended."""
        if request and request.resumes_at and not request.ends_at():
            with suppress(ValueError):  # it is about to pause, or the client is closed
                return self._paused.pop(self._paused.index(request, bisect.bisect_left(self._paused, request)))
        return None

    def _has_slot(self, kind: str | None) -> bool:
        requests = [request for request in self._requests if not request.wait]
        of_kind = sum(request.kind == kind for request in requests)
        connections = sum(not request.resumes_at for request in requests)
        return of_kind < self._requests_max[kind] and connections < self._connections_max

    def _request(self, tickets: list[Ticket]) -> Request:
        request = Request(self, tickets)
        self._requests.add(request)
        return request

    def _release(self, *requests: Request) -> list[Request]:
        """Frees the slots of requests, and returns the requests that start in their place."""
        with self.lock:
            self._requests.difference_update(requests)
            return list(iter(self._next_request, None))

    def _next_request(self) -> Request | None:
        """A request whose pause has ended, or else that of the oldest call for which there is a slot."""
        if self._paused and self._has_slot(None):
            now, may_resend = time.monotonic(), self._has_slot(_RESENT)
            for request in takewhile(lambda request: request.resumes_at <= now, self._paused):
                if may_resend or request.kind != _RESENT:
                    self._paused.remove(request)
                    request.resumes_at = 0.0
                    self._requests.add(request)
                    return request
        ready = [waiting for kind, waiting in self._queues.items() if waiting and self._has_slot(kind)]
        if not ready:
            return None
        waiting = min(ready, key=lambda waiting: next(iter(waiting)).started)
        first, _ = waiting.popitem(last=False)
        tickets, events = [first], len(first.call.events)
        while waiting and first.call.kind in (TRANSFERS, LOOKUPS):
            events += len(next(iter(waiting)).call.events)
            if events > _BATCH_EVENTS_MAX:
                break
            tickets.append(waiting.popitem(last=False)[0])
        return self._request(tickets)

    def _work(self, requests: list[Request]) -> None:
        while True:
            if requests:
                while requests:
                    requests[:] = self._run(requests.pop())
                    while len(requests) > 1:
                        self.start(requests.pop())
                with self.lock:
                    self._idle_workers += 1
            try:
                requests = [self._for_workers.get(timeout=_WORKER_IDLE_MAX)]
            except queue.Empty:
                with self.lock:
                    if not self._idle_workers:  # a request is on its way
                        continue
                    self._idle_workers -= 1
                    return

    def _run(self, request: Request) -> list[Request]:
        """Returns the requests that start in its place."""
        try:
            outcome = self._cluster.send(request)
        except BaseException as error:  # noqa: BLE001 (a lone caller must get even a KeyboardInterrupt as it is)
            request.in_doubt, request.resumes_at = True, 0.0
            outcome = error if len(request.tickets) == 1 else Unavailable(f"the client failed: {error!r}")
            if outcome is error:
                request.tickets[0].outcome = error  # even if the handler that raised it has closed the client
        with self.lock:
            if request.resumes_at and request.ends_at():
                ended = []
                self._pause(request)
            else:
                ended = self._settle(request, outcome)
                self._requests.discard(request)
            successors = list(iter(self._next_request, None))
        _wake(ended)
        if self.is_closed:
            self._close()  # the request's connection
        return successors

    def _pause(self, request: Request) -> None:
        """A batch keeps its slot among the batches: its successors would meet the same overload."""
        if len(request.tickets) == 1:
            ticket = request.tickets[0]
            ticket.in_doubt |= request.in_doubt
            ticket.is_sent, ticket.error = False, request.error
            request.kind = _RESENT if request.kind == _RESENT else None
            self._requests.discard(request)
        for ticket in request.tickets:
            ticket.paused_in = request
        bisect.insort(self._paused, request)
        if not self._has_timer:
            with suppress(RuntimeError, MemoryError):  # then the end of another request resumes it, or it times out
                threading.Thread(target=self._resume, name="jangbu", daemon=True).start()
                self._has_timer = True

    def _resume(self) -> None:
        """The timer. It polls, since `close` in a signal handler would deadlock on the lock of an `Event`."""
        while True:
            time.sleep(_TICK)
            self.start(*self._release())
            with self.lock:
                if not self._paused:
                    self._has_timer = False
                    return

    def _settle(self, request: Request, outcome: Any) -> list[Ticket]:
        """Ends the calls of a request, or queues them again."""
        tickets = request.tickets
        for ticket in tickets:
            ticket.in_doubt |= request.in_doubt
        if len(tickets) == 1:
            return _end([(tickets[0], outcome)])
        if isinstance(outcome, Error):
            if request.status in (0, 401):
                return _end((ticket, _copy(outcome)) for ticket in tickets)
            outcome = [SEND_ALONE] * len(tickets)  # refused as a whole, perhaps for the fault of one call
        ended = _end((ticket, own) for ticket, own in zip(tickets, outcome) if own is not SEND_ALONE)
        for ticket in tickets:
            if not ticket.has_ended:
                ticket.call.kind, ticket.is_sent = _RESENT, False
                self._queues[_RESENT][ticket] = None
        return ended


def _end(outcomes: Iterable[tuple[Ticket, Any]]) -> list[Ticket]:
    """Ends the calls that haven't ended, and returns them: their waiters are to be woken."""
    ended = []
    for ticket, outcome in outcomes:
        if not ticket.has_ended:
            ticket.outcome, ticket.has_ended = _truthful(ticket, outcome), True
            ended.append(ticket)
    return ended


def _truthful(ticket: Ticket, outcome: Any) -> Any:
    """A call's outcome, given what earlier attempts may have done."""
    if isinstance(outcome, Absent) and ticket.call.is_optional:
        return None
    if not (isinstance(outcome, Error) and ticket.in_doubt and ticket.call.ids):
        if ticket.wrong_cluster and isinstance(outcome, (Unavailable, Overloaded)):
            return NotAllowed(Reason.WRONG_CLUSTER, ticket.wrong_cluster)
        return outcome
    if isinstance(outcome, Refused):
        # A limit burns no id, so an earlier attempt may still create what this one wasn't admitted for.
        is_at_limit = any(result.status in AT_LIMIT for result in outcome.results)
        return OutcomeUnknown(ticket.call.ids, "the cluster has reached a limit") if is_at_limit else outcome
    # Without the advice of the error, which says that nothing was done.
    message = getattr(outcome, "detail", str(outcome))
    if ticket.wrong_cluster and ticket.wrong_cluster not in message:
        message += f"; {ticket.wrong_cluster}"
    unknown = OutcomeUnknown(ticket.call.ids, message)
    unknown.__cause__ = outcome.__cause__
    return unknown


def _copy(error: Error) -> Error:
    """Raising an error changes its traceback, so callers can't share one."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own


def _wake(tickets: Iterable[Ticket]) -> None:
    """Wakes each event loop once: that costs a system call."""
    futures: dict[Any, list[Any]] = {}
    for ticket in tickets:
        if hasattr(ticket.waiter, "release"):
            ticket.waiter.release()
        else:
            futures.setdefault(ticket.waiter.get_loop(), []).append(ticket.waiter)
    for loop, its_futures in futures.items():
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_resolve, its_futures)


def _resolve(futures: Iterable[Any]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)
