"""Runs the `python` blocks of the README and of the page on single transfers as one program.

It then makes the calls that those pages only mention. It uses the cluster that its environment variables name, which
must have the ledger of clients/rust/examples/eur.toml.

python3 tests/readme.py
"""

import re
from datetime import datetime, timezone
from pathlib import Path
from unittest import TestCase

from jangbu import Account, Condition, Item, Refused, StepRefused, Steps, Transfer

library = Path(__file__).parent.parent
program = {}


def run_blocks(page: Path) -> None:
    text = page.read_text("utf-8")
    for block in re.finditer(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        # Blank lines in the place of the prose give a traceback the page's line numbers.
        source = "\n" * text.count("\n", 0, block.start(1)) + block[1]
        exec(compile(source, str(page), "exec"), program)  # noqa: S102 (running the page's code is the test)


run_blocks(library / "README.md")
client = program["client"]
client.create_accounts([Account(id, ledger=700, code=1) for id in (1, 2, 3)])
run_blocks(library / "../../docs/reference/library-transfers.md")

# A node's refusal has its status and its advice once.
with TestCase().assertRaisesRegex(Refused, r"^refused \(exceeds_refundable_amount\): [a-z ]+; the amount[^;]+$"):
    client.create_transfer(Transfer(client.next_id(), flags=["refund"], original_id=program["post"], amount=1))
assert "a new limit" in str(Refused("exceeds_credits", ""))

eur = program["eur"]
wallet = eur.account("wallet:pia").id
coffee = [Item(amount=400, sources=["wallet:pia"], to="restaurant:luigi")]
with TestCase().assertRaisesRegex(StepRefused, "below_min_balance"):
    eur.hold("order:22", coffee, conditions=[Condition("wallet:pia", min_balance=3301)])
eur.hold("order:22", coffee, attempt=2, conditions=[Condition.unchanged(eur.account("wallet:pia"))])
steps = Steps("eur")
client.together(steps.void("order:22"), steps.hold("order:23", coffee))

assert client.get_account(wallet).to_json()["id"] == str(wallet)
assert client.get_balance_at(wallet, datetime(2020, 1, 1, tzinfo=timezone.utc)) is None
assert [hold.amount for hold in client.account_transfers(wallet, open=True, side="debit")] == [400]
assert [line.balance_after for line in client.account_transfers(wallet, posted_only=True)] == [5000, 3200, 3700]
assert not list(client.account_transfers(wallet, control=True, side="debit", reversed=True))
assert list(client.query_transfers(reference="A-17", ledger=700))
assert any(page.events for page in client.events("0-0", ledger=700))
