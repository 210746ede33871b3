"""A card issuer's processor: applies each message from a card network exactly once, in any order. See cards.md.

The processor has no state of its own, so any number of instances can run. It reads a purchase from the ledger, and
books the message as one group of linked steps. Two transaction ids in that group take the place of locks:

* `message:{id}` is a payment of 0: either the message's receipt, or the note that declines it. An id can be booked only
  once, so a message has only one answer.
* `purchase:{id}:{n}` is booked by the purchase's nth message. It holds the amount that is still reserved, or pays 0 if
  nothing is. If two instances read the same state, only one can book this id, and the other reads again.
"""

from __future__ import annotations

import json
import time
from dataclasses import asdict, dataclass, field
from datetime import date
from functools import lru_cache

import jangbu
from jangbu import AlreadyBooked, Condition, Item, Source, StepRefused

APPROVED = "Approved"
#: The transfer codes.
PURCHASE, REFUND, RECEIPT, DECLINE, NO_HOLD = 2, 3, 30, 31, 32
MEMO_BYTES_MAX = 255
#: A round is repeated only if another message of the same purchase was booked meanwhile, or its hold expired.
ROUNDS_MAX = 50


@dataclass(frozen=True)
class Limit:
    """A cap on spending in each period. Cards that have a limit with the same name share it."""

    name: str
    #: A `strftime` format that names the period: "%Y-%m-%d" for a day, or "%Y-%m" for a month.
    period: str
    amount: int


@dataclass(frozen=True)
class Card:
    #: The name of the card's account. Names can never be erased, so don't use the card number.
    name: str
    #: The name of another account, which pays. Several cards can share it.
    funding: str
    #: How far the funding account may be overdrawn. It is 0 for a prepaid or debit card.
    credit_limit: int
    #: Up to seven limits, because a step can have eight conditions.
    limits: tuple[Limit, ...] = ()
    hold_seconds: int = 7 * 24 * 3600


@dataclass(frozen=True)
class Message:
    """A message from the network. Its ids have at most 40 characters, so that it fits into its receipt's memo."""

    #: A duplicate has the same id.
    id: str
    #: "authorization", "increment", "reversal", "clearing" or "refund".
    kind: str
    #: The id that all messages of one purchase share.
    purchase: str
    #: The amount that this message adds, releases, charges or refunds. It isn't a running total.
    amount: int
    #: The date in the time zone of your limits, such as "2027-01-04".
    day: str
    #: In a reversal, the id of the authorization or increment that it reverses.
    reverses: str = ""
    #: In a clearing, whether it is the purchase's last one.
    final: bool = True

    @property
    def is_request(self):
        """Whether the issuer may decline the message. Other messages report what has already happened."""
        return self.kind in ("authorization", "increment")


@dataclass
class Purchase:
    """A purchase, as read from the ledger."""

    #: The answer to each message, by its id.
    answers: dict[str, str] = field(default_factory=dict)
    #: The messages that weren't declined, in booking order.
    messages: list[Message] = field(default_factory=list)
    #: The first leg of the open hold.
    hold: jangbu.Transfer | None = None


class Issuer:
    """One instance of the processor. It is thread-safe."""

    def __init__(self, client, ledger, secret):
        self.client = client
        self.ledger = ledger
        self.secret = secret
        self.transactions = client.transactions(ledger)
        self.steps = jangbu.Steps(ledger)
        #: Returns the id of the account with a given name.
        self.account = lru_cache(maxsize=100_000)(self._open_account)

    def handle(self, card, message):
        """Returns `APPROVED`, or the reason for the decline. After any error, it is safe to call this again."""
        for _ in range(ROUNDS_MAX):
            purchase = self._read(message.purchase)
            if message.id in purchase.answers:
                return purchase.answers[message.id]
            if message.is_request and is_settled(purchase.messages):
                return self.decline(card, message, "the purchase has had its final clearing")
            try:
                self.client.together(*self._group(card, purchase, message))
                return APPROVED
            except AlreadyBooked:
                continue  # Another instance has booked this message.
            except StepRefused as refusal:
                if refusal.cause == "transaction_expired" or any(result.booked for result in refusal.results):
                    continue  # The purchase has changed since it was read.
                if not message.is_request:
                    raise
                return self.decline(card, message, self._explain(refusal))
        raise RuntimeError(f"failed to book message {message.id}: check whether another purchase has used its id")

    def decline(self, card, message, reason):
        """Declines a request, unless it already has an answer. Returns the answer to send to the network."""
        memo = f"Declined {money(message.amount)}: {reason}"
        memo = memo.encode()[:MEMO_BYTES_MAX].decode(errors="ignore")
        note = self._items(["messages", card.name], 0, DECLINE)
        try:
            self.transactions.pay(f"message:{message.id}", note, reference=message.purchase, memo=memo)
            return memo
        except AlreadyBooked:
            return self._read(message.purchase).answers[message.id]

    def _read(self, purchase_id):
        """Reads a purchase. All its steps have the purchase's id as their reference."""
        purchase = Purchase()
        for transfer in self.client.query_transfers(ledger=self.ledger, reference=purchase_id):
            if transfer.code == DECLINE:
                purchase.answers[transfer.leg.transaction_id.removeprefix("message:")] = transfer.memo
            elif transfer.code == RECEIPT:
                message = Message(**json.loads(transfer.memo))
                purchase.answers[message.id] = APPROVED
                purchase.messages.append(message)
        if purchase.messages:
            latest = self.transactions.get(f"purchase:{purchase_id}:{len(purchase.messages)}")
            if latest.state == "held":
                purchase.hold = latest.steps[0].legs[0]
        return purchase

    def _group(self, card, purchase, message):
        """Returns the steps that record the message, release the old hold, move any money, and hold the rest."""
        steps, reference = self.steps, message.purchase
        messages = [*purchase.messages, message]

        # A purchase stays in the periods in which it began.
        day = next((each.day for each in messages if each.is_request or each.kind == "clearing"), message.day)
        caps = {f"{limit.name} {date.fromisoformat(day):{limit.period}}": limit.amount for limit in card.limits}
        route = [card.funding, card.name, *caps, "network"]

        # Only requests touch the gate and have conditions, so that nothing else can be refused.
        source, conditions = "network", []
        if message.is_request:
            source = f"{card.name} gate"
            conditions = [Condition(self.account(name), max_debits=cap) for name, cap in caps.items()]
            conditions.append(Condition(self.account(card.funding), min_balance=-card.credit_limit))

        receipt = self._items([source, "messages"], 0, RECEIPT)
        group = [steps.pay(f"message:{message.id}", receipt, reference=reference, memo=json.dumps(asdict(message)))]
        if purchase.hold:
            group.append(steps.void(purchase.hold.leg.transaction_id, reference=reference))
        if message.kind == "clearing":
            items = self._items(route, message.amount, PURCHASE)
            group.append(steps.pay(f"clearing:{message.id}", items, reference=reference))
        if message.kind == "refund":
            items = self._items(["network", card.name, card.funding], message.amount, REFUND)
            group.append(steps.pay(f"refund:{message.id}", items, reference=reference))

        # The change applies to what is held now, so that an expired amount isn't reserved again.
        held = purchase.hold.amount if purchase.hold else 0
        rest = held + outstanding(messages) - outstanding(purchase.messages)
        next_id = f"purchase:{message.purchase}:{len(messages)}"
        if rest > 0:
            items = self._items(route, rest, PURCHASE)
            timeout = card.hold_seconds if message.is_request else seconds_left(purchase.hold)
            group.append(steps.hold(next_id, items, timeout, reference=reference, conditions=conditions))
        else:
            items = self._items(["network", "messages"], 0, NO_HOLD)
            group.append(steps.pay(next_id, items, reference=reference, conditions=conditions))
        return group

    def _items(self, route, amount, code):
        """Returns the items that pass an amount along a list of accounts."""
        accounts = [self.account(name) for name in route]
        return [
            Item(f"leg-{number}", amount, code, sources=[Source(payer)], to=payee)
            for number, (payer, payee) in enumerate(zip(accounts, accounts[1:]), start=1)
        ]

    def _explain(self, refusal):
        if refusal.cause == "debit_account_frozen":
            return "the card is frozen"
        if refusal.cause not in ("above_max_debits", "below_min_balance"):
            return refusal.cause
        name = self.client.get_account(refusal.account_id).reference
        change = f"from {money(refusal.before)} to {money(refusal.after)}"
        if refusal.cause == "above_max_debits":
            return f"spending on {name} would go {change}, and its limit is {money(refusal.limit)}"
        return f"the available balance of {name} would go {change}, and its credit limit is {money(-refusal.limit)}"

    def _open_account(self, name):
        """Creates the account with this name, unless it exists, and returns its id. It has no limit flag."""
        id = jangbu.account_id(self.secret, self.ledger, name)
        self.client.create_account(jangbu.Account(id, self.ledger, code=1, reference=name, memo=name))
        return id


def outstanding(messages):
    """Returns the amount that is approved, but neither reversed nor cleared. The messages' order doesn't matter."""
    if is_settled(messages):
        return 0
    approved = {each.id: each.amount for each in messages if each.is_request}
    released = sum(each.amount for each in messages if each.kind == "reversal" and each.reverses in approved)
    cleared = sum(each.amount for each in messages if each.kind == "clearing")
    return max(0, sum(approved.values()) - released - cleared)


def is_settled(messages):
    return any(each.kind == "clearing" and each.final for each in messages)


def seconds_left(hold):
    """Returns the timeout that keeps a hold's expiry time. It is at least 1, because a timeout of 0 never expires."""
    expires_at = hold.timestamp / 1e9 + hold.timeout
    return max(1, int(expires_at - time.time()))


def money(cents):
    return f"{cents / 100:.2f}"
