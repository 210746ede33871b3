"""The handle of a declared ledger, which adds accounts, statements and change events to `_transactions.py`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from datetime import datetime
from functools import partial

from . import _calls
from ._async_transactions import AsyncTransactions
from ._records import Account, Created, Events, Statement
from ._submit import async_event_pages, async_records, event_pages, records
from ._transactions import Transactions


class Ledger(Transactions):
    """A handle for the transactions and the named accounts in one ledger, returned by `Client.ledger`."""

    def account(self, name: str) -> Account:
        """Returns a named account. An account that hasn't been opened has zero balances, and the timestamp 0."""
        return self._submit(_calls.named_account(self.ledger, name, self._read))

    def open(self, name: str) -> Created:
        """Opens a named account, and also succeeds if it is open. The result has the account's `id`.

        A step opens its accounts by itself, unless their kind is declared with `must_exist`.
        """
        return self._submit(_calls.open_account(self.ledger, name))

    def accounts(
        self,
        kind: str,
        *,
        min_balance: int | None = None,
        max_balance: int | None = None,
        since: datetime | int | None = None,
        limit: int | None = None,
    ) -> Iterator[Account]:
        """Yields the accounts of one kind, in order of creation. The list is not a snapshot.

        min_balance, max_balance: inclusive bounds of `balance`, which may be negative.
        since: the earliest time of creation, as a `datetime` with a time zone, or as nanoseconds since 1970.
        limit: the maximum number of accounts in total.
        """
        page = _calls.accounts_of_kind(self.ledger, kind, min_balance, max_balance, since, limit, self._read)
        return records(self._submit, page)

    def statement(
        self,
        account: int | str,
        *,
        since: datetime | int | None = None,
        until: datetime | int | None = None,
        limit: int | None = None,
    ) -> Statement:
        """Returns one page of an account's statement, newest first, with a line for each step that moved its money.

        A name that hasn't been opened has an empty statement. An unknown id raises `InvalidRequest`.

        since, until: inclusive bounds, as a `datetime` with a time zone, or as nanoseconds since 1970. For the next
            page, pass this page's `next_until` as `until`. It is `None` on the last page.
        limit: the maximum number of lines, up to 1,000. The default is 100. A page may be short even if more follow.
        """
        return self._submit(_calls.statement(self.ledger, account, since, until, limit, self._read))

    def events(
        self, cursor: str = "0-0", *, after: int | datetime | None = None, wait: float = 10.0
    ) -> Iterator[Events]:
        """Yields this ledger's change events, as `Client.events` does."""
        poll = partial(_calls.poll, after=after, ledger=self.ledger, wait=wait, read=self._read)
        return event_pages(self._submit, cursor, poll)


class AsyncLedger(AsyncTransactions):
    """The asyncio version of `Ledger`, with the same methods. See `Ledger` for their documentation."""

    async def account(self, name: str) -> Account:
        return await self._submit(_calls.named_account(self.ledger, name, self._read))

    async def open(self, name: str) -> Created:
        return await self._submit(_calls.open_account(self.ledger, name))

    def accounts(
        self,
        kind: str,
        *,
        min_balance: int | None = None,
        max_balance: int | None = None,
        since: datetime | int | None = None,
        limit: int | None = None,
    ) -> AsyncIterator[Account]:
        page = _calls.accounts_of_kind(self.ledger, kind, min_balance, max_balance, since, limit, self._read)
        return async_records(self._submit, page)

    async def statement(
        self,
        account: int | str,
        *,
        since: datetime | int | None = None,
        until: datetime | int | None = None,
        limit: int | None = None,
    ) -> Statement:
        return await self._submit(_calls.statement(self.ledger, account, since, until, limit, self._read))

    def events(
        self, cursor: str = "0-0", *, after: int | datetime | None = None, wait: float = 10.0
    ) -> AsyncIterator[Events]:
        poll = partial(_calls.poll, after=after, ledger=self.ledger, wait=wait, read=self._read)
        return async_event_pages(self._submit, cursor, poll)
