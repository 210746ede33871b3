"""How the client connects while its DNS server is slow or down, and after a name has moved."""

import socket
import sys
import threading
import unittest
from pathlib import Path
from unittest.mock import patch

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
from node import CLUSTER_ID, Node
from test_client import payment, until

import jangbu

WORKING, REFUSING = "127.0.0.1", "127.0.0.3"


class Lookups(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        #: The results of each name's next lookups. Further lookups fail.
        self.hosts = {"seoul.test": [WORKING], "busan.test": [WORKING]}
        self.lookups = []
        self.may_respond = threading.Event()
        self.may_respond.set()
        self.addCleanup(self.may_respond.set)
        self.enterContext(patch("socket.getaddrinfo", self.look_up))

    def look_up(self, name, port, **_):
        self.lookups.append(name)
        self.may_respond.wait()
        if not self.hosts[name]:
            raise socket.gaierror("the DNS server is down")
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (self.hosts[name].pop(0), port))]

    def client(self, *names):
        """Returns a client whose node closes each connection after one response."""
        node = Node(0, [{"result": "created", "then": "close"}] * 9, lambda _: None)
        self.addCleanup(node.close)
        port = node.listener.getsockname()[1]
        client = jangbu.AsyncClient(
            [f"http://{name}:{port}" for name in names], cluster_id=CLUSTER_ID, attempt_timeout=0.5
        )
        self.addAsyncCleanup(client.close)
        return client

    async def test_a_first_lookup_is_shared_and_outlives_its_call(self):
        client = self.client("seoul.test")
        self.may_respond.clear()
        with self.assertRaises(jangbu.Unavailable):
            await client.with_timeout(1.5).create_transfer(payment(1))
        self.assertEqual(self.lookups, ["seoul.test"])
        self.may_respond.set()
        await client.create_transfer(payment(1))

    async def test_the_last_addresses_are_used_while_lookups_fail_or_hang(self):
        client = self.client("seoul.test")
        for id in (1, 2, 3):
            await client.create_transfer(payment(id))
        self.may_respond.clear()
        await client.create_transfer(payment(4))

    async def test_a_name_that_moves_is_followed(self):
        self.hosts["seoul.test"] = [REFUSING, WORKING]
        await self.client("seoul.test").create_transfer(payment(1))

    async def test_all_names_are_looked_up_before_a_failover(self):
        await self.client("seoul.test", "busan.test").create_transfer(payment(1))
        await until(lambda: "busan.test" in self.lookups)
