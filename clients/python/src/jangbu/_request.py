"""A call in progress (`Ticket`), the queue in which it waits (`Lane`), and the request that carries it (`Request`).

A request is sealed when it has a connection: its content is fixed then, so that each retry sends the same bytes. A call
that has ended before that is left out. Only a mixed request that was divided is sealed a second time,
without its urgent calls. All times are seconds of `time.monotonic`.

Not here: which lane gets a free slot (`_dispatcher.py`), and the attempts (`_cluster.py`).
"""

from __future__ import annotations

import threading
import time
from collections import Counter, OrderedDict
from collections.abc import Sequence
from contextvars import Context, copy_context
from typing import Any, Protocol

from ._calls import BatchKind, Call, CallClass
from ._errors import Error, Overloaded, Unavailable
from ._node import Node

#: A request is never late before this many seconds, which is longer than a write takes across a continent.
_LATE_AFTER_MIN = 0.5

#: The number of batches of a backlog, of which the last takes the oldest calls. Otherwise, workers that call again
#: after each result would overtake the other workers indefinitely.
_OLDEST_FIRST_INTERVAL = 8


class DispatcherState(Protocol):
    """The attributes of a dispatcher that its requests use."""

    #: This lock guards the dispatcher's queues and tickets.
    lock: threading.Lock
    #: The consistency of reads, such as `linearizable`.
    read: str
    is_closed: bool


class Ticket:
    """A call in progress. Its `waiter` is a held lock or an asyncio future, which is released when the call ends."""

    has_ended = False
    outcome: Any = None
    #: The lane in which the call waits, or from which it was last sent.
    lane: Lane | None = None
    #: Whether the call is in an attempt, or in a sealed batch, which may be sent again after the call has ended.
    is_sent = False
    #: The error of the call's last attempt, from a pause until the next attempt.
    error: Error | None = None
    #: The error of the latest attempt that may have been carried out, also of a batch that was then refused as a whole.
    doubt: Overloaded | Unavailable | None = None
    #: The last request in which the call has paused.
    paused_in: Request | None = None
    #: The address and the response of a node of another cluster, if an attempt has met one.
    wrong_cluster: str | None = None

    def __init__(self, call: Call[Any], timeout: float, waiter: Any):
        self.call = call
        self.timeout = timeout
        self.waiter = waiter
        self.context = copy_context()
        self.started = time.monotonic()
        #: When the call is refused, if it is a new write that hasn't been sent.
        self.send_by = self.started + timeout / 2
        self.ends_at = self.started + timeout + call.wait

    def result(self) -> Any:
        """Returns the result of a call that has ended, or raises its error."""
        if isinstance(self.outcome, BaseException):
            raise self.outcome
        return self.outcome


class Lane:
    """The waiting calls of one class and kind. The dispatcher's lock guards it."""

    def __init__(self, call_class: CallClass, batch_kind: BatchKind | None, requests_max: int):
        self.call_class = call_class
        self.is_urgent = call_class is CallClass.URGENT_WRITES
        #: The kind is `None` if each call is sent alone.
        self.batch_kind = batch_kind
        #: The position of the lane's calls in a mixed request, or `None` if they never join one.
        self.rank = batch_kind.rank if batch_kind else None
        #: The most requests that the lane may have in flight.
        self.requests_max = requests_max
        #: The calls, oldest first. This is an ordered set, so that a call can leave from the middle.
        self.waiting: OrderedDict[Ticket, None] = OrderedDict()
        #: The number of consecutive batches that left calls in the lane.
        self._backlog_batches_count = 0

    def push(self, ticket: Ticket) -> None:
        ticket.lane = self
        self.waiting[ticket] = None

    def push_front(self, ticket: Ticket) -> None:
        self.push(ticket)
        self.waiting.move_to_end(ticket, last=False)

    def events_max(self) -> int:
        """Returns the most events that a batch may have."""
        assert self.batch_kind, "only a lane with batches has this limit"
        return self.batch_kind.events_max

    def oldest(self) -> Ticket:
        return next(iter(self.waiting))

    def take(self) -> list[Ticket]:
        """Removes and returns the calls of the lane's next request, in their order of arrival."""
        if self.batch_kind is None:
            oldest, _ = self.waiting.popitem(last=False)
            return [oldest]

        takes_newest = not self.is_urgent and (self._backlog_batches_count + 1) % _OLDEST_FIRST_INTERVAL != 0
        tickets: list[Ticket] = []
        events_count = 0
        for ticket in reversed(self.waiting) if takes_newest else self.waiting:
            events_count += len(ticket.call.events)
            if tickets and events_count > self.batch_kind.events_max:
                break
            tickets.append(ticket)
        if takes_newest:
            tickets.reverse()

        for ticket in tickets:
            del self.waiting[ticket]
        self._backlog_batches_count = self._backlog_batches_count + 1 if self.waiting else 0
        return tickets


def take_all(lanes: Sequence[Lane], events_max: int) -> list[Ticket]:
    """Removes and returns all waiting calls of the lanes, or no call if they have more than `events_max` events."""
    tickets = []
    events_count = 0
    for lane in lanes:
        for ticket in lane.waiting:
            events_count += len(ticket.call.events)
            if events_count > events_max:
                return []
            tickets.append(ticket)
    for lane in lanes:
        lane.waiting.clear()
    return tickets


class Request:
    """The calls that travel together, through all attempts."""

    def __init__(self, dispatcher: DispatcherState, lane: Lane, tickets: list[Ticket]):
        first = tickets[0]
        self.tickets = tickets
        self.lane = lane
        #: Whether the request's slot counts towards the limit of its lane.
        self.counts_in_lane = not first.call.is_long_poll
        self.started = time.monotonic()
        self.wait = first.call.wait
        self.is_write = first.call.is_write
        self.is_long_poll = first.call.is_long_poll
        self.timeout = max(ticket.timeout for ticket in tickets)
        #: When the request loses its slot, even if no thread has run it.
        self.expires_at = max(ticket.ends_at for ticket in tickets)
        #: The HTTP status of the final response, if there was one.
        self.status: int | None = None
        #: The number of attempts that reached a node.
        self.attempts = 0
        #: The number of attempts on each node, also of those that had no connection.
        self.tries: Counter[Node] = Counter()
        #: How often the application's hook was called.
        self.observed_count = 0
        #: The node of the next attempt, once an attempt has failed.
        self.node: Node | None = None
        #: The error of the last attempt.
        self.error: Error | None = None
        #: Whether the request waits for its retry.
        self.is_paused = False
        #: When the request's latest pause ends.
        self.resumes_at = 0.0
        self._dispatcher = dispatcher
        self._sealed: Call[Any] | None = None
        #: How often the request was sent, without the times that a node refused it for its cluster id.
        self._sent_count = 0

    def context(self) -> Context:
        """Returns the context in which to send the request. A batch must appear in none of its callers' traces."""
        return self.tickets[0].context if len(self.tickets) == 1 else Context()

    def own_tickets(self) -> list[Ticket]:
        """Returns the calls of the request's own lane. A mixed request also has calls of more urgent lanes."""
        return [ticket for ticket in self.tickets if ticket.lane is self.lane]

    def is_mixed(self) -> bool:
        return any(ticket.lane is not self.lane for ticket in self.tickets)

    def is_late(self, attempt_timeout: float) -> bool:
        """Returns whether the request has taken long enough to put the client under pressure."""
        return time.monotonic() - self.started > max(_LATE_AFTER_MIN, attempt_timeout / 4)

    def unmix(self, error: Error) -> None:
        """Returns the calls of other lanes to the front of those lanes, after a failed attempt. Needs the lock."""
        if not self.is_mixed():
            return
        own_tickets = self.own_tickets()
        for ticket in reversed(self.tickets):
            ticket.is_sent = False
            ticket.error = error
            if ticket.lane and ticket.lane is not self.lane and not ticket.has_ended:
                ticket.lane.push_front(ticket)
        self.tickets = own_tickets
        self._sealed = None
        self._sent_count = 0

    def has_open_calls(self) -> bool:
        """Returns whether any call still waits for the response."""
        return any(not ticket.has_ended for ticket in self.tickets)

    def ends_at(self) -> float:
        """Returns the latest deadline of the calls that haven't ended, or a past time if all have."""
        return max((ticket.ends_at for ticket in self.tickets if not ticket.has_ended), default=0.0)

    def retries_end_at(self) -> float:
        """Returns when the last retry may start. Without the time for a response, a retry could only add doubt."""
        return self.ends_at() - min(0.1, self.timeout / 5)

    def is_cancelled(self) -> bool:
        """Returns whether to abort the attempt, because the client is closed or a long poll's caller has left.

        Other attempts run to their end even without a caller, which shows whether the node works.
        """
        if self._dispatcher.is_closed:
            return True
        return self.is_long_poll and self.tickets[0].has_ended

    def pause(self, seconds: float) -> None:
        """Marks the request as paused, unless `seconds` is 0. Doesn't block."""
        self.resumes_at = time.monotonic() + seconds
        self.is_paused = seconds != 0

    def __lt__(self, other: Request) -> bool:
        """Orders requests by the end of their pauses."""
        return self.resumes_at < other.resumes_at

    def planned(self) -> Call[Any]:
        """Returns what `seal` will return, unless it drops calls."""
        return self._sealed or self._joined([ticket.call for ticket in self.tickets])

    def seal(self) -> Call[Any] | None:
        """Returns what to send now, or `None` if all calls have ended. The first time, drops the ended ones."""
        with self._dispatcher.lock:
            now = time.monotonic()
            tickets = [ticket for ticket in self.tickets if not ticket.has_ended and ticket.ends_at > now]
            if not tickets:
                return None

            for ticket in tickets:
                ticket.is_sent = True
                ticket.error = None
            if not self._sealed:
                self.tickets = tickets
                self._sealed = self._joined([ticket.call for ticket in tickets])
            self._sent_count += 1
            return self._sealed

    def _joined(self, calls: list[Call[Any]]) -> Call[Any]:
        """Returns one call that carries all of these calls."""
        if len(calls) == 1:
            return calls[0]
        assert self.lane.batch_kind, "only a lane with batches gives several calls to a request"
        return self.lane.batch_kind.join(calls, self._dispatcher.read)

    def unseal(self) -> None:
        """Takes back the last `seal`, because the node has refused the request for its cluster id."""
        with self._dispatcher.lock:
            self._sent_count -= 1
            if self._sent_count == 0:
                self._sealed = None
                for ticket in self.tickets:
                    ticket.is_sent = False

    def note_doubt(self, error: Overloaded | Unavailable) -> None:
        """Records an attempt that may have been carried out, for the error of each write that ends without a result."""
        for ticket in self.tickets:
            ticket.doubt = error

    def note_wrong_cluster(self, message: str) -> None:
        """Records that a node belongs to another cluster, for the error of each call that ends without a result."""
        for ticket in self.tickets:
            ticket.wrong_cluster = message
