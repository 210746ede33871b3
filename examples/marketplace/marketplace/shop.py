"""The API for customers and the payment provider. It never uses PostgreSQL, so it works while PostgreSQL is down."""

import time
from dataclasses import asdict
from typing import Annotated
from uuid import uuid4

from fastapi import Body, Depends, HTTPException, Query, Response
from fastapi.responses import JSONResponse
from jangbu import AlreadyBooked, Ledger

from . import books, stand_ins, web
from .signing import sign, verify

#: After a restore of the ledger, writes must stay suspended for this long.
QUOTE_SECONDS = 10 * 60

#: The HTTP status and the message for each state of an order. Only 402 and 410 permit the app to get a new quote.
CHECKOUT_RESPONSES = {
    "held": (200, "The order is placed."),
    "posted": (409, "The order was already delivered and paid."),
    "declined": (402, "The payment was declined. Check your balance, and get a new quote."),
    "voided": (410, "The quote expired or the order was cancelled. Nothing was paid."),
    "expired": (410, "The order wasn't delivered in time. Nothing was paid."),
}

Eur = Annotated[Ledger, Depends(books.connect)]
Customer = Annotated[str, Depends(stand_ins.signed_in_customer)]
Text = Annotated[str, Body(embed=True)]

app = web.create_app("Shop", books.TRANSIENT_ERRORS)


@app.post("/top-ups", status_code=204)
def top_up(eur: Eur, event: Text) -> None:
    """Receives the provider's webhook, which the provider resends until it succeeds."""
    charge, customer, amount = stand_ins.verified_charge(event)
    try:
        books.top_up(eur, charge, customer, amount)
    except AlreadyBooked:
        raise HTTPException(409, "the charge was already booked with another customer or amount") from None


@app.post("/quotes")
def create_quote(
    eur: Eur, customer: Customer, restaurant: Text, dishes: Annotated[list[str], Body(min_length=1, max_length=50)]
) -> dict[str, object]:
    """Prices a basket, and chooses the order's id. The signed quote contains everything that checkout needs."""
    menu = stand_ins.MENUS.get(restaurant, {})
    if any(dish not in menu for dish in dishes):
        raise HTTPException(422, "the restaurant or one of the dishes is unknown")
    food = sum(menu[dish] for dish in dishes)
    credit = eur.account(f"promo:{customer}")
    promo = min(food, credit.balance - credit.debits_pending)
    order = asdict(books.Order(f"order:{uuid4()}", customer, restaurant, food, stand_ins.DELIVERY_FEE, promo))
    return {"order": order, "quote": sign("quote", {"order": order, "expires_at": time.time() + QUOTE_SECONDS})}


@app.post("/checkout")
def checkout(eur: Eur, customer: Customer, quote: Text) -> Response:
    """Reserves the money, and fulfils nothing. The app resends the same quote after a timeout or a 5xx status."""
    signed = verify("quote", quote)
    order = books.Order(**signed["order"])
    if order.customer != customer:
        raise HTTPException(403, "the quote belongs to another customer")
    if time.time() < signed["expires_at"]:
        state = books.place(eur, order)
    else:
        state = books.state_or_void(eur, order.id)
    status, message = CHECKOUT_RESPONSES[state]
    return JSONResponse({"order_id": order.id, "state": state, "detail": message}, status)


@app.get("/statement")
def statement(
    eur: Eur, customer: Customer, until: Annotated[int | None, Query(gt=0, lt=2**63)] = None
) -> dict[str, object]:
    """Returns a page of the wallet's statement, newest first. Pass `next_until` as `until` for the next page."""
    page = eur.statement(f"wallet:{customer}", limit=20, until=until)
    lines = [
        {"id": line.transaction_id, "step": line.step, "amount": line.amount, "balance": line.balance_after}
        for line in page.lines
    ]
    # JavaScript would round a number of this size.
    next_until = str(page.next_until) if page.next_until else None
    return {"lines": lines, "next_until": next_until}
