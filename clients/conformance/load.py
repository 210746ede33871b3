#!/usr/bin/env python3
"""Tests a client library under load on a real cluster (cluster.py), or measures several.

    load.py COMMAND…                    COMMAND is the library's runner, as for node.py
    load.py --benchmark NAME=COMMAND…   prints the libraries' rates; each COMMAND is one argument

What must hold: thousands of calls at once on a new client are all confirmed, on no more connections than its pool has.
While the leader is killed, an acknowledged payment is in the ledger, once; a refused one isn't, nor is one of which the
library said that nothing was done.
"""

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product
from pathlib import Path
from statistics import median

import cluster
import jangbu

#: Below the default, so that the test shows that the setting is used.
CONNECTIONS_MAX = 4
#: A busy machine must not fail a call.
PATIENT = {"timeout_ms": 120_000, "attempt_timeout_ms": 20_000}
#: The benchmark's interleaved rounds, and the seconds of each measurement and of the warm-up before it.
ROUNDS, SECONDS, WARM_UP_SECONDS = int(os.getenv("ROUNDS", 3)), float(os.getenv("ROUND_SECONDS", 2)), 0.5


def checking_client(**settings):
    return jangbu.Client(**cluster.SETTINGS, timeout=60, attempt_timeout=20, **settings)


def open_accounts(count):
    with checking_client() as client:
        ids = [client.next_id() for _ in range(count)]
        client.create_accounts([jangbu.Account(id=id, ledger=700, code=1) for id in ids])
    return ids


def leader():
    return next(node for node in cluster.dev("status")["nodes"] if node["role"] == "Leader")


def preferring(address):
    return sorted(cluster.NODES, key=lambda node: node != address)


def load(kind, accounts, callers, count, seconds=300, **more):
    first_id, accounts = str(time.time_ns() << 64), [str(id) for id in accounts]
    fields = {"callers": callers, "count": count, "seconds": seconds, "first_id": first_id, "accounts": accounts}
    return {"call": "load", "kind": kind, "ledger": 700, **fields, **more}


class Runner(subprocess.Popen):
    def __init__(self, command):
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, *calls, **settings):
        """Makes the calls with a new client, and returns their reports."""
        script = {"client": {**cluster.SETTINGS, **PATIENT, **settings}, "calls": calls}
        print(json.dumps(script), file=self.stdin, flush=True)
        return json.loads(self.stdout.readline())

    def start(self, *calls, **settings):
        """The same in a thread: returns a future."""
        return ThreadPoolExecutor(1).submit(self.run, *calls, **settings)


def connections():
    """The established connections to the nodes' HTTP API: the node's port, and the client's address."""
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    ports = {f"{int(node.split(':')[1]):04X}" for node in cluster.NODES}
    return {(local[-4:], remote) for _, local, remote, state, *_ in rows if state == "01" and local[-4:] in ports}


def check_burst(runner, count, batching):
    # Before Java 21, a closed client keeps its connections until it is collected.
    accounts, earlier = open_accounts(4), connections()
    calls = [load(kind, accounts, count, count) for kind in ("pay", "ride", "lookup")]
    running, most = runner.start(*calls, batching=batching, connections_max=CONNECTIONS_MAX), 0
    while not running.done():
        most = max([most, *Counter(port for port, _ in connections() - earlier).values()])
        time.sleep(0.02)
    paid, captured, found = (Counter(report["outcomes"]) for report in running.result())
    assert paid["created"] + paid["exists"] == found["found"] == count, (paid, found)
    assert captured["created"] + captured["exists"] == count, captured
    assert 0 < most <= CONNECTIONS_MAX, f"{most} connections to one node"
    pay_seconds, ride_seconds, _ = (report["seconds"] for report in running.result())
    times = f"payments in {pay_seconds:.1f} s, rides in {ride_seconds:.1f} s"
    print(f"{count} calls at once, batching {batching}: {times}, on {most} connections")


def check_failover(runner, callers, count, batching, prefers_leader):
    """Returns whether the leader died while payments were made."""
    (one, other), doomed = open_accounts(2), leader()
    follower = next(node for node in cluster.NODES if node != doomed["api"])
    # The last account doesn't exist, so two payments in ten are refused, among neighbours that aren't.
    call = load("pay", [one, other] * 4 + [one, other + 1], callers, count)
    running = runner.start(call, batching=batching, nodes=preferring(doomed["api"] if prefers_leader else follower))
    with checking_client(read="local") as client:
        while not running.done() and not getattr(client.get_account(one), "debits_posted", 0):
            time.sleep(0.005)
    os.kill(doomed["pid"], signal.SIGKILL)  # `jangbu dev kill` takes longer than the payments
    killed_at = time.time_ns()
    outcomes = dict(enumerate(running.result()[0]["outcomes"], int(call["first_id"])))
    cluster.dev("restart")

    (statement,) = runner.run({"call": "account_transfers", "id": str(one), "until": 0, "limit": 2 * count})
    stand = Counter(int(id) for id, _ in statement)
    assert len(outcomes) == count and set(stand) <= set(outcomes) and set(stand.values()) == {1}
    for index, (id, outcome) in enumerate(outcomes.items()):
        true = ("created", "exists") if id in stand else ("Unavailable", "Overloaded", *["Refused"] * (index % 10 >= 8))
        assert outcome in (*true, "OutcomeUnknown"), f"payment {index} is {outcome}; in the ledger: {id in stand}"
    assert len(stand) > count / 2, Counter(outcomes.values())
    print(
        f"{count} payments of {callers} callers, batching {batching}, leader killed: {dict(Counter(outcomes.values()))}"
    )
    with checking_client() as client:
        return any(client.account_transfers(one, since=killed_at, limit=1))


def check_other_calls(runner):
    """The scripts only claim what a node answers: here each kind of call meets a real one."""
    payer, payee = open_accounts(2)
    with checking_client() as client:
        hold = jangbu.Transfer(client.next_id(), payer, payee, 7, 700, 1, flags=("pending", "linked"))
        void = jangbu.Transfer(client.next_id(), ledger=700, flags=("void_pending_transfer",), pending_id=hold.id)
        chain = {"call": "create_transfers", "transfers": [hold._to_request(), void._to_request()]}
        made, repeated = runner.run(chain, chain)
        assert set(made) <= {"created", "exists"} and repeated == ["exists", "exists"], (made, repeated)
        at = client.get_transfer(hold.id).timestamp
        held, voided = next(client.events(after=at - 1)).events
        assert (held.transfer.id, voided.transfer.id) == (hold.id, void.id), (held, voided)
    # The void's number with the hold's timestamp: that is how a cursor looks whose event a restore has replaced.
    lost = f"{voided.cursor.partition('-')[0]}-{at}"
    reports = runner.run(
        {"call": "get_transfer", "id": str(hold.id)},
        {"call": "get_transfer", "id": str(void.id + 1)},
        {"call": "events", "cursor": held.cursor, "polls": 1},
        {"call": "events", "cursor": "0-0", "filter": {"after": str(at - 1), "ledger": 700}, "polls": 1},
        {"call": "events", "cursor": lost, "polls": 1},
    )
    events = [[held.cursor, str(held.timestamp), True], [voided.cursor, str(voided.timestamp), False]]
    rest = [[events[1:], voided.cursor, False]]
    both = [[events, voided.cursor, False]]
    changed = {"error": "HistoryChanged", "last_common": held.cursor}
    assert reports == [{"id": str(hold.id), "amount": "7", "state": "voided"}, "absent", rest, both, changed], reports

    (report,) = runner.run(chain, nodes=[leader()["client"]], timeout_ms=1000)
    assert report["error"] in ("InvalidRequest", "Unavailable"), f"the gRPC port: {report}"
    large = {"call": "create_transfers", "transfers": [{**void._to_request(), "memo": "m" * 255}] * 8000}
    (report,) = runner.run(large, token="unknown")
    assert report["error"] == "NotAllowed", f"a large request with an unknown token: {report['error']}"


def test(command):
    with Runner(command) as runner:
        check_burst(runner, 5000, batching=True)
        check_burst(runner, 100, batching=False)
        # Eight in ten payments of the first case are more than a page of 8,189.
        for case in [(5000, 10_500, True, True), (1000, 4000, True, False), (64, 400, False, True)]:
            assert any(check_failover(runner, *case) for _ in range(3)), "the leader must die while payments are made"
        check_other_calls(runner)


def rust_rate(kind, callers):
    certs = Path(os.environ["CLUSTER"]) / "certs"
    command = ["jangbu", "load", "--endpoints", leader()["client"], "-o", "json", "--clients", str(callers)]
    command += ["--cert", certs / "client-dev.crt", "--key", certs / "client-dev.key"]
    command += ["--duration", f"{SECONDS * 1000:.0f}ms"]
    command += ["--read", "100%"] if kind == "lookup" else ["--transactions", "--two-phase", "100%"]
    report = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
    if kind == "lookup":
        return report["read"]["answered"] / report["seconds"]
    # About half of the steps are holds, and the others are their captures.
    return report["steps"]["per_second"] / 2


def library_rate(runner, accounts, kind, callers, batching, threads):
    calls = [load(kind, accounts, callers, 10**7, seconds, threads=threads) for seconds in (WARM_UP_SECONDS, SECONDS)]
    _, report = runner.run(*calls, batching=batching, nodes=preferring(leader()["api"]))
    assert set(report["outcomes"]) <= {"created", "found"}, Counter(report["outcomes"])
    return len(report["outcomes"]) / report["seconds"]


def benchmark(commands):
    """Prints the median rates of rides (a hold and its capture) and of lookups. All clients call the leader."""
    accounts, rates = open_accounts(1000), defaultdict(lambda: defaultdict(list))
    columns = list(product(("ride", "lookup"), (1, 64)))
    with ExitStack() as stack:
        runners = {name: stack.enter_context(Runner(shlex.split(command))) for name, command in commands.items()}
        for _, column in product(range(ROUNDS), columns):
            rates["Rust (`jangbu load`)"][column, True].append(rust_rate(*column))
            for name, threads, batching in product(runners, (False, True), (True, False)):
                if not (threads and name in ("TypeScript", "Go")):  # these have only one API
                    rate = library_rate(runners[name], accounts, *column, batching, threads)
                    rates[f"{name}, threads" if threads else name][column, batching].append(rate)
    headings = [f"{kind}, {callers} caller{'s' * (callers > 1)}" for kind, callers in columns]
    print("| per second: batching on / off |", " | ".join(headings), "|\n|---|" + "---|" * len(columns))
    for name, row in rates.items():
        cells = [[median(row[column, on]) for on in (True, False) if row[column, on]] for column in columns]
        print(
            "|",
            name,
            "|",
            " | ".join(" / ".join(f"{float(f'{rate:.3g}'):,.0f}" for rate in cell) for cell in cells),
            "|",
        )


if __name__ == "__main__":
    if sys.argv[1:2] == ["--benchmark"]:
        benchmark(dict(argument.split("=", 1) for argument in sys.argv[2:]))
    else:
        test(sys.argv[1:] or sys.exit(__doc__))
