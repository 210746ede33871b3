"""The reporting guide's queries, and a year of synthetic transfers on which to test and measure them."""

import re

from books import Books
from documents import read_guide

# A quarter of the transfers are fees, and one in 1,000 is backdated. Account ids are as long as named ones. Loading is
# faster without a write-ahead log, and with the indexes built afterwards.
LOAD = r"""
    SELECT string_agg(indexdef, ';') AS create_indexes, string_agg(indexname, ',') AS indexes
    FROM pg_indexes WHERE tablename = 'transfers' AND indexname <> 'transfers_pkey' \gset
    DROP INDEX :indexes;
    ALTER TABLE transfers SET UNLOGGED;

    INSERT INTO ledgers (ledger, currency, decimals, time_zone) VALUES (978, 'EUR', 2, 'Europe/Berlin');
    INSERT INTO accounts (id, ledger, code, flags, created_at, created_at_ns, author)
    SELECT lpad(n::text, 34, '0'), 978, CASE WHEN n = 0 THEN 40 WHEN n % 10 = 1 THEN 20 ELSE 10 END,
        '{}', '2025-01-01', 0, 'token:shop'
    FROM generate_series(0, :accounts_count - 1) AS n;

    INSERT INTO transfers (
        event_number, id, kind, debit_account_id, credit_account_id, amount, ledger, code, flags,
        booked_at, booked_at_ns, effective_at, effective_at_ns, event_timestamp_ns, author)
    SELECT n, n, 'transfer', lpad(abs(hashint4(n) % :accounts_count)::text, 34, '0'),
        lpad(CASE WHEN n % 4 = 0 THEN 0 ELSE abs(hashint4(-n) % :accounts_count) END::text, 34, '0'),
        1 + n % 5000, 978, CASE WHEN n % 4 = 0 THEN 5 ELSE 3 END, '{}',
        booked_at, 0, CASE WHEN n % 1000 = 0 THEN booked_at - interval '72 hours' ELSE booked_at END, 0, 0, 'token:shop'
    FROM generate_series(1, :transfers_count) AS n,
        LATERAL (SELECT timestamptz '2025-01-01' + n * (interval '8760 hours' / :transfers_count)) AS times (booked_at);

    SET maintenance_work_mem = '512MB';
    :create_indexes;
    VACUUM ANALYZE accounts, ledgers, transfers"""


def load_year(books: Books, accounts_count: int, transfers_count: int) -> None:
    """Creates the copy, and fills it directly, bypassing the cluster."""
    books.copy()
    books.sql(f"\\set accounts_count {accounts_count}\n\\set transfers_count {transfers_count}\n{LOAD}")


def guide_query(column: str) -> str:
    """Returns the guide's first query that has a column of this name, with the values of its psql variables."""
    blocks = re.findall(r"^```sql\n(.*?)^```", read_guide("reporting.md"), re.M | re.S)
    query = next(block for block in blocks if f" AS {column}\n" in block)
    for line, name, value in re.findall(r"^(\\set (\w+) (.*))", query, re.M):
        query = query.replace(line, "").replace(f":'{name}'", f"'{value}'")
    return query
