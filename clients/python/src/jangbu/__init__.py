"""A client for Jangbu, the highly available ledger. Payments are idempotent, so they are safe to retry.

Book a payment as a transaction under your own id, such as an order number. For a single transfer, choose an id and
store it before the first attempt. Retrying the same call with the same id is always safe.
"""

from ._async_client import AsyncClient
from ._async_transactions import AsyncTransactions
from ._client import Client
from ._codec import ALL
from ._conditions import Condition
from ._errors import Error, HistoryChanged, InvalidRequest, NotAllowed, OutcomeUnknown, Overloaded, Unavailable
from ._hook import Attempt
from ._ids import IdGenerator, account_id
from ._items import Item, Source, Split
from ._ledger import AsyncLedger, Ledger
from ._literals import (
    AccountFlag,
    AccountType,
    ChangeType,
    CreateStatus,
    ErrorReason,
    HoldState,
    LegRole,
    StepKind,
    StepStatus,
    TransactionState,
    TransferFlag,
)
from ._records import (
    Account,
    AccountKind,
    AccountLabel,
    BalanceAfter,
    BalanceAt,
    BookedStep,
    ChangeEvent,
    Created,
    Declaration,
    Events,
    Hold,
    ItemAmount,
    ItemTotal,
    KindAmount,
    Leg,
    Line,
    Statement,
    StepRefusal,
    StepResult,
    Transaction,
    Transfer,
    TransferKind,
)
from ._refused import AlreadyBooked, HoldEnded, Refused, StepRefused
from ._step_builder import Steps
from ._steps import Step
from ._transactions import Transactions

__all__ = [
    "ALL", "Account", "AccountFlag", "AccountKind", "AccountLabel", "AccountType", "AlreadyBooked", "AsyncClient",
    "AsyncLedger", "AsyncTransactions", "Attempt", "BalanceAfter", "BalanceAt", "BookedStep", "ChangeEvent",
    "ChangeType", "Client", "Condition", "CreateStatus", "Created", "Declaration", "Error", "ErrorReason", "Events",
    "HistoryChanged", "Hold", "HoldEnded", "HoldState", "IdGenerator", "InvalidRequest", "Item", "ItemAmount",
    "ItemTotal", "KindAmount", "Ledger", "Leg", "LegRole", "Line", "NotAllowed", "OutcomeUnknown", "Overloaded",
    "Refused", "Source", "Split", "Statement", "Step", "StepKind", "StepRefusal", "StepRefused", "StepResult",
    "StepStatus", "Steps", "Transaction", "TransactionState", "Transactions", "Transfer", "TransferFlag",
    "TransferKind", "Unavailable", "account_id",
]  # fmt: skip
