"""Books orders or rides in a closed loop for `jangbu-lab compare`, through the asyncio client of one system.

The first line of the output is `ready`, which starts the clock. After the load, each operation has a line with its
start time and its latency, in nanoseconds. Any failed call fails the process.
"""

import argparse
import asyncio
import itertools
import random
import sys
import time
from pathlib import Path
from typing import NamedTuple

JANGBU_SOURCES = Path(__file__).resolve().parents[2] / "clients/python/src"

# The lab has created the accounts in this ledger.
LEDGER = 700
CODE = 1


class Order(NamedTuple):
    buyer: int
    seller: int
    price: int
    #: What the seller pays, as pairs of an account and an amount.
    splits: list[tuple[int, int]]


def draw_order(accounts_count):
    """Draws an order as src/compare/workload.rs does. Account ids start at 1, and the last account gets all fees."""
    third = (accounts_count - 1) // 3
    buyer = random.randint(1, third)
    seller = random.randint(third + 1, 2 * third)
    courier = random.randint(2 * third + 1, accounts_count - 1)
    price = random.randint(100, 1000)
    return Order(buyer, seller, price, [(courier, price // 5), (accounts_count, price // 10)])


class Jangbu:
    def __init__(self, addresses):
        sys.path.insert(0, str(JANGBU_SOURCES))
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
    def __init__(self, addresses):
        import tigerbeetle

        self.library = tigerbeetle
        self.flags = tigerbeetle.TransferFlags
        self.client = tigerbeetle.ClientAsync(cluster_id=1, replica_addresses=addresses)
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
        for result in await self.client.create_transfers(transfers):
            if result.status != self.library.CreateTransferStatus.CREATED:
                raise RuntimeError(f"a transfer is refused: {result.status!r}")


SYSTEMS = {"jangbu": Jangbu, "tigerbeetle": TigerBeetle}


async def main(arguments):
    random.seed(arguments.seed)
    system = SYSTEMS[arguments.system](arguments.addresses)
    book = system.ride if arguments.work == "ride" else system.order
    lines = []

    async def call_in_a_loop(began_ns):
        until_ns = began_ns + arguments.seconds * 1e9
        while time.monotonic_ns() < until_ns:
            order = draw_order(arguments.accounts)
            sent_ns = time.monotonic_ns()
            await book(order)
            lines.append(f"{sent_ns - began_ns} {time.monotonic_ns() - sent_ns}\n")

    async with system.client:
        # The first call opens the connection.
        await book(draw_order(arguments.accounts))
        print("ready", flush=True)
        began_ns = time.monotonic_ns()
        await asyncio.gather(*(call_in_a_loop(began_ns) for _ in range(arguments.callers)))
    sys.stdout.writelines(lines)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("system", choices=SYSTEMS)
    parser.add_argument("work", choices=["order", "ride"])
    parser.add_argument("addresses", help="the replicas, separated by commas")
    parser.add_argument("--accounts", type=int, required=True)
    parser.add_argument("--callers", type=int, required=True)
    parser.add_argument("--seconds", type=float, required=True)
    parser.add_argument("--seed", type=int, required=True)
    asyncio.run(main(parser.parse_args()))
