"""A cluster and a database for its SQL copy, with the least privileges that `jangbu-publish postgres` needs."""

import decimal
import itertools
import json
import re

from documents import read_guide, section
from harness import run, wait_for
from postgresql import PASSWORD, postgres
from sinks import Publishing

NUMBERS = itertools.count(1)


class Books(Publishing):
    """An empty cluster with `books.token`, a writer of all ledgers, and an empty database.

    The publisher reads with a reader's token, and writes over TLS as the role `owner`. That role is not a superuser,
    and may only create schemas in this database. `address` is its connection string for psql.
    """

    def __enter__(self):
        self.name = f"books{next(NUMBERS)}"
        self.address = f"{postgres().address(self.name)} options=-csearch_path=jangbu client_encoding=UTF8"
        postgres().administer(f"CREATE DATABASE {self.name}", f"GRANT CREATE ON DATABASE {self.name} TO owner")
        self.callback(postgres().administer, f"DROP DATABASE {self.name} WITH (FORCE)")
        super().__enter__()
        self.jangbu("token", "create", "books", "--role", "writer", "--ledgers", "all", "--out", "books.token")
        return self

    def url(self, role="owner", port=None, sslmode="verify-full"):
        return f"postgres://{role}@127.0.0.1:{port or postgres().port}/{self.name}?sslmode={sslmode}"

    def spawn(self, *command, **environment):
        credentials = dict(PGPASSWORD=PASSWORD, PGSSLROOTCERT=str(postgres().directory / "server-ca.crt"))
        return super().spawn(*command, **credentials | environment)

    def start(self, *options, url=None, **others):
        """Starts `jangbu-publish postgres` in the background."""
        return self.publisher("postgres", url or self.url(), *options, **others)

    def copy(self, *options, code=0, **others):
        """Brings the copy up to date, and returns the publisher's output."""
        return self.start("--once", *options, **others).finish(code)

    def verify(self, *options, code=0, schema="jangbu", **others):
        """Runs `--verify` as a role that may only read, and returns its output."""
        self.sql(f"GRANT USAGE ON SCHEMA {schema} TO remote; GRANT SELECT ON ALL TABLES IN SCHEMA {schema} TO remote")
        return self.start("--verify", "--schema", schema, *options, url=self.url("remote"), **others).finish(code)

    def sql(self, statements):
        """Runs SQL in a new session, in the schema `jangbu`. Returns the rows, with commas between columns."""
        output = run("psql", "-XqAt", "-F,", "-v", "ON_ERROR_STOP=1", self.address, input=statements).stdout
        return output.split("\n")[:-1]

    def rows(self, query):
        """Returns the rows of a query as dictionaries, with exact numbers."""
        lines = self.sql(f"SELECT row_to_json(result) FROM ({query}) AS result")
        return [json.loads(line, parse_float=decimal.Decimal) for line in lines]

    def count(self, rows):
        return int(self.sql(f"SELECT count(*) FROM {rows}")[0])

    def reconcile(self, rows, **variables):
        """Runs the reporting guide's query on a statement with these rows, and returns the differences."""
        (self.directory / "statement.csv").write_text("\n".join(["day,reference,amount", *rows]))
        guide = section(read_guide("reporting.md"), "Reconcile with a bank statement")
        query = re.search(r"^```sql\n(.*?)^```", guide, re.M | re.S)[1]
        for name, value in variables.items():
            query = re.sub(rf"(?<=set {name} ).*", str(value), query)
        return self.sql(f"\\cd {self.directory}\n{query}")

    def wait_for_rows(self, table, count, *publishers):
        """Waits until a table of the copy has at least so many rows. None of the publishers may end meanwhile."""

        def has_enough():
            for publisher in publishers:
                publisher.check_running()
            return self.count(table) >= count

        wait_for(f"{count} rows in {table}", has_enough)

    def create(self, kind, records, token="books.token"):
        """Creates "accounts", "transfers" or the "steps" of transactions, none of which may be refused."""
        path = "/v1/transactions" if kind == "steps" else f"/v1/{kind}"
        reply = self.call_api("POST", path, {kind: records}, token)
        assert reply["refused_count"] == 0, reply
        return reply["results"]
