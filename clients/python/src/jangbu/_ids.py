"""Makes ids: time-ordered ones, and the ids of accounts from an application's own keys.

A time-ordered id has 48 bits of milliseconds and 80 random bits. Within a generator each is above the one before, even
if the clock jumps back.
"""

from __future__ import annotations

import hmac
import os
import threading
import time
import unicodedata
from typing import Callable

from ._codec import checked_int, checked_text
from ._errors import InvalidRequest

#: A shorter secret could be guessed from an id whose key is known.
_SECRET_BYTES_MIN = 16
_RANDOM_BITS = 80
_MILLISECONDS_MAX = (1 << 48) - 1


def _system_clock() -> int:
    return time.time_ns() // 1_000_000


class IdGenerator:
    """Generates unique ids for accounts and transfers. This class is thread-safe.

    `clock` returns milliseconds since 1970, and `randomness` returns the requested number of random bytes.
    """

    def __init__(self, clock: Callable[[], int] = _system_clock, randomness: Callable[[int], bytes] = os.urandom):
        self._clock = clock
        self._randomness = randomness
        self._last = 0
        #: Each process id has its own lock: after a fork, the parent's may be held by a thread that no longer exists.
        self._locks: dict[int, threading.Lock] = {}

    def next(self) -> int:
        """Returns the next id, which is greater than all earlier ids."""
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


def account_id(secret: bytes, ledger: int, key: str | bytes) -> int:
    """Derives an account id from an application key, such as `rider:1`. All client libraries derive the same id.

    The secret prevents other clients from predicting an id and claiming it first. It must contain at least 16 random
    bytes and must never change.

    A `str` key must be in Unicode form NFC, because another form of the same text would derive another id. A `bytes`
    key is used as it is.
    """
    if not isinstance(secret, bytes) or len(secret) < _SECRET_BYTES_MIN:
        raise InvalidRequest("secret", f"must be a bytes object of at least {_SECRET_BYTES_MIN} bytes")
    ledger_bytes = checked_int("ledger", ledger, 32).to_bytes(4, "big")
    message = b"jangbu account id v1\0" + ledger_bytes + _key_bytes(key)
    hashed = int.from_bytes(hmac.digest(secret, message, "sha256")[:16], "big")
    # With bit 127 set and bit 126 cleared, the id is neither 0, nor the maximum, nor reserved.
    return (hashed | (1 << 127)) & ~(1 << 126)


def _key_bytes(key: str | bytes) -> bytes:
    if isinstance(key, bytes):
        return key
    if not unicodedata.is_normalized("NFC", checked_text("key", key)):
        raise InvalidRequest(
            "key",
            'must be in Unicode form NFC: normalize a new key with unicodedata.normalize("NFC", key). '
            "To reach an account that was created with this key as it is, pass key.encode()",
        )
    return key.encode()
