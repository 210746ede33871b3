"""`mypy --strict` rejects misspelled values and options, and accepts the correct ones."""

import re
import subprocess
import sys
from pathlib import Path

PREAMBLE = """\
import jangbu

client = jangbu.Client.from_env()
eur = client.ledger("eur")
async_eur = jangbu.AsyncClient.from_env().ledger("eur")
result: jangbu.StepResult
refused: jangbu.StepRefused
created: jangbu.Created
account: jangbu.Account
event: jangbu.ChangeEvent
not_allowed: jangbu.NotAllowed
"""

#: Each expression has a correct form, and a mistake.
EXPRESSIONS = [
    ('result.state == "held"', 'result.state == "hold"'),
    ('result.status == "exists"', 'result.status == "exist"'),
    ('result.step == "pay"', 'result.step == "payment"'),
    ('refused.cause == "exceeds_credits"', 'refused.cause == "insufficient_funds"'),
    ('refused.status == "exceeds_credits"', 'refused.status == "insufficient_funds"'),
    ('refused.state == "voided"', 'refused.state == "cancelled"'),
    ('created.status == "created"', 'created.status == "ok"'),
    ('not_allowed.reason == "ROLE_MISSING"', 'not_allowed.reason == "role_missing"'),
    ('event.type == "two_phase_posted"', 'event.type == "posted"'),
    ('account.flags[0] == "frozen"', 'account.flags[0] == "freeze"'),
    ('jangbu.Transfer(1, flags=["pending"])', 'jangbu.Transfer(1, flags=["hold"])'),
    ('eur.pay("a", [], attempt=2)', 'eur.pay("a", [], atempt=2)'),
    ('eur.hold("a", [], timeout=60)', 'eur.hold("a", [], effective_at=0)'),
    ('eur.refund("a", "b", {"food": 7}, paid_by="goodwill")', 'eur.capture("a", jangbu.ALL, paid_by="goodwill")'),
    ('async_eur.void("a", memo="late")', 'async_eur.void("a", conditions=[])'),
    ('jangbu.Steps("eur").void("a")', 'jangbu.Steps("eur").void("a", attempt=2)'),
    ('client.query_transfers(reference="A-17")', 'client.query_transfers(refrence="A-17")'),
    ('client.account_transfers(1, side="debit")', 'client.account_transfers(1, side="debits")'),
]


def test_mypy_reports_exactly_the_mistakes(tmp_path: Path) -> None:
    lines = PREAMBLE.splitlines()
    for correct, mistake in EXPRESSIONS:
        lines += [f"print({correct})", f"print({mistake})"]
    (tmp_path / "program.py").write_text("\n".join(lines))

    # mypy finds the library on the PYTHONPATH that conftest.py has set.
    command = [sys.executable, "-m", "mypy", "--strict", "program.py"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    line_numbers = re.findall(r"^program\.py:(\d+): error", report, re.MULTILINE)
    rejected = {lines[int(number) - 1] for number in line_numbers}
    assert rejected == {f"print({mistake})" for _, mistake in EXPRESSIONS}, report
