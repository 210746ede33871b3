# Opens two accounts and pays from one to the other: python3 examples/pay.py
# Its cluster: JANGBU_HTTP_ENDPOINTS, the listen.api of each node, separated by commas.
# Its credentials: JANGBU_CA, and JANGBU_TOKEN or JANGBU_CERT and JANGBU_KEY, as `jangbu dev env` sets them.
import jangbu

with jangbu.Client.from_env() as client:
    for id in (1, 2):
        client.create_account(jangbu.Account(id=id, ledger=700, code=1))
    # In an application, this is the order's number. A retry with the same number never moves money twice.
    order = f"order-{client.next_id()}"
    goods = jangbu.Item(name="goods", amount=50_000, code=1, sources=[jangbu.Source(1)], to=2)
    paid = client.transactions(700).pay(order, [goods])
    print(order, paid.status, paid.amounts)
