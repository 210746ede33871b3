"""A client for Jangbu, the highly available ledger. Payments are idempotent, so they are safe to retry.

Book a payment as a transaction under your own id, such as an order number. For a single transfer, choose an id and
store it before the first attempt. Retrying the same call with the same id is always safe.
"""

from ._async_client import AsyncClient
from ._client import Client
from ._codec import ALL
from ._conditions import Condition
from ._errors import Error, HistoryChanged, InvalidRequest, NotAllowed, OutcomeUnknown, Overloaded, Unavailable
from ._hook import Attempt
from ._ids import IdGenerator, account_id
from ._items import Item, Source, Split
from ._ledger import AsyncLedger, Ledger
from ._records import (
    Account,
    AccountKind,
    AccountLabel,
    BalanceAt,
    BookedStep,
    ChangeEvent,
    Created,
    Declaration,
    Events,
    Hold,
    ItemAmount,
    ItemTotal,
    Leg,
    StepRefusal,
    StepResult,
    Transaction,
    Transfer,
    TransferKind,
)
from ._refused import AlreadyBooked, HoldEnded, Refused, StepRefused
from ._steps import Step
from ._transactions import AsyncTransactions, Steps, Transactions

__all__ = [
    "ALL", "Account", "AccountKind", "AccountLabel", "AlreadyBooked", "AsyncClient", "AsyncLedger", "AsyncTransactions",
    "Attempt", "BalanceAt", "BookedStep", "ChangeEvent", "Client", "Condition", "Created", "Declaration", "Error",
    "Events", "HistoryChanged", "Hold", "HoldEnded", "IdGenerator", "InvalidRequest", "Item", "ItemAmount", "ItemTotal",
    "Ledger", "Leg", "NotAllowed", "OutcomeUnknown", "Overloaded", "Refused", "Source", "Split", "Step", "StepRefusal",
    "StepRefused", "StepResult", "Steps", "Transaction", "Transactions", "Transfer", "TransferKind", "Unavailable",
    "account_id",
]  # fmt: skip
