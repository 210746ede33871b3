"""A card issuer's processor: applies each message from a card network exactly once, in any order. See cards.md.

The processor has no state of its own, so any number of instances can run. It reads a purchase from the ledger, and
books the message as one group of linked steps. Two transaction ids in that group take the place of locks:

* `message:{id}` is a payment of 0: either the message's receipt, or the note that declines it. An id can be booked only
  once, so a message has only one answer.
* `purchase:{key}:{n}` is booked by the purchase's nth message. It holds the amount that is still reserved, or pays 0 if
  nothing is. If two instances read the same state, only one can book this id, and the other reads again.
"""

from __future__ import annotations

import hashlib
import json
import re
import time
from dataclasses import asdict, dataclass, field
from datetime import date

import jangbu
from jangbu import AlreadyBooked, Condition, Item, StepRefused

APPROVED = "Approved"
MEMO_BYTES_MAX = 255
#: A round is repeated only if another message of the same purchase was booked meanwhile, or its hold expired.
ROUNDS_MAX = 50


@dataclass(frozen=True)
class Limit:
    """A cap on spending in each period. Cards that have a limit with the same key share it."""

    key: str
    #: A `strftime` format that names the period: "%Y-%m-%d" for a day, or "%Y-%m" for a month.
    period: str
    amount: int


@dataclass(frozen=True)
class Card:
    #: The key of the card's accounts. Keys can never be erased, so don't use the card number.
    key: str
    #: The name of the account that pays. Several cards can share it.
    funding: str
    #: How far the funding account may be overdrawn. It is 0 for a prepaid or debit card.
    credit_limit: int
    #: Up to seven limits, because a step can have eight conditions.
    limits: tuple[Limit, ...] = ()
    hold_seconds: int = 7 * 24 * 3600

    def __post_init__(self):
        require(self.hold_seconds > 0, "hold_seconds must be at least 1")
        require(len({limit.key for limit in self.limits}) == len(self.limits), "limits must have different keys")

    @property
    def account(self):
        return f"card:{self.key}"

    @property
    def gate(self):
        return f"gate:{self.key}"


@dataclass(frozen=True)
class Message:
    """A message from the network. A duplicate must be equal in every field."""

    id: str
    kind: str
    #: The id that all messages of one purchase share. Another card can have a purchase with the same id.
    purchase: str
    #: The amount that this message adds, releases, charges or refunds. It isn't a running total.
    amount: int
    #: The date in the time zone of your limits, such as "2027-01-04".
    day: str
    #: In a reversal, the id of the authorization or increment that it reverses.
    reverses: str = ""
    #: In a clearing, whether it is the purchase's last one.
    final: bool = True

    def __post_init__(self):
        kinds = ("authorization", "increment", "reversal", "clearing", "refund")
        require(self.kind in kinds, f"kind must be one of {kinds}")
        require(type(self.amount) is int and 0 <= self.amount < 10**18, "amount must be an integer from 0 to 10^18 - 1")
        require(re.fullmatch(r"\d{4}-\d\d-\d\d", self.day) and date.fromisoformat(self.day), "day must be YYYY-MM-DD")
        require(type(self.final) is bool, "final must be True or False")
        require(self.kind == "reversal" or not self.reverses, "reverses is allowed only in a reversal")
        # The ids must be valid in a transaction id, and the message must fit into its receipt's memo.
        for name in ("id", "purchase", "reverses") if self.kind == "reversal" else ("id", "purchase"):
            is_valid = re.fullmatch(r"[A-Za-z0-9._:-]{1,40}", getattr(self, name))
            require(is_valid, f"{name} must have 1 to 40 letters, digits or characters from ._:-")

    @property
    def is_request(self):
        """Whether the issuer may decline the message. Other messages report what has already happened."""
        return self.kind in ("authorization", "increment")


@dataclass
class Purchase:
    """A purchase, as read from the ledger."""

    #: The answer to each message, by the digest of its card and its fields.
    answers: dict[str, str] = field(default_factory=dict)
    #: The messages that weren't declined, in booking order.
    messages: list[Message] = field(default_factory=list)
    #: The first leg of the open hold.
    hold: jangbu.Transfer | None = None


class Issuer:
    """One instance of the processor. It is thread-safe."""

    def __init__(self, client, ledger_name):
        self.client = client
        self.ledger = client.ledger(ledger_name)
        self.ledger_number = self.ledger.account("network").ledger
        self.steps = jangbu.Steps(ledger_name)

    def handle(self, card, message):
        """Returns `APPROVED`, or the reason for the decline. After any error, it is safe to call this again."""
        for _ in range(ROUNDS_MAX):
            purchase = self._read(card, message.purchase)
            if answer := purchase.answers.get(digest(card, message)):
                return answer
            if message.is_request and is_settled(purchase.messages):
                return self.decline(card, message, "the purchase has had its final clearing")
            try:
                self._book(self._group(card, purchase, message), retry=not message.is_request)
                return APPROVED
            except (AlreadyBooked, StepRefused) as error:
                if isinstance(error, AlreadyBooked) or error.results[0].booked:  # The message's id is taken.
                    return self._earlier_answer(card, message)
                if error.cause in ("transaction_expired", "step_already_booked"):
                    continue  # The purchase has changed since it was read.
                if not message.is_request:
                    raise
                return self.decline(card, message, self._explain(card, error))
        raise TimeoutError(f"purchase {message.purchase} is too busy: call handle again later")

    def decline(self, card, message, reason):
        """Declines a request, unless it already has an answer. Returns the answer to send to the network."""
        require(message.is_request, f"kind is {message.kind}, which can't be declined")
        memo = f"Declined {money(message.amount)}: {reason}".encode()[:MEMO_BYTES_MAX].decode(errors="ignore")
        try:
            self._book([self._record(card, message, "messages", card.account, "decline", memo)], retry=True)
            return memo
        except AlreadyBooked:
            return self._earlier_answer(card, message)

    def _book(self, group, retry):
        try:
            self.client.together(*group)
        except StepRefused as refusal:
            if not retry or refusal.next_attempt is None:
                raise
            # The refusal may have been stored by an earlier call, so make a new attempt.
            self.client.together(*group, attempt=refusal.next_attempt)

    def _earlier_answer(self, card, message):
        answer = self._read(card, message.purchase).answers.get(digest(card, message))
        require(answer, f"id {message.id} was already used for a different message or card")
        return answer

    def _read(self, card, purchase_id):
        """Reads a card's purchase. All its steps have the purchase's id as their reference."""
        purchase = Purchase()
        for transfer in self.client.query_transfers(ledger=self.ledger_number, reference=purchase_id):
            if transfer.kind == "decline":
                purchase.answers[transfer.leg.item] = transfer.memo
            elif transfer.kind == "receipt":
                message = Message(**json.loads(transfer.memo))
                if transfer.leg.item == digest(card, message):  # Otherwise, it belongs to another card.
                    purchase.answers[transfer.leg.item] = APPROVED
                    purchase.messages.append(message)
        if purchase.messages:
            latest = self.ledger.get(f"purchase:{digest(card, purchase_id)}:{len(purchase.messages)}")
            if latest.state == "held":
                purchase.hold = latest.steps[0].legs[0]
        return purchase

    def _group(self, card, purchase, message):
        """Returns the steps that record the message, release the old hold, move any money, and hold the rest."""
        steps, reference = self.steps, message.purchase
        messages = [*purchase.messages, message]

        # A purchase stays in the periods in which it began.
        day = next((each.day for each in messages if each.is_request or each.kind == "clearing"), message.day)
        caps = {f"cap:{limit.key}:{date.fromisoformat(day):{limit.period}}": limit.amount for limit in card.limits}
        route = [card.funding, card.account, *caps, "network"]

        # Only requests touch the gate and have conditions, so that nothing else can be refused.
        source, conditions = "network", []
        if message.is_request:
            source = card.gate
            conditions = [Condition(name, max_debits=cap) for name, cap in caps.items()]
            conditions.append(Condition(card.funding, min_balance=-card.credit_limit))

        group = [self._record(card, message, source, "messages", "receipt", json.dumps(asdict(message)))]
        if purchase.hold:
            group.append(steps.void(purchase.hold.leg.transaction_id, reference=reference))
        if message.kind == "clearing":
            items = items_along(route, message.amount, "purchase")
            group.append(steps.pay(f"clearing:{message.id}", items, reference=reference))
        if message.kind == "refund":
            items = items_along(["network", card.account, card.funding], message.amount, "refund")
            group.append(steps.pay(f"refund:{message.id}", items, reference=reference))

        # A hold's memo names the first message that it covers, so that an expired amount isn't reserved again.
        memo = purchase.hold.memo if purchase.hold else f"Held since {message.id}"
        rest = amount_to_hold(messages, since=memo.removeprefix("Held since "))
        next_id = f"purchase:{digest(card, message.purchase)}:{len(messages)}"
        if rest > 0:
            items = items_along(route, rest, "purchase")
            timeout = card.hold_seconds if message.is_request else seconds_left(purchase.hold)
            group.append(steps.hold(next_id, items, timeout, reference=reference, memo=memo, conditions=conditions))
        else:
            items = items_along(["network", "messages"], 0, "no_hold")
            group.append(steps.pay(next_id, items, reference=reference, conditions=conditions))
        return group

    def _record(self, card, message, payer, payee, kind, memo):
        """Returns the step that books a receipt or a note. Its item's name identifies the card and the message."""
        item = Item(digest(card, message), 0, kind=kind, sources=[payer], to=payee)
        return self.steps.pay(f"message:{message.id}", [item], reference=message.purchase, memo=memo)

    def _explain(self, card, refusal):
        if refusal.cause not in ("debit_account_frozen", "above_max_debits", "below_min_balance"):
            return refusal.cause
        name = refusal.account_name
        if refusal.cause == "debit_account_frozen":
            return "the card is frozen" if name == card.gate else f"the account {name} is frozen"
        change = f"from {money(refusal.before)} to {money(refusal.after)}"
        if refusal.cause == "above_max_debits":
            return f"spending on {name} would go {change}, and its limit is {money(refusal.limit)}"
        return f"the available balance of {name} would go {change}, and its credit limit is {money(-refusal.limit)}"


def items_along(route, amount, kind):
    """Returns the items that pass an amount along a list of accounts."""
    return [
        Item(f"leg-{number}", amount, kind=kind, sources=[payer], to=payee)
        for number, (payer, payee) in enumerate(zip(route, route[1:]), start=1)
    ]


def amount_to_hold(messages, since):
    """Returns what is approved, but neither reversed nor cleared. Requests before the message `since` hold nothing."""
    if is_settled(messages):
        return 0
    left = {each.id: each.amount for each in messages if each.is_request}
    for each in messages:
        if each.reverses in left:
            left[each.reverses] = max(0, left[each.reverses] - each.amount)

    # A clearing uses up the requests before it, oldest first, and then an authorization that it has overtaken.
    # It never uses a later increment, which would then be approved without being checked.
    ids = [each.id for each in messages]
    authorization = next((each.id for each in messages if each.kind == "authorization"), None)
    for index, each in enumerate(messages):
        unmatched = each.amount if each.kind == "clearing" else 0
        for id in [*ids[:index], authorization]:
            if id in left:
                used = min(left[id], unmatched)
                left[id] -= used
                unmatched -= used
    return sum(left.get(id, 0) for id in ids[ids.index(since) :])


def is_settled(messages):
    return any(each.kind == "clearing" and each.final for each in messages)


def seconds_left(hold):
    """Returns the timeout that keeps a hold's expiry time. It is at least 1, because a timeout of 0 never expires."""
    expires_at = hold.timestamp / 1e9 + hold.timeout
    return max(1, int(expires_at - time.time()))


def digest(card, value):
    """Returns 32 characters that identify one card's message or purchase id."""
    return hashlib.sha256(json.dumps([card.key, value], default=asdict).encode()).hexdigest()[:32]


def require(condition, error):
    if not condition:
        raise ValueError(error)


def money(cents):
    return f"{cents / 100:.2f}"
