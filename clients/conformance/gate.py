"""The gate, which orders a runner's concurrent calls and the scripted nodes' responses.

Many scripts need calls to start while a certain request is in flight. Delays alone can't ensure that: on a busy
machine, the runner's delays and the nodes' delays drift apart. So the runner connects to the gate before such a call,
and waits until the gate closes the connection. The connection also tells the gate that all earlier calls have started.

Invariants
* A call with `"during_request": N` starts only after request N of its `together` has arrived.
* A delayed response to request N is sent only after all those calls have started.
"""

import math
import socket
import threading
import time
from dataclasses import dataclass

#: The longest wait in seconds. A faulty library may never send the awaited request, and the script then reports that.
WAIT_MAX = 5
#: The defaults of the second call of a `together`. The delay lets the library handle an immediate first response.
SECOND_CALL = {"during_request": 1, "delay_ms": 100}


@dataclass
class Stop:
    """A place between two calls, where the runner waits for a request and then for a delay."""

    request_number: int
    delay_ms: int


class Gate:
    def __init__(self):
        #: The requests that the nodes have received, in order.
        self.requests = []
        #: The delayed responses to this many requests may be sent.
        self.released_count = math.inf
        self.changed = threading.Condition()
        self.listener = socket.create_server(("127.0.0.1", 0))

    def open(self, calls):
        """Writes the gate's port into the calls at which the runner must wait, and begins to serve the runner."""
        plans = [self.plan(call) for call in calls if call["call"] == "together"]
        threading.Thread(target=self.serve, args=(plans,), daemon=True).start()

    def plan(self, together):
        """Replaces the timing fields of concurrent calls by `gate`. Returns the stops between the calls."""
        port = self.listener.getsockname()[1]
        together["gate"] = port
        calls = together["calls"]
        calls[0]["gate"] = port
        if len(calls) > 1:
            calls[1] = {**SECOND_CALL, **calls[1]}

        stops = []
        previous_number = 0
        for call in calls[1:]:
            number = call.pop("during_request", previous_number)
            delay_ms = call.pop("delay_ms", 0)
            if number != previous_number or delay_ms > 0:
                call["gate"] = port
                stops.append(Stop(number, delay_ms))
            previous_number = number
        return stops

    def serve(self, plans):
        try:
            for stops in plans:
                self.serve_together(stops)
        except OSError:
            pass  # the script has ended early

    def serve_together(self, stops):
        """Lets the runner pass before its first call, at each stop, and after its last call."""
        with self.accept():
            earlier_count = len(self.requests)
            self.release(earlier_count)
        for stop in stops:
            with self.accept():
                number = earlier_count + stop.request_number
                self.release(number - 1)
                self.wait_for_requests(number)
                time.sleep(stop.delay_ms / 1000)
        with self.accept():
            self.release(math.inf)

    def accept(self):
        connection, _ = self.listener.accept()
        return connection

    def release(self, count):
        with self.changed:
            self.released_count = count
            self.changed.notify_all()

    def record(self, request):
        with self.changed:
            self.requests.append(request)
            self.changed.notify_all()

    def wait_for_requests(self, count):
        with self.changed:
            self.changed.wait_for(lambda: len(self.requests) >= count, WAIT_MAX)

    def hold(self, request, answer):
        """Blocks until the response to a request may be sent."""
        self.wait_for_requests(answer.get("after_requests", 0))
        if "delay_ms" in answer:
            with self.changed:
                self.changed.wait_for(lambda: self.requests.index(request) < self.released_count, WAIT_MAX)

    def close(self):
        self.listener.close()
