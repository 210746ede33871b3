"""Detects a sustained overload of one lane of new writes, and says how the lane responds to it.

Time is divided into rounds. A round lasts at least `late_after`, and ends only with a request. The lane has fallen
behind in a round if all requests ended late, and clearly more calls have arrived than were served.

A long wait alone is not an overload:
* A failover is one round, however long it takes. Afterwards, more calls are served than arrive.
* A burst of calls soon stops arriving, however long it takes to serve them.
* Callers that wait for their results make only as many calls as are served.

All times are in seconds. The reasons for the rules are in docs/internals/decisions/0045-client-load-shedding.md.
"""

#: This time is more than a write takes across a continent.
LATE_AFTER_MIN = 0.5
#: This ratio leaves a margin, because calls are served in batches.
ARRIVALS_PER_SERVED_MAX = 1.1
#: Waiting calls end early only after this many rounds of falling behind.
ROUNDS_BEFORE_SHEDDING = 4
#: A small batch is a full batch halved this many times: 32 steps instead of 127.
HALVINGS_SMALL = 2
#: While even small batches take twice `late_after`, they are halved further, down to 8 steps.
HALVINGS_MAX = 4
#: A backlog is kept if it can be served within the time limit divided by this number.
BACKLOG_DIVISOR = 3
#: Under overload, a call may wait in its lane for its time limit divided by this number.
WAIT_DIVISOR = 10


class OverloadDetector:
    """The recent load of one lane. The dispatcher's lock guards it."""

    def __init__(self, attempt_timeout: float) -> None:
        #: The least length of a round, and the time after which a call is late and a request is slow.
        self.late_after = max(LATE_AFTER_MIN, attempt_timeout / 4)
        #: Whether even the last request that ended in time took more than a third of `late_after`.
        self._was_strained = False
        self.reset(0.0)

    def reset(self, now: float) -> None:
        #: In how many rounds in a row the lane has fallen behind.
        self._rounds_behind = 0
        #: How often the size of a full batch is halved.
        self._halvings = 0
        #: When a request last ended in time. The totals count the calls from then to the end of the last round.
        self._in_time_at = now
        self._arrived_total = 0
        self._served_total = 0
        self._start_round(now)

    def _start_round(self, now: float) -> None:
        self._started_at = now
        self._arrived_count = 0
        self._served_count = 0
        self._has_shed = False

    def note_arrival(self) -> None:
        self._arrived_count += 1

    def note_end(self, now: float, called_at: float, sent_at: float, served_count: int) -> None:
        """Records the end of a request that left its lane at `sent_at`. Its oldest call was made at `called_at`."""
        took = now - sent_at
        if now - called_at <= self.late_after:
            self._was_strained = took > self.late_after / 3
            self.reset(now)
            return
        self._served_count += served_count
        if now - self._started_at >= self.late_after:
            # Shedding goes on until the queue is short, or the backlog would outlast the overload.
            is_behind = self._has_shed or self._arrived_count > ARRIVALS_PER_SERVED_MAX * self._served_count
            self._rounds_behind = self._rounds_behind + 1 if is_behind else 0
            self._arrived_total += self._arrived_count
            self._served_total += self._served_count
            self._start_round(now)
        self._resize_batches(took)

    def _resize_batches(self, took: float) -> None:
        """Batches shrink long before calls end early, because the full batches of many clients would time out."""
        # A single round may be a failover, but only an overload slows requests down before they are late.
        is_overloaded = self._rounds_behind > 1 or (self._rounds_behind == 1 and self._was_strained)
        # If requests are fast, the limit is the distance or the client, and small batches would only lower the rate.
        is_slow = took > self.late_after
        if not is_overloaded or not is_slow:
            self._halvings = max(0, self._halvings - 1)
        elif self._halvings < HALVINGS_SMALL:
            self._halvings = HALVINGS_SMALL
        elif took > 2 * self.late_after:
            self._halvings = min(HALVINGS_MAX, self._halvings + 1)

    def has_shrunk(self) -> bool:
        """Returns whether batches are small now."""
        return self._halvings > 0

    def batch_size(self, size: int) -> int:
        """Returns the most events of the next batch, given the size of a full batch."""
        for _ in range(self._halvings):
            size = (size + 1) // 2
        return size

    def sheds(self, now: float, called_at: float, timeout: float) -> bool:
        """Returns whether a waiting call must end now."""
        if not self._is_sustained(timeout) or now - called_at <= timeout / WAIT_DIVISOR:
            return False
        self._has_shed = True
        return True

    def _is_sustained(self, timeout: float) -> bool:
        """Returns whether the overload is so long and so large that calls with this time limit must fail."""
        late_for = self._started_at - self._in_time_at
        # A busy client takes seconds to make a burst of calls, and serves few of them meanwhile.
        if self._rounds_behind < ROUNDS_BEFORE_SHEDDING or late_for < timeout / 2:
            return False
        # A large backlog would delay the recovery, because new calls wait behind it.
        backlog_count = self._arrived_total - self._served_total
        served_per_second = self._served_total / late_for
        return backlog_count > served_per_second * timeout / BACKLOG_DIVISOR
