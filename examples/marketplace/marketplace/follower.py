"""Keeps the table `orders` current from the ledger's change events. Replaying events changes nothing."""

import logging
from collections.abc import Sequence
from itertools import groupby

from jangbu import ChangeEvent, Events, Transfer

from .database import Database

STATE_AFTER_STEP = {"hold": "held", "capture": "posted", "void": "voided"}


def saved_cursor(db: Database) -> str:
    [row] = db.execute("SELECT cursor FROM follower")
    return str(row["cursor"])


def save(db: Database, page: Events) -> None:
    """Commits a page with its cursor. If PostgreSQL loses the commit, it loses both, and the page is read again."""
    with db.transaction():
        for change, events in groupby(page.events, key=order_change):
            match change:
                case order_id, "held":
                    insert_order(db, order_id, [event.transfer for event in events])
                case order_id, state:
                    db.execute("UPDATE orders SET state = %s WHERE id = %s AND state = 'held'", [state, order_id])
        db.execute("UPDATE follower SET cursor = %s", [page.cursor])


def order_change(event: ChangeEvent) -> tuple[str, str] | None:
    """Returns the id and the new state of an event's order, or `None` if the event changes no order's state."""
    leg = event.transfer.leg
    if leg is None or leg.step not in STATE_AFTER_STEP or not leg.transaction_id.startswith("order:"):
        return None
    if event.type == "two_phase_expired":
        return leg.transaction_id, "expired"
    return leg.transaction_id, STATE_AFTER_STEP[leg.step]


def insert_order(db: Database, order_id: str, legs: Sequence[Transfer]) -> None:
    """Stores an order from the legs of its hold: one for each account that pays for the food, then the delivery."""
    items = [transfer.leg.item for transfer in legs if transfer.leg]
    if items not in (["food", "delivery"], ["food", "food", "delivery"]):
        # An exception would stop the follower and the outbox at this event permanently.
        logging.error("ignoring %s, because the shop didn't place it: its legs have the items %s", order_id, items)
        return
    *food_legs, delivery_leg = legs
    customer = str(delivery_leg.debit_account_name).removeprefix("wallet:")
    restaurant = str(food_legs[0].credit_account_name).removeprefix("restaurant:")
    food = sum(leg.amount or 0 for leg in food_legs)
    promo = sum(leg.amount or 0 for leg in food_legs if leg.debit_account_name == f"promo:{customer}")
    db.execute(
        "INSERT INTO orders VALUES (%s, %s, %s, %s, %s, %s, %s) ON CONFLICT DO NOTHING",
        [order_id, customer, restaurant, food, delivery_leg.amount, promo, delivery_leg.timestamp],
    )
