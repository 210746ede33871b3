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

    def test_a_copy_that_is_not_migrated_is_refused_with_instructions(self):
        books = self.create_old_copy(4)
        self.assertIn("without --verify", books.verify(code=2))
        books.sql("UPDATE publisher_state SET format = 3")
        self.assertIn("recreate your analysts' views and grants", books.copy(code=2))
