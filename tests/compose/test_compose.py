"""A developer starts compose.yaml, and uses it as "With Docker Compose" in docs/operating/install.md says."""

import json
import re
import secrets
import tempfile
import unittest
import urllib.error
import urllib.request
from pathlib import Path

import jangbu
from engine import APPLICATION, Engine
from harness import run

NODES = ["http://127.0.0.1:7403", "http://127.0.0.1:7413", "http://127.0.0.1:7423"]
ENDPOINTS = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420"
CLUSTER_ID = "c0ffee00000000000000000000000000"
CONSOLE = "http://127.0.0.1:7480"


def get(url, **headers):
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=30) as response:
        return response.read().decode()


class Compose(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.engine = Engine(Path(cls.enterClassContext(tempfile.TemporaryDirectory())))
        cls.addClassCleanup(cls.engine.down)
        try:
            cls.engine.up()
        except Exception:
            print(cls.engine.logs())
            raise

    def setUp(self):
        self.client = self.enterContext(jangbu.Client(NODES, cluster_id=CLUSTER_ID))
        self.payer, self.payee = self.client.next_id(), self.client.next_id()
        self.client.create_accounts([jangbu.Account(id, ledger=700, code=1) for id in (self.payer, self.payee)])

    def pay_by_library(self):
        item = jangbu.Item(amount=500, code=1, sources=[jangbu.Source(self.payer)], to=self.payee)
        self.client.transactions(ledger=700).pay(secrets.token_hex(4), [item])

    def curl_payment(self, node):
        """Returns the arguments with which curl pays."""
        item = {"amount": "500", "code": 1, "sources": [{"account_id": str(self.payer)}], "to": str(self.payee)}
        url = f"{node}/v1/ledgers/700/transactions/{secrets.token_hex(4)}"
        return ["--fail-with-body", "-X", "PUT", url, "--json", json.dumps({"items": [item]})]

    def jangbu_payment(self):
        """Returns the arguments with which `jangbu` pays."""
        accounts = [f"--from={self.payer}", f"--to={self.payee}"]
        return ["transaction", "pay", secrets.token_hex(4), *accounts, "--amount=500", "--ledger=700", "--code=1"]

    def assert_payments(self, count):
        [account] = json.loads(self.engine.execute("node1", "jangbu", "account", "show", self.payee, "--output=json"))
        self.assertEqual(account["credits_posted"], str(500 * count))

    def test_ports_are_published_only_on_loopback(self):
        ports = [port for service in self.engine.services.values() for port in service.get("ports", [])]
        self.assertEqual({port.get("host_ip") for port in ports}, {"127.0.0.1"})

    def test_the_host_pays_by_http_by_a_library_and_by_grpc(self):
        for node in NODES:
            run("curl", *self.curl_payment(node))
        self.pay_by_library()
        for endpoint in ENDPOINTS.split(","):
            run("jangbu", "--endpoints", endpoint, *self.jangbu_payment())
        self.assert_payments(7)

    def test_another_container_pays_by_http_and_by_grpc(self):
        self.engine.execute(APPLICATION, "/opt/test/curl", *self.curl_payment("http://node2:7403"))
        self.engine.execute(APPLICATION, "jangbu", "--endpoints=node3:7400", *self.jangbu_payment())
        self.assert_payments(2)

    def test_the_console_shows_the_books_only_with_the_token_in_its_log(self):
        [token] = re.findall(rf"{CONSOLE}/#token=(\S+)", self.engine.processes["console"].output())
        accounts = f"{CONSOLE}/api/accounts?ledger=700"
        self.assertIn(str(self.payee), get(accounts, authorization=f"Bearer {token}"))
        with self.assertRaisesRegex(urllib.error.HTTPError, "401"):
            get(accounts)
        with self.assertRaisesRegex(urllib.error.HTTPError, "403"):
            get(accounts, authorization=f"Bearer {token}", host="other.example:7480")

    def test_payments_go_on_without_a_node_and_survive_a_restart(self):
        self.engine.kill("node1")
        self.pay_by_library()
        self.engine.down()
        self.engine.up()
        self.pay_by_library()
        self.assert_payments(2)
        self.engine.execute("node1", "jangbu", "verify")
