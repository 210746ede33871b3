"""Makes the calls of clients/conformance with this library: reads a script's client and calls as a line of JSON,
and writes what they reported.

../conformance/node.py python3 tests/vectors.py [--async]

It uses `AsyncClient` where a script needs it, and with --async for all scripts.
"""

import asyncio
import inspect
import json
import pickle
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from itertools import islice
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))
import jangbu


async def main():
    for line in sys.stdin:
        script = json.loads(line)
        settings = script["client"]
        if not settings["nodes"]:
            print(json.dumps([ids(call) for call in script["calls"]]), flush=True)
            continue
        for name in ("timeout", "attempt_timeout"):
            if f"{name}_ms" in settings:
                settings[name] = settings.pop(f"{name}_ms") / 1000
        is_async = "--async" in sys.argv or any(
            call["call"] in ("together", "load") and not call.get("threads") for call in script["calls"]
        )
        client = (jangbu.AsyncClient if is_async else jangbu.Client)(**settings)
        makers = {"together": together, "load": load}
        reports = [await makers.get(call["call"], report)(client, call) for call in script["calls"]]
        await done(client.close())
        print(json.dumps(reports), flush=True)


async def done(result):
    """The result of a call of either client."""
    return await result if inspect.isawaitable(result) else result


async def listed(items, count=None):
    """The first items of an iterator of either client."""
    if not hasattr(items, "__aiter__"):
        return list(islice(items, count))
    taken = []
    async for item in items:
        taken.append(item)
        if len(taken) == count:
            break
    return taken


async def together(client, call):
    tasks = []
    for inner in call["calls"]:
        await pass_gate(inner)
        tasks.append(asyncio.create_task(report(client, inner)))
    await pass_gate(call)
    return await asyncio.gather(*tasks)


async def pass_gate(call):
    """If the call names a gate, connects to it, and waits until the gate closes the connection."""
    if "gate" not in call:
        return
    await asyncio.sleep(0)  # lets the tasks of the earlier calls start
    reader, writer = await asyncio.open_connection("127.0.0.1", call["gate"])
    await reader.read()
    writer.close()


async def load(client, call):
    accounts, first_id = [int(id) for id in call["accounts"]], int(call.get("first_id", 0))
    numbers, outcomes, started = iter(range(call["count"])), {}, time.monotonic()
    ledger = client.transactions(call["ledger"])

    def turns():
        while time.monotonic() - started < call["seconds"] and (i := next(numbers, None)) is not None:
            yield i

    def account(i):
        return accounts[i % len(accounts)]

    def steps(i):
        """Makes the library's calls for turn i, one at a time. Yields each result, or an awaitable of it."""
        if call["kind"] == "lookup":
            yield client.get_account(account(i))
        elif call["kind"] == "pay":
            transfer = jangbu.Transfer(first_id + i, account(i), account(i + 1), 1, call["ledger"], 1)
            yield client.create_transfer(transfer)
        else:
            yield from transaction_steps(i)

    def transaction_steps(i):
        id = f"{first_id}-{i}"
        fare = {"amount": 10, "code": 1, "sources": [jangbu.Source(account(i))], "to": account(i + 1)}
        splits = [jangbu.Split(account(i + 2), code=2, amount=2), jangbu.Split(account(i + 3), code=3, amount=1)]
        if call["kind"] == "order":
            yield ledger.pay(id, [jangbu.Item(**fare, splits=splits)])
        else:
            yield ledger.hold(id, [jangbu.Item(**fare)], timeout=3600)
            yield ledger.capture(id, [jangbu.Item(amount=10, splits=splits)])

    def outcome(result):
        return getattr(result, "status", "found" if result else "absent")

    def thread():
        for i in turns():
            try:
                for result in steps(i):
                    outcomes[i] = outcome(result)
            except jangbu.Error as error:
                outcomes[i] = type(error).__name__

    async def task():
        for i in turns():
            try:
                for step in steps(i):
                    outcomes[i] = outcome(await step)
            except jangbu.Error as error:
                outcomes[i] = type(error).__name__

    if isinstance(client, jangbu.Client):
        with ThreadPoolExecutor(call["callers"]) as pool:
            for future in [pool.submit(thread) for _ in range(call["callers"])]:
                future.result()
    else:
        await asyncio.gather(*(task() for _ in range(call["callers"])))
    return {"seconds": time.monotonic() - started, "outcomes": [outcomes[i] for i in range(len(outcomes))]}


async def report(client, call):
    try:
        if "timeout_ms" in call:
            client = client.with_timeout(call["timeout_ms"] / 1000)
        return await make(client, call)
    except jangbu.Error as error:
        report = {"error": type(error).__name__}
        for name in ("status", "reason", "field", "last_common", "cause", "item", "next_attempt", "state"):
            if getattr(error, name, None) is not None:
                report[name] = getattr(error, name)
        for name in ("account_id", "transaction_id"):
            if getattr(error, name, None) is not None:
                report[name] = str(getattr(error, name))
        if isinstance(error, jangbu.AlreadyBooked):
            report["result"] = step_report(pickle.loads(pickle.dumps(error)).result)
        if isinstance(error, (jangbu.StepRefused, jangbu.AlreadyBooked)):
            report.update(numbers_field(error))
            report.update(group_fields(pickle.loads(pickle.dumps(error))))
        elif isinstance(error, jangbu.Refused) and error.results:
            report["results"] = [result.status for result in error.results]
        if isinstance(error, jangbu.OutcomeUnknown):
            assert "this call had no effect" not in str(error), error
            report["ids"] = [str(id) for id in pickle.loads(pickle.dumps(error)).ids]
        if isinstance(error, jangbu.Overloaded):
            report["retry_after_ms"] = round(error.retry_after * 1000)
            if error.is_local:
                report["is_local"] = True
        if "says" in call:
            report["message"] = str(error)
        return report


async def make(client, call):
    name = call["call"]
    if name == "get_transaction":
        found = await done(client.transactions(call["ledger"]).get(call["transaction_id"]))
        return transaction_report(found) if found else "absent"
    if name == "get_refusal":
        found = await done(client.transactions(call["ledger"]).get_refusal(call["transaction_id"]))
        return {"cause": found.cause, **numbers_field(found)} if found else "absent"
    if "transaction_id" in call:
        return step_report(await done(step(client.ledger(call["ledger"]), call)))
    if name == "group":
        members = [step(jangbu.Steps(member["ledger"]), member) for member in call["steps"]]
        include_legs = call.get("include_legs", False)
        results = await done(client.together(*members, attempt=call.get("attempt"), include_legs=include_legs))
        return [step_report(result) if include_legs else result.state for result in results]
    if name == "open_account":
        opened = await done(client.ledger(call["ledger"]).open(call["name"]))
        return [opened.status, str(opened.id)]
    if name == "get_named_account":
        return str((await done(client.ledger(call["ledger"]).account(call["name"]))).balance)
    if name == "account_id":
        return str(jangbu.account_id(bytes.fromhex(call["secret"]), call["ledger"], call["key"]))
    if name == "close_period":
        numbers = {name: int(call[name]) for name in ("id", "account", "against", "ledger", "code")}
        closed_until = datetime.fromisoformat(call["closed_until"])
        return (await done(client.close_period(closed_until=closed_until, **numbers))).status
    if name == "get_account":
        found = await done(client.get_account(int(call["id"])))
        return str(found.balance) if found else "absent"
    if name == "lookup_accounts":
        return [str(found.id) for found in await done(client.lookup_accounts([int(id) for id in call["ids"]]))]
    if name == "create_account":
        return (await done(client.create_account(jangbu.Account.from_json(call["account"])))).status
    if name == "create_transfer":
        created = await done(client.create_transfer(jangbu.Transfer.from_json(call["transfer"])))
        return {"status": created.status, "amount": str(created.amount)}
    if name == "create_transfers":
        transfers = [jangbu.Transfer.from_json(transfer) for transfer in call["transfers"]]
        return [created.status for created in await done(client.create_transfers(transfers))]
    if name == "get_transfer":
        found = await done(client.get_transfer(int(call["id"])))
        return {"id": str(found.id), "amount": str(found.amount), "state": found.pending.state} if found else "absent"
    if name == "get_refunds":
        found = await done(client.get_transfer(int(call["id"])))
        return [str(found.refunded), [[str(each.amount), each.memo] for each in found.refunds]]
    if name == "query_accounts":
        rows = await listed(client.query_accounts(**call["filter"]))
        return [[row.reference, row.memo, str(row.limit), row.flags] for row in rows]
    if name == "query_transfers":
        return [[row.reference, row.memo] for row in await listed(client.query_transfers(**call["filter"]))]
    if name == "get_balance_at":
        found = await done(client.get_balance_at(int(call["id"]), datetime.fromisoformat(call["at"])))
        return [str(found.at), str(found.debits_posted), str(found.balance)] if found else "absent"
    if name == "account_transfers":
        until = datetime.fromisoformat(call["until"]) if isinstance(call["until"], str) else call["until"]
        rows = client.account_transfers(int(call["id"]), until=until, limit=call["limit"], **call.get("filter", {}))
        return [[str(row.id), str(row.balance_after)] for row in await listed(rows)]
    assert name == "events", name
    filters = {name: int(value) for name, value in call.get("filter", {}).items()}
    pages = await listed(client.events(call["cursor"], **filters), call["polls"])
    return [[[event(each) for each in page.events], page.cursor, page.has_more] for page in pages]


def step(orders, call):
    arguments = keywords(call["body"])
    arguments.update(arguments.pop("hold", {}))
    if arguments.pop("all", False):
        arguments["items"] = jangbu.ALL
    elif call["call"] == "refund":
        # Scripts list a refund's items by name, and the library must restore that order.
        arguments["items"] = {item.name: item.amount for item in reversed(arguments["items"])}
    if "refund_id" in call:
        arguments["refund_id"] = call["refund_id"]
    method = getattr(orders, call["call"])
    # An option that a step doesn't have is a `TypeError`, and an error of the type checker.
    for name in arguments.keys() - inspect.signature(method).parameters.keys():
        raise jangbu.InvalidRequest(name, "is not an argument of this step")
    return method(call["transaction_id"], **arguments)


def keywords(fields):
    """Converts the JSON of a step, an item, a source or a split to the library's arguments."""
    classes = {"items": jangbu.Item, "sources": jangbu.Source, "splits": jangbu.Split}
    arguments = dict(fields)
    for name, value in fields.items():
        if name in classes:
            arguments[name] = [classes[name](**keywords(element)) for element in value]
        elif name == "conditions":
            arguments[name] = [condition(element) for element in value]
        elif name in ("account_id", "amount", "effective_at", "max", "to"):
            arguments[name] = jangbu.ALL if value == "all" else number_or_name(value)
    return arguments


def number_or_name(text):
    return text if text[0].isalpha() else int(text)


def condition(fields):
    if "unchanged" in fields:
        balances = {name: int(value) for name, value in fields["unchanged"].items()}
        return jangbu.Condition.unchanged(jangbu.Account(int(fields["account_id"]), 700, 1, **balances))
    return jangbu.Condition(**{name: number_or_name(value) for name, value in fields.items()})


def step_report(result):
    report = {"status": result.status, "state": result.state}
    if result.booked:
        report["amounts"] = {name: f"{amount:d}" for name, amount in result.amounts.items()}
        report["legs"] = [
            f"{each.leg.item} {each.debit_account_id} {each.credit_account_id} {each.amount}" for each in result.legs
        ]
    return report


def numbers_field(refusal):
    """Returns the time and the numbers of a refusal or an error, if it has a limit."""
    if getattr(refusal, "limit", None) is None:
        return {}
    return {"numbers": [f"{each:d}" for each in (refusal.timestamp, refusal.limit, refusal.before, refusal.after)]}


def group_fields(error):
    """Returns what an error says about a group. The error of a lone step must have one result, and no index."""
    fields = {}
    if len(error.results) != 1:
        fields["booked"] = [result.booked for result in error.results]
    if getattr(error, "step_index", None) is not None:
        fields["step_index"] = error.step_index
    return fields


def transaction_report(found):
    items = [f"{item.name} {item.amount:d} {item.refunded:d}" for item in found.items]
    steps = [[each.step, each.refund_id, len(each.legs)] for each in found.steps]
    return {"state": found.state, "items": items, "steps": steps}


def event(change):
    return [change.cursor, str(change.timestamp), change.continues]


def ids(call):
    clock, randomness = iter(call["clock"]), bytes.fromhex(call["randomness"])

    def take(count):
        nonlocal randomness
        taken, randomness = randomness[:count], randomness[count:]
        return taken

    generator = jangbu.IdGenerator(lambda: next(clock), take)
    return [str(generator.next()) for _ in call["clock"]]


if __name__ == "__main__":
    asyncio.run(main())
