"""How the clients open connections to a node that is slow to accept them, or refuses them."""

import asyncio
import queue
import select
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest.mock import patch

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
from node import CLUSTER_ID, Credentials, Node
from test_client import payment, until

import jangbu


class GatedNode(Node):
    """A node with TLS. Each new connection waits until the test puts `serve` or `close` into `verdicts`, and each
    response waits while `may_respond` is clear.
    """

    def __init__(self, tls, answers):
        self.verdicts = queue.SimpleQueue()
        self.may_respond = threading.Event()
        self.may_respond.set()
        self.requests = []
        super().__init__(0, answers, self.hold, tls)

    def admit(self, connection, _):
        super().admit(connection, self.verdicts.get())

    def hold(self, request):
        self.requests.append(request.name)
        self.may_respond.wait()


class Pool(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.credentials = Credentials(directory.name)

    def node(self):
        node = GatedNode(self.credentials.node, ["created"] * 20)
        self.addCleanup(node.close)
        self.addCleanup(node.may_respond.set)
        return node

    def client(self, *nodes, kind=jangbu.AsyncClient):
        asyncio.get_running_loop().slow_callback_duration = 60  # loading certificates blocks the loop
        files = self.credentials.files({"ca": "ca.pem", "certificate": "client.pem", "key": "client.key"})
        client = kind(
            [node.address for node in nodes],
            cluster_id=CLUSTER_ID,
            timeout=30,
            attempt_timeout=30,
            batching=False,
            **files,
        )
        (self.addAsyncCleanup if kind is jangbu.AsyncClient else self.addCleanup)(client.close)
        return client

    def pool_of(self, client):
        return client._dispatcher()._cluster.nodes[0]._pool

    async def check_two_handshakes_serve_all(self, node, client, calls):
        await until(lambda: len(self.pool_of(client)._waiters) == len(calls))
        await until(lambda: node.accepted_count >= 2)
        self.assertEqual(node.accepted_count, 2)
        node.verdicts.put("serve")
        await asyncio.gather(*calls)
        self.assertLessEqual(node.accepted_count, 3)  # one served, and two handshakes that still wait

    async def test_tasks_wait_for_two_handshakes_and_share_the_first_connection(self):
        node = self.node()
        client = self.client(node)
        calls = [asyncio.create_task(client.create_transfer(payment(id))) for id in range(1, 6)]
        await self.check_two_handshakes_serve_all(node, client, calls)

    async def test_threads_wait_for_two_handshakes_and_share_the_first_connection(self):
        node = self.node()
        client = self.client(node, kind=jangbu.Client)
        calls = [asyncio.create_task(asyncio.to_thread(client.create_transfer, payment(id))) for id in range(1, 6)]
        await self.check_two_handshakes_serve_all(node, client, calls)

    async def test_a_handshake_is_finished_and_pooled_after_its_call_has_ended(self):
        node = self.node()
        client = self.client(node)
        with self.assertRaises(jangbu.Unavailable):
            await client.with_timeout(0.2).create_transfer(payment(1))
        node.verdicts.put("serve")
        await until(lambda: self.pool_of(client)._idle)
        (connection,) = self.pool_of(client)._idle
        await asyncio.to_thread(select.select, [connection._socket], [], [], 10)  # until the session tickets arrive
        await client.with_timeout(3).create_transfer(payment(2))
        self.assertEqual(node.accepted_count, 1)
        self.assertEqual(node.requests, ["PUT /v1/transfers/2"])

    async def test_a_failed_handshake_sends_its_call_to_the_next_node_but_a_responding_node_stays_preferred(self):
        first, second = self.node(), self.node()
        client = self.client(first, second)
        for verdict in ("serve", "close"):
            first.verdicts.put(verdict)
        second.verdicts.put("serve")
        await client.create_transfer(payment(1))
        first.may_respond.clear()
        busy = asyncio.create_task(client.create_transfer(payment(2)))
        await until(lambda: len(first.requests) == 2)
        await client.with_timeout(3).create_transfer(payment(3))
        self.assertEqual(second.requests, ["PUT /v1/transfers/3"])
        self.assertEqual(client._dispatcher()._cluster.nodes[0].avoided_until, 0)
        first.may_respond.set()
        await busy

    async def test_a_failed_handshake_marks_a_node_that_does_not_respond(self):
        first, second = self.node(), self.node()
        client = self.client(first, second)
        first.verdicts.put("close")
        second.verdicts.put("serve")
        for id in (1, 2):
            await client.with_timeout(3).create_transfer(payment(id))
        self.assertEqual(first.accepted_count, 1)

    async def test_long_polls_do_not_wait_for_the_handshakes_of_others(self):
        node = self.node()
        client = self.client(node)
        calls = [asyncio.ensure_future(client.events().__anext__()) for _ in range(3)]
        calls += [asyncio.create_task(client.create_transfer(payment(id))) for id in (1, 2)]
        await until(lambda: node.accepted_count == 5)
        await client.close()
        errors = await asyncio.gather(*calls, return_exceptions=True)
        self.assertEqual(list(map(type, errors)), [jangbu.Unavailable] * 5)

    async def test_close_ends_a_thread_that_waits_for_a_connection(self):
        node = self.node()
        client = self.client(node, kind=jangbu.Client)
        call = asyncio.create_task(asyncio.to_thread(client.create_transfer, payment(1)))
        await until(lambda: node.accepted_count)
        client.close()
        with self.assertRaisesRegex(jangbu.Unavailable, "closed"):
            await asyncio.wait_for(call, 10)

    async def test_a_blocking_call_connects_by_itself_if_no_thread_can_be_started(self):
        node = self.node()
        client = self.client(node, kind=jangbu.Client)
        node.verdicts.put("serve")
        with patch("jangbu._pool.threading") as without_threads:
            without_threads.Thread.side_effect = RuntimeError
            self.assertEqual(client.create_transfer(payment(1)).status, "created")
