"""Measures `jangbu-publish postgres` on three local nodes and a PostgreSQL with fsync, all with TLS."""

import argparse
import time

import shop
from books import Books
from postgresql import postgres


def kills(books, sizes):
    snapshots_count = shop.copy_through_kills(books, sizes.transactions, sizes.kills)
    print(f"  {sizes.transactions:,} transactions with {sizes.kills} kills: the copy verifies")
    print(f"  the clearing account is 0 after every commit, and in a reader's {snapshots_count} snapshots")


def catch_up(books, sizes):
    """Measures from the publisher's start to its exit. Legs have more columns and index entries than transfers."""

    def report(name, events_count, action):
        started = time.monotonic()
        action()
        print(f"  {name}: {events_count:,} events, {events_count / (time.monotonic() - started):,.0f} a second")

    books.pay(sizes.events)
    report("copying transfers", sizes.events, books.copy)
    orders_count = sizes.events // shop.LEGS_PER_ORDER
    shop.pay_orders(books, range(orders_count))
    report("copying legs", orders_count * shop.LEGS_PER_ORDER, books.copy)
    report("verifying", books.count("transfers"), books.verify)


def lag(books, sizes):
    lags_ms = shop.measure_lags_ms(books, sizes.seconds)
    p50, p99 = (lags_ms[len(lags_ms) * percent // 100] for percent in (50, 99))
    print(f"  {len(lags_ms):,} payments at 200 a second: p50 {p50:.0f} ms, p99 {p99:.0f} ms, max {lags_ms[-1]:.0f} ms")


def outage(books, sizes):
    def report(name):
        latency = shop.pay_steadily(books, max(sizes.seconds // 4, 1))["pay"]
        payments = f"payments p50 {latency['p50_ms']:.1f} ms, p99 {latency['p99_ms']:.1f} ms"
        print(f"  {name}: {payments}; the publisher has {shop.resident_mib(publisher):.1f} MiB")

    books.copy()
    publisher = books.start()
    report("database up")
    with postgres().stopped():
        report("database down")
        report("database still down")
        books.pay(sizes.events)
        report(f"down, {sizes.events:,} events later")
    books.create("transfers", [shop.transfer(1, 1)])
    books.wait_for_rows("transfers WHERE id = '1'", 1, publisher)
    report("database up, caught up")


PARTS = {"kills": kills, "catch-up": catch_up, "lag": lag, "outage": outage}


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(PARTS), metavar="PART", help="what to measure")
    parser.add_argument("--transactions", type=int, default=100_000, help="transactions during the kills")
    parser.add_argument("--kills", type=int, default=20, help="kills of publishers, database and leader, in all")
    parser.add_argument("--events", type=int, default=100_000, help="the size of a backlog")
    parser.add_argument("--seconds", type=int, default=20, help="the duration of the steady load")
    arguments = parser.parse_args()
    if unknown := set(arguments.parts) - set(PARTS):
        parser.error(f"no such part: {', '.join(unknown)}")

    with postgres().stopped():
        postgres().command.append("--fsync=on")
    for name in arguments.parts:
        print(name, flush=True)
        with Books(nodes=3) as books:
            shop.open_accounts(books)
            PARTS[name](books, arguments)


main()
