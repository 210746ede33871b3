"""A lane: the queue of the calls that have the same class and the same kind of batch.

Not here: which lane gets a free slot (`_dispatcher.py`), and what counts as an overload (`_overload.py`).
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._calls import BatchKind, CallClass
from ._errors import Overloaded
from ._overload import OverloadDetector

if TYPE_CHECKING:
    from ._request import Request, Ticket


class Lane:
    """The waiting calls of one class and kind. The dispatcher's lock guards it."""

    def __init__(self, call_class: CallClass, batch_kind: BatchKind | None, requests_max: int, attempt_timeout: float):
        self.call_class = call_class
        self.is_urgent = call_class is CallClass.URGENT_WRITES
        #: The kind is `None` if each call is sent alone.
        self.batch_kind = batch_kind
        #: The position of the lane's calls in a mixed request, or `None` if they never join one.
        self.rank = batch_kind.rank if batch_kind else None
        self._requests_max = requests_max
        #: The calls, oldest first. This is an ordered set, so that a call can leave from the middle.
        self.waiting: OrderedDict[Ticket, None] = OrderedDict()
        #: The detector never finds an overload unless the class is `NEW_WRITES`.
        self.overload = OverloadDetector(attempt_timeout)

    def requests_max(self) -> int:
        """Returns the most requests that the lane may have in flight now. Small batches go one at a time."""
        return 1 if self.batch_kind and self.overload.has_shrunk() else self._requests_max

    def push(self, ticket: Ticket) -> None:
        ticket.lane = self
        self.waiting[ticket] = None

    def push_front(self, ticket: Ticket) -> None:
        self.push(ticket)
        self.waiting.move_to_end(ticket, last=False)

    def events_max(self) -> int:
        """Returns the most events that the lane's next batch may have."""
        assert self.batch_kind, "only a lane with batches has this limit"
        return self.overload.batch_size(self.batch_kind.events_max)

    def oldest(self) -> Ticket:
        return next(iter(self.waiting))

    def take(self) -> list[Ticket]:
        """Removes and returns the calls of the lane's next request."""
        first, _ = self.waiting.popitem(last=False)
        tickets = [first]
        if self.batch_kind is None:
            return tickets

        events_max = self.events_max()
        events_count = len(first.call.events)
        while self.waiting:
            events_count += len(self.oldest().call.events)
            if events_count > events_max:
                break
            ticket, _ = self.waiting.popitem(last=False)
            tickets.append(ticket)
        return tickets

    def shed(self, now: float) -> list[Ticket]:
        """Removes and returns the calls that have waited too long, if the lane is overloaded."""
        tickets = []
        while self.waiting:
            ticket = self.oldest()
            if not self.overload.sheds(now, ticket.started, ticket.timeout):
                break
            del self.waiting[ticket]
            tickets.append(ticket)
        return tickets

    def note_outcome(self, request: Request, outcome: object) -> None:
        """Counts the end of a request. A request that has run out of attempts or time has served no call."""
        if self.call_class is not CallClass.NEW_WRITES:
            return
        own_tickets = request.own_tickets()
        if not own_tickets:
            return
        is_served = request.status is not None and not isinstance(outcome, Overloaded)
        served_count = len(own_tickets) if is_served else 0
        self.overload.note_end(time.monotonic(), own_tickets[0].started, request.started, served_count)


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
