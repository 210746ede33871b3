"""The calls of transactions as data: each step's request, and the outcome that follows from its result.

Invariants
* A result counts only if it has the key of the step that was sent: its ledger, transaction id, kind and refund id.
* A step has only the `attempt` that the caller has given.

Not here: the documentation of the calls (`_transactions.py`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from ._calls import BATCHED_MAX, SEND_ALONE, BatchKind, Body, Call
from ._codec import ALL, checked_int, checked_text, checked_time
from ._errors import Error, InvalidRequest
from ._items import Item, checked_name, list_to_json
from ._records import BookedStep, StepResult, Transaction
from ._refused import AlreadyBooked, HoldEnded, StepRefused
from ._schema import AT_LIMIT, Status

#: The most steps that a node takes in one request.
_STEPS_MAX = 127
#: These fields identify a step, in a batch and in a result.
_KEY_FIELDS = ("ledger", "transaction_id", "step", "refund_id")
#: In these states, a hold reserves nothing any more. Each has the status that a capture would get.
_ENDED = {"voided": Status.TRANSACTION_VOIDED, "expired": Status.TRANSACTION_EXPIRED}


def pay(ledger: int, transaction_id: str, items: Sequence[Item], details: Body) -> Call[StepResult]:
    key = _key(ledger, transaction_id, "pay")
    body = {"items": list_to_json("items", items, Item), **_checked_details(details)}
    return _put(key, "", body)


def hold(ledger: int, transaction_id: str, items: Sequence[Item], timeout: int, details: Body) -> Call[StepResult]:
    seconds = checked_int("timeout", timeout, 32)
    expiry = {"timeout": seconds} if seconds else {}
    body = {"hold": expiry, "items": list_to_json("items", items, Item), **_checked_details(details)}
    return _put(_key(ledger, transaction_id, "hold"), "", body)


def capture(ledger: int, transaction_id: str, items: Sequence[Item] | int, details: Body) -> Call[StepResult]:
    body = {**_selection(items), **_checked_details(details)}
    return _put(_key(ledger, transaction_id, "capture"), "/capture", body)


def void(ledger: int, transaction_id: str, details: Body) -> Call[StepResult]:
    return _put(_key(ledger, transaction_id, "void"), "/void", _checked_details(details))


def refund(
    ledger: int, transaction_id: str, refund_id: str, items: Mapping[str, int] | int, details: Body
) -> Call[StepResult]:
    refund_id = checked_name("refund_id", refund_id)
    key = {**_key(ledger, transaction_id, "refund"), "refund_id": refund_id}
    if isinstance(items, Mapping):
        selection = _selection([Item(name, amount) for name, amount in items.items()])
        # The items' order is a part of the body, and a retry may have built its mapping in another order.
        selection["items"].sort(key=lambda item: item.get("name", ""))
    elif items == ALL:
        selection = _selection(ALL)
    else:
        raise InvalidRequest("items", 'must be jangbu.ALL, or an amount for each name, such as {"fare": 700}')
    return _put(key, f"/refunds/{refund_id}", {**selection, **_checked_details(details)})


def get(ledger: int, transaction_id: str, read: str) -> Call[Any]:
    """Returns the call for the first page of a transaction.

    The result of a page is the call for the next page. That of the last page is the whole transaction, with the last
    page's state and sums, which include all steps. The result is `None` if the transaction doesn't exist.
    """
    transaction_id = checked_name("transaction_id", transaction_id)
    path = _path(ledger, transaction_id)

    def page(url: str, earlier_steps: Sequence[BookedStep]) -> Call[Any]:
        def parse(body: Body) -> Transaction | Call[Any]:
            found = Transaction.from_json(body)
            if (found.ledger, found.transaction_id) != (ledger, transaction_id):
                raise ValueError("the page is of another transaction")
            steps = (*earlier_steps, *found.steps)
            next_url = body.get("next")
            if not next_url:
                return replace(found, steps=steps)
            if not re.fullmatch(rf"{re.escape(path)}\?[!-~]*", next_url):
                raise ValueError("the next page is of another transaction")
            return page(next_url, steps)

        call: Call[Any] = Call("GET", url, parse)
        call.transaction_id = transaction_id
        call.is_optional = True
        return call

    return page(f"{path}?read={read}", ())


def _join(steps: Sequence[Call[Any]], _read: str) -> Call[list[Any]]:
    """Joins steps into one call, whose result lists each step's outcome or `SEND_ALONE`."""

    def parse(body: Body) -> list[Any]:
        if len(body["results"]) != len(steps):
            raise ValueError("the results are of another request")
        outcomes = []
        for step, result in zip(steps, body["results"]):
            outcome = step.parse(result)
            # The other steps of the batch may have taken room at a limit that they didn't use.
            outcomes.append(SEND_ALONE if result["status"] in AT_LIMIT else outcome)
        return outcomes

    return Call("POST", "/v1/transactions", parse, {"steps": [step.events[0] for step in steps]})


# Steps share a request only with steps that a node treats alike.
_PAYMENT_BATCHES = BatchKind(_STEPS_MAX, _join)
#: Holds count against a quota and against the disk's reserve.
_HOLD_BATCHES = BatchKind(_STEPS_MAX, _join)
#: A node admits a request first if it has only voids, and captures without sources.
_CAPTURE_AND_VOID_BATCHES = BatchKind(_STEPS_MAX, _join)
_CAPTURE_WITH_SOURCES_BATCHES = BatchKind(_STEPS_MAX, _join)
#: Refunds read the disk.
_REFUND_BATCHES = BatchKind(_STEPS_MAX, _join)


def _batch_kind(step: str, items: Sequence[Body]) -> BatchKind | None:
    """Returns the kind of batch that a step may join, or `None` if the step is too large."""
    sources_count = 0
    splits_count = 0
    for item in items:
        sources_count += len(item.get("sources", ()))
        splits_count += len(item.get("splits", ()))
    if sources_count + splits_count > BATCHED_MAX:
        return None

    if step == "pay":
        return _PAYMENT_BATCHES
    if step == "hold":
        return _HOLD_BATCHES
    if step == "refund":
        return _REFUND_BATCHES
    return _CAPTURE_WITH_SOURCES_BATCHES if sources_count else _CAPTURE_AND_VOID_BATCHES


def _put(key: Body, route: str, body: Body) -> Call[StepResult]:
    """Returns the call that sends one step. `route` is what follows the transaction's path."""

    def parse(result: Body) -> StepResult | Error:
        for field in _KEY_FIELDS:
            if result.get(field) != key.get(field):
                raise ValueError("the result is of another step")
        return _outcome(StepResult.from_json(result))

    call: Call[StepResult] = Call("PUT", _path(key["ledger"], key["transaction_id"]) + route, parse, body)
    call.transaction_id = key["transaction_id"]
    call.is_urgent = key["step"] in ("capture", "void")
    call.batch_kind = _batch_kind(key["step"], body.get("items", ()))
    call.events = [{**key, **body}]
    return call


def _outcome(result: StepResult) -> StepResult | Error:
    """Returns a step's result if the caller can proceed as it has planned, and otherwise the error."""
    # The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
    if result.step in ("pay", "hold") and result.state in _ENDED:
        return HoldEnded(result, _ENDED[result.state])
    if result.step == "pay" and result.state == "held":
        return StepRefused(result, Status.TRANSACTION_HELD)
    if result.status in (Status.CREATED, Status.EXISTS):
        return result
    if result.booked:
        return AlreadyBooked(result)
    return StepRefused(result, result.refusal.cause if result.refusal else result.status)


def _key(ledger: int, transaction_id: str, step: str) -> Body:
    return {"ledger": ledger, "transaction_id": checked_name("transaction_id", transaction_id), "step": step}


def _path(ledger: int, transaction_id: str) -> str:
    return f"/v1/ledgers/{ledger}/transactions/{transaction_id}"


def _selection(items: Sequence[Item] | int) -> Body:
    """Returns the field that says what a capture or a refund applies to."""
    return {"all": True} if items == ALL else {"items": list_to_json("items", items, Item)}


def _checked_details(details: Body) -> Body:
    """Returns a step's keywords as JSON, without those that are `None`. Raises if one is unknown or invalid."""
    body: dict[str, Any] = {}
    for name, value in details.items():
        if name not in ("attempt", "effective_at", "reference", "memo"):
            raise InvalidRequest(name, "is no field of this step")
        if value is None:
            continue
        if name == "attempt":
            body[name] = checked_int(name, value, 16)
        elif name == "effective_at":
            body[name] = checked_time(name, value)
        else:
            body[name] = checked_text(name, value)
    return body
