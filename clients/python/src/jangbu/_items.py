"""The items that a payment, a hold or a capture sends, with their sources and splits.

Only the type and the range of each value are checked here. A node checks whether the values fit together.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ._codec import ALL, checked_int, checked_text
from ._conditions import Condition
from ._errors import InvalidRequest
from ._names import checked_account, checked_kind

_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:-]{0,63}")


@dataclass(frozen=True)
class Source:
    """An account that pays for an item. It pays whatever the preceding sources didn't cover, up to its limits."""

    #: The account's id or name.
    account_id: int | str
    #: The most that the account gives.
    max: int | None = None
    #: Whether the account gives at most its available balance, and leaves the rest to the next source.
    up_to_balance: bool = False

    def _to_json(self, path: str) -> dict[str, Any]:
        body: dict[str, Any] = {"account_id": checked_account(f"{path}.account_id", self.account_id)}
        if self.max is not None:
            body["max"] = _decimal(f"{path}.max", self.max)
        if checked_bool(f"{path}.up_to_balance", self.up_to_balance):
            body["up_to_balance"] = True
        return body


@dataclass(frozen=True)
class Split:
    """An account that receives part of an item. Set exactly one of `amount`, `share` and `rest`."""

    #: The account's id or name.
    account_id: int | str
    #: The code of the split's leg.
    code: int | None = None
    amount: int | None = None
    #: A fraction of the item's amount, such as `"19/119"`. The ledger rounds the product down, so pass an
    #: invoice's tax as `amount`.
    share: str | None = None
    #: Whether the account gets what the other splits leave. Only the last split may take the rest.
    rest: bool = False
    #: A kind of transfer, instead of `code`. For a named account, the default is the same as in `Item.kind`.
    kind: str | None = None

    def _to_json(self, path: str) -> dict[str, Any]:
        body: dict[str, Any] = {"account_id": checked_account(f"{path}.account_id", self.account_id)}
        if self.code is not None:
            body["code"] = checked_int(f"{path}.code", self.code, 16)
        if self.kind is not None:
            body["kind"] = checked_kind(f"{path}.kind", self.kind)
        if self.amount is not None:
            body["amount"] = _decimal(f"{path}.amount", self.amount)
        if self.share is not None:
            body["share"] = checked_text(f"{path}.share", self.share)
        if checked_bool(f"{path}.rest", self.rest):
            body["rest"] = True
        return body


@dataclass(frozen=True)
class Item:
    """A part of a payment that can be refunded separately. The sources pay `to`, which pays the splits and keeps the
    rest.

    When you capture a held item, you can omit `code`, `sources` and `to`.
    """

    #: The name is unique within the step, and may be empty.
    name: str = ""
    #: The amount is required. `ALL` takes all that is held for the item, and all that its sources can give.
    amount: int | None = None
    #: The code of the legs from the sources.
    code: int | None = None
    #: The accounts that pay, in order. In the capture of a held item, they pay only what exceeds the hold. An
    #: account's name is short for `Source(name)`.
    sources: Sequence[Source | str] = ()
    #: The id or name of the account that the sources pay.
    to: int | str | None = None
    #: The accounts that `to` pays. A hold has none.
    splits: Sequence[Split] = ()
    #: A kind of transfer, instead of `code`. If `to` is a name, the default is the item's name up to its first colon,
    #: or `payment` if the item has no name.
    kind: str | None = None

    def _to_json(self, path: str) -> dict[str, Any]:
        body: dict[str, Any] = {}
        if self.name != "":
            body["name"] = checked_name(f"{path}.name", self.name)
        amount = _decimal(f"{path}.amount", self.amount)
        body["amount"] = "all" if self.amount == ALL else amount
        if self.code is not None:
            body["code"] = checked_int(f"{path}.code", self.code, 16)
        if self.kind is not None:
            body["kind"] = checked_kind(f"{path}.kind", self.kind)
        if sources := list_to_json(f"{path}.sources", self.sources, Source):
            body["sources"] = sources
        if self.to is not None:
            body["to"] = checked_account(f"{path}.to", self.to)
        if splits := list_to_json(f"{path}.splits", self.splits, Split):
            body["splits"] = splits
        return body


def list_to_json(path: str, elements: object, kind: type[Item | Source | Split | Condition]) -> list[dict[str, Any]]:
    """Returns a list as JSON. An error names the field as a node does, such as `items[1].splits[0].code`."""
    # `list` and `tuple` come first, because the check for an abstract class is slow.
    # A `str` is a sequence too, whose letters would become the names of sources.
    if not isinstance(elements, (list, tuple, Sequence)) or isinstance(elements, str):
        raise _not_a_list(path, kind)
    bodies = []
    for index, element in enumerate(elements):
        if kind is Source and isinstance(element, str):
            element = Source(element)
        if not isinstance(element, kind):
            raise _not_a_list(path, kind)
        bodies.append(element._to_json(f"{path}[{index}]"))
    return bodies


def _not_a_list(path: str, kind: type) -> InvalidRequest:
    return InvalidRequest(path, f"must be a list of jangbu.{kind.__name__}")


def checked_name(field: str, value: object) -> str:
    """Returns the id of a transaction or a refund, or the name of an item. It needs no escaping in a URL."""
    name = checked_text(field, value)
    if not _NAME.fullmatch(name):
        raise InvalidRequest(field, "must be 1 to 64 characters from A-Za-z0-9._:- and begin with a letter or digit")
    return str.__str__(name)  # an enum would be formatted as its name


def _decimal(field: str, value: object) -> str:
    return str(checked_int(field, value))


def checked_bool(field: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise InvalidRequest(field, "must be a bool")
    return value
