"""End-to-end tests of `jangbu-publish postgres`. benchmark_postgres.py has the full sizes."""

import json
import re
import signal
import tomllib
import unittest
from datetime import datetime
from types import SimpleNamespace

import shop
from books import Books
from harness import IS_FULL_SIZE, ROOT, free_port, metrics, run, wait_for
from postgresql import PASSWORD, Postgres, Proxy, Session, postgres
from reports import guide_query, load_year
from shop import CLEARING, FEES, LEDGER, MERCHANT, SPLITS, VOUCHER, WALLET, account, item, order, step, transfer

AMOUNT_MAX = 2**128 - 1
PAGE_RECORDS_MAX = 8189
SUMS = ("debits_posted", "credits_posted", "debits_pending", "credits_pending")
VERIFIED_VIEWS = ("postings", "balances")


def nanoseconds(time):
    return int(datetime.fromisoformat(time).timestamp()) * 10**9


def sink_failures(metrics_port):
    return metrics(metrics_port).get('jangbu_publish_failures_total{side="sink"}', 0)


def most_rows(plan):
    """Returns the most rows that any node of an executed query plan has produced."""
    own_rows = plan["Actual Rows"] * plan["Actual Loops"]
    return max([own_rows, *map(most_rows, plan.get("Plans", []))])


class Case(unittest.TestCase):
    maxDiff = None

    def open_shop(self, nodes=1):
        self.books = self.enterContext(Books(nodes))
        shop.open_accounts(self.books)
        return self.books

    def assert_rows(self, query, *lines):
        self.assertEqual(self.books.sql(query), list(lines))

    def assert_balances_are_the_ledgers(self):
        """Compares the view `balances` and the plain sums of postings with the HTTP API, and then runs `--verify`."""
        for expected in self.books.call_api("GET", "/v1/accounts")["accounts"]:
            condition = f"account_id = '{expected['id']}'"
            balance = str(int(expected["credits_posted"]) - int(expected["debits_posted"]))
            sums = ",".join(expected[name] for name in SUMS)
            self.assert_rows(f"SELECT {', '.join(SUMS)}, balance FROM balances WHERE {condition}", f"{sums},{balance}")
            self.assert_rows(f"SELECT coalesce(sum(amount), 0) FROM postings WHERE {condition}", balance)
        self.books.verify()

    def wait_for_output(self, process, text):
        wait_for(text, lambda: process.check_running() or text in process.output())

    def wait_for_expiries(self, count):
        wait_for("the expiries", lambda: sum("expired" in event["type"] for event in self.books.events()) == count)

    def wait_for_lock_waiter(self, process):
        wait_for(
            "a wait for the lock", lambda: process.check_running() or self.books.count("pg_locks WHERE NOT granted")
        )

    def dump(self, *options):
        """Returns all definitions and rows. Recent versions of pg_dump add a random key, which is left out."""
        lines = run("pg_dump", *options, self.books.address).stdout.splitlines()
        return [line for line in lines if "restrict " not in line]


class Contents(Case):
    def test_of_all_kinds_of_transfers_only_posted_money_makes_postings(self):
        books = self.open_shop()
        books.create("accounts", [account(6, flags=["debits_must_not_exceed_credits"]), account(7)])
        books.copy()  # before these accounts are frozen and closed
        transfers = [
            transfer(1, 100),
            transfer(2, 0),
            transfer(3, 50, "pending"),
            transfer(4, 20, "post_pending_transfer", pending_id="3"),
            transfer(5, 60, "pending"),
            transfer(6, 60, "void_pending_transfer", pending_id="5"),
            transfer(7, 70, "pending", timeout=1),
            transfer(8, 80, "pending", timeout=3600),
            transfer(9, 30, "refund", payer=MERCHANT, payee=WALLET, original_id="1"),
            transfer(10, AMOUNT_MAX, "balancing_debit", payer=MERCHANT, payee="6"),
            transfer(11, 0, "pending", "closing_debit", payer="7"),
        ]
        books.create("transfers", transfers)
        books.jangbu(
            "token", "create", "control", "--role", "account-admin", "--ledgers", "all", "--out", "control.token"
        )
        controls = [
            transfer(12, 0, "freezing", payer="6"),
            transfer(13, 0, "setting_limit", payer="6", limit="500"),
            transfer(14, 0, "closing_period", closed_until=str(10**18)),
        ]
        books.create("transfers", controls, token="control.token")
        self.wait_for_expiries(1)
        books.copy()

        self.assert_rows(
            "SELECT kind, string_agg(id, ' ' ORDER BY event_number) FROM transfers GROUP BY kind ORDER BY kind",
            *["control,12 13 14", "hold,3 5 7 8 11", "post,4", "refund,9", "transfer,1 2 10", "void,6"],
        )
        self.assert_rows(
            "SELECT transfer_id, account_id, counter_account_id, amount, is_refund FROM postings "
            "ORDER BY event_number, amount",
            *["1,1,5,-100,f", "1,5,1,100,f"],
            *["4,1,5,-20,f", "4,5,1,20,f"],
            *["9,5,1,-30,t", "9,1,5,30,t"],
            *["10,5,6,-90,f", "10,6,5,90,f"],
        )
        # These columns share their places in the ledger's record.
        columns = "pending_id, original_id, overdraft_limit, user_data_128, closed_until_ns, user_data_64"
        self.assert_rows(
            f"SELECT id, {columns} FROM transfers WHERE num_nonnulls({columns}) > 0 ORDER BY event_number",
            *["4,3,,,,,", "6,5,,,,,", "9,,1,,,,", "13,,,500,,,", f"14,,,,,{10**18},"],
        )
        self.assert_rows("SELECT id, expires_at - booked_at FROM open_holds ORDER BY event_number", "8,01:00:00", "11,")
        self.assert_rows("SELECT pending_id FROM expiries", "7")
        self.assertEqual(books.count("postings WHERE effective_at_ns <> booked_at_ns"), 0)
        cursors = books.sql(
            "SELECT event_number || '-' || event_timestamp_ns FROM transfers "
            "UNION ALL SELECT event_number || '-' || expired_at_ns FROM expiries"
        )
        self.assertCountEqual(cursors, [event["cursor"] for event in books.events()])
        self.assert_balances_are_the_ledgers()

    def test_the_views_have_memos_and_list_payments_of_zero(self):
        books = self.open_shop()
        books.create("accounts", [account(101)])
        steps = [
            step("pay", "decline", items=[item(0, to="101")], memo="over the daily limit"),
            step("pay", "lunch", items=[item(9), item(0, name="water", to="101")], memo="with a free item"),
            step("hold", "hotel", items=[item(0, to="101")], hold={}, memo="card check"),
            step("pay", "decline-of-another-card", items=[item(0)]),
        ]
        books.create("steps", steps)
        books.create("transfers", [transfer(1, 0, payee="101", memo="frozen"), transfer(2, 5, payee="101")])
        books.copy()

        for view in ("postings", "posting_details", "order_postings"):
            self.assert_rows(f"SELECT DISTINCT memo FROM {view} WHERE transaction_id = 'lunch'", "with a free item")
        self.assert_rows("SELECT memo FROM open_holds", "card check")
        books.verify()

        reference = (ROOT / "docs/reference/sql.md").read_text("utf-8")
        declines = re.search(r"^SELECT .* FROM jangbu.zero_payments[^;]*", reference, re.M)[0]
        self.assertEqual([row["memo"] for row in books.rows(declines)], ["over the daily limit", "frozen"])
        # With enough other rows, PostgreSQL chooses the account's index by itself.
        books.create("transfers", [transfer(id, 0) for id in range(3, 1000)])
        books.copy()
        plan = books.sql(f"ANALYZE transfers; EXPLAIN {declines}")
        self.assertRegex("\n".join(plan), "Index Cond: .*credit_account_id = '101'")
        self.assertNotIn("Seq Scan", "\n".join(plan))

    def test_the_security_guide_lists_what_a_leaked_token_has_booked(self):
        books = self.open_shop()
        books.jangbu("token", "create", "shop", "--role", "writer", "--ledgers", "all", "--out", "shop.token")
        books.create("transfers", [transfer(1, 10), transfer(2, 20, "pending")])
        books.create("accounts", [account(66)], token="shop.token")
        retry = transfer(1, 10)
        theft = transfer(3, 5000, payee="66")
        post = transfer(4, 20, "post_pending_transfer", pending_id="2")
        books.create("transfers", [retry, theft, post], token="shop.token")
        books.create("steps", [step("pay", "order-1", items=[item(7)])], token="shop.token")
        books.jangbu("token", "revoke", "shop")
        books.copy()

        guide = (ROOT / "docs/security.md").read_text("utf-8")
        queries = re.findall(r"^```sql\n(.*?);\n```", guide, flags=re.M | re.S)
        booked = [f"{row['kind']} {row['amount']}" for row in books.rows(queries[0])]
        self.assertEqual(booked, ["transfer 5000", "post 20", "transfer 7"])
        self.assertEqual([row["id"] for row in books.rows(queries[1])], ["66"])

        books.verify()
        books.sql("UPDATE transfers SET author = 'token:books' WHERE id = '3'")
        self.assertIn("token:shop", books.verify(code=3))

    def test_transactions_agree_with_the_ledger_and_later_steps_change_no_row(self):
        books = self.open_shop()
        books.create("accounts", [account(6, ledger=840), account(7, ledger=840)])
        held = [item(2000, sources=[dict(account_id=VOUCHER, max="500"), dict(account_id=WALLET)])]
        first_steps = [
            *(step("hold", id, items=held, hold={}) for id in ("open", "ride", "less", "dropped", "voided")),
            step("hold", "expired", items=held, hold=dict(timeout=1)),
            step("pay", "free", items=[item(0)]),
            step("pay", "ride", ledger=840, items=[item(9, sources=[dict(account_id="6")], to="7")]),
            order(1, reference="A-1"),
        ]
        books.create("steps", first_steps)
        books.copy()
        row_versions = "SELECT xmin, * FROM accounts; SELECT xmin, * FROM transfers; SELECT * FROM postings"
        earlier_rows = set(books.sql(row_versions))
        later_steps = [
            step("capture", "ride", items=[item(2150, splits=SPLITS), item(200, name="tip", to=MERCHANT)]),
            step("refund", "ride", refund_id="a", items=[dict(name="goods", amount="700")]),
            step("refund", "ride", refund_id="b", items=[dict(name="tip", amount="all")]),
            step("capture", "less", items=[item(300)]),
            step("capture", "dropped", items=[item(0)]),
            step("void", "voided"),
            step("refund", "order-1", refund_id="a", all=True),
        ]
        books.create("steps", later_steps)
        self.wait_for_expiries(2)
        books.copy()

        self.assertLess(earlier_rows, set(books.sql(row_versions)))
        rows = books.rows("SELECT * FROM transactions")
        self.assertEqual(len(rows), len(first_steps))
        for row in rows:
            self.assert_is_the_ledgers_transaction(row)
        self.assert_rows(
            "SELECT net_amount FROM transactions WHERE transaction_id = 'ride' ORDER BY ledger", "1450", "9"
        )
        self.assert_rows("SELECT transaction_id, sum(amount) FROM open_holds GROUP BY 1", "open,2000")
        self.assert_rows(
            "SELECT account_id, amount, code, transaction_id, step, item, role FROM postings "
            "WHERE reference = 'A-1' AND amount > 0 ORDER BY event_number",
            f"{CLEARING},100,3,order-1,pay,goods,source",
            f"{FEES},10,5,order-1,pay,goods,split",
            f"{MERCHANT},90,4,order-1,pay,goods,split",
        )
        self.assert_balances_are_the_ledgers()

    def test_the_account_that_pays_for_a_refund_is_not_a_payer_of_the_order(self):
        books = self.open_shop()
        goodwill = step("refund", "order", refund_id="a", items=[dict(name="goods", amount="700")], paid_by=FEES)
        books.create("steps", [step("pay", "order", items=[item(3000, to=MERCHANT)]), goodwill])
        books.copy()

        self.assert_rows("SELECT amount, refunded FROM transactions", "3000,700")
        self.assert_rows("SELECT sum(amount), sum(refunded) FROM turnover WHERE code = 3", "3000,700")
        self.assert_balances_are_the_ledgers()

    def test_the_total_of_an_order_is_what_its_payers_paid(self):
        books = self.open_shop()
        goods = item(3000, to=MERCHANT)
        buyers_fee = item(300, name="fee", to=FEES)
        sellers_fee = dict(buyers_fee, sources=[dict(account_id=MERCHANT)])
        cashback = item(500, name="cashback", sources=[dict(account_id=MERCHANT)], to=WALLET)
        refunded_orders = {
            "sellers-fee": [goods, sellers_fee],
            "buyers-fee": [goods, buyers_fee],
            "cashback-split": [dict(goods, splits=[dict(account_id=WALLET, code=5, amount="500")])],
            "cashback-item": [goods, cashback],
        }
        steps = []
        for id, items in refunded_orders.items():
            steps.append(step("pay", id, items=items))
            steps.append(step("refund", id, refund_id="a", items=[dict(name="goods", amount="all")]))
        for id in ("held", "voided", "fee-returned"):
            steps.append(step("hold", id, items=[goods, sellers_fee], hold={}))

        # The cover of a chargeback fills the wallet up from a second account.
        sources = [dict(account_id=WALLET, max="2000"), dict(account_id=VOUCHER)]
        to_wallet = [dict(account_id=WALLET, code=9, rest=True)]
        steps += [
            step("void", "voided"),
            step("capture", "fee-returned", all=True),
            step("refund", "fee-returned", refund_id="a", items=[dict(name="fee", amount="all")]),
            step("pay", "cashback-returned", items=[goods, cashback]),
            step("refund", "cashback-returned", refund_id="a", items=[dict(name="cashback", amount="all")]),
            step("pay", "cover", items=[item(10000, sources=sources, splits=to_wallet)]),
            step("pay", "cover-unneeded", items=[item(2000, sources=sources, splits=to_wallet)]),
        ]
        books.create("steps", steps)
        books.copy()
        self.assert_rows(
            "SELECT transaction_id, state, amount, refunded, net_amount, held FROM transactions ORDER BY 1",
            "buyers-fee,posted,3300,3000,300,0",
            "cashback-item,posted,2500,2500,0,0",
            "cashback-returned,posted,2500,0,2500,0",
            "cashback-split,posted,2500,2500,0,0",
            "cover,posted,8000,0,8000,0",
            "cover-unneeded,posted,0,0,0,0",
            "fee-returned,posted,3000,0,3000,0",
            "held,held,0,0,0,3000",
            "sellers-fee,posted,3000,3000,0,0",
            "voided,voided,0,0,0,0",
        )

    def assert_is_the_ledgers_transaction(self, row):
        found = self.books.call_api("GET", f"/v1/ledgers/{row['ledger']}/transactions/{row['transaction_id']}")
        total = sum(int(part["amount"]) for part in found["items"])
        refunded = sum(int(part["refunded"]) for part in found["items"])
        paid = total if found["state"] == "posted" else 0
        held = total if found["state"] == "held" else 0
        expected = dict(state=found["state"], amount=paid, refunded=refunded, net_amount=paid - refunded, held=held)
        self.assertEqual(row, row | expected)

    def test_hostile_text_and_extreme_numbers_arrive_unchanged(self):
        books = self.open_shop()
        # The publisher must not depend on the defaults of a session.
        for setting in ("DateStyle = German", "standard_conforming_strings = off", "client_encoding = LATIN1"):
            postgres().administer(f"ALTER DATABASE {books.name} SET {setting}")
        texts = [
            "\\N",
            "\\.",
            "a\\tb\\",
            "'); DROP TABLE transfers; --",
            '"{,}"',
            "NULL",
            " ",
            "장부 💸\ufeff\U0010fffd",
        ]
        fields = [dict(reference=text, memo=text * 3) for text in texts]
        books.create("accounts", [account(id, **text) for id, text in enumerate(fields, 10)])
        books.create("transfers", [transfer(id, 1, **text) for id, text in enumerate(fields, 10)])

        payer, payee = str(AMOUNT_MAX - 1), str(AMOUNT_MAX - 2)
        greatest = dict(
            ledger=2**32 - 1,
            code=2**16 - 1,
            user_data_128=str(AMOUNT_MAX),
            user_data_64=str(2**64 - 1),
            user_data_32=2**32 - 1,
        )
        books.create("accounts", [account(payer, **greatest), account(payee, **greatest)])
        books.create("transfers", [transfer(payer, AMOUNT_MAX, payer=payer, payee=payee, **greatest)])
        books.create("transfers", [transfer(1, 1, "pending", timeout=2**32 - 1)])
        books.copy()

        for table in ("accounts", "transfers"):
            self.assertEqual(books.rows(f"SELECT reference, memo FROM {table} WHERE memo <> '' ORDER BY id"), fields)
            expected = ",".join(map(str, greatest.values()))
            self.assert_rows(f"SELECT {', '.join(greatest)} FROM {table} WHERE id = '{payer}'", expected)
        self.assert_rows("SELECT extract(epoch FROM expires_at - booked_at)::bigint FROM open_holds", str(2**32 - 1))
        self.assert_balances_are_the_ledgers()

    def test_days_are_those_of_the_declaration_up_to_their_last_nanosecond(self):
        books = self.books = self.enterContext(Books())
        midnight = nanoseconds("2020-12-01T00:00:00-05:00")
        # The accounts have the earliest possible timestamps.
        books.create("accounts", [account(id, flags=["imported"], timestamp=id) for id in shop.ACCOUNTS])
        books.create("transfers", [transfer(1, 1, "imported", timestamp=str(midnight - 1))])
        books.create("transfers", [transfer(2, 2, "imported", timestamp=str(midnight))])
        books.create("steps", [order(1, effective_at=str(midnight - 1))])
        books.declare(shop.declaration(time_zone="America/New_York"))
        books.copy()

        self.assert_rows(
            "SELECT DISTINCT effective_at AT TIME ZONE 'UTC', effective_at_ns FROM postings ORDER BY 1",
            f"2020-12-01 04:59:59.999999,{midnight - 1}",
            f"2020-12-01 05:00:00,{midnight}",
        )
        days = f"account_id = '{MERCHANT}' AND day BETWEEN '2020-11-29' AND '2020-12-02' ORDER BY day"
        self.assert_rows(f"SELECT balance FROM daily_balances WHERE {days}", "0", "1", "3", "3")
        self.assert_rows(f"SELECT balance FROM daily_balances_effective WHERE {days}", "0", "91", "93", "93")
        self.assert_rows("SELECT effective_day, net_amount FROM turnover WHERE code_name = 'fee'", "2020-11-30,10")
        self.assert_rows(
            "SELECT account_code_name, is_debit_side, debits_posted, balance FROM trial_balance", "cash,t,203,0"
        )
        merchant = f"SELECT account_name, balance * unit, currency FROM balances WHERE account_id = '{MERCHANT}'"
        self.assert_rows(merchant, "O'Hara 가게 of shop,0.93,USD")
        books.verify()

        books.declare(shop.declaration(time_zone="UTC"), "--correct")
        self.assertIn("time_zone", books.verify(code=3))
        self.assertIn("time zone has changed", books.copy())
        self.assert_rows(f"SELECT balance FROM daily_balances WHERE {days}", "0", "0", "3", "3")

    def test_an_order_includes_later_postings_without_its_reference(self):
        books = self.open_shop()
        back = dict(payer=MERCHANT, payee=WALLET)
        transfers = [
            transfer(1, 50, "pending", reference="held"),
            transfer(2, 40, "post_pending_transfer", pending_id="1"),
            transfer(3, 5, "refund", original_id="2", **back),
            transfer(4, 30, reference="paid"),
            transfer(5, 6, "refund", original_id="4", **back),
            transfer(6, 7, "refund", original_id="4", reference="paid", **back),
        ]
        books.create("transfers", transfers)
        books.create("steps", [step("hold", "ride", items=[item(20)], hold={}, reference="R-1")])
        books.create("steps", [step("capture", "ride", items=[item(20), item(2, name="tip")])])
        books.copy()
        self.assert_rows(
            f"SELECT order_id, amount FROM order_postings WHERE account_id = '{WALLET}' ORDER BY 1, 2",
            *["R-1,-20", "R-1,-2"],
            *["held,-40", "held,5"],
            *["paid,-30", "paid,6", "paid,7"],
            *["ride,-20", "ride,-2"],
        )

    def test_a_long_order_burdens_no_other_ledger_and_is_not_joined_with_itself(self):
        books = self.open_shop()
        books.create("accounts", [account(6, ledger=840), account(7, ledger=840)])
        splits = [dict(account_id=FEES, code=5, amount="100")] * 63
        part = dict(name="goods", amount="63")
        steps = [
            step("pay", "A-1", items=[item(6300, splits=splits)]),
            *(step("refund", "A-1", refund_id=str(id), items=[part], reference="A-1") for id in range(10)),
            step("pay", "A-1", ledger=840, items=[item(9, sources=[dict(account_id="6")], to="7")]),
        ]
        books.create("steps", steps)
        books.copy()
        books.sql("ANALYZE accounts, transfers")
        legs_count = books.count(f"transfers WHERE ledger = {LEDGER}")

        def rows_handled(rows):
            # PostgreSQL would scan tables as small as these, even where it has an index.
            settings = "SET enable_seqscan = off; SET jit = off"
            lines = books.sql(f"{settings}; EXPLAIN (ANALYZE, FORMAT JSON) SELECT * FROM {rows}")
            return most_rows(json.loads("".join(lines))[0]["Plan"])

        for view in books.sql("SELECT viewname FROM pg_views WHERE schemaname = 'jangbu'"):
            with self.subTest(view):
                self.assertLess(rows_handled(f"{view} WHERE ledger = 840"), legs_count / 10)
        long_order = f"order_postings WHERE ledger = {LEDGER} AND order_id = 'A-1'"
        self.assertEqual(books.count(long_order), 2 * legs_count)
        self.assertLess(rows_handled(long_order), 20 * legs_count)

    def test_the_guides_reports_do_no_work_for_the_days_that_they_omit(self):
        books = self.enterContext(Books())
        transfers_count = 10_000
        load_year(books, 100, transfers_count)

        def plan(column):
            lines = books.sql(f"SET work_mem = '256kB'; EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) {guide_query(column)}")
            return json.loads("".join(lines))[0]["Plan"]

        with self.subTest("month end"):
            # The memory is enough for a sum per account, but not for a sum per account and day.
            self.assertEqual(plan("liability_at_month_end")["Temp Written Blocks"], 0)
        for column in ("revenue", "sales"):
            with self.subTest(column):
                self.assertLess(most_rows(plan(column)), transfers_count / 5)

        # These two time zones are 25 hours apart. A ledger without a time zone uses the default.
        daily = "daily_balances_effective WHERE account_code = 10 AND day = '2025-11-30'"
        books.sql("UPDATE settings SET time_zone = 'Pacific/Pago_Pago'")
        for zone, session_zone in (("'Pacific/Kiritimati'", "Pacific/Pago_Pago"), ("NULL", "Pacific/Kiritimati")):
            books.sql(f"UPDATE ledgers SET time_zone = {zone}")
            session = f"SET timezone = '{session_zone}';"
            liability = books.sql(session + guide_query("liability_at_month_end"))
            self.assertEqual(liability, books.sql(f"SELECT sum(balance * unit) FROM {daily}"))
            for query in (guide_query("revenue"), guide_query("sales")):
                by_day_only = re.sub("AND effective_at BETWEEN.*", "", query)
                self.assertEqual(books.sql(session + query), books.sql(by_day_only))

    def test_a_backdated_payment_extends_only_its_own_ledgers_calendar(self):
        books = self.open_shop()
        books.create("accounts", [account(6, ledger=840)])
        books.create("steps", [order(1, effective_at=str(nanoseconds("2020-12-01T12:00:00+00:00")))])
        books.copy()
        self.assert_rows("SELECT ledger FROM calendar WHERE day = '2020-12-01'", str(LEDGER))


class Schemas(Case):
    def test_every_relation_and_column_has_a_comment(self):
        self.open_shop().copy()
        columns = self.books.rows(
            "SELECT relname, attname, obj_description(oid, 'pg_class'), col_description(oid, attnum) "
            "FROM pg_class JOIN pg_attribute ON attrelid = oid "
            "WHERE relnamespace = 'jangbu'::regnamespace AND relkind IN ('r', 'v') AND attnum > 0"
        )
        self.assertTrue(columns)
        self.assertEqual([column for column in columns if not all(column.values())], [])

    def test_nothing_but_its_own_schema_is_touched(self):
        books = self.open_shop()
        shop.pay_orders(books, range(1))
        books.sql("CREATE SCHEMA finance; CREATE TABLE finance.postings AS SELECT 1 AS amount")
        postgres().administer(f"ALTER DATABASE {books.name} SET search_path = finance")
        before = self.dump()

        self.assertIn("postings", books.copy("--schema", "finance", code=2))
        self.assertIn("doesn't contain a copy", books.start("--verify").finish(2))
        books.copy(url=books.url("remote"), code=5)
        self.assertEqual(self.dump(), before)

        hostile = "books\"'; DROP SCHEMA finance CASCADE; --"
        books.copy("--schema", hostile)
        books.start("--verify", "--schema", hostile).finish()
        self.assertEqual(self.dump("--exclude-schema=books*"), before)

    def test_a_copy_of_one_ledger_needs_only_that_grant_and_an_empty_schema(self):
        books = self.open_shop()
        books.sql("CREATE SCHEMA jangbu")
        postgres().administer(f"REVOKE ALL ON DATABASE {books.name} FROM owner")
        books.jangbu("token", "create", "shop", "--role", "reader", "--ledgers", LEDGER, "--out", "shop.token")
        books.copy(token="shop.token", code=5)
        for number in range(2):  # the second run continues behind events of the other ledger
            shop.pay_orders(books, [number])
            books.pay(3, ledger=840)
            books.copy("--ledger", LEDGER, token="shop.token")

        self.assert_rows("SELECT ledger, count(*) FROM accounts GROUP BY ledger", f"{LEDGER},5")
        self.assert_rows("SELECT ledger, count(*) FROM transfers GROUP BY ledger", f"{LEDGER},6")
        books.verify("--ledger", LEDGER, token="shop.token")
        self.assertIn("--ledger", books.copy(code=2))

    def test_a_copy_of_one_ledger_does_not_ask_for_accounts_with_each_page_of_events(self):
        def queries_count():
            config = tomllib.loads((books.directory / "jangbu-dev/node-1/config.toml").read_text())
            samples = metrics(int(config["listen"]["metrics"].rpartition(":")[2]))
            return sum(count for name, count in samples.items() if "calls_total" in name and "query_accounts" in name)

        books = self.open_shop()
        publisher = books.start("--ledger", LEDGER)
        self.wait_for_output(publisher, "publishing")
        pages_count = 12
        for id in range(1, pages_count + 1):
            books.create("transfers", [transfer(id, 1)])
            books.wait_for_rows("transfers", id, publisher)
        self.assertIn(queries_count(), range(1, pages_count // 2))

        books.create("accounts", [account(6)])
        books.create("transfers", [transfer(100, 1, payee="6")])
        books.wait_for_rows("transfers", pages_count + 1, publisher)
        self.assertEqual(books.count("accounts"), 6)
        if IS_FULL_SIZE:  # An account without an event takes ten seconds.
            books.create("accounts", [account(7)])
            books.wait_for_rows("accounts", 7, publisher)

    def test_a_rotated_password_needs_no_restart(self):
        books = self.open_shop()
        role, file = f"writer_of_{books.name}", books.directory / "password"
        postgres().administer(f"CREATE USER {role} PASSWORD '{PASSWORD}' IN ROLE owner")
        postgres().administer(f"ALTER USER {role} SET ROLE owner")
        self.assertIn("PGPASSWORD_FILE", books.copy(PGPASSWORD_FILE=str(file), code=2))
        file.write_text(f"{PASSWORD}\n")
        publisher = books.start(url=books.url(role), PGPASSWORD_FILE=str(file))
        self.wait_for_output(publisher, "publishing")

        file.write_text("rotated\n")
        postgres().administer(
            f"ALTER USER {role} PASSWORD 'rotated'",
            f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{role}'",
        )
        shop.pay_orders(books, [1])
        books.wait_for_rows("transfers", 3, publisher)

    def test_a_wrong_password_certificate_or_format_ends_the_publisher(self):
        books = self.open_shop()
        self.assertIn("password", books.copy(PGPASSWORD="wrong", code=5))
        self.assertIn("certificate", books.copy(PGSSLROOTCERT=str(postgres().directory / "other-ca.crt"), code=5))
        books.copy()
        [current] = books.sql("SELECT format FROM publisher_state")
        for other in (3, int(current) + 1):
            books.sql(f"UPDATE publisher_state SET format = {other}")
            self.assertIn(f"the copy has format {other}", books.copy(code=2))
            self.assertIn("create a new copy", books.verify(code=2))


class Publications(Case):
    def administer(self, server, database, statements):
        psql = ["psql", "-XqAt", "-v", "ON_ERROR_STOP=1", server.address(database, "postgres")]
        return run(*psql, input=statements).stdout.strip()

    def test_the_copy_works_in_a_publication_that_is_older_or_newer(self):
        books = self.open_shop()
        publisher = books.start()
        self.wait_for_output(publisher, "publishing")
        self.administer(postgres(), books.name, "CREATE PUBLICATION everything FOR ALL TABLES")
        shop.pay_orders(books, [1])
        books.wait_for_rows("transfers", 3, publisher)

        self.assertIn("everything", books.copy("--schema", "later"))
        books.verify(schema="later")

    def test_a_copy_that_would_stop_a_subscriber_is_created_only_on_request(self):
        books = self.open_shop()
        origin = Postgres(standby_of=postgres())
        self.addCleanup(origin.stop)
        origin.promote()
        with origin.stopped():
            origin.command += ["--wal_level=logical", "--wal_retrieve_retry_interval=100ms"]
        origin.administer("CREATE DATABASE subscriber")
        address = origin.address(books.name, "postgres")

        def in_origin(statements):
            return self.administer(origin, books.name, statements)

        def in_subscriber(statements):
            return self.administer(origin, "subscriber", statements)

        def assert_replicates(id):
            in_origin(f"INSERT INTO orders VALUES ({id})")
            wait_for("the subscriber's row", lambda: in_subscriber(f"SELECT id FROM orders WHERE id = {id}"))

        in_origin("CREATE TABLE orders (id int); CREATE PUBLICATION everything FOR ALL TABLES")
        # Within one server, a subscription can't create its own slot.
        in_origin("SELECT pg_create_logical_replication_slot('warehouse', 'pgoutput')")
        in_subscriber(f"""
            CREATE TABLE orders (id int);
            CREATE SUBSCRIPTION warehouse CONNECTION '{address}' PUBLICATION everything
                WITH (create_slot = false, copy_data = false)""")
        url = books.url(port=origin.port, sslmode="disable")
        self.assertRegex(books.copy(url=url, code=2), "everything.*warehouse")
        assert_replicates(1)

        books.copy("--allow-subscribers", url=url)
        dump = run("pg_dump", "--schema-only", "--no-owner", "--no-privileges", "--schema", "jangbu", address)
        in_subscriber(dump.stdout)
        books.copy(url=url)
        assert_replicates(2)


class Hangs(Case):
    def setUp(self):
        self.open_shop().copy()
        shop.pay_orders(self.books, [1])

    def sessions(self):
        condition = "datname = current_database() AND application_name LIKE 'jangbu%'"
        return self.books.sql(f"SELECT pid FROM pg_stat_activity WHERE {condition}")

    def start_and_see_it_hang(self, cause, times):
        """Starts a publisher, and counts its sessions until it has logged the cause so many times."""
        publisher = self.books.start("--once", "--sink-timeout", "1s")

        def has_logged():
            publisher.check_running()
            self.assertLessEqual(len(self.sessions()), 2)
            return publisher.output().count(cause) >= times

        wait_for(cause, has_logged)
        self.assertNotRegex(publisher.output(), "available again|another session")
        return publisher

    def assert_waits_out(self, statement, lock, times):
        blocker = Session(self.books)
        [process_id] = blocker(f"BEGIN; {statement}; SELECT pg_backend_pid()")
        publisher = self.start_and_see_it_hang(f"waits for a lock on {lock}", times)
        self.assertIn(f"blocked by process {process_id}", publisher.output())
        blocker("ROLLBACK")
        publisher.finish()
        self.books.verify()

    def test_a_locked_table_is_named_and_sessions_do_not_pile_up(self):
        self.assert_waits_out("LOCK publisher_state", "jangbu.publisher_state", times=2)

    def test_a_locked_row_is_named(self):
        self.assert_waits_out("UPDATE publisher_state SET ledger = NULL", "a row of jangbu.publisher_state", times=1)

    def test_a_commit_that_hangs_without_a_lock_is_ended(self):
        function = "CREATE OR REPLACE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS"
        self.books.sql(f"""
            {function} 'BEGIN PERFORM pg_sleep(3600); END';
            CREATE CONSTRAINT TRIGGER hang AFTER INSERT ON transfers INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION hang()""")
        publisher = self.start_and_see_it_hang("PgSleep", times=1)
        self.books.sql(f"{function} 'BEGIN RETURN NULL; END'")
        publisher.finish()
        self.books.verify()

    def test_sessions_that_hang_at_their_start_do_not_pile_up(self):
        administrator = SimpleNamespace(
            address=postgres().address(self.books.name, "postgres"), enter_context=self.enterContext
        )
        blocker = Session(administrator)
        blocker("BEGIN; LOCK pg_class")
        port = free_port()
        url = self.books.url() + "&connect_timeout=1"
        publisher = self.books.start("--once", "--metrics-listen", f"127.0.0.1:{port}", url=url)
        wait_for("five attempts", lambda: sink_failures(port) >= 5)
        sessions = run("ps", "--ppid", postgres().process.child.pid, "-ww", "-o", "args").stdout
        self.assertEqual(sessions.count(f"owner {self.books.name} 127.0.0.1"), 3, sessions)
        blocker("ROLLBACK")
        publisher.finish()

    def test_a_certificate_file_that_is_being_renewed_at_a_reconnection_is_awaited(self):
        certificate = (postgres().directory / "server-ca.crt").read_text()
        file = self.books.directory / "renewed.crt"
        file.write_text(certificate)
        port = free_port()
        publisher = self.books.start("--metrics-listen", f"127.0.0.1:{port}", PGSSLROOTCERT=str(file))
        self.wait_for_output(publisher, "publishing")
        [first_session] = self.sessions()

        file.write_text("")
        self.books.sql(f"SELECT pg_terminate_backend({first_session})")
        wait_for("three attempts", lambda: publisher.check_running() or sink_failures(port) >= 3)
        file.write_text(certificate)
        wait_for("a new session", self.sessions)

    def test_a_command_that_is_killed_behind_a_lock_leaves_no_session(self):
        blocker = Session(self.books)
        blocker("BEGIN; LOCK publisher_state")
        verifier = self.books.start("--verify")
        self.wait_for_lock_waiter(verifier)
        verifier.stop()
        wait_for("the end of the session", lambda: not self.sessions())


class ExactlyOnce(Case):
    def test_the_copy_verifies_after_kills_of_publishers_database_and_leader(self):
        shop.copy_through_kills(self.open_shop(nodes=3), orders_count=1200, kills_count=6)

    def test_a_second_publisher_waits_and_takes_over_from_one_that_dies_within_a_write(self):
        books = self.open_shop()
        first = books.start()
        self.wait_for_output(first, "publishing")
        second = books.start()
        self.wait_for_output(second, "waiting to take over")

        blocker = Session(books)
        blocker("BEGIN; LOCK transfers IN SHARE MODE")
        shop.pay_orders(books, range(2))
        self.wait_for_lock_waiter(first)
        self.assertEqual(books.count("transfers"), 0)
        self.assertNotIn("publishing", second.output())
        first.stop()
        blocker("COMMIT")
        books.wait_for_rows("transfers", 6, second)

        books.create("accounts", [account(6)])  # makes no event
        books.wait_for_rows("accounts", 6, second)
        second.child.send_signal(signal.SIGTERM)
        second.finish()
        self.assert_balances_are_the_ledgers()

    def test_a_commit_whose_request_or_response_is_lost_counts_once(self):
        def break_connection():
            raise ConnectionResetError

        books = self.open_shop()
        books.copy()
        proxy = books.enter_context(Proxy())
        for number, message in enumerate(("request", "response")):
            shop.pay_orders(books, [number])
            proxy.before(message, rb"COPY transfers.*COMMIT", break_connection)
            self.assertIn("sink failed", books.copy(url=books.url(port=proxy.port, sslmode="disable")))
            self.assert_balances_are_the_ledgers()

    def test_a_page_that_was_read_ahead_is_copied_once_after_a_failed_commit(self):
        def break_connection():
            raise ConnectionResetError

        books = self.open_shop()
        books.copy()
        proxy = books.enter_context(Proxy())
        backlog = 5000  # three pages
        for number, message in enumerate(("request", "response")):
            first_id = 1 + number * backlog
            books.create("transfers", [transfer(id, 1) for id in range(first_id, first_id + backlog)])
            proxy.before(message, rb"COPY transfers.*COMMIT", break_connection)
            self.assertIn("sink failed", books.copy(url=books.url(port=proxy.port, sslmode="disable")))
        self.assertEqual(books.count("transfers"), 2 * backlog)
        books.verify()

    def test_a_full_disk_is_waited_out(self):
        books = self.open_shop()
        books.copy()
        books.sql("""
            CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
            CREATE TRIGGER refuse BEFORE INSERT ON transfers EXECUTE FUNCTION refuse()""")
        shop.pay_orders(books, [1])
        publisher = books.start("--once")
        self.wait_for_output(publisher, "sink failed")
        books.sql("DROP TRIGGER refuse ON transfers")
        publisher.finish()
        self.assert_balances_are_the_ledgers()

    def test_a_backlog_of_several_pages_is_committed_in_whole_chains(self):
        books = self.open_shop()
        books.create("accounts", [account(10 + number) for number in range(PAGE_RECORDS_MAX)])
        shop.pay_orders(books, range(3000))
        # This chain has more text than a page. Only its last transfer empties the clearing account.
        text = dict(reference="r" * 64, memo="m" * 255)
        chain = [transfer(id, 1, "linked", payee=CLEARING, **text) for id in range(1, 4001)]
        books.create("transfers", [*chain, transfer(4001, 4000, payer=CLEARING)])
        books.copy()

        self.assertEqual(books.count("accounts"), len(shop.ACCOUNTS) + PAGE_RECORDS_MAX)
        self.assertEqual(books.count("transfers"), 3000 * shop.LEGS_PER_ORDER + 4001)
        shop.assert_no_commit_splits_a_chain(books)
        books.verify()

    def test_a_payment_soon_appears_in_the_copy(self):
        lags_ms = shop.measure_lags_ms(self.open_shop(), seconds=3)
        # The p99 needs a quiet machine, and is left to the benchmark.
        self.assertLess(lags_ms[len(lags_ms) // 2], 1000)

    def test_while_the_database_is_down_payments_go_on_and_memory_stays_flat(self):
        books = self.open_shop()
        publisher = books.start()
        self.wait_for_output(publisher, "publishing")
        with postgres().stopped():
            books.pay(1)
            self.wait_for_output(publisher, "sink failed")
            before_mib = shop.resident_mib(publisher)
            books.pay(20_000)  # some 8 MiB of events
            self.assertLess(shop.resident_mib(publisher), before_mib + 3)
        books.wait_for_rows("transfers", 20_001, publisher)


class Verification(Case):
    def differences(self):
        """Returns what `--verify` reports: the table, the key, and the altered column or else "missing" or "extra"."""
        lines = self.books.verify("-o", "json", code=3).splitlines()
        reports = [json.loads(line) for line in lines if '"difference"' in line]
        return [(report["table"], report["key"], report.get("column", report["difference"])) for report in reports]

    def test_each_of_twenty_changes_by_hand_is_named(self):
        books = self.open_shop()
        shop.pay_orders(books, range(5))  # events 0 to 14
        books.create("transfers", [transfer(id, 1, "pending", timeout=1) for id in (1, 2)])
        self.wait_for_expiries(2)  # events 17 and 18
        books.copy()
        books.verify()
        expected = []

        def event(number):
            return dict(event_number=str(number))

        def where(key):
            return " AND ".join(f"{column} = '{value}'" for column, value in key.items())

        def alter(table, key, column, value):
            books.sql(f"UPDATE {table} SET {column} = {value} WHERE {where(key)}")
            expected.append((table, key, column))

        def delete(table, key):
            books.sql(f"DELETE FROM {table} WHERE {where(key)}")
            expected.append((table, key, "missing"))

        def add(table, key):
            with_key = f"json_populate_record({table}, '{json.dumps(key)}')"
            books.sql(f"INSERT INTO {table} SELECT ({with_key}).* FROM {table} LIMIT 1")
            expected.append((table, key, "extra"))

        alter("transfers", event(0), "amount", "amount + 0.01")
        alter("transfers", event(1), "code", "9")
        alter("transfers", event(2), "effective_at", "effective_at - interval '1 month'")
        alter("transfers", event(3), "booked_at", "booked_at + interval '1 microsecond'")
        alter("transfers", event(4), "transaction_id", "NULL")
        alter("transfers", event(5), "booked_at_ns", "booked_at_ns + 1")
        alter("transfers", event(6), "memo", "''")
        alter("transfers", event(7), "role", "'source'")
        alter("expiries", event(17), "expired_at", "'infinity'")
        alter("accounts", dict(id=FEES), "code", "2")
        alter("accounts", dict(id=WALLET), "reference", "E'two\\nlines'")
        delete("transfers", event(14))
        delete("transfers", event(10))
        delete("expiries", event(18))
        delete("accounts", dict(id=VOUCHER))
        add("transfers", event(17))
        add("transfers", event(-1))
        add("transfers", event(1000))
        add("expiries", event(9))
        add("accounts", dict(id="not a number"))

        differences = self.differences()
        in_tables = [difference for difference in differences if difference[0] not in VERIFIED_VIEWS]
        self.assertCountEqual(in_tables, expected)
        self.assertIn(("balances", dict(account_id=WALLET), "debits_posted"), differences)
        self.assertIn(f"postings event_number=1 account_id={CLEARING}: code is 9, expected 5", books.verify(code=3))

    def test_a_redefined_view_of_postings_is_detected(self):
        books = self.open_shop()
        books.create("transfers", [transfer(1, 1)])
        books.copy()
        books.sql(f"""
            CREATE TABLE forged AS SELECT * FROM postings WHERE account_id = '{WALLET}';
            UPDATE forged SET code = 9;
            CREATE OR REPLACE VIEW postings AS TABLE forged""")
        expected = [
            ("postings", dict(event_number="0", account_id=WALLET), "code"),
            ("postings", dict(event_number="0", account_id=MERCHANT), "missing"),
        ]
        self.assertEqual(self.differences(), expected)

    def test_the_stored_scope_cannot_hide_a_ledger(self):
        books = self.open_shop()
        books.create("accounts", [account(6, ledger=840)])
        books.copy()
        summary = books.verify()
        books.sql("DELETE FROM accounts WHERE ledger <> 840; UPDATE publisher_state SET ledger = 840")
        self.assertIn("ledger 840", books.verify(code=2))
        self.assertIn("of all ledgers", summary)

    def test_the_stored_position_cannot_hide_idle_accounts(self):
        books = self.open_shop()
        books.create("transfers", [transfer(1, 1)])
        books.copy()
        books.create("accounts", [account(6)])
        summary = books.verify()
        books.sql("UPDATE publisher_state SET account_id = '0', account_timestamp_ns = 0")
        books.sql("DELETE FROM accounts WHERE id NOT IN (SELECT account_id FROM postings)")
        self.assertEqual(self.differences(), [("publisher_state", {}, "account_beyond_position")] * 2)
        self.assertIn("0 events and 1 accounts behind", summary)

    def test_every_column_is_compared(self):
        books = self.open_shop()
        books.create("transfers", [transfer(1, 1), transfer(2, 1, "pending", timeout=1)])
        self.wait_for_expiries(1)
        books.copy()
        columns = books.rows(
            "SELECT table_name, column_name, udt_name FROM information_schema.columns "
            "WHERE table_name IN ('accounts', 'transfers', 'expiries') AND (table_name, column_name) "
            "NOT IN (SELECT table_name, column_name FROM information_schema.key_column_usage)"
        )
        other_values = dict(timestamptz="epoch", _text="{other}")
        session, altered = Session(books), set()
        for table, column, type in (row.values() for row in columns):
            session(f"UPDATE {table} SET {column} = '{other_values.get(type, 77)}'")
            altered.add((table, column))
        reported = {(table, column) for table, _, column in self.differences() if table not in VERIFIED_VIEWS}
        self.assertEqual(reported, altered)

    def test_it_reads_one_snapshot_while_cluster_and_publisher_go_on(self):
        books = self.open_shop()
        shop.pay_orders(books, range(2))
        books.copy()
        publisher = books.start()

        def go_on():
            books.create("accounts", [account(6)])
            books.create("transfers", [transfer(1, 1, payee="6")])
            books.wait_for_rows("transfers", 7, publisher)

        proxy = books.enter_context(Proxy())
        proxy.before("request", rb"FROM transfers", go_on)
        output = books.start("--verify", url=books.url(port=proxy.port, sslmode="disable")).finish()
        self.assertIn("Compared 6 events", output)
        self.assertIn("Compared 7 events", books.verify())


class Restores(Case):
    def last_cursor(self):
        return self.books.events()[-1]["cursor"]

    def back_up(self, name):
        """Makes a backup, and returns the cursor of its last event."""
        self.books.jangbu("backup", "run", name, "--unencrypted")
        return self.last_cursor()

    def test_lost_events_stop_the_publisher_until_it_is_rewound_to_a_common_event(self):
        books = self.open_shop()
        books.create("transfers", [transfer(1, 5, "pending")])
        common = self.back_up("backup")
        books.create("accounts", [account(6)])
        books.create("transfers", [transfer(2, 5, "post_pending_transfer", pending_id="1")])
        books.create("transfers", [transfer(3, 7, "pending", payee="6", timeout=1)])
        self.wait_for_expiries(1)
        lost = self.last_cursor()
        books.copy()
        books.sql("CREATE TABLE notes AS SELECT event_number FROM transfers; CREATE VIEW mine AS TABLE postings")
        publisher = books.start()
        self.wait_for_output(publisher, "publishing")
        books.restore("backup", node=2)
        publisher.finish(7)
        books.verify(code=7)
        before = self.dump()

        self.assertIn(f"--rewind-to {common}", books.copy(code=7))
        shop.pay_orders(books, range(2))  # reuses the lost numbers
        for wrong in (lost, books.events()[3]["cursor"], self.last_cursor()):
            self.assertIn(f"--rewind-to {common}", books.copy("--rewind-to", wrong, code=7))
        self.assertEqual(self.dump(), before)

        books.copy("--rewind-to", common)
        self.assert_rows("SELECT id FROM open_holds", "1")
        self.assertEqual(books.count("notes"), 3)
        self.assertEqual(books.count("mine"), 12)
        self.assert_balances_are_the_ledgers()

    def test_a_restore_that_loses_only_accounts_is_noticed(self):
        books = self.open_shop()
        shop.pay_orders(books, range(1))
        common = self.back_up("backup")
        books.copy("--schema", "lossless")
        books.create("accounts", [account(6), account(7)])
        books.copy()
        books.restore("backup", node=2)

        books.copy("--schema", "lossless")
        self.assertIn("account 7", books.copy(code=7))
        books.create("accounts", [account(7, code=2)])  # reuses the last lost id
        self.assertIn(f"--rewind-to {common}", books.copy(code=7))
        books.verify(code=7)
        books.copy("--rewind-to", common)
        self.assert_rows("SELECT id, code FROM accounts WHERE id IN ('6', '7')", "7,2")
        self.assert_balances_are_the_ledgers()

    def test_a_rewind_is_refused_if_the_copy_never_had_the_event(self):
        books = self.open_shop()
        shop.pay_orders(books, [1])
        common = self.back_up("old")
        books.create("accounts", [account(6)])
        shop.pay_orders(books, [2])
        never_copied = self.back_up("new")
        node = books.restore("old", node=2)
        books.create("accounts", [account(7)])
        shop.pay_orders(books, [3, 4])
        copies = [[], ["--schema", "shop", "--ledger", LEDGER]]
        for options in copies:
            books.copy(*options)
        node.stop()
        books.restore("new", node=3)

        for options in copies:
            self.assertIn(f"{never_copied} is not common", books.copy(*options, "--rewind-to", never_copied, code=7))
            books.copy(*options, "--rewind-to", common)
        self.assert_rows("SELECT transaction_id FROM transactions ORDER BY 1", "order-1", "order-2")
        self.assert_balances_are_the_ledgers()
        books.verify("--ledger", LEDGER, schema="shop")

    def test_a_rewind_to_an_imported_event_is_accepted(self):
        books = self.books = self.enterContext(Books())
        books.create("accounts", [account(id, flags=["imported"], timestamp=id) for id in shop.ACCOUNTS])
        books.create("transfers", [transfer(1, 1, "imported", timestamp="100")])
        common = self.back_up("backup")
        books.create("transfers", [transfer(2, 2)])
        books.copy()
        books.restore("backup", node=2)

        books.copy("--rewind-to", common)
        self.assert_rows("SELECT id FROM transfers", "1")
        books.verify()

    def test_a_rewind_into_a_chain_is_refused(self):
        books = self.open_shop()
        shop.pay_orders(books, [1])
        self.back_up("backup")
        shop.pay_orders(books, [2])
        books.copy()
        books.restore("backup", node=2)

        first_leg = books.events()[0]["cursor"]
        self.assertIn("a partial chain", books.copy("--rewind-to", first_leg, code=7))
        books.copy("--rewind-to", "0-0")
        self.assert_balances_are_the_ledgers()
