"""A client of Jangbu, the ledger that stays available: payments that are safe to repeat.

Choose a transfer's id and store it before the first attempt. From then on, the same call is always safe to repeat.
"""

from ._async_client import AsyncClient
from ._client import Client
from ._codec import ALL
from ._errors import Error, HistoryChanged, InvalidRequest, NotAllowed, OutcomeUnknown, Overloaded, Unavailable
from ._ids import IdGenerator
from ._records import Account, BalanceAt, ChangeEvent, Created, Events, Hold, Transfer
from ._refused import Refused

__all__ = [
    "ALL", "Account", "AsyncClient", "BalanceAt", "ChangeEvent", "Client", "Created", "Error", "Events",
    "HistoryChanged", "Hold", "IdGenerator", "InvalidRequest", "NotAllowed", "OutcomeUnknown", "Overloaded", "Refused",
    "Transfer", "Unavailable",
]  # fmt: skip
