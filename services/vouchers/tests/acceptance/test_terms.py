"""The minimum payment, and the clock by which an instance applies the terms."""

import os
import unittest

from scheme import Scheme, signed

DAY_S = 86_400
PARTIES = dict(wallet="7", merchant="1")


class Terms(unittest.TestCase):
    def assert_refused(self, response, status, reason):
        self.assertEqual((response["http"], response.get("reason")), (status, reason))

    def test_a_payment_below_the_minimum_is_refused_and_another_minimum_changes_no_outcome(self):
        with Scheme(nodes=1) as scheme:
            terms = (scheme.directory / "terms.toml").read_text()
            scheme.write("terms.toml", terms.replace("payment_minimum = 1_000", "payment_minimum = 1"))
            scheme.instances.append(scheme.serve())
            scheme.buy(7, 10_000)

            def pay(id, amount, **options):
                return scheme.call("person:7", f"PUT /v1/payments/{id}", amount=str(amount), **PARTIES, **options)

            self.assert_refused(pay(1, 999), 422, "payment_minimum")
            self.assert_refused(pay(2, 999, method="card"), 422, "payment_minimum")
            self.assertEqual(pay(3, 1_000)["status"], "paid")
            for instance in (0, 1):
                self.assert_refused(pay(1, 999, instance=instance), 422, "payment_minimum")
                self.assert_refused(pay(1, 1_000, instance=instance), 409, "id_already_failed")
            self.assertEqual(pay(4, 999, instance=1)["status"], "paid")
            self.assertEqual(pay(4, 999)["status"], "paid")
            self.assertEqual(scheme.audit()["owed_to_merchants"], "1999")

    def test_a_wrong_clock_refuses_only_what_depends_on_the_day(self):
        with Scheme(nodes=1, day="2025-03-20") as scheme:
            # The certificates must be valid for a clock that is behind.
            scheme.advance_to("2025-03-30")
            scheme.buy(7, 2_000_000)
            scheme.succeed("person:7", "PUT /v1/payments/9", amount="1500000", **PARTIES)
            sold, unsold = scheme.print_notes(2, 10_000)
            scheme.sell([sold])
            by_day = [
                ("person:7", "PUT /v1/purchases/2", dict(wallet="7", amount="1000000", price="1000000")),
                ("person:7", "POST /v1/purchases/1/refund", dict(rest="500000")),
                ("operator", "POST /v1/compensations/1", dict(wallets=["7"], amount="1000")),
                ("operator", "PUT /v1/paper-sales/2", dict(wallet="7", serials=[unsold["serial"]])),
                ("merchant:1", "PUT /v1/redemptions/1", dict(merchant="1", code=signed(sold))),
            ]
            for instance, days_ahead in enumerate((5, -5), 1):
                offset_s = int(os.environ["FAKETIME"]) + days_ahead * DAY_S
                scheme.instances.append(scheme.serve(FAKETIME=f"{offset_s:+}"))
                for actor, route, body in by_day:
                    self.assert_refused(scheme.attempt(actor, route, instance, **body), 503, "WRONG_CLOCK")
                for actor, route, body in [
                    ("person:7", f"PUT /v1/payments/{instance}", dict(PARTIES, amount="1000", method="card")),
                    ("merchant:1", f"POST /v1/payments/{instance}/capture", PARTIES),
                    ("merchant:1", f"POST /v1/payments/{instance}/cancel", PARTIES),
                    ("person:7", "GET /v1/wallets/7", {}),
                    ("person:7", "GET /v1/wallets/7/transactions", {}),
                    ("person:7", "GET /v1/wallets/7/vouchers", {}),
                    ("merchant:1", "GET /v1/merchants/1/balance", {}),
                    ("merchant:1", "POST /v1/notes/check", dict(code=signed(sold))),
                ]:
                    self.assertIn(scheme.attempt(actor, route, instance, **body)["http"], (200, 201), route)
                scheme.instances[instance].stop()

            # The refusals have used up no id, and log time may be ahead within a day.
            scheme.instances[0] = scheme.serve(FAKETIME=f"{int(os.environ['FAKETIME']) - 3_600:+}")
            purchase, *others = [scheme.call(actor, route, **body) for actor, route, body in by_day]
            self.assert_refused(purchase, 422, "purchase_limit")
            for response in others:
                self.assertIn(response["http"], (200, 201), response)
            scheme.audit()
