"""Reads the postings of exports with DuckDB, as the page on exports does, and compares them with the SQL copy."""

import json
import re
import shlex
import shutil
import unittest
from datetime import datetime
from pathlib import Path

import duckdb
from books import Books
from harness import wait_for

PAGE = Path(__file__).parents[3] / "docs/operating/import-export.md"
#: The page's statements for each format. They create the view `postings`, and select the balances.
STATEMENTS = dict(
    zip(["parquet", "csv"], re.findall(r"^```sql\n(.*?)^```", PAGE.read_text(), re.M | re.S), strict=True)
)

#: These two ids have 39 digits, and are equal as floating-point numbers.
RIDER, DRIVER = 2**128 - 2, 2**128 - 3
FEES = 3
#: This amount fits a Parquet decimal, but neither 64 bits nor a floating-point number.
LARGE = 10**37 + 1
NAMES = ["ledger_name", "kind", "account_name", "counter_account_name"]
TIMES = ["booked_at", "effective_at"]


def book_each_kind_of_event(books):
    """Books 16 postings, among events that make none."""

    def jangbu(line):
        books.jangbu(*shlex.split(line))

    for account in RIDER, DRIVER, FEES:
        jangbu(f"account create --id {account} --ledger 978 --code 1")
    route = f"--from {RIDER} --to {DRIVER} --ledger 978 --code 3"
    jangbu(f"transfer create {route} --id 1 --amount {LARGE} --reference '사과, \"3\"' --memo 007")
    jangbu(f"transfer create {route} --id 2 --amount 0")
    jangbu(f"transfer create {route} --id 3 --amount 500 --pending")
    jangbu("transfer post 3 --id 4 --amount 400")
    jangbu("transfer refund 4 --id 5 --amount 100")
    jangbu(f"transfer create {route} --id 6 --amount 60 --pending")
    jangbu("transfer void 6 --id 7")
    jangbu(f"transfer create {route} --id 8 --amount 80 --pending --expires-after 1")
    wait_for("the expiry", lambda: re.search(r'"debits_pending": *"0"', books.jangbu("account", "show", RIDER)))

    jangbu(f"transaction hold 17 {route} --item fare --amount 2000")
    fare = dict(name="fare", amount="1800", splits=[dict(account_id=str(FEES), share="1/10", code=7)])
    (books.directory / "capture.json").write_text(json.dumps(dict(items=[fare])))
    jangbu("transaction capture 17 --ledger 978 --file capture.json")
    jangbu("transaction refund 17 case-4 --ledger 978 --item fare --amount 700")
    jangbu(f"transaction pay 18 {route} --amount 5 --effective-at 2020-11-30T23:59:59.999999999Z")


class Export(unittest.TestCase):
    def test_duckdb_reads_the_postings_of_the_sql_copy_and_adds_them_up_exactly(self):
        with Books() as books:
            book_each_kind_of_event(books)
            books.copy()
            balances = {RIDER: -LARGE - 1405, DRIVER: LARGE + 1295, FEES: 110}

            with self.export(books, "parquet", balances) as database:
                self.assert_equal_to_copy(database, books)
                accounts = database.sql(
                    f"FROM postings JOIN '{books.directory}/books/accounts.parquet' ON id = account_id"
                )
                self.assertEqual(len(accounts.fetchall()), 16)
                for table in ("accounts", "transfers"):
                    rows = database.sql(f"SELECT id || ',' || author FROM '{books.directory}/books/{table}.parquet'")
                    exported = [row[0] for row in rows.fetchall()]
                    self.assertCountEqual(exported, books.sql(f"SELECT id, author FROM {table}"))

            # Only CSV holds an amount that no signed number of 128 bits does.
            huge = 2**127 + 1
            route = f"--from {RIDER} --to {FEES} --ledger 978 --code 3"
            books.jangbu(*f"transfer create {route} --id {huge} --amount {huge}".split())
            balances[RIDER] -= huge
            balances[FEES] += huge
            books.copy()
            with self.export(books, "csv", balances) as database:
                self.assert_equal_to_copy(database, books)

    def export(self, books, file_format, balances):
        """Exports the books, checks the balances that the page's statements select, and returns DuckDB's session."""
        shutil.rmtree(books.directory / "books", ignore_errors=True)
        books.jangbu("export", "books", "--format", file_format)
        database = duckdb.connect()
        sums = database.sql(STATEMENTS[file_format].replace("'books/", f"'{books.directory}/books/")).fetchall()
        self.assertEqual({int(account): int(balance) for account, balance in sums}, balances)
        return database

    def assert_equal_to_copy(self, database, books):
        """Compares the columns and all values. Ids are text in the copy, so they must be text in DuckDB too."""
        types = {name: kind for name, kind, *_ in database.sql("DESCRIBE postings").fetchall()}
        self.assertEqual([name for name in types if types[name] == "TIMESTAMP WITH TIME ZONE"], TIMES)

        order = "ORDER BY event_number, account_id"
        times_as_text = ", ".join(f"{name}::TEXT AS {name}" for name in TIMES)
        rows = database.sql(f"SELECT * REPLACE ({times_as_text}) FROM postings {order}").fetchall()
        exported = [dict(zip(types, row, strict=True)) for row in rows]
        copied = books.rows(f"SELECT * FROM postings {order}")
        for row in exported + copied:
            row["amount"] = int(row["amount"])
            for name in TIMES:
                row[name] = datetime.fromisoformat(row[name])
        # The copy has the names only in its views.
        self.assertEqual(list(types), [*copied[0], *NAMES])
        for row in exported:
            self.assertFalse(any([row.pop(name) for name in NAMES]), "the ledger isn't declared")
        self.assertEqual(exported, copied)
