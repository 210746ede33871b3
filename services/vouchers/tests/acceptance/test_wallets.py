"""Withdrawals, the lookup of a sale, the limit of card holds, compensations, and the expiry of digital vouchers."""

import csv
import json
import os
import unittest

from scheme import Scheme

PARTIES = dict(wallet="7", merchant="1")
CARD_HOLDS_MAX = 20


def pay(scheme, id, amount, wallet=7, merchant=1, method="code"):
    body = dict(wallet=str(wallet), merchant=str(merchant), amount=str(amount), method=method)
    return scheme.succeed(f"person:{wallet}", f"PUT /v1/payments/{id}", **body)


def wallet_of(scheme, number):
    return scheme.succeed(f"person:{number}", f"GET /v1/wallets/{number}")


def newest_line(scheme, path):
    """Returns the kind and the amount of the newest line in the history of a wallet or a merchant."""
    line = scheme.succeed("operator", f"GET /v1/{path}/transactions")["transactions"][0]
    return line["kind"], line["amount"]


class Payments(unittest.TestCase):
    def test_a_withdrawal_prevents_a_payment_or_reports_it_and_never_releases_a_hold(self):
        with Scheme(nodes=1) as scheme:
            scheme.buy(7, 10_000)

            def withdraw(id, actor="person:7"):
                return scheme.call(actor, f"POST /v1/payments/{id}/withdraw", **PARTIES)

            self.assertEqual([withdraw(1, actor)["http"] for actor in ("merchant:1", "person:8")], [403, 403])
            self.assertEqual(withdraw(1), dict(id="1", status="cancelled", http=200))
            self.assertEqual(pay(scheme, 1, 1_000)["status"], "cancelled")
            self.assertEqual(withdraw(1)["status"], "cancelled")
            self.assertEqual(scheme.call("merchant:1", "GET /v1/payments/1?wallet=7&merchant=1")["http"], 404)

            pay(scheme, 2, 2_000)
            pay(scheme, 3, 3_000, method="card")
            standing = [(response["status"], response["amount"]) for response in (withdraw(2), withdraw(3))]
            self.assertEqual(standing, [("paid", "2000"), ("held", "3000")])
            wallet = wallet_of(scheme, 7)
            self.assertEqual((wallet["balance"], wallet["held"]), ("5000", "3000"))
            scheme.audit()

    def test_a_merchant_finds_the_payments_of_its_sale_from_any_wallet(self):
        with Scheme(nodes=1) as scheme:
            for wallet in (7, 8, 9):
                scheme.buy(wallet, 10_000)

            def payments():
                sale = scheme.succeed("merchant:1", "GET /v1/merchants/1/sales/5")
                self.assertFalse(sale["has_more"])
                return [(payment["wallet"], payment["status"], payment["amount"]) for payment in sale["payments"]]

            # Neither a payment of another sale nor one to another merchant belongs to the sale.
            pay(scheme, 6, 1_000)
            pay(scheme, 5, 1_000, merchant=2)
            self.assertEqual(payments(), [])

            pay(scheme, 5, 1_000, wallet=7)
            pay(scheme, 5, 3_000, wallet=8)
            pay(scheme, 5, 2_000, wallet=9, method="card")
            scheme.succeed("merchant:1", "POST /v1/payments/5/cancel", **PARTIES)
            self.assertEqual(payments(), [("8", "paid", "3000"), ("9", "held", "2000"), ("7", "cancelled", "1000")])
            scheme.succeed("merchant:1", "POST /v1/payments/5/capture", wallet="9", merchant="1")
            self.assertEqual(payments(), [("8", "paid", "3000"), ("9", "paid", "2000"), ("7", "cancelled", "1000")])
            for actor in ("merchant:2", "person:8"):
                self.assertEqual(scheme.call(actor, "GET /v1/merchants/1/sales/5")["http"], 403)

    def test_a_wallet_with_too_many_card_holds_gets_another_only_after_one_has_ended(self):
        with Scheme(nodes=1) as scheme:
            scheme.buy(7, 100_000)
            for id in range(1, CARD_HOLDS_MAX + 1):
                pay(scheme, id, 1_000, method="card")

            def hold(id):
                return scheme.attempt("person:7", f"PUT /v1/payments/{id}", amount="1000", method="card", **PARTIES)

            refused = hold(100)
            self.assertEqual((refused["http"], refused.get("reason")), (429, "TOO_MANY_HOLDS"))
            self.assertEqual(refused["done"], "no")
            self.assertEqual(hold(1), dict(id="1", status="held", http=200))
            self.assertEqual(pay(scheme, 101, 1_000)["status"], "paid")

            scheme.succeed("merchant:1", "POST /v1/payments/1/capture", **PARTIES)
            self.assertEqual(hold(100), dict(id="100", status="held", http=201))


class Compensations(unittest.TestCase):
    def test_a_merchant_is_compensated_once_and_paid_out_and_unknown_recipients_are_refused(self):
        with Scheme(nodes=1, day="2025-03-07", settlement_days=0) as scheme:
            scheme.buy(7, 10_000)
            body = dict(amount="5000", wallets=["7", "8"], merchants=["1", "99"])
            refused = [dict(wallet="8", reason="no_such_wallet"), dict(merchant="99", reason="no_such_merchant")]
            for _ in range(2):
                response = scheme.succeed("operator", "POST /v1/compensations/1", **body)
                self.assertEqual((response["paid"], response["refused"]), (2, refused))

            self.assertEqual(wallet_of(scheme, 7)["balance"], "15000")
            self.assertEqual(newest_line(scheme, "merchants/1"), ("compensation", "5000"))
            *payouts, _total = csv.DictReader(scheme.vouchers("settle").stdout.splitlines())
            self.assertEqual([(row["merchant"], row["amount"]) for row in payouts], [("1", "5000")])
            scheme.audit()


class Jobs(unittest.TestCase):
    def test_expire_and_settle_wait_out_an_overload(self):
        with Scheme(nodes=1, merchants=40, settlement_days=0) as scheme:
            for number in range(1, 41):
                scheme.buy(number, 10_000)
                pay(scheme, 1, 1_000, wallet=number, merchant=number)
            scheme.instances.pop().stop()
            scheme.jangbu("dev", "stop")
            os.environ["JANGBU__LIMITS__IDENTITY_CALLS_PER_SECOND"] = "40"
            scheme.jangbu("dev", "start")

            # A call's deadline ends long before the rate limit admits all concurrent calls.
            hurried = ["--timeout", "200ms", "--no-batching"]
            self.assertEqual(json.loads(scheme.vouchers("expire", *hurried).stdout)["wallets"], 40)
            *payouts, _total = csv.DictReader(scheme.vouchers("settle", *hurried).stdout.splitlines())
            self.assertEqual(len(payouts), 40)


class Expiry(unittest.TestCase):
    def test_expire_ends_a_lot_after_its_extension_and_reports_a_frozen_wallet(self):
        with Scheme(nodes=1, day="2025-03-20") as scheme:
            # These lots are valid for five years, and the terms extend them by two days, until 23 March.
            lots = [f"{wallet},9001,40000,100000,10000,2020-03-21\n" for wallet in (7, 8)]
            scheme.write("lots.csv", "wallet,lot,remaining,purchase_amount,subsidy,purchase_day\n" + "".join(lots))
            scheme.vouchers("prepare-import", "lots.csv", "--out", "opening", role="reader")
            scheme.jangbu("import", "opening/transfers.csv", "--format", "csv", "--accounts", "opening/accounts.csv")
            scheme.buy(7, 10_000)
            pay(scheme, 1, 5_000)

            def expire(code=0):
                return json.loads(scheme.vouchers("expire", code=code).stdout)

            scheme.advance_to("2025-03-23")
            self.assertEqual(expire(), dict(wallets=2, lots=0, amount="0", skipped=[]))

            scheme.advance_to("2025-03-24")
            scheme.write("numbers", "8\n")
            ids = next(csv.DictReader(scheme.vouchers("ids", "--wallets", "numbers").stdout.splitlines()))
            frozen = [ids["account_id"], "--against", ids["trust_account_id"]]
            scheme.jangbu("account", "freeze", *frozen)
            self.assertEqual(expire(code=7), dict(wallets=2, lots=1, amount="35000", skipped=["8"]))
            self.assertEqual(wallet_of(scheme, 7)["balance"], "10000")
            self.assertEqual(newest_line(scheme, "wallets/7"), ("expiry", "-35000"))

            scheme.jangbu("account", "unfreeze", *frozen)
            self.assertEqual(expire(), dict(wallets=2, lots=1, amount="40000", skipped=[]))
            self.assertEqual(scheme.audit()["owed_to_people"], "10000")
