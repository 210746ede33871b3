"""The source of a migration: a wallet service's database, and its load."""

import csv
import itertools
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

from harness import World, run, wait_for
from postgresql import PASSWORD, Session, postgres

LEDGER = 410
LIMIT = "CASE WHEN may_overdraw THEN '' ELSE 'debits_must_not_exceed_credits' END"
ACCOUNTS = f"SELECT id, {LEDGER} AS ledger, 1 AS code, {LIMIT} AS flags, balance FROM wallets"
TRANSFERS = (
    f"SELECT id, payer AS debit_account_id, payee AS credit_account_id, amount, {LEDGER} AS ledger, 1 AS code, "
    "created_at AS timestamp, seq AS position FROM payments"
)
FAILBACK = dict(
    transfer="SELECT apply_payment($1::key, $2::key, $3::key, $4::numeric)",
    account="INSERT INTO wallets (id) VALUES ($1::key)",
)
NO_REFUNDS = "no row is a refund"
NUMBERS = itertools.count(1)


def scale_of(*ledgers: int) -> dict[str, int | None]:
    """Returns the settings that give each of several undeclared ledgers two decimal places."""
    return {"scale": None} | {f"scale.{ledger}": 2 for ledger in ledgers}


class Bank(World):
    """An empty cluster, a database with schema.sql, and a migrate.toml for both."""

    def __init__(self, wallets=20, payments=100, key="numeric(39)", nodes=1, encoding="UTF8"):
        super().__init__(nodes)
        self.wallets, self.payments, self.key, self.encoding = wallets, payments, key, encoding

    def __enter__(self):
        self.name = f"bank{next(NUMBERS)}"
        self.address = postgres().address(self.name)
        postgres().administer(f"CREATE DATABASE {self.name} OWNER owner ENCODING '{self.encoding}' TEMPLATE template0")
        self.callback(postgres().administer, f"DROP DATABASE {self.name} WITH (FORCE)")
        super().__enter__()
        self.sql = Session(self, "-v", f"key={self.key}")
        self.sql(Path(__file__).with_name("schema.sql").read_text())
        if self.payments:
            self.sql(f"CALL add_history({self.wallets}, {self.payments})")
        self.configure()
        return self

    def configure(self, role="reader", port=None, parameters="", failback=FAILBACK, **settings):
        """Writes migrate.toml. A setting of `None` is left out."""
        source = f"postgres://{role}@127.0.0.1:{port or postgres().port}/{self.name}{parameters}"
        settings = (
            dict(source=source, accounts=ACCOUNTS, transfers=TRANSFERS, scale=2, write_block=["wallets", "payments"])
            | settings
        )

        def lines(table):
            return "".join(f"{name} = {json.dumps(value)}\n" for name, value in table.items() if value is not None)

        (self.directory / "migrate.toml").write_text(
            lines(settings) + (f"[failback]\n{lines(failback)}" if failback else "")
        )

    def command(self, *words, code=0, **environment):
        environment = os.environ | dict(PGPASSWORD=PASSWORD) | environment
        return run(*words, "-o", "json", code=code, cwd=self.directory, env=environment)

    def migrate(self, step, *options, **others):
        return self.command("jangbu", "migrate", step, "migrate.toml", *options, **others)

    def start(self, step, *options, **environment):
        command = ["jangbu", "migrate", step, "migrate.toml", *options, "-o", "json"]
        return self.spawn(*command, PGPASSWORD=PASSWORD, **environment)

    def finish(self, *options, **others):
        """Runs `failback --finish` while the cluster's writes are suspended."""
        self.jangbu("suspend", "writes")
        finished = self.migrate("failback", "--finish", *options, **others)
        self.jangbu("resume", "writes")
        return finished

    def copy(self, *options, **others):
        return self.migrate("run", "--once", *options, **others)

    def assess(self, **others):
        """Returns the report, without the warning that this bank has no refunds."""
        report = json.loads(self.migrate("assess", **others).stdout)
        return report | dict(warnings=[warning for warning in report["warnings"] if NO_REFUNDS not in warning])

    def reconcile(self, *options, code=0, launcher=()):
        """Returns the report. The credential may only read."""
        cluster = ["--endpoints", ",".join(self.endpoints), "--ca", "jangbu-dev/certs/client-authority.crt"]
        command = ["jangbu", "reconcile", "migrate.toml", *options, *cluster, "--token-file", "all.token"]
        return json.loads(self.command(*launcher, *command, code=code).stdout)

    def count(self, rows="payments"):
        return int(self.sql(f"SELECT count(*) FROM {rows}")[0])

    def has_write_block(self):
        triggers, schemas = (
            self.count("pg_trigger WHERE tgname ~ '^jangbu'"),
            self.count("pg_namespace WHERE nspname ~ '^jangbu'"),
        )
        assert bool(triggers) == bool(schemas), f"a partial write block: {triggers} triggers, {schemas} schemas"
        return bool(triggers)

    def has_waiter(self, lock):
        return self.count(f"pg_locks WHERE NOT granted AND {lock}") > 0

    def dump(self):
        """All definitions and rows. Recent versions of pg_dump add a random key."""
        return [line for line in run("pg_dump", self.address).stdout.splitlines() if "restrict " not in line]

    def has_transfer(self, id):
        return (
            subprocess.run(["jangbu", "transfer", "show", str(id)], cwd=self.directory, capture_output=True).returncode
            == 0
        )

    def transfer(self, id, payer, payee, cents, *options):
        fields = ["--id", id, "--from", payer, "--to", payee, "--amount", cents, "--ledger", LEDGER, "--code", 1]
        self.jangbu("transfer", "create", *fields, *options)

    def create(self, rows, columns=""):
        """Creates transfers in Jangbu alone.

        A row is `id,payer,payee,cents`, followed by `columns` such as `,flags`.
        """
        lines = "".join(f"{row},{LEDGER},1\n" for row in rows)
        (self.directory / "new.csv").write_text(
            f"id,debit_account_id,credit_account_id,amount{columns},ledger,code\n{lines}"
        )
        self.jangbu("import", "new.csv", "--format", "csv")

    def export(self):
        """Returns a function that yields the rows of a table of the ledger."""
        directory = self.directory / "export"
        shutil.rmtree(directory, ignore_errors=True)
        self.jangbu("export", directory, "--rate", 1000)

        def rows(table):
            with open(directory / f"{table}.csv", newline="") as file:
                yield from csv.DictReader(file)

        return rows

    def assert_equal(self, dated=0):
        """Compares all transfers and balances without `reconcile`, and the dates of the ids up to `dated`."""
        rows = self.export()
        date = f"CASE WHEN id <= {dated} THEN (extract(epoch FROM created_at) * 1e9)::bigint ELSE 0 END"
        source = self.sql(f"SELECT id, payer, payee, (amount * 100)::bigint, {date} FROM payments")
        source += self.sql("SELECT id, (balance * 100)::bigint FROM wallets")
        ledger = [f"{row['id']},{balance(row)}" for row in rows("accounts")]
        for row in rows("transfers"):
            date = row["timestamp"] if int(row["id"]) <= dated else "0"
            ledger.append(",".join([row["id"], row["debit_account_id"], row["credit_account_id"], row["amount"], date]))
        missing, extra = sorted(set(source) - set(ledger)), sorted(set(ledger) - set(source))
        assert not missing and not extra, f"{len(missing)} missing: {missing[:5]}; {len(extra)} extra: {extra[:5]}"


def balance(account):
    return int(account["credits_posted"]) - int(account["debits_posted"])


def reads(poller):
    """What `migrate run` has reported so far."""
    return [json.loads(line) for line in poller.output().splitlines() if line.startswith("{") and line.endswith("}")]


class Load:
    """Payments by pgbench between random wallets, other than the first three."""

    def __init__(self, bank, rate=200):
        self.bank, self.prefix, span = bank, f"pgbench{next(NUMBERS)}", bank.wallets - 3
        (bank.directory / "pay.sql").write_text(
            f"\\set n random(0, {span - 1})\n\\set payer 4 + :n\n\\set payee 4 + (:n + random(1, {span - 1})) % {span}\n"
            "SELECT try_payment(:payer, :payee);\n"
        )
        options = ["-n", "-f", "pay.sql", "-c", 4, "-R", rate, "-T", 86_400, "-l", f"--log-prefix={self.prefix}"]
        self.pgbench = bank.spawn("pgbench", *options, bank.address)
        self.wait_for_payments()

    def wait_for_payments(self, count=10):
        """Returns the id of a payment that was committed after the call."""
        (position,) = self.bank.sql("SELECT last_value FROM positions")
        query = f"SELECT id FROM payments WHERE seq > {position} ORDER BY seq OFFSET {count - 1} LIMIT 1"
        return wait_for("new payments", lambda: self.pgbench.check_running() or self.bank.sql(query))[0]

    def stop(self):
        """Returns the longest time that PostgreSQL took for a payment or its refusal, in seconds."""
        self.pgbench.child.send_signal(signal.SIGALRM)  # as if its time were over
        self.pgbench.finish()
        (log,) = self.bank.directory.glob(f"{self.prefix}.*")
        # The third field is the latency in µs; it includes the seventh, which is how late the payment was sent.
        return max(int(fields[2]) - int(fields[6]) for fields in map(str.split, log.read_text().splitlines())) / 1e6
