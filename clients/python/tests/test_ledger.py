"""Refunds with `paid_by`, statements, balances, account lists and change events, on a real node."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

import jangbu
from jangbu import Item, Ledger, Source, Split

if TYPE_CHECKING:
    from jangbu.pytest_plugin import LedgerFactory

pytest_plugins = ["jangbu.pytest_plugin"]

FEE = Split("fees", kind="fee", share="10/100")
MEAL = Item("food", 20_00, sources=["wallet:alice"], to="restaurant:luigi", splits=[FEE])


@pytest.fixture
def eur(jangbu_ledger: LedgerFactory) -> Ledger:
    """Returns a new ledger, in which Alice has 50.00."""
    ledger = jangbu_ledger(Path(__file__).with_name("eur.toml"))
    top_up(ledger, "wallet:alice", 50_00)
    return ledger


def top_up(ledger: Ledger, account: str, amount: int) -> None:
    ledger.pay(f"top-up:{account}", [Item(amount=amount, sources=["bank"], to=account)])


def balances(ledger: Ledger, *names: str) -> list[int]:
    return [ledger.account(name).balance for name in names]


def test_a_goodwill_refund_leaves_the_payees_unchanged(eur: Ledger) -> None:
    eur.pay("order:1", [MEAL])
    eur.refund("order:1", "case-1", {"food": 7_00}, paid_by="goodwill")
    assert balances(eur, "wallet:alice", "restaurant:luigi", "fees", "goodwill") == [37_00, 18_00, 2_00, -7_00]

    assert eur.refund("order:1", "case-1", {"food": 7_00}, paid_by="goodwill").status == "exists"
    with pytest.raises(jangbu.AlreadyBooked):
        eur.refund("order:1", "case-1", {"food": 7_00})

    eur.refund("order:1", "case-2", {"food": 1_00})
    assert balances(eur, "wallet:alice", "restaurant:luigi", "fees") == [38_00, 17_10, 1_90]


def test_a_refund_that_the_restaurant_pays_keeps_the_fee_and_returns_promo_credit(eur: Ledger) -> None:
    top_up(eur, "promo:alice", 5_00)
    top_up(eur, "restaurant:luigi", 2_00)
    sources = [Source("promo:alice", up_to_balance=True), Source("wallet:alice")]
    eur.pay("order:1", [Item("food", 20_00, sources=sources, to="restaurant:luigi", splits=[FEE])])
    eur.refund("order:1", "case-1", jangbu.ALL, paid_by="restaurant:luigi")
    assert balances(eur, "wallet:alice", "promo:alice", "restaurant:luigi", "fees") == [50_00, 5_00, 0, 2_00]


def test_the_account_that_pays_a_refund_obeys_its_limit(eur: Ledger) -> None:
    eur.pay("order:1", [MEAL])
    with pytest.raises(jangbu.StepRefused) as raised:
        eur.refund("order:1", "case-1", {"food": 7_00}, paid_by="fees")
    assert (raised.value.cause, raised.value.account_name) == ("exceeds_credits", "fees")


def test_a_result_has_the_balances_after_its_step_if_legs_are_requested(eur: Ledger) -> None:
    assert eur.pay("order:1", [MEAL]).balances == ()
    eur.pay("order:2", [MEAL])
    retried = eur.pay("order:1", [MEAL], include_legs=True)
    after = {each.account_name: each.balance for each in retried.balances}
    assert after == {"wallet:alice": 30_00, "restaurant:luigi": 18_00, "fees": 2_00}


def test_the_pages_of_a_statement_have_each_step_once(eur: Ledger) -> None:
    eur.pay("order:1", [MEAL])
    eur.hold("order:2", [Item("food", 20_00, sources=["wallet:alice"], to="restaurant:luigi")])
    eur.capture("order:2", [Item("food", 10_00, splits=[FEE])])
    eur.refund("order:1", "case-1", {"food": 5_00})

    page = eur.statement("restaurant:luigi", limit=1)
    lines = list(page.lines)
    while page.next_until is not None:
        page = eur.statement("restaurant:luigi", limit=1, until=page.next_until)
        lines += page.lines
    assert [(line.transaction_id, line.step, line.amount, line.balance_after) for line in lines] == [
        ("order:1", "refund", -4_50, 22_50),
        ("order:2", "capture", 9_00, 27_00),
        ("order:1", "pay", 18_00, 18_00),
    ]
    assert [(part.kind, part.amount) for part in lines[2].by_kind] == [("food", 20_00), ("fee", -2_00)]
    assert list(eur.statement(eur.account("restaurant:luigi").id).lines) == lines
    assert list(eur.statement("restaurant:luigi", since=lines[0].timestamp).lines) == lines[:1]


def test_an_unopened_name_has_an_empty_statement_and_an_unknown_id_has_none(eur: Ledger) -> None:
    assert eur.statement("wallet:bob") == jangbu.Statement(lines=())
    with pytest.raises(jangbu.InvalidRequest):
        eur.statement(17)


def test_the_accounts_of_a_kind_are_filtered_by_inclusive_bounds(eur: Ledger) -> None:
    top_up(eur, "wallet:bob", 10_00)
    eur.open("wallet:carol")

    def names(kind: str, **filters: int) -> list[str | None]:
        return [account.name for account in eur.accounts(kind, **filters)]

    assert names("wallet") == ["wallet:alice", "wallet:bob", "wallet:carol"]
    assert names("wallet", limit=2) == ["wallet:alice", "wallet:bob"]
    assert names("wallet", min_balance=10_00, max_balance=10_00) == ["wallet:bob"]
    assert names("wallet", max_balance=0) == ["wallet:carol"]
    assert names("bank", min_balance=0) == []
    assert names("bank", min_balance=-60_00) == ["bank"]


def test_the_events_of_a_ledger_are_only_its_own(eur: Ledger, jangbu_ledger: LedgerFactory) -> None:
    other = jangbu_ledger(Path(__file__).with_name("eur.toml"))
    top_up(other, "wallet:bob", 1_00)
    page = next(page for page in other.events() if page.events)
    assert [event.transfer.credit_account_name for event in page.events] == ["wallet:bob"]


def test_the_asyncio_client_has_the_same_calls(
    eur: Ledger, jangbu_environment: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in jangbu_environment.items():
        monkeypatch.setenv(name, value)

    async def check() -> None:
        async with jangbu.AsyncClient.from_env(timeout=60) as client:
            ledger = client.ledger(eur.ledger)
            await ledger.pay("order:1", [MEAL])
            await ledger.refund("order:1", "case-1", {"food": 7_00}, paid_by="goodwill")
            statement = await ledger.statement("wallet:alice")
            assert [line.amount for line in statement.lines] == [7_00, -20_00, 50_00]
            assert [account.balance async for account in ledger.accounts("goodwill")] == [-7_00]
            async for page in ledger.events():
                if page.events:
                    assert page.events[0].transfer.amount == 50_00
                    break

    asyncio.run(check())
