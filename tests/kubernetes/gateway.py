"""A load on the voucher service, as its gateway would send it: on connections that are kept, and without retries.

The load is an open loop: each call is sent when it is due, however slow the responses are. It uses plain sockets in
one thread, because it shares the CPUs with everything that it measures.
"""

import contextlib
import itertools
import json
import re
import selectors
import socket
import time
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

WALLETS = range(1, 51)
CALLS_PER_PAYMENT = 50
#: A response that takes longer counts as a failure.
DEADLINE_S = 3
#: The most calls of one kind in progress. A call that is due beyond it counts as a failure.
CALLS_MAX = 400
#: A connection that was idle for so long isn't used again. It is less than the service's shutdown delay.
IDLE_S = 5
TICK_S = 0.025
DURATION_MAX_S = 600

CALL_NUMBERS = itertools.count(1)
RESPONSE_HEAD = re.compile(rb"HTTP/1.1 (\d+) .*?content-length: (\d+).*?\r\n\r\n", re.S)


@dataclass
class Call:
    kind: str
    sent_at: float
    received: bytes = b""


class Gateway:
    """Sends `rate(seconds since its start)` calls a second, until its `with` block ends.

    `outcomes` counts the calls of each kind: as "ok", or by the cause of their failure.
    """

    def __init__(self, host, token, rate, calls_max=CALLS_MAX):
        self.address = (socket.gethostbyname(host), 7600)
        self.token = token
        self.rate = rate
        self.calls_max = calls_max
        self.outcomes = {"inquiry": Counter(), "payment": Counter()}
        self.in_progress = Counter()
        self.idle = deque()
        self.selector = selectors.DefaultSelector()
        self.is_stopping = False

    def __enter__(self):
        self.executor = ThreadPoolExecutor(1)
        self.running = self.executor.submit(self.run)
        return self

    def __exit__(self, *_):
        self.is_stopping = True
        self.executor.shutdown()
        self.running.result()

    def share_ok(self, kind):
        return self.outcomes[kind]["ok"] / self.outcomes[kind].total()

    def failures(self):
        return {
            f"{kind}: {outcome}": count
            for kind, outcomes in self.outcomes.items()
            for outcome, count in outcomes.items()
            if outcome != "ok"
        }

    def run(self):
        began = previous = time.monotonic()
        due = 0
        with contextlib.closing(self):
            while not self.is_stopping:
                now = time.monotonic()
                assert now - began < DURATION_MAX_S, "the load wasn't stopped"
                due += self.rate(now - began) * (now - previous)
                previous = now
                while due >= 1:
                    self.send(next(CALL_NUMBERS))
                    due -= 1
                self.poll()
            while self.in_progress.total() and time.monotonic() - previous < DEADLINE_S:
                self.poll()

    def close(self):
        for key in list(self.selector.get_map().values()):
            self.finish(key.fileobj, "too late", is_reusable=False)
        for connection, _ in self.idle:
            connection.close()
        self.selector.close()

    def request(self, kind, number):
        wallet = WALLETS[number // CALLS_PER_PAYMENT % len(WALLETS)]
        headers = f"host: vouchers.example\r\nauthorization: Bearer {self.token}\r\nvoucher-actor: person:{wallet}\r\n"
        if kind == "inquiry":
            return f"GET /v1/wallets/{wallet} HTTP/1.1\r\n{headers}\r\n"
        body = json.dumps({"wallet": str(wallet), "merchant": "1", "amount": "1000"})
        headers += f"content-type: application/json\r\ncontent-length: {len(body)}\r\n"
        return f"PUT /v1/payments/{number} HTTP/1.1\r\n{headers}\r\n{body}"

    def send(self, number):
        kind = "inquiry" if number % CALLS_PER_PAYMENT else "payment"
        if self.in_progress[kind] >= self.calls_max:
            self.outcomes[kind]["too many in progress"] += 1
            return
        try:
            connection = self.take_connection()
            connection.sendall(self.request(kind, number).encode())
        except OSError as error:
            self.outcomes[kind][type(error).__name__] += 1
            return
        self.in_progress[kind] += 1
        self.selector.register(connection, selectors.EVENT_READ, Call(kind, time.monotonic()))

    def take_connection(self):
        """Returns the connection that was idle for longest, or a new connection."""
        while self.idle:
            connection, idle_since = self.idle.popleft()
            if time.monotonic() - idle_since < IDLE_S:
                return connection
            connection.close()
        return socket.create_connection(self.address, DEADLINE_S)

    def poll(self):
        time.sleep(TICK_S)
        for key, _ in self.selector.select(0):
            try:
                self.receive(key.fileobj, key.data)
            except (OSError, EOFError) as error:
                self.finish(key.fileobj, type(error).__name__, is_reusable=False)

    def receive(self, connection, call):
        """Reads what has arrived, and finishes the call if its response is complete."""
        data = connection.recv(4096)
        if not data:
            raise EOFError
        call.received += data
        head = RESPONSE_HEAD.match(call.received)
        if not head or len(call.received) < head.end() + int(head[2]):
            return

        status = int(head[1])
        if status not in (200, 201):
            outcome = f"status {status}"
        elif time.monotonic() - call.sent_at > DEADLINE_S:
            outcome = "too late"
        else:
            outcome = "ok"
        self.finish(connection, outcome, is_reusable=b"connection: close" not in head[0])

    def finish(self, connection, outcome, is_reusable):
        call = self.selector.unregister(connection).data
        self.in_progress[call.kind] -= 1
        self.outcomes[call.kind][outcome] += 1
        if is_reusable:
            self.idle.append((connection, time.monotonic()))
        else:
            connection.close()
