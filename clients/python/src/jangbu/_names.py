"""Checks the ledgers and the accounts of a call, each of which is a number or a name.

A number is always an `int`, and a name is always a `str`. A name begins with a letter, so a node never reads it as a
number, and it has only characters that need no escaping in a URL's path.

Not here: the kinds and key formats of a ledger, which only a node knows.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from ._codec import checked_int
from ._errors import InvalidRequest

_NAME_LENGTH_MAX = 64
_WORD = re.compile(r"[a-z][a-z0-9_]*")
#: The lookahead refuses a UUID without hyphens, which would otherwise pass for a kind if it began with a letter.
_ACCOUNT_NAME = re.compile(rf"(?![0-9a-f]{{32}}$){_WORD.pattern}(:[A-Za-z0-9._-]+)*")


def checked_ledger(value: object) -> int | str:
    """Returns a ledger's number or name."""
    if isinstance(value, str):
        return _matching("ledger", value, _WORD, "must be an int, or a ledger's name such as eur")
    return checked_int("ledger", value, 32)


def checked_kind(field: str, value: object) -> str:
    """Returns the name of a kind of transfer or of account."""
    return _matching(field, value, _WORD, "must be the name of a kind, such as top_up or wallet")


def checked_account(field: str, value: object) -> str:
    """Returns an account's id or name, as JSON has it."""
    if isinstance(value, str):
        return checked_account_name(field, value)
    return str(checked_int(field, value))


def checked_account_name(field: str, value: object) -> str:
    expected = (
        f"must be a name such as bank or wallet:alice, of at most {_NAME_LENGTH_MAX} characters, "
        "with only A-Za-z0-9._- in each part of its key; an id is an int, never a str"
    )
    return _matching(field, value, _ACCOUNT_NAME, expected)


def is_in_ledger(record: Mapping[str, Any], ledger: int | str) -> bool:
    """Returns whether a record of a response can belong to the ledger. Only some records have their ledger's name."""
    if isinstance(ledger, str):
        return record.get("ledger_name") in (None, ledger)
    return record.get("ledger") == ledger


def _matching(field: str, value: object, pattern: re.Pattern[str], expected: str) -> str:
    if not isinstance(value, str) or len(value) > _NAME_LENGTH_MAX or not pattern.fullmatch(value):
        raise InvalidRequest(field, expected)
    return str.__str__(value)  # an enum would be formatted as its name
