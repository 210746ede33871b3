"""Resends every request after a restore of the ledger, while writes are suspended. It is safe to repeat.

The only argument is the payment provider's list of charges, as CSV with the columns id, customer and cents.
"""

import csv
import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace

from jangbu import Ledger
from psycopg.rows import DictRow

from . import books, database, outbox
from .database import Database

CHARGE_COLUMNS = ("id", "customer", "cents")


def rebook_orders(db: Database, eur: Ledger) -> Iterator[str]:
    """Yields each failure. The oldest order comes first, because its refund may have paid for a later order."""
    query = "SELECT id, customer, restaurant, food, delivery, promo, state FROM orders ORDER BY placed_at"
    for row in db.execute(query):
        saved_state = row.pop("state")
        order = books.Order(**row)
        if saved_state in ("voided", "expired"):
            eur.void(order.id)
            continue

        state = place_again(eur, order)
        # The backup may have the hold without its capture. If that hold has expired since, the order needs a new id.
        if state == "expired" and (saved_state == "posted" or steps_of(db, order)):
            order = move_to_new_id(db, order)
            state = place_again(eur, order)
        if state not in ("held", "posted"):
            yield f"{order.id}: {state}"
            continue

        yield from resend(eur, steps_of(db, order))
        if saved_state == "posted" and books.state_or_void(eur, order.id) != "posted":
            yield f"{order.id}: not captured"


def steps_of(db: Database, order: books.Order) -> list[DictRow]:
    return db.execute("SELECT * FROM outbox WHERE order_id = %s ORDER BY position", [order.id]).fetchall()


def move_to_new_id(db: Database, order: books.Order) -> books.Order:
    """Copies an order to a new id, moves its steps there, and marks the original as expired."""
    ids = {"old": order.id, "new": f"{order.id}:r"}
    with db.transaction():
        db.execute(
            "INSERT INTO orders SELECT %(new)s, customer, restaurant, food, delivery, promo, placed_at, state "
            "FROM orders WHERE id = %(old)s",
            ids,
        )
        db.execute(
            "UPDATE outbox SET id = replace(id, %(old)s, %(new)s), "
            "arguments = arguments || jsonb_build_object('order_id', %(new)s::text) WHERE order_id = %(old)s",
            ids,
        )
        db.execute("UPDATE orders SET state = 'expired' WHERE id = %(old)s", ids)
    print(f"{ids['old']} has expired, and continues as {ids['new']}")
    return replace(order, id=ids["new"])


def place_again(eur: Ledger, order: books.Order) -> str:
    """Places an order. If an earlier run was declined, for example for a missing charge, it makes a new attempt."""
    refusal = eur.get_refusal(order.id)
    attempt = refusal.next_attempt if refusal and refusal.next_attempt else 1
    return books.place(eur, order, attempt)


def resend(eur: Ledger, outbox_rows: Iterable[DictRow]) -> Iterator[str]:
    """Yields each failure. A step that was refused isn't sent again, because it could now be booked."""
    for row in outbox_rows:
        if row["outcome"] == "booked_differently":
            yield f"{row['id']}: the outbox doesn't have the values that were booked, so check this step by hand"
        elif row["outcome"] in ("booked", "pending") and (outcome := outbox.send(eur, row)) != "booked":
            yield f"{row['id']}: {outcome}"


def read_charges(path: str) -> list[tuple[str, str, int]]:
    """Returns each charge's id, customer and cents. Exits if a row is invalid, before anything is booked."""
    with open(path, newline="", encoding="utf-8-sig") as file:
        rows = csv.DictReader(file, strict=True)
        try:
            if missing := [name for name in CHARGE_COLUMNS if name not in (rows.fieldnames or [])]:
                sys.exit(f"{path}: missing column {', '.join(missing)}; the header has {rows.fieldnames}")
            return [parse_charge(row) for row in rows if any(row.values())]
        except (csv.Error, ValueError) as error:
            sys.exit(f"{path}: line {rows.reader.line_num}: {error}")


def parse_charge(row: dict[str | None, str]) -> tuple[str, str, int]:
    # DictReader puts surplus cells under the key None.
    if None in row:
        raise ValueError("the row has more cells than the header")
    if empty := [name for name in CHARGE_COLUMNS if not row[name]]:
        raise ValueError(f"{empty[0]} is empty")
    return row["id"], row["customer"], int(row["cents"])


def main(charges_path: str) -> None:
    charges = read_charges(charges_path)
    eur = books.connect()
    with database.connect() as db:
        for charge_id, customer, cents in charges:
            books.top_up(eur, charge_id, customer, cents)
        grants = db.execute("SELECT * FROM outbox WHERE step = 'grant' ORDER BY position")
        failures = [*resend(eur, grants), *rebook_orders(db, eur)]
        db.execute("UPDATE follower SET cursor = '0-0'")
    if failures:
        sys.exit("failed to rebook:\n" + "\n".join(failures))


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python -m marketplace.rebook CHARGES.csv")
    main(sys.argv[1])
