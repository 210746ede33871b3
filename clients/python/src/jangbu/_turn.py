"""Collects the calls of one turn of an event loop, and submits them together in the next turn.

The response to a batch wakes all of its callers in the same turn. If each submitted its next call immediately, the
first calls would occupy the free slots with one call each. The calls of a turn also share one timer.
"""

from __future__ import annotations

import asyncio
import math
import time
from weakref import WeakValueDictionary

from ._dispatcher import Dispatcher
from ._request import Ticket

#: The turns that are still collecting calls. Only the thread of an event loop uses that loop's entries.
#: The references are weak, because a loop can be closed before it has submitted its last turn.
_collecting: WeakValueDictionary[tuple[Dispatcher, asyncio.AbstractEventLoop], Turn] = WeakValueDictionary()


def current_turn(dispatcher: Dispatcher, loop: asyncio.AbstractEventLoop) -> Turn:
    """Returns the turn that a new call joins."""
    turn = _collecting.get((dispatcher, loop))
    if turn is None:
        turn = Turn(dispatcher, loop)
        _collecting[dispatcher, loop] = turn
    return turn


class Turn:
    """The calls that one client has received in one turn of an event loop."""

    def __init__(self, dispatcher: Dispatcher, loop: asyncio.AbstractEventLoop):
        self._dispatcher = dispatcher
        self._loop = loop
        #: An ordered set of the calls whose callers are waiting.
        self._tickets: dict[Ticket, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        #: When the timer expires, by `time.monotonic`.
        self._timer_ends_at = math.inf
        loop.call_soon(self._submit)

    def add(self, ticket: Ticket) -> None:
        # The timer is set here, so that the call also ends if a signal handler raises an exception in `_submit`.
        if ticket.send_by < self._timer_ends_at:
            self._set_timer(ticket.send_by)
        self._tickets[ticket] = None

    def remove(self, ticket: Ticket) -> None:
        """Removes a call whose caller has stopped waiting. The last call cancels the timer."""
        del self._tickets[ticket]
        if not self._tickets:
            self._cancel_timer()

    def _submit(self) -> None:
        self._stop_collecting()
        # The task of a call that was cancelled or has timed out may not have run yet to remove it.
        waiting = [ticket for ticket in self._tickets if not ticket.has_ended and not ticket.waiter.cancelled()]
        self._dispatcher.submit_all(waiting)

    def _expire(self) -> None:
        """Fails the calls that are past one of their deadlines, and sets the timer for the next deadline."""
        self._stop_collecting()
        now = time.monotonic()
        deadlines = (deadline for ticket in self._tickets for deadline in (ticket.send_by, ticket.ends_at))
        later_deadlines = [deadline for deadline in deadlines if deadline > now]
        if later_deadlines:
            self._set_timer(min(later_deadlines))
        for ticket in self._tickets:
            if ticket.ends_at <= now:
                self._dispatcher.leave(ticket)
            elif ticket.send_by <= now:
                self._dispatcher.refuse_if_unsent(ticket)

    def _stop_collecting(self) -> None:
        if _collecting.get((self._dispatcher, self._loop)) is self:
            del _collecting[self._dispatcher, self._loop]

    def _set_timer(self, ends_at: float) -> None:
        self._cancel_timer()
        self._timer = self._loop.call_later(ends_at - time.monotonic(), self._expire)
        self._timer_ends_at = ends_at

    def _cancel_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer_ends_at = math.inf
