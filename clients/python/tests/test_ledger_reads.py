"""The responses to the reads of a ledger that a real node rarely sends: empty pages, and those to other requests."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

sys.path.insert(0, str(Path(__file__).parents[2] / "conformance"))
from node import Node

import jangbu

ACCOUNTS = "/v1/ledgers/eur/accounts"
ABSENT = {"status": 404, "reason": "NOT_FOUND", "done": "no", "read_at": {}}


@contextmanager
def scripted_ledger(answers: list[Any], paths: list[str]) -> Iterator[jangbu.Ledger]:
    """Returns the ledger `eur` of a node that has these responses, and adds the path of each request to `paths`."""
    node = Node(0, answers, lambda request: paths.append(request.path))
    with closing(node), jangbu.Client([f"http://{node.address}"], timeout=60, attempt_timeout=20) as client:
        yield client.ledger("eur")


def page(kind: str, *ids: int, **fields: str) -> dict[str, Any]:
    accounts = [{"id": str(id), "ledger": 978, "ledger_name": "eur", "code": 1, "kind": kind} for id in ids]
    return {"status": 200, "json": {"accounts": accounts, **fields}}


def test_a_list_of_accounts_continues_after_an_empty_page_and_ignores_another_kind() -> None:
    first, second = f"{ACCOUNTS}?kind=wallet&max_balance=0&read=linearizable", f"{ACCOUNTS}?since=5"
    paths: list[str] = []
    with scripted_ledger([page("wallet", next=second), page("bank", 1), page("wallet", 2, 3)], paths) as eur:
        assert [account.id for account in eur.accounts("wallet", max_balance=0)] == [2, 3]
    assert paths == [first, second, second]


def test_a_statement_is_absent_only_if_the_error_has_its_id() -> None:
    paths: list[str] = []
    answers = [{**ABSENT, "id": "18"}, {**ABSENT, "id": "17"}]
    with scripted_ledger(answers, paths) as eur, pytest.raises(jangbu.InvalidRequest):
        eur.statement(17)
    assert paths == [f"{ACCOUNTS}/17/statement?read=linearizable"] * 2
