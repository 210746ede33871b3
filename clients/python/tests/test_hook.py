"""The attempt hook, and the traces that a hook makes with the OpenTelemetry SDK."""

import asyncio
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from pathlib import Path
from unittest.mock import patch

from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

clients = Path(__file__).parent.parent.parent
sys.path[:0] = [str(clients / "python/src"), str(clients / "conformance")]
from node import CLUSTER_ID, Node
from test_client import payment, start_in_separate_turns, until

import jangbu

CALLERS = 48
OVERLOADED = {"status": 429, "reason": "OVERLOADED", "done": "no", "retry_after_ms": 10}
FORBIDDEN = {"status": 403, "reason": "LEDGER_NOT_GRANTED", "done": "no"}


def tracing_hook(tracer):
    """Returns a hook that creates a span for each attempt, and sends its `traceparent`. The README links to it."""

    def trace_attempt(attempt):
        span = tracer.start_span(attempt.method, kind=trace.SpanKind.CLIENT)
        span.set_attribute("url.full", attempt.node + attempt.path)
        propagate.inject(attempt.headers, trace.set_span_in_context(span))

        def on_end(status, error):
            if error:
                span.set_status(trace.StatusCode.ERROR, str(error))
            else:
                span.set_attribute("http.response.status_code", status)
            span.end()

        return on_end

    return trace_attempt


class InheritingThread(threading.Thread):
    """A thread that inherits its starter's context, as with OpenTelemetry's instrumentation of threads."""

    def start(self):
        self.inherited = copy_context()
        super().start()

    def run(self):
        self.inherited.run(super().run)


class Traces(unittest.IsolatedAsyncioTestCase):
    """Every request is retried twice. A batch is then refused, so that its calls are sent again singly."""

    def setUp(self):
        self.exporter = InMemorySpanExporter()
        provider = TracerProvider()
        provider.add_span_processor(SimpleSpanProcessor(self.exporter))
        self.tracer = provider.get_tracer("test")
        self.enterContext(patch("threading.Thread", InheritingThread))
        self.requests = []
        self.gate = threading.Event()
        self.node = Node(0, {}, self.record)
        self.addCleanup(self.node.close)
        self.addCleanup(self.gate.set)

    def record(self, request):
        self.requests.append(request)
        last = "created" if request.method == "PUT" else FORBIDDEN
        self.node.answers.setdefault(request.name, [OVERLOADED, "cut", last])
        self.gate.wait()

    def client(self, kind, batching):
        asyncio.get_running_loop().slow_callback_duration = 60  # loading certificates blocks the loop
        settings = {"timeout": 60, "attempt_timeout": 60, "connections_max": 2, "batching": batching}
        settings["cluster_id"] = CLUSTER_ID
        with self.tracer.start_as_current_span("caller that makes the client"):
            return kind([f"http://{self.node.address}"], on_attempt=tracing_hook(self.tracer), **settings)

    async def check(self, client, calls, batching):
        await until(lambda: client._dispatcher()._queued_count() == CALLERS - 2)
        self.gate.set()
        await asyncio.gather(*calls)

        spans = self.exporter.get_finished_spans()
        callers = {span.context.trace_id: span for span in spans if span.name.startswith("caller")}
        attempts = {span.context.span_id: span for span in spans if not span.name.startswith("caller")}
        self.assertEqual(len(attempts), len(self.requests))
        methods = [request.method for request in self.requests]
        self.assertEqual((methods.count("PUT"), "POST" in methods), (3 * CALLERS, batching))
        for request in self.requests:
            _, trace_id, span_id, _ = (int(part, 16) for part in request.headers["traceparent"].split("-"))
            if request.method == "PUT":
                self.assertEqual(callers[trace_id].name, f"caller {request.named['id']}")
                self.assertEqual(attempts[span_id].parent, callers[trace_id].context)
            else:
                self.assertIsNone(attempts[span_id].parent)

    async def check_threads(self, batching):
        def pay(id):
            with self.tracer.start_as_current_span(f"caller {id}"):
                client.create_transfer(payment(id))

        with ThreadPoolExecutor(CALLERS) as pool, self.client(jangbu.Client, batching) as client:
            calls = [asyncio.wrap_future(pool.submit(pay, id)) for id in range(1, CALLERS + 1)]
            await self.check(client, calls, batching)

    async def check_tasks(self, batching):
        async def pay(id):
            with self.tracer.start_as_current_span(f"caller {id}"):
                await client.create_transfer(payment(id))

        async with self.client(jangbu.AsyncClient, batching) as client:
            calls = await start_in_separate_turns(pay(id) for id in range(1, CALLERS + 1))
            await self.check(client, calls, batching)

    async def test_queued_threads_keep_their_traces(self):
        await self.check_threads(batching=False)

    async def test_queued_tasks_keep_their_traces(self):
        await self.check_tasks(batching=False)

    async def test_a_batch_of_threads_is_in_no_callers_trace(self):
        await self.check_threads(batching=True)

    async def test_a_batch_of_tasks_is_in_no_callers_trace(self):
        await self.check_tasks(batching=True)


class Hook(unittest.IsolatedAsyncioTestCase):
    def start(self, answers):
        """Starts a node, and returns its URL."""
        self.requests, self.ends = [], []
        node = Node(0, answers, self.requests.append)
        self.addCleanup(node.close)
        return f"http://{node.address}"

    def observe(self, attempt):
        return lambda status, error: self.ends.append((attempt, status, error is not None))

    def test_each_attempt_ends_once_with_its_status_or_its_error(self):
        dead, node = "http://127.0.0.1:1", self.start([OVERLOADED, {"balances": {"7": "0"}}])
        with jangbu.Client([dead, node], on_attempt=self.observe) as client:
            client.get_account(7)
        expected = [
            (jangbu.Attempt(dead, "GET", "/v1/accounts/7", 1), None, True),
            (jangbu.Attempt(node, "GET", "/v1/accounts/7", 2), 429, False),
            (jangbu.Attempt(node, "GET", "/v1/accounts/7", 3), 200, False),
        ]
        self.assertEqual(self.ends, expected)

    async def test_the_attempt_of_a_cancelled_call_ends_with_its_timeout(self):
        asyncio.get_running_loop().slow_callback_duration = 60  # loading certificates blocks the loop
        async with jangbu.AsyncClient([self.start(["hang"])], cluster_id=CLUSTER_ID, on_attempt=self.observe) as client:
            call = asyncio.create_task(client.create_transfer(payment(1)))
            await until(lambda: self.requests)
            call.cancel()
            await until(lambda: self.ends)
        self.assertEqual([end[1:] for end in self.ends], [(None, True)])

    def test_a_faulty_hook_only_loses_its_headers(self):
        faults = {
            "raise": "secret",
            "baggage": "secret\r\nHost: a",
            "newline": "secret\n",
            "bytes": b"secret",
            "surrogate": "secret\ud800",
            "two words": "secret",
            "Authorization": "secret",
            "content-length": "secret",
            "JANGBU-CLUSTER-ID": "secret",
            "large": "secret" * 2000,
        }

        def fail(*_):
            raise OSError("this must not count as a cut connection")

        def hook(attempt):
            attempt.headers.update({"caller": "1", name: faults[name]})
            return fail() if name == "raise" else fail

        with jangbu.Client([self.start(["created"] * len(faults))], cluster_id=CLUSTER_ID, on_attempt=hook) as client:
            for name in faults:
                with self.assertLogs("jangbu", "WARNING") as logged:
                    self.assertEqual(client.create_transfer(payment(1)).status, "created")
                self.assertNotIn("caller", self.requests[-1].headers)
                self.assertIn(name, logged.output[0])
                self.assertNotIn("secret", "".join(logged.output))

    def test_an_async_hook_is_refused(self):
        with self.assertRaisesRegex(jangbu.InvalidRequest, "on_attempt"):
            jangbu.Client(["seoul:7403"], on_attempt=asyncio.sleep)
