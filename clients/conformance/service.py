#!/usr/bin/env python3
"""Kills an example service between its steps, and checks that every order is paid once.

    service.py COMMAND…    against a scripted node, then against the cluster (cluster.py)

COMMAND starts one of the examples `service`; a file for its data, a port and the nodes are added to it.
"""

import http.client
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from urllib.parse import urlencode, urlsplit

import cluster
import jangbu

from node import Node

ORDER = {"from": "1", "to": "2", "amount": "50000"}


class Ledger:
    """A node that books payments: each id once. While `is_silent`, it books them and doesn't say so."""

    def __init__(self):
        self.payments, self.is_silent, self.asked = {}, False, threading.Event()
        self.answers = []
        self.node = Node(0, self.answers, self.record)

    def record(self, request):
        """Adds the answer to this request, which the node takes next."""
        status = "exists" if request.path in self.payments else "created"
        if self.payments.setdefault(request.path, request.body) != request.body:
            status = "exists_with_different_body"
        result = {"status": status, "state": "posted", "legs": ["goods 1 2 50000"]}
        self.answers.append("hang" if self.is_silent else {"step": result})
        self.asked.set()


class Service:
    def __init__(self, command, data, nodes):
        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.url = f"http://127.0.0.1:{port}/orders/"
        # No token goes to a scripted node, which speaks plain text.
        env = {name: value for name, value in os.environ.items() if nodes is cluster.NODES or "JANGBU_" not in name}
        self.process = subprocess.Popen([*command, data, str(port), *nodes], stderr=subprocess.PIPE, env=env)
        threading.Thread(target=lambda: [*self.process.stderr], daemon=True).start()
        deadline = time.monotonic() + 20
        while True:
            try:
                socket.create_connection(("127.0.0.1", port), 1).close()
                return
            except OSError:
                if self.process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"the service doesn't start: {' '.join(command)}")
                time.sleep(0.02)

    def order(self, number):
        """The order's state, or `None` if the service has died."""
        request = urllib.request.Request(f"{self.url}{number}?{urlencode(ORDER)}", method="POST")
        try:
            with urllib.request.urlopen(request, timeout=30) as answer:
                return answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.read().decode()
        except (OSError, http.client.HTTPException):
            return None

    def status(self, target):
        """The HTTP status of a POST to exactly this path and query."""
        with closing(http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=30)) as connection:
            connection.request("POST", target)
            return connection.getresponse().status

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()


def until_paid(service, number):
    for _ in range(60):
        state = service.order(number)
        if state != "open":
            return state
        time.sleep(0.5)
    return state


def scripted(command, data):
    """The payment is booked, its response is lost, and the service dies before it could store an outcome."""
    ledger = Ledger()
    ledger.is_silent = True
    service = Service(command, data, [f"http://{ledger.node.address}"])
    customer = threading.Thread(target=service.order, args=("A-1",))
    customer.start()
    assert ledger.asked.wait(20), "the service must ask the node"
    service.kill()
    customer.join()
    ledger.is_silent = False
    ledger.asked.clear()
    service = Service(command, data, [f"http://{ledger.node.address}"])
    try:
        assert ledger.asked.wait(20), "the service must settle open orders by itself when it starts"
        assert until_paid(service, "A-1") == "paid"
        assert len(ledger.payments) == 1, f"paid {len(ledger.payments)} times: {list(ledger.payments)}"
        assert until_paid(service, "A-2") == "paid"
        assert len(ledger.payments) == 2, "another order is another payment"
        assert until_paid(service, "%41-2") == "paid"
        paths = ["/orders/A-3/", "/orders/", "/orders/A/3", "/other/A-3", "//", "/orders/%FF", "/orders/A%09.%0A3"]
        paths += ["/orders/-3", "/orders/" + "A" * 65]
        targets = [f"{path}?{urlencode(ORDER)}" for path in paths]
        targets += [f"/orders/A-3?{urlencode({**ORDER, name: 0})}" for name in ORDER]
        targets += ["/orders/A-3?from=1&to=1&amount=5", f"/orders/A-3?from=1&to=2&amount={jangbu.ALL}"]
        for target in targets:
            assert service.status(target) in (400, 404, 422), f"{target} must be refused"
        assert len(ledger.payments) == 2, "neither another spelling nor a malformed order is a payment"
    finally:
        service.kill()


def on_cluster(command, data):
    """The service is killed when it has answered the first of many orders."""
    with jangbu.Client(**cluster.SETTINGS, timeout=60) as client, ThreadPoolExecutor(20) as customers:
        ids = [client.next_id(), client.next_id()]
        client.create_accounts([jangbu.Account(id=id, ledger=700, code=1) for id in ids])
        ORDER.update({"from": str(ids[0]), "to": str(ids[1])})
        numbers = [f"B-{ids[0]}-{number}" for number in range(40)]
        service = Service(command, data, cluster.NODES)
        next(as_completed([customers.submit(service.order, number) for number in numbers]))
        service.kill()
        service = Service(command, data, cluster.NODES)
        try:
            assert {until_paid(service, number) for number in numbers} == {"paid"}
        finally:
            service.kill()
        balance = client.get_account(ids[1]).balance
        assert balance == len(numbers) * int(ORDER["amount"]), f"{len(numbers)} orders, and {balance} was paid"


def main():
    command = sys.argv[1:] or sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as directory:
        scripted(command, f"{directory}/scripted")
        on_cluster(command, f"{directory}/real")
    print(f"every order was paid once: {' '.join(command)}")


if __name__ == "__main__":
    main()
