"""What the shared scripts can't express: forks, threads, signals, cancellation and closing."""

import asyncio
import os
import signal
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
from node import CLUSTER_ID, Node

import jangbu


def payment(id):
    return jangbu.Transfer(id=id, debit_account_id=1, credit_account_id=2, amount=5, ledger=700, code=1)


async def until(condition):
    ends_at = time.monotonic() + 10
    while not condition():
        assert time.monotonic() < ends_at, "timed out"
        await asyncio.sleep(0.01)


async def pay_in_separate_turns(client, *ids):
    return await start_in_separate_turns(client.create_transfer(payment(id)) for id in ids)


async def start_in_separate_turns(calls):
    """Starts a task for each call, and returns the tasks when all calls are submitted."""
    tasks = []
    for call in calls:
        tasks.append(asyncio.create_task(call))
        await asyncio.sleep(0)  # the task starts
        await asyncio.sleep(0)  # its turn is submitted
    return tasks


class Client(unittest.IsolatedAsyncioTestCase):
    def start(self, kind, answers, **settings):
        """Returns a client of a node that responds to no request while `self.gate` is clear."""

        def record(request):
            self.requests.append(request.name)
            self.gate.wait()

        asyncio.get_running_loop().slow_callback_duration = 60  # these tests block the loop
        self.requests, self.gate = [], threading.Event()
        self.node = Node(0, answers, record)
        self.addCleanup(self.node.close)
        self.addCleanup(self.gate.set)
        settings.update(cluster_id=CLUSTER_ID, timeout=30, attempt_timeout=30, batches_max=1)
        client = kind([f"http://{self.node.address}"], **settings)
        (self.addAsyncCleanup if kind is jangbu.AsyncClient else self.addCleanup)(client.close)
        return client

    async def test_a_child_shares_no_connection_slot_or_lock_with_its_parent(self):
        client = self.start(jangbu.Client, ["created", "hang", "created"])
        self.gate.set()
        client.create_transfer(payment(1))
        hanging = asyncio.create_task(asyncio.to_thread(client.create_transfer, payment(2)))
        await until(lambda: not self.node.answers[1:])
        self.assertEqual(len(self.node.connections), 1)
        client.next_id()
        with client._ids._locks[os.getpid()]:
            if not (child := os.fork()):
                signal.alarm(10)
                try:
                    client.create_transfer(payment(client.next_id()))
                    os._exit(0)
                finally:
                    os._exit(1)
        _, exit_status = await asyncio.to_thread(os.waitpid, child, 0)
        self.assertEqual(exit_status, 0)
        self.assertEqual(len(self.node.connections), 2)
        client.close()
        with self.assertRaises(jangbu.OutcomeUnknown):
            await hanging

    async def test_threads_share_a_request_and_keep_their_own_timeouts(self):
        client = self.start(jangbu.Client, ["created", {"statuses": ["exists", "exists"]}])
        with ThreadPoolExecutor() as pool:
            calls = [pool.submit(client.create_transfer, payment(1))]
            await until(lambda: self.requests)
            calls += [pool.submit(client.create_transfer, payment(id)) for id in (2, 3)]
            await until(lambda: sum(len(lane.waiting) for lane in client._dispatcher()._lanes) == 2)
            self.assertRaises(jangbu.Overloaded, client.with_timeout(0.05).create_transfer, payment(4))
            self.gate.set()
        results = [(call.result().id, call.result().status) for call in calls]
        self.assertEqual(results, [(1, "created"), (2, "exists"), (3, "exists")])

    async def test_a_cancelled_call_is_dropped_from_its_batch(self):
        client = self.start(jangbu.AsyncClient, ["created", {"statuses": ["created", "created"]}])
        calls = await pay_in_separate_turns(client, 1, 2, 3, 4)
        await until(lambda: self.requests)
        calls[0].cancel()
        calls[2].cancel()
        await asyncio.wait([calls[0], calls[2]])
        self.gate.set()
        self.assertEqual([(await calls[1]).id, (await calls[3]).id], [2, 4])
        self.assertEqual(self.requests, ["PUT /v1/transfers/1", "POST /v1/transfers 2 4"])

    async def test_callers_that_share_a_response_share_their_next_request(self):
        answers = [{"steps": [{"status": "created", "state": state}] * 64} for state in ("held", "posted")]
        client = self.start(jangbu.AsyncClient, answers)
        self.gate.set()
        orders = client.transactions(700)

        async def ride():
            await orders.hold("a", [jangbu.Item(amount=5)])
            await orders.capture("a", jangbu.ALL)

        await asyncio.gather(*(ride() for _ in range(64)))
        self.assertEqual(self.requests, ["POST /v1/transactions a*64"] * 2)

    async def test_a_call_that_is_cancelled_before_its_turn_is_submitted_is_never_sent(self):
        client = self.start(jangbu.AsyncClient, ["created"])
        self.gate.set()
        calls = [asyncio.create_task(client.create_transfer(payment(id))) for id in (1, 2)]
        await asyncio.sleep(0)
        calls[0].cancel()
        await calls[1]
        self.assertEqual(self.requests, ["PUT /v1/transfers/2"])

    async def test_the_calls_of_one_turn_keep_their_own_timeouts(self):
        client = self.start(jangbu.AsyncClient, ["created", "created"])
        (first,) = await pay_in_separate_turns(client, 1)
        patient = asyncio.create_task(client.create_transfer(payment(2)))
        hurried = [client.with_timeout(seconds).create_transfer(payment(3)) for seconds in (0.1, 0.05)]
        errors = await asyncio.gather(*hurried, return_exceptions=True)
        self.assertEqual(list(map(type, errors)), [jangbu.Overloaded] * 2)
        self.gate.set()
        await asyncio.gather(first, patient)

    async def test_an_interrupted_turn_fails_its_calls_and_does_not_block_later_ones(self):
        client = self.start(jangbu.AsyncClient, ["created"])
        self.gate.set()
        asyncio.get_running_loop().set_exception_handler(lambda loop, context: None)
        interruption = RuntimeError("from a signal handler")
        with patch("jangbu._turn.Turn._submit", side_effect=interruption), self.assertRaises(jangbu.Error):
            await asyncio.wait_for(client.with_timeout(0.05).create_transfer(payment(1)), 10)
        await client.create_transfer(payment(2))
        self.assertEqual(self.requests, ["PUT /v1/transfers/2"])

    async def test_a_turn_uses_the_free_slots_even_if_no_call_may_wait(self):
        client = self.start(jangbu.AsyncClient, ["created"], queue_max=0)
        self.gate.set()
        outcomes = await asyncio.gather(*(client.create_transfer(payment(id)) for id in (1, 2)), return_exceptions=True)
        self.assertEqual(list(map(type, outcomes)), [jangbu.Created, jangbu.Overloaded])

    async def test_close_ends_each_call_truthfully(self):
        client = self.start(jangbu.AsyncClient, [])
        calls = await pay_in_separate_turns(client, 1, 2)
        await until(lambda: self.requests)
        await client.close()
        errors = await asyncio.gather(*calls, client.get_account(1), return_exceptions=True)
        self.assertEqual(list(map(type, errors)), [jangbu.OutcomeUnknown, jangbu.Unavailable, jangbu.Unavailable])

    async def test_pausing_calls_have_no_threads_fill_the_queue_and_end_truthfully(self):
        overloaded = {"status": 429, "reason": "OVERLOADED", "done": "no", "retry_after_ms": 10_000}
        client = self.start(jangbu.AsyncClient, ["cut"] + [overloaded] * 20, connections_max=1, queue_max=19)
        self.gate.set()
        threads_max, calls = threading.active_count() + 10, []
        for id in range(1, 21):
            calls.append(asyncio.create_task(client.create_transfer(payment(id))))
            await until(lambda id=id: len(self.requests) > id == len(client._dispatcher()._paused))
        self.assertLess(threading.active_count(), threads_max)
        with self.assertRaisesRegex(jangbu.Overloaded, "queue is full"):
            await client.create_transfer(payment(21))
        await client.close()
        errors = await asyncio.gather(*calls, return_exceptions=True)
        self.assertEqual(list(map(type, errors)), [jangbu.OutcomeUnknown] + [jangbu.Unavailable] * 19)

    async def test_a_request_that_an_interrupt_orphans_loses_its_slot_at_its_deadline(self):
        client = self.start(jangbu.Client, ["created"])
        self.gate.set()
        with patch.object(client._dispatcher(), "run", side_effect=KeyboardInterrupt):
            self.assertRaises(KeyboardInterrupt, client.with_timeout(1e-9).create_transfer, payment(1))
        self.assertEqual(client.with_timeout(3).create_transfer(payment(2)).status, "created")

    async def test_a_signal_handler_can_close_the_client_while_its_thread_holds_the_lock(self):
        client = self.start(jangbu.AsyncClient, [])
        call = asyncio.create_task(client.create_transfer(payment(1)))
        await until(lambda: self.requests)
        signal.alarm(10)
        self.addCleanup(signal.alarm, 0)
        with client._dispatcher().lock:
            await client.close()
        with self.assertRaisesRegex(jangbu.OutcomeUnknown, "closed"):
            await call

    async def test_the_exit_of_a_signal_handler_that_closes_the_client_reaches_the_caller(self):
        client = self.start(jangbu.Client, [])
        with patch.object(client._dispatcher()._cluster, "send", lambda _: sys.exit(client.close())):
            self.assertRaises(SystemExit, client.create_transfer, payment(1))

    async def test_a_call_without_a_thread_is_unavailable_and_frees_its_slot(self):
        client = self.start(jangbu.AsyncClient, ["created"])
        self.gate.set()
        with patch("threading.Thread.start", side_effect=RuntimeError), self.assertRaises(jangbu.Unavailable):
            await client.create_transfer(payment(1))
        await client.with_timeout(3).create_transfer(payment(2))
        self.assertEqual(self.requests, ["PUT /v1/transfers/2"])

    async def test_the_calls_of_a_refused_batch_are_sent_concurrently(self):
        client = self.start(
            jangbu.AsyncClient, ["created", {"status": 403, "reason": "X", "done": "no"}, "hang", "hang"]
        )
        calls = asyncio.gather(*await pay_in_separate_turns(client, 1, 2, 3), return_exceptions=True)
        await until(lambda: self.requests)
        self.gate.set()
        await until(lambda: len(self.requests) == 4)
        await client.close()
        await calls

    async def test_the_calls_of_a_refused_batch_leave_half_of_the_connections_to_others(self):
        forbidden = {"status": 403, "reason": "X", "done": "no"}
        overloaded = {"status": 429, "reason": "OVERLOADED", "done": "no", "retry_after_ms": 50}
        answers = {f"PUT /v1/transfers/{id}": [overloaded, "hang"] for id in (2, 3)}
        answers |= {f"PUT /v1/transfers/{id}": ["created"] for id in (1, 4)} | {"POST /v1/transfers 2 3": [forbidden]}
        client = self.start(jangbu.AsyncClient, answers, connections_max=2)
        calls = asyncio.gather(*await pay_in_separate_turns(client, 1, 2, 3), return_exceptions=True)
        await until(lambda: self.requests)
        self.gate.set()
        await until(lambda: len(self.requests) >= 5)
        await until(lambda: all(each.resumes_at < time.monotonic() - 0.1 for each in client._dispatcher()._paused))
        await client.with_timeout(3).create_transfer(payment(4))
        await client.close()
        await calls

    async def test_cancelled_calls_that_pause_leave_the_queue(self):
        overloaded = {"status": 429, "reason": "OVERLOADED", "done": "no", "retry_after_ms": 10_000}
        client = self.start(jangbu.AsyncClient, [overloaded] * 2 + ["created"], connections_max=1, queue_max=1)
        self.gate.set()
        for id in (1, 2):
            call = asyncio.create_task(client.create_transfer(payment(id)))
            await until(lambda id=id: any(each.tickets[0].call.ids[0] == id for each in client._dispatcher()._paused))
            call.cancel()
            await asyncio.wait([call])
        await client.create_transfer(payment(3))

    async def test_a_paused_batch_frees_its_slot_when_its_last_call_is_cancelled(self):
        overloaded = {"status": 429, "reason": "OVERLOADED", "done": "no", "retry_after_ms": 10_000}
        client = self.start(jangbu.AsyncClient, ["created", overloaded, "created"])
        calls = await pay_in_separate_turns(client, 1, 2, 3)
        await until(lambda: self.requests)
        self.gate.set()
        await until(lambda: client._dispatcher()._paused)
        successor = asyncio.create_task(client.with_timeout(3).create_transfer(payment(4)))
        calls[1].cancel()
        await asyncio.wait([calls[1]])
        self.assertTrue(client._dispatcher()._paused)
        calls[2].cancel()
        await successor

    async def test_a_long_poll_takes_no_slot_and_hangs_up_when_cancelled(self):
        client = self.start(jangbu.AsyncClient, ["hang", "created"], connections_max=1)
        self.gate.set()
        poll = asyncio.ensure_future(client.events(wait=60).__anext__())
        await until(lambda: not self.node.answers[1:])
        await client.create_transfer(payment(1))
        poll.cancel()
        await until(lambda: self.node.connections[0].fileno() == -1)
