"""Tests the shop without PostgreSQL. The fixture `jangbu_ledger` gives each test its own ledger."""

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from uuid import uuid4

import pytest
from fastapi.testclient import TestClient
from httpx2 import Response
from jangbu import Ledger, OutcomeUnknown, StepRefused
from marketplace import back_office, books, shop
from marketplace.signing import sign

pytest_plugins = ["jangbu.pytest_plugin"]

EXAMPLE = Path(__file__).resolve().parents[1]


class Customer:
    """A signed-in customer's app."""

    def __init__(self, eur: Ledger, cents: int):
        self.eur = eur
        self.key = str(uuid4())
        self.token = sign("customer token", self.key)
        self.http = TestClient(shop.app, headers={"Authorization": f"Bearer {self.token}"})
        assert self.top_up(uuid4().hex, cents).status_code == 204

    def top_up(self, charge: str, cents: int) -> Response:
        return self.http.post("/top-ups", json={"event": sign("provider event", [charge, self.key, cents])})

    def quote(self) -> str:
        """Returns a quote for 12.00 of food and 3.00 of delivery."""
        return str(self.http.post("/quotes", json={"restaurant": "luigi", "dishes": ["pizza"]}).json()["quote"])

    def checkout(self, quote: str) -> Response:
        return self.http.post("/checkout", json={"quote": quote})

    def delivered_order(self) -> str:
        order_id = str(self.checkout(self.quote()).json()["order_id"])
        books.capture(self.eur, order_id, "ana", "15/100")
        return order_id

    def available(self, kind: str = "wallet") -> int:
        account = self.eur.account(f"{kind}:{self.key}")
        return account.balance - account.debits_pending


def outcome(response: Response) -> tuple[int, str]:
    return response.status_code, response.json()["state"]


@pytest.fixture
def eur(jangbu_ledger: Callable[[Path], Ledger]) -> Iterator[Ledger]:
    ledger = jangbu_ledger(EXAMPLE / "eur.toml")
    shop.app.dependency_overrides[books.connect] = lambda: ledger
    yield ledger
    shop.app.dependency_overrides.clear()


@pytest.fixture
def alice(eur: Ledger) -> Customer:
    return Customer(eur, 20_00)


def test_a_repeated_checkout_reserves_the_money_once(alice: Customer) -> None:
    quote = alice.quote()
    assert outcome(alice.checkout(quote)) == (200, "held")
    assert outcome(alice.checkout(quote)) == (200, "held")
    assert alice.available() == 5_00


def test_a_checkout_of_a_captured_order_is_reported_as_delivered(eur: Ledger, alice: Customer) -> None:
    quote = alice.quote()
    books.capture(eur, alice.checkout(quote).json()["order_id"], "ana", "15/100")
    assert outcome(alice.checkout(quote)) == (409, "posted")
    assert alice.available() == 5_00


def test_a_declined_quote_stays_declined_after_a_top_up(eur: Ledger) -> None:
    bob = Customer(eur, 14_99)
    quote = bob.quote()
    assert outcome(bob.checkout(quote)) == (402, "declined")
    bob.top_up("second", 1)
    assert outcome(bob.checkout(quote)) == (402, "declined")
    assert outcome(bob.checkout(bob.quote())) == (200, "held")


def test_an_expired_quote_reports_its_order_or_voids_it(
    eur: Ledger, alice: Customer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(shop, "QUOTE_SECONDS", -1)
    basket = {"restaurant": "luigi", "dishes": ["pizza"]}
    placed = alice.http.post("/quotes", json=basket).json()
    unused = alice.http.post("/quotes", json=basket).json()
    books.place(eur, books.Order(**placed["order"]))

    assert outcome(alice.checkout(placed["quote"])) == (200, "held")
    assert outcome(alice.checkout(unused["quote"])) == (410, "voided")
    assert books.place(eur, books.Order(**unused["order"])) == "voided"


def test_an_unknown_outcome_asks_for_the_same_request(
    eur: Ledger, alice: Customer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def time_out(*_: object, **__: object) -> None:
        raise OutcomeUnknown([], "timed out")

    monkeypatch.setattr(eur, "hold", time_out)
    assert alice.checkout(alice.quote()).status_code == 503


def test_a_capture_pays_the_restaurant_the_courier_and_the_commission(eur: Ledger, alice: Customer) -> None:
    alice.delivered_order()
    expected = {"restaurant:luigi": 10_20, "revenue": 1_80, "courier:ana": 3_00, "clearing": 0}
    assert {name: eur.account(name).balance for name in expected} == expected


def test_a_goodwill_refund_costs_the_restaurant_nothing(eur: Ledger, alice: Customer) -> None:
    books.refund(eur, alice.delivered_order(), "case-1", "food", 7_00, goodwill=True)
    expected = {"restaurant:luigi": 10_20, "revenue": 1_80, "goodwill": -7_00}
    assert {name: eur.account(name).balance for name in expected} == expected
    assert alice.available() == 12_00


@pytest.mark.parametrize("goodwill", [False, True])
def test_promo_credit_is_refunded_as_promo_credit(eur: Ledger, alice: Customer, goodwill: bool) -> None:
    books.grant(eur, "welcome", alice.key, 5_00)
    order_id = alice.delivered_order()
    assert (alice.available(), alice.available("promo")) == (10_00, 0)

    books.refund(eur, order_id, "case-1", "food", 12_00, goodwill)
    assert (alice.available(), alice.available("promo")) == (17_00, 5_00)
    with pytest.raises(StepRefused, match="exceeds_refundable_amount"):
        books.refund(eur, order_id, "case-2", "food", 1, goodwill)


def test_two_quotes_cannot_spend_the_same_promo_credit(eur: Ledger, alice: Customer) -> None:
    books.grant(eur, "welcome", alice.key, 12_00)
    first = alice.quote()
    second = alice.quote()
    assert outcome(alice.checkout(first)) == (200, "held")
    assert outcome(alice.checkout(second)) == (402, "declined")


def test_the_statement_pages_through_every_step(alice: Customer) -> None:
    order_id = alice.delivered_order()
    for number in range(20):
        alice.top_up(f"charge-{number}", 1)

    lines = []
    query: dict[str, str] = {}
    while True:
        page = alice.http.get("/statement", params=query).json()
        lines += page["lines"]
        if page["next_until"] is None:
            break
        query = {"until": page["next_until"]}
    assert [line["balance"] for line in lines] == [*range(5_20, 4_99, -1), 20_00]
    assert lines[-2] == {"id": order_id, "step": "capture", "amount": -15_00, "balance": 5_00}


def test_only_the_provider_can_top_up_and_each_charge_counts_once(alice: Customer) -> None:
    for forged in (alice.token, alice.quote(), "", "é"):
        assert alice.http.post("/top-ups", json={"event": forged}).status_code == 403
    assert [alice.top_up("charge", cents).status_code for cents in (1_00, 1_00, 2_00, -1)] == [204, 204, 409, 422]
    assert alice.available() == 21_00


def test_a_customer_cannot_change_a_quote_or_use_that_of_another(eur: Ledger, alice: Customer) -> None:
    cheap = alice.http.post("/quotes", json={"restaurant": "luigi", "dishes": ["salad"], "food": 1}).json()
    assert cheap["order"]["food"] == 8_00

    quote = alice.quote()
    changed = cheap["quote"].rpartition(".")[0] + "." + quote.rpartition(".")[2]
    assert alice.checkout(changed).status_code == 403
    assert Customer(eur, 20_00).checkout(quote).status_code == 403
    assert TestClient(shop.app).post("/checkout", json={"quote": quote}).status_code == 401
    assert alice.available() == 20_00


@pytest.mark.parametrize("path", ["/orders/order:1/refunds/case-1", "/orders/order:1/delivery", "/grants/welcome"])
def test_a_customer_cannot_use_the_back_office(path: str) -> None:
    headers = {"Authorization": f"Bearer {sign('customer token', str(uuid4()))}"}
    assert TestClient(back_office.app).put(path, json={}, headers=headers).status_code == 403


@pytest.mark.parametrize(
    "basket",
    [
        '{"restaurant": "luigi", "dishes": []}',
        '{"restaurant": "luigi", "dishes": ["bibimbap"]}',
        '{"restaurant": "nobody", "dishes": ["pizza"]}',
        '{"restaurant": "luigi", "dishes": NaN}',
        "{",
    ],
)
def test_an_invalid_basket_is_rejected(alice: Customer, basket: str) -> None:
    assert alice.http.post("/quotes", content=basket, headers={"Content-Type": "application/json"}).status_code == 422


def test_the_shop_does_not_start_without_a_secret() -> None:
    command = [sys.executable, "-c", "import marketplace.shop"]
    environment = os.environ | {"MARKETPLACE_SECRET": ""}
    started = subprocess.run(command, cwd=EXAMPLE, env=environment, capture_output=True, text=True)
    assert started.returncode == 1
    assert "MARKETPLACE_SECRET must have" in started.stderr
