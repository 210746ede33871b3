#!/usr/bin/env python3
"""Checks on a real cluster (cluster.py) that the obvious code for a transaction is right after a crash.

    transactions.py COMMAND…    COMMAND is the runner of one library (README.md)

Each call is made by a new client, which knows nothing of the earlier calls, as after a restart of the application.
"""

import json
import re
import sys
import time
import unittest
from pathlib import Path

import jangbu
import steps
from load import Runner, checking_client

#: The keywords of an account that can't be overdrawn.
PREPAID = {"flags": ["debits_must_not_exceed_credits"]}


class Transactions(unittest.TestCase):
    #: The library's runner, which `main` starts.
    runner = None

    def setUp(self):
        self.checker = checking_client()
        self.addCleanup(self.checker.close)
        self.order = f"order-{self.checker.next_id()}"
        self.bank = self.open_account()
        self.shop = self.open_account()
        self.wallet = self.open_prepaid(2000)

    def test_a_retry_with_other_promo_accounts_is_already_booked(self):
        promo = self.open_prepaid(500)
        paid = self.call("pay", items=self.fare(800, promo), include_legs=True)
        self.assertEqual(paid["legs"], [f"fare {promo} {self.shop} 500", f"fare {self.wallet} {self.shop} 300"])

        # The promo account is empty now, so the restarted application no longer lists it.
        retried = self.call("pay", items=self.fare(800), include_legs=True)
        original = {**paid, "status": "exists_with_different_body"}
        self.assertEqual(retried, {"error": "AlreadyBooked", "result": original})
        self.assertEqual(self.available(self.wallet), 1700)

    def test_a_retry_may_ask_for_the_legs_that_the_first_call_did_not(self):
        paid = self.call("pay", items=self.fare(800))
        self.assert_has(paid, status="created", amounts={"fare": "800"}, legs=[])
        self.assertEqual(self.call("pay", items=self.fare(800)), {**paid, "status": "exists"})
        retried = self.call("pay", items=self.fare(800), include_legs=True)
        self.assert_has(retried, status="exists", legs=[f"fare {self.wallet} {self.shop} 800"])

    def test_concurrent_steps_and_groups_each_have_their_own_outcome(self):
        self.call("hold", items=self.fare(800), hold={})
        payments = [self.member("pay", f":{index}", items=self.fare(1)) for index in range(4)]
        too_large = self.member("pay", ":large", items=self.fare(5000))
        calls = [
            payments[0],
            {"call": "group", "steps": payments[1:3]},
            {"call": "group", "steps": [payments[3], too_large]},
            self.member("capture", all=True, include_legs=True),
        ]
        (reports,) = self.runner.run(
            {"call": "together", "calls": list(map(steps.with_defaults, calls))}, connections_max=1
        )

        self.assert_has(reports[0], amounts={"fare": "1"}, legs=[])
        self.assertEqual(reports[1], ["posted", "posted"])
        self.assert_has(reports[2], cause="exceeds_credits", step_index=1)
        self.assert_has(reports[3], state="posted", legs=[f"fare {self.wallet} {self.shop} 800"])
        self.assertEqual(self.available(self.wallet), 2000 - 803)

    def test_a_retry_of_an_expired_hold_fails(self):
        hold = {"items": self.fare(800), "hold": {"timeout": 1}}
        self.assert_has(self.call("hold", **hold), state="held")
        deadline = time.monotonic() + 60
        while self.available(self.wallet) < 2000:
            self.assertLess(time.monotonic(), deadline, "the hold doesn't expire")
            time.sleep(0.05)

        self.assert_has(self.call("hold", **hold), error="HoldEnded", status="exists", cause="transaction_expired")
        self.assertEqual(self.call("void"), {"status": "exists", "state": "expired"})
        self.assertEqual(self.available(self.wallet), 2000)

    def test_a_retry_of_a_captured_hold_is_already_booked(self):
        hold = {"items": self.fare(800), "hold": {}}
        held = self.call("hold", **hold)
        self.call("capture", all=True)
        original = {**held, "status": "exists", "state": "posted"}
        self.assertEqual(self.call("hold", **hold), {"error": "AlreadyBooked", "result": original})
        self.assertEqual(self.together([self.member("hold", **hold)]), ["posted"])
        self.assertEqual(self.available(self.wallet), 1200)

    def test_a_caller_that_has_forgotten_its_attempt_pays_once(self):
        items = self.fare(2500)
        self.assert_has(self.call("pay", items=items), status="exceeds_credits", next_attempt=2)
        self.assert_has(self.call("pay", items=items, attempt=2), status="exceeds_credits", next_attempt=3)
        self.fund(self.wallet, 4000)

        refused = self.call("pay", items=items)
        self.assert_has(refused, error="StepRefused", status="attempt_already_refused", cause="exceeds_credits")
        self.assert_has(refused, item="fare", account_id=str(self.wallet), next_attempt=3)
        self.assertEqual(refused["numbers"][1:], ["0", "2000", "-500"])
        self.assertEqual(self.call("get_refusal"), {"cause": "exceeds_credits", "numbers": refused["numbers"]})
        self.assertEqual(self.available(self.wallet), 6000)

        self.assert_has(self.call("pay", items=items, attempt=3), status="created")
        self.assertEqual(self.call("get_refusal"), "absent")
        self.assert_has(self.call("pay", items=items), status="exists")
        self.assertEqual(self.available(self.wallet), 3500)

    def test_a_void_that_overtakes_its_hold_prevents_the_hold(self):
        self.assertEqual(self.call("void"), {"status": "created", "state": "voided"})
        for attempt in (1, 2):
            late = self.call("hold", items=self.fare(800), hold={}, attempt=attempt)
            self.assert_has(late, error="HoldEnded", cause="transaction_voided", next_attempt=None)
        self.assertEqual(self.call("get_transaction"), {"state": "voided", "items": [], "steps": []})
        self.assertEqual(self.available(self.wallet), 2000)

    def test_a_top_up_that_arrives_before_its_account_is_booked_by_the_next_attempt(self):
        wallet = self.checker.next_id()
        items = [{"amount": "900", "code": 1, "sources": [{"account_id": str(self.bank)}], "to": str(wallet)}]
        refused = self.call("pay", items=items)
        self.assert_has(refused, error="StepRefused", cause="account_not_found", account_id=str(wallet))
        self.assertEqual(self.call("get_transaction"), "absent")

        self.checker.create_account(jangbu.Account(wallet, steps.LEDGER, 1))
        self.assertEqual(self.call("pay", items=items), refused)
        self.assert_has(self.call("pay", items=items, attempt=refused["next_attempt"]), status="created")
        self.assert_has(self.call("pay", items=items), status="exists")
        self.assertEqual(self.available(wallet), 900)

    def test_the_scripted_ride_has_the_same_results_on_a_real_cluster(self):
        accounts = [self.open_prepaid(500), self.wallet, *(self.open_account(**PREPAID) for _ in range(4))]
        script = (Path(__file__).parent / "71-ride.json").read_text()
        script = re.sub(r"900([1-6])", lambda found: str(accounts[int(found[1]) - 1]), script)
        calls = json.loads(script.replace("ride-17", self.order))["calls"]
        self.assertEqual(self.runner.run(*map(steps.with_defaults, calls)), [call["result"] for call in calls])

        found = self.call("get_transaction")
        self.assertEqual(found["items"], ["fare 2150 700", "tip 200 0"])
        self.assertEqual(found["steps"], [["hold", None, 2], ["capture", None, 7], ["refund", "case-4", 5]])

    def test_each_of_many_concurrent_payments_has_its_own_outcome(self):
        payable = [self.fare(1)] * 140
        malformed = [{"amount": "1"}]
        calls = []
        for index, items in enumerate([*payable[:70], self.fare(5000), *payable[70:], malformed]):
            call = {"call": "pay", "transaction_id": f"{self.order}-{index}", "body": {"items": items}}
            calls.append(steps.with_defaults(call))
        (reports,) = self.runner.run({"call": "together", "calls": calls}, batches_max=1)

        self.assertEqual(reports.pop(), {"error": "InvalidRequest", "field": "items[0].code"})
        self.assert_has(reports.pop(70), error="StepRefused", cause="exceeds_credits")
        self.assertEqual([report.get("amounts") for report in reports], [{"fare": "1"}] * 140)
        self.assertEqual(self.available(self.wallet), 2000 - 140)

    def test_a_refused_raise_leaves_the_old_hold_until_the_next_attempt(self):
        self.call("hold", items=self.fare(800), hold={})
        raised = [self.member("void"), self.member("hold", ":2", items=self.fare(2500), hold={})]
        refused = self.together(raised)
        self.assert_has(refused, error="StepRefused", cause="exceeds_credits", step_index=1, next_attempt=2)
        self.assertEqual(self.available(self.wallet), 1200)

        self.fund(self.wallet, 1000)
        self.assertEqual(self.together(raised), refused)
        self.assert_has(self.together(raised[::-1]), status="attempt_already_refused", step_index=0)
        self.assertEqual(self.together(raised, attempt=2), ["voided", "held"])
        self.assertEqual(self.together(raised), ["voided", "held"])
        self.assertEqual(self.available(self.wallet), 500)

    def test_a_repeated_shipment_whose_rest_was_voided_shows_its_capture(self):
        self.call("hold", items=self.fare(800), hold={})
        capture = self.member("capture", items=[{"name": "fare", "amount": "300"}])
        shipment = [capture, self.member("hold", ":2", items=self.fare(500), hold={})]
        self.assertEqual(self.together(shipment), ["posted", "held"])
        changed = [capture, self.member("hold", ":2", items=self.fare(400), hold={})]
        self.assert_has(self.together(changed), error="AlreadyBooked", booked=[True, True])

        self.assertEqual(self.together([self.member("void", ":2")]), ["voided"])
        self.assert_has(self.together(shipment), error="HoldEnded", step_index=1, booked=[True, True])
        self.assertEqual(self.available(self.wallet), 1700)

    def test_a_group_with_a_booked_step_books_nothing(self):
        items = self.fare(800)
        self.call("pay", items=items)
        refused = self.together([self.member("pay", ":2", items=items), self.member("pay", items=items)])
        self.assert_has(refused, error="StepRefused", cause="step_already_booked", next_attempt=None)
        self.assert_has(refused, step_index=1, booked=[False, True])
        self.assertEqual(self.available(self.wallet), 1200)

    def test_a_malformed_group_names_the_step_and_stores_nothing(self):
        payment = self.member("pay", items=self.fare(800))
        without_code = self.member("pay", ":2", items=[{"amount": "1"}])
        self.assert_has(self.together([payment, without_code]), field="steps[1].items[0].code")
        self.assert_has(self.together([payment, self.member("void")]), field="steps[1].transaction_id")
        self.assertEqual(self.call("get_transaction"), "absent")

    def test_concurrent_payments_reach_a_cap_exactly(self):
        body = {"items": self.fare(100), "conditions": [{"account_id": str(self.wallet), "max_debits": "1200"}]}
        calls = [steps.with_defaults(self.member("pay", f":{index}", **body)) for index in range(20)]
        (reports,) = self.runner.run({"call": "together", "calls": calls}, batches_max=1)

        self.assertEqual(sorted(report["status"] for report in reports), ["above_max_debits"] * 8 + ["created"] * 12)
        self.assertEqual(self.available(self.wallet), 800)

    def test_a_stale_read_is_refused_until_the_next_attempt(self):
        def unchanged():
            account = self.checker.get_account(self.wallet).to_json()
            names = ("debits_pending", "debits_posted", "credits_pending", "credits_posted")
            return [{"account_id": account["id"], "unchanged": {name: account[name] for name in names}}]

        items = self.fare(800)
        stale = unchanged()
        self.fund(self.wallet, 1)
        refused = self.call("pay", items=items, conditions=stale)
        self.assert_has(refused, cause="account_changed", account_id=str(self.wallet), next_attempt=2)
        self.assertEqual(self.call("pay", items=items, conditions=unchanged()), refused)
        self.assert_has(self.call("pay", items=items, conditions=unchanged(), attempt=2), status="created")
        self.assert_has(self.call("pay", items=items, conditions=stale), status="exists")

    def test_a_bound_in_a_group_counts_the_earlier_steps(self):
        minimum = [{"account_id": str(self.wallet), "min_balance": "500"}]
        items = self.fare(800)
        payments = [self.member("pay", items=items), self.member("pay", ":2", items=items, conditions=minimum)]
        refused = self.together(payments)
        self.assert_has(refused, cause="below_min_balance", account_id=str(self.wallet), step_index=1)
        self.assertEqual(refused["numbers"][1:], ["500", "2000", "400"])
        self.assertEqual(self.available(self.wallet), 2000)

    def test_too_many_conditions_and_those_of_a_void_are_malformed(self):
        conditions = [{"account_id": str(self.wallet), "min_balance": "-1"}]
        malformed = {"error": "InvalidRequest", "field": "conditions"}
        self.assertEqual(self.call("pay", items=self.fare(1), conditions=conditions * 9), malformed)
        self.assertEqual(self.call("void", conditions=conditions), malformed)
        self.assertEqual(self.call("get_transaction"), "absent")

    def member(self, name, suffix="", **body):
        """Returns a step for `together`. Its transaction's id is this test's order with the suffix."""
        return {"call": name, "transaction_id": self.order + suffix, "body": body}

    def together(self, members, **options):
        """Sends a group, and returns the runner's report."""
        (report,) = self.runner.run(steps.with_defaults({"call": "group", "steps": members, **options}))
        return report

    def call(self, name, **body):
        """Makes a call for this test's order, and returns the runner's report."""
        (report,) = self.runner.run(steps.with_defaults({"call": name, "transaction_id": self.order, "body": body}))
        return report

    def assert_has(self, report, **fields):
        self.assertEqual({name: report.get(name) for name in fields}, fields, report)

    def fare(self, amount, *promos):
        """Returns the items of an order that spends the promo accounts first, and then the wallet."""
        sources = [{"account_id": str(promo), "up_to_balance": True} for promo in promos]
        sources.append({"account_id": str(self.wallet)})
        return [{"name": "fare", "amount": str(amount), "code": 3, "sources": sources, "to": str(self.shop)}]

    def open_account(self, **fields):
        return self.checker.create_account(jangbu.Account(self.checker.next_id(), steps.LEDGER, 1, **fields)).id

    def open_prepaid(self, balance):
        account = self.open_account(**PREPAID)
        self.fund(account, balance)
        return account

    def fund(self, account, amount):
        transfer = jangbu.Transfer(self.checker.next_id(), self.bank, account, amount, steps.LEDGER, 1)
        self.checker.create_transfer(transfer)

    def available(self, account):
        found = self.checker.get_account(account)
        return found.balance - found.debits_pending


def main(command):
    with Runner(command) as runner:
        Transactions.runner = runner
        unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    main(sys.argv[1:] or sys.exit(__doc__))
