# Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
"""The ledger's record types."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

from . import _codec
from ._literals import (
    AccountFlag,
    AccountType,
    ChangeType,
    CreateStatus,
    HoldState,
    LegRole,
    StepKind,
    StepStatus,
    TransactionState,
    TransferFlag,
)


@dataclass(frozen=True)
class Account(_codec.Record):
    """An account with its debit and credit totals."""

    #: The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1.
    id: int
    #: The currency, asset or unit, as a positive number. Money never moves between ledgers.
    ledger: int
    #: An application-defined account type, as a positive number.
    code: int
    #: The account's flags, such as `debits_must_not_exceed_credits`. Without flags, the balance has no limit. Only the
    #: ledger can set `frozen`.
    flags: Sequence[AccountFlag] = ()
    #: 128 bits of application-defined data. 0 means unset.
    user_data_128: int = 0
    #: 64 bits of application-defined data. 0 means unset.
    user_data_64: int = 0
    #: 32 bits of application-defined data. 0 means unset.
    user_data_32: int = 0
    #: An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
    #: doesn't have to be unique.
    reference: str = ""
    #: A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
    memo: str = ""
    #: The total debits reserved by pending transfers.
    debits_pending: int = 0
    #: The total posted debits.
    debits_posted: int = 0
    #: The total credits reserved by pending transfers.
    credits_pending: int = 0
    #: The total posted credits.
    credits_posted: int = 0
    #: Posted credits minus posted debits. The balance may be negative.
    balance: int = 0
    #: The overdraft limit, set by a transfer with the `setting_limit` flag. It is absent in change events.
    limit: int | None = None
    #: The authenticated identity that created the account, such as `token:shop`. It is absent in change events.
    author: str | None = None
    #: When the account was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
    timestamp: int = 0
    #: The name of the ledger. It is present only if the ledger is declared.
    ledger_name: str | None = None
    #: The name of the account, such as `wallet:alice`, if it has one.
    name: str | None = None
    #: The kind of account that the ledger declares for `code`, if any.
    kind: str | None = None

    _SET_BY_LEDGER = (
        "debits_pending",
        "debits_posted",
        "credits_pending",
        "credits_posted",
        "balance",
        "limit",
        "author",
        "ledger_name",
        "name",
        "kind",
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
        "ledger_name": str,
        "name": str,
        "kind": str,
    }


@dataclass(frozen=True)
class BalanceAt(_codec.Record):
    """An account's posted totals as of a given time."""

    #: The id of the account.
    id: int
    #: The time that the totals refer to, in nanoseconds since 1970.
    at: int
    #: The total posted debits.
    debits_posted: int
    #: The total posted credits.
    credits_posted: int
    #: Posted credits minus posted debits. The balance may be negative.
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
    """The outcome of a pending transfer."""

    #: The state: `open`, `posted`, `voided` or `expired`.
    state: HoldState
    #: The id of the post or void. It may be absent if the debit account has more than 4,096 debits between the pending
    #: transfer and its post or void.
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
    """The position of a transfer in its transaction."""

    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
    step: StepKind
    #: The name of the item that the leg belongs to.
    item: str
    #: The role: `source` or `split`. A leg that posts, voids or refunds another leg has the same role as that leg.
    role: LegRole
    #: The zero-based position of the leg within its step.
    index: int
    #: The number of legs in the step.
    count: int
    #: The effective time of the step for reporting, in nanoseconds since 1970.
    effective_at: int
    #: The application's id for the refund, which is unique within the transaction. It is used only in a refund.
    refund_id: str | None = None
    #: The step's fingerprint. It is present only on the first leg.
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
    #: The account to debit, or the account that a control transfer applies to.
    debit_account_id: int = 0
    #: The account to credit.
    credit_account_id: int = 0
    #: The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post or a
    #: refund, 2^128 - 1 (`ALL` in the client libraries) means the entire remaining amount.
    amount: int | None = None
    #: The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund.
    ledger: int = 0
    #: An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund.
    code: int = 0
    #: The flags that determine what the transfer does, such as `pending`, `post_pending_transfer`,
    #: `void_pending_transfer` or `refund`. A control transfer has `freezing`, `unfreezing`, `setting_limit` or
    #: `closing_period`.
    flags: Sequence[TransferFlag] = ()
    #: The pending transfer that a post or a void resolves. It must be 0 in all other transfers.
    pending_id: int = 0
    #: The number of seconds until a pending transfer expires. 0 means no expiry.
    timeout: int = 0
    #: 128 bits of application-defined data. 0 means unset. It must be 0 with the `setting_limit` flag.
    user_data_128: int = 0
    #: 64 bits of application-defined data. 0 means unset. It must be 0 if `effective_at` or the `closing_period` flag
    #: is set.
    user_data_64: int = 0
    #: 32 bits of application-defined data. 0 means unset.
    user_data_32: int = 0
    #: An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
    #: doesn't have to be unique. A post, void or refund doesn't inherit it.
    reference: str = ""
    #: A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in it.
    memo: str = ""
    #: When the transfer was created, in nanoseconds since 1970. A request can set it only with the `imported` flag.
    timestamp: int = 0
    #: The single-phase transfer or post to refund. It must be 0 unless the `refund` flag is set.
    original_id: int = 0
    #: The debit account's new overdraft limit, which may be 0. It is required with the `setting_limit` flag, and must
    #: be omitted otherwise.
    limit: int | None = None
    #: The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with the
    #: `closing_period` flag, and must be omitted otherwise.
    closed_until: int | None = None
    #: The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's
    #: timestamp. Setting it adds the `backdated` flag. It must be omitted in a pending transfer, a void or a control
    #: transfer. A time before March 1973 is refused.
    effective_at: int | None = None
    #: The transfer's position in its transaction. It is present only if the transfer was booked by a step.
    leg: Leg | None = None
    #: The outcome of a pending transfer. It is present only when a single transfer is looked up.
    pending: Hold | None = None
    #: The total amount refunded, for a refundable transfer. It is present only when a single transfer is looked up.
    refunded: int | None = None
    #: The 100 most recent refunds, newest first. They are returned together with `refunded`.
    refunds: Sequence[Transfer] = ()
    #: The account's balance immediately after the transfer. It is present only in an account statement.
    balance_after: int | None = None
    #: The name of the ledger. It is present only if the ledger is declared.
    ledger_name: str | None = None
    #: The kind of transfer that the ledger declares for `code`, if any.
    kind: str | None = None
    #: The name of the debit account, if it has one.
    debit_account_name: str | None = None
    #: The name of the credit account, if it has one.
    credit_account_name: str | None = None

    _SET_BY_LEDGER = (
        "leg",
        "pending",
        "refunded",
        "refunds",
        "balance_after",
        "ledger_name",
        "kind",
        "debit_account_name",
        "credit_account_name",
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
        "ledger_name": str,
        "kind": str,
        "debit_account_name": str,
        "credit_account_name": str,
    }


@dataclass(frozen=True)
class Created(_codec.CreatedBase):
    """The result for one account or transfer."""

    #: The id specified in the request.
    id: int
    #: `created` and `exists` mean that the record is in the ledger. Any other status is the reason why it was refused.
    status: CreateStatus
    #: When the record was created or refused, in nanoseconds since 1970.
    timestamp: int = 0
    #: The amount that was moved, reserved, released or refunded. It is present only when a single transfer is created.
    amount: int | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "id": int,
        "status": str,
        "timestamp": int,
        "amount": int,
    }


@dataclass(frozen=True)
class ItemAmount(_codec.Record):
    """The amount that a step paid, held, captured, released or refunded for one item."""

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
    """The stored refusal of an attempt. Neither this attempt nor any lower one will ever be booked."""

    #: The status with which the attempt was refused.
    cause: StepStatus
    #: The refusal in one English sentence, for logs and support staff. Its wording may change, so don't parse it.
    message: str
    #: The time of the refusal.
    timestamp: int
    #: The attempt number that was refused. It is absent if the refusal is final because the transaction was voided
    #: first.
    attempt: int | None = None
    #: The attempt number to send to have the step re-evaluated. It is absent if no attempts remain.
    next_attempt: int | None = None
    #: The name of the item that caused the refusal, if applicable.
    item: str | None = None
    #: The account that caused the refusal, if applicable.
    account_id: int | None = None
    #: For a group of linked steps, the zero-based position of the step that caused the refusal.
    step_index: int | None = None
    #: The lowest or highest value that was allowed. It is present, along with `before` and `after`, if a bound, the
    #: account's own limit or a lack of funds caused the refusal.
    limit: int | None = None
    #: The value that the limit applies to, such as the account's available balance, before the step or its group.
    before: int | None = None
    #: The value that the account would have reached when the step was refused.
    after: int | None = None
    #: The name of the account `account_id`, if it has one.
    account_name: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "cause": str,
        "message": str,
        "timestamp": int,
        "attempt": int,
        "next_attempt": int,
        "item": str,
        "account_id": int,
        "step_index": int,
        "limit": int,
        "before": int,
        "after": int,
        "account_name": str,
    }


@dataclass(frozen=True)
class BalanceAfter(_codec.Record):
    """An account's balances immediately after a step."""

    #: The id of the account.
    account_id: int
    #: Posted credits minus posted debits.
    balance: int
    #: The total debits reserved by holds.
    debits_pending: int
    #: The total credits reserved by holds.
    credits_pending: int
    #: The name of the account, if it has one.
    account_name: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "account_id": int,
        "account_name": str,
        "balance": int,
        "debits_pending": int,
        "credits_pending": int,
    }


@dataclass(frozen=True)
class StepResult(_codec.StepResultBase):
    """The result of one transaction step."""

    #: The ledger of the transaction and of all its accounts.
    ledger: int
    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
    step: StepKind
    #: `created` and `exists` mean that the step took effect as requested. See `StepStatus` for the other statuses.
    status: StepStatus
    #: Whether any legs are booked under the step's key. They may belong to a hold: money has moved only if `state` is
    #: posted.
    booked: bool
    #: The amount paid, held, captured, released or refunded for each item.
    items: Sequence[ItemAmount]
    #: The application's id for the refund, which is unique within the transaction. It is used only in a refund.
    refund_id: str | None = None
    #: The transaction's current state. It is absent if the transaction hasn't been paid, held or voided.
    state: TransactionState | None = None
    #: The transfers booked under the step's key, by this request or an earlier one. They are present only if
    #: `include_legs` was set.
    legs: Sequence[Transfer] = ()
    #: The stored refusal. With `attempt_already_refused`, this is the earlier refusal.
    refusal: StepRefusal | None = None
    #: The balances of the legs' accounts immediately after the step was booked. They are present only if `include_legs`
    #: was set.
    balances: Sequence[BalanceAfter] = ()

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
        "balances": lambda values: tuple(map(BalanceAfter.from_json, values)),
    }


@dataclass(frozen=True)
class ItemTotal(_codec.Record):
    """An item's amount and the total refunded."""

    #: The name of the item.
    name: str
    #: The amount that was paid, captured or held.
    amount: int
    #: The total amount refunded for the item.
    refunded: int

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "amount": int,
        "refunded": int,
    }


@dataclass(frozen=True)
class BookedStep(_codec.Record):
    """A step that was booked."""

    #: The kind of step: `pay`, `hold`, `capture`, `void` or `refund`.
    step: StepKind
    #: The transfers that the step booked, in order.
    legs: Sequence[Transfer]
    #: The application's id for the refund, which is unique within the transaction. It is used only in a refund.
    refund_id: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "step": str,
        "refund_id": str,
        "legs": lambda values: tuple(map(Transfer.from_json, values)),
    }


@dataclass(frozen=True)
class Transaction(_codec.Record):
    """A transaction's state, totals and steps."""

    #: The ledger of the transaction and of all its accounts.
    ledger: int
    #: The application's id for the transaction, which is unique within the ledger.
    transaction_id: str
    #: The state: `held`, `posted`, `voided` or `expired`.
    state: TransactionState
    #: The items of the payment or capture. If there is neither, the items of the hold.
    items: Sequence[ItemTotal]
    #: The steps, in booking order.
    steps: Sequence[BookedStep]
    #: If the transaction was voided after its payment or hold had been refused, the last such refusal.
    refusal: StepRefusal | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "ledger": int,
        "transaction_id": str,
        "state": str,
        "items": lambda values: tuple(map(ItemTotal.from_json, values)),
        "steps": lambda values: tuple(map(BookedStep.from_json, values)),
        "refusal": StepRefusal.from_json,
    }


@dataclass(frozen=True)
class KindAmount(_codec.Record):
    """The part of a statement line that has one kind of transfer."""

    #: The code of the transfers.
    code: int
    #: Credits minus debits.
    amount: int
    #: The kind of transfer that the ledger declares for `code`, if any.
    kind: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "code": int,
        "kind": str,
        "amount": int,
    }


@dataclass(frozen=True)
class Line(_codec.Record):
    """The effect of one step, or of one single transfer, on the posted balance of an account."""

    #: When the step or transfer was booked, in nanoseconds since 1970.
    timestamp: int
    #: The effective time for reporting, in nanoseconds since 1970.
    effective_at: int
    #: The reference of the step or transfer.
    reference: str
    #: The memo of the step or transfer.
    memo: str
    #: The other account of the line's largest transfer.
    counterparty_id: int
    #: Credits minus debits.
    amount: int
    #: The amount for each kind of transfer, in the order of booking. Kinds that net to zero are omitted.
    by_kind: Sequence[KindAmount]
    #: The account's balance immediately after the step or transfer.
    balance_after: int
    #: The id of the step's transaction. It is absent for a single transfer.
    transaction_id: str | None = None
    #: The kind of step: `pay`, `capture` or `refund`. It is absent for a single transfer.
    step: StepKind | None = None
    #: The id of the refund, if the step is a refund.
    refund_id: str | None = None
    #: The id of a single transfer. It is absent for a step.
    transfer_id: int | None = None
    #: The name of the account `counterparty_id`, if it has one.
    counterparty_name: str | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "timestamp": int,
        "effective_at": int,
        "transaction_id": str,
        "step": str,
        "refund_id": str,
        "transfer_id": int,
        "reference": str,
        "memo": str,
        "counterparty_id": int,
        "counterparty_name": str,
        "amount": int,
        "by_kind": lambda values: tuple(map(KindAmount.from_json, values)),
        "balance_after": int,
    }


@dataclass(frozen=True)
class Statement(_codec.Record):
    """A page of an account's statement."""

    #: The lines, newest first. A step is never split between pages.
    lines: Sequence[Line]
    #: The value of `until` for the next page. It is absent on the last page. A page may be short or empty even if more
    #: pages follow.
    next_until: int | None = None

    _DECODERS: ClassVar[_codec.Decoders] = {
        "lines": lambda values: tuple(map(Line.from_json, values)),
        "next_until": int,
    }


@dataclass(frozen=True)
class ChangeEvent(_codec.Record):
    """A balance change, with the state of both accounts after the change."""

    #: The position after this event.
    cursor: str
    #: When the change happened, in nanoseconds since 1970.
    timestamp: int
    #: The event type: `single_phase`, `two_phase_pending`, `two_phase_posted`, `two_phase_voided` or
    #: `two_phase_expired`.
    type: ChangeType
    #: The transfer that was created, or that expired.
    transfer: Transfer
    #: The debit account after the change.
    debit_account: Account
    #: The credit account after the change.
    credit_account: Account
    #: Whether the next event visible to the caller belongs to the same linked chain, the same step, or the same expiry
    #: of a held transaction.
    continues: bool
    #: The authenticated identity that created the transfer, such as `token:shop`. It is absent for an expiry.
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

    #: The events, in order. The list may be empty.
    events: Sequence[ChangeEvent]
    #: The position after this page. Store it in the same database transaction as the effects of the events.
    cursor: str
    #: Whether the node has more events to scan. If false, the consumer has caught up.
    has_more: bool

    _DECODERS: ClassVar[_codec.Decoders] = {
        "events": lambda values: tuple(map(ChangeEvent.from_json, values)),
        "cursor": _codec.decode_cursor,
        "has_more": bool,
    }


@dataclass(frozen=True)
class AccountKind(_codec.Record):
    """A kind of account in a declared ledger, such as `wallet`."""

    #: The name of the kind.
    name: str
    #: The code of the kind's accounts.
    code: int
    #: The accounting type: `asset`, `liability`, `equity`, `revenue` or `expense`.
    type: AccountType
    #: The parts of a name's key, separated by colons. Each is `text` or `uuid`. It is empty if the kind has a single
    #: account.
    key: str
    #: Whether a liability, revenue or equity account may be overdrawn.
    unlimited: bool
    #: Whether the accounts must be opened explicitly, because a step doesn't open them.
    must_exist: bool
    #: Whether the kind only describes numeric accounts, and can't be used in a name.
    numeric: bool
    #: Free text that describes the kind. It may be empty.
    label: str

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "code": int,
        "type": str,
        "key": str,
        "unlimited": bool,
        "must_exist": bool,
        "numeric": bool,
        "label": str,
    }


@dataclass(frozen=True)
class TransferKind(_codec.Record):
    """A kind of transfer in a declared ledger, such as `fee`."""

    #: The name of the kind.
    name: str
    #: The code of the kind's transfers.
    code: int
    #: Free text that describes the kind. It may be empty.
    label: str

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "code": int,
        "label": str,
    }


@dataclass(frozen=True)
class AccountLabel(_codec.Record):
    """Free text that describes one account."""

    #: The id of the account.
    account_id: int
    #: The description of the account.
    text: str

    _DECODERS: ClassVar[_codec.Decoders] = {
        "account_id": int,
        "text": str,
    }


@dataclass(frozen=True)
class Declaration(_codec.Record):
    """The name, currency and chart of accounts of a ledger."""

    #: The name of the ledger.
    name: str
    #: The number of the ledger.
    number: int
    #: The unit that the ledger counts, such as `EUR` or `points`.
    currency: str
    #: The number of digits after the decimal point. The API always counts minor units.
    decimals: int
    #: The IANA time zone of the ledger's days. It is empty if the ledger has none.
    time_zone: str
    #: The kinds of account.
    accounts: Sequence[AccountKind]
    #: The kinds of transfer, which always include `payment`.
    transfers: Sequence[TransferKind]
    #: The descriptions of individual accounts.
    labels: Sequence[AccountLabel]
    #: Free text that describes the ledger. It may be empty.
    label: str
    #: The number of times that the ledger was declared or changed.
    revision: int

    _DECODERS: ClassVar[_codec.Decoders] = {
        "name": str,
        "number": int,
        "currency": str,
        "decimals": int,
        "time_zone": str,
        "accounts": lambda values: tuple(map(AccountKind.from_json, values)),
        "transfers": lambda values: tuple(map(TransferKind.from_json, values)),
        "labels": lambda values: tuple(map(AccountLabel.from_json, values)),
        "label": str,
        "revision": int,
    }
