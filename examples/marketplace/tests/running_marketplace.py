"""The marketplace's three processes, with a cluster of three nodes and PostgreSQL, and the clients that use them."""

import contextlib
import json
import os
import signal
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self
from uuid import uuid4

import httpx2
import psycopg
from harness import PATIENCE_S, Process, World, free_port, is_listening, wait_for
from jangbu import Client
from marketplace.signing import sign
from postgresql import Postgres

EXAMPLE = Path(__file__).resolve().parents[1]


class Marketplace(World):
    def __init__(self) -> None:
        super().__init__(nodes=3)
        #: The provider's record of each charge: its id, its customer and its amount.
        self.charges: list[tuple[str, str, int]] = []

    def __enter__(self) -> Self:
        super().__enter__()
        self.jangbu("ledger", "apply", EXAMPLE / "eur.toml")
        self.postgres = Postgres()
        self.callback(self.postgres.stop)
        self.database_url = self.postgres.address("postgres", "postgres")
        with psycopg.connect(self.database_url) as db:
            db.execute((EXAMPLE / "schema.sql").read_bytes())
        self.http = self.enter_context(httpx2.Client(trust_env=False, timeout=PATIENCE_S))
        self.environment = json.loads(self.jangbu("dev", "env"))
        self.environment["DATABASE_URL"] = self.database_url
        self.environment["PYTHONPATH"] = f"{EXAMPLE}{os.pathsep}{os.environ['PYTHONPATH']}"
        self.use_current_cluster()
        self.start_application()
        return self

    def use_current_cluster(self) -> None:
        self.environment["JANGBU_CLUSTER_ID"] = self.cluster_id()

    def python(self, *arguments: object, **environment: str) -> Process:
        return self.spawn(sys.executable, "-m", *arguments, **self.environment | environment)

    def start_application(self) -> None:
        self.shop_port = free_port()
        self.back_office_port = free_port()
        # The shop isn't told where PostgreSQL is.
        self.shop = self.python("uvicorn", "marketplace.shop:app", "--port", self.shop_port, DATABASE_URL="")
        self.back_office = self.python("uvicorn", "marketplace.back_office:app", "--port", self.back_office_port)
        self.worker = self.python("marketplace.worker")
        wait_for("the shop", lambda: self.shop.check_running() or is_listening(self.shop_port))
        wait_for("the back office", lambda: self.back_office.check_running() or is_listening(self.back_office_port))

    def stop_application(self) -> None:
        for process in (self.shop, self.back_office, self.worker):
            process.stop()

    @contextlib.contextmanager
    def worker_paused(self) -> Iterator[None]:
        self.worker.child.send_signal(signal.SIGSTOP)
        yield
        self.worker.child.send_signal(signal.SIGCONT)

    def as_customer(self, customer: str, path: str, **body: object) -> httpx2.Response:
        """Posts to the shop, and resends the request after a 503, as an app must."""
        url = f"http://127.0.0.1:{self.shop_port}{path}"
        headers = {"Authorization": f"Bearer {sign('customer token', customer)}"}

        def final_response() -> httpx2.Response | None:
            response = self.http.post(url, json=body, headers=headers)
            return None if response.status_code == 503 else response

        return wait_for(f"a response to {path}", final_response)

    def as_staff(self, method: str, path: str, **body: object) -> httpx2.Response:
        headers = {"Authorization": f"Bearer {sign('staff token', 'staff')}"}
        return self.http.request(method, f"http://127.0.0.1:{self.back_office_port}{path}", json=body, headers=headers)

    def top_up(self, customer: str, cents: int) -> None:
        charge = (uuid4().hex, customer, cents)
        self.charges.append(charge)
        assert self.as_customer(customer, "/top-ups", event=sign("provider event", charge)).status_code == 204

    def new_customer(self, cents: int) -> str:
        customer = str(uuid4())
        self.top_up(customer, cents)
        return customer

    def quote(self, customer: str) -> str:
        """Returns a quote for 12.00 of food and 3.00 of delivery."""
        return self.as_customer(customer, "/quotes", restaurant="luigi", dishes=["pizza"]).json()["quote"]

    def checkout(self, customer: str, quote: str) -> dict[str, str]:
        """Sends a checkout twice at the same time, and returns the response, which must be the same for both."""
        with ThreadPoolExecutor() as pool:
            first, second = pool.map(lambda _: self.as_customer(customer, "/checkout", quote=quote).json(), range(2))
        assert first == second
        return first

    def order(self, customer: str) -> str:
        placed = self.checkout(customer, self.quote(customer))
        assert placed["state"] == "held"
        return placed["order_id"]

    def approve(self, path: str, **body: object) -> str:
        """Adds a step to the outbox, and returns its final outcome."""

        def final_outcome() -> str | None:
            self.worker.check_running()
            outcome = self.as_staff("PUT", path, **body).raise_for_status().json()["outcome"]
            return None if outcome == "pending" else outcome

        return wait_for(f"the outcome of {path}", final_outcome, pause_s=0.1)

    def deliver(self, order_id: str) -> None:
        self.wait_for_state(order_id, "held")
        assert self.approve(f"/orders/{order_id}/delivery", courier="ana") == "booked"
        self.wait_for_state(order_id, "posted")

    def orders_to_fulfil(self) -> list[str]:
        return [order["id"] for order in self.as_staff("GET", "/orders").raise_for_status().json()]

    def query(self, statement: str) -> list[tuple[Any, ...]]:
        with psycopg.connect(self.database_url) as db:
            return db.execute(statement.encode()).fetchall()

    def states(self) -> dict[str, str]:
        return dict(self.query("SELECT id, state FROM orders"))

    def wait_for_state(self, order_id: str, state: str) -> None:
        def has_state() -> bool:
            self.worker.check_running()
            return self.states().get(order_id) == state

        wait_for(f"{order_id} to be {state}", has_state, pause_s=0.1)

    def client(self) -> Client:
        return Client(
            self.environment["JANGBU_HTTP_ENDPOINTS"].split(","),
            ca=self.environment["JANGBU_CA"],
            certificate=self.environment["JANGBU_CERT"],
            key=self.environment["JANGBU_KEY"],
            cluster_id=self.environment["JANGBU_CLUSTER_ID"],
            timeout=PATIENCE_S,
        )

    def available(self) -> dict[str, int]:
        """Returns the balance of every account, less what it has reserved. Zero balances are omitted."""
        with self.client() as client:
            balances = {account.name: account.balance - account.debits_pending for account in client.query_accounts()}
        return {name: balance for name, balance in balances.items() if balance}
