# Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
"""The records of the ledger."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from . import _codec


@dataclass(frozen=True)
class Account(_codec.Record):
    """An account, with the sums of its transfers."""

    #: The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1.
    id: int
    #: The currency, asset or unit, as a number above 0. Money never moves between ledgers.
    ledger: int
    #: The kind of account, as a number above 0 that the client chooses.
    code: int
    #: The rules of the account, such as `debits_must_not_exceed_credits`. Without flags, its balance has no limit. Only
    #: the ledger sets `frozen`.
    flags: Sequence[str] = ()
    #: The client may use these 128 bits freely. 0 means none.
    user_data_128: int = 0
    #: The client may use these 64 bits freely. 0 means none.
    user_data_64: int = 0
    #: The client may use these 32 bits freely. 0 means none.
    user_data_32: int = 0
    #: The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
    #: needn't be unique.
    reference: str = ""
    #: A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
    memo: str = ""
    #: The sum of the debits that pending transfers reserve.
    debits_pending: int = 0
    #: The sum of the posted debits.
    debits_posted: int = 0
    #: The sum of the credits that pending transfers reserve.
    credits_pending: int = 0
    #: The sum of the posted credits.
    credits_posted: int = 0
    #: The posted credits less the posted debits, which may be negative.
    balance: int = 0
    #: The overdraft limit, which a transfer with the flag `setting_limit` sets. It is absent in change events.
    limit: int | None = None
    #: The authenticated name that created the account, such as `token:shop`. It is absent in change events.
    author: str | None = None
    #: When the account was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
    timestamp: int = 0

    _SET_BY_LEDGER = (
        "debits_pending",
        "debits_posted",
        "credits_pending",
        "credits_posted",
        "balance",
        "limit",
        "author",
    )
    _FLAGS = (
        "linked",
        "debits_must_not_exceed_credits",
        "credits_must_not_exceed_debits",
        "history",
        "imported",
        "closed",
        "frozen",
    )
    _DECODERS: ClassVar[_codec.Decoders] = {
        "id": int,
        "ledger": int,
        "code": int,
        "flags": lambda values: tuple(map(str, values)),
        "user_data_128": int,
        "user_data_64": int,
        "user_data_32": int,
        "reference": str,
        "memo": str,
        "debits_pending": int,
        "debits_posted": int,
        "credits_pending": int,
        "credits_posted": int,
        "balance": int,
        "limit": int,
        "author": str,
        "timestamp": int,
    }


@dataclass(frozen=True)
class BalanceAt(_codec.Record):
    """An account's posted sums as of a time."""

    #: The id of the account.
    id: int
    #: The time of the sums, in nanoseconds since 1970.
    at: int
    #: The sum of the posted debits.
    debits_posted: int
    #: The sum of the posted credits.
    credits_posted: int
    #: The posted credits less the posted debits, which may be negative.
    balance: int

    _DECODERS: ClassVar[_codec.Decoders] = {
        "id": int,
        "at": int,
        "debits_posted": int,
        "credits_posted": int,
        "balance": int,
    }


@dataclass(frozen=True)
class Hold(_codec.Record):
    """What became of a pending transfer."""

    #: The state is `open`, `posted`, `voided` or `expired`.
    state: str
    #: The id of the post or the void. It is absent if more than 4,096 transfers of the account lie in between.
    by: int | None = None
    #: The amount that was posted or released.
    amount: int | None = None
    #: When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no timeout.
    expires_at: int | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "state": str,
        "by": int,
        "amount": int,
        "expires_at": int,
    }


@dataclass(frozen=True)
class Leg(_codec.Record):
    """The place of a transfer in its transaction."""

    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The step is `pay`, `hold`, `capture`, `void` or `refund`.
    step: str
    #: The name of the item that the leg belongs to.
    item: str
    #: The role is `source` or `split`. A leg that posts, voids or refunds another leg has that leg's role.
    role: str
    #: The leg's position among the legs of its step, from 0.
    index: int
    #: The number of legs of the step.
    count: int
    #: The time at which the step counts in reports, in nanoseconds since 1970.
    effective_at: int
    #: The application's id for the refund, which is unique within the transaction. Only a refund has it.
    refund_id: str | None = None
    #: Only the first leg has the step's fingerprint.
    fingerprint: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "transaction_id": str,
        "step": str,
        "refund_id": str,
        "item": str,
        "role": str,
        "index": int,
        "count": int,
        "effective_at": int,
        "fingerprint": str,
    }


@dataclass(frozen=True)
class Transfer(_codec.TransferBase):
    """A transfer of money from the debit account to the credit account."""

    #: The idempotency key. The client chooses and stores it before the first attempt.
    id: int
    #: The account that is debited, or that a control transfer acts on.
    debit_account_id: int = 0
    #: The account that is credited.
    credit_account_id: int = 0
    #: The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
    #: refund, 2^128 - 1 (`ALL` in the libraries) means all that is left.
    amount: int | None = None
    #: The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund.
    ledger: int = 0
    #: The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out.
    code: int = 0
    #: What the transfer does, such as `pending`, `post_pending_transfer`, `void_pending_transfer` or `refund`. A
    #: control transfer has `freezing`, `unfreezing`, `setting_limit` or `closing_period`.
    flags: Sequence[str] = ()
    #: The pending transfer that a post or a void resolves. It must be 0 in other transfers.
    pending_id: int = 0
    #: The seconds until a pending transfer expires. 0 means never.
    timeout: int = 0
    #: The client may use these 128 bits freely. 0 means none. It must be 0 with the flag `setting_limit`.
    user_data_128: int = 0
    #: The client may use these 64 bits freely. 0 means none. It must be 0 with `effective_at`, and with the flag
    #: `closing_period`.
    user_data_64: int = 0
    #: The client may use these 32 bits freely. 0 means none.
    user_data_32: int = 0
    #: The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
    #: needn't be unique. A post, void or refund doesn't inherit it.
    reference: str = ""
    #: A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
    memo: str = ""
    #: When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag `imported`.
    timestamp: int = 0
    #: The single-phase transfer or the post that a refund pays back. It must be 0 without the flag `refund`.
    original_id: int = 0
    #: The debit account's new overdraft limit, which may be 0. It is required with the flag `setting_limit`, and must
    #: be absent without that flag.
    limit: int | None = None
    #: The past time up to which the ledger's books are closed, inclusive. It is required with the flag
    #: `closing_period`, and must be absent without that flag.
    closed_until: int | None = None
    #: The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
    #: `backdated`. It must be absent in a pending transfer, a void and a control transfer. A time before March 1973 is
    #: refused.
    effective_at: int | None = None
    #: The transfer's place in its transaction. It is present only if a step booked the transfer.
    leg: Leg | None = None
    #: What became of a pending transfer. It is present only if the transfer is looked up alone.
    pending: Hold | None = None
    #: The sum of all refunds of a refundable transfer. It is present only if the transfer is looked up alone.
    refunded: int | None = None
    #: The newest 100 refunds, newest first. They come together with `refunded`.
    refunds: Sequence[Transfer] = ()
    #: The account's balance right after the transfer. It is present only in an account's statement.
    balance_after: int | None = None

    _SET_BY_LEDGER = (
        "leg",
        "pending",
        "refunded",
        "refunds",
        "balance_after",
    )
    _FLAGS = (
        "linked",
        "pending",
        "post_pending_transfer",
        "void_pending_transfer",
        "balancing_debit",
        "balancing_credit",
        "closing_debit",
        "closing_credit",
        "imported",
        "closing_period",
        "unfreezing",
        "freezing",
        "setting_limit",
        "refund",
        "backdated",
    )
    _DECODERS: ClassVar[_codec.Decoders] = {
        "id": int,
        "debit_account_id": int,
        "credit_account_id": int,
        "amount": int,
        "ledger": int,
        "code": int,
        "flags": lambda values: tuple(map(str, values)),
        "pending_id": int,
        "timeout": int,
        "user_data_128": int,
        "user_data_64": int,
        "user_data_32": int,
        "reference": str,
        "memo": str,
        "timestamp": int,
        "original_id": int,
        "limit": int,
        "closed_until": int,
        "effective_at": int,
        "leg": Leg.from_json,
        "pending": Hold.from_json,
        "refunded": int,
        "refunds": lambda values: tuple(map(Transfer.from_json, values)),
        "balance_after": int,
    }


@dataclass(frozen=True)
class Created(_codec.CreatedBase):
    """The result of one account or transfer."""

    #: The id that the request named.
    id: int
    #: `created` and `exists` mean that the record is in the ledger. Any other status says why it was refused.
    status: str
    #: When the record was created or refused, in nanoseconds since 1970.
    timestamp: int = 0
    #: The amount that was moved, reserved, released or refunded. Only the result of a single transfer has it.
    amount: int | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "id": int,
        "status": str,
        "timestamp": int,
        "amount": int,
    }


@dataclass(frozen=True)
class ItemAmount(_codec.Record):
    """What a step paid, held, captured, released or refunded for one item."""

    #: The name of the item.
    name: str
    #: The amount in the ledger's smallest unit.
    amount: int

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "amount": int,
    }


@dataclass(frozen=True)
class StepRefusal(_codec.Record):
    """The stored refusal of an attempt. No attempt up to this one will ever be booked."""

    #: The status with which the attempt was refused.
    cause: str
    #: The attempt that was refused. It is absent if the refusal is final, because the transaction was voided first.
    attempt: int | None = None
    #: The attempt to send to have the step decided again. It is absent if no attempt is left.
    next_attempt: int | None = None
    #: The name of the item, if the cause lies in one item.
    item: str | None = None
    #: The account, if the cause lies in one account.
    account_id: int | None = None
    #: The step because of which a group of linked steps was refused: its position in the group, from 0.
    step_index: int | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "cause": str,
        "attempt": int,
        "next_attempt": int,
        "item": str,
        "account_id": int,
        "step_index": int,
    }


@dataclass(frozen=True)
class StepResult(_codec.StepResultBase):
    """The result of one step of a transaction."""

    #: The ledger of the transaction and of all its accounts.
    ledger: int
    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The step is `pay`, `hold`, `capture`, `void` or `refund`.
    step: str
    #: `created` and `exists` mean that the step took effect as it was sent. `StepStatus` lists the other statuses.
    status: str
    #: Whether the step's key has legs. They may be a hold's: money has moved only if `state` is posted.
    booked: bool
    #: What the legs paid, held, captured, released or refunded for each item.
    items: Sequence[ItemAmount]
    #: The application's id for the refund, which is unique within the transaction. Only a refund has it.
    refund_id: str | None = None
    #: The transaction's present state. It is absent if the transaction is neither paid, held nor voided.
    state: str | None = None
    #: The transfers that are booked under the step's key, by this request or by an earlier one. Present only if the
    #: step had `include_legs`.
    legs: Sequence[Transfer] = ()
    #: The stored refusal. With `attempt_already_refused` it is the earlier refusal.
    refusal: StepRefusal | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "ledger": int,
        "transaction_id": str,
        "step": str,
        "refund_id": str,
        "status": str,
        "booked": bool,
        "state": str,
        "items": lambda values: tuple(map(ItemAmount.from_json, values)),
        "legs": lambda values: tuple(map(Transfer.from_json, values)),
        "refusal": StepRefusal.from_json,
    }


@dataclass(frozen=True)
class ItemTotal(_codec.Record):
    """An item's amount, and the sum of all its refunds."""

    #: The name of the item.
    name: str
    #: The amount that was paid, captured or held.
    amount: int
    #: The sum of all refunds of the item.
    refunded: int

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "amount": int,
        "refunded": int,
    }


@dataclass(frozen=True)
class BookedStep(_codec.Record):
    """A step that was booked."""

    #: The step is `pay`, `hold`, `capture`, `void` or `refund`.
    step: str
    #: The transfers that the step booked, in order.
    legs: Sequence[Transfer]
    #: The application's id for the refund, which is unique within the transaction. Only a refund has it.
    refund_id: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "step": str,
        "refund_id": str,
        "legs": lambda values: tuple(map(Transfer.from_json, values)),
    }


@dataclass(frozen=True)
class Transaction(_codec.Record):
    """A transaction's state and sums, with its steps."""

    #: The ledger of the transaction and of all its accounts.
    ledger: int
    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The state is `held`, `posted`, `voided` or `expired`.
    state: str
    #: The items of the payment or capture, or else those of the hold.
    items: Sequence[ItemTotal]
    #: The steps in the order of booking.
    steps: Sequence[BookedStep]

    _DECODERS: ClassVar[_codec.Decoders] = {
        "ledger": int,
        "transaction_id": str,
        "state": str,
        "items": lambda values: tuple(map(ItemTotal.from_json, values)),
        "steps": lambda values: tuple(map(BookedStep.from_json, values)),
    }


@dataclass(frozen=True)
class ChangeEvent(_codec.Record):
    """A change of balances, with both accounts as it left them."""

    #: The position after this event.
    cursor: str
    #: When the change happened, in nanoseconds since 1970.
    timestamp: int
    #: The type is `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or `two_phase_expired`.
    type: str
    #: The transfer that was created, or that expired.
    transfer: Transfer
    #: The debit account after the change.
    debit_account: Account
    #: The credit account after the change.
    credit_account: Account
    #: Whether the next event that the caller may see belongs to the same linked chain, step, or expiry of a held
    #: transaction.
    continues: bool
    #: The authenticated name that created the transfer, such as `token:shop`. It is absent for an expiry.
    author: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "cursor": _codec.decode_cursor,
        "timestamp": int,
        "type": str,
        "transfer": Transfer.from_json,
        "debit_account": Account.from_json,
        "credit_account": Account.from_json,
        "continues": bool,
        "author": str,
    }


@dataclass(frozen=True)
class Events(_codec.Record):
    """A page of change events."""

    #: The events in their order, perhaps none.
    events: Sequence[ChangeEvent]
    #: The position after this page. Store it in one transaction with the effects of the events.
    cursor: str
    #: Whether the node has more events to examine. If not, the consumer has caught up.
    has_more: bool

    _DECODERS: ClassVar[_codec.Decoders] = {
        "events": lambda values: tuple(map(ChangeEvent.from_json, values)),
        "cursor": _codec.decode_cursor,
        "has_more": bool,
    }
