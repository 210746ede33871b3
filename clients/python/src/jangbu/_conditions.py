"""The conditions that make a step depend on the balances of accounts.

Only the type and the range of each value are checked here. A node checks that a condition has exactly one requirement.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from ._codec import checked_int, checked_signed
from ._errors import InvalidRequest
from ._names import checked_account
from ._records import Account

_BALANCES = ("debits_pending", "debits_posted", "credits_pending", "credits_posted")


@dataclass(init=False)
class Condition:
    """A condition on one account in the step's ledger. If it isn't met, the step raises `StepRefused`.

    Pass exactly one of the four bounds, or call `Condition.unchanged`. Bounds are inclusive, are given in the ledger's
    smallest unit, and are checked after the step's last leg.
    """

    #: The account's id or name.
    account_id: int | str
    #: The minimum of the posted credits minus the posted and pending debits. It may be negative.
    min_balance: int | None
    #: The maximum of the posted and pending credits minus the posted debits. It may be negative.
    max_balance: int | None
    #: The maximum of the posted and pending debits, since the account was created.
    max_debits: int | None
    #: The maximum of the posted and pending credits, since the account was created.
    max_credits: int | None
    _expected: Account | None

    def __init__(
        self,
        account_id: int | str,
        *,
        min_balance: int | None = None,
        max_balance: int | None = None,
        max_debits: int | None = None,
        max_credits: int | None = None,
    ):
        self.account_id = account_id
        self.min_balance = min_balance
        self.max_balance = max_balance
        self.max_debits = max_debits
        self.max_credits = max_credits
        self._expected = None

    @classmethod
    def unchanged(cls, account: Account) -> Condition:
        """Requires that the account's four totals still match those in `account` before the step's first leg.

        Raises `InvalidRequest` if `account` isn't an `Account`, for example because `get_account` returned `None`.
        """
        if not isinstance(account, Account):
            raise InvalidRequest("account", "must be a jangbu.Account, as returned by `get_account`")
        condition = cls(account.id)
        condition._expected = account
        return condition

    def _to_json(self, path: str) -> dict[str, Any]:
        body: dict[str, Any] = {"account_id": checked_account(f"{path}.account_id", self.account_id)}
        if self.min_balance is not None:
            body["min_balance"] = checked_signed(f"{path}.min_balance", self.min_balance)
        if self.max_balance is not None:
            body["max_balance"] = checked_signed(f"{path}.max_balance", self.max_balance)
        if self.max_debits is not None:
            body["max_debits"] = str(checked_int(f"{path}.max_debits", self.max_debits))
        if self.max_credits is not None:
            body["max_credits"] = str(checked_int(f"{path}.max_credits", self.max_credits))
        if self._expected is not None:
            body["unchanged"] = {
                name: str(checked_int(f"{path}.unchanged.{name}", getattr(self._expected, name))) for name in _BALANCES
            }
        return body
