"""The calls of transactions as data: each step's request, and the outcome that follows from its result.

Invariants
* A result counts only if it has the key of the step that was sent: its ledger, transaction id, kind and refund id.
* A step has only the `attempt` that the caller has given.
* A group of linked steps is never split between requests.

Not here: the arguments of a step (`_step_builder.py`), and the documentation of the calls (`_transactions.py`).
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Any, cast

from ._calls import BATCHED_MAX, SEND_ALONE, BatchKind, Body, Call
from ._codec import checked_int
from ._errors import Error, InvalidRequest, NotAllowed
from ._items import checked_bool, checked_name
from ._literals import ErrorReason, StepStatus, TransactionState
from ._names import is_in_ledger
from ._records import BookedStep, StepRefusal, StepResult, Transaction
from ._refused import AlreadyBooked, HoldEnded, StepRefused
from ._schema import AT_LIMIT, Status

#: The most steps that a node takes in one request.
_STEPS_MAX = 127
#: These fields identify a step within its ledger, in a batch and in a result.
_KEY_FIELDS = ("transaction_id", "step", "refund_id")
#: In these states, a hold reserves nothing any more. Each has the status that a capture would get.
_ENDED: dict[TransactionState, StepStatus] = {"voided": "transaction_voided", "expired": "transaction_expired"}
#: The state in which each kind of step leaves its transaction.
_STATE_AFTER = {"pay": "posted", "hold": "held", "capture": "posted", "void": "voided", "refund": "posted"}
#: With these statuses, all steps of a group have legs.
_BOOKED = (Status.CREATED, Status.EXISTS, Status.EXISTS_WITH_DIFFERENT_BODY)


@dataclass(frozen=True)
class Step:
    """A step that has been validated but not yet sent. Build it with `Steps` and send it with `Client.together`."""

    _key: Body
    #: The route is what follows the transaction's path if the step is sent alone.
    _route: str
    _body: Body


def alone(step: Step, attempt: int | None, include_legs: bool) -> Call[StepResult]:
    """Returns the call that sends one step, and a small step perhaps in a batch."""
    key = step._key
    fields = {**step._body, **_call_options(attempt, include_legs)}
    events = [{**key, **fields}]

    def parse(body: Body) -> StepResult | Error:
        return _step_outcome(_results([body], events))

    path = _path(_ledger_of(key), key["transaction_id"]) + step._route
    call: Call[StepResult] = Call("PUT", path, parse, fields)
    call.transaction_id = key["transaction_id"]
    call.is_urgent = _is_urgent(step)
    call.events = events
    call.batch_kind = _batch_kind(call)
    call.share = _step_outcome
    return call


def together(steps: Sequence[Step], attempt: int | None, include_legs: bool) -> Call[list[StepResult]]:
    """Returns the call that sends the steps as one group, and a small group perhaps in a batch."""
    if not 1 <= len(steps) <= _STEPS_MAX:
        raise InvalidRequest("steps", f"has {len(steps)} elements, but must have 1 to {_STEPS_MAX}")
    shared_fields = _call_options(attempt, include_legs)
    members: list[dict[str, Any]] = []
    for index, step in enumerate(steps):
        if not isinstance(step, Step):
            raise InvalidRequest(f"steps[{index}]", "must be a single step built with jangbu.Steps")
        members.append({**step._key, **step._body, **shared_fields})
    for member in members[:-1]:
        member["linked"] = True

    def parse(body: Body) -> list[StepResult] | Error:
        return _group_outcome(_results(body["results"], members))

    call: Call[list[StepResult]] = Call("POST", "/v1/transactions", parse, {"steps": members})
    call.is_group = True
    call.is_urgent = any(map(_is_urgent, steps))
    call.events = members
    call.batch_kind = _batch_kind(call)
    call.share = _group_outcome
    return call


def get(ledger: int | str, transaction_id: str, read: str) -> Call[Any]:
    """Returns the call for the first page of a transaction.

    The result of a page is the call for the next page. That of the last page is the whole transaction, with the last
    page's state and sums, which include all steps. The result is `None` if the transaction doesn't exist.
    """
    transaction_id = checked_name("transaction_id", transaction_id)
    path = _path(ledger, transaction_id)

    def page(url: str, earlier_steps: Sequence[BookedStep]) -> Call[Any]:
        def parse(body: Body) -> Transaction | Call[Any]:
            found = Transaction.from_json(body)
            if not is_in_ledger(body, ledger) or found.transaction_id != transaction_id:
                raise ValueError("the page belongs to a different transaction")
            steps = (*earlier_steps, *found.steps)
            next_url = body.get("next")
            if not next_url:
                return replace(found, steps=steps)
            if not re.fullmatch(rf"{re.escape(path)}\?[!-~]*", next_url):
                raise ValueError("the next page belongs to a different transaction")
            return page(next_url, steps)

        call: Call[Any] = Call("GET", url, parse)
        call.transaction_id = transaction_id
        call.is_optional = True
        return call

    return page(f"{path}?read={read}", ())


def get_refusal(ledger: int | str, transaction_id: str, read: str) -> Call[StepRefusal | None]:
    """Returns the call for a transaction's stored refusal, which a node reports only if the transaction is absent."""
    call = get(ledger, transaction_id, read)
    parse_page = call.parse

    def parse(body: Body) -> None:
        parse_page(body)  # raises if the page belongs to a different transaction

    call.parse = parse
    call.reads_refusal = True
    return call


def _join(calls: Sequence[Call[Any]], _read: str) -> Call[list[Any]]:
    """Joins steps and groups into one call, whose result lists each call's outcome or `SEND_ALONE`."""
    steps = [step for call in calls for step in call.events]

    def parse(body: Body) -> list[Any]:
        results = iter(_results(body["results"], steps))
        outcomes = []
        for call in calls:
            own_results = list(islice(results, len(call.events)))
            outcome = call.share(own_results)
            # The other steps of the batch may have taken room at a limit that they didn't use.
            outcomes.append(SEND_ALONE if own_results[0].status in AT_LIMIT else outcome)
        return outcomes

    return Call("POST", "/v1/transactions", parse, {"steps": steps})


#: A node admits a request first if it has only voids, and captures without sources.
_CAPTURE_AND_VOID_BATCHES = BatchKind(_STEPS_MAX, _join, rank=1)
#: Captures with sources, and groups with a capture or a void, are urgent in the client but may be new work for a node.
_OTHER_URGENT_BATCHES = BatchKind(_STEPS_MAX, _join, rank=2)
_PAYMENT_AND_HOLD_BATCHES = BatchKind(_STEPS_MAX, _join, rank=3)
#: Refunds read the disk, so they would delay the other steps of a mixed request.
_REFUND_BATCHES = BatchKind(_STEPS_MAX, _join)


def _batch_kind(call: Call[Any]) -> BatchKind | None:
    """Returns the kind of batch that a step or a group may join, or `None` if the call is too large."""
    sources_count = 0
    splits_count = 0
    has_refund = False
    for step in call.events:
        has_refund |= step["step"] == "refund"
        for item in step.get("items", ()):
            sources_count += len(item.get("sources", ()))
            splits_count += len(item.get("splits", ()))
    if len(call.events) > BATCHED_MAX or sources_count + splits_count > BATCHED_MAX:
        return None

    if has_refund:
        return _REFUND_BATCHES
    if not call.is_urgent:
        return _PAYMENT_AND_HOLD_BATCHES
    return _OTHER_URGENT_BATCHES if call.is_group or sources_count else _CAPTURE_AND_VOID_BATCHES


def _is_urgent(step: Step) -> bool:
    return step._key["step"] in ("capture", "void")


def _results(results: Sequence[Body], steps: Sequence[Body]) -> list[StepResult]:
    """Returns the results in a response. Raises unless they have the steps' keys in order, and the requested legs."""
    if len(results) != len(steps):
        raise ValueError("the results belong to a different request")
    for result, step in zip(results, steps):
        if not is_in_ledger(result, _ledger_of(step)):
            raise ValueError("the result belongs to a different ledger")
        for field in _KEY_FIELDS:
            if result.get(field) != step.get(field):
                raise ValueError("the result belongs to a different step")
        if "include_legs" in step and result["booked"] and not result.get("legs"):
            raise ValueError("the result is missing its legs")
    return [StepResult.from_json(result) for result in results]


def _step_outcome(results: list[StepResult]) -> StepResult | Error:
    """Returns a lone step's result or its error. Unlike a group, a lone hold succeeds only if it is still held."""
    result = results[0]
    if error := _error(results):
        return error
    if result.step == "hold" and result.state != "held":
        return AlreadyBooked(results)
    return result


def _group_outcome(results: list[StepResult]) -> list[StepResult] | Error:
    """Returns a group's results or its error. Raises if the results disagree."""
    if len(results) > 1 and not _is_one_decision(results):
        raise ValueError("the results don't belong to a single group")
    return _error(results) or results


def _is_one_decision(results: Sequence[StepResult]) -> bool:
    """Returns whether a group's results have one status, with which their other fields agree."""
    status = results[0].status
    if any(result.status != status for result in results):
        return False
    if status in _BOOKED:
        return all(result.booked for result in results)
    if status == Status.STEP_ALREADY_BOOKED:
        return any(result.booked for result in results)
    index = _index_at_fault(results)
    return index is None or index in range(len(results))


def _error(results: Sequence[StepResult]) -> Error | None:
    """Returns the error of a lone step or of a group, or `None` if the caller can proceed as it has planned."""
    first = results[0]
    if len(results) == 1 and first.status == Status.CREATED and first.state == _STATE_AFTER[first.step]:
        return None  # the common case
    if first.status in AT_LIMIT:
        return NotAllowed(cast(ErrorReason, first.status.upper()), "the cluster has reached a limit")
    if first.status == Status.STEP_ALREADY_BOOKED:
        booked_index = [result.booked for result in results].index(True)
        return StepRefused(results, booked_index, first.status)

    # The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
    # In a refused group, only the state of the step at fault counts.
    is_booked = all(result.booked for result in results)
    index_at_fault = _index_at_fault(results)
    judged = {index: result for index, result in enumerate(results) if is_booked or index == index_at_fault}
    for index, result in judged.items():
        if result.step in ("pay", "hold") and result.state in _ENDED:
            return HoldEnded(results, index, _ENDED[result.state])
    for index, result in judged.items():
        if result.step == "pay" and result.state == "held":
            return StepRefused(results, index, Status.TRANSACTION_HELD)

    if first.status in (Status.CREATED, Status.EXISTS):
        return None
    if is_booked:
        return AlreadyBooked(results)
    return StepRefused(results, index_at_fault, first.refusal.cause if first.refusal else first.status)


def _index_at_fault(results: Sequence[StepResult]) -> int | None:
    """Returns the position of the step that a group's refusal names, if any. For a lone step, it is always 0."""
    if len(results) == 1:
        return 0
    refusal = results[0].refusal
    return refusal.step_index if refusal else None


def _ledger_of(step: Body) -> int | str:
    """Returns the name or the number by which a step, or its key, refers to its ledger."""
    ledger: int | str = step.get("ledger_name") or step["ledger"]
    return ledger


def _path(ledger: int | str, transaction_id: str) -> str:
    return f"/v1/ledgers/{ledger}/transactions/{transaction_id}"


def _call_options(attempt: int | None, include_legs: bool) -> Body:
    """Returns the options that apply to all steps of a call as JSON, without those that aren't set."""
    body: dict[str, Any] = {}
    if attempt is not None:
        body["attempt"] = checked_int("attempt", attempt, 16)
    if checked_bool("include_legs", include_legs):
        body["include_legs"] = True
    return body
