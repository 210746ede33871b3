"""Time-ordered ids: 48 bits of milliseconds, 80 random bits.

They sort by the time they were made. Within a generator each is above the one before, even if the clock jumps back.
"""

import os
import threading
import time
from typing import Callable

_RANDOM_BITS = 80
_MILLISECONDS_MAX = (1 << 48) - 1


def _system_clock() -> int:
    return time.time_ns() // 1_000_000


class IdGenerator:
    """Generates unique ids for accounts and transfers. Safe to share between threads.

    `clock` returns milliseconds since 1970, `randomness` as many random bytes as it is asked for.
    """

    def __init__(self, clock: Callable[[], int] = _system_clock, randomness: Callable[[int], bytes] = os.urandom):
        self._clock = clock
        self._randomness = randomness
        self._last = 0
        #: Each process id has its own lock: after a fork, the parent's may be held by a thread that no longer exists.
        self._locks: dict[int, threading.Lock] = {}

    def next(self) -> int:
        """Returns the next id, which is above all earlier ones."""
        with self._locks.setdefault(os.getpid(), threading.Lock()):
            milliseconds = min(self._clock(), _MILLISECONDS_MAX)
            if milliseconds > self._last >> _RANDOM_BITS:
                # The top bit stays 0, so that the steps within one millisecond don't overflow into the next.
                random = int.from_bytes(self._randomness(10), "big") & ((1 << (_RANDOM_BITS - 1)) - 1)
                self._last = milliseconds << _RANDOM_BITS | random
            else:
                # A random step, so that the next id can't be guessed, and two generators with equal ids diverge.
                self._last += 1 + int.from_bytes(self._randomness(4), "big")
            return self._last
