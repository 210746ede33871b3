"""The benchmarks of jangbu-fraud: throughput of a replay, freeze latency and memory."""

import math
import os
import re
import resource
import subprocess
import time
import unittest
from pathlib import Path

from harness import wait_for
from scheme import in_parallel
from watched import (
    FILES,
    LEDGER,
    OWN,
    PAYER,
    PAYMENT,
    PURCHASE,
    SHIPPED,
    SHOP,
    TRUST,
    WALLET,
    Ledger,
    freezing,
    korean_day,
    rule,
)

HEADER = "id,debit_account_id,credit_account_id,amount,ledger,code,timestamp"
#: The shipped rules judge a payment of `SMALL`, and a payment of `LARGE` is enough for a freeze.
SMALL = 1_000
LARGE = 1_000_000


def report(text):
    print(f"\n{text} (load average {os.getloadavg()[0]:.1f})", flush=True)


def children_cpu_s():
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


class Benchmark(unittest.TestCase):
    def test_throughput_of_a_replay_on_one_core(self):
        with Ledger(SHIPPED) as ledger:
            planted = ledger.traffic("--end", korean_day(1))
            ledger.load()
            transfers, began = (
                ledger.rows("transfers.csv"),
                {str(id): case["began"] for case in planted for id in case["accounts"]},
            )
            frauds = [
                [row["id"]]
                for row in transfers
                if int(row["timestamp"]) >= began.get(row["credit_account_id"], math.inf)
            ]
            ledger.put_rows("frauds.csv", "id", frauds)
            ledger.fraud(
                "train", *FILES, "--labels", "frauds.csv", "--since", "20d", "--until", "3d", "--out", "model.json"
            )
            for name, options in (("rules", []), ("rules and a model", ["--model", "model.json"])):
                command = [
                    "taskset",
                    "-c",
                    str(max(os.sched_getaffinity(0))),
                    "jangbu-fraud",
                    "watch",
                    "--once",
                    "--since",
                    "70d",
                ]
                started, cpu_s = time.monotonic(), children_cpu_s()
                subprocess.run(
                    command + options,
                    cwd=ledger.directory,
                    env=os.environ | ledger.environment,
                    check=True,
                    capture_output=True,
                )
                rate, cpu_s = len(transfers) / (time.monotonic() - started), children_cpu_s() - cpu_s
                report(f"replay of {len(transfers):,} events with {name}: {rate:,.0f} a second; {cpu_s:.1f} s of CPU")
                self.assertGreater(rate, 10_000)

    def test_freeze_latency_at_200_payments_a_second(self):
        rate, seconds, every = 200, 30, 20
        text = freezing(TRUST).replace("per_hour = 20", "per_hour = 1000") + rule(when=f"amount >= {LARGE}")
        with Ledger(text, nodes=3) as ledger:
            honest, *suspects = ledger.shops(1 + rate * seconds // every)
            ledger.caught_up(ledger.watch("--enforce"))
            started = time.monotonic()

            def pay(number):
                time.sleep(max(0, started + number / rate - time.monotonic()))
                ledger.pay_each(*([honest], SMALL) if number % every else ([suspects[number // every]], LARGE))

            in_parallel(pay, range(rate * seconds))
            reached = rate * seconds / (time.monotonic() - started)
            wait_for("all freezes", lambda: ledger.frozen(suspects) == suspects)

            def latency_ms(shop):
                payment = ledger.http(f"GET /v1/accounts/{shop}/transfers?side=credit")["transfers"][0]
                return (int(ledger.controls(shop)[0]["timestamp"]) - int(payment["timestamp"])) / 1e6

            times = sorted(map(latency_ms, suspects))
            p50, p99 = (times[math.ceil(share * len(times)) - 1] for share in (0.5, 0.99))
            report(
                f"latency of {len(times)} freezes at {reached:.0f} payments a second: p50 {p50:.0f} ms, p99 {p99:.0f} ms, max {times[-1]:.0f} ms"
            )
            self.assertGreater(reached, 0.95 * rate)
            self.assertLess(p99, 1_000)

    def test_memory_of_typical_accounts(self):
        self.memory(
            "a purchase and 8 payments in 30 days", 100_000, [day * 86_400 for day in range(25, 0, -3)], is_typical=True
        )

    def test_memory_of_accounts_with_full_windows(self):
        ages_s = [*range(29 * 86_400, 86_400, -86_400), *range(86_400, 3_600, -3_600), *range(3_600, 0, -300)]
        self.memory("a purchase, a payment and a sale in every bucket", 10_000, ages_s, is_typical=False)

    def memory(self, what, count, ages_s, is_typical):
        """Replays a ledger with and without windows for its wallets, so that the buffers of the replay cancel out."""
        signals = re.sub(r"\[\[rule]].*", "", SHIPPED, flags=re.S)
        with Ledger(signals) as ledger:
            ids, now, rows = range(10, 10 + count), time.time_ns(), []
            for age_s in ages_s:
                for number in range(count):
                    account, payee = ids[number], PAYER if is_typical else ids[(number + 1) % len(ids)]
                    purchase, payment = (
                        (TRUST, account, 100, LEDGER, PURCHASE),
                        (account, payee, SMALL, LEDGER, PAYMENT),
                    )
                    for transfer in (
                        [purchase, payment] if not is_typical else [purchase if age_s == ages_s[0] else payment]
                    ):
                        rows.append((len(rows) + 1, *transfer, now - age_s * 10**9 + len(rows)))
            accounts = [(TRUST, OWN, 0), (PAYER, SHOP, 0)] + [(id, WALLET, 0) for id in ids]
            ledger.put_rows("accounts.csv", "id,code,user_data_32", accounts)
            ledger.put_rows("transfers.csv", HEADER, rows)
            ledger.load()

            def resident_bytes():
                watch = ledger.caught_up(ledger.watch())
                return 1024 * int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{watch.child.pid}/status").read_text())[1])

            many = resident_bytes()
            ledger.put("rules.toml", signals.replace(f"customers = [{WALLET}, ", "customers = ["))
            few = resident_bytes()
        each = (many - few) / count
        report(
            f"resident memory of {count:,} accounts with {what}: {many / 1e6:.0f} MB, {each:,.0f} bytes an account above {few / 1e6:.0f} MB"
        )
