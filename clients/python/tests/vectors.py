"""Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON, writes what
they reported.

../conformance/node.py python3 tests/vectors.py
"""

import json
import pickle
import sys
from datetime import datetime
from itertools import islice
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))
import jangbu  # noqa: E402


def main():
    for line in sys.stdin:
        script = json.loads(line)
        settings = script["client"]
        if not settings["nodes"]:
            print(json.dumps([ids(call) for call in script["calls"]]), flush=True)
            continue
        for name in ("timeout", "attempt_timeout"):
            if f"{name}_ms" in settings:
                settings[name] = settings.pop(f"{name}_ms") / 1000
        with jangbu.Client(**settings) as client:
            print(json.dumps([report(client, call) for call in script["calls"]]), flush=True)


def report(client, call):
    try:
        return make(client, call)
    except jangbu.Error as error:
        report = {"error": type(error).__name__}
        for name in ("status", "reason", "field"):
            if hasattr(error, name):
                report[name] = getattr(error, name)
        if isinstance(error, jangbu.Refused) and error.results:
            report["results"] = [result.status for result in error.results]
        if isinstance(error, jangbu.OutcomeUnknown):
            assert "nothing was done by this call" not in str(error), error
            report["ids"] = [str(id) for id in pickle.loads(pickle.dumps(error)).ids]
        if isinstance(error, jangbu.Overloaded):
            report["retry_after_ms"] = round(error.retry_after * 1000)
        return report


def make(client, call):
    name = call["call"]
    if name == "create_account":
        return client.create_account(jangbu.Account.from_json(call["account"])).status
    if name == "create_transfer":
        created = client.create_transfer(jangbu.Transfer.from_json(call["transfer"]))
        return {"status": created.status, "amount": str(created.amount)}
    if name == "create_transfers":
        transfers = [jangbu.Transfer.from_json(transfer) for transfer in call["transfers"]]
        return [created.status for created in client.create_transfers(transfers)]
    if name == "get_transfer":
        found = client.get_transfer(int(call["id"]))
        return {"id": str(found.id), "amount": str(found.amount), "state": found.pending.state} if found else "absent"
    if name == "get_refunds":
        found = client.get_transfer(int(call["id"]))
        return [str(found.refunded), [[str(each.amount), each.memo] for each in found.refunds]]
    if name == "query_accounts":
        return [[row.reference, row.memo, str(row.limit), row.flags] for row in client.query_accounts(**call["filter"])]
    if name == "query_transfers":
        return [[row.reference, row.memo] for row in client.query_transfers(**call["filter"])]
    if name == "get_balance_at":
        found = client.get_balance_at(int(call["id"]), datetime.fromisoformat(call["at"]))
        return [str(found.at), str(found.debits_posted), str(found.balance)] if found else "absent"
    if name == "account_transfers":
        rows = client.account_transfers(int(call["id"]), until=call["until"], limit=call["limit"], **call.get("filter", {}))
        return [[str(row.id), str(row.balance_after)] for row in rows]
    assert name == "events", name
    pages = islice(client.events(int(call["after"])), call["polls"])
    return [[[str(event.timestamp) for event in page.events], str(page.next_after)] for page in pages]


def ids(call):
    clock, randomness = iter(call["clock"]), bytes.fromhex(call["randomness"])

    def take(count):
        nonlocal randomness
        taken, randomness = randomness[:count], randomness[count:]
        return taken

    generator = jangbu.IdGenerator(lambda: next(clock), take)
    return [str(generator.next()) for _ in call["clock"]]


if __name__ == "__main__":
    main()
