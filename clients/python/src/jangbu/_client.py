"""The blocking client. Not here: the requests (`_calls.py`), batching (`_dispatcher.py`), retries (`_cluster.py`)."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any, TypeVar

from . import _calls, _steps
from ._base import BaseClient
from ._calls import Call, Filter
from ._records import Account, BalanceAt, Created, Events, StepResult, Transfer
from ._request import Ticket
from ._steps import Step
from ._transactions import Transactions

T = TypeVar("T")


class Client(BaseClient):
    """A client of one cluster, for all threads of an application. Use it with `with`, or call `close`."""

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections, and ends all calls: a write that was sent with `OutcomeUnknown`, the others and all
        later ones with `Unavailable`.
        """
        self._dispatcher().close()

    def transactions(self, ledger: int) -> Transactions:
        """Returns the calls that pay, hold, capture, void, refund and read the transactions of a ledger."""
        return Transactions(ledger, self._read, self._call)

    def together(self, *steps: Step, attempt: int | None = None, include_legs: bool = False) -> list[StepResult]:
        """Books all of the steps or none, in order, and returns their results. The call is safe to repeat.

        The errors are those of a lone step. Look at their `results`: an earlier call may have booked some steps.

        steps: 1 to 127 steps that `Steps` has built, each of another transaction, in any ledgers.
        attempt: the `next_attempt` of a refusal, to have a refused group decided again. The default is 1.
        include_legs: whether each result has its `legs`. By default they are empty.
        """
        return self._call(_steps.together(steps, attempt, include_legs))

    def create_account(self, account: Account) -> Created:
        """Creates an account, or finds that it exists."""
        return self._call(_calls.create("accounts", account))

    def create_transfer(self, transfer: Transfer) -> Created:
        """Makes a transfer, or finds that it was made: when this returns, it is in the ledger, once."""
        return self._call(_calls.create("transfers", transfer))

    def create_accounts(self, accounts: Sequence[Account]) -> list[Created]:
        """Creates up to 8,189 accounts with one request. If any is refused, raises `Refused` with all results."""
        return self._call(_calls.create_all("accounts", accounts))

    def create_transfers(self, transfers: Sequence[Transfer]) -> list[Created]:
        """Makes up to 8,189 transfers with one request, among them chains (flag `linked`). If any is refused, raises
        `Refused` with all results: the others may be in the ledger.
        """
        return self._call(_calls.create_all("transfers", transfers))

    def chain(self, transfers: Sequence[Transfer]) -> list[Created]:
        """Makes all of the transfers or none: sets the flag `linked` on all but the last."""
        return self.create_transfers(_calls.chain(transfers))

    def close_period(
        self,
        id: int,
        *,
        closed_until: datetime | int,
        account: int,
        against: int,
        ledger: int,
        code: int,
        **details: Any,
    ) -> Created:
        """Closes a ledger's books up to a past time, inclusive: no later step can be effective at or before that time.

        This is a control transfer, which needs the role `account-admin`, and moves no money.

        closed_until: a `datetime` with a time zone, or nanoseconds since 1970.
        account, against: any two accounts of the ledger, whose statements show the transfer.
        """
        return self.create_transfer(_calls.close_period(id, closed_until, account, against, ledger, code, details))

    def get_account(self, id: int) -> Account | None:
        """Returns the account with its balances, or `None`."""
        return self._call(_calls.get("account", Account, id, self._read))

    def get_balance_at(self, id: int, at: datetime | int) -> BalanceAt | None:
        """Returns the account's posted balance as of a past time, inclusive, or `None` if it didn't exist then.

        at: a `datetime` with a time zone, or nanoseconds since 1970.
        """
        return self._call(_calls.balance_at(id, at, self._read))

    def get_transfer(self, id: int) -> Transfer | None:
        """Returns the transfer, or `None`. If it is a hold, `pending` says what became of it. If it can be refunded,
        `refunded` and `refunds` say what was refunded.

        `None` isn't final while a request with this id may be in progress: only `create_transfer` resolves an unknown
        outcome.
        """
        return self._call(_calls.get("transfer", Transfer, id, self._read))

    def lookup_accounts(self, ids: Sequence[int]) -> list[Account]:
        """Returns up to 8,189 accounts in the order of `ids`, without those that don't exist."""
        return self._call(_calls.lookup("accounts", Account, ids, self._read))

    def lookup_transfers(self, ids: Sequence[int]) -> list[Transfer]:
        """Returns up to 8,189 transfers in the order of `ids`, without those that don't exist."""
        return self._call(_calls.lookup("transfers", Transfer, ids, self._read))

    def account_transfers(self, id: int, *, limit: int | None = None, **filters: Filter) -> Iterator[Transfer]:
        """Yields an account's statement: its transfers, each with `balance_after`.

        The filters are `since` and `until` (a `datetime` with a time zone, or nanoseconds since 1970), `reversed`,
        `side` (`debit` or `credit`), `control` (only freezes, unfreezes, new limits and closed periods), `open` (only
        open holds, newest first), and `posted_only` (only transfers that changed the posted balance).
        """
        return self._list(_calls.statement(id, limit, filters, self._read))

    def query_accounts(self, *, limit: int | None = None, **filters: Filter) -> Iterator[Account]:
        """Yields the accounts that match all filters. With `reversed`, the newest comes first.

        The filters are `reference` (an exact match, which is indexed), `ledger`, `code`, `user_data_128`,
        `user_data_64`, `user_data_32`, `since` and `until`.
        """
        return self._list(_calls.pages("/v1/accounts", Account, limit, filters, self._read))

    def query_transfers(self, *, limit: int | None = None, **filters: Filter) -> Iterator[Transfer]:
        """Yields transfers by the same filters as `query_accounts`."""
        return self._list(_calls.pages("/v1/transfers", Transfer, limit, filters, self._read))

    def events(
        self, cursor: str = "0-0", *, after: int | datetime | None = None, ledger: int | None = None, wait: float = 10.0
    ) -> Iterator[Events]:
        """Yields all changes of balances after `cursor` (by default from the start), in order and without gaps, and
        then new ones as they happen. `after` selects the events and chains that begin after a time, and `ledger` those
        of one ledger. Continue a read by its cursor, never by a time.

        Yields at least every `wait` seconds, perhaps without events. After an error, call it again with the last
        page's `cursor`, unless the error is `HistoryChanged`.
        """
        while True:
            page = self._call(_calls.poll(cursor, after, ledger, wait, self._read))
            yield page
            cursor = page.cursor

    def _list(self, page: Call[Any] | None) -> Iterator[Any]:
        while page:
            records, page = self._call(page)
            yield from records

    def _call(self, call: Call[T]) -> T:
        """Submits a call, and blocks until it ends. Returns its result, or raises its error."""
        dispatcher = self._dispatcher()
        # The dispatcher releases this lock when the call ends, so acquiring it a second time waits for that.
        ended = threading.Lock()
        ended.acquire()
        ticket = Ticket(call, self._timeout, ended)
        try:
            if request := dispatcher.submit(ticket):
                dispatcher.run(request)  # in this thread, which saves a lone caller two context switches
            if not ticket.has_ended:
                ended.acquire(timeout=max(0, ticket.ends_at - time.monotonic()))
        finally:
            if not ticket.has_ended:
                dispatcher.leave(ticket)
        result: T = ticket.result()
        return result
