"""Runs the `python` blocks of the README and of the page on single transfers as one program.

It uses the cluster that its environment variables name.

python3 tests/readme.py
"""

import re
from pathlib import Path
from types import SimpleNamespace
from unittest import TestCase

library = Path(__file__).parent.parent
program = {}
for page in (library / "README.md", library / "../../docs/reference/library-transfers.md"):
    text = page.read_text("utf-8")
    for block in re.finditer(r"^```python\n(.*?)^```", text, re.MULTILINE | re.DOTALL):
        # Blank lines in the place of the prose give a traceback the page's line numbers.
        source = "\n" * text.count("\n", 0, block.start(1)) + block[1]
        exec(compile(source, str(page), "exec"), program)  # noqa: S102 (running the page's code is the test)

# A node's refusal has its status and its advice once.
client, Refused, Transfer = program["client"], program["jangbu"].Refused, program["Transfer"]
with TestCase().assertRaisesRegex(Refused, r"^refused \(exceeds_refundable_amount\): [a-z ]+; the amount[^;]+$"):
    client.create_transfer(Transfer(client.next_id(), flags=["refund"], original_id=program["post"], amount=1))
assert "a new limit" in str(Refused("exceeds_credits", ""))


def store(events, cursor):
    if events:
        raise StopIteration


TestCase().assertRaises(StopIteration, program["follow"], SimpleNamespace(cursor="0-0", store=store))
