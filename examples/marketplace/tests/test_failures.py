"""Tests that the books and the table `orders` end up right after failures of PostgreSQL and of the ledger.

These tests use the repository's harness, so they don't run in a copy of the example.
"""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from harness import run, wait_for
from jangbu import Item
from marketplace import books, outbox
from marketplace.signing import sign, verify
from psycopg.rows import dict_row
from running_marketplace import Marketplace


@pytest.fixture
def market() -> Iterator[Marketplace]:
    with Marketplace() as running:
        yield running


def expired(quote: str) -> str:
    """Returns the quote as the shop will see it once it has expired, which saves the test the wait."""
    return sign("quote", verify("quote", quote) | {"expires_at": 0})


def test_payments_continue_while_postgresql_is_down_and_loses_commits(market: Marketplace) -> None:
    data = market.postgres.directory / "data"
    earlier_data = market.postgres.directory / "earlier"
    alice = market.new_customer(100_00)
    assert market.approve("/grants/welcome", customer=alice, amount=5_00) == "booked"
    first = market.order(alice)
    second_quote = market.quote(alice)
    second = market.checkout(alice, second_quote)["order_id"]
    market.deliver(first)
    market.wait_for_state(second, "held")

    def refund(case: str, amount: int) -> str:
        return market.approve(f"/orders/{first}/refunds/{case}", item="food", amount=amount)

    def add_refund(case: str, amount: int) -> None:
        response = market.as_staff("PUT", f"/orders/{first}/refunds/{case}", item="food", amount=amount)
        assert response.json() == {"outcome": "pending"}

    # PostgreSQL will lose the outcome of one outbox row, two rows that are booked, and one row that isn't.
    with market.worker_paused():
        add_refund("outcome-lost", 1_00)
        with market.postgres.stopped():
            run("cp", "-a", data, earlier_data)
    assert refund("outcome-lost", 1_00) == "booked"
    assert refund("lost-after-booking", 2_00) == "booked"
    market.deliver(second)
    third = market.order(alice)
    market.wait_for_state(third, "held")
    with market.worker_paused():
        add_refund("lost-before-booking", 4_00)
        market.postgres.stop()

    # Each new customer can pay for four of five orders. The leader is killed while their checkouts are running.
    assert market.as_staff("GET", "/orders").status_code == 503
    customers = [market.new_customer(60_00) for _ in range(8)]
    quotes = [(customer, market.quote(customer)) for customer in customers * 5]
    with ThreadPoolExecutor(4) as pool:
        checkouts = [pool.submit(market.checkout, *quote) for quote in quotes[:32]]
        checkouts[0].result()
        market.jangbu("dev", "kill", "leader")
        checkouts += [pool.submit(market.checkout, *quote) for quote in quotes[32:]]
        responses = [checkout.result() for checkout in checkouts]
    held = [response["order_id"] for response in responses if response["state"] == "held"]
    assert sorted(response["state"] for response in responses) == ["declined"] * 8 + ["held"] * 32

    # The table says that the second order is `held`, but that order must not be fulfilled again.
    with market.worker_paused():
        shutil.rmtree(data)
        earlier_data.rename(data)
        market.postgres.start()
        assert market.states() == {first: "posted", second: "held"}
        assert market.orders_to_fulfil() == []
        assert market.checkout(alice, second_quote)["state"] == "posted"

    expected_states = {first: "posted", second: "posted"} | dict.fromkeys([third, *held], "held")
    wait_for("the follower", lambda: market.worker.check_running() or market.states() == expected_states, pause_s=0.1)
    assert sorted(market.orders_to_fulfil()) == sorted([third, *held])
    assert market.query(f"SELECT customer, restaurant, food, delivery, promo FROM orders WHERE id = '{first}'") == [
        (alice, "luigi", 12_00, 3_00, 5_00)
    ]

    # Staff approve the refunds again. Only the one that wasn't booked moves money.
    assert refund("outcome-lost", 1_00) == "booked"
    assert refund("lost-after-booking", 2_00) == "booked"
    assert market.available()[f"wallet:{alice}"] == 63_00
    assert refund("lost-before-booking", 4_00) == "booked"
    assert market.available() == {
        "bank": -580_00,
        "marketing": -5_00,
        f"wallet:{alice}": 67_00,
        "restaurant:luigi": 14_45,
        "revenue": 2_55,
        "courier:ana": 6_00,
    }


def test_the_back_office_rejects_invalid_steps_and_the_table_follows_a_void(market: Marketplace) -> None:
    alice = market.new_customer(30_00)
    delivered = market.order(alice)
    cancelled = market.order(alice)
    market.deliver(delivered)
    with market.client() as client:
        client.ledger("eur").void(cancelled)
    market.wait_for_state(cancelled, "voided")

    def status(path: str, **body: object) -> int:
        return market.as_staff("PUT", path, **body).status_code

    assert status("/orders/order:unknown/delivery", courier="ana") == 404
    assert status(f"/orders/{cancelled}/delivery", courier="ana") == 409
    assert status(f"/orders/{delivered}/delivery", courier="ben") == 409
    assert status(f"/orders/{delivered}/delivery", courier="nobody") == 422
    assert status(f"/orders/{cancelled}/refunds/case-1", item="food", amount=1) == 409
    assert status(f"/orders/{delivered}/refunds/case 1", item="food", amount=1) == 422
    assert status("/grants/welcome", customer="alice", amount=1) == 422
    for amount in (0, -1, 1.5, "1", True, 2**128 - 1):
        assert status(f"/orders/{delivered}/refunds/case-1", item="food", amount=amount) == 422
    too_much = market.approve(f"/orders/{delivered}/refunds/case-1", item="food", amount=12_01)
    assert too_much == "exceeds_refundable_amount"
    assert market.available()[f"wallet:{alice}"] == 15_00


def test_the_books_are_rebooked_after_a_restore_of_the_ledger(market: Marketplace) -> None:
    """Follows "After a restore" in docs/concepts/system-design.md."""
    alice = market.new_customer(15_00)
    backed_up = market.order(alice)
    market.jangbu("backup", "run", "backup", "--unencrypted")

    # The restore will lose all of this. Alice's second order depends on a refund, and Bob's first on a top-up.
    market.deliver(backed_up)
    refunds = f"/orders/{backed_up}/refunds"
    assert market.approve(f"{refunds}/case-1", item="food", amount=12_00, goodwill=True) == "booked"
    assert market.approve(f"{refunds}/case-2", item="delivery", amount=3_00) == "booked"
    assert market.approve(f"{refunds}/case-3", item="food", amount=1_00) == "exceeds_refundable_amount"
    undelivered = market.order(alice)
    bob = market.new_customer(15_00)
    without_promo = market.order(bob)
    declined_quote = market.quote(bob)
    assert market.checkout(bob, declined_quote)["state"] == "declined"
    market.top_up(bob, 40_00)
    assert market.approve("/grants/welcome", customer=bob, amount=20_00) == "booked"
    with_promo = market.order(bob)
    market.deliver(with_promo)
    states = {backed_up: "posted", undelivered: "held", without_promo: "held", with_promo: "posted"}
    assert market.states() == states
    balances = market.available()

    # Only the lost cluster has this order.
    market.worker.stop()
    unseen_quote = market.quote(bob)
    assert market.checkout(bob, unseen_quote)["state"] == "held"

    market.stop_application()
    market.restore("backup", node=4)
    market.jangbu("token", "create", "rebooking", "--role", "writer", "--ledgers", "all", "--out", "rebooking.token")
    market.jangbu("suspend", "writes", "--except", "token:rebooking")
    market.use_current_cluster()
    assert "HistoryChanged" in market.python("marketplace.worker").finish(1)

    def rebook(charges: list[tuple[str, str, int]], code: int) -> str:
        rows = [f"{charge},{customer},{cents}\n" for charge, customer, cents in charges]
        (market.directory / "charges.csv").write_text("".join(["id,customer,cents\n", *rows]))
        token = {"JANGBU_TOKEN_FILE": "rebooking.token", "JANGBU_CERT": "", "JANGBU_KEY": ""}
        return market.python("marketplace.rebook", "charges.csv", **token).finish(code)

    assert f"{without_promo}: declined" in rebook(market.charges[:1], code=1)
    for _ in range(2):
        rebook(market.charges, code=0)
        assert market.available() == balances

    market.jangbu("token", "revoke", "rebooking")
    market.jangbu("resume", "writes")
    market.start_application()
    for quote in (declined_quote, unseen_quote):
        assert market.checkout(bob, expired(quote))["state"] == "voided"
    assert market.available() == balances

    latest = market.order(bob)
    market.wait_for_state(latest, "held")
    assert market.states() == states | {latest: "held"}
    assert market.orders_to_fulfil() == [undelivered, without_promo, latest]


def test_a_refused_refund_is_booked_once_when_staff_retry_it(market: Marketplace) -> None:
    alice = market.new_customer(15_00)
    order = market.order(alice)
    market.deliver(order)
    # The restaurant is paid out, so it can't return its share until it has earned more.
    with market.client() as client:
        client.ledger("eur").pay("payout", [Item(amount=10_20, sources=["restaurant:luigi"], to="bank")])
    refund = f"/orders/{order}/refunds/case-1"
    assert market.approve(refund, item="food", amount=2_00) == "exceeds_credits"

    market.deliver(market.order(market.new_customer(15_00)))
    for _ in range(2):
        assert market.as_staff("POST", f"/orders/{order}/retry").status_code == 204
        assert market.approve(refund, item="food", amount=2_00) == "booked"
    assert market.available()[f"wallet:{alice}"] == 2_00


def test_a_hold_that_the_shop_did_not_place_does_not_stop_the_worker(market: Marketplace) -> None:
    alice = market.new_customer(20_00)
    with market.client() as client:
        food = Item("food", 1_00, sources=[f"wallet:{alice}"], to="restaurant:luigi")
        client.ledger("eur").hold("order:by-phone", [food])
    order = market.order(alice)
    market.deliver(order)
    assert market.states() == {order: "posted"}


@pytest.mark.parametrize("capture_outcome", ["booked", "debit_account_frozen"])
def test_a_delivered_order_is_rebooked_although_its_hold_has_expired(
    market: Marketplace, monkeypatch: pytest.MonkeyPatch, capture_outcome: str
) -> None:
    alice = market.new_customer(15_00)
    monkeypatch.setattr(books, "HOLD_SECONDS", 1)
    with market.client() as client:
        books.place(client.ledger("eur"), books.Order("order:old", alice, "luigi", 12_00, 3_00, promo=0))
    market.wait_for_state("order:old", "expired")
    market.stop_application()

    # The tables now say what they would if a restore had lost the order's capture, with a refund still pending.
    with psycopg.connect(market.database_url, row_factory=dict_row) as db:
        db.execute("UPDATE orders SET state = 'posted'")
        capture = {"order_id": "order:old", "courier": "ana", "commission": "15/100"}
        outbox.add(db, "order:old/capture", "capture", capture)
        db.execute("UPDATE outbox SET outcome = %s", [capture_outcome])
        refund = {"order_id": "order:old", "case": "1", "item": "food", "amount": 1_00, "goodwill": True}
        outbox.add(db, "order:old/refund/1", "refund", refund)

    (market.directory / "charges.csv").write_text("id,customer,cents\n")
    for _ in range(2):
        market.python("marketplace.rebook", "charges.csv").finish(0 if capture_outcome == "booked" else 1)

    market.start_application()
    assert market.orders_to_fulfil() == []
    assert market.as_staff("PUT", "/orders/order:old/refunds/2", item="food", amount=1_00).status_code == 409
    assert market.as_staff("POST", "/orders/order:old:r/retry").status_code == 204
    assert market.approve("/orders/order:old:r/delivery", courier="ana") == "booked"
    # The worker may have sent the refund before the capture.
    assert market.as_staff("POST", "/orders/order:old:r/retry").status_code == 204
    assert market.approve("/orders/order:old:r/refunds/1", item="food", amount=1_00, goodwill=True) == "booked"
    balances = market.available()
    assert [balances[name] for name in (f"wallet:{alice}", "restaurant:luigi", "courier:ana")] == [100, 1020, 300]
