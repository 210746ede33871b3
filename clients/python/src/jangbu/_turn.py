"""Collects the calls of one turn of an event loop, and submits them together in the next turn.

The response to a batch wakes all of its callers in the same turn. If each submitted its next call immediately, the
first calls would occupy the free slots with one call each. The calls of a turn also share one timer.
"""

from __future__ import annotations

import asyncio
import time

from ._dispatcher import Dispatcher
from ._request import Ticket

#: The turns that are still collecting calls. Only the thread of an event loop uses that loop's entries.
_collecting: dict[tuple[Dispatcher, asyncio.AbstractEventLoop], Turn] = {}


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
        #: An ordered set of the calls whose callers are waiting. After submission, it is sorted by deadline.
        self._tickets: dict[Ticket, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        loop.call_soon(self._submit)

    def add(self, ticket: Ticket) -> None:
        self._tickets[ticket] = None

    def remove(self, ticket: Ticket) -> None:
        """Removes a call whose caller has stopped waiting. The last call cancels the timer."""
        del self._tickets[ticket]
        if self._timer and not self._tickets:
            self._timer.cancel()

    def _submit(self) -> None:
        del _collecting[self._dispatcher, self._loop]
        # A cancelled task may not have run yet to remove its call.
        tickets = [ticket for ticket in self._tickets if not ticket.waiter.cancelled()]
        try:
            self._dispatcher.submit_all(tickets)
        finally:
            by_deadline = sorted(self._tickets, key=lambda ticket: ticket.ends_at)
            self._tickets = dict.fromkeys(by_deadline)
            self._expire()

    def _expire(self) -> None:
        """Fails the calls that are past their deadline, and sets the timer for the next deadline."""
        for ticket in self._tickets:
            seconds_left = ticket.ends_at - time.monotonic()
            if seconds_left > 0:
                self._timer = self._loop.call_later(seconds_left, self._expire)
                return
            self._dispatcher.leave(ticket)
