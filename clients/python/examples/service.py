"""A web service that takes payments, and pays each order once, whenever it is killed.

    pip install fastapi uvicorn
    JANGBU_CA=FILE JANGBU_TOKEN=TOKEN python3 examples/service.py DATABASE PORT NODE…
    curl -X POST 'localhost:PORT/orders/A-17?from=1&to=2&amount=50000'

1. The order is stored.
2. The order is paid. Its number is the transaction's id, which makes every repetition safe.
3. The outcome is stored.

If the service dies or learns no outcome in between, the order stays `open`, and step 2 is repeated with the same id:
at the next start, every few seconds, and when the customer asks again.
"""

import os
import sqlite3
import sys
import threading
import time
from contextlib import closing
from typing import Annotated

import uvicorn
from fastapi import FastAPI, Path, Query
from fastapi.responses import PlainTextResponse

import jangbu

TABLE = """CREATE TABLE IF NOT EXISTS orders (
    number TEXT PRIMARY KEY, payer TEXT NOT NULL, payee TEXT NOT NULL, amount TEXT NOT NULL,
    state TEXT NOT NULL)"""  # `open`, `paid`, or why it was refused; ids and amounts are too wide for SQLite's numbers


class Orders:
    def __init__(self, path, client):
        self.path, self.client = path, client
        with closing(self.database()) as database:
            database.execute(TABLE)

    def database(self):
        database = sqlite3.connect(self.path, timeout=10, isolation_level=None)  # each statement is a transaction
        database.execute("PRAGMA synchronous = FULL")  # a paid order must never be forgotten
        return database

    def pay(self, number, payer, payee, amount):
        """Returns the order's state."""
        with closing(self.database()) as database:
            row = (number, payer, payee, amount)
            database.execute("INSERT INTO orders VALUES (?, ?, ?, ?, 'open') ON CONFLICT DO NOTHING", row)
            stored = database.execute("SELECT * FROM orders WHERE number = ?", (number,)).fetchone()
        if stored[1:4] != (payer, payee, amount):
            return "another order has this number"
        return self.settle(*stored)

    def settle(self, number, payer, payee, amount, state):
        """Pays an open order, or finds that it was paid."""
        if state != "open":
            return state
        item = jangbu.Item(amount=int(amount), code=1, sources=[jangbu.Source(int(payer))], to=int(payee))
        try:
            self.client.transactions(700).pay(number, [item])
            state = "paid"
        except jangbu.AlreadyBooked:
            state = "another order has this number"
        except jangbu.StepRefused as refusal:
            state = refusal.cause
        except jangbu.Error as error:
            # No outcome yet. `Unavailable`, too, says nothing about earlier attempts with this id.
            print(f"order {number} stays open: {error}", file=sys.stderr)
            return state
        with closing(self.database()) as database:
            database.execute("UPDATE orders SET state = ? WHERE number = ?", (state, number))
        return state

    def settle_open(self):
        while True:
            with closing(self.database()) as database:
                rows = database.execute("SELECT * FROM orders WHERE state = 'open'").fetchall()
            for row in rows:
                self.settle(*row)
            time.sleep(5)


def application(orders):
    app = FastAPI(redirect_slashes=False)

    # Not `async`: SQLite and `Client` block, so FastAPI must run this in a thread. The numbers are checked before
    # they are stored: an order that can't be sent would stay open for ever.
    @app.post("/orders/{number}")
    def pay(
        number: Annotated[str, Path(pattern="^[A-Za-z0-9][A-Za-z0-9_-]{0,63}$")],
        payer: Annotated[int, Query(alias="from", gt=0, lt=jangbu.ALL)],
        payee: Annotated[int, Query(alias="to", gt=0, lt=jangbu.ALL)],
        amount: Annotated[int, Query(gt=0, lt=jangbu.ALL)],
    ):
        if payer == payee:
            return PlainTextResponse("from and to must differ", 400)
        state = orders.pay(number, str(payer), str(payee), str(amount))
        # 202: "we are on it, ask again", and never "it failed".
        return PlainTextResponse(state, {"paid": 200, "open": 202}.get(state, 409))

    return app


def main():
    path, port, *nodes = sys.argv[1:]
    with jangbu.Client(nodes, ca=os.getenv("JANGBU_CA"), token=os.getenv("JANGBU_TOKEN")) as client:
        orders = Orders(path, client)
        threading.Thread(target=orders.settle_open, daemon=True).start()
        uvicorn.run(application(orders), port=int(port), log_level="warning")


if __name__ == "__main__":
    main()
