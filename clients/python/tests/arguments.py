"""A read checks its arguments as a write does: none may change the meaning of its URL.

python3 tests/arguments.py
"""

import sys
from datetime import datetime
from pathlib import Path
from unittest import TestCase

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))
import jangbu  # noqa: E402

client = jangbu.Client(["127.0.0.1:1"], timeout=0.05)
for field, call in [
    ("id", client.get_account),
    ("id", client.get_transfer),
    ("id", client.account_transfers),
    ("ids", lambda value: client.lookup_accounts([value])),
    ("at", lambda value: client.get_balance_at(1, value)),
    ("after", lambda value: next(client.events(value))),
    ("since", lambda value: client.query_transfers(since=value)),
    ("limit", lambda value: client.query_transfers(limit=value)),
]:
    for value in ("3?read=local#", 2.0**53, datetime(2026, 2, 1)):
        with TestCase().assertRaisesRegex(jangbu.InvalidRequest, f": {field}: "):
            call(value)
with TestCase().assertRaisesRegex(jangbu.InvalidRequest, ": read: "):
    jangbu.Client(["127.0.0.1:1"], read="local#")
