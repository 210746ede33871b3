"""The queue between calls and requests: bounds the requests in flight, batches waiting calls, and ends each call.

    call ─► submit ─► waits in its Lane ─► Request ─► Cluster.send ─► each call's outcome ─► its waiter

A ticket is a call in progress. A slot is the right to have a request in flight: there are `connections_max` slots, and
each lane may use only a certain number of them. A long poll needs no slot. The rule for a backlog is in
clients/README.md, under "Overload".

A mixed request has the waiting steps of several lanes, and uses a slot of the least urgent one. The lanes themselves
stay separate, so captures keep their own slots and are never shed.

A request blocks a thread: that of a blocking caller who found a free slot, or else a worker. There are about as many
workers as requests in flight, and an idle one ends. A request that pauses before a retry has no thread and no
connection's slot; one timer thread resumes them all.

Invariants
* A call ends once, under the lock. If it ends before its request is sealed, it is never sent.
* A write that may have been carried out never ends with an error that says that nothing was done (`_final_outcome`).
* Only a new write that was never sent ends early, after half of its timeout (`refuse_if_unsent`).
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
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Any

from ._calls import SEND_ALONE, BatchKind, CallClass
from ._cluster import Absent, Cluster
from ._errors import Error, NotAllowed, OutcomeUnknown, Overloaded, Unavailable
from ._refused import AlreadyBooked, Refused
from ._request import Lane, Request, Ticket, take_all
from ._schema import AT_LIMIT, Reason

#: The `retry_after` of the client's own `Overloaded`, in seconds: the time of several requests.
_RETRY_AFTER = 0.1
#: How long an idle worker stays, in seconds, so that a client that is never closed leaves no threads.
_WORKER_IDLE_MAX = 2.0
#: How long `close` waits for the lock, in seconds.
_CLOSE_DELAY = 0.1
#: How often the timer looks for pauses that have ended, in seconds: half of the shortest bound of a random pause.
_TICK = 0.01


class Dispatcher:
    """The calls of one client in one process. Thread-safe."""

    def __init__(
        self, cluster: Cluster, read: str, batching: bool, batches_max: int, connections_max: int, queue_max: int
    ):
        self.read = read
        self.lock = threading.Lock()
        self.is_closed = False
        self._cluster = cluster
        self._batching = batching
        self._batches_max = batches_max
        self._connections_max = connections_max
        self._queue_max = queue_max
        #: This lane has the calls that are sent again singly after a batch, except urgent writes. They may be
        #: thousands, and older than all others, so they would take all slots.
        self._resent = Lane(CallClass.OTHER_CALLS, None, max(1, connections_max // 2))
        self._lanes = [self._resent]
        #: The requests that hold a slot, and the running long polls.
        self._requests: set[Request] = set()
        #: The paused requests, sorted by `resumes_at`. Only the batches among them are also in `_requests`.
        self._paused: list[Request] = []
        self._has_timer = False
        #: Until this time the client is under pressure, and starts no mixed request.
        self._pressure_ends_at = 0.0
        self._for_workers: queue.SimpleQueue[Request] = queue.SimpleQueue()
        self._idle_workers = 0

    def submit(self, ticket: Ticket) -> Request | None:
        """Queues a call. If it needn't wait, returns its request, which the caller must `run` or `start`."""
        self._reclaim_slots()
        with self.lock:
            return self._admit(ticket)

    def submit_all(self, tickets: Sequence[Ticket]) -> None:
        """Queues calls, and only then starts requests, so that the calls share them. A refused call ends."""
        self._reclaim_slots()
        refused = []
        with self.lock:
            remaining = self._queue_while_room(tickets)
            requests = self._fill_slots()
            for ticket in remaining:
                try:
                    if request := self._admit(ticket):
                        requests.append(request)
                except (Overloaded, Unavailable) as error:
                    refused.append((ticket, error.with_traceback(None)))
            ended = _end(refused)
        _wake(ended)
        self.start(*requests)

    def _reclaim_slots(self) -> None:
        """Frees the slots of requests that an exception from a signal handler has orphaned."""
        now = time.monotonic()
        with self.lock:
            expired = [request for request in self._requests if request.expires_at < now]
        if expired:
            self.start(*self._release(*expired))

    def _queue_while_room(self, tickets: Sequence[Ticket]) -> list[Ticket]:
        """Queues calls up to `queue_max`, and returns the other calls and the long polls. Needs the lock."""
        room_count = 0 if self.is_closed else self._queue_max - self._queued_count()
        remaining = []
        for ticket in tickets:
            if room_count <= 0 or ticket.call.is_long_poll:
                remaining.append(ticket)
                continue
            lane = self._assign_lane(ticket)
            lane.push(ticket)
            room_count -= 1
        return remaining

    def _admit(self, ticket: Ticket) -> Request | None:
        """Returns a request for a new call, or queues the call, or raises its refusal. Needs the lock."""
        if self.is_closed:
            raise Unavailable("the client is closed")
        lane = self._assign_lane(ticket)

        # Urgent writes have as much room again, so that a queue full of new holds keeps no capture out.
        queue_max = 2 * self._queue_max if lane.is_urgent else self._queue_max
        # Free slots alone would let the paused requests grow without a bound.
        has_room = len(self._paused) < queue_max + self._connections_max
        if ticket.call.is_long_poll or (has_room and self._has_slot(lane)):
            return self._new_request(lane, [ticket])
        if self._queued_count() >= queue_max:
            raise _queue_overloaded(f"the client's queue is full (queue_max is {self._queue_max})")
        lane.push(ticket)
        return None

    def start(self, *requests: Request) -> None:
        """Hands each request to an idle or a new worker. If no thread can be started, ends the request's calls."""
        unstarted = list(requests)
        while unstarted:
            request = unstarted.pop(0)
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
                unstarted += self._release(request)

    def run(self, request: Request) -> None:
        """Sends the request, and ends its calls or pauses it. Blocks until then."""
        successors = self._run(request)
        self.start(*successors)

    def leave(self, ticket: Ticket, why: str = "timed out") -> None:
        """Ends a call at its deadline or its cancellation, unless it has ended."""
        with self.lock:
            ended = _end([(ticket, self._interrupted(ticket, why))])
            dropped = self._drop_paused(ticket.paused_in)
        _wake(ended)
        if dropped:
            self.start(*self._release(dropped))

    def refuse_if_unsent(self, ticket: Ticket) -> None:
        """Ends a new write that is still waiting for its first request. Call this at the ticket's `send_by`."""
        with self.lock:
            lane = ticket.lane
            if not lane or lane.call_class is not CallClass.NEW_WRITES or ticket not in lane.waiting:
                return
            ended = _end([(ticket, self._interrupted(ticket, "the call spent half of its timeout"))])
        _wake(ended)

    def close(self) -> None:
        """Ends all calls, and closes the connections.

        A signal handler may call this while its own thread holds the lock, and would wait for the lock for ever. So if
        the lock isn't free soon, another thread does the work.
        """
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
            tickets = [ticket for lane in self._lanes for ticket in lane.waiting]
            for lane in self._lanes:
                lane.waiting.clear()
            tickets += [ticket for request in (*self._requests, *self._paused) for ticket in request.tickets]
            self._paused.clear()
            ended = _end((ticket, self._interrupted(ticket, "the client is closed")) for ticket in tickets)
        _wake(ended)
        self._cluster.close()

    def _interrupted(self, ticket: Ticket, why: str) -> Error:
        """Returns the error of a call that ends before its response, and takes it out of its queue. Needs the lock."""
        if ticket.lane and ticket in ticket.lane.waiting:
            del ticket.lane.waiting[ticket]
            return _queue_overloaded(f"{why} in the client's queue")
        if ticket.is_sent:
            ticket.doubt = Unavailable(why)
        if ticket.error and not self.is_closed:
            return ticket.error
        return Unavailable(why)

    def _drop_paused(self, request: Request | None) -> Request | None:
        """Removes and returns the request if it is paused and all of its calls have ended. Needs the lock."""
        if request is None or not request.is_paused or request.has_open_calls():
            return None
        search_from = bisect.bisect_left(self._paused, request)
        try:
            index = self._paused.index(request, search_from)
        except ValueError:  # the request is about to pause, or the client is closed
            return None
        return self._paused.pop(index)

    def _lane(self, call_class: CallClass, batch_kind: BatchKind | None) -> Lane:
        """Returns the lane for the calls of this class and kind, and adds the lane if it is new. Needs the lock."""
        if not self._batching:
            batch_kind = None
        for lane in self._lanes:
            if lane.call_class is call_class and lane.batch_kind is batch_kind and lane is not self._resent:
                return lane
        requests_max = self._batches_max if batch_kind else self._connections_max
        lane = Lane(call_class, batch_kind, requests_max)
        self._lanes.append(lane)
        return lane

    def _assign_lane(self, ticket: Ticket) -> Lane:
        """Sets and returns a new call's lane. Needs the lock."""
        ticket.lane = self._lane(ticket.call.call_class, ticket.call.batch_kind)
        return ticket.lane

    def _queued_count(self) -> int:
        """Returns the number of waiting calls and paused requests, which `queue_max` limits. Needs the lock."""
        count = len(self._paused)
        for lane in self._lanes:
            count += len(lane.waiting)
        return count

    def _requests_count(self, lane: Lane) -> int:
        """Returns how many requests count towards the lane's limit. Needs the lock."""
        count = 0
        for request in self._requests:
            if request.lane is lane and request.counts_in_lane:
                count += 1
        return count

    def _slot_holders(self) -> list[Request]:
        """Returns the requests that count towards `connections_max`. Needs the lock."""
        return [request for request in self._requests if not request.is_long_poll and not request.is_paused]

    def _has_free_slot(self) -> bool:
        return len(self._slot_holders()) < self._connections_max

    def _has_slot(self, lane: Lane) -> bool:
        """Returns whether another request of the lane may start. Needs the lock."""
        return self._requests_count(lane) < lane.requests_max and self._has_free_slot()

    def _new_request(self, lane: Lane, tickets: list[Ticket]) -> Request:
        request = Request(self, lane, tickets)
        self._requests.add(request)
        return request

    def _release(self, *requests: Request) -> list[Request]:
        """Frees the slots of requests, and returns the requests that start in their place."""
        with self.lock:
            self._requests.difference_update(requests)
            return self._fill_slots()

    def _fill_slots(self) -> list[Request]:
        """Gives out the free slots, first to urgent writes. The caller must start the requests. Needs the lock."""
        requests: list[Request] = []
        while self._has_free_slot():
            request = self._take_urgent() or self._take_among(self._lanes)
            if request is None:
                break
            requests.append(request)
        return requests

    def _take_urgent(self) -> Request | None:
        """Gives a free slot to urgent writes, if they have priority. Needs the lock.

        They have priority until they hold three quarters of the slots, so that a job with many posts can't keep all
        other calls out.
        """
        urgent_lanes = {lane for lane in self._lanes if lane.is_urgent}
        urgent_count = sum(request.lane.is_urgent for request in self._slot_holders())
        if not urgent_lanes or urgent_count >= max(1, self._connections_max * 3 // 4):
            return None
        return self._take_among(urgent_lanes)

    def _take_among(self, lanes: Collection[Lane]) -> Request | None:
        """Gives a free slot to one of these lanes, retries first. Needs the lock."""
        return self._take_due_retry(lanes) or self._take_waiting_calls(lanes)

    def _take_due_retry(self, lanes: Collection[Lane]) -> Request | None:
        """Gives a free slot to the first request whose pause has ended, and returns that request. Needs the lock."""
        if not self._paused:
            return None
        now = time.monotonic()
        may_resend = self._has_slot(self._resent)
        for request in self._paused:
            if request.resumes_at > now:
                break
            if request.lane in lanes and (may_resend or request.lane is not self._resent):
                self._paused.remove(request)
                request.is_paused = False
                self._requests.add(request)
                return request
        return None

    def _take_waiting_calls(self, lanes: Collection[Lane]) -> Request | None:
        """Returns a request for the calls of a lane that has a slot, as a batch if possible. Needs the lock.

        The lane with the fewest requests in flight goes first, so that the backlog of one lane can't keep another
        lane's calls waiting until they are refused.
        """
        ready = [lane for lane in lanes if lane.waiting and self._has_slot(lane)]
        if not ready:
            return None
        lane = min(ready, key=lambda lane: (self._requests_count(lane), lane.oldest().started))
        if lane.rank and (request := self._take_mixed()):
            return request
        return self._new_request(lane, lane.take())

    def _take_mixed(self) -> Request | None:
        """Returns one request for the waiting calls of all ranked lanes, if they may share it. Needs the lock."""
        by_rank = {lane.rank: lane for lane in self._lanes if lane.rank and lane.waiting}
        if len(by_rank) < 2 or time.monotonic() < self._pressure_ends_at:
            return None
        lanes = [by_rank[rank] for rank in sorted(by_rank)]
        least_urgent = lanes[-1]
        if not self._has_slot(least_urgent) or self._would_overtake(least_urgent):
            return None
        tickets = take_all(lanes, least_urgent.events_max())
        return self._new_request(least_urgent, tickets) if tickets else None

    def _would_overtake(self, lane: Lane) -> bool:
        """Returns whether a lane would take the last slot from an older call that can't be mixed. Needs the lock."""
        if len(self._slot_holders()) + 1 < self._connections_max:
            return False
        ready = [other for other in self._lanes if not other.rank and other.waiting and self._has_slot(other)]
        return any(other.oldest().started < lane.oldest().started for other in ready)

    def _note_pressure(self, request: Request) -> None:
        """Suspends mixed requests, because this request was refused or late. Needs the lock."""
        if request.lane.rank:
            self._pressure_ends_at = time.monotonic() + self._cluster.attempt_timeout

    def _work(self, requests: list[Request]) -> None:
        """Runs a worker thread, until it has been idle for `_WORKER_IDLE_MAX`.

        The first request comes in a list that is emptied, so that the thread's arguments don't keep it in memory.
        """
        while requests:
            requests.extend(self._run(requests.pop()))
            # This worker runs one of the successors, and other workers run the rest.
            while len(requests) > 1:
                self.start(requests.pop())
            if not requests:
                requests = self._wait_for_work()

    def _wait_for_work(self) -> list[Request]:
        """Blocks as an idle worker. Returns a list with the next request, or an empty list if the worker should end."""
        with self.lock:
            self._idle_workers += 1
        while True:
            try:
                return [self._for_workers.get(timeout=_WORKER_IDLE_MAX)]
            except queue.Empty:
                with self.lock:
                    # If no worker counts as idle, `start` has just queued a request for this one.
                    if self._idle_workers > 0:
                        self._idle_workers -= 1
                        return []

    def _run(self, request: Request) -> list[Request]:
        """Sends a request, and blocks until it ends or pauses. Returns the requests that start in its place."""
        try:
            outcome = request.context().run(self._cluster.send, request)
        except BaseException as error:  # noqa: BLE001 (a lone caller must get even a KeyboardInterrupt as it is)
            failure = Unavailable(f"the client failed: {error!r}")
            request.note_doubt(failure)
            request.is_paused = False
            if len(request.tickets) == 1:
                outcome = error
                # The caller gets the exception even if the signal handler that raised it has closed the client.
                request.tickets[0].outcome = error
            else:
                outcome = failure

        with self.lock:
            is_late = request.is_late(self._cluster.attempt_timeout)
            is_overloaded = isinstance(outcome, Overloaded)
            if is_late or is_overloaded:
                self._note_pressure(request)
            # With a final status, `_settle` resends every call alone.
            has_failed_late = is_late and isinstance(outcome, Unavailable)
            if (is_overloaded or has_failed_late) and request.status is None:
                request.unmix(outcome)

            if request.is_paused and request.has_open_calls():
                ended = []
                self._pause(request)
            else:
                ended = self._settle(request, outcome)
                self._requests.discard(request)
            successors = self._fill_slots()
        _wake(ended)
        if self.is_closed:
            self._close()  # closes the connection that the request has just returned to its pool
        return successors

    def _pause(self, request: Request) -> None:
        """Sets a request aside until its retry is due, and starts the timer thread unless it runs. Needs the lock.

        A single call gives up its slot. A batch gives up its connection, but still counts towards its lane's limit,
        because the next batch would meet the same overload.
        """
        if len(request.tickets) == 1:
            ticket = request.tickets[0]
            ticket.is_sent = False
            ticket.error = request.error
            if request.lane is not self._resent:
                request.counts_in_lane = False
            self._requests.discard(request)
        for ticket in request.tickets:
            ticket.paused_in = request
        bisect.insort(self._paused, request)
        if not self._has_timer:
            # Without a timer, the request resumes when another request ends, or else its calls time out.
            with suppress(RuntimeError, MemoryError):
                threading.Thread(target=self._run_timer, name="jangbu", daemon=True).start()
                self._has_timer = True

    def _run_timer(self) -> None:
        """Starts the retries that are due, until no request is paused.

        The timer polls, because `close` in a signal handler would deadlock on the lock of an `Event`.
        """
        while True:
            time.sleep(_TICK)
            with self.lock:
                requests = self._fill_slots()
            self.start(*requests)
            with self.lock:
                if not self._paused:
                    self._has_timer = False
                    return

    def _settle(self, request: Request, outcome: Any) -> list[Ticket]:
        """Ends the calls of a request, or queues them to be sent singly. Returns the ended calls. Needs the lock.

        The `outcome` of a batch is one error for the whole request, or a list with each call's outcome.
        """
        tickets = request.tickets
        if len(tickets) == 1:
            return _end([(tickets[0], outcome)])
        if isinstance(outcome, Error):
            # Without a final response, or with invalid credentials, no call would fare better alone.
            if request.status in (None, 401):
                return _end((ticket, _copy(outcome)) for ticket in tickets)
            outcome = [SEND_ALONE] * len(tickets)  # refused as a whole, perhaps for the fault of one call
        ended = _end((ticket, own) for ticket, own in zip(tickets, outcome) if own is not SEND_ALONE)
        for ticket in tickets:
            if not ticket.has_ended:
                self._note_pressure(request)
                self._resend(ticket)
        return ended

    def _resend(self, ticket: Ticket) -> None:
        """Queues a call of a batch again, to be sent singly. Needs the lock."""
        ticket.is_sent = False
        if ticket.call.is_urgent:
            self._lane(CallClass.URGENT_WRITES, None).push(ticket)
        else:
            self._resent.push(ticket)


def _queue_overloaded(message: str) -> Overloaded:
    return Overloaded(_RETRY_AFTER, message, is_local=True)


def _end(outcomes: Iterable[tuple[Ticket, Any]]) -> list[Ticket]:
    """Ends the calls that haven't ended, and returns them: their waiters are to be woken."""
    ended = []
    for ticket, outcome in outcomes:
        if not ticket.has_ended:
            ticket.outcome = _final_outcome(ticket, outcome)
            ticket.has_ended = True
            ended.append(ticket)
    return ended


def _final_outcome(ticket: Ticket, outcome: Any) -> Any:
    """Returns what the caller gets, given the last attempt's outcome and what earlier attempts may have done."""
    if isinstance(outcome, Absent) and ticket.call.is_optional:
        return outcome.refusal if ticket.call.reads_refusal else None
    if not isinstance(outcome, Error) or isinstance(outcome, AlreadyBooked):
        return outcome

    if ticket.doubt is None or not ticket.call.is_write:
        if ticket.wrong_cluster and isinstance(outcome, (Unavailable, Overloaded)):
            return NotAllowed(Reason.WRONG_CLUSTER, ticket.wrong_cluster)
        return outcome
    if isinstance(outcome, Refused):
        # A limit burns no id, so an earlier attempt may still create what this one wasn't admitted for.
        is_at_limit = any(result.status in AT_LIMIT for result in outcome.results)
        return OutcomeUnknown(ticket.call.ids, "the cluster has reached a limit") if is_at_limit else outcome

    # A later attempt's error may say that nothing was done, which is true only of that attempt.
    unknown = OutcomeUnknown(ticket.call.ids, ticket.doubt.detail, ticket.call.transaction_id)
    unknown.__cause__ = ticket.doubt.__cause__
    return unknown


def _copy(error: Error) -> Error:
    """Returns a copy of an error. Raising an error changes its traceback, so callers can't share one."""
    own = copy.copy(error)
    own.__cause__ = error.__cause__
    return own


def _wake(tickets: Iterable[Ticket]) -> None:
    """Wakes the callers of ended calls. Each event loop is woken only once, because that costs a system call."""
    futures: dict[Any, list[Any]] = {}
    for ticket in tickets:
        if hasattr(ticket.waiter, "release"):
            ticket.waiter.release()
        else:
            futures.setdefault(ticket.waiter.get_loop(), []).append(ticket.waiter)
    for loop, loop_futures in futures.items():
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_resolve, loop_futures)


def _resolve(futures: Iterable[Any]) -> None:
    for future in futures:
        if not future.done():
            future.set_result(None)
