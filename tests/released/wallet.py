"""A wallet application in Python, written from the released documents. See README.md before you change it."""

import os
import sys

import jangbu
from jangbu import Account, Item, Source, Split, StepRefused

LEDGER = 801
SECRET = b"0123456789abcdef"


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"{what}: expected {expected}, got {actual}")


nodes = os.environ["JANGBU_HTTP_ENDPOINTS"].split(",")
credentials = dict(ca=os.getenv("JANGBU_CA"), certificate=os.getenv("JANGBU_CERT"), key=os.getenv("JANGBU_KEY"))
with jangbu.Client(nodes, **credentials) as client:
    bank, shop, fees, wallet = (jangbu.account_id(SECRET, LEDGER, key) for key in ("bank", "shop", "fees", "wallet"))
    expect("the wallet's id", wallet, 177890012845786548348464084372592380868)
    client.create_accounts([Account(id, ledger=LEDGER, code=1) for id in (bank, shop, fees)])
    client.create_account(Account(wallet, ledger=LEDGER, code=2, flags=["debits_must_not_exceed_credits"]))

    orders = client.transactions(ledger=LEDGER)
    top_up = Item(amount=5000, code=1, sources=[Source(bank)], to=wallet)
    orders.pay("deposit:1", [top_up])
    expect("the retried top-up", orders.pay("deposit:1", [top_up]).status, "exists")

    goods = Item(name="goods", amount=2000, code=2, sources=[Source(wallet)], to=shop)
    expect("the hold", orders.hold("order:1", [goods], timeout=3600).state, "held")
    orders.capture("order:1", [Item(name="goods", amount=1800, splits=[Split(fees, code=3, share="10/100")])])
    orders.refund("order:1", "case-4", {"goods": 500})

    try:
        orders.pay("order:2", [Item(amount=4000, code=2, sources=[Source(wallet)], to=shop)])
    except StepRefused as refusal:
        expect("the refusal's cause", refusal.cause, "exceeds_credits")
    else:
        sys.exit("the wallet was overdrawn")

    expect("the wallet's balance", client.get_account(wallet).balance, 3700)
    expect("the fees' balance", client.get_account(fees).balance, 130)
