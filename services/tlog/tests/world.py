"""Clusters of one node with TLS, and logs of their events. Each command has the least privilege for its job."""

import base64
import contextlib
import json
import os
import ssl
import subprocess
import tempfile
import urllib.request
from pathlib import Path

import harness
from harness import PATIENCE_S, run, wait_for
from record import record

LEDGER, OTHER_LEDGER = 700, 701
ORIGIN, AUDITOR = "ledger.example/1", "auditor.example"
PAYMENT = {"debit_account_id": "1", "credit_account_id": "2", "amount": "100", "ledger": LEDGER, "code": 1}
#: The roles and ledgers of each client certificate.
CLIENTS = {
    "shop": ("writer", f"{LEDGER},{OTHER_LEDGER}"),
    "reader": ("reader", "all"),
    "tenant": ("reader", str(LEDGER)),
    "backup": ("backup", "all"),
}


class World(contextlib.ExitStack):
    """A directory with keys, a salt and a policy. At its end, its processes are ended and its files removed."""

    def __init__(self):
        super().__init__()
        self.path = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.log_key = self.tlog("keygen", ORIGIN, "--out", "log.key").stdout.strip()
        self.auditor_key = self.tlog("keygen", AUDITOR, "--out", "auditor.key", "--cosigner").stdout.strip()
        self.tlog("saltgen", "--out", "salt")
        (self.path / "policy").write_text(f"{self.log_key}\n{self.auditor_key}\n")

    def tlog(self, *words, code=0, env=None):
        return run("jangbu-tlog", *words, code=code, env=env, cwd=self.path)

    def start(self, *command, env=None, output=subprocess.DEVNULL):
        process = subprocess.Popen([str(word) for word in command], env=env, cwd=self.path, stdout=output)
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def verify(self, *files, policy="policy", code=0):
        """Returns the JSON of the valid receipts."""
        lines = self.tlog("verify", "--policy", policy, "-o", "json", *files, code=code).stdout.splitlines()
        return [verdict for verdict in map(json.loads, lines) if verdict["valid"]]

    def files(self, directory):
        """The content of each object, by name. Files with a leading dot are locks and unfinished writes."""
        root = self.path / directory
        return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("[!.]*") if path.is_file()}


class Cluster:
    """Has the accounts 1, 2 and 3 in `LEDGER`, and 11 and 12 in `OTHER_LEDGER`."""

    def __init__(self, world, nodes_count=1):
        self.world, self.dev, self.last_id = world, world.enter_context(harness.World(nodes_count)), 0
        self.certs = self.dev.directory / "jangbu-dev/certs"
        for client, (roles, ledgers) in CLIENTS.items():
            run("jangbu", "cert", "client", client, "--roles", roles, "--ledgers", ledgers, "--dir", self.certs)
        self.tls = ssl.create_default_context(cafile=self.certs / "client-authority.crt")
        self.tls.load_cert_chain(self.certs / "client-shop.crt", self.certs / "client-shop.key")
        ledgers = {1: LEDGER, 2: LEDGER, 3: LEDGER, 11: OTHER_LEDGER, 12: OTHER_LEDGER}
        self.post("accounts", [{"id": str(id), "ledger": ledger, "code": 1} for id, ledger in ledgers.items()])

    def env(self, client):
        return os.environ | {
            "JANGBU_GRPC_ENDPOINTS": ",".join(self.dev.endpoints),
            "JANGBU_CA": str(self.certs / "client-authority.crt"),
            "JANGBU_CERT": str(self.certs / f"client-{client}.crt"),
            "JANGBU_KEY": str(self.certs / f"client-{client}.key"),
        }

    def jangbu(self, client, *words):
        return run("jangbu", *words, "--timeout", "60s", "-o", "json", env=self.env(client)).stdout

    def post(self, kind, items):
        url, body = f"https://{self.dev.api_addresses[0]}/v1/{kind}?timeout=30s", json.dumps({kind: items}).encode()
        request = urllib.request.Request(url, body, {"content-type": "application/json"})
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        )
        with opener.open(request, timeout=PATIENCE_S) as response:
            results = json.load(response)
        assert results["refused_count"] == 0, results

    def pay(self, count=1, **fields):
        """Makes transfers from account 1 to 2, unless `fields` say otherwise. Returns the id of the last."""
        ids = range(self.last_id + 1, self.last_id + 1 + count)
        for first in range(0, count, 8000):
            self.post("transfers", [PAYMENT | {"id": str(id)} | fields for id in ids[first : first + 8000]])
        self.last_id += count
        return fields.get("id", str(self.last_id))

    def pay_chain(self, length):
        """Makes one linked chain of transfers from account 1 to 2, and returns their ids."""
        ids = [str(self.last_id + 1 + index) for index in range(length)]
        self.post("transfers", [PAYMENT | {"id": id, "flags": [] if id == ids[-1] else ["linked"]} for id in ids])
        self.last_id += length
        return ids

    def pay_in_every_way(self):
        """Makes 8 events of account 3: with text and user data, holds, a post, a void, an expiry, a refund."""
        own = {"debit_account_id": "3"}
        expiring = self.pay(**own, flags=["pending"], timeout=1, memo="expires")
        paid = self.pay(
            **own, reference="주문-17", memo="사과 3kg", user_data_128=str(2**127 + 5), user_data_64="6", user_data_32=7
        )
        self.pay(
            **own,
            pending_id=self.pay(**own, flags=["pending"]),
            flags=["post_pending_transfer"],
            amount="60",
            memo="part",
        )
        self.pay(
            **own, pending_id=self.pay(**own, flags=["pending"], reference="A-18"), flags=["void_pending_transfer"]
        )
        self.pay(debit_account_id="2", credit_account_id="3", original_id=paid, flags=["refund"], amount="30")
        wait_for("the expiry of the hold", lambda: '"expired"' in self.jangbu("reader", "transfer", "show", expiring))

    def events(self):
        """Without their accounts, which are most of the JSON and not part of a record."""
        return [
            json.loads(line.partition(',"debit_account":')[0] + "}")
            for line in self.jangbu("reader", "events").splitlines()
        ]

    def records(self):
        secret = base64.b64decode((self.world.path / "salt").read_text())
        return [record(secret, number, event) for number, event in enumerate(self.events())]

    def restore(self, backup):
        """Kills the node, and replaces it with one that is restored from a backup, at the same addresses."""
        self.dev.jangbu("dev", "kill", 1)
        self.dev.restore(backup, node=2)
        self.jangbu("reader", "account", "show", 1)


class Log:
    """The commands of one log, in the directory `location`, with cosigned checkpoints in `cosigned`."""

    def __init__(self, cluster, location="log", cosigned="cosigned", salt="salt", key="log.key", client="reader"):
        self.world, self.location, self.cosigned, self.env = cluster.world, location, cosigned, cluster.env(client)
        common = [location, "--salt-file", salt]
        self.commands = {
            "write": ["write", *common, "--signing-key", key],
            "audit": ["audit", *common, "--policy", "policy", "--signing-key", "auditor.key", "--out", cosigned],
            "receipt": [
                "receipt",
                *common,
                "--policy",
                "policy",
                "--checkpoint",
                cosigned,
                "--out",
                f"{location}-receipts",
            ],
        }

    def run(self, command, *words, code=0):
        """Adds --init to a first audit."""
        if command == "audit" and not (self.world.path / self.cosigned / "checkpoint").exists():
            words += ("--init",)
        return self.world.tlog(*self.commands[command], *words, code=code, env=self.env)

    def follow(self, command, interval, output=subprocess.DEVNULL):
        arguments = [*self.commands[command], "--interval", interval]
        return self.world.start("jangbu-tlog", *arguments, env=self.env, output=output)

    def serve(self, command):
        """Starts the command as a service. Returns a function that reads its metrics."""
        port = harness.free_port()
        options = ["--interval", "100ms", "--metrics-listen", f"127.0.0.1:{port}"]
        process = harness.Process(self.world.path, ["jangbu-tlog", *self.commands[command], *options], self.env)
        self.world.callback(process.stop)
        return lambda: harness.metrics(port)

    def publish(self):
        """Writes and audits up to now. Returns the line `SIZE ROOT`."""
        written, audited = (self.run(command).stdout.splitlines()[-1] for command in ["write", "audit"])
        assert written == audited, (written, audited)
        return written

    def receipts(self, *words):
        return [self.world.path / line for line in self.run("receipt", *words).stdout.splitlines()]

    def checkpoint(self):
        """The stored checkpoint's size and root; `None` if there is none."""
        with contextlib.suppress(FileNotFoundError):
            _, size, root = (self.world.path / self.location / "checkpoint").read_text().splitlines()[:3]
            return int(size), root

    def superseded_tiles(self):
        """The full tiles and bundles of which a partial one is still stored."""
        names = self.world.files(self.location)
        return {name.split(".p/")[0] for name in names if ".p/" in name} & names.keys()
