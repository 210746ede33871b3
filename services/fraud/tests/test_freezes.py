"""Automatic freezes: their bounds, their end, their races with people, and the credentials."""

import json
import os
import signal
import time
import unittest

from harness import wait_for
from scheme import in_parallel
from watched import ALERTS_LEDGER, LARGE, LEDGER, OWN, PAYER, TRUST, Delay, Ledger, rule, rules

#: The memo of the transfer that lifts a freeze.
LIFT = "the automatic freeze ends"


def steps(ledger, account):
    return ["+".join(control["flags"]) for control in ledger.controls(account)]


def is_past(alert):
    """RFC 3339 in UTC sorts as text."""
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime()) > alert["freeze"]["until"]


def delay_lift(ledger):
    """Returns when an instance has found that a freeze is still its own, and has sent the lift."""
    ledger.pay_each(shops := ledger.shops(1))
    delay = Delay(ledger, LIFT)
    watch = ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
    wait_for("the lift is on its way", lambda: delay.is_holding)
    return shops[0], watch, delay


class Bounds(unittest.TestCase):
    def test_nothing_is_frozen_without_enforce_or_by_a_rule_that_only_alerts(self):
        with Ledger(rules(rule(), rule("small", "amount == 1", action="alert"))) as ledger:
            unenforced, alerted, enforced = shops = ledger.shops(3)
            ledger.pay_each([unenforced])
            self.assertEqual([(alert["action"], alert["freeze"]) for alert in ledger.once()], [("freeze", None)])
            ledger.pay_each([alerted], 1)
            ledger.pay_each([enforced])
            self.assertEqual(len(ledger.once("--enforce")), 2)
            self.assertEqual(ledger.frozen(shops), [enforced])

    def test_unlisted_codes_are_not_frozen_and_own_accounts_are_not_frozen_or_counted_as_payers(self):
        regular = rule("regular", "pair.count_1d >= 2 || payer.count_1d >= 2")
        with Ledger(rules(rule(), rule("spender", on="payer"), regular)) as ledger:
            (shop, of_trust), (own,) = ledger.shops(2), ledger.open(OWN, [3])
            ledger.pay_each([own], payer=TRUST)
            ledger.pay_each([of_trust] * 3, 1, payer=TRUST)
            ledger.pay_each([shop])
            ledger.pay_each([shop], 1)
            alerts = [(alert["rule"], int(alert["account"]), alert["action"]) for alert in ledger.once("--enforce")]
            self.assertEqual(
                alerts, [("large", shop, "freeze"), ("spender", PAYER, "alert"), ("regular", shop, "freeze")]
            )
            self.assertEqual(ledger.frozen([TRUST, PAYER, own, shop, of_trust]), [shop])

    def test_a_hold_counts_when_it_is_posted_and_a_refund_is_subtracted(self):
        with Ledger(rules(rule("each", "payee.count_1d > 0 && amount == 7", action="alert"))) as ledger:
            (shop,) = ledger.shops(1)
            posted, voided, held = [ledger.transfer(PAYER, shop, 100, flags=["pending"]) for _ in range(3)]
            post = ledger.transfer(0, 0, 60, code=0, pending_id=posted["id"], flags=["post_pending_transfer"])
            void = ledger.transfer(0, 0, 0, code=0, pending_id=voided["id"], flags=["void_pending_transfer"])
            refund = ledger.transfer(0, 0, 10, code=0, original_id=post["id"], flags=["refund"])
            ledger.create(posted, voided, held, post, void, refund, ledger.transfer(PAYER, shop, 7))
            (alert,) = ledger.once()
            self.assertEqual((alert["reasons"], alert["at_risk"]), ({"amount": 7, "payee.count_1d": 2}, "57"))
            self.assertEqual(json.loads(ledger.fraud("backtest", "--summary").stdout)["payments"], 2)

    def test_a_freeze_needs_a_net_amount_at_risk_and_a_smaller_alert_neither_prevents_it_nor_uses_the_budget(self):
        with Ledger(rules(at_risk_min=3 * LARGE, per_hour=1)) as ledger:
            decoy, cheat = shops = ledger.shops(2)
            payment = ledger.transfer(PAYER, decoy, 2 * LARGE)
            ledger.create(payment, ledger.transfer(0, 0, 1, code=0, original_id=payment["id"], flags=["refund"]))
            ledger.pay_each([decoy, cheat, cheat, cheat])
            alerts = [(alert["rule"], int(alert["account"])) for alert in ledger.once("--enforce")]
            self.assertEqual(alerts, [("large:small", decoy), ("large:small", cheat), ("large", cheat)])
            self.assertEqual(ledger.frozen(shops), [cheat])

            ledger.put("rules.toml", rules().replace("at_risk_min = 1\n", ""))
            self.assertIn("freeze.at_risk_min", ledger.fraud("watch", "--once", "--enforce", code=2).stderr)

    def test_two_instances_keep_to_one_budget_and_their_metrics_show_it(self):
        with Ledger(rules(per_hour=3)) as ledger:
            shops, first_hour = ledger.shops(20), time.time() // 3600
            instances = [ledger.caught_up(ledger.watch("--enforce")) for _ in range(2)]
            ledger.pay_each(shops)
            wait_for("all alerts", lambda: len(ledger.alerts()) == len(shops))
            ordered = [int(alert["account"]) for alert in ledger.alerts() if alert["freeze"]]
            self.assertIn(len(ordered), range(3, 4 if time.time() // 3600 == first_hour else 7))
            for instance in instances:
                wait_for("the freezes in the metrics", lambda: ledger.metrics(instance)["freezes"] == len(ordered))
            self.assertCountEqual(ledger.frozen(shops), ordered)
            self.assertEqual([steps(ledger, shop) for shop in ordered], [["freezing"]] * len(ordered))

            def total(name):
                return sum(ledger.metrics(instance).get(name, 0) for instance in instances)

            wait_for("the alerts in the metrics", lambda: total('alerts_total{rule="large"}') >= len(shops))
            wait_for(
                "the refused freezes in the metrics", lambda: total("over_budget_total") >= len(shops) - len(ordered)
            )
            wait_for(
                "the payments and freezes in the metrics",
                lambda: total("events_total") == 2 * (len(shops) + len(ordered)),
            )
            self.assertEqual((total("accounts"), total("overdue_freezes")), (2 * (len(shops) + 1), 0))


class Ends(unittest.TestCase):
    def test_a_freeze_ends_by_itself(self):
        with Ledger(rules(duration="1s")) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            ledger.watch("--enforce")
            self.assertEqual(ledger.ends(), {shops[0]: "lifted"})
            freeze, lift = ledger.controls(shops[0])
            self.assertEqual((freeze["flags"], lift["flags"], ledger.frozen(shops)), (["freezing"], ["unfreezing"], []))
            order = ledger.http(f"GET /v1/transfers?ledger={ALERTS_LEDGER}&code=2", token="alerts")["transfers"][0]
            self.assertGreaterEqual(int(lift["timestamp"]), int(order["timestamp"]) + 10**9)

    def test_a_later_alert_extends_a_freeze_and_a_failed_evaluation_does_not_spend_the_rules_alert(self):
        failing = rule("failing", f"amount > {LARGE} || amount == 1 && payer.funding_1d / payer.funding_1d > 2")
        with Ledger(rules(rule(), failing)) as ledger:
            shops = ledger.shops(1)
            ledger.pay_each(shops)
            ledger.pay_each(shops, 1)
            first, failed = ledger.once("--enforce")
            self.assertEqual((failed["rule"], failed["action"]), ("failing:error", "alert"))

            def until():
                return next(alert["freeze"]["until"] for alert in ledger.alerts() if alert["freeze"])

            self.assertEqual(until(), first["freeze"]["until"])
            ledger.pay_each(shops, LARGE + 1)
            (later,) = ledger.once("--enforce")
            self.assertEqual((later["rule"], later["freeze"]), ("failing", None))
            self.assertGreater(until(), first["freeze"]["until"])
            self.assertIn(f"alert {later['id']} requests the freeze", ledger.resolve(first, "clear").stderr)

    def test_a_verdict_names_the_accounts_older_open_alerts_and_which_of_them_keep_it_frozen(self):
        with Ledger(rules(rule(), rule("small", "amount == 1"), rule("later", "amount == 2"))) as ledger:
            ledger.pay_each(shops := ledger.shops(1), 1)
            (unenforced,) = ledger.once()
            ledger.pay_each(shops)
            ledger.pay_each(shops, 2)
            first, later = ledger.once("--enforce")
            self.assertIn(f"alert {first['id']} requests the freeze", ledger.resolve(later, "clear").stderr)
            self.assertIn(
                f"alert {unenforced['id']} on this account has no verdict", ledger.resolve(first, "clear").stderr
            )
            self.assertEqual(ledger.frozen(shops), [])

    def test_of_two_alerts_with_an_order_each_a_verdict_on_the_later_lifts_nothing(self):
        with Ledger(rules()) as ledger:
            # Ids are random: until the later alert has the lower one.
            for amount, shop in enumerate(ledger.shops(30), 1):
                ledger.pay_each([shop], amount)
                ledger.put("rules.toml", rules(rule(f"first-{amount}", f"amount == {amount}"), per_hour=100))
                delay = Delay(ledger, "automatic freeze, by")
                watch = ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
                wait_for("the freeze that gets lost", lambda: watch.check_running() or delay.is_holding)
                watch.stop()
                (first,) = ledger.alerts()
                ledger.put("rules.toml", rules(rule(f"later-{amount}", f"amount == {amount}"), per_hour=100))
                (later,) = ledger.once("--enforce")
                self.assertTrue(first["freeze"] and later["freeze"])
                ledger.resolve(later, "clear")
                self.assertEqual(ledger.frozen([shop]), [shop])
                ledger.resolve(first, "clear")
                self.assertEqual(ledger.frozen([shop]), [])
                if int(later["id"]) < int(first["id"]):
                    break

    def test_a_start_judges_all_payments_before_it_lifts_a_freeze(self):
        with Ledger(rules(rule(), rule("larger", f"amount > {LARGE}"), duration="2s", per_hour=1)) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            (first,) = ledger.once("--enforce")
            ledger.pay_each(shops, LARGE + 1)
            wait_for("its end is due", lambda: is_past(first))
            ledger.once("--enforce")
            lifts = [control for control in ledger.controls(shops[0]) if "unfreezing" in control["flags"]]
            last_alert = ledger.http(f"GET /v1/transfers?ledger={ALERTS_LEDGER}&code=1", token="alerts")["transfers"][
                -1
            ]
            self.assertEqual([lift for lift in lifts if int(lift["timestamp"]) < int(last_alert["timestamp"])], [])

    def test_an_alert_that_comes_while_a_freeze_is_being_lifted_gets_its_own(self):
        with Ledger(rules(rule(), rule("larger", f"amount > {LARGE}"), per_hour=1)) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            (first,), delay = ledger.once("--enforce"), Delay(ledger, LIFT)
            clear = ledger.spawn(
                "jangbu-fraud",
                "resolve",
                first["id"],
                "--clear",
                **ledger.environment | dict(JANGBU_GRPC_ENDPOINTS=delay.address),
            )
            wait_for("the lift is on its way", lambda: clear.check_running() or delay.is_holding)
            ledger.pay_each(shops, LARGE + 1)
            self.assertEqual([alert["freeze"] for alert in ledger.once("--enforce")], [None])
            delay.release()
            clear.finish()
            ledger.once("--enforce")
            self.assertEqual(steps(ledger, shops[0]), ["freezing", "unfreezing", "freezing"])
            ledger.resolve(ledger.alerts()[0], "clear")
            ledger.once("--enforce")
            self.assertEqual(ledger.frozen(shops), [])

    def test_an_alert_just_after_a_lift_continues_the_freeze_and_is_not_reported_as_over_budget(self):
        with Ledger(rules(rule(), rule("larger", f"amount > {LARGE}"), per_hour=1)) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            (first,) = ledger.once("--enforce")
            ledger.resolve(first, "clear")
            ledger.pay_each(shops, LARGE + 1)
            self.assertNotIn("budget", ledger.fraud("watch", "--once", "--enforce").stderr)
            self.assertEqual(steps(ledger, shops[0]), ["freezing", "unfreezing", "freezing"])

    def test_a_repeated_verdict_does_not_claim_a_later_freeze(self):
        with Ledger(rules(rule(), rule("small", "amount == 1", action="alert"))) as ledger:
            ledger.pay_each(shops := ledger.shops(1), 1)
            (alert,) = ledger.once("--enforce")
            ledger.resolve(alert, "fraud")
            ledger.pay_each(shops)
            ledger.once("--enforce")
            self.assertIn("will expire", ledger.resolve(alert, "fraud").stderr)

    def test_a_host_whose_clock_is_ahead_lifts_nothing(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            ledger.once("--enforce")
            ahead = ledger.spawn(
                "faketime", "-f", "+8d", "jangbu-fraud", "watch", "--enforce", "--once", **ledger.environment
            )
            self.assertIn("clock", ahead.finish(1))
            self.assertEqual(ledger.frozen(shops), shops)

    def test_an_overdue_freeze_raises_an_alert_and_alerts_exits_with_3(self):
        with Ledger(rules(duration="1s", overdue_after="1s")) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            delay = Delay(ledger, LIFT)
            enforcer = ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
            wait_for("the lift", lambda: delay.is_holding)
            enforcer.stop()
            watch = ledger.watch()
            wait_for("the overdue freeze in the metrics", lambda: ledger.metrics(watch)["overdue_freezes"] == 1)
            alert, overdue = ledger.alerts(code=3)
            self.assertEqual((overdue["rule"], overdue["reasons"]["alert"]), ("overdue-freeze", alert["id"]))
            self.assertEqual(ledger.frozen(shops), shops)
            ledger.once("--enforce")
            self.assertEqual((ledger.frozen(shops), len(ledger.alerts())), ([], 2))

    def test_a_cleared_account_is_unfrozen_and_only_another_rule_freezes_it_again(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(2))
            cleared, _ = ledger.once("--enforce")
            ledger.resolve(cleared, "clear", "--note", "a wedding")
            self.assertEqual(ledger.frozen(shops), shops[1:])
            ledger.resolve(cleared, "clear", "--note", "a wedding")
            ledger.resolve(cleared, "fraud", code=7)
            self.assertEqual([int(alert["account"]) for alert in ledger.alerts()], shops[1:])
            self.assertIn(
                ("clear", "a wedding"), [(alert["verdict"], alert["note"]) for alert in ledger.alerts("--all")]
            )

            # A rule alerts once a day. In this time zone it is another one.
            text = (ledger.directory / "rules.toml").read_text()
            hours_behind = int(text.split("Etc/GMT")[1].split('"')[0])
            other = hours_behind + (-13 if hours_behind >= -1 else 14)
            text = text.replace(f"Etc/GMT{hours_behind:+}", f"Etc/GMT{other:+}")
            ledger.put("rules.toml", text)
            self.assertEqual([alert["freeze"] for alert in ledger.once("--enforce")], [None, None])
            self.assertEqual(ledger.frozen(shops), shops[1:])
            ledger.put("rules.toml", text + rule("another"))
            ledger.once("--enforce")
            self.assertEqual(ledger.frozen(shops), shops)

    def test_a_confirmed_fraud_stays_frozen_however_the_verdict_and_the_lift_interleave(self):
        with Ledger(rules(duration="2s", per_hour=100)) as ledger:
            ledger.pay_each(shops := ledger.shops(30))
            late, *others, early = ledger.once("--enforce")
            ledger.resolve(early, "fraud")
            ledger.resolve(early, "clear", code=7)
            wait_for("the end of all freezes is due", lambda: is_past(early))
            for _ in range(2):
                ledger.watch("--enforce")
            in_parallel(lambda alert: ledger.resolve(alert, "fraud"), others, 4)
            ends = ledger.ends()
            self.assertEqual((ends[shops[-1]], ends[shops[0]]), ("kept", "lifted"))
            ledger.resolve(late, "fraud")
            self.assertEqual((ledger.frozen(shops), set(ledger.ends().values())), (shops, {"kept"}))
            self.assertEqual(steps(ledger, shops[-1]), ["freezing", "linked+unfreezing", "freezing"])

    def test_a_lift_that_is_on_its_way_does_nothing_after_the_verdict_fraud(self):
        with Ledger(rules(duration="1s")) as ledger:
            shop, watch, delay = delay_lift(ledger)
            ledger.resolve(ledger.alerts()[0], "fraud")
            delay.release()
            wait_for("the instance is done with the freeze", lambda: ledger.metrics(watch)["freezes"] == 0)
            self.assertEqual(steps(ledger, shop), ["freezing", "linked+unfreezing", "freezing"])

    def test_a_persons_freeze_is_not_lifted(self):
        with Ledger(rules(duration="3s")) as ledger:
            before, refrozen, unfrozen, untouched = shops = ledger.shops(4)
            ledger.by_hand(before, "freezing")
            ledger.pay_each(shops)
            # It can't lift a freeze before the person has acted.
            delay = Delay(ledger, LIFT)
            watch = ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
            wait_for("the freezes", lambda: ledger.frozen(shops) == shops)
            watch.stop()
            ledger.by_hand(refrozen, "unfreezing", "freezing")
            ledger.by_hand(unfrozen, "unfreezing")
            ledger.resolve(next(alert for alert in ledger.alerts() if int(alert["account"]) == before), "clear")
            ledger.watch("--enforce")
            self.assertEqual(ledger.ends(), {refrozen: "taken_over", unfrozen: "taken_over", untouched: "lifted"})
            self.assertEqual(ledger.frozen(shops), [before, refrozen])
            self.assertEqual([len(steps(ledger, shop)) for shop in shops], [1, 3, 2, 2])

    def test_a_persons_freeze_that_comes_between_the_order_and_the_freeze_is_not_lifted(self):
        with Ledger(rules(duration="1s")) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            delay = Delay(ledger, "automatic freeze, by")
            ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
            wait_for("the freeze is on its way", lambda: delay.is_holding)
            ledger.by_hand(shops[0], "freezing")
            delay.release()
            self.assertEqual((ledger.ends(), steps(ledger, shops[0])), ({shops[0]: "taken_over"}, ["freezing"]))

    def test_a_persons_freeze_that_overtakes_the_lift_is_restored_even_by_another_instance(self):
        with Ledger(rules(duration="1s")) as ledger:
            shop, watch, delay = delay_lift(ledger)
            ledger.by_hand(shop, "unfreezing", "freezing")
            os.kill(watch.child.pid, signal.SIGSTOP)
            delay.release()
            wait_for("the lift has arrived", lambda: len(steps(ledger, shop)) == 4)
            watch.stop()
            ledger.once("--enforce")
            self.assertEqual((ledger.ends(), ledger.frozen([shop])), ({shop: "taken_over"}, [shop]))

    def test_a_lift_that_is_on_its_way_does_nothing_after_another_instance_has_seen_a_persons_freeze(self):
        with Ledger(rules(duration="1s")) as ledger:
            shop, watch, delay = delay_lift(ledger)
            ledger.by_hand(shop, "unfreezing", "freezing")
            ledger.once("--enforce")
            delay.release()
            wait_for("the instance is done with the freeze", lambda: ledger.metrics(watch)["freezes"] == 0)
            self.assertEqual(steps(ledger, shop), ["freezing", "unfreezing", "freezing"])


class Takeovers(unittest.TestCase):
    KEPT = ["freezing", "linked+unfreezing", "freezing"]

    def test_a_takeover_is_repeatable_gives_no_verdict_and_only_a_person_ends_it(self):
        with Ledger(rules()) as ledger:
            shop, other = shops = ledger.shops(2)
            ledger.pay_each(shops)
            alert, _ = ledger.once("--enforce")
            for _ in range(2):
                printed = json.loads(ledger.fraud("take-over", shop, "-o", "json").stdout)
                self.assertEqual(printed, dict(account=str(shop), alert=alert["id"]))
            ends = {int(it["account"]): it["freeze"]["end"] for it in ledger.alerts()}
            self.assertEqual(ends, {shop: "kept", other: None})

            self.assertIn("is frozen until", ledger.resolve(alert, "clear").stderr)
            ledger.once("--enforce")
            self.assertEqual(steps(ledger, shop), self.KEPT)
            ledger.by_hand(shop, "unfreezing")
            self.assertIn("isn't frozen", ledger.fraud("take-over", shop, code=7).stderr)
            self.assertEqual(ledger.frozen(shops), [other])

    def test_a_lift_that_is_on_its_way_does_nothing_after_a_takeover(self):
        with Ledger(rules(duration="1s")) as ledger:
            shop, watch, delay = delay_lift(ledger)
            ledger.fraud("take-over", shop)
            delay.release()
            wait_for("the instance is done with the freeze", lambda: ledger.metrics(watch)["freezes"] == 0)
            self.assertEqual((steps(ledger, shop), ledger.ends()), (self.KEPT, {shop: "kept"}))

    def test_a_takeover_that_the_lift_overtakes_fails_and_changes_nothing(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            (alert,), delay = ledger.once("--enforce"), Delay(ledger, "has taken the freeze over")
            environment = ledger.environment | dict(JANGBU_GRPC_ENDPOINTS=delay.address)
            takeover = ledger.spawn("jangbu-fraud", "take-over", str(shops[0]), **environment)
            wait_for("the takeover is on its way", lambda: takeover.check_running() or delay.is_holding)
            ledger.resolve(alert, "clear")
            delay.release()
            self.assertIn("isn't frozen", takeover.finish(7))
            self.assertEqual(steps(ledger, shops[0]), ["freezing", "unfreezing"])
            self.assertEqual(ledger.ends(), {shops[0]: "lifted"})

    def test_a_freeze_that_was_ordered_and_has_not_arrived_is_taken_over(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            delay = Delay(ledger, "automatic freeze, by")
            watch = ledger.watch("--enforce", JANGBU_GRPC_ENDPOINTS=delay.address)
            wait_for("the freeze that gets lost", lambda: watch.check_running() or delay.is_holding)
            watch.stop()
            ledger.fraud("take-over", shops[0])
            self.assertEqual(steps(ledger, shops[0]), self.KEPT)

    def test_an_account_without_an_automatic_freeze_is_left_as_it_is(self):
        with Ledger(rules()) as ledger:
            by_person, unfrozen, without_alert = shops = ledger.shops(3)
            ledger.by_hand(by_person, "freezing")
            ledger.pay_each([by_person, unfrozen])
            ledger.once("--enforce")
            ledger.by_hand(unfrozen, "unfreezing")
            for shop, state in [(by_person, "is frozen"), (unfrozen, "isn't frozen"), (without_alert, "isn't frozen")]:
                self.assertIn(f"account {shop} {state}", ledger.fraud("take-over", shop, code=7).stderr)
            self.assertEqual([steps(ledger, shop) for shop in shops], [["freezing"], ["freezing", "unfreezing"], []])


class Access(unittest.TestCase):
    def test_a_credential_that_can_move_money_and_another_secret_are_refused(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            ledger.jangbu("token", "create", "both", "--role", "writer", "--ledgers", "all", "--out", "both.token")
            for credential in (
                dict(JANGBU_TOKEN_FILE="service.token"),
                dict(JANGBU_FRAUD_ALERTS_TOKEN_FILE="both.token"),
            ):
                self.assertIn("can move money", ledger.fraud("watch", "--once", code=2, **credential).stderr)
            ledger.once("--enforce", code=5, JANGBU_TOKEN_FILE="all.token")
            (alert,) = ledger.once("--enforce")
            ledger.put("other.secret", os.urandom(32).hex())
            for command in (["watch", "--once", "--enforce"], ["alerts"], ["resolve", alert["id"], "--clear"]):
                ledger.fraud(*command, code=7, JANGBU_FRAUD_SECRET_FILE="other.secret")
            self.assertEqual(ledger.frozen(shops), shops)

    def test_rotated_tokens_need_no_restart(self):
        with Ledger(rules()) as ledger:
            shops = ledger.shops(1)
            watch = ledger.caught_up(ledger.watch("--enforce"))
            ledger.rotate_token("freezer", "freezer", LEDGER)
            ledger.rotate_token("alerts", "writer", ALERTS_LEDGER)
            ledger.pay_each(shops)
            wait_for("the freeze", lambda: watch.check_running() or ledger.frozen(shops))

    def test_forged_records_are_ignored(self):
        with Ledger(rules()) as ledger:
            frozen, victim = shops = ledger.shops(2)
            ledger.pay_each([frozen])
            (alert,) = ledger.once("--enforce")
            records = ledger.http(f"GET /v1/transfers?ledger={ALERTS_LEDGER}", token="alerts")["transfers"]

            def forge(record, **changes):
                fields = {
                    field: record[field]
                    for field in ("ledger", "code", "user_data_128", "user_data_64", "user_data_32", "memo")
                }
                return ledger.transfer(record["debit_account_id"], record["credit_account_id"], **fields | changes)

            copies = [
                forge(record, user_data_128="7", memo=record["memo"].replace(str(frozen), str(victim)))
                for record in records
            ]
            clear, end, unknown = (forge(records[0], code=code, memo="lifted") for code in (4, 5, 99))
            ledger.create(*copies, clear, end, unknown, token="alerts")
            self.assertEqual(ledger.once("--enforce"), [])
            self.assertEqual((ledger.alerts("--all"), ledger.frozen(shops)), ([alert], [frozen]))

    def test_a_writer_of_the_alerts_cannot_burn_a_records_id_by_closing_an_account(self):
        with Ledger(rules()) as ledger:
            ledger.pay_each(shops := ledger.shops(1))
            (alert,), accounts = (
                ledger.once("--enforce"),
                ledger.http(f"GET /v1/accounts?ledger={ALERTS_LEDGER}", token="alerts")["accounts"],
            )
            closing = ledger.transfer(
                *(account["id"] for account in accounts), ledger=ALERTS_LEDGER, flags=["pending", "closing_debit"]
            )
            ledger.create(closing, token="alerts")
            self.assertIn("closed", ledger.resolve(alert, "clear", code=7).stderr)
            ledger.create(
                closing | dict(id="7", pending_id=closing["id"], flags=["void_pending_transfer"]), token="alerts"
            )
            ledger.resolve(alert, "clear")
            self.assertEqual(ledger.frozen(shops), [])

    def test_records_that_a_restore_has_lost_cannot_be_created_again_with_another_content(self):
        with Ledger(rules()) as ledger, Ledger(rules()) as restored:
            ledger.pay_each(shops := ledger.shops(1))
            ledger.once("--enforce")
            restored.shops(1)
            restored.put("fraud.secret", (ledger.directory / "fraud.secret").read_text())
            restored.once()
            for record in ledger.http(f"GET /v1/transfers?ledger={ALERTS_LEDGER}", token="alerts")["transfers"]:
                copy = {field: value for field, value in record.items() if field not in ("timestamp", "flags")}
                restored.create(
                    copy | dict(memo=record["memo"].replace(f'"account":"{shops[0]}"', f'"account":"{PAYER}"')),
                    token="alerts",
                )
            restored.once("--enforce")
            self.assertEqual((restored.alerts("--all"), restored.frozen([PAYER])), ([], []))

    def test_the_id_of_a_freeze_that_a_restore_has_lost_cannot_be_taken_to_prevent_the_next(self):
        with Ledger(rules()) as ledger, Ledger(rules()) as restored:
            ledger.pay_each(shops := ledger.shops(1))
            ledger.once("--enforce")
            (freeze,) = ledger.controls(shops[0])
            restored.shops(1)
            restored.put("fraud.secret", (ledger.directory / "fraud.secret").read_text())
            restored.create(restored.transfer(PAYER, shops[0], LARGE) | dict(id=freeze["id"]))
            restored.once("--enforce")
            self.assertEqual(restored.frozen(shops), shops)

    def test_two_watched_ledgers_cannot_share_a_ledger_of_alerts(self):
        with Ledger(rules()) as ledger:
            ledger.once()
            ledger.put("rules.toml", rules().replace("ledger = 410", "ledger = 420"))
            self.assertIn("a separate alerts_ledger", ledger.fraud("alerts", code=7).stderr)


class Faults(unittest.TestCase):
    def test_payments_go_on_while_it_is_stopped_and_it_survives_the_leader(self):
        with Ledger(rules(), nodes=3) as ledger:
            first, second = shops = ledger.shops(2)
            watch = ledger.caught_up(ledger.watch("--enforce"))
            os.kill(watch.child.pid, signal.SIGSTOP)
            for amount in [1] * 50 + [LARGE]:
                ledger.pay_each([first], amount)
            self.assertEqual(ledger.frozen(shops), [])
            os.kill(watch.child.pid, signal.SIGCONT)
            wait_for("the first freeze", lambda: ledger.frozen(shops) == [first])
            nodes = json.loads(ledger.jangbu("dev", "status"))["nodes"]
            os.kill(next(node["pid"] for node in nodes if node["role"] == "Leader"), signal.SIGKILL)
            ledger.pay_each([second])
            wait_for("the second freeze", lambda: watch.check_running() or ledger.frozen(shops) == shops)
