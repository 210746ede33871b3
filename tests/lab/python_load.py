#!/usr/bin/env python3
"""The load generator of `jangbu-lab overload-python`: an open loop of payments and lookups through the Python library.

Calls become due at random times (a Poisson process), whether or not earlier calls were served. The seed is fixed, so
every run offers the same calls at the same times. The clients have the library's default settings, and have no
connection when the first step begins.

The result is a JSON list on standard output, with one object for each second of the load. The library is imported
from PYTHONPATH.
"""

import argparse
import asyncio
import json
import random
import time
from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

import jangbu

LEDGER = 700
ACCOUNTS_COUNT = 1_000
SEED = 1

#: A call is served in time if it ends within so many seconds after it was due, as in `jangbu-lab overload`.
IN_TIME_SECONDS = 1.0
#: A call that starts so many seconds after it was due shows that this script can't offer the load.
LATE_START_SECONDS = 0.5
#: Calls that are due while so many are in flight aren't made, which bounds this script's memory.
IN_FLIGHT_MAX = 50_000
#: The time limit of the preparation, and of the wait for the last calls. The library ends each call much earlier.
TIMEOUT_SECONDS = 60


@dataclass
class Second:
    """What happened in one second of the load."""

    #: The calls that were due in this second.
    offered: int = 0
    #: The offered calls that this script started late, or not at all.
    started_late: int = 0
    #: The offered calls that were served in time.
    served_in_time: int = 0
    #: The offered calls that failed, by the name of the library's error.
    errors: Counter = field(default_factory=Counter)
    #: The calls that were served in this second, whenever they were due.
    served: int = 0


@dataclass
class Call:
    """A payment from `account` to `other_account`, or a lookup of `account`."""

    #: When the call is due, in seconds after the load began.
    due: float
    client: jangbu.AsyncClient
    is_payment: bool
    account: int
    other_account: int

    async def make(self):
        if self.is_payment:
            transfer = jangbu.Transfer(
                id=self.client.next_id(),
                debit_account_id=self.account,
                credit_account_id=self.other_account,
                amount=1,
                ledger=LEDGER,
                code=1,
            )
            await self.client.create_transfer(transfer)
        elif await self.client.get_account(self.account) is None:
            raise RuntimeError(f"account {self.account} was created, but a lookup didn't find it")


class OpenLoop:
    """Starts each call when it is due, and counts the outcomes for each second."""

    def __init__(self, seconds_count):
        self.seconds = [Second() for _ in range(seconds_count)]
        self._began = time.monotonic()
        self._in_flight_count = 0

    async def run(self, calls):
        """Returns when every call has ended. Raises any exception of a call that isn't one of the library's errors."""
        tasks = []
        for call in calls:
            time_left = call.due - self._now()
            if time_left > 0:
                await asyncio.sleep(time_left)
            second = self.seconds[int(call.due)]
            second.offered += 1
            if self._in_flight_count >= IN_FLIGHT_MAX:
                second.started_late += 1
                continue
            self._in_flight_count += 1
            tasks.append(asyncio.create_task(self._make_and_count(call, second)))
        await asyncio.wait_for(asyncio.gather(*tasks), TIMEOUT_SECONDS)

    async def _make_and_count(self, call, second_due):
        if self._now() - call.due > LATE_START_SECONDS:
            second_due.started_late += 1
        try:
            await call.make()
        except jangbu.Error as error:
            second_due.errors[type(error).__name__] += 1
            return
        finally:
            self._in_flight_count -= 1
        ended = self._now()
        if ended - call.due <= IN_TIME_SECONDS:
            second_due.served_in_time += 1
        if ended < len(self.seconds):
            self.seconds[int(ended)].served += 1

    def _now(self):
        return time.monotonic() - self._began


def schedule(steps, step_seconds, clients, accounts):
    """Yields the calls of all steps, in the order in which they are due."""
    generator = random.Random(SEED)
    for index, calls_per_second in enumerate(steps):
        step_ends = (index + 1) * step_seconds
        due = index * step_seconds + generator.expovariate(calls_per_second)
        while due < step_ends:
            client = generator.choice(clients)
            is_payment = generator.random() < 0.5
            account, other_account = generator.sample(accounts, 2)
            yield Call(due, client, is_payment, account, other_account)
            due += generator.expovariate(calls_per_second)


def new_client(arguments, number, **settings):
    """Returns the client with this number. The clients prefer the nodes in turn."""
    first = number % len(arguments.nodes)
    nodes = arguments.nodes[first:] + arguments.nodes[:first]
    return jangbu.AsyncClient(nodes, ca=arguments.ca, certificate=arguments.cert, key=arguments.key, **settings)


async def create_accounts(arguments):
    """Creates the accounts through a client of its own, and returns their ids."""
    async with new_client(arguments, 0, timeout=TIMEOUT_SECONDS, attempt_timeout=TIMEOUT_SECONDS / 3) as client:
        ids = [client.next_id() for _ in range(ACCOUNTS_COUNT)]
        await client.create_accounts([jangbu.Account(id=id, ledger=LEDGER, code=1) for id in ids])
    return ids


async def measure(arguments):
    """Offers the load, and returns its seconds."""
    accounts = await create_accounts(arguments)
    async with AsyncExitStack() as stack:
        clients = []
        for number in range(arguments.clients):
            clients.append(await stack.enter_async_context(new_client(arguments, number)))
        open_loop = OpenLoop(len(arguments.steps) * arguments.seconds)
        await open_loop.run(schedule(arguments.steps, arguments.seconds, clients, accounts))
    return open_loop.seconds


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", nargs="+", required=True, help="the HTTP API of each node; http:// is plain text")
    parser.add_argument("--steps", nargs="+", type=int, required=True, help="the calls per second of each step")
    parser.add_argument("--seconds", type=int, required=True, help="the duration of each step")
    parser.add_argument("--clients", type=int, required=True, help="the number of clients")
    parser.add_argument("--ca", help="the certificate authority of the nodes")
    parser.add_argument("--cert", help="a client certificate")
    parser.add_argument("--key", help="the private key of the client certificate")
    arguments = parser.parse_args()
    if min(*arguments.steps, arguments.seconds, arguments.clients) < 1:
        parser.error("--steps, --seconds and --clients must be at least 1")
    return arguments


if __name__ == "__main__":
    seconds = asyncio.run(measure(parse_arguments()))
    print(json.dumps([vars(second) for second in seconds]))
