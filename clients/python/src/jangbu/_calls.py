"""The calls of the API as data: each one's request, and how its outcome is read from a response, alone or in a batch.

Arguments are checked here, before anything is queued.

Not here: the calls of transactions (`_steps.py`), and I/O (`_dispatcher.py`, `_cluster.py`).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from enum import Enum
from itertools import islice
from typing import Any, Callable, Generic, TypeVar
from urllib.parse import urlencode

from ._codec import ALL, checked_flags, checked_int, checked_nanoseconds, checked_signed, checked_text, checked_time
from ._errors import Error, InvalidRequest
from ._filters import AccountTransfersFilters, QueryFilters, checked_filters
from ._names import checked_account, checked_account_name, checked_kind, checked_ledger, is_in_ledger
from ._records import Account, BalanceAt, Created, Declaration, Events, Statement, Transfer
from ._refused import Refused
from ._schema import AT_LIMIT, Status

T = TypeVar("T")
R = TypeVar("R", Account, Transfer)
Body = Mapping[str, Any]

#: The most events of a request, and the most records of a response.
_EVENTS_MAX = 8189
#: The most events or legs of a call that is batched. A larger one gains little.
BATCHED_MAX = 16
#: This value replaces a call's outcome in a batch if the call must be sent again, in a request of its own.
SEND_ALONE = object()
#: The most transfers or ids of a batch. 1,000 transfers with full texts are far below a node's limit of 4 MiB.
_BATCH_EVENTS_MAX = 1000
#: A transfer with one of these flags is a control transfer.
_CONTROLLING = {"freezing", "unfreezing", "setting_limit", "closing_period"}
#: A transfer with one of these flags is never batched. A request's events are all imported or none is, and a node
#: admits a control transfer before other requests.
_NEVER_BATCHED = {"imported", *_CONTROLLING}
#: A transfer with one of these flags resolves a hold.
_RESOLVING = {"post_pending_transfer", "void_pending_transfer"}
#: A transfer with one of these flags makes its call urgent.
_URGENT = _RESOLVING | _CONTROLLING


class CallClass(str, Enum):
    """Decides how a call is treated when there are more calls than can be sent."""

    #: These calls get free slots first, and have room in a full queue.
    URGENT_WRITES = "urgent writes"
    #: These calls are refused if they are still unsent after half of their timeout.
    NEW_WRITES = "new writes"
    #: These calls wait for their turn: reads, and new writes that were sent before and so may be in doubt.
    OTHER_CALLS = "other calls"


@dataclass(frozen=True, eq=False)
class BatchKind:
    """Describes the calls that can share a request. Each instance is a kind of its own."""

    events_max: int
    #: Joins calls into one call, whose result lists each call's outcome or `SEND_ALONE`. The second argument is the
    #: consistency of reads.
    join: Callable[[Sequence[Call[Any]], str], Call[list[Any]]]
    #: Kinds that have a rank can share a mixed request, lowest rank first. They must have the same `join`.
    rank: int | None = None


class Call(Generic[T]):
    """A request, and the function that reads its outcome. `parse` returns the result or the call's error, and raises
    if the response doesn't belong to this request.
    """

    #: The ids that a write creates.
    ids: Sequence[int] = ()
    #: The transaction in the path, which each error of a node names.
    transaction_id: str | None = None
    #: How long the node may wait for change events before it responds, in seconds. Only a long poll waits.
    wait = 0.0
    #: Whether the result is `None` if the record isn't there.
    is_optional = False
    #: Whether the result is the stored refusal instead, if the record isn't there and has one.
    reads_refusal = False
    #: Whether the call captures, posts or voids a hold, or has a control transfer such as a freeze.
    is_urgent = False
    #: Whether the call sends a group of linked steps.
    is_group = False
    #: Whether the call opens a named account, whose id only the response has.
    is_opening = False

    #: The kind is `None` if the call is never batched.
    batch_kind: BatchKind | None = None
    #: The steps, the transfers or the ids that the call adds to the request of a batch.
    events: Sequence[Any] = ()
    #: Returns the call's outcome, given its own part of the batch's response.
    share: Callable[[list[Any]], T | Error]

    def __init__(self, method: str, path: str, parse: Callable[[Body], T | Error], body: Body | None = None):
        self.method = method
        self.path = path
        self.parse = parse
        self.body = body

    @property
    def is_long_poll(self) -> bool:
        return self.wait > 0

    @property
    def is_step(self) -> bool:
        return self.transaction_id is not None and self.method == "PUT"

    @property
    def is_write(self) -> bool:
        return bool(self.ids) or self.is_step or self.is_group or self.is_opening

    @property
    def call_class(self) -> CallClass:
        if self.is_urgent:
            return CallClass.URGENT_WRITES
        return CallClass.NEW_WRITES if self.is_write else CallClass.OTHER_CALLS

    def is_subject_of(self, problem: Body) -> bool:
        """Returns whether a node's error names the id and the transaction in this call's path."""
        if problem.get("transaction_id") != self.transaction_id:
            return False
        # An error of a statement has the account's id only if the account wasn't found.
        if of_statement := re.match(r"/v1/ledgers/\w+/accounts/(\d+)/statement", self.path):
            return problem.get("id") in (None, of_statement[1])
        found = re.match(r"/v1/(?:accounts|transfers)/(\d+)", self.path)
        return problem.get("id") == (found[1] if found else None)


def _join_transfers(calls: Sequence[Call[Any]], _read: str) -> Call[list[Any]]:
    events = [event for call in calls for event in call.events]

    def split_results(body: Body) -> list[Any]:
        results = iter(_results(body, [id for call in calls for id in call.ids]))
        outcomes = []
        for call in calls:
            own_results = list(islice(results, len(call.ids)))
            if _is_not_admitted(own_results):
                # The other calls of the batch may have taken room at the limit that they didn't use.
                outcomes.append(SEND_ALONE)
            else:
                outcomes.append(call.share(own_results))
        return outcomes

    return Call("POST", "/v1/transfers", split_results, {"transfers": events})


def _join_lookups(calls: Sequence[Call[Any]], read: str) -> Call[list[Any]]:
    events = [event for call in calls for event in call.events]

    def split_accounts(body: Body) -> list[Any]:
        found = {account["id"]: account for account in _asked_for(body["accounts"], events)}
        outcomes = []
        for call in calls:
            own_accounts = [Account.from_json(found[id]) for id in call.events if id in found]
            outcomes.append(call.share(own_accounts))
        return outcomes

    return Call("POST", f"/v1/accounts/lookup?read={read}", split_accounts, {"ids": events})


_TRANSFER_BATCHES = BatchKind(_BATCH_EVENTS_MAX, _join_transfers)
_LOOKUP_BATCHES = BatchKind(_BATCH_EVENTS_MAX, _join_lookups)


def create(name: str, record: Account | Transfer) -> Call[Created]:
    """Returns the call that creates one record. `name` is `accounts` or `transfers`."""

    def parse(body: Body) -> Created:
        return _succeeded(_with_id(body, record.id))

    def share(results: list[Created]) -> Created | Error:
        result = results[0]
        if result.succeeded:
            return Created(result.id, result.status, result.timestamp, int(event.get("amount", 0)))
        return Refused(result.status, "the ledger refused the request")

    event = _event(name, record)
    body = dict(event)
    id_text = body.pop("id")
    call = Call("PUT", f"/v1/{name}/{id_text}", parse, body)
    call.ids = [record.id]
    call.is_urgent = _is_urgent(event)
    if name == "transfers" and _may_be_batched([event]) and _is_amount_known(event):
        call.batch_kind = _TRANSFER_BATCHES
        call.events = [event]
        call.share = share
    return call


def create_all(name: str, records: Iterable[Account | Transfer]) -> Call[list[Created]]:
    """Returns the call that creates a list of records, and ends with `Refused` if any of them is refused."""

    def outcome(results: list[Created]) -> list[Created] | Error:
        refused = [result for result in results if not result.succeeded]
        if not refused:
            return results
        # In a chain, only one event has a reason of its own.
        causes = [result for result in refused if result.status != Status.LINKED_EVENT_FAILED]
        first = causes[0] if causes else refused[0]
        index = results.index(first)
        message = f"{len(refused)} of {len(results)} {name} refused; this status is for {name}[{index}]"
        if len(refused) < len(results):
            message += "; those marked `created` or `exists` are in the ledger and must not be resent under new ids"
        return Refused(first.status, message, results)

    records = _checked_list(name, records)
    events = [_event(name, record, f"{name}[{index}].") for index, record in enumerate(records)]
    ids = [record.id for record in records]
    call: Call[list[Created]] = Call("POST", f"/v1/{name}", lambda body: outcome(_results(body, ids)), {name: events})
    call.ids = ids
    call.is_urgent = any(map(_is_urgent, events))
    if name == "transfers" and _may_be_batched(events):
        call.batch_kind = _TRANSFER_BATCHES
        call.events = events
        call.share = outcome
    return call


def _checked_list(name: str, items: Iterable[T]) -> list[T]:
    """Returns the items as a list. Raises if there are none, or too many for one request."""
    if isinstance(items, (bytes, str)) or not isinstance(items, Iterable):
        raise InvalidRequest(name, "must be a list")
    items = list(items)
    if not items:
        raise InvalidRequest(name, f"is empty, but must have 1 to {_EVENTS_MAX} elements")
    if len(items) > _EVENTS_MAX:
        raise InvalidRequest(name, f"has {len(items)} items, but the maximum is {_EVENTS_MAX}: split the list")
    return items


def _event(name: str, record: Account | Transfer, path: str = "") -> dict[str, Any]:
    """Returns a record as JSON. An error names the invalid field with `path` before it, such as `transfers[2].`."""
    expected = Transfer if name == "transfers" else Account
    if not isinstance(record, expected):
        raise InvalidRequest(name, f"must be an instance of jangbu.{expected.__name__}")
    try:
        return record._to_request()
    except InvalidRequest as error:
        _, _, reason = str(error).partition(f"{error.field}: ")
        raise InvalidRequest(path + error.field, reason) from None


def _is_urgent(event: Body) -> bool:
    return not _URGENT.isdisjoint(event.get("flags", ()))


def _may_be_batched(events: Sequence[Body]) -> bool:
    """Returns whether a call's transfers have the same outcome in a batch as in a request of their own."""
    if len(events) > BATCHED_MAX:
        return False
    flag_sets = [set(event.get("flags", ())) for event in events]
    if any(flags & _NEVER_BATCHED for flags in flag_sets):
        return False

    # A node admits a request first if it only resolves holds. A batch would lose that priority.
    if all(flags & _RESOLVING for flags in flag_sets):
        return False

    # Near a quota, another call's hold can take the room of a hold with a timeout. The call must then be sent again,
    # which is possible only if it was refused as a whole, as a single chain is.
    is_one_chain = all("linked" in flags for flags in flag_sets[:-1])
    has_timed_hold = any("pending" in flags and event.get("timeout") for flags, event in zip(flag_sets, events))
    if has_timed_hold and not is_one_chain:
        return False

    # An open chain would include the next call's transfer.
    is_chain_open = "linked" in flag_sets[-1]
    return not is_chain_open


def _is_amount_known(event: Body) -> bool:
    """Returns whether a transfer moves exactly the amount that it names. The results of a batch have no amounts."""
    flags = event.get("flags", ())
    if "refund" in flags:
        return event.get("amount") not in (None, str(ALL))
    return {"balancing_debit", "balancing_credit", *_RESOLVING}.isdisjoint(flags)


def _results(body: Body, ids: Sequence[int]) -> list[Created]:
    """Returns the results in a response. Raises unless they have the request's ids, in the same order."""
    results = [Created.from_json(result) for result in body["results"]]
    if [result.id for result in results] != ids:
        raise ValueError("the results belong to a different request")
    return results


def _succeeded(body: Body) -> Created:
    """Returns the result in a successful response to the creation of one record. Raises if it is a refusal."""
    created = Created.from_json(body)
    if not created.succeeded:
        raise ValueError(f"{created}")
    return created


def _with_id(record: Body, id: int) -> Body:
    """Returns a record of a response. Raises unless it has the id that the request named."""
    if int(record["id"]) != id:
        raise ValueError(f"the response is for id {record['id']}")
    return record


def _asked_for(records: Sequence[Body], ids: Sequence[str]) -> Sequence[Body]:
    """Returns the records of a lookup. Raises if the request didn't name one of them."""
    if not {record["id"] for record in records}.issubset(ids):
        raise ValueError("the records belong to a different request")
    return records


def _is_not_admitted(results: Sequence[Created]) -> bool:
    """Returns whether a limit refused every event, directly or through the event's chain."""
    statuses = [result.status for result in results if result.status != Status.LINKED_EVENT_FAILED]
    return bool(statuses) and all(status in AT_LIMIT for status in statuses)


def close_period(
    id: int,
    closed_until: datetime | int,
    account: int,
    against: int,
    ledger: int,
    code: int,
    reference: str,
    memo: str,
) -> Transfer:
    until = checked_nanoseconds("closed_until", closed_until)
    transfer = Transfer(id, account, against, None, ledger, code, reference=reference, memo=memo)
    return replace(transfer, flags=["closing_period"], closed_until=until)


def chain(transfers: Iterable[Transfer]) -> list[Transfer]:
    chain = list(transfers)
    for index, transfer in enumerate(chain[:-1]):
        if "linked" not in checked_flags(transfer.flags, Transfer._FLAGS):
            chain[index] = replace(transfer, flags=[*transfer.flags, "linked"])
    return chain


def get(name: str, record: type[R], id: int, read: str) -> Call[R | None]:
    """Returns the call that reads one record. `name` is `account` or `transfer`."""

    def parse(body: Body) -> R:
        # What became of a transfer is beside the record in the response.
        return record.from_json({**body, **_with_id(body[name], id)})

    id = checked_int("id", id)
    call: Call[R | None] = Call("GET", f"/v1/{name}s/{id}?read={read}", parse)
    call.is_optional = True
    if record is Account:
        call.batch_kind = _LOOKUP_BATCHES
        call.events = [str(id)]
        call.share = lambda found: found[0] if found else None
    return call


def ledgers(read: str) -> Call[list[Declaration]]:
    return Call("GET", f"/v1/ledgers?read={read}", lambda body: list(map(Declaration.from_json, body["ledgers"])))


def named_account(ledger: int | str, name: str, read: str) -> Call[Account]:
    def parse(body: Body) -> Account:
        account = body["account"]
        if not is_in_ledger(account, ledger) or account.get("name") != name:
            raise ValueError("the response is for a different account")
        return Account.from_json(account)

    return Call("GET", f"{_named_account_path(ledger, name)}?read={read}", parse)


def open_account(ledger: int | str, name: str) -> Call[Created]:
    call = Call("PUT", _named_account_path(ledger, name), _succeeded)
    call.is_opening = True
    return call


def _named_account_path(ledger: int | str, name: str) -> str:
    return f"/v1/ledgers/{ledger}/accounts/{checked_account_name('name', name)}"


def lookup(name: str, record: type[R], ids: Iterable[int], read: str) -> Call[list[R]]:
    """Returns the call that reads records by their ids. `name` is `accounts` or `transfers`."""

    def parse(body: Body) -> list[R]:
        return [record.from_json(each) for each in _asked_for(body[name], events)]

    events: list[str] = [str(checked_int("ids", id)) for id in _checked_list("ids", ids)]
    call = Call("POST", f"/v1/{name}/lookup?read={read}", parse, {"ids": events})
    if record is Account and len(events) <= BATCHED_MAX:
        call.batch_kind = _LOOKUP_BATCHES
        call.events = events
        call.share = list
    return call


def balance_at(id: int, at: datetime | int, read: str) -> Call[BalanceAt | None]:
    path = f"/v1/accounts/{checked_int('id', id)}/balance?at={checked_time('at', at)}&read={read}"
    call: Call[BalanceAt | None] = Call("GET", path, lambda body: BalanceAt.from_json(_with_id(body, id)))
    call.is_optional = True
    return call


def statement(
    ledger: int | str,
    account: int | str,
    since: datetime | int | None,
    until: datetime | int | None,
    limit: int | None,
    read: str,
) -> Call[Statement]:
    """Returns the call for one page of an account's statement."""
    query: dict[str, Any] = {}
    if since is not None:
        query["since"] = checked_time("since", since)
    if until is not None:
        query["until"] = checked_time("until", until)
    if limit is not None:
        query["limit"] = checked_int("limit", limit, 32)
    query["read"] = read
    path = f"/v1/ledgers/{ledger}/accounts/{checked_account('account', account)}/statement"
    return Call("GET", f"{path}?{urlencode(query)}", Statement.from_json)


def accounts_of_kind(
    ledger: int | str,
    kind: str,
    min_balance: int | None,
    max_balance: int | None,
    since: datetime | int | None,
    limit: int | None,
    read: str,
) -> Call[Any] | None:
    """Returns the call for the first page of a ledger's accounts of one kind."""

    def belongs(account: Account) -> bool:
        return account.kind == kind and ledger in (account.ledger, account.ledger_name)

    query = {"kind": checked_kind("kind", kind)}
    if min_balance is not None:
        query["min_balance"] = checked_signed("min_balance", min_balance)
    if max_balance is not None:
        query["max_balance"] = checked_signed("max_balance", max_balance)
    if since is not None:
        query["since"] = checked_time("since", since)
    return _pages(f"/v1/ledgers/{ledger}/accounts", Account, limit, query, read, belongs)


def account_transfers(id: int, limit: int | None, filters: AccountTransfersFilters, read: str) -> Call[Any] | None:
    """Returns the call for the first page of an account's transfers."""

    def belongs(transfer: Transfer) -> bool:
        return id in (transfer.debit_account_id, transfer.credit_account_id)

    path = f"/v1/accounts/{checked_int('id', id)}/transfers"
    query = checked_filters(filters, AccountTransfersFilters.__annotations__)
    return _pages(path, Transfer, limit, query, read, belongs)


def search(name: str, record: type[R], limit: int | None, filters: QueryFilters, read: str) -> Call[Any] | None:
    """Returns the call for the first page of a query. `name` is `accounts` or `transfers`."""
    query = checked_filters(filters, QueryFilters.__annotations__)
    return _pages(f"/v1/{name}", record, limit, query, read)


def _pages(
    path: str,
    record: type[R],
    limit: int | None,
    query: dict[str, Any],
    read: str,
    belongs: Callable[[R], bool] = lambda _: True,
) -> Call[Any] | None:
    """Returns the call for the first page of a list, or `None` if `limit` is 0.

    The call's result is a pair: the page's records, and the call for the next page, or `None` after the last page.
    `belongs` tells whether a record can be in this list, which exposes a response to another request.
    """
    if limit is not None:
        query["limit"] = min(checked_int("limit", limit), _EVENTS_MAX)
    query["read"] = read
    records_field = path.split("/")[-1]

    def page(url: str | None, remaining: int | None) -> Call[Any] | None:
        def parse(body: Body) -> tuple[list[R], Call[Any] | None]:
            next_url = body.get("next")
            if next_url and not re.fullmatch(rf"{path}\?[!-~]*", next_url):
                raise ValueError("the next page belongs to a different list")
            records = [record.from_json(each) for each in body[records_field][:remaining]]
            if not all(map(belongs, records)):
                raise ValueError("the records belong to a different list")
            remaining_after = None if remaining is None else remaining - len(records)
            return records, page(next_url, remaining_after)

        if not url or remaining == 0:
            return None
        return Call("GET", url, parse)

    return page(f"{path}?{urlencode(query)}", limit)


def poll(cursor: str, after: int | datetime | None, ledger: int | str | None, wait: float, read: str) -> Call[Events]:
    """Returns the call for the change events after `cursor`. If there are none, the node waits up to `wait` seconds."""
    query: dict[str, Any] = {"cursor": checked_text("cursor", cursor)}
    if after is not None:
        query["after"] = checked_time("after", after)
    if ledger is not None:
        query["ledger"] = checked_ledger(ledger)
    if type(wait) not in (int, float) or not 0 <= wait <= 60:
        raise InvalidRequest("wait", "must be from 0 to 60 seconds")
    call = Call("GET", f"/v1/events?{urlencode(query)}&wait={milliseconds(wait)}&read={read}", Events.from_json)
    call.wait = wait
    return call


def milliseconds(seconds: float) -> str:
    return f"{max(1, int(seconds * 1000))}ms"
