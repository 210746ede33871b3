"""Stores the steps that no caller will resend, and sends each one until the ledger has booked or refused it."""

from collections.abc import Callable, Mapping

from jangbu import AlreadyBooked, Ledger, StepRefused
from psycopg.rows import DictRow
from psycopg.types.json import Jsonb

from . import books
from .database import Database

STEPS: dict[str, Callable[..., None]] = {"capture": books.capture, "grant": books.grant, "refund": books.refund}


class Conflict(Exception):
    """The outbox has a step with the same id and different arguments."""


def add(db: Database, id: str, step: str, arguments: Mapping[str, object]) -> str:
    """Stores a step unless it is already stored, and returns its outcome so far."""
    insert = "INSERT INTO outbox (id, step, arguments) VALUES (%s, %s, %s) ON CONFLICT DO NOTHING"
    db.execute(insert, [id, step, Jsonb(arguments)])
    [stored] = db.execute("SELECT arguments, outcome FROM outbox WHERE id = %s", [id])
    if stored["arguments"] != arguments:
        raise Conflict(f"this {step} was already recorded with other values: {stored['arguments']}")
    return str(stored["outcome"])


def retry_refused(db: Database, order_id: str) -> None:
    """Has the refused steps of an order sent again, for example after an account was unfrozen."""
    retry = "UPDATE outbox SET outcome = 'pending' WHERE order_id = %s AND outcome NOT LIKE 'booked%%'"
    db.execute(retry, [order_id])


def send_pending(db: Database, eur: Ledger) -> None:
    for row in db.execute("SELECT * FROM outbox WHERE outcome = 'pending' ORDER BY position LIMIT 100"):
        outcome = send(eur, row)
        db.execute("UPDATE outbox SET outcome = %s WHERE id = %s", [outcome, row["id"]])


def send(eur: Ledger, row: DictRow) -> str:
    """Sends a row's step, and returns its outcome."""
    try:
        STEPS[row["step"]](eur, **row["arguments"])
    except AlreadyBooked:
        return "booked_differently"
    except StepRefused as refusal:
        return refusal.cause
    return "booked"
