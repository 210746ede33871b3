"""The filters of the lists of accounts and transfers, as keyword arguments and as the parameters of a URL."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Any, Literal, TypedDict

from ._codec import checked_int, checked_text, checked_time
from ._errors import InvalidRequest


class _CommonFilters(TypedDict, total=False):
    since: datetime | int
    until: datetime | int
    reversed: bool
    code: int
    user_data_128: int
    user_data_64: int
    user_data_32: int


class QueryFilters(_CommonFilters, total=False):
    """The filters of `query_accounts` and `query_transfers`."""

    reference: str
    ledger: int


class AccountTransfersFilters(_CommonFilters, total=False):
    """The filters of `account_transfers`."""

    side: Literal["debit", "credit"]
    control: bool
    open: bool
    posted_only: bool


def checked_filters(filters: Mapping[str, object], known: Collection[str]) -> dict[str, Any]:
    """Returns the filters of a list as the parameters of a URL. Raises if one is unknown or invalid."""
    query: dict[str, Any] = {}
    for key, value in filters.items():
        if key == "timeout":
            raise InvalidRequest(key, "is not a filter; use `with_timeout`")
        if key not in known:
            raise InvalidRequest(key, f"is not a filter of this call; valid filters are {', '.join(known)}")
        if key in ("reference", "side"):
            query[key] = checked_text(key, value)
        elif key in ("reversed", "control", "open", "posted_only"):
            if not isinstance(value, bool):
                raise InvalidRequest(key, "must be a bool")
            query[key] = str(value).lower()
        elif key in ("since", "until"):
            query[key] = checked_time(key, value)
        else:
            query[key] = checked_int(key, value)
    return query
