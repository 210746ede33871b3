"""The shipped rules, set to freeze, against five schemes of cash-out and against customers who try to steer them.

The payments are traffic.py's synthetic traffic, or are made through the voucher service.
"""

import csv
import unittest

from harness import wait_for
from scheme import Scheme, in_parallel, signed
from watched import ALERTS_LEDGER, FILES, FREEZING, SHIPPED, Files, Ledger, Watched, freezing, korean_day, rule

#: A date in the files, which is never compared with the clock. It decides the weekdays, and so the traffic.
END = "2025-09-30"


class Traffic(unittest.TestCase):
    maxDiff = 4_000

    def test_each_planted_merchant_is_frozen_before_its_payout_and_no_other_account_is(self):
        # In the second, an honest shop sells furniture in the sale to people who have just bought vouchers up to their
        # limit.
        self.check_planted(1, END)
        self.check_planted(20, "2026-12-20")

    def test_one_more_wallet_hides_no_fraud_with_small_or_cancelled_payments(self):
        self.check_planted(1, END, "--attack", "dilution")

    def check_planted(self, seed, end, *options):
        with Files(FREEZING) as files:
            planted, frozen_at = files.traffic("--seed", seed, "--end", end, *options), {}
            times = {row["id"]: int(row["timestamp"]) for row in files.rows("transfers.csv")}
            for alert in files.backtest(*FILES):
                if alert["action"] == "freeze":
                    frozen_at.setdefault(int(alert["account"]), times[alert["transfer"]])
            self.assertEqual(len(planted), 10, "each scheme on ordinary days and in the sale")
            for case in planted:
                digital, paper = case["accounts"]
                account = paper if case["scheme"] == "paper_jump" else digital
                self.assertIn(frozen_at.pop(account, 0), range(case["began"], case["deadline"]), case)
            self.assertEqual(frozen_at, {})

    def test_no_honest_shop_is_frozen_by_a_sale_or_by_customers_who_try_to_steer_the_rules(self):
        attacks = [f"--attack={name}" for name in ("baseline", "decoys", "marks", "new-shops", "busy-shop")]
        with Files(FREEZING) as files:
            files.traffic("--seed", 1, "--end", END, "--no-fraud", *attacks)
            self.assertEqual([alert for alert in files.backtest(*FILES) if alert["action"] == "freeze"], [])

    def test_a_file_the_ledger_and_two_instances_with_five_kills_give_the_same_alerts(self):
        with Ledger(SHIPPED) as ledger:
            ledger.traffic("--end", korean_day(1))
            ledger.load()
            expected, since = ledger.backtest(*FILES), ["--since", "70d"]
            self.assertGreater(len(expected), 20)
            self.assertEqual({alert["action"] for alert in expected}, {"alert"})
            self.assertEqual(ledger.backtest(*since), expected)

            # The schemes lie in the last 20 days, so this replay skips at least the first 10.
            day = str(korean_day(12))
            later = [alert for alert in expected if alert["day"] >= day]
            self.assertTrue(later)
            self.assertEqual(ledger.backtest("--since", day), later)

            def records():
                return ledger.http(
                    f"GET /v1/transfers?ledger={ALERTS_LEDGER}&limit=8000&reversed=true", token="alerts"
                )["transfers"]

            def recorded():
                return [
                    record["user_data_128"]
                    for record in records()
                    if (record["code"], record["user_data_32"]) == (1, 0)
                ]

            instances = [ledger.watch(*since), ledger.watch(*since)]
            for kill in range(5):
                wait_for(
                    "more alerts", lambda: instances[0].check_running() or len(recorded()) > kill * len(expected) // 6
                )
                instances[kill % 2].crash_and_restart()
            for instance in instances:
                wait_for("the restarts", lambda: instance.output().count("serving metrics") == len(instance.groups))
                ledger.caught_up(instance)
            alerts = ledger.alerts()
            self.assertCountEqual([{field: alert[field] for field in expected[0]} for alert in alerts], expected)
            self.assertCountEqual(recorded(), [alert["id"] for alert in alerts])


class WatchedScheme(Watched, Scheme):
    pass


class Vouchers(unittest.TestCase):
    def test_a_frozen_merchant_sells_on_and_is_not_paid_until_it_is_cleared(self):
        cafe, cheat, furniture, paper_cheat, wallets = 11, 12, 13, 14, range(1, 101)
        with WatchedScheme(nodes=1, day="2025-03-06", settlement_days=0) as scheme:
            scheme.put("trades", f"{cafe}/5,Cafe\n{cheat}/5,Cheat\n{furniture}/10,Furniture\n{paper_cheat}/5,Paper\n")
            scheme.vouchers("setup", "--merchants", "trades")
            scheme.put("wallets", "1\n")
            trust = next(csv.DictReader(scheme.vouchers("ids", "--wallets", "wallets").stdout.splitlines()))[
                "trust_account_id"
            ]
            scheme.put("rules.toml", freezing(trust) + rule("much-paper", "code == 15 && payee.count_1d >= 5"))
            scheme.caught_up(watch := scheme.watch("--enforce"))

            def pay(id, merchant, amount, **method):
                body = dict(wallet=str(wallets[id % len(wallets)]), merchant=str(merchant))
                scheme.succeed(
                    f"person:{body['wallet']}", f"PUT /v1/payments/{id}", **body, amount=str(amount), **method
                )
                if method:
                    scheme.succeed(f"merchant:{merchant}", f"POST /v1/payments/{id}/capture", **body)

            def payouts():
                rows = list(csv.DictReader(scheme.vouchers("settle").stdout.splitlines()))[:-1]
                return [(int(row["merchant"]), int(row["amount"])) for row in rows]

            in_parallel(lambda wallet: scheme.buy(wallet, 1_000_000), wallets)
            in_parallel(lambda id: pay(id, cafe, 3_000), range(1, 101))
            # Cancelled payments count neither for a rule nor as an amount at risk.
            for id in range(510, 514):
                pay(id, cheat, 900_000)
                parties = dict(wallet=str(wallets[id % len(wallets)]), merchant=str(cheat))
                scheme.succeed(f"merchant:{cheat}", f"POST /v1/payments/{id}/cancel", **parties)
            for id in range(4):
                pay(200 + id, furniture, 250_000)
                pay(300 + id, cheat, 250_000, method="card")
            scheme.sell(notes := scheme.print_notes(7, 200_000), each=2)
            for id, (merchant, note) in enumerate(zip([cafe] + 5 * [paper_cheat], notes), 1):
                scheme.redeem(merchant, signed(note), id)

            wait_for("both freezes", lambda: scheme.metrics(watch)["freezes"] == 2)
            digital, paper = scheme.alerts()
            self.assertEqual(
                (digital["rule"], digital["account"]), ("large-sums-in-a-small-trade", scheme.accounts(cheat)[0])
            )
            self.assertEqual(
                (digital["reasons"]["payee.payers_7d"], digital["at_risk"]),
                (4, "1000000"),
                "a card payment counts once",
            )
            self.assertEqual((digital["user_data_128"], paper["user_data_128"]), (str(cheat), str(paper_cheat)))
            self.assertEqual((paper["rule"], paper["account"]), ("much-paper", scheme.accounts(paper_cheat)[1]))

            pay(400, cheat, 1_000)
            self.assertEqual(scheme.redeem(paper_cheat, signed(notes[6]), 7)["status"], "paid")
            self.assertCountEqual(payouts(), [(cafe, 300_000), (cafe, 200_000), (furniture, 1_000_000)])
            scheme.audit()

            scheme.resolve(digital, "clear")
            scheme.resolve(paper, "fraud")
            watch.stop()
            scheme.advance_to("2025-03-07")
            self.assertEqual(payouts(), [(cheat, 1_001_000)])
            scheme.audit()
