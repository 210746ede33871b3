#!/usr/bin/env python3
"""Compares the card recipe (docs/guides/recipes/cards.py) with a model, on the real cluster: `card_model.py SEED`.

Two instances receive random messages, duplicated and reordered. Meanwhile cards are frozen, holds expire, instances
stall and crash, and the leader is killed. The model then replays the messages in the order in which the ledger answered
them.

What must hold: all copies of a message get the same answer; no approval exceeds a limit or passes a freeze; every
decline had a reason while its message was in flight; only a request extends a hold; and all balances match.

A few direct cases come first, for mistakes that the random messages don't make.
"""

import os
import random
import signal
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import jangbu
from cluster import dev
from pages import RECIPES, blocks, declare, use_shell

sys.path.append(str(RECIPES))
from cards import APPROVED, Card, Issuer, Limit, Message, Purchase, digest

PURCHASES_COUNT = 150
THREADS_COUNT = 8
DAYS = ["2027-01-30", "2027-01-31", "2027-02-01", "2027-02-02"]
#: The holds of one card expire during the run, and those of the other cards never do.
SHORT_SECONDS, LONG_SECONDS = 1, 100_000
DEADLINE_SECONDS = 120
OWN_REASON = "suspected fraud"


def generate(rng):
    """Returns the messages in their proper order, each with the card's settings at that time."""
    messages, counts = [], Counter()
    for index in range(PURCHASES_COUNT):
        number = rng.randrange(4)
        counts[number] += 1
        purchase = f"p{counts[number]}"  # Different cards use the same ids.
        limits = (Limit(f"c{number}-daily", "%Y-%m-%d", 300_00), Limit("team-monthly", "%Y-%m", 2000_00))
        credit_limit = 1500_00 if index < PURCHASES_COUNT * 0.8 else 200_00
        hold_seconds = SHORT_SECONDS if number == 0 else LONG_SECONDS
        card = Card(f"c{number}", f"funding:company-{number % 2}", credit_limit, limits, hold_seconds)

        kinds = ["authorization"] if rng.random() < 0.9 else []
        kinds += rng.choices(["increment", "reversal", "clearing", "refund"], [3, 3, 3, 1], k=rng.randrange(5))
        days = DAYS[index * len(DAYS) // PURCHASES_COUNT :]
        for position, kind in enumerate(kinds):
            day = rng.choice(days) if position else days[0]
            reverses = f"m{index}-{rng.randrange(position or 1)}" if kind == "reversal" else ""
            amount = rng.randrange(1, 80_00 if kind == "authorization" else 40_00)
            final = rng.random() < 0.4
            messages.append((card, Message(f"m{index}-{position}", kind, purchase, amount, day, reverses, final)))
    return messages


def shuffled(rng, messages):
    """Returns one to three copies of each message. Most stay close to their neighbours, and some are very late."""
    copies = [
        (index + rng.uniform(0, rng.choice([4, 4, 4, 200])), delivery)
        for index, delivery in enumerate(messages)
        for _ in range(rng.randint(1, 3))
    ]
    return [delivery for _, delivery in sorted(copies, key=lambda copy: copy[0])]


class Crash(Exception):
    pass


class FaultyIssuer(Issuer):
    """An instance that may disagree with the other, stall until a hold expires, or crash before it books a decline."""

    def handle(self, card, message):
        if message.is_request and random.random() < 0.05:
            return self.decline(card, message, OWN_REASON)
        return super().handle(card, message)

    def _read(self, card, purchase_id):
        purchase = super()._read(card, purchase_id)
        # All copies of a message must stall, or another copy would be booked before the expiry.
        if purchase.hold and purchase.hold.timeout == SHORT_SECONDS and purchase_id.endswith(("0", "3", "6")):
            time.sleep(SHORT_SECONDS)
        return purchase

    def decline(self, card, message, reason):
        if random.random() < 0.3:
            raise Crash
        return super().decline(card, message, reason)


class Network:
    """Delivers messages until they are answered, and records the answers."""

    def __init__(self):
        self.answers = defaultdict(set)
        #: For each message, how many messages had been answered when it was first sent.
        self.sent_after = {}

    def deliver(self, issuer, card, message):
        self.sent_after.setdefault(message.id, len(self.answers))
        deadline = time.monotonic() + DEADLINE_SECONDS
        while time.monotonic() < deadline:
            try:
                answer = issuer.handle(card, message)
            except (Crash, jangbu.OutcomeUnknown, jangbu.Unavailable, jangbu.Overloaded):
                continue
            self.answers[message.id].add(answer)
            return
        raise TimeoutError(f"no answer to {message}")


class Model:
    """The totals of the accounts, by name, after messages that arrive one at a time."""

    def __init__(self):
        self.debits, self.credits, self.pending = Counter(), Counter(), Counter()
        self.frozen, self.settled = set(), set()
        #: By card and purchase id: the accounts that the purchase debits, what it holds, and its booked messages.
        self.payers, self.held, self.booked = {}, Counter(), defaultdict(list)
        #: The ids of the messages that were booked before their purchase's hold expired.
        self.expired = set()
        #: The total of each request's reversals, by the request's id.
        self.reversed = Counter()

    def payers_of(self, card, message):
        caps = [f"cap:{card.key}-daily:{message.day}", f"cap:team-monthly:{message.day[:7]}"]
        first = [card.funding, card.account, *caps]
        return self.payers.get((card.key, message.purchase), first)

    def unreversed(self, request):
        return max(0, request.amount - self.reversed[request.id])

    def growth(self, purchase, *new_requests):
        """Returns by how much a purchase's hold must grow. Clearings use up the oldest requests first."""
        live, expired, overcleared, is_authorized = 0, 0, 0, False
        for message in [*self.booked[purchase], *new_requests]:
            if message.kind == "clearing":
                overcleared += max(0, message.amount - expired - live)
                live = max(0, live - max(0, message.amount - expired))
                expired = max(0, expired - message.amount)
            elif message.is_request:
                amount = self.unreversed(message)
                if message.kind == "authorization" and not is_authorized:
                    amount, is_authorized = max(0, amount - overcleared), True
                if message.id in self.expired:
                    expired += amount
                else:
                    live += amount
        return (0 if purchase in self.settled else live) - self.held[purchase]

    def allows(self, card, message):
        purchase = (card.key, message.purchase)
        if card.gate in self.frozen or purchase in self.settled:
            return False
        growth = self.growth(purchase, message)
        funding, _, day, month = self.payers_of(card, message)
        bounds = {
            funding: self.credits[funding] + card.credit_limit,
            day: card.limits[0].amount,
            month: card.limits[1].amount,
        }
        return all(self.debits[name] + self.pending[name] + growth <= bound for name, bound in bounds.items())

    def apply(self, card, message):
        purchase, amount = (card.key, message.purchase), message.amount
        if message.kind == "refund":
            self.debits.update({"network": amount, card.account: amount})
            self.credits.update({card.account: amount, card.funding: amount})
        elif message.kind == "reversal":
            self.reversed[message.reverses] += amount
        elif message.kind == "clearing":
            payers = self.payers[purchase] = self.payers_of(card, message)
            self.debits.update(dict.fromkeys(payers, amount))
            self.credits.update(dict.fromkeys([*payers[1:], "network"], amount))
            if message.final:
                self.settled.add(purchase)
        else:
            self.payers[purchase] = self.payers_of(card, message)
        self.booked[purchase].append(message)
        growth = self.growth(purchase)
        assert message.kind != "increment" or growth == self.unreversed(message), f"{message} isn't held in full"
        self.held[purchase] += growth
        self.pending.update(dict.fromkeys(self.payers.get(purchase, []), growth))

    def expire(self, purchase):
        self.held[purchase] = 0
        self.expired.update(message.id for message in self.booked[purchase])


def connect():
    return jangbu.Client.from_env(timeout=60)


def new_issuer(ledger_number: int) -> Issuer:
    """Declares the recipe's ledger under another number, and returns an instance for it."""
    name = f"cards_{ledger_number}"
    [declaration] = blocks(RECIPES / "cards.md", "toml")
    declare(declaration.text, "--name", name, "--number", str(ledger_number))
    return Issuer(connect(), name)


def set_flag(admin, name, flag):
    account, other = admin.ledger.open(name), admin.ledger.open("messages")
    control = jangbu.Transfer(admin.client.next_id(), account.id, other.id, 0, admin.ledger_number, 20, flags=[flag])
    admin.client.create_transfer(control)


def held(admin, name):
    return admin.ledger.account(name).debits_pending


def wait_for_expiry(admin, name):
    deadline = time.monotonic() + DEADLINE_SECONDS
    while held(admin, name):
        assert time.monotonic() < deadline, f"the holds of {name} don't expire"
        time.sleep(0.1)


@contextmanager
def raises(error_class, start=""):
    try:
        yield
    except error_class as error:
        assert str(error).startswith(start), error
    else:
        raise AssertionError(f"no {error_class.__name__} that starts with {start!r}")


def check_mistakes(issuer):
    """Each invalid message raises an error that starts with the field's name."""
    card = Card("mistakes", "funding:mistakes", 100_00)
    approved = Message("a1", "authorization", "a", 10_00, DAYS[0])
    declined = Message("a2", "authorization", "a", 900_00, DAYS[0])
    invalid = dict(id="a+b", kind="Clearing", purchase="", amount=-1, day="", reverses="a0", final="no")
    for name, value in invalid.items():
        with raises(ValueError, name):
            replace(approved, **{name: value})
    with raises(ValueError, "reverses"):
        replace(approved, kind="reversal")
    with raises(ValueError, "hold_seconds"):
        replace(card, hold_seconds=0)
    with raises(ValueError, "limits"):
        replace(card, limits=(Limit("cap", "%Y-%m", 1), Limit("cap", "%Y-%W", 1)))
    with raises(ValueError, "kind"):
        issuer.decline(card, replace(approved, kind="clearing"), OWN_REASON)

    for message in (approved, declined):
        assert (issuer.handle(card, message) == APPROVED) == (message is approved)
        for change in (dict(amount=1), dict(kind="clearing"), dict(purchase="other")):
            with raises(ValueError, "id"):
                issuer.handle(card, replace(message, **change))
        with raises(ValueError, "id"):
            issuer.handle(replace(card, key="other"), message)
        with raises(ValueError, "id"):
            issuer.decline(card, replace(message, purchase="other"), OWN_REASON)
    assert held(issuer, card.funding) == 10_00


def check_frozen_funding(issuer):
    """A clearing that was refused is booked once the cause is gone."""
    card = Card("thawed", "funding:thawed", 100_00)
    clearing = Message("b1", "clearing", "b", 5_00, DAYS[0])
    set_flag(issuer, card.funding, "freezing")
    answer = issuer.handle(card, Message("b2", "authorization", "b", 5_00, DAYS[0]))
    assert answer == "Declined 5.00: the account funding:thawed is frozen", answer
    for _ in range(2):
        with raises(jangbu.StepRefused):
            issuer.handle(card, clearing)
    set_flag(issuer, card.funding, "unfreezing")
    assert issuer.handle(card, clearing) == APPROVED


def check_expired_request(issuer):
    """Reversing or clearing an expired authorization doesn't release a later increment."""
    card = Card("late", "funding:late", 100_00)
    issuer.handle(replace(card, hold_seconds=SHORT_SECONDS), Message("c1", "authorization", "c", 60_00, DAYS[0]))
    wait_for_expiry(issuer, card.account)
    for message, expected in [
        (Message("c2", "increment", "c", 50_00, DAYS[0]), 50_00),
        (Message("c3", "reversal", "c", 20_00, DAYS[0], reverses="c1"), 50_00),
        (Message("c4", "reversal", "c", 10_00, DAYS[0], reverses="c2"), 40_00),
        (Message("c5", "clearing", "c", 45_00, DAYS[0], final=False), 35_00),
    ]:
        issuer.handle(card, message)
        assert held(issuer, card.account) == expected, f"{message} leaves {held(issuer, card.account)} on hold"


def check_cleared_request(issuer):
    """Neither a clearing above its hold nor the reversal of a cleared amount pays for a later increment."""
    card = Card("spent", "funding:spent", 100_00)
    issuer.handle(card, Message("d1", "authorization", "d", 10_00, DAYS[0]))
    issuer.handle(card, Message("d2", "clearing", "d", 100_00, DAYS[0], final=False))
    issuer.handle(card, Message("d3", "reversal", "d", 10_00, DAYS[0], reverses="d1"))
    assert issuer.handle(card, Message("d4", "increment", "d", 10_00, DAYS[0])) != APPROVED


class StaleIssuer(Issuer):
    """An instance whose first read was made before the purchase began, so that it sends the first hold again."""

    is_stale = True

    def _read(self, card: Card, purchase_id: str) -> Purchase:
        if self.is_stale:
            self.is_stale = False
            return Purchase()
        return super()._read(card, purchase_id)


def check_replayed_hold(issuer: Issuer) -> None:
    """An authorization that is replayed after its hold was cleared or captured keeps its answer, and holds nothing."""
    card = Card("replayed", "funding:replayed", 100_00)
    cleared = Message("e1", "authorization", "e", 10_00, DAYS[0])
    issuer.handle(card, cleared)
    issuer.handle(card, Message("e2", "clearing", "e", 10_00, DAYS[0]))
    captured = Message("f1", "authorization", "f", 20_00, DAYS[0])
    issuer.handle(card, captured)
    issuer.ledger.capture(f"purchase:{digest(card, 'f')}:1", jangbu.ALL)

    for message in (cleared, captured):
        assert issuer.handle(card, message) == APPROVED
        assert StaleIssuer(issuer.client, issuer.ledger.ledger).handle(card, message) == APPROVED
    funding = issuer.ledger.account(card.funding)
    assert (funding.balance, funding.debits_pending) == (-30_00, 0), funding


def send(rng, admin, deliveries):
    """Sends the deliveries to two instances. Freezes a card now and then, and kills the leader halfway."""
    network = Network()
    issuers = [FaultyIssuer(connect(), admin.ledger.ledger) for _ in range(2)]
    leader = next(node for node in dev("status")["nodes"] if node["role"] == "Leader")
    with ThreadPoolExecutor(THREADS_COUNT) as threads:
        calls = [threads.submit(network.deliver, rng.choice(issuers), *delivery) for delivery in deliveries]
        for index, call in enumerate(calls):
            call.result()
            if index == len(calls) // 2:
                os.kill(leader["pid"], signal.SIGKILL)
                assert not calls[-1].done(), "the leader must die while messages are sent"
            if index % 100 == 0:
                set_flag(admin, "gate:c1", "unfreezing" if index % 200 else "freezing")
    dev("restart")
    return network


def history(admin):
    """Returns the ledger's change events, after the short holds have expired."""
    wait_for_expiry(admin, "card:c0")
    events = []
    for page in admin.client.events(ledger=admin.ledger_number):
        events += page.events
        if not page.has_more:
            return events


def replay(events, messages, network):
    """Checks each answer against the model, and returns the model."""
    model = Model()
    unanswered = {message.id: (card, message) for card, message in messages}
    # A decline is booked some time after its refusal, so its reason may have gone by then.
    declinable = set()
    expires_at = {}
    for event in events:
        # A hold ends exactly on time, but the event that releases its amount may come later.
        for purchase in expires_at:
            if expires_at[purchase] <= event.timestamp:
                model.expire(purchase)

        transfer = event.transfer
        if event.type == "two_phase_expired":
            model.pending[event.debit_account.reference] -= transfer.amount
        elif "freezing" in transfer.flags or "unfreezing" in transfer.flags:
            model.frozen ^= {event.debit_account.reference}
        elif transfer.kind in ("receipt", "decline"):
            card, message = unanswered.pop(transfer.leg.transaction_id.removeprefix("message:"))
            answer = APPROVED if transfer.kind == "receipt" else transfer.memo
            assert network.answers[message.id] == {answer}, f"{message} got {network.answers[message.id]}"
            if answer == APPROVED:
                assert not message.is_request or model.allows(card, message), f"{message} was wrongly approved"
                model.apply(card, message)
                expires_at.pop((card.key, message.purchase), None)
            elif OWN_REASON not in answer:
                assert message.id in declinable, f"{message} was wrongly declined: {answer}"
        elif event.type == "two_phase_pending" and transfer.leg.index == 0:
            expires_at[card.key, message.purchase] = event.timestamp + transfer.timeout * 10**9
            if card.hold_seconds == LONG_SECONDS:
                assert (transfer.timeout == LONG_SECONDS) == message.is_request, f"{message} set the wrong timeout"

        answered_count = len(messages) - len(unanswered)
        for id, (its_card, waiting) in unanswered.items():
            if waiting.is_request and network.sent_after[id] <= answered_count and not model.allows(its_card, waiting):
                declinable.add(id)
    assert not unanswered, f"{list(unanswered)} aren't in the ledger"
    return model


def main(seed):
    rng = random.Random(seed)
    use_shell(dev("env"))
    admin = new_issuer(1000 + seed % 10**9)
    direct = new_issuer(admin.ledger_number + 10**9)
    for check in (check_mistakes, check_frozen_funding, check_expired_request, check_cleared_request):
        check(direct)
    check_replayed_hold(direct)

    messages = generate(rng)
    deliveries = shuffled(rng, messages)
    network = send(rng, admin, deliveries)
    model = replay(history(admin), messages, network)

    accounts = {account.reference: account for account in admin.client.query_accounts(ledger=admin.ledger_number)}
    for name in sorted({*accounts, *model.debits}):
        account = accounts[name]
        actual = (account.debits_posted, account.credits_posted, account.debits_pending)
        expected = (model.debits[name], model.credits[name], model.pending[name])
        assert actual == expected, f"{name} has {actual}, but the model has {expected}"

    answers = [answer for (answer,) in network.answers.values()]
    reasons = {word: sum(word in answer for answer in answers) for word in ("spending", "credit", "frozen", "final")}
    assert all(reasons.values()), f"the messages must cause each kind of decline: {reasons}"
    print(f"seed {seed}: {len(messages)} messages in {len(deliveries)} deliveries match the model; declined: {reasons}")


main(int(sys.argv[1]))
