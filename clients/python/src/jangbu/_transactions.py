"""The transactions of one ledger, for the blocking client and for asyncio. Not here: the requests (`_steps.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol, TypeVar

from . import _steps
from ._calls import Body, Call
from ._codec import checked_int
from ._errors import InvalidRequest
from ._items import Item
from ._records import StepResult, Transaction
from ._steps import Step

T = TypeVar("T")


class _Submit(Protocol):
    def __call__(self, call: Call[T]) -> T: ...


class _AsyncSubmit(Protocol):
    async def __call__(self, call: Call[T]) -> T: ...


class Transactions:
    """The transactions of one ledger, which `Client.transactions` returns.

    Each step is booked whole or not at all, and is safe to repeat. A step raises `StepRefused` if the ledger refuses
    it, and `AlreadyBooked` if an earlier call has booked it with other arguments. Its `details` are these keywords:

    attempt: the `next_attempt` of a refusal, to have a refused step decided again. The default is 1.
    include_legs: whether the result has its `legs`. By default they are empty, which is faster.
    conditions: a list of up to eight `Condition`s that must hold, on any step but a void. A repeated step gets its
        stored result, whatever its conditions are.
    reference, memo: the texts that each leg gets.
    effective_at: the past time at which a payment, a capture or a refund counts in reports, as a `datetime` with a
        time zone, or as nanoseconds since 1970.
    """

    def __init__(self, ledger: int, read: str, submit: _Submit):
        self.ledger = checked_int("ledger", ledger, 32)
        self._read = read
        self._submit = submit

    def pay(self, transaction_id: str, items: Sequence[Item], **details: Any) -> StepResult:
        """Moves the items' money at once. The id is the application's own, and is unique within the ledger."""
        return self._submit(_steps.alone(_steps.pay(self.ledger, transaction_id, items, details)))

    def hold(self, transaction_id: str, items: Sequence[Item], timeout: int = 0, **details: Any) -> StepResult:
        """Reserves the items' money until it is captured or voided, or for `timeout` seconds unless that is 0.

        Raises `HoldEnded` if the transaction is voided or has expired.
        """
        return self._submit(_steps.alone(_steps.hold(self.ledger, transaction_id, items, timeout, details)))

    def capture(self, transaction_id: str, items: Sequence[Item] | int, **details: Any) -> StepResult:
        """Posts a hold. `items` is `ALL`, or names every held item with its final amount, and may add new items."""
        return self._submit(_steps.alone(_steps.capture(self.ledger, transaction_id, items, details)))

    def void(self, transaction_id: str, **details: Any) -> StepResult:
        """Releases a hold. If no payment or hold is booked yet, makes sure that none ever will be."""
        return self._submit(_steps.alone(_steps.void(self.ledger, transaction_id, details)))

    def refund(self, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, **details: Any) -> StepResult:
        """Returns money of a payment or a capture. The refund's id is unique within the transaction.

        items: the amount for each item's name. `ALL`, for one amount or for all items, means all that is left.
            An item with the amount 0 is skipped, but a refund that would move nothing is refused.
        """
        return self._submit(_steps.alone(_steps.refund(self.ledger, transaction_id, refund_id, items, details)))

    def get(self, transaction_id: str) -> Transaction | None:
        """Returns the transaction with all its steps, or `None` if it was never paid, held or voided.

        `None` isn't final while a step may be in progress: only that step or a void resolves an unknown outcome.
        """
        found: Call[Any] | Transaction | None = _steps.get(self.ledger, transaction_id, self._read)
        while isinstance(found, Call):
            found = self._submit(found)
        return found


class AsyncTransactions:
    """`Transactions` for asyncio, with the same calls, which are documented there."""

    def __init__(self, ledger: int, read: str, submit: _AsyncSubmit):
        self.ledger = checked_int("ledger", ledger, 32)
        self._read = read
        self._submit = submit

    async def pay(self, transaction_id: str, items: Sequence[Item], **details: Any) -> StepResult:
        return await self._submit(_steps.alone(_steps.pay(self.ledger, transaction_id, items, details)))

    async def hold(self, transaction_id: str, items: Sequence[Item], timeout: int = 0, **details: Any) -> StepResult:
        return await self._submit(_steps.alone(_steps.hold(self.ledger, transaction_id, items, timeout, details)))

    async def capture(self, transaction_id: str, items: Sequence[Item] | int, **details: Any) -> StepResult:
        return await self._submit(_steps.alone(_steps.capture(self.ledger, transaction_id, items, details)))

    async def void(self, transaction_id: str, **details: Any) -> StepResult:
        return await self._submit(_steps.alone(_steps.void(self.ledger, transaction_id, details)))

    async def refund(
        self, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, **details: Any
    ) -> StepResult:
        return await self._submit(_steps.alone(_steps.refund(self.ledger, transaction_id, refund_id, items, details)))

    async def get(self, transaction_id: str) -> Transaction | None:
        found: Call[Any] | Transaction | None = _steps.get(self.ledger, transaction_id, self._read)
        while isinstance(found, Call):
            found = await self._submit(found)
        return found


class Steps:
    """Builds the steps of one ledger for `Client.together`, and sends nothing.

    The arguments are those of `Transactions`, except `attempt` and `include_legs`, which belong to the whole group.
    """

    def __init__(self, ledger: int):
        self.ledger = checked_int("ledger", ledger, 32)

    def pay(self, transaction_id: str, items: Sequence[Item], **details: Any) -> Step:
        return _steps.pay(self.ledger, transaction_id, items, _member_details(details))

    def hold(self, transaction_id: str, items: Sequence[Item], timeout: int = 0, **details: Any) -> Step:
        return _steps.hold(self.ledger, transaction_id, items, timeout, _member_details(details))

    def capture(self, transaction_id: str, items: Sequence[Item] | int, **details: Any) -> Step:
        return _steps.capture(self.ledger, transaction_id, items, _member_details(details))

    def void(self, transaction_id: str, **details: Any) -> Step:
        """Builds a void. Unlike a lone void, a linked void is refused unless the hold is open."""
        return _steps.void(self.ledger, transaction_id, _member_details(details))

    def refund(self, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, **details: Any) -> Step:
        return _steps.refund(self.ledger, transaction_id, refund_id, items, _member_details(details))


def _member_details(details: Body) -> Body:
    for name in ("attempt", "include_legs"):
        if name in details:
            raise InvalidRequest(name, "belongs to the whole group: pass it to `together`")
    return details
