"""The records of the ledger, and their JSON: 64 and 128 bits are decimal strings there, and `int` here."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, dataclass, fields
from datetime import datetime, timedelta, timezone
from typing import Any, TypeVar

from ._errors import InvalidRequest

R = TypeVar("R", bound="_Record")

_TEXTS = ("reference", "memo")


class _Record:
    #: The fields that the ledger sets. A request with one of them is refused.
    _ANSWERED: Sequence[str] = ()
    #: The fields of at most 32 bits, which are numbers in JSON. The others are strings.
    _NARROW = ("ledger", "code", "user_data_32", "timeout")

    def to_json(self) -> dict[str, Any]:
        """The record as a request has it: without what isn't set."""
        body: dict[str, Any] = {}
        for field in fields(self):  # type: ignore[arg-type]
            value = getattr(self, field.name)
            if field.default is not MISSING and value == field.default:
                continue
            if field.name in self._ANSWERED:
                advice = '; to hold money, pass flags=["pending"]' if field.name == "pending" else ""
                raise InvalidRequest(field.name, f"is set by the ledger, not in a request{advice}")
            if field.name == "flags":
                body["flags"] = value if isinstance(value, str) else list(value)
            elif field.name in _TEXTS:
                body[field.name] = checked_text(field.name, value)
            else:
                number = checked_int(field.name, value)
                body[field.name] = number if field.name in self._NARROW else str(number)
        return body

    @classmethod
    def from_json(cls: type[R], body: Mapping[str, Any]) -> R:
        """The record in a response. Fields that this version doesn't know are ignored."""
        names = [field.name for field in fields(cls) if field.name in body]  # type: ignore[arg-type]
        return cls(**{name: _value(name, body[name]) for name in names})


def checked_int(name: str, value: object) -> int:
    """A number for a body or a URL."""
    if type(value) is not int:  # 0.1 + 0.2 is no amount, and neither is True
        raise InvalidRequest(name, f"must be an int, and is {value!r}")
    return value


def checked_text(name: str, value: object) -> str:
    """A string for a body or a URL. The error doesn't repeat it, since errors are logged."""
    if not isinstance(value, str):
        raise InvalidRequest(name, "must be a str")
    if re.search(r"[\ud800-\udfff]", value):
        raise InvalidRequest(name, "has a surrogate, which UTF-8 can't encode")
    return value


def nanoseconds(name: str, value: object) -> int:
    """A time for a URL: a `datetime`, or nanoseconds since 1970."""
    if not isinstance(value, datetime):
        return checked_int(name, value)
    if value.utcoffset() is None:
        raise InvalidRequest(name, "must have a time zone")
    return (value - datetime(1970, 1, 1, tzinfo=timezone.utc)) // timedelta(microseconds=1) * 1000


def _value(name: str, value: Any) -> Any:
    if name == "flags":
        return tuple(value)
    if name == "events":
        return tuple(ChangeEvent.from_json(event) for event in value)
    if name == "refunds":
        return tuple(Transfer.from_json(refund) for refund in value)
    if name in _NESTED:
        return _NESTED[name].from_json(value)
    return value if name in ("status", "state", "type", *_TEXTS) else int(value)


@dataclass(frozen=True)
class Account(_Record):
    """An account. The fields from `debits_pending` on are the ledger's, and refused in a request."""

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
    #: Nanoseconds since 1970.
    timestamp: int = 0

    _ANSWERED = (
        "debits_pending", "debits_posted", "credits_pending", "credits_posted", "balance", "limit", "timestamp",
    )  # fmt: skip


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
    """A transfer of money from the debit account to the credit account. The fields from `timestamp` on are the
    ledger's.
    """

    #: Your idempotency key: choose and store it before the first attempt (`Client.next_id`).
    id: int
    debit_account_id: int = 0
    credit_account_id: int = 0
    #: In the ledger's smallest unit. Required, except to void and in a control transfer. To post or refund all: 2**128 - 1.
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
    #: Nanoseconds since 1970.
    timestamp: int = 0
    #: Of a pending transfer, when it is looked up alone.
    pending: Hold | None = None
    #: Of a refundable transfer, when it is looked up alone: the sum of all its refunds.
    refunded: int | None = None
    #: With `refunded`: the newest 100 refunds, newest first.
    refunds: Sequence[Transfer] = ()
    #: In an account's statement: its balance after this transfer.
    balance_after: int | None = None

    _ANSWERED = ("timestamp", "pending", "refunded", "refunds", "balance_after")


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

    timestamp: int
    #: `single_phase`, or `two_phase_pending`, `_posted`, `_voided`, `_expired`.
    type: str
    transfer: Transfer
    debit_account: Account
    credit_account: Account


@dataclass(frozen=True)
class Events(_Record):
    """Change events in their order, perhaps none."""

    events: Sequence[ChangeEvent]
    #: The cursor. Store it together with what you made of the events, and go on from there.
    next_after: int


_NESTED: dict[str, type[Any]] = {
    "pending": Hold, "transfer": Transfer, "debit_account": Account, "credit_account": Account,
}  # fmt: skip
