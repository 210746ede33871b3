"""The steps of transactions in scripts: reads them from requests, and expands their abbreviations (README.md)."""

import re
from itertools import groupby

KEY_FIELDS = ("ledger", "ledger_name", "transaction_id", "step", "refund_id")
PATH = re.compile(r"/v1/ledgers/(\w+)/transactions/([^/]+)(?:/(capture|void)|/refunds/([^/]+))?")
LEDGER = 700
#: The number of the ledger that a script refers to by a name.
NAMED_LEDGER = 978
ITEMS = [{"name": "fare", "amount": "5", "code": 1, "to": "2", "sources": [{"account_id": "1"}]}]
#: The body of each kind of step, if its call gives none.
BODIES = {
    "pay": {"items": ITEMS},
    "hold": {"items": ITEMS, "hold": {}},
    "capture": {"all": True},
    "void": {},
    "refund": {"all": True},
}
HTTP_CODES = {
    "created": 201,
    "exists": 200,
    "exists_with_different_body": 409,
    "attempt_already_refused": 409,
    "step_already_booked": 409,
}


def with_defaults(call):
    """Returns a call that names a transaction or has a group of steps, as the runner reads it."""
    if call["call"] == "group":
        return {**call, "steps": [with_defaults(member) for member in call["steps"]]}
    return {"ledger": LEDGER, "body": BODIES.get(call["call"]), **call}


def key_of(step):
    return {name: step[name] for name in KEY_FIELDS if name in step}


def ledger_field(ledger):
    """Returns the field by which a step in a batch refers to a ledger, given the ledger's name or number."""
    return {"ledger": int(ledger)} if str(ledger).isdigit() else {"ledger_name": ledger}


def of_call(call):
    """Returns the step that a call must send, in the form of a batch."""
    key = key_of(call)
    ledger = ledger_field(key.pop("ledger"))
    return {**ledger, **key, "step": call["call"], **call["body"]}


def of_group(call):
    """Returns the steps that a group must send."""
    shared = {name: call[name] for name in ("attempt", "include_legs") if name in call}
    members = [{**of_call(member), **shared} for member in call["steps"]]
    for member in members[:-1]:
        member["linked"] = True
    return members


def of_request(method, path, body):
    """Returns the steps of a request, in the form of a batch."""
    found = PATH.fullmatch(path)
    if method != "PUT" or not found:
        return body.get("steps", [])
    ledger, transaction_id, route, refund_id = found.groups()
    step = {**ledger_field(ledger), "transaction_id": transaction_id, **body}
    if refund_id:
        return [{**step, "step": "refund", "refund_id": refund_id}]
    opening = "hold" if "hold" in body else "pay"
    return [{**step, "step": route or opening}]


def names(steps):
    """Returns the transaction ids of a request, with `+` after a linked step."""
    groups = [[]]
    for step in steps:
        if step.get("linked"):
            groups[-1].append(step["transaction_id"] + "+")
        else:
            groups[-1].append(step["transaction_id"])
            groups.append([])
    return abbreviated(" ".join(abbreviated(group)) for group in groups if group)


def abbreviated(texts):
    """Yields the texts, with `a*3` for a run of three times `a`, and `(a+ b)*3` for a repeated group."""
    for text, run in groupby(texts):
        count = len(list(run))
        if count == 1:
            yield text
        else:
            yield f"({text})*{count}" if " " in text else f"{text}*{count}"


def refusal(given):
    """Returns a stored refusal as a node sends it, with the fields that the script gives."""
    return {"message": f"so says the script ({given['cause']})", "timestamp": "1766000000000000001", **given}


def result(step, given):
    """Returns a step's result as a node sends it, with the fields that the script gives."""
    fields = {"ledger": NAMED_LEDGER, **key_of(step), **given}
    fields.pop("ledger_name", None)  # a result has only the number of its ledger
    fields["items"] = [{"name": name, "amount": amount} for name, amount in fields.pop("amounts", {}).items()]
    if "refusal" in fields:
        fields["refusal"] = refusal(fields["refusal"])
    lines = fields.pop("legs", [])
    fields.setdefault("booked", bool(lines))
    omits_legs = fields.pop("omit_legs", False)
    if omits_legs or not step.get("include_legs"):
        return fields

    fields["legs"] = []
    for index, line in enumerate(lines):
        item, debit, credit, amount = line.split()
        leg = {**key_of(step), "item": item, "role": "source", "index": index, "count": len(lines), "effective_at": "5"}
        transfer = {"id": str(index + 1), "debit_account_id": debit, "credit_account_id": credit, "amount": amount}
        fields["legs"].append({**transfer, "leg": leg})
    return fields


def response(step, given):
    """Returns the response to a single step: its result, or a problem that has the result's fields."""
    body = result(step, given)
    code = HTTP_CODES.get(given["status"], 422)
    if step["step"] == "hold" and given["status"] == "exists" and given["state"] != "held":
        code = 409
    if code >= 400:
        body.update(status=code, reason=given["status"], done="not_by_this_call")
    return {"status": code, "json": body}


def list_response(steps, given, shared):
    """Returns the response to a batch or a group, each of whose results also has the fields `shared`."""
    results = [result(step, {**shared, **own}) for step, own in zip(steps, given)]
    if any(each["status"] in ("created", "exists") for each in results):
        return {"status": 200, "json": {"results": results}}
    reason = results[0]["status"]
    code = HTTP_CODES.get(reason, 422)
    return {"status": code, "json": {"results": results, "status": code, "reason": reason, "done": "not_by_this_call"}}
