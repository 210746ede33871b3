"""Runs the follower and the outbox, and retries during outages. It exits with `HistoryChanged` after a restore."""

import logging
import time

import psycopg

from . import books, database, follower, outbox


def work() -> None:
    eur = books.connect()
    with database.connect() as db:
        for page in eur.events(follower.saved_cursor(db), wait=1):
            follower.save(db, page)
            outbox.send_pending(db, eur)


if __name__ == "__main__":
    while True:
        try:
            work()
        except (psycopg.OperationalError, *books.TRANSIENT_ERRORS) as error:
            logging.warning("retrying in 1 s: %s", error)
            time.sleep(1)
