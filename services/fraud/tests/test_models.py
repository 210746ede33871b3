"""Training and scoring, and the refusal of bad rules and files."""

import itertools
import json
import random
import time
import unittest

from harness import interrupt_pipeline
from watched import FILES, LEDGER, OWN, PAYMENT, SHOP, TRUST, WALLET, Files, Ledger, rule, rules

HEADER = "id,debit_account_id,credit_account_id,amount,ledger,code,timestamp"
DAYS, DAY_NS = 12, 86_400 * 10**9
SHOPS, WALLETS = range(100, 120), range(1_000, 1_100)
SUSPECT = rule("suspect", "amount >= 50000", action="alert")
TRAIN = ["train", "--until", "4d", "--out", "model.json"]


def write_payments(files):
    """Writes `FILES`, which end yesterday, and frauds.csv. Returns the payments, and the ids of the frauds.

    On each day the frauds are the payments to another shop. Most of them are large.
    """
    rng, payments, frauds = random.Random(1), [], set()
    # Midnight in the time zone of `rules`.
    first = (time.time_ns() // (DAY_NS // 24) - 12) * (DAY_NS // 24) - DAYS * DAY_NS
    for day, number in itertools.product(range(DAYS), range(150)):
        id, shop = len(payments) + 1, rng.choice(SHOPS)
        is_large = shop == SHOPS[day] and rng.random() < 0.8
        amount = rng.randrange(50_000, 90_000) if is_large else rng.randrange(1_000, 20_000)
        payments.append(
            (
                id,
                rng.choice(WALLETS),
                shop,
                amount,
                LEDGER,
                PAYMENT,
                first + day * DAY_NS + (number + 20) * DAY_NS // 200,
            )
        )
        if shop == SHOPS[day]:
            frauds.add(id)
    files.put_rows(
        "accounts.csv", "id,code,user_data_32", [(id, SHOP, 0) for id in SHOPS] + [(id, WALLET, 0) for id in WALLETS]
    )
    files.put_rows("transfers.csv", HEADER, payments)
    files.put_rows("frauds.csv", "id", [[id] for id in frauds])
    return payments, frauds


def average_precision(scores, frauds):
    """The mean, over the frauds, of the precision with the fraud's score as the threshold."""
    above = [[id in frauds for id in scores if scores[id] >= scores[fraud]] for fraud in frauds if fraud in scores]
    return sum(sum(hits) / len(hits) for hits in above) / len(above)


class Models(unittest.TestCase):
    def test_labels_train_a_model_whose_scores_use_no_later_payment(self):
        with Files(rules(SUSPECT)) as files:
            payments, frauds = write_payments(files)
            self.assertIn("training needs both", files.fraud(*TRAIN, *FILES, code=2).stderr)
            report = json.loads(files.fraud(*TRAIN, *FILES, "--labels", "frauds.csv").stdout)

            def score():
                options = ["--labels", "frauds.csv", "--model", "model.json", "--scores", "scores.csv", "--summary"]
                summary = json.loads(files.fraud("backtest", *FILES, *options).stdout)
                return {int(row["id"]): float(row["score"]) for row in files.rows("scores.csv")}, summary["model"]

            scores, quality = score()
            self.assertEqual(list(scores), [payment[0] for payment in payments])
            self.assertAlmostEqual(quality["auc_pr"], average_precision(scores, frauds))
            tested = dict(list(scores.items())[report["trained"]["payments"] :])
            self.assertEqual(report["tested"]["payments"], len(tested))
            self.assertAlmostEqual(report["tested"]["auc_pr"], average_precision(tested, frauds))
            self.assertTrue(0.7 < report["tested"]["auc_pr"] < 1, report)

            files.put_rows("transfers.csv", HEADER, payments[:1_000])
            files.put_rows("frauds.csv", "id", [])
            self.assertEqual(score()[0], dict(list(scores.items())[:1_000]))

            files.put("rules.toml", rules('[[signal]]\nname = "new"\nwhen = "amount > 1"\n'))
            self.assertIn("different signals", files.fraud("backtest", *FILES, "--model", "model.json", code=2).stderr)

    def test_an_interrupted_pipeline_trains_no_model(self):
        with Files(rules(SUSPECT)) as files:
            write_payments(files)
            train = ["jangbu-fraud", *TRAIN, "--csv", "pipe", "--accounts", "accounts.csv", "--labels", "frauds.csv"]
            interrupt_pipeline(files.directory, (files.directory / "transfers.csv").read_text(), *train)
            self.assertFalse((files.directory / "model.json").exists())

    def test_verdicts_train_a_model_that_alerts_with_reasons_and_never_freezes(self):
        with Ledger(rules(SUSPECT)) as ledger:
            payments, frauds = write_payments(ledger)
            ledger.load()
            cleared, *confirmed = ledger.once("--since", "30d")
            ledger.resolve(cleared, "clear")
            for alert in confirmed:
                ledger.resolve(alert, "fraud")
            report = json.loads(ledger.fraud(*TRAIN).stdout)
            after_first_day = [id for id in frauds if id > len(payments) // DAYS]
            self.assertEqual(report["trained"]["frauds"] + report["tested"]["frauds"], len(after_first_day))

            ledger.open(OWN, [TRUST])
            ledger.put("rules.toml", rules("[model]\nthreshold = 0.5\n"))
            alerts = ledger.once("--since", "30d", "--model", "model.json", "--enforce")
            self.assertTrue(alerts)
            for alert in alerts:
                self.assertEqual((alert["rule"], alert["action"], alert["freeze"]), ("model", "alert", None))
                self.assertGreaterEqual(alert["reasons"].pop("score"), 0.5)
                self.assertIn(len(alert["reasons"]), (1, 2, 3))
            # Frauds are large. Several features show that, such as the payee's sum of the hour.
            self.assertTrue(
                any(payments[int(alert["transfer"]) - 1][3] in alert["reasons"].values() for alert in alerts), alerts
            )
            self.assertEqual(ledger.frozen(SHOPS), [])


class BadInput(unittest.TestCase):
    def test_a_bad_rule_is_refused_with_its_line(self):
        for bad, marker, why in [
            (rule("bad", "amount >= (1"), "(1", "Syntax error"),
            (rule("bad", "payee.sum_2d > 1"), "sum_2d", "unknown feature payee.sum_2d"),
            (rule("bad", "amount < 0 && 5 * amount > 1"), "5 *", "5.0"),
            (rule("bad", "amount + 1.0"), "+ 1.0", "true or false"),
            (rule("bad", "[1.0].all(x, x < amount)"), ".all", "only features"),
            (rule("bad", "code == '3'"), "'3'", "a number"),
            (rule("bad", "nothing(amount)"), "nothing", "nothing"),
            (rule().replace('"large"', "'large'"), "'large'", "unique"),
            (rule("model"), '"model"', "unique"),
            (rule("bad") + "treshold = 1\n", "treshold", "unknown field"),
            (rule("bad", action="block"), "block", "unknown variant"),
        ]:
            text = rules(rule(), bad)
            with self.subTest(bad), Files(text) as files:
                error = files.fraud("watch", "--endpoints", "127.0.0.1:1", code=2).stderr
                line = text[: text.index(marker)].count("\n") + 1
                self.assertRegex(error, rf"rules.toml: .*line {line}\b")
                self.assertIn(why, error)

    def test_a_bad_row_is_refused_with_its_line_and_field(self):
        with Files(rules()) as files:
            first, second, *_ = write_payments(files)[0]
            for field, cell in [
                ("id", ""),
                ("debit_account_id", 99),
                ("amount", "-5"),
                ("ledger", LEDGER + 1),
                ("code", 70_000),
                ("code", 0),
                ("id", first[0]),
                ("amount", 2**128 - 1),
                ("timestamp", "noon"),
                ("timestamp", first[-1] - 1),
            ]:
                with self.subTest(field=field, cell=cell):
                    files.put_rows(
                        "transfers.csv",
                        HEADER,
                        [first, (dict(zip(HEADER.split(","), second)) | {field: cell}).values()],
                    )
                    self.assertIn(f"transfers.csv: line 3, {field}: ", files.fraud("backtest", *FILES, code=2).stderr)

    def test_files_as_spreadsheets_save_them_are_read_or_refused_with_the_cause(self):
        header = "id,timestamp,debit_account_id,credit_account_id,amount,code"
        first, second = (f"{id},2026-03-05T10:00:00Z,100,10,5000,{PAYMENT}" for id in (1, 2))
        with Files(rules()) as files:
            files.put("accounts.csv", f"\ufeffID;Code\r\n10;{SHOP}\r\n100;{WALLET}\r\n;\r\n")
            files.put("frauds.csv", "Id\tNote\n1\tstolen card\n")
            for text in [
                f"{header},Flags\n{first},pending\n{second},\n",
                f"{header}\n{first}\n".replace(",", ";"),
            ]:
                with self.subTest(text):
                    files.put("transfers.csv", text)
                    result = files.fraud("backtest", *FILES, "--labels", "frauds.csv", "--summary")
                    self.assertEqual(json.loads(result.stdout)["payments"], 1)
                    self.assertIn("frauds.csv: these columns aren't read: `Note`", result.stderr)

            files.put("transfers.csv", f'{header},memo\n{first},"Best Bakery\n{second},x\n')
            self.assertIn("line 2, a quoted cell is never closed", files.fraud("backtest", *FILES, code=2).stderr)

    def test_an_export_has_the_same_payments_as_the_files_that_were_imported(self):
        with Ledger(rules()) as ledger:
            write_payments(ledger)
            ledger.load()
            ledger.jangbu("export", "books", "--format", "csv")
            exported = ["--csv", "books/transfers.csv", "--accounts", "books/accounts.csv"]
            summaries = [ledger.fraud("backtest", *files, "--summary").stdout for files in (FILES, exported)]
            self.assertEqual(*summaries)

    def test_what_would_judge_nothing_or_the_wrong_days_is_refused(self):
        with Files(rules()) as files:
            first = write_payments(files)[0][0]
            self.assertIn(
                "--since: is in the future",
                files.fraud("watch", "--since", "2200-01-01", "--endpoints", "127.0.0.1:1", code=2).stderr,
            )
            files.put("rules.toml", rules(codes=[9]).replace("customers = [1, 2]", "customers = [9]"))
            self.assertIn("`customers`", files.fraud("backtest", *FILES, code=2).stderr)
            files.put_rows("transfers.csv", HEADER, [(*first[:-1], first[-1] // 10**9)])
            self.assertIn("--seconds-column", files.fraud("backtest", *FILES, code=2).stderr)
            files.put_rows("accounts.csv", "id,code,timestamp", [(1, 1, first[-1] // 10**9)])
            self.assertIn("accounts.csv: line 2, timestamp", files.fraud("backtest", *FILES, code=2).stderr)
