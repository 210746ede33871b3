# Tops up a wallet and pays for an order, in a declared ledger. It is safe to run again:
#
#     eval "$(jangbu dev env)"
#     jangbu ledger apply clients/rust/examples/eur.toml
#     python3 clients/python/examples/pay.py
from jangbu import Client, Item, Split

eur = Client.from_env().ledger("eur")
eur.pay("top-up-1", [Item(amount=50_00, sources=["bank"], to="wallet:alice")])

fee = Split("fees", kind="fee", share="10/100")
meal = Item("food", 12_00, sources=["wallet:alice"], to="restaurant:luigi", splits=[fee])
print(eur.pay("order:17", [meal]).status, eur.account("wallet:alice").balance)
