"""Measures `jangbu-publish postgres` on three local nodes and a PostgreSQL with fsync, all with TLS."""

import os
import time

import pytest
import shop
from books import Books
from postgresql import postgres
from reports import guide_query, load_year

#: How many transactions are paid during the kills.
TRANSACTIONS = int(os.environ.get("TRANSACTIONS", 100_000))
#: How often a publisher, the database or the leader is killed, in all.
KILLS = int(os.environ.get("KILLS", 20))
#: How many events a backlog has.
BACKLOG = int(os.environ.get("PAYMENTS", 100_000))
#: How long the steady load lasts.
SECONDS = int(os.environ.get("DURATION_S", 20))
#: How many transfers the reports read.
TRANSFERS = int(os.environ.get("TRANSFERS", 200_000))


@pytest.fixture(scope="module", autouse=True)
def turn_on_fsync():
    with postgres().stopped():
        postgres().command.append("--fsync=on")


@pytest.fixture
def books():
    with Books(nodes=3) as books:
        shop.open_accounts(books)
        yield books


def test_kills(books):
    snapshots_count = shop.copy_through_kills(books, TRANSACTIONS, KILLS)
    print(f"  {TRANSACTIONS:,} transactions with {KILLS} kills: the copy verifies")
    print(f"  the clearing account is 0 after every commit, and in a reader's {snapshots_count} snapshots")


def test_catch_up(books):
    """Measures from the publisher's start to its exit. Legs have more columns and index entries than transfers."""

    def report(name, events_count, action):
        started = time.monotonic()
        action()
        print(f"  {name}: {events_count:,} events, {events_count / (time.monotonic() - started):,.0f} a second")

    books.pay(BACKLOG)
    report("copying transfers", BACKLOG, books.copy)
    orders_count = BACKLOG // shop.LEGS_PER_ORDER
    shop.pay_orders(books, range(orders_count))
    report("copying legs", orders_count * shop.LEGS_PER_ORDER, books.copy)
    report("verifying", books.count("transfers"), books.verify)


def test_reports(books):
    started = time.monotonic()
    load_year(books, 10_000, TRANSFERS)
    print(f"  loading {TRANSFERS:,} transfers: {time.monotonic() - started:.1f} s")

    columns = ("balance", "liability_now", "liability_at_month_end", "revenue", "sales")
    queries = {column: guide_query(column) for column in columns}
    queries["the month end by booking time"] = queries["liability_at_month_end"].replace("effective_at", "booked_at")
    queries["turnover"] = "SELECT * FROM turnover WHERE ledger = 978"
    for name, query in queries.items():
        started = time.monotonic()
        books.sql(query)
        print(f"  {name}: {time.monotonic() - started:.1f} s")


def test_lag(books):
    lags_ms = shop.measure_lags_ms(books, SECONDS)
    p50, p99 = (lags_ms[len(lags_ms) * percent // 100] for percent in (50, 99))
    print(f"  {len(lags_ms):,} payments at 200 a second: p50 {p50:.0f} ms, p99 {p99:.0f} ms, max {lags_ms[-1]:.0f} ms")


def test_outage(books):
    def report(name):
        latency = shop.pay_steadily(books, max(SECONDS // 4, 1))["pay"]
        payments = f"payments p50 {latency['p50_ms']:.1f} ms, p99 {latency['p99_ms']:.1f} ms"
        print(f"  {name}: {payments}; the publisher has {shop.resident_mib(publisher):.1f} MiB")

    books.copy()
    publisher = books.start()
    report("database up")
    with postgres().stopped():
        report("database down")
        report("database still down")
        books.pay(BACKLOG)
        report(f"down, {BACKLOG:,} events later")
    books.create("transfers", [shop.transfer(1, 1)])
    books.wait_for_rows("transfers WHERE id = '1'", 1, publisher)
    report("database up, caught up")
