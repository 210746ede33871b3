#!/usr/bin/env python3
"""Holds the OpenAPI document and a real node (cluster.py) to each other.

    contract.py [OPTION…]    options go to `schemathesis run`, such as --seed 7 --max-examples 1000

* A node names the parameters, fields and flags that its code reads when it refuses an unknown one: they are the
  document's.
* Answers have no field, and no value of an `x-extensible-enum`, that the document lacks.
* schemathesis makes requests from the document, valid and invalid, and checks the responses against it. Each route must
  answer one with 2xx, and with records in its list: an empty list fits any schema.
"""

import re
import sys
import time
from pathlib import Path

import cluster
import jangbu
import requests
import schemathesis
import schemathesis.cli

URL = f"https://{cluster.NODES[0]}"
AUTHORIZATION = f"Bearer {cluster.SETTINGS['token']}"
#: Why a request that fits the document may be malformed. JSON Schema can't bound a number in a string, compare
#: two fields, tell 1.0 from 1, count a string's bytes, or know an account's flags or which transfers exist.
BEYOND_SCHEMAS = re.compile(
    r"`\d{20,}…?` is not|^(at|since|until|after|max_balance): must|^id: must (not be|refer)|between 1ms and 60m"
    r"|doesn't match the id in the URL|is a fraction|bytes of UTF-8"
    r"|^cursor: (is not a cursor|specify only one)|^transfer_id: transfer not found"
    # The document says only in words which fields a flag rules out.
    r"|\b(pending_id|original_id|user_data_128|limit): .*(refund|setting_limit)"
    r"|\b(user_data_64|closed_until): .*closing_period"
    # The same holds for the fields that each kind of step needs or rules out, and for the rules within an item.
    r"|is not allowed in a `\w+` step|are not allowed in a hold|is allowed only in"
    r"|\]\.(code|to): is missing|must have at least one source|is already used by an earlier item"
    r"|must differ from the item's `to`|must be set if the item's amount is `all`|have too many legs"
    r"|^steps\[\d+\]\.(items|all|refund_id): |^steps\[\d+\]\.items\[\d+\].* are name, amount$"
    r"|must be neither 0 nor|share: must be a fraction from 0 to 1|\b(effective_at|closed_until): "
    # The rules of a group relate its steps to each other.
    r"|^steps\[\d+\]\.(linked|attempt|transaction_id): .*link"
    # Only a ledger's declaration says which names are valid.
    r"|isn't declared, or|is not a kind of|must have the form|without a key|^ledger: |\.ledger: is missing"
    r"|^kind: "
    # Schemas could state these rules, but only in ways that break generated clients (generate/portability.py).
    r"|must not contain control characters|must be true or omitted|must not be set together with"
    r"|unless `all` is set|a split needs `amount`|a condition needs `min_balance`"
)


def call(method, path, body=None, request_id=None):
    headers = {"authorization": AUTHORIZATION, "jangbu-request-id": request_id}
    return requests.request(method, URL + path, json=body, headers=headers, verify=cluster.SETTINGS["ca"], timeout=60)


DOCUMENT = call("GET", "/v1/openapi.json").json()
ROUTES = {f"{verb.upper()} {path}": each for path, verbs in DOCUMENT["paths"].items() for verb, each in verbs.items()}
REFUSED_ID = "1008"
TRANSACTION = "/v1/ledgers/{ledger}/transactions/{transaction_id}"
PATH_VALUES = {"id": 1001, "ledger": 700, "transaction_id": "ride-17", "refund_id": "case-4", "name": "wallet:alice"}
succeeded = set()


def resolved(part):
    if "$ref" in part:
        *_, kind, name = part["$ref"].split("/")
        return DOCUMENT["components"][kind][name]
    return part


def seed():
    """The ids and the reference are those of the document's examples."""
    cluster.declare_ledger()
    client = jangbu.Client(**cluster.SETTINGS, timeout=60)
    client.create_accounts([jangbu.Account(id=id, ledger=700, code=1, flags=("history",)) for id in (1001, 1002)])
    client.create_account(jangbu.Account(id=1003, ledger=700, code=1, reference="A-17"))
    fields = {"debit_account_id": 1001, "credit_account_id": 1002, "amount": 5000, "ledger": 700, "code": 1}
    for more in [
        {"id": 1001, "flags": ("pending",), "timeout": 3600},
        {"id": 1002, "flags": ("post_pending_transfer",), "pending_id": 1001},
        {"id": 1003, "flags": ("pending",), "timeout": 1},
        {"id": 1004, "flags": ("pending",)},
        {"id": 1005, "flags": ("void_pending_transfer",), "pending_id": 1004},
        {"id": 1006, "reference": "A-17", "memo": "3 apples"},
    ]:
        client.create_transfer(jangbu.Transfer(**fields, **more))
    client.ledger(700).pay("top-up-1", [jangbu.Item(amount=5000, sources=["bank"], to="wallet:alice")])
    client.create_transfer(jangbu.Transfer(1007, flags=("refund",), original_id=1006, ledger=700, amount=1000))
    refused = {"debit_account_id": "1001", "credit_account_id": "1999", "amount": "1", "ledger": 700, "code": 1}
    assert call("PUT", f"/v1/transfers/{REFUSED_ID}", refused).json()["reason"] == "credit_account_not_found"


def check_names():
    def check(documented, *request):
        detail = call(*request).json()["detail"]
        assert set(detail.split(" are ")[-1].split(", ")) == set(documented), f"{request}: {detail}, not {documented}"

    for route, operation in ROUTES.items():
        method, path = route.format(**PATH_VALUES).split()
        names = [each["name"] for each in map(resolved, operation["parameters"]) if each["in"] == "query"]
        check(names, method, f"{path}?unknown=1", {} if "requestBody" in operation else None)
        if "requestBody" in operation:
            fields = resolved(operation["requestBody"]["content"]["application/json"]["schema"])["properties"]
            check(list(fields), method, path, {"unknown": 1})
            if "flags" in fields:
                # A node knows this name, and its rules refuse it in a new account.
                frozen = ["frozen"] if path.startswith("/v1/accounts") else []
                check(resolved(fields["flags"]["items"])["enum"] + frozen, method, path, {"flags": ["unknown"]})


def check_fields(value, schema):
    """The document itself must allow unknown fields and values in answers, so that later versions can add some."""
    schema = resolved(schema)
    if isinstance(value, list):
        for item in value:
            check_fields(item, schema["items"])
    elif isinstance(value, dict):
        parts = [resolved(part)["properties"] for part in schema.get("allOf") or [schema]]
        fields = {name: field for part in parts for name, field in part.items()}
        for name, item in value.items():
            assert name in fields, f"the document lacks the field {name}"
            check_fields(item, fields[name])
    elif "x-extensible-enum" in schema:
        assert value in schema["x-extensible-enum"], f"the document lacks the value {value}"


@schemathesis.check
def documented(context, response, case):
    route, status = case.operation.label, response.status_code
    if case.method.upper() != case.operation.method.upper():
        return
    body = {} if route in ("GET /v1/", "GET /v1/openapi.json") else response.json()
    if body and str(status) in ROUTES[route]["responses"]:
        (content,) = resolved(ROUTES[route]["responses"][str(status)])["content"].values()
        check_fields(body, content["schema"])
    # 503 and 504 are right after a short `timeout`.
    assert status != 500, body
    if status == 400 and case.meta.generation.mode.is_positive:
        assert BEYOND_SCHEMAS.search(response.json()["detail"]), "the document allows what the node refuses"
    if status < 300 and [] not in body.values():
        succeeded.add(route)


@schemathesis.hook
def before_call(context, case, kwargs):
    """Shortens long polls, and moves the example of `at` to a time at which the accounts exist."""
    if isinstance(case.query, dict) and case.query.get("at") == DOCUMENT["components"]["parameters"]["at"]["example"]:
        case.query["at"] = str(time.time_ns())
    if isinstance(case.query, dict) and re.fullmatch(r"[1-9][0-9]*(ms|s|m)", str(case.query.get("wait"))):
        case.query["wait"] = "1ms"


def check_unfiltered(route):
    """For a list that was empty under all generated filters."""
    body = {"ids": [REFUSED_ID]} if route == "POST /v1/refusals/lookup" else None
    query = "?kind=wallet" if route == "GET /v1/ledgers/{ledger}/accounts" else ""
    response = call(*(route.format(**PATH_VALUES) + query).split(), body)
    assert response.status_code == 200 and [] not in response.json().values(), f"no 2xx with records from {route}"
    operation = schemathesis.openapi.from_dict(DOCUMENT).find_operation_by_label(route)
    operation.validate_response(response)
    check_fields(response.json(), ROUTES[route]["responses"]["200"]["content"]["application/json"]["schema"])


def check_transactions():
    """Checks each kind of response to a step. Generated requests rarely find a transaction in the right state."""
    operations = schemathesis.openapi.from_dict(DOCUMENT)

    def check(status, route, transaction_id, body=None):
        response = call(*route.format(ledger=700, transaction_id=transaction_id, refund_id="case-4").split(), body)
        assert response.status_code == status, f"{route}: {response.text}"
        assert response.json().get("transaction_id") == transaction_id, f"{route}: {response.text}"
        operations.find_operation_by_label(route).validate_response(response)
        (content,) = resolved(ROUTES[route]["responses"][str(status)])["content"].values()
        check_fields(response.json(), content["schema"])
        if status < 300:
            succeeded.add(route)

    fare = {"name": "fare", "amount": "2000", "code": 3, "to": "1002", "sources": [{"account_id": "1001"}]}
    split = {"account_id": "1003", "code": 7, "share": "19/119"}
    hold = {"items": [fare], "hold": {"timeout": 3600}}
    check(201, f"PUT {TRANSACTION}", "captured", hold)
    check(200, f"PUT {TRANSACTION}", "captured", hold)
    check(409, f"PUT {TRANSACTION}", "captured", {"items": [fare]})
    check(201, f"PUT {TRANSACTION}/capture", "captured", {"items": [{**fare, "splits": [split]}]})
    check(409, f"PUT {TRANSACTION}", "captured", hold)
    goodwill = {"all": True, "paid_by": "bank", "include_legs": True}
    check(201, f"PUT {TRANSACTION}/refunds/{{refund_id}}", "captured", goodwill)
    check(200, f"GET {TRANSACTION}", "captured")

    check(400, f"PUT {TRANSACTION}", "refused", {"items": []})
    check(422, f"PUT {TRANSACTION}", "refused", {"items": [{**fare, "to": "1999"}]})
    check(409, f"PUT {TRANSACTION}", "refused", hold)
    check(404, f"GET {TRANSACTION}", "refused")
    check(201, f"PUT {TRANSACTION}/void", "refused")
    check(422, f"PUT {TRANSACTION}", "refused", hold)
    check(200, f"GET {TRANSACTION}", "refused")

    paid = {"ledger": 700, "transaction_id": "paid", "step": "pay", "items": [fare]}
    refused = {**paid, "transaction_id": "refused"}
    check(200, "POST /v1/transactions", None, {"steps": [paid, refused]})
    check(422, "POST /v1/transactions", None, {"steps": [refused]})

    linked = {**paid, "transaction_id": "linked", "linked": True}
    last = {**paid, "transaction_id": "last"}
    check(400, "POST /v1/transactions", None, {"steps": [linked]})
    check(409, "POST /v1/transactions", None, {"steps": [linked, paid]})
    check(422, "POST /v1/transactions", None, {"steps": [linked, refused]})
    check(200, "POST /v1/transactions", None, {"steps": [linked, last]})


def check_request_id():
    for path in ["/v1/accounts", "/v1/nothing"]:
        assert call("GET", path, request_id="r-1").headers.get("jangbu-request-id") == "r-1", path
    assert call("GET", "/v1/accounts", request_id="r" * 65).status_code == 400


def main():
    committed = Path(__file__).parent / "../../node/src/api/http/openapi.json"
    assert call("GET", "/v1/openapi.json").content == committed.read_bytes(), "jangbud is older than the document"
    seed()
    check_names()
    check_transactions()
    check_request_id()
    options = ["--url", URL, "--tls-verify", cluster.SETTINGS["ca"], "--header", f"Authorization: {AUTHORIZATION}"]
    options += ["--phases", "examples,coverage,fuzzing", "--max-examples", "15"]
    options += ["--suppress-health-check", "all", "--request-timeout", "60"]
    # `documented` stands for these two.
    options += ["--checks", "all", "--exclude-checks", "not_a_server_error,positive_data_acceptance"]
    try:
        schemathesis.cli.schemathesis(["run", str(committed), *options, *sys.argv[1:]])
    except SystemExit as end:
        if end.code:
            raise
    for route in set(ROUTES) - succeeded:
        check_unfiltered(route)
    print(f"each of {len(ROUTES)} routes has answered with 2xx")


if __name__ == "__main__":
    main()
