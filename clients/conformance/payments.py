#!/usr/bin/env python3
"""Makes 10,000 payments with a client library on a real cluster (cluster.py) while its leaders are killed.

    payments.py COMMAND…    COMMAND is the library's runner, as for node.py

One in ten is more than the payer has. What must hold: an acknowledged payment is in the ledger, once; a refused one
isn't, nor is one of which the library said that nothing was done.
"""

import json
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import cluster
import jangbu

PAYMENTS = 10_000
AMOUNT = 50_000
#: In each, one leader is killed.
ROUNDS = 4


@contextmanager
def runner(command, first):
    """Yields a function that makes calls with the library, which prefers node `first`, and returns its reports."""
    settings = {**cluster.SETTINGS, "nodes": cluster.NODES[first:] + cluster.NODES[:first]}
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def run(calls):
            print(json.dumps({"client": settings, "calls": calls}), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        yield run


def pay(run, transfers):
    """Returns what the library reported in the end, by id."""
    outcomes, is_in_doubt, deadline = {}, False, time.monotonic() + 300
    while transfers:
        assert time.monotonic() < deadline, f"{len(transfers)} outcomes stay unknown"
        reports = run([{"call": "create_transfer", "transfer": transfer.to_json()} for transfer in transfers])
        for transfer, report in zip(transfers, reports):
            outcome = report.get("status") or report["error"]
            # From the first unknown outcome on, only a status of the ledger is a response.
            if "status" in report or not (is_in_doubt or outcome == "OutcomeUnknown"):
                outcomes[transfer.id] = outcome
        transfers, is_in_doubt = [transfer for transfer in transfers if transfer.id not in outcomes], True
    return outcomes


class Books:
    def __init__(self, client):
        self.client = client
        bank, self.payer, self.payee = (client.next_id() for _ in range(3))
        for id, flags in ((bank, ()), (self.payer, ("debits_must_not_exceed_credits",)), (self.payee, ())):
            client.create_account(jangbu.Account(id=id, ledger=700, code=1, flags=flags))
        self.funds = self.transfer(PAYMENTS * AMOUNT, debit_account_id=bank, credit_account_id=self.payer)
        client.create_transfer(self.funds)

    def transfer(self, amount, **fields):
        fields = {"debit_account_id": self.payer, "credit_account_id": self.payee, **fields}
        return jangbu.Transfer(id=self.client.next_id(), amount=amount, ledger=700, code=1, **fields)

    def received(self):
        """The payee's balance, as one of the nodes knows it without a quorum."""
        with jangbu.Client(**cluster.SETTINGS, read="local") as client:
            return client.get_account(self.payee).balance

    def pay_while_the_leader_dies(self, runs):
        amounts = [AMOUNT if number % 10 else 2 * self.funds.amount for number in range(PAYMENTS // ROUNDS)]
        transfers, under_way = [self.transfer(amount) for amount in amounts], self.received() + 200 * AMOUNT
        with ThreadPoolExecutor(len(runs)) as threads:
            paying = [threads.submit(pay, run, transfers[index :: len(runs)]) for index, run in enumerate(runs)]
            while self.received() < under_way and not all(each.done() for each in paying):
                time.sleep(0.05)
            cluster.dev("kill", "leader")
            was_in_time = not all(each.done() for each in paying)
            outcomes = {id: outcome for each in paying for id, outcome in each.result().items()}
        assert was_in_time, "the leader must die while payments are made"
        cluster.dev("restart")
        return outcomes

    def check(self, outcomes, run):
        paid = sorted(id for id, outcome in outcomes.items() if outcome in ("created", "exists"))
        # More than one page.
        (statement,) = run([{"call": "account_transfers", "id": str(self.payee), "until": 0, "limit": 2 * PAYMENTS}])
        stand = sorted(int(id) for id, _ in statement)
        assert stand == paid, f"the ledger disagrees: { {id: outcomes.get(id) for id in set(stand) ^ set(paid)} }"
        assert self.client.get_account(self.payee).balance == int(statement[-1][1]) == len(paid) * AMOUNT
        assert len(outcomes) == PAYMENTS and len(paid) > 0.8 * PAYMENTS, Counter(outcomes.values())

    def check_other_calls(self, run):
        """The scripts only claim what a node answers: here each kind of call meets a real one."""
        hold = self.transfer(7, flags=("pending", "linked"))
        void = self.transfer(7, flags=("void_pending_transfer",), pending_id=hold.id)
        chain = {"call": "create_transfers", "transfers": [hold.to_json(), void.to_json()]}
        made, repeated = run([chain, chain])
        assert set(made) <= {"created", "exists"} and repeated == ["exists", "exists"], (made, repeated)
        at = self.client.get_transfer(void.id).timestamp
        calls = [
            {"call": "get_transfer", "id": str(hold.id)},
            {"call": "get_transfer", "id": str(self.client.next_id())},
            {"call": "events", "after": str(at - 1), "polls": 1},
        ]
        assert (reports := run(calls)) == [
            {"id": str(hold.id), "amount": "7", "state": "voided"},
            "absent",
            [[[str(at)], str(at)]],
        ], reports


def main():
    command, outcomes, began = sys.argv[1:] or sys.exit(__doc__), {}, time.monotonic()
    books = Books(jangbu.Client(**cluster.SETTINGS, timeout=60, attempt_timeout=20))
    with runner(command, 0) as one, runner(command, 1) as two, runner(command, 2) as three:
        for _ in range(ROUNDS):
            outcomes.update(books.pay_while_the_leader_dies([one, two, three]))
        books.check(outcomes, one)
        books.check_other_calls(one)
    counts, seconds = dict(Counter(outcomes.values())), time.monotonic() - began
    print(f"{counts} in {seconds:.0f} s, {ROUNDS} leaders killed: {command[0]}")


if __name__ == "__main__":
    main()
