"""A lane: the queue of the calls that have the same class and the same kind of batch.

Not here: which lane gets a free slot (`_dispatcher.py`).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._calls import BatchKind, CallClass

if TYPE_CHECKING:
    from ._request import Ticket

#: The number of batches of a backlog, of which the last takes the oldest calls. Otherwise, workers that call again
#: after each result would overtake the other workers indefinitely.
_OLDEST_FIRST_INTERVAL = 8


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
