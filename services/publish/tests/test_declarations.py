"""Tests that published events and the SQL copy have the names, units and time zones of declared ledgers."""

import json
import unittest
from datetime import datetime

import shop
from books import Books
from harness import wait_for
from shop import LEDGER, MERCHANT, account, declaration, top_up
from sinks import execute

OTHER_LEDGER = 840

# At this time it is November in New York, and December in Seoul.
MONTH_END = str(int(datetime.fromisoformat("2020-11-30T20:00:00+00:00").timestamp()) * 10**9)


class Declarations(unittest.TestCase):
    def setUp(self) -> None:
        self.books = self.enterContext(Books(1))
        shop.open_accounts(self.books)

    def assert_rows(self, query: str, *lines: str) -> None:
        self.assertEqual(self.books.sql(query), list(lines))

    def test_a_running_copy_follows_declarations_and_each_ledger_has_its_own_days(self) -> None:
        books = self.books
        books.copy()
        publisher = books.start()
        books.declare(declaration(time_zone="America/New_York"))
        books.declare(declaration("other", OTHER_LEDGER, decimals=0, time_zone="Asia/Seoul"))
        books.create("accounts", [account(6, reference="wallet:alice")])
        books.create("steps", [top_up(name, effective_at=MONTH_END) for name in ("shop", "other")])
        books.wait_for_rows("ledgers", 2, publisher)
        books.wait_for_rows("transfers", 2, publisher)

        self.assert_rows(
            "SELECT ledger_name, unique_name, account_kind, account_code_name, transfer_kind, code_name, amount * unit "
            "FROM posting_details WHERE amount > 0 ORDER BY ledger",
            "shop,wallet:alice,wallet,Wallet,top_up,Top-up,12.50",
            "other,wallet:alice,wallet,Wallet,top_up,Top-up,1250",
        )
        # Neither a reference nor another ledger's label gives an account a name.
        self.assert_rows(
            f"SELECT account_label, unique_name FROM account_details WHERE account_id IN ('{MERCHANT}', '6') "
            "ORDER BY account_id",
            "O'Hara 가게 of shop,",
            ",",
        )
        days = dict.fromkeys(["posting_details", "order_postings", "transactions", "turnover"], "effective_day")
        for view, day in (days | dict(calendar="day", daily_balances_effective="day")).items():
            with self.subTest(view):
                first_days = f"SELECT min({day}) FROM {view} GROUP BY ledger ORDER BY ledger"
                self.assert_rows(first_days, "2020-11-30", "2020-12-01")

        books.verify()
        books.sql("UPDATE transfer_kinds SET name = 'gift' WHERE name = 'top_up'")
        self.assertIn("transfer_kinds", books.verify(code=3))

        books.copy("--schema", "one", "--ledger", LEDGER)
        self.assert_rows("SELECT ledger FROM one.ledgers UNION SELECT ledger FROM one.account_labels", str(LEDGER))
        books.verify("--ledger", LEDGER, schema="one")

    def test_a_conflicting_declaration_is_reported_and_stops_nothing_else(self) -> None:
        books = self.books
        self.assertIn("jangbu ledger from-names", books.copy("--names", "names.toml", code=2))
        books.declare(declaration())
        books.copy()

        books.declare(declaration(decimals=3), "--correct")
        books.declare(declaration("other", OTHER_LEDGER, time_zone="CET"))
        books.declare(declaration("third", 1))
        books.create("steps", [top_up("shop")])
        output = books.copy("--rescale", f"{LEDGER}=4", code=2)
        self.assertIn(f"--rescale {LEDGER}=3", output)
        self.assertIn("time_zone CET", output)
        self.assert_rows("SELECT ledger FROM declaration_conflicts ORDER BY 1", str(LEDGER), str(OTHER_LEDGER))
        self.assert_rows("SELECT ledger_name FROM ledger_details ORDER BY 1", "shop", "third")
        self.assert_rows("SELECT amount * unit FROM transactions", "12.50")
        self.assertIn("decimals", books.verify(code=3))

        books.declare(declaration("other", OTHER_LEDGER, time_zone="Etc/GMT-9"), "--correct")
        self.assertIn("rescaling", books.copy("--rescale", f"{LEDGER}=3"))
        self.assert_rows("SELECT amount * unit FROM transactions", "1.250")
        self.assertEqual(books.count("declaration_conflicts"), 0)
        books.verify()

        for time_zone in ("cet", "UTC+9", "KST-9", "localtime", "posixrules", "right/Asia/Seoul"):
            books.sql(f"UPDATE settings SET time_zone = '{time_zone}'")
            self.assertIn("time_zone", books.verify(code=2))

    def test_a_published_event_has_the_names_of_the_http_api(self) -> None:
        books = self.books
        path = books.directory / "messages"
        path.touch()
        publisher = books.publisher(*execute("--from", "start", command=("sh", "-c", "cat >> messages")))

        def has_published(count: int) -> bool:
            publisher.check_running()
            return path.read_bytes().count(b"\n") == count

        books.create("transfers", [shop.transfer(1, 1)])
        wait_for("the numeric event", lambda: has_published(1))
        books.declare(declaration())
        books.create("steps", [top_up("shop")])
        wait_for("the named event", lambda: has_published(2))

        numeric, named = map(json.loads, path.read_text("utf-8").splitlines())
        self.assertNotIn("ledger_name", numeric["transfer"])
        self.assertEqual(named["transfer"]["credit_account_name"], "wallet:alice")
        event = books.call_api("GET", "/v1/events")["events"][1]
        self.assertEqual(named, event | dict(previous=numeric["cursor"], ledger_filter=0))
