"""The client for asyncio. The event loop never waits for the network: the dispatcher's workers send the requests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from . import _calls, _steps
from ._async_transactions import AsyncTransactions
from ._base import BaseClient
from ._calls import Call
from ._filters import AccountTransfersFilters, QueryFilters
from ._ledger import AsyncLedger
from ._records import Account, BalanceAt, Created, Declaration, Events, StepResult, Transfer
from ._steps import Step
from ._submit import async_event_pages, async_records
from ._turn import current_turn

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")


class AsyncClient(BaseClient):
    """The asyncio version of `Client`, with the same settings and methods. See `Client` for their documentation. Use it
    with `async with`, or call `close`. It isn't bound to a single event loop.

    A call that is cancelled while it is queued is never sent. However, `CancelledError` doesn't indicate whether the
    call was sent, so treat a cancelled write as `OutcomeUnknown`. If you use `with_timeout` instead, the error
    distinguishes the two cases.
    """

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        self._dispatcher().close()

    def ledger(self, ledger: int | str) -> AsyncLedger:
        return AsyncLedger(ledger, self._read, self._call)

    async def ledgers(self) -> list[Declaration]:
        return await self._call(_calls.ledgers(self._read))

    def transactions(self, ledger: int) -> AsyncTransactions:
        return AsyncTransactions(ledger, self._read, self._call)

    async def together(self, *steps: Step, attempt: int | None = None, include_legs: bool = False) -> list[StepResult]:
        return await self._call(_steps.together(steps, attempt, include_legs))

    async def create_account(self, account: Account) -> Created:
        return await self._call(_calls.create("accounts", account))

    async def create_transfer(self, transfer: Transfer) -> Created:
        return await self._call(_calls.create("transfers", transfer))

    async def create_accounts(self, accounts: Sequence[Account]) -> list[Created]:
        return await self._call(_calls.create_all("accounts", accounts))

    async def create_transfers(self, transfers: Sequence[Transfer]) -> list[Created]:
        return await self._call(_calls.create_all("transfers", transfers))

    async def chain(self, transfers: Sequence[Transfer]) -> list[Created]:
        return await self.create_transfers(_calls.chain(transfers))

    async def close_period(
        self,
        id: int,
        *,
        closed_until: datetime | int,
        account: int,
        against: int,
        ledger: int,
        code: int,
        reference: str = "",
        memo: str = "",
    ) -> Created:
        transfer = _calls.close_period(id, closed_until, account, against, ledger, code, reference, memo)
        return await self.create_transfer(transfer)

    async def get_account(self, id: int) -> Account | None:
        return await self._call(_calls.get("account", Account, id, self._read))

    async def get_balance_at(self, id: int, at: datetime | int) -> BalanceAt | None:
        return await self._call(_calls.balance_at(id, at, self._read))

    async def get_transfer(self, id: int) -> Transfer | None:
        return await self._call(_calls.get("transfer", Transfer, id, self._read))

    async def lookup_accounts(self, ids: Sequence[int]) -> list[Account]:
        return await self._call(_calls.lookup("accounts", Account, ids, self._read))

    async def lookup_transfers(self, ids: Sequence[int]) -> list[Transfer]:
        return await self._call(_calls.lookup("transfers", Transfer, ids, self._read))

    def account_transfers(
        self, id: int, *, limit: int | None = None, **filters: Unpack[AccountTransfersFilters]
    ) -> AsyncIterator[Transfer]:
        return async_records(self._call, _calls.account_transfers(id, limit, filters, self._read))

    def query_accounts(self, *, limit: int | None = None, **filters: Unpack[QueryFilters]) -> AsyncIterator[Account]:
        return async_records(self._call, _calls.search("accounts", Account, limit, filters, self._read))

    def query_transfers(self, *, limit: int | None = None, **filters: Unpack[QueryFilters]) -> AsyncIterator[Transfer]:
        return async_records(self._call, _calls.search("transfers", Transfer, limit, filters, self._read))

    def events(
        self,
        cursor: str = "0-0",
        *,
        after: int | datetime | None = None,
        ledger: int | str | None = None,
        wait: float = 10.0,
    ) -> AsyncIterator[Events]:
        poll = partial(_calls.poll, after=after, ledger=ledger, wait=wait, read=self._read)
        return async_event_pages(self._call, cursor, poll)

    async def _call(self, call: Call[T]) -> T:
        """Submits a call, and waits until it ends. Returns its result, or raises its error."""
        dispatcher = self._dispatcher()
        loop = asyncio.get_running_loop()
        ticket = self._ticket(call, loop.create_future())
        turn = current_turn(dispatcher, loop)
        turn.add(ticket)
        try:
            await ticket.waiter
        finally:
            turn.remove(ticket)
            if not ticket.has_ended:
                dispatcher.leave(ticket)
        result: T = ticket.result()
        return result
