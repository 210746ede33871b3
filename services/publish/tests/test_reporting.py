"""Runs docs/guides/reporting.md and the queries of its dashboard, and compares the SQL views with the ledger."""

import json
import os
import re
import unittest
from datetime import datetime

from books import Books
from documents import assert_printed, commands, read_guide, running
from harness import ROOT, run, wait_for
from postgresql import postgres

DASHBOARD = ROOT / "ops/deploy/grafana/books.json"
RELEASED_COLUMNS = ROOT / "tests/fixtures/sql-columns.txt"

# The values of the dashboard's variables for the guide's sample books.
CHOICES = dict(
    ledger=["978"],
    customers=["10"],
    merchants=["20"],
    revenue=["40"],
    sales=["3"],
    fees=["5", "6"],
    month_end=["2025-11-30"],
    monday=["2025-11-24"],
    order=["order-15"],
)

# The rows of each panel with those values.
PANELS = {
    "Liability to customers now": ["110.50 EUR"],
    "Liability at the month's end": ["125.00 EUR"],
    "Revenue per day": ["24,3.00", "25,5.50", "27,-1.50", "30,1.50"],
    "Revenue per day and fee": [
        "2025-11-24,commission,3.00 EUR",
        "2025-11-25,commission,4.00 EUR",
        "2025-11-25,listing fee,1.50 EUR",
        "2025-11-27,commission,-1.50 EUR",
        "2025-11-30,listing fee,1.50 EUR",
    ],
    "Top ten merchants of the week": ["bakery,30.00 EUR", "bookshop,25.00 EUR"],
    "Late entries": [
        "2025-11-30,listing-201-nov,listing fee,bakery,-1.50 EUR",
        "2025-11-30,listing-201-nov,listing fee,fees,1.50 EUR",
    ],
    "Postings of the order": [
        "2025-11-24,,sale,customer:1,-30.00 EUR",
        "2025-11-24,,sale,bakery,30.00 EUR",
        "2025-11-24,,commission,bakery,-3.00 EUR",
        "2025-11-24,,commission,fees,3.00 EUR",
    ],
}


def dashboard_rows(query, choices=CHOICES):
    """Fills in a query's variables as Grafana does, and returns its rows from the guide's database."""
    for name, values in choices.items():
        query = query.replace(f"${{{name}:sqlstring}}", ",".join(f"'{value}'" for value in values))
    return run("psql", "-XAt", "-F,", "-c", query, postgres().address("books", "postgres")).stdout.splitlines()


class Guide(unittest.TestCase):
    def test_the_guide_and_the_dashboard_answer_the_five_questions(self):
        guide = read_guide("reporting.md")
        as_command = r"```sh\npsql -X -v ON_ERROR_STOP=1 books <<'EOF'\n\1EOF\n```"
        script = commands(re.sub(r"^```sql\n(.*?)^```", as_command, guide, flags=re.M | re.S))
        server = dict(PGHOST=str(postgres().directory), PGPORT=str(postgres().port), PGUSER="postgres")
        with running(script, "jangbu dev stop", LC_ALL="C", **server) as shell:
            assert_printed(self, guide, shell.finish(), varying="^$")

        dashboard = json.loads(DASHBOARD.read_text())
        self.check_variables(dashboard["templating"]["list"])
        self.check_panels(dashboard["panels"])
        self.check_default_month(dashboard)

    def test_a_link_cannot_inject_sql_through_a_variable(self):
        uses = re.findall(r"\$\{.*?\}|\$\w+", DASHBOARD.read_text())
        self.assertEqual({use for use in uses if not use.endswith(":sqlstring}")}, {"${datasource}"})

    def check_default_month(self, dashboard):
        [variable] = [variable for variable in dashboard["templating"]["list"] if variable["name"] == "month_end"]
        [panel] = [panel for panel in dashboard["panels"] if panel["title"] == "Liability at the month's end"]
        default = dashboard_rows(variable["query"])[0].split(",")[-1]
        # The second value is in the future even if the test runs on a month's last day.
        for month_end in (default, "infinity"):
            rows = dashboard_rows(panel["targets"][0]["rawSql"], CHOICES | dict(month_end=[month_end]))
            self.assertEqual(rows, PANELS["Liability to customers now"])

    def check_variables(self, variables):
        self.assertEqual({variable["name"] for variable in variables}, {"datasource", *CHOICES})
        for variable in variables:
            if variable["type"] == "query":
                offered = {row.split(",")[-1] for row in dashboard_rows(variable["query"])}
                self.assertLessEqual(set(CHOICES[variable["name"]]), offered)

    def check_panels(self, panels):
        queries = {panel["title"]: panel["targets"][0]["rawSql"] for panel in panels}
        [complete_at] = dashboard_rows(queries.pop("The copy was last complete at"))
        self.assertRegex(complete_at, r"^[\d-]{10} \d\d:\d\d Europe/Berlin$")
        self.assertEqual({title: dashboard_rows(query) for title, query in queries.items()}, PANELS)
        for refunded_order in ("order-16", "order-17"):
            rows = dashboard_rows(queries["Postings of the order"], CHOICES | dict(order=[refunded_order]))
            self.assertEqual(len(rows), 8)


def nanoseconds(time):
    return int(datetime.fromisoformat(time).timestamp()) * 10**9


# The last nanosecond of some days in New York. The clocks went back on 2 November.
DAY_ENDS = {
    "2025-10-20": nanoseconds("2025-10-21T00:00-04:00") - 1,
    "2025-11-01": nanoseconds("2025-11-02T00:00-04:00") - 1,
    "2025-11-02": nanoseconds("2025-11-03T00:00-05:00") - 1,
    "2025-11-03": nanoseconds("2025-11-04T00:00-05:00") - 1,
    "2025-11-30": nanoseconds("2025-12-01T00:00-05:00") - 1,
}
LEDGERS = (1, 2)
SUMS = ("debits_posted", "credits_posted", "balance")


def import_history(books):
    """Creates the accounts 11 to 14 in ledger 1 and 21 to 24 in ledger 2, with a transfer on each side of a midnight."""
    created = nanoseconds("2025-11-01T12:00-04:00")
    accounts = [
        dict(id=str(id), ledger=id // 10, code=1 + id % 2, flags=["imported"], timestamp=str(created + id))
        for id in (11, 12, 13, 14, 21, 22, 23, 24)
    ]
    books.create("accounts", accounts)
    transfer = dict(debit_account_id="11", credit_account_id="12", ledger=1, code=1, flags=["imported"])
    before = dict(transfer, id="1", amount=str(2**127), timestamp=str(DAY_ENDS["2025-11-02"]))
    after = dict(transfer, id="2", amount="7", timestamp=str(DAY_ENDS["2025-11-02"] + 1))
    books.create("transfers", [before, after])


def book_orders(books, ledger):
    """Books an order in each state. The ids of the orders are the same in each ledger."""

    def put(path, **body):
        books.call_api("PUT", f"/v1/ledgers/{ledger}/transactions/{path}", body, token="books.token")

    sources = [dict(account_id=f"{ledger}1", max="60"), dict(account_id=f"{ledger}2")]
    item = dict(amount="100", code=3, sources=sources, to=f"{ledger}3")
    splits = [dict(account_id=f"{ledger}5", share="1/10", code=5)]
    books.create("accounts", [dict(id=f"{ledger}5", ledger=ledger, code=3)])

    put("expired", items=[item], hold=dict(timeout=1))
    for order in ("held", "voided", "less", "more", "nothing"):
        put(order, items=[item], hold={})
    put("voided/void")
    put("less/capture", items=[dict(amount="50", splits=splits)])
    put("more/capture", items=[dict(amount="130", sources=sources), dict(item, name="tip", amount="5")])
    put("nothing/capture", items=[dict(amount="0")])
    put("backdated", items=[dict(item, splits=splits)], effective_at=str(DAY_ENDS["2025-10-20"]))
    put("backdated/refunds/1", items=[dict(amount="70")], effective_at=str(DAY_ENDS["2025-11-02"] + 1))


class Reconciliation(unittest.TestCase):
    def test_the_guides_query_lists_exactly_the_planted_differences(self):
        books = self.enterContext(Books())
        books.create("accounts", [dict(id=id, ledger=978, code=1) for id in ("1", "2", "3")])

        def pay(id, day, reference, **fields):
            """Books a deposit of 10.00 today, which takes effect half an hour into this day of 2025 in Berlin."""
            item = dict(amount="1000", code=1, sources=[dict(account_id="1")], to="2") | fields
            effective_at = str(nanoseconds(f"2025-{day}T00:30+01:00"))
            step = dict(ledger=978, transaction_id=id, step="pay", reference=reference, effective_at=effective_at)
            books.create("steps", [step | dict(items=[item])])

        pay("1", "11-10", "booked-late")
        pay("2", "10-30", "dated-into-the-period")
        pay("3", "11-30", "dated-out-of-the-period")
        pay("4", "10-31", "before-the-period")
        splits = [dict(account_id="3", code=5, share="1/10")]
        pay("5", "11-11", "with-splits", sources=[dict(account_id="2")], to="1", splits=splits)
        pay("without-reference", "11-12", "")
        pay("6", "11-01", "only-booked")
        pay("7", "11-14", "other-amount")
        pay("8", "11-15", "other-day")
        pay("9", "11-16", "listed-twice")
        pay("10", "11-17", "booked-twice", amount="500")
        pay("11", "11-17", "booked-twice", amount="500")
        pay("12", "11-20", "cleared-twice", amount="300")
        pay("13", "11-21", "cleared-twice", amount="700")
        pay("14", "11-22", "same-total", amount="300")
        pay("15", "11-22", "same-total", amount="700")
        refund = dict(ledger=978, transaction_id="1", step="refund", reference="refunded-twice")
        refund |= dict(items=[dict(amount="300")], effective_at=str(nanoseconds("2025-11-23T12:00+01:00")))
        books.create("steps", [refund | dict(refund_id=id) for id in ("1", "2")])
        transfer = dict(debit_account_id="1", credit_account_id="2", amount="1000", ledger=978, code=1)
        transfer |= dict(reference="sent-twice", flags=["backdated"], effective_at=str(DAY_ENDS["2025-11-03"]))
        books.create("transfers", [transfer | dict(id=id) for id in ("1", "2")])
        books.declare('name = "eur"\nnumber = 978\ncurrency = "EUR"\ndecimals = 2\ntime_zone = "Europe/Berlin"')
        books.copy()

        rows = [
            "2025-11-10,booked-late,10.00",
            "2025-11-01,dated-into-the-period,10.00",
            "2025-12-02,dated-out-of-the-period,10.00",
            "2025-12-01,after-the-period,10.00",
            "2025-11-11,with-splits,-9.00",
            "2025-11-12,without-reference,10.00",
            "2025-11-13,only-listed,10.00",
            "2025-11-14,other-amount,10.01",
            "2025-11-18,other-day,10.00",
            "2025-11-16,listed-twice,5.00",
            "2025-11-16,listed-twice,5.00",
            "2025-11-17,booked-twice,10.00",
            "2025-11-04,sent-twice,10.00",
            "2025-11-19,,3.00",
            "2025-11-19,,-3.00",
            "2025-11-20,cleared-twice,7.00",
            "2025-11-21,cleared-twice,3.00",
            "2025-11-22,same-total,5.00",
            "2025-11-22,same-total,5.00",
            "2025-11-23,refunded-twice,-6.00",
            "2025-12-03,after-the-grace-days,10.00",
        ]
        expected = [
            "2025-11-01,only-booked,,10.00,missing from the file",
            "2025-11-04,sent-twice,10.00,20.00,duplicate in the ledger",
            "2025-11-13,only-listed,10.00,,missing from the ledger",
            "2025-11-14,other-amount,10.01,10.00,different amounts",
            "2025-11-15,other-day,10.00,10.00,different days",
            "2025-11-16,listed-twice,10.00,10.00,duplicate in the file",
            "2025-11-17,booked-twice,10.00,10.00,duplicate in the ledger",
            "2025-11-19,,-3.00,,no reference",
            "2025-11-19,,3.00,,no reference",
            "2025-11-20,cleared-twice,10.00,10.00,repeated on both sides",
            "2025-11-22,same-total,10.00,10.00,duplicate in the file",
            "2025-11-23,refunded-twice,-6.00,-6.00,duplicate in the ledger",
            "2025-12-03,after-the-grace-days,10.00,,outside the period",
        ]
        self.assertEqual(books.reconcile(rows), expected)

        stale = [",,,,the copy is out of date"]
        for caught_up_at, warning in [("now()", []), ("now() - interval '1 hour'", stale), ("NULL", stale)]:
            books.sql(f"UPDATE publisher_state SET caught_up_at = {caught_up_at}")
            self.assertEqual(books.reconcile(rows), expected + warning)


class Views(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.books = books = cls.enterClassContext(Books())
        import_history(books)
        for ledger in LEDGERS:
            book_orders(books, ledger)
        books.copy()
        books.sql("UPDATE settings SET time_zone = 'America/New_York'")

        def has_copied_the_expiries():
            books.copy()
            return books.count("expiries") == 2 * len(LEDGERS)

        wait_for("the expiries", has_copied_the_expiries)

    def reported(self, keys, *options):
        """Returns the rows of `jangbu balances` in the form of `selected`."""
        rows = json.loads(self.books.jangbu("balances", *options))["rows"]
        return sorted(",".join(str(row[field]) for field in (*keys, *SUMS)) for row in rows)

    def selected(self, keys, rows):
        return sorted(self.books.sql(f"SELECT {', '.join((*keys, *SUMS))} FROM {rows}"))

    def test_current_balances_are_those_of_the_ledger(self):
        self.assertEqual(self.selected(["account_id"], "balances"), self.reported(["id"]))
        self.assertEqual(
            self.selected(["ledger", "account_code", "accounts"], "trial_balance"),
            self.reported(["ledger", "code", "accounts"], "--by", "code"),
        )
        for row in self.books.rows("SELECT * FROM balances"):
            account = self.books.call_api("GET", f"/v1/accounts/{row['account_id']}")["account"]
            for field in ("debits_pending", "credits_pending"):
                self.assertEqual(row[field], int(account[field]), row)

    def test_daily_balances_are_those_of_the_ledger_at_the_end_of_each_day(self):
        for day, end in DAY_ENDS.items():
            with self.subTest(day):
                effective = self.reported(["id"], "--at", end, "--effective")
                booked = self.reported(["id"], "--at", end) if day >= "2025-11-01" else []
                rows = f"WHERE day = '{day}'"
                self.assertEqual(self.selected(["account_id"], f"daily_balances_effective {rows}"), effective)
                self.assertEqual(self.selected(["account_id"], f"daily_balances {rows}"), booked)

    def test_transactions_are_those_of_the_ledger_and_only_posted_ones_have_a_worth(self):
        rows = self.books.rows("SELECT * FROM transactions")
        self.assertEqual(len(rows), 7 * len(LEDGERS))
        for row in rows:
            found = self.books.call_api("GET", f"/v1/ledgers/{row['ledger']}/transactions/{row['transaction_id']}")
            total = sum(int(item["amount"]) for item in found["items"])
            refunded = sum(int(item["refunded"]) for item in found["items"])
            paid = total if found["state"] == "posted" else 0
            held = total if found["state"] == "held" else 0
            expected = dict(state=found["state"], amount=paid, refunded=refunded, net_amount=paid - refunded, held=held)
            self.assertEqual(row, row | expected)

    def test_turnover_counts_each_posted_transfer_once(self):
        sums = "SELECT code, sum(amount), sum(refunded), sum(net_amount) FROM turnover WHERE ledger = 2 GROUP BY code"
        self.assertCountEqual(self.books.sql(sums), ["3,285,70,215", "5,15,7,8"])

    def test_an_order_is_found_by_an_index(self):
        for view in ("transactions", "posting_details"):
            query = f"SELECT * FROM {view} WHERE ledger = 1 AND transaction_id = 'less'"
            plan = self.books.sql(f"SET enable_seqscan = off; EXPLAIN {query}")
            self.assertRegex("\n".join(plan), "Index Cond: .*transaction_id = 'less'")

    def test_a_join_with_postings_uses_an_index(self):
        settings = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off"
        query = "SELECT * FROM generate_series(1, 1) AS event_number JOIN postings USING (event_number)"
        plan = self.books.sql(f"{settings}; EXPLAIN {query}")
        self.assertRegex("\n".join(plan), "Index Cond: .*event_number = ")

    def test_each_released_column_keeps_its_name_and_type(self):
        current = self.books.sql("""
            SELECT format('%s.%s %s', relname, attname, format_type(atttypid, atttypmod))
            FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid
            WHERE relnamespace = 'jangbu'::regnamespace AND attnum > 0
                AND (relkind = 'v' OR relkind = 'r' AND attname IN ('caught_up_at', 'time_zone'))
            ORDER BY relname, attname""")
        released = RELEASED_COLUMNS.read_text().splitlines()
        self.assertTrue(released)
        broken = [column for column in released if column not in current]
        self.assertEqual(broken, [], "reports rely on these columns; restore them, and add new ones instead")

        if os.environ.get("UPDATE_FIXTURES") == "1":
            RELEASED_COLUMNS.write_text("\n".join(current) + "\n")

    def test_each_relation_is_in_the_reference_and_has_comments(self):
        columns = self.books.rows("""
            SELECT table_name, column_name,
                obj_description(table_name::text::regclass) AS table_comment,
                col_description(table_name::text::regclass, ordinal_position) AS comment
            FROM information_schema.columns WHERE table_schema = 'jangbu'""")
        self.assertTrue(columns)
        reference = (ROOT / "docs/reference/sql.md").read_text("utf-8")
        for column in columns:
            self.assertTrue(column["table_comment"] and column["comment"], column)
            self.assertIn(f"| `{column['table_name']}` |", reference)
