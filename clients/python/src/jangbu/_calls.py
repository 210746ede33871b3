"""The calls of the API as data: each one's request, and how its outcome is read from a response, alone or in a batch.

Arguments are checked here, before anything is queued. Not here: I/O (`_dispatcher.py`, `_cluster.py`).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import datetime
from itertools import islice
from typing import Any, Callable, Generic, TypeVar, Union
from urllib.parse import urlencode

from ._codec import ALL, checked_flags, checked_int, checked_text, checked_time
from ._errors import Error, InvalidRequest, Refused
from ._records import Account, BalanceAt, Created, Events, Transfer
from ._schema import AT_LIMIT, Status

T = TypeVar("T")
R = TypeVar("R", Account, Transfer)
Filter = Union[int, bool, str, datetime]
Body = Mapping[str, Any]

#: The most events of a request, and the most records of a response.
_EVENTS_MAX = 8189
#: The most events of a call that is batched. A larger one gains little.
_BATCHED_MAX = 16
#: The kinds of calls that are batched, named as the field of the request.
TRANSFERS, LOOKUPS = "transfers", "ids"
#: In place of an outcome in a batch: only a request of its own can tell the call's.
SEND_ALONE = object()
#: The flags of transfers that are never batched, and of those that are only beside a payment of the same call.
_NEVER_BATCHED = {"imported", "freezing", "unfreezing", "setting_limit"}
_RESOLVING = {"post_pending_transfer", "void_pending_transfer"}


class Call(Generic[T]):
    """A request, and the function that reads its outcome. `parse` returns the result or the call's error, and raises
    if the response is none to this request.
    """

    #: The ids that a write creates.
    ids: Sequence[int] = ()
    #: Of a long poll: how long the node may wait for news before it responds, in seconds.
    wait = 0.0
    #: Whether the result is `None` if the record isn't there.
    is_optional = False

    #: `TRANSFERS` or `LOOKUPS` if it may be batched.
    kind: str | None = None
    #: What it adds to the request of a batch.
    events: Sequence[Any] = ()
    #: Returns its outcome, given its own part of the batch's response.
    share: Callable[[list[Any]], T | Error]

    def __init__(self, method: str, path: str, parse: Callable[[Body], T | Error], body: Body | None = None):
        self.method, self.path, self.parse, self.body = method, path, parse, body

    def id_in_path(self) -> str | None:
        """Returns the id in the path, which each error of a node names."""
        found = re.match(r"/v1/\w+/(\d+)", self.path)
        return found[1] if found else None


def batch(calls: Sequence[Call[Any]], read: str) -> Call[list[Any]]:
    """One request for calls of one kind. Its result is the list of their outcomes, or `SEND_ALONE` for some."""
    events = [event for call in calls for event in call.events]

    def split_results(body: Body) -> list[Any]:
        results = iter(_results(body, [id for call in calls for id in call.ids]))
        parts = [list(islice(results, len(call.ids))) for call in calls]
        return [SEND_ALONE if _is_not_admitted(own) else call.share(own) for call, own in zip(calls, parts)]

    def split_accounts(body: Body) -> list[Any]:
        found = {each["id"]: each for each in _asked_for(body["accounts"], events)}
        return [call.share([Account.from_json(found[id]) for id in call.events if id in found]) for call in calls]

    if calls[0].kind == TRANSFERS:
        return Call("POST", "/v1/transfers", split_results, {TRANSFERS: events})
    return Call("POST", f"/v1/accounts/lookup?read={read}", split_accounts, {LOOKUPS: events})


def create(name: str, record: Account | Transfer) -> Call[Created]:
    def parse(body: Body) -> Created:
        created = Created.from_json(_with_id(body, record.id))
        if not created.stands:
            raise ValueError(f"{created}")
        return created

    def share(results: list[Created]) -> Created | Error:
        result = results[0]
        if result.stands:
            return Created(result.id, result.status, result.timestamp, int(event.get("amount", 0)))
        return Refused(result.status, "the rules of the ledger refuse it")

    event = _event(name, record)
    body = dict(event)
    call = Call("PUT", f"/v1/{name}/{body.pop('id')}", parse, body)
    call.ids = [record.id]
    if name == TRANSFERS and _may_be_batched([event]) and _is_amount_known(event):
        call.kind, call.events, call.share = TRANSFERS, [event], share
    return call


def create_all(name: str, records: Iterable[Account | Transfer]) -> Call[list[Created]]:
    def outcome(results: list[Created]) -> list[Created] | Error:
        refused = [(index, result) for index, result in enumerate(results) if not result.stands]
        if not refused:
            return results
        # In a chain, only one event has a reason of its own.
        index, first = next((each for each in refused if each[1].status != Status.LINKED_EVENT_FAILED), refused[0])
        message = f"{len(refused)} of {len(results)} {name} refused; this status is of {name}[{index}]"
        if len(refused) < len(results):
            message += "; those `created` or `exists` are in the ledger, and must not be made again under new ids"
        return Refused(first.status, message, results)

    records = _counted(name, records)
    events = [_event(name, record, f"{name}[{index}].") for index, record in enumerate(records)]
    ids = [record.id for record in records]
    call: Call[list[Created]] = Call("POST", f"/v1/{name}", lambda body: outcome(_results(body, ids)), {name: events})
    call.ids = ids
    if name == TRANSFERS and _may_be_batched(events):
        call.kind, call.events, call.share = TRANSFERS, events, outcome
    return call


def _counted(name: str, items: Iterable[T]) -> list[T]:
    if isinstance(items, (bytes, str)) or not isinstance(items, Iterable):
        raise InvalidRequest(name, "must be a list")
    items = list(items)
    if not items:
        raise InvalidRequest(name, f"holds none; 1 to {_EVENTS_MAX} are allowed")
    if len(items) > _EVENTS_MAX:
        raise InvalidRequest(name, f"has {len(items)} items, and a request takes {_EVENTS_MAX}: split it")
    return items


def _event(name: str, record: Account | Transfer, path: str = "") -> dict[str, Any]:
    expected = Transfer if name == TRANSFERS else Account
    if not isinstance(record, expected):
        raise InvalidRequest(name, f"must be of the class jangbu.{expected.__name__}")
    try:
        return record.to_json()
    except InvalidRequest as error:
        raise InvalidRequest(path + error.field, str(error).partition(f"{error.field}: ")[2]) from None


def _may_be_batched(events: Sequence[Body]) -> bool:
    if len(events) > _BATCHED_MAX:
        return False
    # An open chain would take in the next call's transfer. A request's events are all imported, or none is.
    # A node admits a control transfer first, and a request that only resolves holds.
    flags = [set(event.get("flags", ())) for event in events]
    is_open, only_resolves = "linked" in flags[-1], all(each & _RESOLVING for each in flags)
    # A neighbour's refused hold takes room in the quota, and a call of which a part stands can't be sent again singly.
    has_parts = not all("linked" in each for each in flags[:-1])
    if has_parts and any("pending" in each and event.get("timeout") for each, event in zip(flags, events)):
        return False
    return not is_open and not only_resolves and not any(each & _NEVER_BATCHED for each in flags)


def _is_amount_known(event: Body) -> bool:
    """Whether the amount in the result is that of the request. Only a PUT returns it."""
    flags = event.get("flags", ())
    if "refund" in flags:
        return event.get("amount") not in (None, str(ALL))
    return {"balancing_debit", "balancing_credit", *_RESOLVING}.isdisjoint(flags)


def _results(body: Body, ids: Sequence[int]) -> list[Created]:
    results = [Created.from_json(result) for result in body["results"]]
    if [result.id for result in results] != ids:
        raise ValueError("the results are of another request")
    return results


def _with_id(record: Body, id: int) -> Body:
    """Returns a record of a response. Raises unless it has the id that the request named."""
    if int(record["id"]) != id:
        raise ValueError(f"it is about the id {record['id']}")
    return record


def _asked_for(records: Sequence[Body], ids: Sequence[str]) -> Sequence[Body]:
    """Returns the records of a lookup. Raises if the request didn't name one of them."""
    if not {record["id"] for record in records}.issubset(ids):
        raise ValueError("the records are of another request")
    return records


def _is_not_admitted(results: Sequence[Created]) -> bool:
    """Whether a limit kept out all of a call. Its neighbours may have taken room that they didn't use."""
    statuses = [result.status for result in results if result.status != Status.LINKED_EVENT_FAILED]
    return bool(statuses) and all(status in AT_LIMIT for status in statuses)


def hold(
    id: int, debit: int, credit: int, amount: int, ledger: int, code: int, timeout: int, details: Body
) -> Transfer:
    return Transfer(id, debit, credit, amount, ledger, code, flags=["pending"], timeout=timeout, **details)


def post_or_void(flag: str, id: int, pending_id: int, ledger: int, amount: int | None, details: Body) -> Transfer:
    return Transfer(id, amount=amount, ledger=ledger, flags=[flag], pending_id=pending_id, **details)


def refund(id: int, original_id: int, ledger: int, amount: int, details: Body) -> Transfer:
    return Transfer(id, amount=amount, ledger=ledger, flags=["refund"], original_id=original_id, **details)


def chain(transfers: Iterable[Transfer]) -> list[Transfer]:
    chain = list(transfers)
    for index, transfer in enumerate(chain[:-1]):
        if "linked" not in checked_flags(transfer.flags, Transfer._FLAGS):
            chain[index] = replace(transfer, flags=[*transfer.flags, "linked"])
    return chain


def get(name: str, record: type[R], id: int, read: str) -> Call[R | None]:
    def parse(body: Body) -> R:
        # What became of a transfer is beside the record in the response.
        return record.from_json({**body, **_with_id(body[name], id)})

    id = checked_int("id", id)
    call: Call[R | None] = Call("GET", f"/v1/{name}s/{id}?read={read}", parse)
    call.is_optional = True
    if record is Account:
        call.kind, call.events, call.share = LOOKUPS, [str(id)], lambda found: found[0] if found else None
    return call


def lookup(name: str, record: type[R], ids: Iterable[int], read: str) -> Call[list[R]]:
    def parse(body: Body) -> list[R]:
        return [record.from_json(each) for each in _asked_for(body[name], events)]

    events: list[str] = [str(checked_int("ids", id)) for id in _counted("ids", ids)]
    call = Call("POST", f"/v1/{name}/lookup?read={read}", parse, {"ids": events})
    if record is Account and len(events) <= _BATCHED_MAX:
        call.kind, call.events, call.share = LOOKUPS, events, list
    return call


def balance_at(id: int, at: datetime | int, read: str) -> Call[BalanceAt | None]:
    path = f"/v1/accounts/{checked_int('id', id)}/balance?at={checked_time('at', at)}&read={read}"
    call: Call[BalanceAt | None] = Call("GET", path, lambda body: BalanceAt.from_json(_with_id(body, id)))
    call.is_optional = True
    return call


def statement(id: int, limit: int | None, filters: Mapping[str, Filter], read: str) -> Call[Any] | None:
    def belongs(transfer: Transfer) -> bool:
        return id in (transfer.debit_account_id, transfer.credit_account_id)

    return pages(f"/v1/accounts/{checked_int('id', id)}/transfers", Transfer, limit, filters, read, belongs)


def pages(
    path: str,
    record: type[R],
    limit: int | None,
    filters: Mapping[str, Filter],
    read: str,
    belongs: Callable[[R], bool] = lambda _: True,
) -> Call[Any] | None:
    """The call for the first page of a list. Its result is the records, and the call for the next page or `None`."""
    query: dict[str, Any] = {}
    for key, value in filters.items():
        if key in ("reference", "side"):
            query[key] = checked_text(key, value)
        elif key in ("reversed", "control") and isinstance(value, bool):
            query[key] = str(value).lower()
        elif key in ("since", "until"):
            query[key] = checked_time(key, value)
        elif key in ("ledger", "code", "user_data_128", "user_data_64", "user_data_32"):
            query[key] = checked_int(key, value)
        else:
            raise InvalidRequest(key, "must be a bool" if key in ("reversed", "control") else "is no filter")
    if limit is not None:
        query["limit"] = min(checked_int("limit", limit), _EVENTS_MAX)

    def page(url: str | None, left: int | None) -> Call[Any] | None:
        def parse(body: Body) -> tuple[list[R], Call[Any] | None]:
            if body.get("next") and not re.fullmatch(rf"{path}\?[!-~]*", body["next"]):
                raise ValueError("the next page is of another list")
            records = [record.from_json(each) for each in body[path.rpartition("/")[2]][:left]]
            if not all(map(belongs, records)):
                raise ValueError("the records are of another list")
            return records, page(body.get("next"), left and left - len(records))

        return Call("GET", url, parse) if url and left != 0 else None

    return page(f"{path}?{urlencode({**query, 'read': read})}", limit)


def poll(cursor: str, after: int | datetime | None, ledger: int | None, wait: float, read: str) -> Call[Events]:
    query: dict[str, Any] = {"cursor": checked_text("cursor", cursor)}
    if after is not None:
        query["after"] = checked_time("after", after)
    if ledger is not None:
        query["ledger"] = checked_int("ledger", ledger, 32)
    if type(wait) not in (int, float) or not 0 <= wait <= 60:
        raise InvalidRequest("wait", "must be from 0 to 60 seconds")
    call = Call("GET", f"/v1/events?{urlencode(query)}&wait={milliseconds(wait)}&read={read}", Events.from_json)
    call.wait = wait
    return call


def milliseconds(seconds: float) -> str:
    return f"{max(1, int(seconds * 1000))}ms"
