"""Tests that the publisher continues an SQL copy of each format in tests/fixtures, and refuses older ones."""

import gzip
import unittest

import shop
from books import Books
from harness import ROOT

SCHEMAS = {
    int(path.name.removeprefix("sql-format-").removesuffix(".sql.gz")): gzip.decompress(path.read_bytes()).decode()
    for path in (ROOT / "tests/fixtures").glob("sql-format-*.sql.gz")
}
COLUMNS = """
    SELECT table_name, column_name, data_type FROM information_schema.columns
    WHERE table_schema = '{}' AND table_name <> 'report' ORDER BY 1, 2"""


class Formats(unittest.TestCase):
    def create_old_copy(self, format):
        """Creates a copy of this format in the schema `jangbu`, with the rows of the current copy in `current`."""
        books = self.enterContext(Books(1))
        shop.open_accounts(books)
        shop.pay_orders(books, [1])
        books.copy("--schema", "current")
        books.sql(f"CREATE SCHEMA jangbu; {SCHEMAS[format]}")
        for table in ("accounts", "transfers", "publisher_state"):
            books.sql(f"INSERT INTO {table} SELECT * FROM current.{table}")
        books.sql(f"UPDATE publisher_state SET format = {format}")
        return books

    def test_a_copy_of_each_format_is_continued_with_its_grants_and_dependent_views(self):
        self.assertIn(4, SCHEMAS)
        for format in SCHEMAS:
            books = self.create_old_copy(format)
            books.sql("""
                CREATE VIEW report AS SELECT * FROM posting_details;
                GRANT SELECT ON postings TO reader;
                ALTER VIEW postings SET (security_invoker = true)""")
            postings_count = books.count("report")

            shop.pay_orders(books, [2])
            books.copy()
            books.copy("--schema", "current")
            books.verify()
            self.assertEqual(books.count("report"), 2 * postings_count)
            self.assertEqual(books.sql("SELECT has_table_privilege('reader', 'postings', 'SELECT')"), ["t"])
            options = books.sql("SELECT reloptions FROM pg_class WHERE oid = 'postings'::regclass")
            self.assertEqual(options, ["{security_invoker=true}"])

            self.assertEqual(books.sql(COLUMNS.format("jangbu")), books.sql(COLUMNS.format("current")))
            for view in books.sql("SELECT viewname FROM pg_views WHERE schemaname = 'current'"):
                rows = f"SELECT to_jsonb(rows) FROM {{}}.{view} AS rows ORDER BY 1"
                self.assertEqual(books.sql(rows.format("jangbu")), books.sql(rows.format("current")), view)
            self.assertEqual(books.sql("SELECT format FROM publisher_state"), [str(max(SCHEMAS))])

    def test_the_names_of_an_old_copy_stay_until_its_ledger_is_declared(self) -> None:
        books = self.create_old_copy(5)
        books.sql(f"""
            UPDATE settings SET time_zone = 'Asia/Seoul';
            INSERT INTO ledgers VALUES ({shop.LEDGER}, 'Old shop', 'KRW', 0);
            INSERT INTO account_codes VALUES (1, 'till', true);
            INSERT INTO account_names VALUES ('{shop.MERCHANT}', 'Kim');
            GRANT SELECT ON ledgers TO reader""")
        merchant = f"""
            SELECT ledger_name, time_zone, account_name, account_code_name, balance * unit, currency
            FROM balances JOIN (SELECT ledger, time_zone FROM ledger_details) AS zones USING (ledger)
            WHERE account_id = '{shop.MERCHANT}'"""
        stored = ["Old shop,Asia/Seoul,Kim,till,90,KRW"]
        books.copy()
        books.verify()
        self.assertEqual(books.sql(merchant), stored)
        self.assertEqual(books.sql("SELECT has_table_privilege('reader', 'account_kinds', 'SELECT')"), ["t"])

        books.declare(shop.declaration(decimals=2))
        self.assertIn(f"--rescale {shop.LEDGER}=2", books.copy(code=2))
        self.assertEqual(books.sql(merchant), stored)
        books.copy("--rescale", f"{shop.LEDGER}=2")
        self.assertEqual(books.sql(merchant), ["shop,Asia/Seoul,O'Hara 가게 of shop,cash,0.90,USD"])

    def test_a_copy_that_is_not_migrated_is_refused_with_instructions(self):
        books = self.create_old_copy(4)
        self.assertIn("without --verify", books.verify(code=2))
        books.sql("UPDATE publisher_state SET format = 3")
        self.assertIn("recreate your analysts' views and grants", books.copy(code=2))
