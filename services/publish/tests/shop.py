"""A shop's accounts and orders, and the scenarios that the tests of the SQL copy share with its benchmark."""

import bisect
import http.client
import itertools
import json
import re
import subprocess
import threading
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import wait_for
from postgresql import Session, postgres

LEDGER = 700
ACCOUNTS = WALLET, VOUCHER, CLEARING, FEES, MERCHANT = "1", "2", "3", "4", "5"
SPLITS = [dict(account_id=FEES, code=5, share="1/10"), dict(account_id=MERCHANT, code=4, rest=True)]
LEGS_PER_ORDER = 3
STEPS_PER_REQUEST_MAX = 127
CLEARING_BALANCE = f"SELECT coalesce(sum(amount), 0) FROM postings WHERE account_id = '{CLEARING}'"


def declaration(name: str = "shop", number: int = LEDGER, decimals: int = 2, time_zone: str = "") -> str:
    """Returns a declaration that describes the shop's numeric accounts, and adds named ones."""
    zone = f'time_zone = "{time_zone}"' if time_zone else ""
    return f"""
        name = "{name}"
        number = {number}
        currency = "USD"
        decimals = {decimals}
        {zone}
        transfers.fee.code = 5
        transfers.top_up.label = "Top-up"
        accounts.cash = {{ type = "asset", code = 1 }}
        accounts.bank = {{ type = "asset" }}
        accounts.wallet = {{ type = "liability", key = "text", label = "Wallet" }}
        labels.{MERCHANT} = "O'Hara 가게 of {name}"
    """


def top_up(ledger_name: str, **fields: str) -> dict[str, object]:
    """Returns a payment of 12.50 between two named accounts."""
    items = [dict(name="top_up", amount="1250", sources=[dict(account_id="bank")], to="wallet:alice")]
    return dict(ledger_name=ledger_name, transaction_id="top-up", step="pay", items=items) | fields


def account(id, **fields):
    return dict(id=str(id), ledger=LEDGER, code=1) | fields


def transfer(id, amount, *flags, payer=WALLET, payee=MERCHANT, **fields):
    accounts = dict(debit_account_id=payer, credit_account_id=payee)
    return dict(id=str(id), amount=str(amount), flags=flags, ledger=LEDGER, code=1) | accounts | fields


def item(amount, **fields):
    return dict(name="goods", amount=str(amount), code=3, sources=[dict(account_id=WALLET)], to=CLEARING) | fields


def step(kind, transaction_id, **fields):
    return dict(ledger=LEDGER, transaction_id=transaction_id, step=kind) | fields


def order(number, **fields):
    """Returns a payment of 100 that passes through the clearing account, and leaves nothing there."""
    return step("pay", f"order-{number}", items=[item(100, splits=SPLITS)], **fields)


def open_accounts(books):
    books.create("accounts", [account(id) for id in ACCOUNTS])


def pay_orders(books, numbers, per_request=STEPS_PER_REQUEST_MAX):
    """Pays the orders with these numbers. Each request is repeated while the cluster is unavailable."""

    def attempt(steps):
        try:
            return books.create("steps", steps)
        except urllib.error.HTTPError as error:
            if error.code not in (429, 500, 503, 504):
                raise
        except (OSError, http.client.HTTPException):
            pass  # the node was killed

    for first in range(0, len(numbers), per_request):
        steps = [order(number) for number in numbers[first : first + per_request]]
        wait_for("the outcome of the orders", lambda: attempt(steps))


def watch_clearing_account(books, has_ended):
    """Returns the balances of the clearing account that a reader sees until `has_ended` is set."""
    balances = []
    while not has_ended.wait(0.5):
        reader = subprocess.run(["psql", "-XAtc", CLEARING_BALANCE, books.address], capture_output=True, text=True)
        if reader.returncode == 0:  # otherwise the database is down
            balances.append(int(reader.stdout))
    return balances


def assert_no_commit_splits_a_chain(books):
    """Checks every snapshot that a reader could have taken: `xmin` names the database transaction that wrote a row."""
    remainders = books.sql(f"""
        SELECT sum(postings.amount) FROM postings JOIN transfers USING (event_number)
        WHERE account_id = '{CLEARING}' GROUP BY transfers.xmin::text""")
    assert set(remainders) == {"0"}, f"commits have left {set(remainders)} in the clearing account"


def copy_through_kills(books, orders_count, kills_count):
    """Pays orders while two publishers, the database and the leader are killed in turn, and then checks the copy.

    Returns the number of snapshots that a reader has checked meanwhile.
    """
    books.copy()
    publishers = [books.start(preferred=node) for node in (0, 1)]

    def kill_publishers():
        for publisher in publishers:
            publisher.crash_and_restart()

    def kill_database():
        postgres().stop()
        postgres().start()

    def kill_leader():
        books.jangbu("dev", "kill", "leader")
        books.jangbu("dev", "restart")

    kills = itertools.cycle([kill_publishers, kill_database, kill_leader])
    has_ended = threading.Event()
    with ThreadPoolExecutor() as threads:
        reader = threads.submit(watch_clearing_account, books, has_ended)
        try:
            for index in range(kills_count):
                numbers = range(index, orders_count, kills_count)
                copied_count = books.count("transfers")
                # The orders take many requests, so that the kill comes while they are paid and copied.
                per_request = min(len(numbers) // 20 + 1, STEPS_PER_REQUEST_MAX)
                load = threads.submit(pay_orders, books, numbers, per_request)
                books.wait_for_rows("transfers", copied_count + 1, *publishers)
                next(kills)()
                load.result()
            books.wait_for_rows("transfers", orders_count * LEGS_PER_ORDER, *publishers)
        finally:
            has_ended.set()

    balances = reader.result()
    assert set(balances) == {0}, f"a reader has seen {set(balances)} in the clearing account"
    assert_no_commit_splits_a_chain(books)
    totals = books.sql("SELECT count(*), sum(net_amount) FROM transactions")
    assert totals == [f"{orders_count},{orders_count * 100}"], totals
    books.verify()
    return len(balances)


def pay_steadily(books, seconds):
    """Makes 200 payments a second, and returns the report of `jangbu load`."""
    options = ["--rate", 200, "--duration", f"{seconds}s", "--clients", 1, "--retry-timeout", "30s"]
    return json.loads(books.jangbu("load", *options))


def measure_lags_ms(books, seconds):
    """Returns, in ascending order, the time from each payment's timestamp until a polling reader saw it in the copy."""
    books.copy()
    publisher = books.start()
    books.pay(1)
    books.wait_for_rows("transfers", 1, publisher)
    reader = Session(books)
    seen_numbers, seen_times_ns = [], []

    def has_seen_all():
        publisher.check_running()
        seen_numbers.append(int(reader("SELECT max(event_number) FROM transfers")[0]))
        seen_times_ns.append(time.time_ns())
        return load.done() and seen_numbers[-1] >= load.result()["transfers_acknowledged"]

    with ThreadPoolExecutor() as threads:
        load = threads.submit(pay_steadily, books, seconds)
        wait_for("the last payment", has_seen_all)

    def lag_ms(row):
        first_sighting = bisect.bisect_left(seen_numbers, row["event_number"])
        return (seen_times_ns[first_sighting] - row["booked_at_ns"]) / 1e6

    return sorted(map(lag_ms, books.rows("SELECT event_number, booked_at_ns FROM transfers WHERE event_number > 0")))


def resident_mib(process):
    process.check_running()
    status = Path(f"/proc/{process.child.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s*(\d+) kB", status)[1]) / 1024
