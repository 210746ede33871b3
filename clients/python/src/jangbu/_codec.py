"""Checks values, and converts records to and from JSON: 64 and 128 bits are decimal strings there, and `int` here.

Not here: the records and the limits of their fields, which are generated (`_records.py`, `_schema.py`).
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import MISSING, fields
from datetime import datetime, timedelta, timezone
from functools import cache
from typing import Any, Callable, ClassVar, TypeVar

from ._errors import InvalidRequest
from ._literals import CreateStatus
from ._schema import BITS, DECIMAL_FIELDS, TEXT_BYTES_MAX, Status

R = TypeVar("R", bound="Record")
Decoders = Mapping[str, Callable[[Any], object]]

#: This amount posts, captures or refunds all that is left. In an item or a balancing transfer, it moves all there is.
ALL = 2**128 - 1

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
#: The flags of the transfers that need no amount.
_WITHOUT_AMOUNT = {"void_pending_transfer", "freezing", "unfreezing", "setting_limit", "closing_period"}
#: All timestamps lie between these times. A `datetime` beyond them may overflow when it is converted to UTC.
_EARLIEST = datetime(1970, 1, 1, tzinfo=timezone.utc)
_LATEST = datetime(9999, 1, 1, tzinfo=timezone.utc)
#: The unit that a present-day time since 1970 probably has, by its number of digits. Nanoseconds have 19 digits.
_WRONG_UNITS = {10: "seconds", 13: "milliseconds", 16: "microseconds"}


class Record:
    """The base class of all records, each of which is a dataclass that fills in these tables."""

    #: The fields that the ledger sets. A request with one of them is refused.
    _SET_BY_LEDGER: Sequence[str] = ()
    #: The flags that the record can have.
    _FLAGS: Sequence[str] = ()
    #: The function that converts each field from JSON.
    _DECODERS: ClassVar[Decoders]

    def to_json(self) -> dict[str, Any]:
        """Returns the record in the form of the HTTP API, for `json.dumps` or a web framework. `from_json` reverses it.

        Ids, amounts, times and other integers of more than 32 bits are decimal strings, because JavaScript would round
        them. Fields that are `None` are left out.
        """
        values = {name: getattr(self, name) for name in self._DECODERS}
        return {name: _encode(name, value) for name, value in values.items() if value is not None}

    def _to_request(self) -> dict[str, Any]:
        """Returns the JSON of the record for a request, without the fields that have their default.

        Raises `InvalidRequest` for a value that a node would refuse, because the node would refuse the whole batch.
        """
        body: dict[str, Any] = {}
        for name, default in _defaults(type(self)):  # type: ignore[arg-type]
            value = getattr(self, name)
            # The types are compared too, because `False` and `0.0` equal 0, and must be refused.
            if value is default or (type(value) is type(default) and value == default):
                continue
            if name in self._SET_BY_LEDGER:
                advice = "; to reserve funds, set the `pending` flag" if name == "pending" else ""
                raise InvalidRequest(name, f"is set by the ledger and can't be set in a request{advice}")
            if name == "flags":
                if flags := checked_flags(value, self._FLAGS):
                    body[name] = flags
            elif name in TEXT_BYTES_MAX:
                body[name] = checked_text(name, value)
            else:
                bits = BITS[name]
                number = checked_int(name, value, bits)
                body[name] = number if bits <= 32 else str(number)
        if "timestamp" in body and "imported" not in body.get("flags", ()):
            raise InvalidRequest("timestamp", "is set by the ledger unless the `imported` flag is set")
        return body

    @classmethod
    def from_json(cls: type[R], body: Mapping[str, Any]) -> R:
        """Returns the record in a response. Fields that this version doesn't know are ignored."""
        required, defaults = _template(cls)  # type: ignore[arg-type]
        if not body.keys() >= required:
            raise TypeError(f"{cls.__name__} is missing the fields {sorted(required.difference(body))}")
        values = defaults.copy()
        for name, decode in cls._DECODERS.items():
            if name in body:
                values[name] = decode(body[name])
        # The constructor of a frozen dataclass makes a call for each field, which takes longer than the decoding.
        record = object.__new__(cls)
        object.__setattr__(record, "__dict__", values)
        return record


class TransferBase(Record):
    """The hand-written methods of `Transfer`."""

    def _to_request(self) -> dict[str, Any]:
        """Returns the transfer as a request has it. Raises also if its fields don't fit its flags."""
        body = super()._to_request()
        flags = set(body.get("flags", ()))
        if "amount" not in body and not flags & _WITHOUT_AMOUNT:
            advice = "set it even if it is 0 (in a post or refund, 2^128 - 1 means the entire amount)"
            raise InvalidRequest("amount", f"is not set; {advice}")

        if "refund" in flags:
            if body.get("pending_id", "0") != "0":
                raise InvalidRequest("pending_id", "must be 0 in a refund; use `original_id` instead")
        elif body.get("original_id", "0") != "0":
            raise InvalidRequest("original_id", "requires the `refund` flag")

        if "setting_limit" in flags:
            if body.get("user_data_128", "0") != "0":
                raise InvalidRequest("user_data_128", "must be 0 with `setting_limit`; put the new limit in `limit`")
            if "limit" not in body:
                raise InvalidRequest("limit", "is not set; with `setting_limit`, set it even if it is 0")
        elif "limit" in body:
            raise InvalidRequest("limit", "requires the `setting_limit` flag")

        if "closed_until" in body and "closing_period" not in flags:
            raise InvalidRequest("closed_until", "requires the `closing_period` flag")
        if "effective_at" in body:
            checked_time("effective_at", int(body["effective_at"]))
        return body


class CreatedBase(Record):
    """The hand-written methods of `Created`."""

    status: CreateStatus

    @property
    def succeeded(self) -> bool:
        """Whether the account or the transfer is in the ledger: the status is `created` or `exists`."""
        return self.status in (Status.CREATED, Status.EXISTS)


class StepResultBase(Record):
    """The hand-written methods of `StepResult`."""

    items: Sequence[Any]

    @property
    def amounts(self) -> dict[str, int]:
        """The amount that the step has paid, held, captured, released or refunded, by the name of each item."""
        return {item.name: item.amount for item in self.items}


def _encode(name: str, value: object) -> object:
    """Converts the value of the field `name` to JSON."""
    if isinstance(value, Record):
        return value.to_json()
    if isinstance(value, Collection) and not isinstance(value, str):
        return [_encode(name, element) for element in value]
    if isinstance(value, int) and name in DECIMAL_FIELDS:
        return str(int(value))  # `str` of an enum may be its name
    return value


@cache
def _defaults(record: Any) -> list[tuple[str, object]]:
    return [(field.name, field.default) for field in fields(record)]


@cache
def _template(record: Any) -> tuple[set[str], dict[str, object]]:
    """Returns the names of a record's required fields, and the attributes of an instance that has only defaults."""
    defaults = dict(_defaults(record))
    required = {name for name, default in defaults.items() if default is MISSING}
    # Copies of an instance's dictionary share their keys, so they need less memory than copies of `defaults`.
    return required, vars(record(**defaults))


def checked_int(name: str, value: object, bits: int = 128) -> int:
    """Returns a number for a body or a URL. Raises unless it is an unsigned integer of at most `bits` bits."""
    if type(value) is int and value >> bits == 0:  # the common case; a negative number never shifts to 0
        return value
    if not isinstance(value, int) or isinstance(value, bool):  # 0.1 + 0.2 is not an amount, and neither is True
        raise InvalidRequest(name, f"must be an int, got {value!r}")
    if value < 0 or value.bit_length() > bits:
        raise InvalidRequest(name, f"must be from 0 to 2**{bits} - 1")
    return int(value)  # `str` of an enum may be its name


def checked_signed(name: str, value: object) -> str:
    """Returns a balance, which may be negative, as a decimal string."""
    if not isinstance(value, int) or isinstance(value, bool):
        raise InvalidRequest(name, f"must be an int, got {value!r}")
    if value.bit_length() > 128:
        raise InvalidRequest(name, "must be from -(2**128 - 1) to 2**128 - 1")
    return str(int(value))  # `str` of an enum may be its name


def checked_flags(value: Any, known: Sequence[str]) -> list[str]:
    """Returns the flags without duplicates. Raises unless all of them are known."""
    if isinstance(value, (str, Mapping)) or not isinstance(value, Collection):
        raise InvalidRequest("flags", 'must be a list of names, such as ["pending"]')
    for flag in value:
        if checked_text("flags", flag) not in known:
            raise InvalidRequest("flags", f"`{flag:.60}` is not a flag; valid flags are {', '.join(known)}")
    return list(dict.fromkeys(value))  # a node limits the length of the list


def checked_text(name: str, value: object) -> str:
    """Returns a string for a body or a URL, or raises. The error doesn't quote the string, since errors are logged."""
    if not isinstance(value, str):
        raise InvalidRequest(name, "must be a str")
    if not value.isascii() and re.search(r"[\ud800-\udfff]", value):
        raise InvalidRequest(name, "contains a surrogate, which UTF-8 can't encode")
    if name in TEXT_BYTES_MAX and len(value.encode()) > TEXT_BYTES_MAX[name]:
        raise InvalidRequest(name, f"must not be longer than {TEXT_BYTES_MAX[name]} bytes of UTF-8")
    if name in TEXT_BYTES_MAX and _CONTROL.search(value):
        raise InvalidRequest(name, "must not contain control characters, line breaks or bidirectional controls")
    return value


def checked_time(name: str, value: object) -> str:
    """Returns a time for a URL or a step. A `datetime` is sent in RFC 3339, because 0 would mean no bound."""
    if not isinstance(value, datetime):
        expected = "must be a datetime with a time zone, or an int of nanoseconds since 1970"
        if not isinstance(value, int) or isinstance(value, bool):
            raise InvalidRequest(name, f"{expected}, got {value!r}")
        digits = str(checked_int(name, value))
        # A node refuses a wrong unit too, but its error advises RFC 3339 instead of a `datetime`.
        if unit := _WRONG_UNITS.get(len(digits)):
            raise InvalidRequest(name, f"{expected}, but the value looks like {unit}")
        return digits
    if value.utcoffset() is None:
        raise InvalidRequest(name, "must have a time zone")
    clamped = min(max(value, _EARLIEST), _LATEST)
    return clamped.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


def checked_nanoseconds(name: str, value: object) -> int:
    """Returns a time as nanoseconds since 1970, for a field of a record."""
    text = checked_time(name, value)
    if isinstance(value, datetime):
        return (value - _EARLIEST) // timedelta(microseconds=1) * 1000
    return int(text)


def decode_cursor(value: object) -> str:
    """Returns a cursor of a response. Raises if it is empty, since the consumer would lose its position."""
    if not (value and isinstance(value, str)):
        raise ValueError("the cursor is missing")
    return value
