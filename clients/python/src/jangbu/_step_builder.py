"""Checks the arguments of a step, and builds its key and its body. Not here: its request and outcome (`_steps.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from ._calls import Body
from ._codec import ALL, checked_int, checked_text, checked_time
from ._conditions import Condition
from ._errors import InvalidRequest
from ._items import Item, checked_name, list_to_json
from ._literals import StepKind
from ._names import checked_account, checked_ledger
from ._steps import Step


class Steps:
    """Builds steps in one ledger, given by its name or number, for `Client.together`. It doesn't send them.

    The arguments are the same as for `Transactions`, except `attempt` and `include_legs`, which apply to the whole
    group.
    """

    def __init__(self, ledger: int | str):
        self.ledger = checked_ledger(ledger)

    def pay(
        self,
        transaction_id: str,
        items: Sequence[Item],
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        effective_at: datetime | int | None = None,
    ) -> Step:
        body = {"items": list_to_json("items", items, Item), **_details(reference, memo, conditions, effective_at)}
        return Step(self._key(transaction_id, "pay"), "", body)

    def hold(
        self,
        transaction_id: str,
        items: Sequence[Item],
        timeout: int = 0,
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
    ) -> Step:
        seconds = checked_int("timeout", timeout, 32)
        expiry = {"timeout": seconds} if seconds else {}
        body = {"hold": expiry, "items": list_to_json("items", items, Item), **_details(reference, memo, conditions)}
        return Step(self._key(transaction_id, "hold"), "", body)

    def capture(
        self,
        transaction_id: str,
        items: Sequence[Item] | int,
        *,
        reference: str | None = None,
        memo: str | None = None,
        conditions: Sequence[Condition] | None = None,
        effective_at: datetime | int | None = None,
    ) -> Step:
        body = {**_selection(items), **_details(reference, memo, conditions, effective_at)}
        return Step(self._key(transaction_id, "capture"), "/capture", body)

    def void(self, transaction_id: str, *, reference: str | None = None, memo: str | None = None) -> Step:
        """Builds a void. Unlike a standalone void, a linked void is refused unless the hold is open."""
        return Step(self._key(transaction_id, "void"), "/void", _details(reference, memo))

    def refund(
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
    ) -> Step:
        refund_id = checked_name("refund_id", refund_id)
        key = {**self._key(transaction_id, "refund"), "refund_id": refund_id}
        body = {**_refund_selection(items), **_details(reference, memo, conditions, effective_at)}
        if paid_by is not None:
            body["paid_by"] = checked_account("paid_by", paid_by)
        return Step(key, f"/refunds/{refund_id}", body)

    def _key(self, transaction_id: str, step: StepKind) -> Body:
        ledger_field = "ledger_name" if isinstance(self.ledger, str) else "ledger"
        transaction_id = checked_name("transaction_id", transaction_id)
        return {ledger_field: self.ledger, "transaction_id": transaction_id, "step": step}


def _selection(items: Sequence[Item] | int) -> dict[str, Any]:
    """Returns the field that says what a capture or a refund applies to."""
    return {"all": True} if items == ALL else {"items": list_to_json("items", items, Item)}


def _refund_selection(items: Mapping[str, int] | int) -> dict[str, Any]:
    if items == ALL:
        return _selection(ALL)
    if not isinstance(items, Mapping):
        raise InvalidRequest("items", 'must be jangbu.ALL, or an amount for each name, such as {"fare": 700}')
    selection = _selection([Item(name, amount) for name, amount in items.items()])
    # The items' order is a part of the body, and a retry may have built its mapping in another order.
    selection["items"].sort(key=lambda item: item.get("name", ""))
    return selection


def _details(
    reference: str | None,
    memo: str | None,
    conditions: Sequence[Condition] | None = None,
    effective_at: datetime | int | None = None,
) -> Body:
    """Returns the options that several kinds of step share as JSON, without those that aren't set."""
    body: dict[str, Any] = {}
    if reference is not None:
        body["reference"] = checked_text("reference", reference)
    if memo is not None:
        body["memo"] = checked_text("memo", memo)
    if conditions is not None and (listed := list_to_json("conditions", conditions, Condition)):
        body["conditions"] = listed
    if effective_at is not None:
        body["effective_at"] = checked_time("effective_at", effective_at)
    return body
