"""jangbu-fraud on files, and beside a cluster with the least privilege that the guide recommends."""

import asyncio
import contextlib
import csv
import http.client
import itertools
import json
import os
import re
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime, timedelta, timezone
from pathlib import Path

from harness import PATIENCE_S, ROOT, World, metrics, run, wait_for

LEDGER, ALERTS_LEDGER = 410, 411
SHIPPED = (ROOT / "services/fraud/rules.toml").read_text()
#: An operator's copy of the shipped rules, in which all but the last, `jump-in-sales`, freeze.
FREEZING = SHIPPED.replace('action = "alert"', 'action = "freeze"', 5)
#: Codes of accounts and of transfers, as in the shipped rules.
WALLET, SHOP, OWN = 1, 2, 3
PURCHASE, PAYMENT = 1, 3
#: The accounts that `Ledger` opens: one of the scheme's own, and a wallet.
TRUST, PAYER = 1, 2
#: An amount for which the rule `large` holds.
LARGE = 1_000
#: The files that `traffic` writes.
FILES = ["--csv", "transfers.csv", "--accounts", "accounts.csv"]


def rule(name="large", when=f"amount >= {LARGE}", on="payee", action="freeze"):
    return f'[[rule]]\nname = "{name}"\nwhen = "{when}"\non = "{on}"\naction = "{action}"\n'


def rules(*tables, **freeze):
    """A file of rules. It is about noon in its time zone, so no test sees the day change."""
    settings = dict(codes=[SHOP], against=str(TRUST), at_risk_min=1) | freeze
    freeze = "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
    # The sign in these names is reversed: Etc/GMT-9 is nine hours ahead of UTC.
    zone = f"Etc/GMT{time.gmtime().tm_hour - 12:+}"
    head = f'ledger = {LEDGER}\nalerts_ledger = {ALERTS_LEDGER}\ntime_zone = "{zone}"\n'
    codes = f"payments = [{PAYMENT}]\nfundings = [{PURCHASE}]\ncustomers = [{WALLET}, {SHOP}]\n"
    return f"{head}{codes}[freeze]\n{freeze}{''.join(tables or [rule()])}"


def freezing(against):
    return re.sub(r"^# against = .*", f'against = "{against}"', FREEZING, flags=re.M)


def korean_day(days_ago):
    return datetime.now(timezone(timedelta(hours=9))).date() - timedelta(days_ago)


def json_lines(text):
    return [json.loads(line) for line in text.splitlines()]


class Commands:
    """Runs jangbu-fraud in `self.directory`."""

    environment = {}

    def put(self, name, text):
        (self.directory / name).write_text(text, "utf-8")

    def rows(self, name):
        return list(csv.DictReader((self.directory / name).read_text().splitlines()))

    def put_rows(self, name, header, rows):
        self.put(name, "".join(",".join(map(str, row)) + "\n" for row in [[header], *rows]))

    def fraud(self, *words, code=0, **environment):
        return run(
            "jangbu-fraud", *words, code=code, cwd=self.directory, env=os.environ | self.environment | environment
        )

    def backtest(self, *words):
        return json_lines(self.fraud("backtest", *words).stdout)

    def traffic(self, *options):
        """Writes the files of traffic.py, and returns the planted cases."""
        subprocess.run(
            [sys.executable, Path(__file__).with_name("traffic.py"), self.directory, *map(str, options)],
            check=True,
            capture_output=True,
        )
        return json.loads((self.directory / "truth.json").read_text())


class Files(Commands, contextlib.ExitStack):
    """A temporary directory, without a cluster."""

    def __init__(self, rules_text):
        super().__init__()
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.put("rules.toml", rules_text)


class Watched(Commands):
    """Adds the credentials and the commands of jangbu-fraud to a `World`."""

    def __enter__(self):
        super().__enter__()
        for name, role, ledger in (("freezer", "freezer", LEDGER), ("alerts", "writer", ALERTS_LEDGER)):
            self.jangbu("token", "create", name, "--role", role, "--ledgers", ledger, "--out", f"{name}.token")
        self.put("fraud.secret", os.urandom(32).hex())
        self.environment = dict(
            JANGBU_GRPC_ENDPOINTS=",".join(self.endpoints),
            JANGBU_CA="jangbu-dev/certs/client-authority.crt",
            JANGBU_TOKEN_FILE="freezer.token",
            JANGBU_FRAUD_ALERTS_TOKEN_FILE="alerts.token",
            JANGBU_FRAUD_SECRET_FILE="fraud.secret",
        )
        return self

    def watch(self, *words, **environment):
        return self.spawn(
            "jangbu-fraud", "watch", "--metrics-listen", "127.0.0.1:0", *words, **self.environment | environment
        )

    def metrics(self, watch):
        def port():
            watch.check_running()
            return re.findall(r"serving metrics.*:(\d+)\n", watch.output())

        samples = metrics(int(wait_for("the address of the metrics", port)[-1]))
        return {name.removeprefix("jangbu_fraud_"): value for name, value in samples.items()}

    def caught_up(self, watch):
        wait_for("the end of the replay", lambda: self.metrics(watch)["caught_up_timestamp_seconds"])
        return watch

    def once(self, *words, **options):
        """Judges all events so far, and returns the new alerts."""
        return json_lines(self.fraud("watch", "--once", *words, **options).stdout)

    def alerts(self, *words, code=0):
        return json_lines(self.fraud("alerts", "-o", "json", *words, code=code).stdout)

    def resolve(self, alert, verdict, *words, code=0):
        return self.fraud("resolve", alert["id"], f"--{verdict}", *words, code=code)


class Ledger(Watched, World):
    """A cluster in which the test is the payment service, and a person who freezes by hand."""

    def __init__(self, rules_text, nodes=1):
        super().__init__(nodes)
        self.rules_text, self.ids, self.local = rules_text, itertools.count(10**9), threading.local()

    def __enter__(self):
        super().__enter__()
        self.put("rules.toml", self.rules_text)
        for name, role in (("service", "writer"), ("person", "freezer")):
            self.jangbu("token", "create", name, "--role", role, "--ledgers", LEDGER, "--out", f"{name}.token")
        self.tls = ssl.create_default_context(cafile=self.directory / self.environment["JANGBU_CA"])
        return self

    def http(self, route, body=None, token="service"):
        """Repeats a request, on each node in turn, until its outcome is known. Returns the body of a success."""
        secret = (self.directory / f"{token}.token").read_text().strip()
        headers, addresses = (
            {"authorization": f"Bearer {secret}", "content-type": "application/json"},
            itertools.cycle(self.api_addresses),
        )

        def attempt():
            if not getattr(self.local, "link", None):
                self.local.link = http.client.HTTPSConnection(next(addresses), context=self.tls, timeout=PATIENCE_S)
                self.callback(self.local.link.close)
            try:
                self.local.link.request(*route.split(), body and json.dumps(body).encode(), headers)
                response = self.local.link.getresponse()
                status, text = response.status, response.read()
                return status not in (429, 500, 503, 504) and (status, json.loads(text))
            except (OSError, http.client.HTTPException):
                self.local.link = None

        status, response = wait_for(f"the outcome of {route}", attempt)
        assert status in (200, 201) and not response.get("refused_count"), f"{route}: {status} {str(response)[:2000]}"
        return response

    def open(self, code, ids):
        self.http("POST /v1/accounts", dict(accounts=[dict(id=str(id), ledger=LEDGER, code=code) for id in ids]))
        return ids

    def shops(self, count):
        """Opens `TRUST`, `PAYER` and this many shops, whose ids it returns."""
        self.open(OWN, [TRUST])
        self.open(WALLET, [PAYER])
        return self.open(SHOP, [next(self.ids) for _ in range(count)])

    def transfer(self, debit, credit, amount=0, code=PAYMENT, **fields):
        parties = dict(debit_account_id=str(debit), credit_account_id=str(credit))
        return dict(id=str(next(self.ids)), **parties, amount=str(amount), ledger=LEDGER, code=code) | fields

    def create(self, *transfers, token="service"):
        self.http("POST /v1/transfers", dict(transfers=transfers), token)

    def pay_each(self, shops, amount=LARGE, payer=PAYER):
        self.create(*[self.transfer(payer, shop, amount) for shop in shops])

    def by_hand(self, account, *flags):
        for flag in flags:
            self.create(self.transfer(account, TRUST, code=77, flags=[flag]), token="person")

    def lookup(self, accounts):
        return self.http("POST /v1/accounts/lookup", dict(ids=[str(id) for id in accounts]))["accounts"]

    def frozen(self, accounts):
        return [int(account["id"]) for account in self.lookup(accounts) if "frozen" in account["flags"]]

    def controls(self, account):
        return self.http(f"GET /v1/accounts/{account}/transfers?control=true&side=debit")["transfers"]

    def ends(self):
        """Waits until no automatic freeze stands. Returns how each has ended, by account."""

        def freezes():
            found = {int(alert["account"]): alert["freeze"]["end"] for alert in self.alerts("--all") if alert["freeze"]}
            return all(found.values()) and found

        return wait_for("the end of all automatic freezes", freezes)

    def load(self):
        """Imports `FILES`. An import dates the accounts itself, so their file gets the ledger's timestamps."""
        accounts = self.rows("accounts.csv")
        self.put_rows(
            "import.csv",
            "id,ledger,code,user_data_32",
            [(it["id"], LEDGER, it["code"], it["user_data_32"]) for it in accounts],
        )
        self.jangbu("import", "transfers.csv", "--format", "csv", "--accounts", "import.csv")
        ids, columns = [account["id"] for account in accounts], ("id", "code", "user_data_32", "timestamp")
        found = [account for first in range(0, len(ids), 8_000) for account in self.lookup(ids[first : first + 8_000])]
        self.put_rows("accounts.csv", ",".join(columns), [[account[column] for column in columns] for account in found])


class Delay:
    """A proxy to the first node that holds back the requests with a text until `release`. It ends TLS with that node's
    certificate.
    """

    def __init__(self, ledger, text):
        self.text, self.is_holding, self.released = text.encode(), False, asyncio.Event()
        self.node, certificates = ledger.endpoints[0].split(":"), ledger.directory / "jangbu-dev/certs"
        self.client_tls = ssl.create_default_context(cafile=certificates / "client-authority.crt")
        server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server_tls.load_cert_chain(certificates / "node-1-client-port.crt", certificates / "node-1-client-port.key")
        for tls in (server_tls, self.client_tls):
            tls.set_alpn_protocols(["h2"])
        self.loop = asyncio.new_event_loop()
        server = self.loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", 0, ssl=server_tls))
        self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        self.loop.set_exception_handler(lambda *_: None)  # of connections that are still held at the end
        threading.Thread(target=self.loop.run_forever, daemon=True).start()
        ledger.callback(self.loop.call_soon_threadsafe, server.close)

    def release(self):
        self.loop.call_soon_threadsafe(self.released.set)

    async def serve(self, from_client, to_client):
        from_node, to_node = await asyncio.open_connection(*self.node, ssl=self.client_tls)
        await asyncio.gather(self.forward(from_client, to_node, self.text), self.forward(from_node, to_client))

    async def forward(self, source, sink, held=None):
        with contextlib.closing(sink), contextlib.suppress(OSError):
            while data := await source.read(1 << 16):
                if held and held in data:
                    self.is_holding = True
                    await self.released.wait()
                sink.write(data)
