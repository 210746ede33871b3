#!/usr/bin/env python3
"""Kills an example service while it takes payments, and checks that every order is paid once.

    service.py COMMAND…    against a scripted node, then against the cluster

COMMAND starts one of the examples `service`, and gets a ledger's name and a port as further arguments. The environment
must be that of `jangbu dev env`, and the cluster must have the ledger of clients/rust/examples/eur.toml.
"""

import http.client
import os
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing, contextmanager

import jangbu

from node import CLUSTER_ID, Node

PIZZA_PRICE = 12_00
ORDERS_COUNT = 40
#: How long a service may take to start, or to reach an outcome.
PATIENCE_SECONDS = 60


@contextmanager
def service(command: list[str], variables: Mapping[str, str]) -> Iterator[int]:
    """Starts the service and returns its port. The service is killed when the block ends."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with subprocess.Popen([*command, "eur", str(port)], stdout=subprocess.DEVNULL, env=variables) as process:
        try:
            deadline = time.monotonic() + PATIENCE_SECONDS
            while post(port, "/") is None:
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"the service doesn't start: {' '.join(command)}")
                time.sleep(0.02)
            yield port
        finally:
            process.kill()


def post(port: int, path: str) -> int | None:
    """Returns the HTTP status of a request, or `None` if the service doesn't respond."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE_SECONDS)) as connection:
        try:
            connection.request("POST", path)
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None


def outcome(port: int, path: str) -> int | None:
    """Resends a request until its outcome is known, as a customer's app does, and returns the HTTP status."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while (status := post(port, path)) == 503 and time.monotonic() < deadline:
        time.sleep(0.5)
    return status


def check_lost_responses(command: list[str]) -> None:
    """Checks that the service asks for a retry if a payment's outcome is unknown, and then sends the same payment."""
    requests = []
    answers = []  # without an answer, the node cuts the connection
    with closing(Node(0, answers, requests.append)) as node:
        variables = {name: value for name, value in os.environ.items() if not name.startswith("JANGBU_")}
        variables.update(JANGBU_HTTP_ENDPOINTS=f"http://{node.address}", JANGBU_CLUSTER_ID=CLUSTER_ID)
        path = "/customers/alice/orders/1/pizza"
        with service(command, variables) as port:
            assert post(port, path) == 503, "an unknown outcome must not be reported as a failure"
        answers.append({"step": {"status": "exists", "state": "posted"}})
        with service(command, variables) as port:
            assert outcome(port, path) == 200
    payments = {(request.path, request.body) for request in requests}
    assert len(payments) == 1, f"the retry differs from the first payment: {payments}"


def check_crash(command: list[str]) -> None:
    """Kills the service when it has responded to the first of many orders, and then resends all of them."""
    customer = uuid.uuid4()
    wallet = f"wallet:{customer}"
    orders = f"/customers/{customer}/orders"
    paths = [f"{orders}/{number}/pizza" for number in range(ORDERS_COUNT)]
    with jangbu.Client.from_env(timeout=PATIENCE_SECONDS) as client, ThreadPoolExecutor(20) as apps:
        eur = client.ledger("eur")
        top_up = jangbu.Item(amount=ORDERS_COUNT * PIZZA_PRICE + 1, sources=["bank"], to=wallet)
        eur.pay(f"top-up:{customer}", [top_up])
        with service(command, os.environ) as port:
            next(as_completed([apps.submit(post, port, path) for path in paths]))
        with service(command, os.environ) as port:
            assert {outcome(port, path) for path in paths} == {200}
            assert outcome(port, f"{orders}/0/salad") == 409, "a paid order can't be changed"
            assert outcome(port, f"{orders}/extra/pizza") == 402, "the wallet can't be overdrawn"
            assert outcome(port, f"{orders}/{'9' * 64}/pizza") == 400, "the order's id is too long"
        assert eur.account(wallet).balance == 1


def main() -> None:
    command = sys.argv[1:] or sys.exit(__doc__)
    check_lost_responses(command)
    check_crash(command)
    print(f"every order was paid once: {' '.join(command)}")


if __name__ == "__main__":
    main()
