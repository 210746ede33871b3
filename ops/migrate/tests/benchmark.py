"""The acceptance of a migration at full size, with PostgreSQL and three nodes on this machine. Prints its results."""

import json
import os
import subprocess
import threading
import time

from bank import Bank, Load
from harness import wait_for
from test_migrate import LARGE_ID, copy_under_faults, named, pay_in_jangbu, plant_errors, wait_for_transfer

ROWS = int(os.environ.get("PAYMENTS", 1_000_000))
SECONDS = int(os.environ.get("DURATION_S", 30))
SIZES = dict(wallets=ROWS // 10, payments=ROWS, nodes=3)


def report(name, results):
    print(f"{name:12}{results}", flush=True)


def timed(action):
    started = time.monotonic()
    action()
    return time.monotonic() - started


def lag(bank):
    """Returns p50 and p99 in ms, from the start of a payment in PostgreSQL to its change event at a consumer."""
    cursor = json.loads(bank.jangbu("events", "--latest-cursor"))
    (position,) = bank.sql("SELECT last_value FROM positions")
    command, arrivals = ["jangbu", "events", "--follow", "--cursor", cursor, "-o", "json"], {}
    consumer = subprocess.Popen(command, cwd=bank.directory, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    bank.callback(consumer.kill)

    def consume():
        for line in consumer.stdout:
            arrivals[json.loads(line)["transfer"]["id"]] = time.time()

    threading.Thread(target=consume, daemon=True).start()
    time.sleep(SECONDS)  # the duration of the measurement
    rows = [
        row.split(",")
        for row in bank.sql(f"SELECT id, extract(epoch FROM created_at) FROM payments WHERE seq > {position}")
    ]
    wait_for("all events", lambda: all(id in arrivals for id, _ in rows))
    consumer.kill()
    delays = sorted(1000 * (arrivals[id] - float(started)) for id, started in rows)
    return delays[len(delays) // 2], delays[len(delays) * 99 // 100]


def reconcile(bank):
    seconds = timed(lambda: bank.reconcile(launcher=["/usr/bin/time", "-f", "%M", "-o", "rss"]))
    return f"{seconds:.1f} s, max RSS {int((bank.directory / 'rss').read_text()) / 1024:.0f} MiB"


def test_a_migration_under_load():
    assert os.path.exists("/usr/bin/time"), "install GNU time, which measures the memory"
    print(f"{ROWS:,} rows, {SIZES['wallets']:,} accounts; the load is 200 payments/s by pgbench", flush=True)
    with Bank(**SIZES) as bank:
        bank.configure("owner")
        report("assess", f"{timed(bank.assess):.1f} s")
        seconds = timed(bank.copy)
        report("copy", f"{seconds:.1f} s, {ROWS / seconds:,.0f} rows/s")
        report("reconcile", reconcile(bank))

        load, poller = Load(bank), bank.start("run")
        for _ in range(3):  # past the reads that have no watermark yet
            wait_for_transfer(bank, poller, load.wait_for_payments())
        report("lag", "p50 {:.0f} ms, p99 {:.0f} ms over {} s".format(*lag(bank), SECONDS))
        for _ in range(5):
            report("reconcile", f"{reconcile(bank)}, under load")
        report("writers", f"waited at most {1000 * load.stop():.0f} ms so far")

        load = Load(bank)
        pause_ms = json.loads(bank.migrate("cutover").stdout)["pause_ms"]
        report("cutover", f"writers waited at most {1000 * load.stop():.0f} ms; it reports a pause of {pause_ms} ms")
        poller.finish()

        count, before = ROWS // 100, bank.count()
        pay_in_jangbu(bank, count)
        started, failback = time.monotonic(), bank.start("failback")
        last = f"payments WHERE id = {LARGE_ID + count - 1}"
        wait_for("the last payment in PostgreSQL", lambda: failback.check_running() or bank.count(last))
        report("failback", f"{count:,} payments in {time.monotonic() - started:.1f} s")
        report("finish", f"{timed(lambda: bank.migrate('failback', '--finish')):.1f} s, no difference")
        assert bank.count() == before + count
        bank.assert_equal(dated=ROWS)


def test_faults_and_planted_errors():
    with Bank(**SIZES) as bank:
        copy_under_faults(bank, kills=5, open_s=SECONDS)
        report(
            "faults",
            f"poller and leader killed 5 times, a transaction open for {SECONDS} s: "
            f"all {bank.count():,} rows are equal",
        )
        planted = plant_errors(bank)
        assert named(bank.reconcile(code=3)) == planted
        report("errors", f"100 planted: exactly their {len(planted)} lines are named")
