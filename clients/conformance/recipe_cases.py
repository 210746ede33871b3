"""Checks what the recipes say about refusals, replays and races.

`recipes.py` runs a page, and passes its module to the function with the page's name. Each function continues from the
balances that its page has left.
"""

import json
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import date
from types import ModuleType
from typing import Any
from unittest import TestCase, mock
from uuid import uuid4

import jangbu
from jangbu import ALL, AlreadyBooked, Client, Condition, HoldEnded, Item, Ledger, Source, Split, StepRefused, Steps

raises = TestCase().assertRaisesRegex


@contextmanager
def refused(status: str) -> Iterator[None]:
    try:
        yield
    except jangbu.Refused as refusal:
        assert refusal.status == status, refusal
    else:
        raise AssertionError(f"not refused with {status}")


def twice(function: Callable[..., Any], *arguments: Any, **keywords: Any) -> list[Any]:
    """Calls a function from two threads concurrently, and returns both results."""
    with ThreadPoolExecutor() as threads:
        calls = [threads.submit(function, *arguments, **keywords) for _ in range(2)]
        return [call.result() for call in calls]


def control(ledger: Ledger, name: str, flag: str, limit: int | None = None) -> None:
    """Sends a control transfer for a named account."""
    bank, account = ledger.account("bank"), ledger.open(name)
    with Client.from_env() as client:
        transfer = jangbu.Transfer(client.next_id(), account.id, bank.id, 0, bank.ledger, 20, flags=[flag], limit=limit)
        client.create_transfer(transfer)


@contextmanager
def frozen(ledger: Ledger, name: str) -> Iterator[None]:
    control(ledger, name, "freezing")
    yield
    control(ledger, name, "unfreezing")


def payment(payer: str, payee: str, amount: int) -> list[Item]:
    return [Item(amount=amount, sources=[payer], to=payee)]


def top_up(ledger: Ledger, name: str, amount: int) -> None:
    ledger.pay(f"deposit:{uuid4()}", payment("bank", name, amount))


def balances(ledger: Ledger, *names: str) -> list[int]:
    return [ledger.account(name).balance for name in names]


def held(ledger: Ledger, name: str) -> int:
    return ledger.account(name).debits_pending


def wallet(page: ModuleType) -> None:
    with refused("exceeds_credits"):
        page.pay("A-2", "alice", "kim", 40_00)
    page.top_up("D-2", "alice", 10_00)
    with refused("exceeds_credits"):
        page.pay("A-2", "alice", "kim", 40_00)
    assert page.pay("A-2", "alice", "kim", 40_00, attempt=2).status == "created"
    assert page.pay("A-2", "alice", "kim", 40_00, attempt=3).status == "exists"

    with refused("account_not_found"):
        page.top_up("D-3", "bob", 20_00)
    page.ledger.open("wallet:bob")
    page.top_up("D-3", "bob", 20_00)
    page.ledger.void("deposit:D-4")
    with refused("transaction_voided"):
        page.top_up("D-4", "bob", 5_00)
    assert balances(page.ledger, "wallet:alice", "wallet:bob") == [8_00, 20_00]


def checkout(page: ModuleType) -> None:
    alice, dan = "wallet:alice", "driver:dan"
    page.capture("ride:17", alice, dan, 21_50, tip=2_00)
    with raises(AlreadyBooked, "already captured"):
        page.hold("ride:17", alice, 20_00)
    assert balances(page.ledger, alice, dan, "clearing") == [26_50, 15_77, 0]

    page.hold("ride:18", alice, 20_00)
    with refused("exceeds_credits"):
        page.capture("ride:18", alice, dan, 18_00, tip=10_00)
    page.capture("ride:18", alice, dan, 18_00, tip=8_00, attempt=2)
    assert (page.ledger.account(alice).balance, held(page.ledger, alice)) == (50, 0)

    page.hold("ride:19", alice, 50)
    for ride in ("ride:19", "ride:20"):
        page.ledger.void(ride)
        with raises(HoldEnded, "voided"):
            page.hold(ride, alice, 50)


def refund(page: ModuleType) -> None:
    assert page.ledger.refund("order:1", "case-2", {"meal": 5_00}, paid_by="goodwill").status == "exists"
    with refused("exceeds_refundable_amount"):
        page.ledger.refund("order:1", "case-4", {"meal": 1}, paid_by="goodwill")
    assert balances(page.ledger, "wallet:alice", "restaurant:luigi", "goodwill") == [50_00, 3_70, -5_00]


def statements(page: ModuleType) -> None:
    first = page.ledger.statement("wallet:alice", limit=1)
    second = page.ledger.statement("wallet:alice", limit=1, until=first.next_until)
    assert [line.memo for line in (*first.lines, *second.lines)] == ["Green tea", "Top-up"]


def must_succeed(page: ModuleType) -> None:
    assert page.insist(page.ledger.refund, "order:1", "case-1", ALL).status == "exists"
    assert balances(page.ledger, "shop:kim") == [10_00]

    # An attacker uses up a capture's attempts. The remedy is "If no attempt is left" in the reference.
    with refused("transaction_not_found"):
        page.ledger.capture("order:3", ALL, attempt=65_535)
    page.ledger.hold("order:3", payment("bank", "shop:lee", 50_00))
    with refused("attempt_already_refused"):
        page.insist(page.ledger.capture, "order:3", ALL)
    steps = Steps("insisting")
    group = [steps.capture("order:3", ALL), steps.pay(f"unblock:{uuid4()}", payment("bank", "shop:lee", 0))]
    with Client.from_env() as client:
        page.insist(client.together, *group)
    assert page.ledger.capture("order:3", ALL).status == "exists"
    assert balances(page.ledger, "shop:lee") == [50_00]


def late_tip(page: ModuleType) -> None:
    tip = Item("tip", 2_00, sources=["wallet:alice"], to="courier:carl")
    with raises(AlreadyBooked, "its own transaction"):
        page.ledger.capture("order:17", [Item("delivery", 3_00), tip])
    page.tip(17, "wallet:alice", "courier:carl", 2_00)
    with raises(AlreadyBooked, "tip:17"):
        page.tip(17, "wallet:alice", "courier:carl", 5_00)
    page.ledger.refund("order:17", "case-1", ALL)
    assert balances(page.ledger, "courier:carl") == [2_00]


def two_sellers(page: ModuleType) -> None:
    page.ledger.hold("order:3", [Item("basket", 45_00, sources=["wallet:alice"], to="clearing")])
    with frozen(page.ledger, "seller:lamps"), refused("debit_account_frozen"):
        page.ledger.capture("order:3", [Item("basket", 40_00), *page.sales(page.lines, "clearing")])
    assert balances(page.ledger, "wallet:alice", "seller:lamps", "seller:books") == [70_00, 0, 18_00]


def promo_credit(page: ModuleType) -> None:
    march, april = "promo:alice:2027-03", "promo:alice:2027-04"
    assert page.ledger.account(april).timestamp == 0, "an optional source was opened"
    page.grant("spring", "alice", 3_00, "2027-04")
    page.pay("order:1", "alice", "shop:kim", 12_00, ["2027-03", "2027-04"])
    with raises(AlreadyBooked, "order:1"):
        page.pay("order:1", "alice", "shop:kim", 12_00, ["2027-04"])

    page.ledger.refund("order:1", "case-2", ALL)
    page.sweep("2027-04-01")  # A second run on the same day leaves the returned credit for the next day.
    assert balances(page.ledger, march) == [3_00]
    page.sweep("2027-04-02")
    assert balances(page.ledger, march, april, "wallet:alice") == [0, 3_00, 50_00]


def cashback(page: ModuleType) -> None:
    with refused("below_min_balance"):
        page.buy("order:3", "wallet:alice", "shop:kim", 45_00)

    top_up(page.ledger, "wallet:bob", 45_00)
    split = Split("wallet:bob", kind="cashback", share="10/100")
    page.ledger.pay("order:4", [Item("goods", 45_00, sources=["wallet:bob"], to="shop:kim", splits=[split])])
    page.ledger.pay("order:5", payment("wallet:bob", "shop:lee", 4_50))
    with refused("exceeds_credits"):
        page.ledger.refund("order:4", "case-2", ALL)
    page.ledger.refund("order:4", "case-2", ALL, paid_by="marketing", attempt=2)
    assert balances(page.ledger, "wallet:bob") == [45_00]


def payout(page: ModuleType) -> None:
    silent_bank = mock.Mock(side_effect=TimeoutError("no response"))
    top_up(page.ledger, "seller:42", 30_00)

    # The page has captured this week's hold. A rerun reports the same total, and doesn't call the bank.
    item = Item("payout", ALL, sources=[Source("seller:42", up_to_balance=True)], to="bank")
    with raises(AlreadyBooked, "already captured"):
        page.ledger.hold("payout:42:2026-W47", [item])
    assert page.pay_out([42], "2026-W47", silent_bank) == 80_00
    assert (page.ledger.account("seller:42").balance, held(page.ledger, "seller:42")) == (30_00, 0)

    with raises(TimeoutError, "no response"):
        page.pay_out([42], "2026-W48", silent_bank)
    top_up(page.ledger, "seller:42", 15_00)
    with frozen(page.ledger, "seller:42"):
        assert page.pay_out([42], "2026-W48", silent_bank) == 0
    assert page.pay_out([42], "2026-W48", lambda key, amount: True) == 30_00

    assert page.pay_out([42], "2026-W49", lambda key, amount: False) == 0
    assert page.pay_out([42], "2026-W49", silent_bank) == 0
    assert page.pay_out([42], "2026-W50", lambda key, amount: True) == 15_00
    assert page.pay_out([42], "2026-W51", silent_bank) == 0


def refund_after_payout(page: ModuleType) -> None:
    page.ledger.refund("order:2", "case-2", ALL)
    with refused("sources_insufficient"):
        page.ledger.pay("payout:3", [page.payout])

    # A wallet's kind isn't `unlimited`, so it stands in for a seller with a limit.
    page.ledger.pay("order:3", payment("wallet:alice", "wallet:lee", 30_00))
    page.ledger.pay("payout:4", payment("wallet:lee", "bank", 30_00))
    with refused("exceeds_credits"):
        page.ledger.refund("order:3", "case-3", ALL)
    control(page.ledger, "wallet:lee", "setting_limit", limit=100_00)
    page.ledger.refund("order:3", "case-3", ALL, attempt=2)
    assert balances(page.ledger, "wallet:lee") == [-30_00]


def limits(page: ModuleType) -> None:
    monday, tuesday = date(2026, 11, 2), date(2026, 11, 3)
    with refused("below_min_balance"):
        minimum = Condition("card:alice", min_balance=10_00)
        page.ledger.pay("withdrawal:2", payment("card:alice", "bank", 1), conditions=[minimum])
    with refused("above_max_balance"):
        page.top_up("D-2", "card:alice", 290_01)
    page.top_up("D-3", "card:alice", 250_00)

    with raises(StepRefused, "above_max_debits") as daily:
        page.hold("order:2", "alice", 10_01, monday)
    page.hold("order:3", "alice", 60_00, tuesday)
    with raises(StepRefused, "above_max_debits") as monthly:
        page.hold("order:4", "alice", 1, tuesday)
    assert daily.exception.account_name == "cap:alice:2026-11-02"
    assert monthly.exception.account_name == "cap:alice:2026-11"
    with refused("sources_insufficient"):
        page.capture("order:3", 60_01)
    page.capture("order:3", 60_00, attempt=2)

    # A top-up arrives between the first read and the write, so the second attempt uses the new balance.
    stale = page.ledger.account("card:alice")
    page.top_up("D-4", "card:alice", 50_00)
    with mock.patch.object(page.ledger, "account", side_effect=[stale, page.ledger.account("card:alice")]):
        assert page.pay_interest("2026-12", "card:alice") == 2_50
    assert twice(page.pay_interest, "2026-12", "card:alice") == [2_50, 2_50]
    assert twice(page.pay_interest, "2027-01", "card:alice") == [2_52, 2_52]


def usage_credits(page: ModuleType) -> None:
    months = ["2026-11", "2026-12"]
    assert not page.allowance.charge(1)
    assert page.reserve("allowance:1", "acme", "key-1", 10_00, 15_00, months) is None

    page.reserve("allowance:2", "acme", "key-1", 12_00, 15_00, months)
    with refused("above_max_credits"):
        page.reserve("allowance:3", "acme", "key-1", 1, 15_00, months)
    page.reserve("allowance:4", "acme", "key-1", 10_00, 15_00, ["2026-12"]).settle()
    with refused("sources_insufficient"):
        page.reserve("allowance:5", "stranger", "key-2", 1, 15_00, months)


def cards(page: ModuleType) -> None:
    """Checks the page's final balance. `card_model.py` tests the processor."""
    assert (page.ledger.account("funding:acme").balance, held(page.ledger, "funding:acme")) == (-248_00, 0)


def split_shipments(page: ModuleType) -> None:
    page.ship("order-1", 1, "wallet:alice", 30_00, rest=20_00)
    with raises(AlreadyBooked, "already captured"):
        page.reserve("order-1", "wallet:alice", 50_00)
    assert balances(page.ledger, "wallet:alice", "shop") == [0, 50_00]

    bob = "wallet:bob"
    top_up(page.ledger, bob, 100_00)
    page.reserve("order-2", bob, 50_00)
    twice(page.ship, "order-2", 1, bob, 30_00, rest=20_00)
    twice(page.cancel, "order-2")
    page.ship("order-2", 1, bob, 30_00, rest=20_00)
    with refused("transaction_voided"):
        page.ship("order-2", 2, bob, 10_00, rest=10_00)
    assert (page.ledger.account(bob).balance, held(page.ledger, bob)) == (70_00, 0)

    page.reserve("order-3", bob, 50_00)
    with frozen(page.ledger, bob):
        with refused("debit_account_frozen"):
            page.ship("order-3", 1, bob, 30_00, rest=20_00)
        page.ship("order-3", 1, bob, 30_00, rest=0)
    assert (page.ledger.account(bob).balance, held(page.ledger, bob)) == (40_00, 0)

    holds = [page.steps.hold(f"order-4:{parcel}", page.goods(bob, 10_00)) for parcel in ("book", "lamp")]
    page.client.together(*holds)
    page.ledger.capture("order-4:lamp", ALL)
    assert [result.state for result in page.client.together(*holds)] == ["held", "posted"]
    page.ledger.void("order-4:book")
    with raises(HoldEnded, "order-4:book"):
        page.client.together(*holds)


def increasing_a_hold(page: ModuleType) -> None:
    alice = "wallet:alice"
    with refused("exceeds_credits"):
        page.increase_hold("stay-1", 2, alice, 80_00)
    assert held(page.ledger, alice) == 60_00
    assert twice(page.increase_hold, "stay-1", 2, alice, 70_00, attempt=2) == ["held", "held"]
    assert page.increase_hold("stay-1", 1, alice, 60_00) == "voided"
    assert page.ledger.void("stay-1:1").status == "exists"
    assert held(page.ledger, alice) == 70_00

    page.ledger.capture("stay-1:3", [Item("room", 65_00)])
    assert page.increase_hold("stay-1", 2, alice, 70_00) == "posted"

    page.ledger.hold("stay-2:1", page.room(alice, 1_00))
    page.ledger.void("stay-2:1")
    with refused("step_already_booked"):
        page.increase_hold("stay-2", 1, alice, 2_00)
    assert (page.ledger.account(alice).balance, held(page.ledger, alice)) == (5_00, 0)


def currency_exchange(page: ModuleType) -> None:
    euros, dollars = page.client.ledger("euros"), page.client.ledger("dollars")
    twice(page.refund, "order:1", "case-2", ALL, ALL)
    page.buy("order:1", "wallet:alice", 46_00, "seller:sam", 50_00)
    with raises(AlreadyBooked, "order:1"):
        page.buy("order:1", "wallet:alice", 47_00, "seller:sam", 50_00)
    with raises(StepRefused, "exceeds_credits") as short:
        page.buy("order:2", "wallet:alice", 92_00, "seller:sam", 100_00)
    assert short.exception.account_name == "liquidity"

    euros.hold("order:3", [Item("goods", 30_00, sources=["wallet:alice"], to="liquidity")])
    capture = page.eur.capture("order:3", [Item("goods", 23_00)])
    sale = page.usd.pay("order:3", [Item("goods", 25_00, sources=["liquidity"], to="seller:sam")])
    twice(page.client.together, capture, sale)
    euros.refund("order:3", "case-3", ALL)
    with refused("step_already_booked"):
        page.refund("order:3", "case-3", ALL, ALL)
    dollars.refund("order:3", "case-3", ALL)
    assert balances(euros, "wallet:alice") + balances(dollars, "seller:sam", "liquidity") == [100_00, 0, 60_00]


def chargeback(page: ModuleType) -> None:
    alice, debt = "wallet:alice", "debt:alice"
    with refused("exceeds_refundable_amount"):
        page.charge_back("D-2", "deposit:1", alice, debt, 100_00)
    top_up(page.ledger, alice, 100_00)
    twice(page.repay, "R-1", alice, debt, 30_00)
    with refused("above_max_balance"):
        page.repay("R-2", alice, debt, 50_01)
    page.charge_back("D-1", "deposit:1", alice, debt, 100_00)
    assert balances(page.ledger, alice, debt, "clearing") == [70_00, -50_00, 0]

    bob = "wallet:bob"
    page.ledger.pay("deposit:2", [Item("top_up", 50_00, sources=["bank"], to=bob)])
    page.ledger.hold("order:2", payment(bob, "shop:kim", 10_00))
    with frozen(page.ledger, bob), refused("debit_account_frozen"):
        page.charge_back("D-3", "deposit:2", bob, "debt:bob", 50_00)
    twice(page.charge_back, "D-3", "deposit:2", bob, "debt:bob", 50_00)
    assert balances(page.ledger, bob, "debt:bob") == [10_00, -10_00]


def overdraft(page: ModuleType) -> None:
    with refused("exceeds_credits"):
        page.ledger.pay("order:2", payment("wallet:alice", "shop:kim", 20_01))
    removal = page.client.next_id()
    with refused("exceeds_credits"):
        page.set_limit(removal, "wallet:alice", 0)
    top_up(page.ledger, "wallet:alice", 30_00)
    with refused("id_already_failed"):
        page.set_limit(removal, "wallet:alice", 0)
    page.set_limit(page.client.next_id(), "wallet:alice", 0)
    assert not page.ledger.account("wallet:alice").limit


def freeze(page: ModuleType) -> None:
    bob, steps = "wallet:bob", Steps("freezes")
    top_up(page.ledger, bob, 150_00)
    page.ledger.hold("order:1", payment(bob, "seized", 100_00))
    freezing = page.control(page.client.next_id(), "freezing", bob, "case-10")
    page.client.create_transfer(freezing)
    with refused("debit_account_frozen"):
        page.ledger.pay("order:2", payment(bob, "seized", 10_00))
    with refused("debit_account_frozen"):
        page.client.together(steps.void("order:1"), steps.hold("order:1:2", payment(bob, "seized", 60_00)))
    page.ledger.capture("order:1", [Item(amount=60_00)])

    page.client.create_transfer(page.control(page.client.next_id(), "unfreezing", bob, "case-11"))
    assert page.client.create_transfer(freezing).status == "exists"
    account = page.ledger.account(bob)
    assert "frozen" not in account.flags
    changes = page.client.account_transfers(account.id, control=True, side="debit")
    assert [change.reference for change in changes] == ["case-10", "case-11"]


def closing_a_month(page: ModuleType) -> None:
    page.close_month(page.end)
    with refused("closed_until_must_be_past"):
        page.close_month(page.end + 10**17)
    fee = payment("shop:kim", "fees", 1_00)
    with refused("period_closed"):
        page.ledger.pay("invoice:2", fee, effective_at=page.end)
    page.ledger.pay("invoice:2", fee, attempt=2)

    command = ["jangbu", "balances", "--at", str(page.end), "--effective", "--ledger", "closing", "-o", "json"]
    rows = json.loads(subprocess.check_output(command))["rows"]
    november = {row["reference"]: int(row["balance"]) for row in rows}
    assert (november["shop:kim"], november["fees"]) == (27_00, 3_00)


def erasing_a_customer(page: ModuleType) -> None:
    assert page.close(page.wallet)
    with refused("credit_account_already_closed"):
        page.ledger.refund("payout:1", "case-1", ALL)

    top_up(page.ledger, "wallet:funded", 1)
    assert not page.close("wallet:funded")
    assert twice(page.close, "wallet:unused") == [True, True]
    with refused("credit_account_already_closed"):
        top_up(page.ledger, "wallet:unused", 1)
