"""The transactions of one ledger, for asyncio. Not here: the documentation of the calls (`_transactions.py`)."""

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
from ._submit import AsyncSubmit


class AsyncTransactions:
    """The asyncio version of `Transactions`, with the same methods. See `Transactions` for their documentation."""

    def __init__(self, ledger: int | str, read: str, submit: AsyncSubmit):
        self._steps = Steps(ledger)
        self.ledger = self._steps.ledger
        self._read = read
        self._submit = submit

    async def pay(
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
        step = self._steps.pay(
            transaction_id, items, reference=reference, memo=memo, conditions=conditions, effective_at=effective_at
        )
        return await self._submit(_steps.alone(step, attempt, include_legs))

    async def hold(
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
        step = self._steps.hold(transaction_id, items, timeout, reference=reference, memo=memo, conditions=conditions)
        return await self._submit(_steps.alone(step, attempt, include_legs))

    async def capture(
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
        step = self._steps.capture(
            transaction_id, items, reference=reference, memo=memo, conditions=conditions, effective_at=effective_at
        )
        return await self._submit(_steps.alone(step, attempt, include_legs))

    async def void(
        self,
        transaction_id: str,
        *,
        reference: str | None = None,
        memo: str | None = None,
        attempt: int | None = None,
        include_legs: bool = False,
    ) -> StepResult:
        step = self._steps.void(transaction_id, reference=reference, memo=memo)
        return await self._submit(_steps.alone(step, attempt, include_legs))

    async def refund(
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
        return await self._submit(_steps.alone(step, attempt, include_legs))

    async def get(self, transaction_id: str) -> Transaction | None:
        found: Call[Any] | Transaction | None = _steps.get(self.ledger, transaction_id, self._read)
        while isinstance(found, Call):
            found = await self._submit(found)
        return found

    async def get_refusal(self, transaction_id: str) -> StepRefusal | None:
        return await self._submit(_steps.get_refusal(self.ledger, transaction_id, self._read))
