"""The blocking client. Not here: the requests (`_calls.py`), batching (`_dispatcher.py`), retries (`_cluster.py`)."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from . import _calls, _steps
from ._base import BaseClient
from ._calls import Call
from ._filters import AccountTransfersFilters, QueryFilters
from ._ledger import Ledger
from ._records import Account, BalanceAt, Created, Declaration, Events, StepResult, Transfer
from ._steps import Step
from ._submit import event_pages, records
from ._transactions import Transactions

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")


class Client(BaseClient):
    """A client for one cluster. It is thread-safe, so share it across your application. Use it with `with`, or call
    `close`.
    """

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections and fails all pending calls. Writes that were already sent raise `OutcomeUnknown`. All
        other calls, including later ones, raise `Unavailable`.
        """
        self._dispatcher().close()

    def ledger(self, ledger: int | str) -> Ledger:
        """Returns a handle for the transactions and the named accounts in a ledger, given its name or number."""
        return Ledger(ledger, self._read, self._call)

    def ledgers(self) -> list[Declaration]:
        """Returns the declarations of the ledgers that the client was granted, in the order of their numbers."""
        return self._call(_calls.ledgers(self._read))

    def transactions(self, ledger: int) -> Transactions:
        """Returns a handle for paying, holding, capturing, voiding, refunding and reading transactions in a ledger."""
        return Transactions(ledger, self._read, self._call)

    def together(self, *steps: Step, attempt: int | None = None, include_legs: bool = False) -> list[StepResult]:
        """Books the steps atomically, in order, and returns their results. The call is safe to retry.

        The errors are the same as for a single step. Check their `results`: an earlier call may have booked some of the
        steps.

        steps: 1 to 127 steps built with `Steps`. Each step must belong to a different transaction, in any ledger.
        attempt: the `next_attempt` from a refusal, to have the refused group re-evaluated. The default is 1.
        include_legs: whether each result includes its `legs` and `balances`. By default, both are empty.
        """
        return self._call(_steps.together(steps, attempt, include_legs))

    def create_account(self, account: Account) -> Created:
        """Creates an account. Also succeeds if the same account already exists."""
        return self._call(_calls.create("accounts", account))

    def create_transfer(self, transfer: Transfer) -> Created:
        """Creates a transfer, unless it already exists. On return, the transfer has been booked exactly once."""
        return self._call(_calls.create("transfers", transfer))

    def create_accounts(self, accounts: Sequence[Account]) -> list[Created]:
        """Creates up to 8,189 accounts in one request. If any are refused, raises `Refused` with all results."""
        return self._call(_calls.create_all("accounts", accounts))

    def create_transfers(self, transfers: Sequence[Transfer]) -> list[Created]:
        """Creates up to 8,189 transfers in one request, which may include chains (flag `linked`). If any are refused,
        raises `Refused` with all results: the other transfers may have been booked.
        """
        return self._call(_calls.create_all("transfers", transfers))

    def chain(self, transfers: Sequence[Transfer]) -> list[Created]:
        """Creates the transfers atomically, by setting the `linked` flag on all but the last."""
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
        reference: str = "",
        memo: str = "",
    ) -> Created:
        """Closes a ledger's books up to and including a past time. Subsequent steps can't have an effective time in the
        closed period.

        This is a control transfer. It requires the `account-admin` role and doesn't move money.

        closed_until: a `datetime` with a time zone, or nanoseconds since 1970.
        account, against: any two accounts in the ledger. The transfer appears on their statements.
        """
        transfer = _calls.close_period(id, closed_until, account, against, ledger, code, reference, memo)
        return self.create_transfer(transfer)

    def get_account(self, id: int) -> Account | None:
        """Returns the account with its balances, or `None` if it doesn't exist."""
        return self._call(_calls.get("account", Account, id, self._read))

    def get_balance_at(self, id: int, at: datetime | int) -> BalanceAt | None:
        """Returns the account's posted balance as of a past time (inclusive), or `None` if it didn't exist at that
        time.

        at: a `datetime` with a time zone, or nanoseconds since 1970.
        """
        return self._call(_calls.balance_at(id, at, self._read))

    def get_transfer(self, id: int) -> Transfer | None:
        """Returns the transfer, or `None`. If it is a hold, `pending` reports its outcome. If it can be refunded,
        `refunded` and `refunds` report what has been refunded.

        `None` isn't final while a request with this id may still be in progress: to resolve an unknown outcome, retry
        `create_transfer`.
        """
        return self._call(_calls.get("transfer", Transfer, id, self._read))

    def lookup_accounts(self, ids: Sequence[int]) -> list[Account]:
        """Returns up to 8,189 accounts in the order of `ids`. Ids that aren't found are skipped."""
        return self._call(_calls.lookup("accounts", Account, ids, self._read))

    def lookup_transfers(self, ids: Sequence[int]) -> list[Transfer]:
        """Returns up to 8,189 transfers in the order of `ids`. Ids that aren't found are skipped."""
        return self._call(_calls.lookup("transfers", Transfer, ids, self._read))

    def account_transfers(
        self, id: int, *, limit: int | None = None, **filters: Unpack[AccountTransfersFilters]
    ) -> Iterator[Transfer]:
        """Yields an account's transfers, each with `balance_after`.

        The filters are `since` and `until` (a `datetime` with a time zone, or nanoseconds since 1970), `reversed`,
        `side` (`debit` or `credit`), `control` (only freezes, unfreezes, limit changes and period closings), `open`
        (only open holds, newest first), and `posted_only` (only transfers that changed the posted balance).
        """
        return records(self._call, _calls.account_transfers(id, limit, filters, self._read))

    def query_accounts(self, *, limit: int | None = None, **filters: Unpack[QueryFilters]) -> Iterator[Account]:
        """Yields the accounts that match all filters. With `reversed`, the newest account comes first.

        The filters are `reference` (an exact match, which is indexed), `ledger`, `code`, `user_data_128`,
        `user_data_64`, `user_data_32`, `since` and `until`.
        """
        return records(self._call, _calls.search("accounts", Account, limit, filters, self._read))

    def query_transfers(self, *, limit: int | None = None, **filters: Unpack[QueryFilters]) -> Iterator[Transfer]:
        """Yields the transfers that match all filters. The filters are the same as for `query_accounts`."""
        return records(self._call, _calls.search("transfers", Transfer, limit, filters, self._read))

    def events(
        self,
        cursor: str = "0-0",
        *,
        after: int | datetime | None = None,
        ledger: int | str | None = None,
        wait: float = 10.0,
    ) -> Iterator[Events]:
        """Yields all balance changes after `cursor` (from the beginning by default), in order and without gaps,
        followed by new changes as they occur. `after` selects the events and chains that begin after a time, and
        `ledger` restricts them to one ledger. Always resume from a cursor, never from a time.

        Yields a page at least every `wait` seconds, even if it is empty. After an error, call this method again with
        the last page's `cursor`, unless the error is `HistoryChanged`.
        """
        poll = partial(_calls.poll, after=after, ledger=ledger, wait=wait, read=self._read)
        return event_pages(self._call, cursor, poll)

    def _call(self, call: Call[T]) -> T:
        """Submits a call, and blocks until it ends. Returns its result, or raises its error."""
        dispatcher = self._dispatcher()
        # The dispatcher releases this lock when the call ends, so acquiring it a second time waits for that.
        ended = threading.Lock()
        ended.acquire()
        ticket = self._ticket(call, ended)
        try:
            if request := dispatcher.submit(ticket):
                dispatcher.run(request)  # in this thread, which saves a lone caller two context switches
            if not ticket.has_ended and not ended.acquire(timeout=max(0, ticket.send_by - time.monotonic())):
                dispatcher.refuse_if_unsent(ticket)
                ended.acquire(timeout=max(0, ticket.ends_at - time.monotonic()))
        finally:
            if not ticket.has_ended:
                dispatcher.leave(ticket)
        result: T = ticket.result()
        return result
