"""The load generator of `jangbu-lab overload` for Python. ../src/overload/generator.rs has the protocol."""

import asyncio
import os
import sys
import time

import jangbu

LEDGER = 700
FARE = 2000
HOLD_SECONDS = 3600
SPLITS = [jangbu.Split(1, code=2, amount=400), jangbu.Split(2, code=3, amount=100)]


async def outcome_of(step):
    try:
        await step
    except jangbu.Overloaded as error:
        return "OverloadedLocally" if error.is_local else "Overloaded"
    except jangbu.Error as error:
        return type(error).__name__
    return "ok"


async def run(ledgers, plan):
    """Starts each ride when it is due, and returns the results when all rides have ended."""
    began = time.monotonic()
    results = []

    def now_ms():
        return int((time.monotonic() - began) * 1000)

    async def ride(due_ms, ledger, id, rider, driver):
        started_ms = now_ms()
        held = jangbu.Item(amount=FARE, code=1, sources=[jangbu.Source(rider)], to=driver)
        hold = await outcome_of(ledger.hold(id, [held], timeout=HOLD_SECONDS))
        capture = "-"
        if hold == "ok":
            capture = await outcome_of(ledger.capture(id, [jangbu.Item(amount=FARE, splits=SPLITS)]))
        results.append(f"{due_ms} {started_ms} {now_ms()} {hold} {capture}\n")

    # This time advances only in a sleep, so that a late generator still lets the library read its responses.
    woke_ms = 0
    async with asyncio.TaskGroup() as rides:
        for line in plan:
            due_ms, client, id, rider, driver = line.split()
            if int(due_ms) > woke_ms:
                await asyncio.sleep((int(due_ms) - now_ms()) / 1000)
                woke_ms = now_ms()
            rides.create_task(ride(due_ms, ledgers[int(client)], id, int(rider), int(driver)))
    return results


async def main():
    credentials = {"ca": os.environ["JANGBU_CA"], "token": os.environ["JANGBU_TOKEN"]}
    clients = [jangbu.AsyncClient(nodes.split(","), **credentials) for nodes in sys.argv[1:]]
    ledgers = [client.transactions(LEDGER) for client in clients]
    plan = []
    for line in sys.stdin:
        if line != "run\n":
            plan.append(line)
            continue
        sys.stdout.writelines(await run(ledgers, plan))
        sys.stdout.flush()
        plan = []


if __name__ == "__main__":
    asyncio.run(main())
