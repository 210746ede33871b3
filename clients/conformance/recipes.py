#!/usr/bin/env python3
"""Runs each page of docs/guides/recipes on the real cluster.

A page's `python` and `sh` blocks are a program of their own, which can import the index page's code as `common`. The
rows of a page's tables of postings must be among the transfers that the page books, in the same order.
"""

import ast
import os
import re
import subprocess
import sys
from pathlib import Path
from types import ModuleType
from uuid import uuid4

import jangbu
from cluster import NODES, dev

ROOT = Path(__file__).resolve().parents[2]
INDEX = ROOT / "docs/guides/recipes/README.md"
#: This page books on a cluster of its own, and has no table of postings.
TESTING = INDEX.with_name("testing.md")
#: After a refusal, these functions are called with a new transaction id, so they need no further attempt.
NEW_ID_EACH_TIME = {"payout.hold_balance", "promo-credit.sweep", "usage-credits.reserve", "usage-credits.expire_grants"}


def main():
    pages = [INDEX.with_name(name) for name in re.findall(r"^- \[.*?\]\((.*?)\)", INDEX.read_text("utf-8"), re.M)]
    assert sorted([INDEX, *pages]) == sorted(INDEX.parent.glob("*.md")), "the index must list each page once"

    # This is the shell of the tutorial, beside ./jangbu-dev. Its certificate is valid for all ledgers.
    os.chdir(Path(os.environ["CLUSTER"]).parent)
    shell = dev("env")
    os.environ.update(shell)
    client = jangbu.Client(NODES, ca=shell["JANGBU_CA"], certificate=shell["JANGBU_CERT"], key=shell["JANGBU_KEY"])

    sys.path.append(str(INDEX.parent))  # for cards.py
    sys.modules["common"] = ModuleType("common")
    run(INDEX, vars(sys.modules["common"]))
    for page in pages:
        newest = next(client.query_transfers(reversed=True, limit=1), None)
        run(page, {})
        if page != TESTING:
            check_postings(page, booked_after(client, newest.timestamp if newest else 0))
        print("ok", page.name)
    check_no_attempt_left(sys.modules["common"])


def run(page, variables):
    """Runs a page's blocks of code, with these global variables."""
    text = page.read_text("utf-8")
    for block in re.finditer(r"^```(python|sh)\n(.*?)^```", text, re.M | re.S):
        if block[1] == "sh":
            subprocess.run(["sh", "-ec", block[2]], check=True, stdout=subprocess.DEVNULL)
        else:
            # Blank lines in the place of the prose give a traceback the page's line numbers.
            source = "\n" * text.count("\n", 0, block.start(2)) + block[2]
            exec(compile(source, str(page), "exec"), variables)
            check_attempts(page, source)


def check_attempts(page, source):
    """Checks that each function that moves money can send another attempt. Otherwise, one refusal blocks it forever."""
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef) and page != INDEX:
            name, code = f"{page.stem}.{function.name}", ast.unparse(function)
            if re.search(r"transactions\.(pay|hold|capture|refund)\(|\.together\(", code):
                assert "attempt=" in code or name in NEW_ID_EACH_TIME, f"{name} always sends attempt 1"


def booked_after(client, timestamp):
    """Returns the later transfers as a table shows them: the names of both accounts, and the amount."""
    names = {account.id: account.memo for account in client.query_accounts(since=timestamp + 1)}
    return [
        (names[transfer.debit_account_id], names[transfer.credit_account_id], f"{transfer.amount / 100:.2f}")
        for transfer in client.query_transfers(since=timestamp + 1)
    ]


def check_postings(page, booked):
    """Checks that the rows of a page's tables of postings are among the booked transfers, in their order."""
    tables = re.findall(r"\| debit \| credit \| amount \|.*\n.*\n((?:\|.*\n)+)", page.read_text("utf-8"))
    assert tables, f"{page.name} has no table of postings"
    for row in "".join(tables).splitlines():
        posting = tuple(cell.strip() for cell in row.split("|")[2:5])
        assert posting in booked, f"{page.name} shows {posting}, but the transfers from there on are {booked}"
        booked = booked[booked.index(posting) + 1 :]


def check_no_attempt_left(common):
    """Follows "If no attempt is left" in docs/reference/transactions.md, with the recipes' setup."""
    ledger = 120
    transactions, steps = common.client.transactions(ledger), jangbu.Steps(ledger)
    alice = common.wallet_with(ledger, "alice", 50_00)
    bank, shop = common.open_account(ledger, "bank"), common.open_account(ledger, "shop")

    # An attacker uses up the capture's attempts, and the shop's own capture is refused.
    with common.refused("transaction_not_found"):
        transactions.capture("order-18", jangbu.ALL, attempt=65_535)
    transactions.hold("order-18", [jangbu.Item(amount=50_00, code=2, sources=[jangbu.Source(alice)], to=shop)])
    with common.refused("attempt_already_refused"):
        transactions.capture("order-18", jangbu.ALL)

    nothing = jangbu.Item(amount=0, code=30, sources=[jangbu.Source(bank)], to=shop)
    common.client.together(steps.capture("order-18", jangbu.ALL), steps.pay(f"unblock:{uuid4()}", [nothing]))
    assert common.balance(shop) == 50_00
    assert transactions.capture("order-18", jangbu.ALL).status == "exists"
    print("ok a step with no attempt left")


main()
