"""The handle of a declared ledger, which adds the calls on named accounts to those of `_transactions.py`."""

from __future__ import annotations

from . import _calls
from ._records import Account, Created
from ._transactions import AsyncTransactions, Transactions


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


class AsyncLedger(AsyncTransactions):
    """The asyncio version of `Ledger`, with the same methods. See `Ledger` for their documentation."""

    async def account(self, name: str) -> Account:
        return await self._submit(_calls.named_account(self.ledger, name, self._read))

    async def open(self, name: str) -> Created:
        return await self._submit(_calls.open_account(self.ledger, name))
