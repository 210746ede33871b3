# Opens two accounts and pays from one to the other: python3 examples/pay.py HOST:PORT…   (listen.api of each node)
# Its credentials: JANGBU_CA, and JANGBU_TOKEN or JANGBU_CERT and JANGBU_KEY, as `jangbu dev env` sets them.
import os
import sys

import jangbu

ca, certificate, key, token = (os.getenv(f"JANGBU_{name}") for name in ("CA", "CERT", "KEY", "TOKEN"))
with jangbu.Client(sys.argv[1:], ca=ca, certificate=certificate, key=key, token=token) as client:
    for id in (1, 2):
        client.create_account(jangbu.Account(id=id, ledger=700, code=1))
    # Store the id with your order before you pay: whatever happens then, a retry with it never moves money twice.
    payment = jangbu.Transfer(
        id=client.next_id(), debit_account_id=1, credit_account_id=2, amount=50_000, ledger=700, code=1
    )
    print(client.create_transfer(payment))
