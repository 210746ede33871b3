"""The records of the ledger, and their JSON: 64 and 128 bits are decimal strings there, and `int` here."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, fields
from datetime import datetime, timezone
from functools import cache
from typing import Any, Callable, TypeVar

from ._errors import InvalidRequest

R = TypeVar("R", bound="_Record")

#: As the amount of a post or a refund: all that is left. Of a balancing transfer: as much as there is.
ALL = 2**128 - 1

#: The texts, and their most bytes of UTF-8.
_TEXTS = {"reference": 64, "memo": 255}
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
#: The numbers of less than 128 bits. Those of up to 32 are numbers in JSON, all others strings.
_BITS = {"code": 16, "ledger": 32, "user_data_32": 32, "timeout": 32, "user_data_64": 64, "timestamp": 64}
#: All timestamps lie between these times. A `datetime` beyond them may overflow when it is converted to UTC.
_EARLIEST = datetime(1970, 1, 1, tzinfo=timezone.utc)
_LATEST = datetime(9999, 1, 1, tzinfo=timezone.utc)


class _Record:
    #: The fields that the ledger sets. A request with one of them is refused.
    _ANSWERED: Sequence[str] = ()
    _FLAGS: Sequence[str] = ()

    def to_json(self) -> dict[str, Any]:
        """The record as a request has it: without what isn't set. Refuses what a node would: that would refuse the
        whole batch.
        """
        body: dict[str, Any] = {}
        for name, default in _defaults(type(self)):  # type: ignore[arg-type]
            value = getattr(self, name)
            if value is default or (type(value) is type(default) and value == default):
                continue
            if name in self._ANSWERED:
                advice = "; to hold money, call `hold`" if name == "pending" else ""
                raise InvalidRequest(name, f"is set by the ledger, not in a request{advice}")
            if name == "flags":
                if flags := checked_flags(value, self._FLAGS):
                    body[name] = flags
            elif name in _TEXTS:
                body[name] = checked_text(name, value)
            else:
                bits = _BITS.get(name, 128)
                number = checked_int(name, value, bits)
                body[name] = number if bits <= 32 else str(number)
        if "timestamp" in body and "imported" not in body.get("flags", ()):
            raise InvalidRequest("timestamp", "is set by the ledger, except with the flag `imported`")
        return body

    @classmethod
    def from_json(cls: type[R], body: Mapping[str, Any]) -> R:
        """The record in a response. Fields that this version doesn't know are ignored."""
        decoders = _decoders(cls)  # type: ignore[arg-type]
        return cls(**{name: decode(body[name]) for name, decode in decoders if name in body})


@cache
def _defaults(record: Any) -> list[tuple[str, object]]:
    return [(field.name, field.default) for field in fields(record)]


@cache
def _decoders(record: Any) -> list[tuple[str, Callable[[Any], object]]]:
    return [(field.name, _DECODERS.get(field.name, int)) for field in fields(record)]


def checked_int(name: str, value: object, bits: int = 128) -> int:
    """An unsigned number for a body or a URL."""
    if not isinstance(value, int) or isinstance(value, bool):  # 0.1 + 0.2 is no amount, and neither is True
        raise InvalidRequest(name, f"must be an int, and is {value!r}")
    if value >> bits:
        raise InvalidRequest(name, f"must be from 0 to 2**{bits} - 1")
    return int(value)  # `str` of an enum may be its name


def checked_flags(value: Any, known: Sequence[str]) -> list[str]:
    if isinstance(value, (str, Mapping)) or not isinstance(value, Collection):
        raise InvalidRequest("flags", 'must be a list of names, such as ["pending"]')
    for flag in value:
        if checked_text("flags", flag) not in known:
            raise InvalidRequest("flags", f"`{flag:.60}` is no flag; the flags are {', '.join(known)}")
    return list(dict.fromkeys(value))  # a node limits the length of the list


def checked_text(name: str, value: object) -> str:
    """A string for a body or a URL. The error doesn't repeat it, since errors are logged."""
    if not isinstance(value, str):
        raise InvalidRequest(name, "must be a str")
    if not value.isascii() and re.search(r"[\ud800-\udfff]", value):
        raise InvalidRequest(name, "has a surrogate, which UTF-8 can't encode")
    if name in _TEXTS and len(value.encode()) > _TEXTS[name]:
        raise InvalidRequest(name, f"must not be longer than {_TEXTS[name]} bytes of UTF-8")
    if name in _TEXTS and _CONTROL.search(value):
        raise InvalidRequest(name, "must not have control characters, line breaks or bidirectional controls")
    return value


def checked_time(name: str, value: object) -> str:
    """Returns a time for a URL. A `datetime` is sent in RFC 3339, because the number 0 would mean no bound."""
    if not isinstance(value, datetime):
        expected = "must be a datetime with a time zone, or an int of nanoseconds since 1970"
        if not isinstance(value, int) or isinstance(value, bool):
            raise InvalidRequest(name, f"{expected}, and is {value!r}")
        # A node refuses these too, but advises RFC 3339.
        if unit := {10: "seconds", 13: "milliseconds", 16: "microseconds"}.get(len(str(checked_int(name, value)))):
            raise InvalidRequest(name, f"{expected}, and looks like {unit}")
        return str(int(value))
    if value.utcoffset() is None:
        raise InvalidRequest(name, "must have a time zone")
    clamped = min(max(value, _EARLIEST), _LATEST)
    return clamped.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


@dataclass(frozen=True)
class Account(_Record):
    """An account. The fields from `debits_pending` to `limit` are the ledger's, and refused in a request."""

    id: int
    #: Money never moves between ledgers.
    ledger: int
    #: Free for your use, above 0: the kind of account.
    code: int
    #: Such as `debits_must_not_exceed_credits`. Without flags an account has no limit. The ledger sets `frozen`.
    flags: Sequence[str] = ()
    user_data_128: int = 0
    user_data_64: int = 0
    user_data_32: int = 0
    #: Your name of the account, to find it by. Up to 64 bytes of UTF-8; not unique.
    reference: str = ""
    #: A description for people. Up to 255 bytes of UTF-8.
    memo: str = ""
    debits_pending: int = 0
    debits_posted: int = 0
    credits_pending: int = 0
    credits_posted: int = 0
    #: Posted credits less posted debits; may be negative.
    balance: int = 0
    #: The overdraft limit, which a transfer with the flag `setting_limit` sets. `None` in change events.
    limit: int | None = None
    #: Nanoseconds since 1970. In a request, only with the flag `imported`.
    timestamp: int = 0

    _ANSWERED = ("debits_pending", "debits_posted", "credits_pending", "credits_posted", "balance", "limit")
    _FLAGS = (
        "linked", "debits_must_not_exceed_credits", "credits_must_not_exceed_debits", "history", "imported", "closed",
        "frozen",
    )


@dataclass(frozen=True)
class BalanceAt(_Record):
    """An account's posted sums as of a time."""

    id: int
    #: Nanoseconds since 1970.
    at: int
    debits_posted: int
    credits_posted: int
    #: Posted credits less posted debits; may be negative.
    balance: int


@dataclass(frozen=True)
class Hold(_Record):
    """What became of a pending transfer."""

    #: `open`, `posted`, `voided` or `expired`.
    state: str
    #: The transfer that posted or voided it.
    by: int | None = None
    #: What was posted.
    amount: int | None = None
    #: Nanoseconds since 1970.
    expires_at: int | None = None


@dataclass(frozen=True)
class Transfer(_Record):
    """A transfer of money from the debit account to the credit account. The fields from `pending` on are the
    ledger's.
    """

    #: Your idempotency key: choose and store it before the first attempt (`Client.next_id`).
    id: int
    debit_account_id: int = 0
    credit_account_id: int = 0
    #: In the ledger's smallest unit. Required, except to void and in a control transfer. To post or refund all: `ALL`.
    amount: int | None = None
    ledger: int = 0
    #: Free for your use, above 0: the kind of transfer.
    code: int = 0
    #: Such as `pending`, `post_pending_transfer`, `void_pending_transfer`, `linked`, `refund`. A control transfer has
    #: `freezing`, `unfreezing` or `setting_limit`, and acts on its debit account.
    flags: Sequence[str] = ()
    #: The transfer to post, void or refund.
    pending_id: int = 0
    #: Seconds until a pending transfer expires; 0: never.
    timeout: int = 0
    #: With the flag `setting_limit`: the new limit, which is required and may be 0.
    user_data_128: int | None = None
    user_data_64: int = 0
    user_data_32: int = 0
    #: Such as an order number, to find the transfer by. Up to 64 bytes of UTF-8; not unique, and not inherited.
    reference: str = ""
    #: A description for people. Up to 255 bytes of UTF-8.
    memo: str = ""
    #: Nanoseconds since 1970. In a request, only with the flag `imported`.
    timestamp: int = 0
    #: Of a pending transfer, when it is looked up alone.
    pending: Hold | None = None
    #: Of a refundable transfer, when it is looked up alone: the sum of all its refunds.
    refunded: int | None = None
    #: With `refunded`: the newest 100 refunds, newest first.
    refunds: Sequence[Transfer] = ()
    #: In an account's statement: its balance after this transfer.
    balance_after: int | None = None

    _ANSWERED = ("pending", "refunded", "refunds", "balance_after")
    _FLAGS = (
        "linked", "pending", "post_pending_transfer", "void_pending_transfer", "balancing_debit", "balancing_credit",
        "closing_debit", "closing_credit", "imported", "unfreezing", "freezing", "setting_limit", "refund",
    )

    def to_json(self) -> dict[str, Any]:
        body = super().to_json()
        flags = set(body.get("flags", ()))
        if self.amount is None and not flags & {"void_pending_transfer", "freezing", "unfreezing", "setting_limit"}:
            advice = "set it even if it is 0 (in a post or a refund, 2^128 - 1 means all)"
            raise InvalidRequest("amount", f"is not set; {advice}")
        if self.user_data_128 is None and "setting_limit" in flags:
            advice = "with `setting_limit` it is the new limit, even if that is 0"
            raise InvalidRequest("user_data_128", f"is not set; {advice}")
        return body


@dataclass(frozen=True)
class Created(_Record):
    """The result of one account or transfer."""

    id: int
    #: `created` or `exists`: it stands in the ledger. Any other status: it was refused.
    status: str
    timestamp: int = 0
    #: What was moved or reserved.
    amount: int | None = None

    @property
    def stands(self) -> bool:
        """Whether it is in the ledger."""
        return self.status in ("created", "exists")


@dataclass(frozen=True)
class ChangeEvent(_Record):
    """A change of balances, with both accounts as it left them."""

    #: The position after this event.
    cursor: str
    timestamp: int
    #: `single_phase`, or `two_phase_pending`, `_posted`, `_voided`, `_expired`.
    type: str
    transfer: Transfer
    debit_account: Account
    credit_account: Account
    #: Whether the next event that this client may see belongs to the same linked chain.
    continues: bool


@dataclass(frozen=True)
class Events(_Record):
    """Change events in their order, perhaps none."""

    events: Sequence[ChangeEvent]
    #: The position after this page, an opaque string. Store it in one transaction with the effects of the events.
    cursor: str
    #: Whether the node has more events to examine. If not, the consumer has caught up.
    has_more: bool


def _cursor(value: object) -> str:
    if not (value and isinstance(value, str)):
        raise ValueError("the cursor is missing")
    return value


#: The fields that aren't numbers.
_DECODERS: dict[str, Callable[[Any], object]] = {
    **dict.fromkeys(("status", "state", "type", *_TEXTS), str),
    "cursor": _cursor,
    "has_more": bool,
    "continues": bool,
    "flags": tuple,
    "pending": Hold.from_json,
    "transfer": Transfer.from_json,
    "debit_account": Account.from_json,
    "credit_account": Account.from_json,
    "refunds": lambda refunds: tuple(map(Transfer.from_json, refunds)),
    "events": lambda events: tuple(map(ChangeEvent.from_json, events)),
}
