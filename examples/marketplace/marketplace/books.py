"""Every step that the marketplace books. Amounts are in cents, and each function is safe to repeat."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial

from jangbu import (
    ALL,
    AlreadyBooked,
    Client,
    HoldEnded,
    Item,
    Ledger,
    OutcomeUnknown,
    Overloaded,
    Source,
    Split,
    StepRefused,
    Unavailable,
)

#: An order that is never delivered releases its money after this time, which must exceed your longest outage.
HOLD_SECONDS = 24 * 3600

#: After one of these errors, the caller must send the same request again.
TRANSIENT_ERRORS = (OutcomeUnknown, Overloaded, Unavailable)


@dataclass(frozen=True)
class Order:
    """The fields of an order determine its hold, so that every retry has the same body."""

    id: str
    customer: str
    restaurant: str
    food: int
    delivery: int
    #: The part of `food` that promo credit pays.
    promo: int


@cache
def connect() -> Ledger:
    return Client.from_env().ledger("eur")


def top_up(eur: Ledger, charge: str, customer: str, amount: int) -> None:
    item = Item("top_up", amount, sources=["bank"], to=f"wallet:{customer}")
    insist(partial(eur.pay, f"top-up:{charge}", [item]))


def grant(eur: Ledger, grant_id: str, customer: str, amount: int) -> None:
    item = Item("grant", amount, sources=["marketing"], to=f"promo:{customer}")
    insist(partial(eur.pay, f"grant:{grant_id}", [item]))


def place(eur: Ledger, order: Order, attempt: int = 1) -> str:
    """Reserves an order's money. Returns `declined`, or the order's state: `held`, `posted`, `voided` or `expired`."""
    wallet = f"wallet:{order.customer}"
    promo = Source(f"promo:{order.customer}", max=order.promo)
    food = Item("food", order.food, sources=[promo, wallet], to=f"restaurant:{order.restaurant}")
    delivery = Item("delivery", order.delivery, sources=[wallet], to="clearing")
    try:
        eur.hold(order.id, [food, delivery], timeout=HOLD_SECONDS, attempt=attempt)
    except AlreadyBooked as earlier:
        return str(earlier.result.state)
    except HoldEnded as ended:
        return str(ended.state)
    except StepRefused:
        return "declined"
    return "held"


def state_or_void(eur: Ledger, order_id: str) -> str:
    """Returns an order's state. If it wasn't placed, voids its id, so that no request in flight can still place it."""
    if transaction := eur.get(order_id):
        return transaction.state
    eur.void(order_id)
    return "voided"


def capture(eur: Ledger, order_id: str, courier: str, commission: str) -> None:
    """Pays the restaurant and the courier. `commission` is the marketplace's share of the food, such as `15/100`."""
    food = Item("food", ALL, splits=[Split("revenue", kind="commission", share=commission)])
    delivery = Item("delivery", ALL, splits=[Split(f"courier:{courier}", kind="delivery", rest=True)])
    insist(partial(eur.capture, order_id, [food, delivery]))


def refund(eur: Ledger, order_id: str, case: str, item: str, amount: int, goodwill: bool) -> None:
    """Refunds an item to the accounts that paid for it. With `goodwill`, the marketplace bears the whole cost."""
    insist(partial(eur.refund, order_id, case, {item: amount}, paid_by="goodwill" if goodwill else None))


def insist(step: Callable[..., object]) -> None:
    """Books a step even if an earlier call was refused. Never use it for a checkout, whose decline must be final."""
    try:
        step()
    except StepRefused as refusal:
        if refusal.next_attempt is None:
            raise
        step(attempt=refusal.next_attempt)
