"""Calls a real node (cluster.py) through each client that clients/README.md says to generate.

Every operation of the OpenAPI document is called with default arguments, with the largest values, and so that the node
refuses it. Each call checks that the client returns exactly what the node has sent.
"""

import itertools
import tempfile
from functools import partial

import cluster
from client import COMMANDS, OPERATIONS, connect, generate

U16_MAX = 2**16 - 1
U32_MAX = 2**32 - 1
U64_MAX = str(2**64 - 1)
U128_MAX = str(2**128 - 1)
TIMESTAMP_MAX = str(2**63 - 1)
BATCH_EVENTS_MAX = 8189
BATCH_STEPS_MAX = 127
LEGS_MAX = 64

#: These texts have the most bytes, and characters that JSON or a URL must escape.
TEXTS = {"reference": '장부 &+%/?#"\\😀' + "r" * 45, "memo": "장" * 85}
#: These fields of accounts and transfers are also filters of every list.
FILTERS = {"code": U16_MAX, "user_data_128": U128_MAX, "user_data_64": U64_MAX, "user_data_32": U32_MAX}
WRITE_OPTIONS = {"timeout": "60s", "jangbu_request_id": "r" * 64}
READ_OPTIONS = {**WRITE_OPTIONS, "read": "linearizable"}

#: Ids count down from the highest valid id.
ids = itertools.count(2**128 - 2, -1)


def new_id():
    return str(next(ids))


def new_name():
    """Returns an id for a transaction or a refund, with the most characters."""
    return f"Aa._:-{new_id()}".ljust(64, "n")


def new_account(client, ledger=700, **fields):
    id = new_id()
    client.call(201, "createAccount", {"ledger": ledger, "code": 1, **fields}, id=id)
    return id


def transfer(payer, payee, **fields):
    return {"debit_account_id": payer, "credit_account_id": payee, "amount": "100", "ledger": 700, "code": 1, **fields}


def item(payer, payee, **fields):
    return {"amount": "100", "code": 1, "to": payee, "sources": [{"account_id": payer}], **fields}


def new_key(ledger=700):
    return {"ledger": ledger, "transaction_id": new_name()}


def check_default_transactions(client):
    payer, payee, partner = (new_account(client) for _ in range(3))
    paid, captured, voided = new_key(), new_key(), new_key()
    payment = {"items": [item(payer, payee)]}
    client.call(201, "payOrHold", payment, **paid)
    client.call(200, "payOrHold", payment, **paid)
    client.call(201, "refundTransaction", {"all": True}, **paid, refund_id="1")
    assert client.call(200, "getTransaction", **paid)["items"][0]["refunded"] == "100"

    for key in (captured, voided):
        assert client.call(201, "payOrHold", {**payment, "hold": {}}, **key)["state"] == "held"
    client.call(201, "captureHold", {"all": True}, **captured)
    client.call(201, "voidHold", **voided)
    for key, state in ((captured, "posted"), (voided, "voided")):
        repeated = client.call(409, "payOrHold", {**payment, "hold": {}}, **key)
        assert (repeated["reason"], repeated["state"]) == ("exists", state)

    portions = [{"amount": "0"}, {"amount": "5"}, {"share": "1/10"}, {"rest": True}]
    splits = [{"account_id": partner, "code": 2, **portion} for portion in portions]
    steps = [
        {**new_key(), "step": "pay", "items": [item(payer, payee, splits=splits)], "include_legs": True},
        {**captured, "step": "refund", "refund_id": "1", "all": True},
    ]
    created = client.call(200, "createTransactionSteps", {"steps": steps})
    assert created["refused_count"] == 0
    assert [leg["amount"] for leg in created["results"][0]["legs"]] == ["100", "5", "10", "85"]
    assert "legs" not in created["results"][1]

    # The void of an unknown transaction refuses its group. A client that dropped `linked` would book both steps.
    linked = {**new_key(), **payment, "step": "pay", "linked": True}
    refused = client.call(422, "createTransactionSteps", {"steps": [linked, {**new_key(), "step": "void"}]})
    assert [result["refusal"]["step_index"] for result in refused["results"]] == [1, 1]
    assert client.call(409, "createTransactionSteps", {"steps": [linked, steps[0]]})["reason"] == "step_already_booked"


def check_default_transfers(client):
    payer = new_account(client, flags=["history"])
    payee, pending, post, refused = (new_id() for _ in range(4))
    client.call(200, "createAccounts", {"accounts": [{"id": payee, "ledger": 700, "code": 1}]})
    client.call(201, "createTransfer", transfer(payer, payee, flags=["pending"]), id=pending)
    transfers = [
        {"id": post, "pending_id": pending, "amount": "80", "flags": ["post_pending_transfer"]},
        {"id": new_id(), "original_id": post, "amount": "30", "flags": ["refund"]},
        transfer(payer, new_id(), id=refused),
    ]
    assert client.call(200, "createTransfers", {"transfers": transfers})["refused_count"] == 1

    read = partial(client.call, 200)
    assert read("getTransfer", id=pending)["pending"]["state"] == "posted"
    (refund,) = read("getTransfer", id=post)["refunds"]
    assert read("getAccount", id=payer)["account"]["balance"] == "-50"
    assert read("getBalanceAt", id=payer, at=refund["timestamp"])["balance"] == "-50"
    assert read("lookupAccounts", {"ids": [payer]})["accounts"]
    assert read("lookupTransfers", {"ids": [post]})["transfers"]
    assert read("lookupRefusals", {"ids": [refused]})["transfers"]
    assert read("getAccountTransfers", id=payer)["transfers"]
    assert read("getAccountBalances", id=payer)["balances"]
    assert read("queryAccounts")["accounts"]
    assert read("queryTransfers")["transfers"]
    assert read("getChangeEvents")["events"]


def balance_of(result, account_id):
    return next(each for each in result["balances"] if each["account_id"] == account_id)


def check_names(client, **options):
    call = partial(client.call, **options)
    wallet = f"wallet:Aa._-{new_id()}".ljust(64, "n")
    opened = call(201, "openNamedAccount", ledger="won", name=wallet)
    split = {"account_id": f"wallet:{new_id()}", "kind": "fee", "share": "1/10"}
    top_up = {"amount": "100", "to": wallet, "sources": [{"account_id": "bank"}], "splits": [split]}
    step = {"ledger_name": "won", "transaction_id": new_name(), "step": "pay", "items": [top_up], "include_legs": True}
    (result,) = call(200, "createTransactionSteps", {"steps": [step]})["results"]
    assert result["legs"][0]["credit_account_name"] == wallet
    account = call(200, "getNamedAccount", ledger=700, name=wallet)["account"]
    assert (account["id"], account["balance"]) == (opened["id"], "90")

    key = {"ledger": "won", "transaction_id": step["transaction_id"]}
    goodwill = {"items": [{"amount": "10"}], "paid_by": "goodwill", "include_legs": True}
    refunded = call(201, "refundTransaction", goodwill, **key, refund_id="1")
    assert refunded["legs"][0]["debit_account_name"] == "goodwill"
    assert {"account_name": wallet, "balance": "90"}.items() <= balance_of(refunded, opened["id"]).items()
    lines = call(200, "getStatement", ledger="won", name=wallet)["lines"]
    assert (lines[-1]["step"], lines[-1]["balance_after"]) == ("pay", "90")
    # A client that left out a bound of 0 would list the wallet.
    assert call(200, "listAccounts", ledger="won", kind="wallet", max_balance="0")["accounts"] == []
    assert account["id"] in [each["id"] for each in call(200, "listAccounts", ledger="won", kind="wallet")["accounts"]]
    assert call(200, "listLedgers")["ledgers"][0]["name"] == "won"


def check_documentation(client, **options):
    assert client.call(200, "getDocument", **options)["paths"]
    assert "<html" in client.call(200, "getPage", **options)


def check_largest_transactions(client):
    write = partial(client.call, 201, **WRITE_OPTIONS)
    payer, payee, partner = (new_account(client, U32_MAX) for _ in range(3))
    captured, voided = new_key(U32_MAX), new_key(U32_MAX)
    fields = {**TEXTS, "attempt": U16_MAX}
    whole = {"name": new_name(), "amount": U128_MAX}
    source = {"account_id": payer, "max": U128_MAX, "up_to_balance": False}
    split = {"account_id": partner, "code": U16_MAX, "share": f"{U64_MAX}/{U64_MAX}"}
    held_item = item(payer, payee, **whole, code=U16_MAX, sources=[source])
    hold = {**fields, "items": [held_item], "hold": {"timeout": U32_MAX}}

    write("payOrHold", hold, **voided)
    write("voidHold", fields, **voided)
    write("payOrHold", hold, **captured)
    write(
        "captureHold", {**fields, "items": [whole], "effective_at": "2020-02-01T00:00:00.999999999+09:00"}, **captured
    )
    write("refundTransaction", {**fields, "items": [whole]}, **captured, refund_id=new_name())
    found = client.call(200, "getTransaction", **captured, **READ_OPTIONS)
    assert found["items"] == [{**whole, "refunded": U128_MAX}]
    assert all(step["legs"][0]["memo"] == TEXTS["memo"] for step in found["steps"])

    # The sums of the first two accounts are at their maximum now.
    payer, payee = (new_account(client, U32_MAX) for _ in range(2))
    items = [item(payer, payee, name=new_name()) for _ in range(LEGS_MAX)]
    assert len(write("payOrHold", {"items": items, "include_legs": True}, **new_key(U32_MAX))["legs"]) == LEGS_MAX
    payment = {**fields, "step": "pay", "items": [item(payer, payee, splits=[split])]}
    steps = [{**new_key(U32_MAX), **payment} for _ in range(BATCH_STEPS_MAX)]
    assert client.call(200, "createTransactionSteps", {"steps": steps}, **WRITE_OPTIONS)["refused_count"] == 0


def check_largest_transfers(client):
    fields = {**FILTERS, **TEXTS, "ledger": U32_MAX}
    payer, payee = (new_account(client, **fields, flags=["history"]) for _ in range(2))
    id = new_id()
    pending = transfer(payer, payee, **fields, amount=U128_MAX, flags=["pending"], timeout=U32_MAX)
    client.call(201, "createTransfer", pending, id=id, **WRITE_OPTIONS)
    post = {"pending_id": id, "amount": U128_MAX, "flags": ["post_pending_transfer"]}
    posted = client.call(201, "createTransfer", post, id=new_id())

    read = partial(client.call, 200, **READ_OPTIONS)
    account = read("getAccount", id=payer)["account"]
    stored = read("getTransfer", id=id)["transfer"]
    assert fields.items() <= account.items()
    assert pending.items() <= stored.items()
    assert read("getBalanceAt", id=payer, at=posted["timestamp"])["balance"] == f"-{U128_MAX}"

    page = {"until": TIMESTAMP_MAX, "limit": BATCH_EVENTS_MAX}
    query = {**FILTERS, **page, "since": account["timestamp"]}
    search = {**query, "ledger": U32_MAX, "reference": TEXTS["reference"]}
    assert read("queryAccounts", **search)["accounts"][0] == account
    assert read("queryTransfers", **search)["transfers"] == [stored]
    assert read("getAccountTransfers", id=payer, side="debit", **query)["transfers"][0]["id"] == id
    assert read("getAccountBalances", id=payer, side="debit", **query)["balances"][0]["debits_pending"] == U128_MAX
    first, second = read("getChangeEvents", transfer_id=id, ledger=str(U32_MAX), wait="60s", **page)["events"]
    assert read("getChangeEvents", cursor=first["cursor"], ledger=str(U32_MAX))["events"] == [second]


def check_largest_batches(client):
    call = partial(client.call, **WRITE_OPTIONS)
    batch = [new_id() for _ in range(BATCH_EVENTS_MAX)]
    call(200, "createAccounts", {"accounts": [{"id": id, "ledger": U32_MAX, "code": 1} for id in batch]})
    assert len(call(200, "lookupAccounts", {"ids": batch})["accounts"]) == len(batch)

    payer, payee = batch[:2]
    call(422, "createTransfers", {"transfers": [transfer(payer, payer, id=id, ledger=U32_MAX) for id in batch]})
    assert call(200, "lookupRefusals", {"ids": batch})["transfers"]
    call(200, "createTransfers", {"transfers": [transfer(payer, payee, id=id, ledger=U32_MAX) for id in batch]})
    assert len(call(200, "lookupTransfers", {"ids": batch})["transfers"]) == len(batch)


def check_refusals(client):
    """Checks the refusals that have more fields than a reason."""
    payer = new_account(client, flags=["debits_must_not_exceed_credits"])
    payee = new_account(client)
    client.call(409, "createAccount", {"ledger": 700, "code": 2}, id=payee)
    assert client.call(422, "createAccounts", {"accounts": [{"id": new_id(), "ledger": 0, "code": 0}]})["results"]
    assert client.call(422, "createTransfer", transfer(payer, payee), id=new_id())["reason"] == "exceeds_credits"
    assert client.call(400, "createTransfer", transfer(payer, payee, memo="a\nb"), id=new_id())["field"] == "memo"
    client.call(404, "getAccount", id=new_id())
    client.call(404, "getTransfer", id=new_id())
    assert client.call(409, "getChangeEvents", cursor="1-1")["last_common"]

    key = new_key()
    payment = {"items": [item(payer, payee)]}
    assert client.call(422, "payOrHold", payment, **key)["refusal"]["next_attempt"] == 2
    assert client.call(404, "getTransaction", **key)["refusal"]
    assert client.call(422, "createTransactionSteps", {"steps": [{**key, **payment, "step": "pay"}]})["results"]
    client.call(422, "payOrHold", {**payment, "attempt": U16_MAX}, **key)

    paid = new_key()
    client.call(201, "payOrHold", {"items": [item(payee, payer)]}, **paid)
    assert client.call(409, "payOrHold", payment, **paid)["booked"]
    assert client.call(409, "payOrHold", {**payment, "include_legs": True}, **paid)["legs"]
    client.call(422, "captureHold", {"all": True}, **paid)
    client.call(422, "voidHold", {}, **paid)
    client.call(422, "refundTransaction", {"items": [{"amount": "101"}]}, **paid, refund_id="1")


def check_newer_node(client):
    """Checks that a client reads a booking with a field, a flag, a state and a role that its document lacks."""
    payment = {"items": [item(new_account(client), new_account(client))], "include_legs": True}
    booked = client.call(201, "payOrHold", payment, **new_key())
    booked.update(state="new_state", step="new_step")
    booked["legs"][0]["flags"].append("new_flag")
    booked["legs"][0]["leg"]["role"] = "new_role"
    reply = client.send(model="CreatedStep", body={**booked, "new_field": 1})
    assert reply == {"result": booked}, reply


def check_query_values(client):
    """Checks the values that languages write differently in a URL, or leave out."""
    # PHP would leave out an empty reference, and so list the transfers of every order.
    assert "reference" in client.send(operation="queryTransfers", arguments={"reference": ""})["exception"]

    payer, payee = new_account(client), new_account(client)
    older, newer = new_id(), new_id()
    client.call(200, "createTransfers", {"transfers": [transfer(payer, payee, id=id) for id in (older, newer)]})
    statement = partial(client.call, 200, "getAccountTransfers", id=payer, limit=1)
    assert statement()["next"]
    assert statement(until="2020-02-01T00:00:00+09:00")["transfers"] == []
    assert statement(reversed=False, control=False)["transfers"][0]["id"] == older
    assert statement(reversed=True)["transfers"][0]["id"] == newer
    assert statement(control=True)["transfers"] == []


def check_client(client, without_cluster_id):
    check_default_transactions(client)
    check_default_transfers(client)
    check_names(client)
    check_documentation(client)
    default_calls = client.take_calls_of_all_operations()

    check_largest_transactions(client)
    check_largest_transfers(client)
    check_largest_batches(client)
    check_names(client, **WRITE_OPTIONS)
    check_documentation(client, **WRITE_OPTIONS)
    client.take_calls_of_all_operations()

    for operation, (body, arguments) in default_calls.items():
        assert without_cluster_id.call(412, operation, body, **arguments)["reason"] == "WRONG_CLUSTER"
    check_refusals(client)

    check_newer_node(client)
    check_query_values(client)


def main():
    assert COMMANDS, "the README has no command that generates a client"
    cluster.declare_ledger()
    for language in COMMANDS:
        with tempfile.TemporaryDirectory() as directory:
            print(COMMANDS[language], flush=True)
            generate(language, directory)
            with connect(language, directory, "unknown") as without_cluster_id:
                cluster_id = without_cluster_id.call(412, "getAccount", id="1")["cluster_id"]
                with connect(language, directory, cluster_id) as client:
                    check_client(client, without_cluster_id)
        print(f"{language}: each of {len(OPERATIONS)} operations works")


if __name__ == "__main__":
    main()
