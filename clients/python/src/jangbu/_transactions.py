"""The transactions of one ledger, for the blocking client and for asyncio. Not here: the requests (`_steps.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol, TypeVar

from . import _steps
from ._calls import Body, Call
from ._errors import InvalidRequest
from ._items import Item
from ._names import checked_ledger
from ._records import StepRefusal, StepResult, Transaction
from ._steps import Step

T = TypeVar("T")


class _Submit(Protocol):
    def __call__(self, call: Call[T]) -> T: ...


class _AsyncSubmit(Protocol):
    async def __call__(self, call: Call[T]) -> T: ...


class Transactions:
    """A handle for the transactions in one ledger, returned by `Client.transactions`.

    Each step is booked atomically and is safe to retry. A step raises `StepRefused` if the ledger refuses it, and
    `AlreadyBooked` if an earlier call booked it with different arguments. The following keyword arguments are accepted
    as `details`:

    attempt: the `next_attempt` from a refusal, to have the refused step re-evaluated. The default is 1.
    include_legs: whether the result includes its `legs`. By default, `legs` is empty, which is faster.
    conditions: a list of up to eight `Condition`s that must be met. Not allowed on a void. A retried step returns its
        stored result, regardless of its conditions.
    reference, memo: text that is set on every leg.
    effective_at: the past time at which a payment, a capture or a refund is effective for reporting, as a `datetime`
        with a time zone, or as nanoseconds since 1970.
    """

    def __init__(self, ledger: int | str, read: str, submit: _Submit):
        self.ledger = checked_ledger(ledger)
        self._read = read
        self._submit = submit

    def pay(self, transaction_id: str, items: Sequence[Item], **details: Any) -> StepResult:
        """Moves the funds for all items immediately. Choose an id that is unique within the ledger."""
        return self._submit(_steps.alone(_steps.pay(self.ledger, transaction_id, items, details)))

    def hold(self, transaction_id: str, items: Sequence[Item], timeout: int = 0, **details: Any) -> StepResult:
        """Reserves the funds for the items until the hold is captured or voided, or for `timeout` seconds. With a
        timeout of 0, the hold never expires.

        Raises `HoldEnded` if the transaction has been voided or has expired.
        """
        return self._submit(_steps.alone(_steps.hold(self.ledger, transaction_id, items, timeout, details)))

    def capture(self, transaction_id: str, items: Sequence[Item] | int, **details: Any) -> StepResult:
        """Posts a hold. `items` is `ALL`, or lists every held item with its final amount, plus any new items."""
        return self._submit(_steps.alone(_steps.capture(self.ledger, transaction_id, items, details)))

    def void(self, transaction_id: str, **details: Any) -> StepResult:
        """Releases a hold. If no payment or hold has been booked yet, prevents one from being booked under this id."""
        return self._submit(_steps.alone(_steps.void(self.ledger, transaction_id, details)))

    def refund(self, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, **details: Any) -> StepResult:
        """Refunds a payment or capture, in full or in part. The refund id must be unique within the transaction.

        items: the amount for each item, keyed by name. Pass `ALL`, for one amount or for all items, to refund the
            remaining amount. Items with an amount of 0 are skipped, but a refund that wouldn't move any money is
            refused.
        """
        return self._submit(_steps.alone(_steps.refund(self.ledger, transaction_id, refund_id, items, details)))

    def get(self, transaction_id: str) -> Transaction | None:
        """Returns the transaction with all its steps, or `None` if it hasn't been paid, held or voided.

        `None` isn't final while a step may still be in progress: to resolve an unknown outcome, retry that step or void
        the transaction.
        """
        found: Call[Any] | Transaction | None = _steps.get(self.ledger, transaction_id, self._read)
        while isinstance(found, Call):
            found = self._submit(found)
        return found

    def get_refusal(self, transaction_id: str) -> StepRefusal | None:
        """Returns the latest stored refusal of a transaction's payment or hold. Returns `None` if there is none, or if
        the transaction has since been paid, held or voided. The refusal of a group can't be read this way.
        """
        return self._submit(_steps.get_refusal(self.ledger, transaction_id, self._read))


class AsyncTransactions:
    """The asyncio version of `Transactions`, with the same methods. See `Transactions` for their documentation."""

    def __init__(self, ledger: int | str, read: str, submit: _AsyncSubmit):
        self.ledger = checked_ledger(ledger)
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

    async def get_refusal(self, transaction_id: str) -> StepRefusal | None:
        return await self._submit(_steps.get_refusal(self.ledger, transaction_id, self._read))


class Steps:
    """Builds steps in one ledger, given by its name or number, for `Client.together`. It doesn't send them.

    The arguments are the same as for `Transactions`, except `attempt` and `include_legs`, which apply to the whole
    group.
    """

    def __init__(self, ledger: int | str):
        self.ledger = checked_ledger(ledger)

    def pay(self, transaction_id: str, items: Sequence[Item], **details: Any) -> Step:
        return _steps.pay(self.ledger, transaction_id, items, _member_details(details))

    def hold(self, transaction_id: str, items: Sequence[Item], timeout: int = 0, **details: Any) -> Step:
        return _steps.hold(self.ledger, transaction_id, items, timeout, _member_details(details))

    def capture(self, transaction_id: str, items: Sequence[Item] | int, **details: Any) -> Step:
        return _steps.capture(self.ledger, transaction_id, items, _member_details(details))

    def void(self, transaction_id: str, **details: Any) -> Step:
        """Builds a void. Unlike a standalone void, a linked void is refused unless the hold is open."""
        return _steps.void(self.ledger, transaction_id, _member_details(details))

    def refund(self, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, **details: Any) -> Step:
        return _steps.refund(self.ledger, transaction_id, refund_id, items, _member_details(details))


def _member_details(details: Body) -> Body:
    for name in ("attempt", "include_legs"):
        if name in details:
            raise InvalidRequest(name, "applies to the whole group: pass it to `together`")
    return details
