"""Books orders or rides in a closed loop for `jangbu-lab compare`, through the Python client of one system.

With --callers, that many asyncio tasks share one client. With --worker, the process is one of several workers, and
books one order at a time through the synchronous client.

The first line of the output is `ready`. The load starts when standard input is closed. After the load, each operation
has a line with its start time and its latency, in nanoseconds. Any failed call fails the process.
"""

import argparse
import asyncio
import atexit
import itertools
import os
import random
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "clients/python/src"))

# The lab has created the numeric accounts in the first of these ledgers, and the named accounts in the second.
LEDGER = 700
LEDGER_NAME = "eur"
CODE = 1


class Order(NamedTuple):
    buyer: int
    seller: int
    price: int
    #: What the seller pays, as pairs of an account and an amount.
    splits: list[tuple[int, int]]


def draw_order(arguments: argparse.Namespace) -> Order:
    """Draws an order as src/compare/workload.rs does. Account ids start at 1, and the last accounts get the fees."""
    last_courier = arguments.accounts - arguments.fee_accounts
    third = last_courier // 3
    buyer = random.randint(1, third)
    seller = random.randint(third + 1, 2 * third)
    courier = random.randint(2 * third + 1, last_courier)
    fees = random.randint(last_courier + 1, arguments.accounts)
    price = random.randint(100, 1000)
    return Order(buyer, seller, price, [(courier, price // 5), (fees, price // 10)])


def account_name(account_id: int) -> str:
    return f"wallet:{account_id - 1}"


class Jangbu:
    def __init__(self, addresses):
        import jangbu

        self.library = jangbu
        self.client = jangbu.AsyncClient(addresses.split(","))
        self.transactions = self.client.transactions(LEDGER)
        self.ids = (f"{number:032x}" for number in itertools.count(time.time_ns()))

    async def order(self, order):
        await self.transactions.pay(next(self.ids), [self.item(order, self.splits(order))])

    async def ride(self, order):
        id = next(self.ids)
        await self.transactions.hold(id, [self.item(order, [])])
        await self.transactions.capture(id, [self.library.Item(amount=order.price, splits=self.splits(order))])

    def item(self, order, splits):
        sources = [self.library.Source(order.buyer)]
        return self.library.Item(amount=order.price, code=CODE, sources=sources, to=order.seller, splits=splits)

    def splits(self, order):
        return [self.library.Split(account, code=CODE, amount=amount) for account, amount in order.splits]


class TigerBeetle:
    def __init__(self, addresses, is_async=True):
        import tigerbeetle

        self.library = tigerbeetle
        self.flags = tigerbeetle.TransferFlags
        client_class = tigerbeetle.ClientAsync if is_async else tigerbeetle.ClientSync
        self.client = client_class(cluster_id=1, replica_addresses=addresses)
        self.ids = itertools.count(tigerbeetle.id())

    async def order(self, order):
        await self.create(self.chain(order))

    async def ride(self, order):
        hold = self.transfer(order.buyer, order.seller, order.price, self.flags.PENDING)
        await self.create([hold])
        capture = self.chain(order)
        capture[0].pending_id = hold.id
        capture[0].flags |= self.flags.POST_PENDING_TRANSFER
        await self.create(capture)

    def chain(self, order):
        delivery, fee = order.splits
        return [
            self.transfer(order.buyer, order.seller, order.price, self.flags.LINKED),
            self.transfer(order.seller, *delivery, self.flags.LINKED),
            self.transfer(order.seller, *fee, self.flags.NONE),
        ]

    def transfer(self, debit, credit, amount, flags):
        return self.library.Transfer(next(self.ids), debit, credit, amount, ledger=LEDGER, code=CODE, flags=flags)

    async def create(self, transfers):
        self.check(await self.client.create_transfers(transfers))

    def check(self, results: list[Any]) -> None:
        for result in results:
            if result.status != self.library.CreateTransferStatus.CREATED:
                raise RuntimeError(f"a transfer is refused: {result.status!r}")


def jangbu_worker(addresses: str, number: int) -> Callable[[Order], None]:
    from jangbu import Client, Item, Split

    # A client prefers its first node, so the workers are spread over the nodes.
    nodes = addresses.split(",")
    first = number % len(nodes)
    os.environ["JANGBU_HTTP_ENDPOINTS"] = ",".join(nodes[first:] + nodes[:first])
    ledger = Client.from_env().ledger(LEDGER_NAME)

    def book(order: Order) -> None:
        splits = [Split(account_name(account), amount=amount) for account, amount in order.splits]
        sources = [account_name(order.buyer)]
        item = Item(amount=order.price, sources=sources, to=account_name(order.seller), splits=splits)
        ledger.pay(f"{time.time_ns()}-{number}", [item])

    return book


def postgres_worker(addresses: str, number: int) -> Callable[[Order], None]:
    import psycopg

    cursor = psycopg.connect(addresses, sslmode="require", autocommit=True, prepare_threshold=0).cursor()
    # The ids below 2^40 belong to the transfers that the lab has loaded.
    ids = itertools.count((number + 1) << 40, step=3)

    def book(order: Order) -> None:
        (courier, delivery), (fees, fee) = order.splits
        names = [account_name(account) for account in (order.buyer, order.seller, courier, fees)]
        amounts = [order.price, delivery, fee]
        cursor.execute("select pay_named_order(%s, %s, %s)", (next(ids), names, amounts))

    return book


def tigerbeetle_worker(addresses: str, _number: int) -> Callable[[Order], None]:
    system = TigerBeetle(addresses, is_async=False)
    atexit.register(system.client.close)

    def book(order: Order) -> None:
        system.check(system.client.create_transfers(system.chain(order)))

    return book


SYSTEMS = {"jangbu": Jangbu, "tigerbeetle": TigerBeetle}
# Each of these functions connects to a system, and returns a function that books an order or raises an exception.
WORKERS = {"jangbu": jangbu_worker, "postgres": postgres_worker, "tigerbeetle": tigerbeetle_worker}


def wait_for_start() -> int:
    """Reports that the client has connected, waits for the lab, and returns the start time in nanoseconds."""
    print("ready", flush=True)
    sys.stdin.read()
    return time.monotonic_ns()


def run_worker(arguments: argparse.Namespace) -> None:
    random.seed(f"{arguments.seed}-{arguments.worker}")
    book = WORKERS[arguments.system](arguments.addresses, arguments.worker)
    lines = []
    # The first call opens the connection.
    book(draw_order(arguments))
    began_ns = wait_for_start()
    until_ns = began_ns + arguments.seconds * 1e9
    while time.monotonic_ns() < until_ns:
        order = draw_order(arguments)
        sent_ns = time.monotonic_ns()
        book(order)
        lines.append(f"{sent_ns - began_ns} {time.monotonic_ns() - sent_ns}\n")
    sys.stdout.writelines(lines)


async def run_callers(arguments):
    random.seed(arguments.seed)
    system = SYSTEMS[arguments.system](arguments.addresses)
    book = system.ride if arguments.work == "ride" else system.order
    lines = []

    async def call_in_a_loop(began_ns):
        until_ns = began_ns + arguments.seconds * 1e9
        while time.monotonic_ns() < until_ns:
            order = draw_order(arguments)
            sent_ns = time.monotonic_ns()
            await book(order)
            lines.append(f"{sent_ns - began_ns} {time.monotonic_ns() - sent_ns}\n")

    async with system.client:
        # The first call opens the connection.
        await book(draw_order(arguments))
        began_ns = wait_for_start()
        await asyncio.gather(*(call_in_a_loop(began_ns) for _ in range(arguments.callers)))
    sys.stdout.writelines(lines)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("system", choices=WORKERS)
    parser.add_argument("work", choices=["order", "ride"])
    parser.add_argument("addresses", help="the replicas, separated by commas, or PostgreSQL's connection string")
    parser.add_argument("--accounts", type=int, required=True)
    parser.add_argument("--fee-accounts", type=int, required=True)
    role = parser.add_mutually_exclusive_group(required=True)
    role.add_argument("--callers", type=int, help="the number of tasks")
    role.add_argument("--worker", type=int, help="this worker's number, from 0")
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--seed", type=int, required=True)
    arguments = parser.parse_args()
    if arguments.worker is None:
        asyncio.run(run_callers(arguments))
    else:
        run_worker(arguments)
