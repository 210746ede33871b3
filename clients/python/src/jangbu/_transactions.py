"""The transactions of one ledger, for the blocking client. Not here: the requests (`_steps.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from . import _steps
from ._calls import Call
from ._conditions import Condition
from ._items import Item
from ._records import StepRefusal, StepResult, Transaction
from ._step_builder import Steps
from ._submit import Submit


class Transactions:
    """A handle for the transactions in one ledger, returned by `Client.transactions`.

    Each step is booked atomically and is safe to retry. A step raises `StepRefused` if the ledger refuses it, and
    `AlreadyBooked` if an earlier call booked it with different arguments. The steps share these options:

    attempt: the `next_attempt` from a refusal, to have the refused step re-evaluated. The default is 1.
    include_legs: whether the result includes its `legs` and `balances`. By default, both are empty, which is faster.
    conditions: a list of up to eight `Condition`s that must be met. A retried step returns its stored result,
        regardless of its conditions.
    reference, memo: text that is set on every leg.
    effective_at: the past time at which a payment, a capture or a refund is effective for reporting, as a `datetime`
        with a time zone, or as nanoseconds since 1970.
    """

    def __init__(self, ledger: int | str, read: str, submit: Submit):
        self._steps = Steps(ledger)
        self.ledger = self._steps.ledger
        self._read = read
        self._submit = submit

    def pay(
        self,
        transaction_id: str,
        items: Sequence[Item],
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        effective_at: datetime | int | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        """Moves the funds for all items immediately. Choose an id that is unique within the ledger."""
        step = self._steps.pay(
            transaction_id, items, reference=reference, memo=memo, conditions=conditions, effective_at=effective_at
        )
        return self._submit(_steps.alone(step, attempt, include_legs))

    def hold(
        self,
        transaction_id: str,
        items: Sequence[Item],
        timeout: int = 0,
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        """Reserves the funds for the items until the hold is captured or voided, or for `timeout` seconds. With a
        timeout of 0, the hold never expires.

        The call returns only if the funds are reserved. A repeated hold raises `HoldEnded` if the transaction has been
        voided or has expired, and `AlreadyBooked` if it has been captured.
        """
        step = self._steps.hold(transaction_id, items, timeout, reference=reference, memo=memo, conditions=conditions)
        return self._submit(_steps.alone(step, attempt, include_legs))

    def capture(
        self,
        transaction_id: str,
        items: Sequence[Item] | int,
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        effective_at: datetime | int | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        """Posts a hold. `items` is `ALL`, or lists every held item with its final amount, plus any new items."""
        step = self._steps.capture(
            transaction_id, items, reference=reference, memo=memo, conditions=conditions, effective_at=effective_at
        )
        return self._submit(_steps.alone(step, attempt, include_legs))

    def void(
        self,
        transaction_id: str,
        *,
        reference: str | None = None,
        memo: str | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        """Releases a hold. If no payment or hold has been booked yet, prevents one from being booked under this id."""
        step = self._steps.void(transaction_id, reference=reference, memo=memo)
        return self._submit(_steps.alone(step, attempt, include_legs))

    def refund(
        self,
        transaction_id: str,
        refund_id: str,
        items: Mapping[str, int] | int,
        *,
        paid_by: int | str | None = None,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        effective_at: datetime | int | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        """Refunds a payment or capture, in full or in part. The refund id must be unique within the transaction.

        items: the amount for each item, keyed by name. Pass `ALL`, for one amount or for all items, to refund the
            remaining amount. Items with an amount of 0 are skipped, but a refund that wouldn't move any money is
            refused.
        paid_by: the account that bears the refund. It pays each item's `to` account the refunded amount, and the splits
            return nothing. Pass the `to` account itself to keep the splits at that account's expense.
        """
        step = self._steps.refund(
            transaction_id,
            refund_id,
            items,
            paid_by=paid_by,
            reference=reference,
            memo=memo,
            conditions=conditions,
            effective_at=effective_at,
        )
        return self._submit(_steps.alone(step, attempt, include_legs))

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
