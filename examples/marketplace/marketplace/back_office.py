"""The API for staff. It needs PostgreSQL, so it runs in its own process, where it can't delay a checkout.

Each PUT adds a step to the outbox, and returns the step's outcome so far. Repeat the request to get the final outcome.
"""

from collections.abc import Iterator
from typing import Annotated, Literal
from uuid import UUID

import psycopg
from fastapi import Body, Depends, HTTPException, Path
from jangbu import Ledger
from psycopg.rows import DictRow

from . import books, database, outbox, stand_ins, web


def open_database() -> Iterator[database.Database]:
    try:
        with database.connect() as db:
            yield db
    except outbox.Conflict as conflict:
        raise HTTPException(409, str(conflict)) from None


Db = Annotated[database.Database, Depends(open_database)]
Eur = Annotated[Ledger, Depends(books.connect)]
Id = Annotated[str, Path(pattern=r"^[A-Za-z0-9][A-Za-z0-9._:-]{0,49}$")]
Cents = Annotated[int, Body(strict=True, gt=0, le=1000_00)]

app = web.create_app("Back office", (psycopg.OperationalError, *books.TRANSIENT_ERRORS))
app.router.dependencies.append(Depends(stand_ins.require_staff))


@app.get("/orders")
def orders_to_fulfil(db: Db, eur: Eur) -> list[DictRow]:
    """Returns the oldest orders whose money is reserved, and whose delivery hasn't been recorded."""
    orders = db.execute(
        "SELECT id, customer, restaurant, food FROM orders "
        "WHERE state = 'held' AND NOT EXISTS (SELECT FROM outbox WHERE order_id = orders.id) "
        "ORDER BY placed_at LIMIT 100"
    )
    # After PostgreSQL has lost commits, a delivered order is `held` in the table until the follower has caught up.
    return [order for order in orders if (found := eur.get(order["id"])) and found.state == "held"]


@app.put("/orders/{order_id}/delivery", status_code=202)
def record_delivery(db: Db, order_id: Id, courier: Annotated[stand_ins.Courier, Body(embed=True)]) -> dict[str, str]:
    require_state(db, order_id, "held", "posted")
    arguments = {"order_id": order_id, "courier": courier, "commission": stand_ins.COMMISSION}
    return {"outcome": outbox.add(db, f"{order_id}/capture", "capture", arguments)}


@app.put("/orders/{order_id}/refunds/{case}", status_code=202)
def approve_refund(
    db: Db,
    order_id: Id,
    case: Id,
    item: Annotated[Literal["food", "delivery"], Body()],
    amount: Cents,
    goodwill: Annotated[bool, Body()] = False,
) -> dict[str, str]:
    """`case` is the id of the support case, so approving it again refunds nothing more, even if its row was lost."""
    require_state(db, order_id, "posted")
    arguments = {"order_id": order_id, "case": case, "item": item, "amount": amount, "goodwill": goodwill}
    return {"outcome": outbox.add(db, f"{order_id}/refund/{case}", "refund", arguments)}


@app.post("/orders/{order_id}/retry", status_code=204)
def retry_refused_steps(db: Db, order_id: Id) -> None:
    """Sends the order's refused steps again, with their original ids, so that none is booked twice."""
    require_state(db, order_id, "held", "posted")
    outbox.retry_refused(db, order_id)


@app.put("/grants/{grant_id}", status_code=202)
def grant_promo_credit(db: Db, grant_id: Id, customer: Annotated[UUID, Body()], amount: Cents) -> dict[str, str]:
    arguments = {"grant_id": grant_id, "customer": str(customer), "amount": amount}
    return {"outcome": outbox.add(db, f"grant/{grant_id}", "grant", arguments)}


def require_state(db: database.Database, order_id: str, *states: str) -> None:
    order = db.execute("SELECT state FROM orders WHERE id = %s", [order_id]).fetchone()
    if order is None:
        raise HTTPException(404, "the order is unknown")
    if order["state"] not in states:
        raise HTTPException(409, f"the order is {order['state']}, but must be {' or '.join(states)}")
