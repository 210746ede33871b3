"""End-to-end tests of `jangbu migrate` and `jangbu reconcile`."""

import csv
import hashlib
import json
import re
import shutil
import signal
import tempfile
import threading
import time
import unicodedata
import unittest
import uuid
from pathlib import Path

from bank import ACCOUNTS, FAILBACK, LEDGER, NO_REFUNDS, TRANSFERS, Bank, Load, balance, reads, scale_of
from harness import ROOT, run, wait_for
from postgresql import Proxy, Session, postgres

#: Beyond 64 bits and a double's precision, like the ids of Jangbu's libraries.
LARGE_ID = 2**127 + 1
#: The margin is what a busy machine may add to a pause.
PAUSE_MAX_S, MARGIN_S = 1, 1.5
#: The statements by which `cutover` locks the tables, and commits.
LOCKS, COMMIT = b"CREATE TRIGGER", b"CREATE TRIGGER.*COMMIT"
#: The statement by which `failback --finish` drops the write block, and its commit.
DROP, DROP_COMMIT = b"DROP SCHEMA", b"DROP SCHEMA.*COMMIT"
#: The advisory lock that `cutover` takes after its reconciliation.
PASS_LOCK = 0x6A61_6E67_6275_0002


def wait_for_transfer(bank, poller, id):
    wait_for(f"transfer {id} in the ledger", lambda: poller.check_running() or bank.has_transfer(id))


def copy_under_faults(bank, kills, open_s=0):
    """Copies and follows under load, while poller and leader are killed and a transaction holds an early position."""

    def catch_up():
        wait_for_transfer(bank, poller, load.wait_for_payments())

    load, poller = Load(bank), bank.start("run")
    wait_for_transfer(bank, poller, 1)
    poller.crash_and_restart()  # with more history than a request holds, in the middle of the copy
    catch_up()

    # It has only drawn a position, so it has no transaction id and is in no snapshot.
    slow, opened = Session(bank), time.monotonic()
    (position,) = slow("BEGIN; SELECT nextval('positions')")
    for _ in range(kills):
        catch_up()
        bank.jangbu("dev", "kill", "leader")
        bank.jangbu("dev", "restart")
        catch_up()
        poller.crash_and_restart()
    catch_up()
    while time.monotonic() < opened + open_s:
        catch_up()
    catch_up()
    slow(f"SELECT apply_payment({LARGE_ID}, 2, 3, 7, {position}); COMMIT")
    wait_for_transfer(bank, poller, LARGE_ID)
    assert reads(poller)[-1]["rows_read"] < bank.payments, "the watermark must spare the history"

    poller.stop()
    (bank.directory / "migrate.toml.state").unlink()
    poller = bank.start("run")
    catch_up()
    load.stop()
    poller.stop()
    bank.copy()
    bank.assert_equal(dated=bank.payments)


def plant_errors(bank):
    """Makes a complete copy differ in 100 transfers. Returns the lines that must be reported, as `named` does."""
    others = bank.wallets - 1
    duplicated, off_by_one, swapped, raised = (range(first, first + 20) for first in range(others + 1, others + 81, 20))
    dropped, raised = range(2**90, 2**90 + 20), raised[:10]
    lowered = [id + others for id in raised]

    def among(ids):
        return f"id IN ({', '.join(map(str, ids))})"

    bank.create(
        bank.sql(f"SELECT id + {2**100}, payer, payee, (amount * 100)::int FROM payments WHERE {among(duplicated)}")
    )
    for id in dropped:
        bank.sql(f"SELECT apply_payment({id}, 2, 3, 1)")
    bank.sql(f"UPDATE payments SET amount = amount + 0.01 WHERE {among([*off_by_one, *raised])}")
    bank.sql(f"UPDATE payments SET amount = amount - 0.01 WHERE {among(lowered)}")
    bank.sql(f"UPDATE payments SET payer = payee, payee = payer WHERE {among(swapped)}")

    lines = [("missing", id, "") for id in dropped] + [("extra", id + 2**100, "") for id in duplicated]
    lines += [("different", id, "amount") for id in [*off_by_one, *raised, *lowered]]
    lines += [("different", id, field) for id in swapped for field in ("debit_account_id", "credit_account_id")]
    ledger = {row["id"]: str(balance(row)) for row in bank.export()("accounts")}
    for row in bank.sql(
        "SELECT id, (wallets.balance * 100)::bigint, (sums.balance * 100)::bigint FROM wallets JOIN sums USING (id)"
    ):
        id, recorded, summed = row.split(",")
        if not recorded == summed == ledger[id]:
            lines.append(("balance", int(id), ""))
    return sorted(lines)


def named(report):
    return sorted(
        (line["kind"], int(line["id"]), line["field"] if line["kind"] == "different" else "")
        for line in report["differences"]
    )


def listed(bank):
    """The rows of differences.csv."""
    return list(csv.DictReader((bank.directory / "differences.csv").read_text("utf-8-sig").splitlines()))


def write_accepted(bank, rows, reason="known"):
    """Returns the file for `--accept`."""
    with open(bank.directory / "accepted.csv", "w", newline="") as file:
        writer = csv.DictWriter(file, rows[0])
        writer.writeheader()
        writer.writerows(row | dict(reason=reason) for row in rows)
    return file.name


def pay_in_jangbu(bank, count, first=LARGE_ID):
    others = bank.wallets - 1
    bank.create(f"{first + n},{2 + n % others},{2 + (n + 1) % others},{1 + n % 199}" for n in range(count))


def pay_in_another_ledger(bank, id):
    ledger = ["--ledger", LEDGER + 1, "--code", 1]
    for account in (61, 62):
        bank.jangbu("account", "create", "--id", account, *ledger)
    bank.jangbu("transfer", "create", "--id", id, "--from", 61, "--to", 62, "--amount", 1, *ledger)


def while_resumed(bank, write):
    """Lifts the suspension of writes only for the call of `write`."""
    bank.jangbu("resume", "writes")
    write()
    bank.jangbu("suspend", "writes")


def wait_for_count(bank, failback, count):
    wait_for(f"{count} payments in PostgreSQL", lambda: failback.check_running() or bank.count() >= count)


def cut_over_after(bank, action):
    """Starts `cutover`, and calls `action` between its reconciliation and its write block."""
    bank.sql(f"SELECT pg_advisory_lock({PASS_LOCK})")
    cutover = bank.start("cutover")
    wait_for("the wait for the lock", lambda: cutover.check_running() or bank.has_waiter("locktype = 'advisory'"))
    action()
    bank.sql(f"SELECT pg_advisory_unlock({PASS_LOCK})")
    return cutover


def intercept(bank, message, pattern, action):
    """Makes the next commands connect through a proxy that calls `action`, as in `Proxy.before`."""
    proxy = bank.enter_context(Proxy())
    proxy.before(message, pattern, action)
    bank.configure("owner", port=proxy.port)


def suspend(bank, pattern, step):
    """Starts a command, and returns it when it is suspended at the request that completes the pattern."""
    is_suspended = threading.Event()
    intercept(bank, "request", pattern, lambda: (command.child.send_signal(signal.SIGSTOP), is_suspended.set()))
    command = bank.start(step)
    wait_for("the suspension", lambda: command.check_running() or is_suspended.is_set())
    bank.configure("owner")
    return command


class Case(unittest.TestCase):
    def bank(self, **options):
        bank = Bank(**options)
        self.addCleanup(bank.close)
        return bank.__enter__()

    def copied_bank(self, **options):
        """With the role that may block writes."""
        bank = self.bank(**options)
        bank.configure("owner")
        bank.copy()
        return bank

    def bank_with_holds(self, **settings):
        """A copied bank whose wallets record what is `held`, and whose payments have `flags`."""
        bank = self.bank()
        bank.sql("ALTER TABLE wallets ADD held numeric(20, 2) DEFAULT 0; ALTER TABLE payments ADD flags text")
        accounts, transfers = (
            ACCOUNTS.replace(" FROM", ", held AS debits_pending FROM"),
            TRANSFERS.replace(" FROM", ", flags FROM"),
        )
        bank.configure("owner", accounts=accounts, transfers=transfers, **settings)
        bank.copy()
        return bank

    def assert_empty(self, bank):
        self.assertEqual(json.loads(bank.jangbu("account", "list", "--ledger", LEDGER)), [])


class Assess(Case):
    def problems(self, report):
        return sorted((problem["kind"], problem["record"], problem["key"]) for problem in report["problems"])

    def test_each_wrong_row_and_balance_is_named_and_nothing_is_written(self):
        bank = self.bank()
        report = bank.assess()
        self.assertEqual((report["problems"], report["end_balance_mismatches"], report["warnings"]), ([], [], []))
        self.assertEqual((report["control_totals"]["accounts"], report["control_totals"]["transfers"]), (20, 100))

        bank.sql("UPDATE wallets SET balance = balance + 0.01 WHERE id = 9")
        (wrong,) = bank.assess(code=3)["end_balance_mismatches"]
        self.assertEqual((wrong["key"], wrong["recorded"], wrong["balance"]), ("9", "100013.11", "100013.10"))

        bank.sql(
            """ALTER TABLE payments DROP CONSTRAINT payments_pkey;
            INSERT INTO payments VALUES (901, 2, 3, 'NaN'), (50, 2, 3, 1), (903, 2, 77, 1), (904, 2, 2, 1), (905, 2, 3, 1e9)"""
        )
        before = bank.dump()
        report = bank.assess(code=3)
        self.assertEqual(sorted(key for _, _, key in self.problems(report)), ["50", "901", "903", "904", "905"])
        problems = {problem["key"]: problem for problem in report["problems"]}
        for key, kind, reason in [
            ("50", "invalid", "id"),
            ("901", "invalid", "NaN"),
            ("903", "refused", "credit_account_not_found"),
            ("905", "refused", "exceeds_credits"),
        ]:
            self.assertEqual(problems[key]["kind"], kind)
            self.assertIn(reason, problems[key]["reason"])
        self.assertEqual(bank.dump(), before)
        self.assert_empty(bank)

    def test_a_row_whose_balance_does_not_add_up_is_named(self):
        bank = self.bank(payments=0)
        bank.sql(
            """ALTER TABLE payments ADD payee_balance numeric(20, 2);
            INSERT INTO wallets VALUES (1, true, -15), (2, false, 15);
            INSERT INTO payments (id, payer, payee, amount, payee_balance)
            VALUES (1, 1, 2, 1, 1), (2, 1, 2, 2, 3), (3, 1, 2, 3, 6.01), (4, 1, 2, 4, 10.01), (5, 1, 2, 5, NULL)"""
        )
        bank.configure(transfers=TRANSFERS.replace(" FROM", ", payee_balance AS credit_balance_after FROM"))
        report = bank.assess(code=3)
        self.assertEqual(self.problems(report), [("balance_after", "transfer", "3")])
        self.assertIn("6.01", report["problems"][0]["reason"])
        self.assertFalse([warning for warning in report["warnings"] if "Most likely" in warning])

        bank.sql("UPDATE payments SET seq = -seq")
        (warning,) = [warning for warning in bank.assess(code=3)["warnings"] if "Most likely" in warning]
        self.assertIn("`position`", warning)

    def test_text_and_a_position_that_cannot_be_followed_well_are_warned_of(self):
        bank = self.bank(payments=2_000)
        memo = "CASE id WHEN 70 THEN repeat('가', 86) ELSE repeat('가', 85) END"  # 255 bytes fit
        bank.configure(transfers=TRANSFERS.replace(" FROM", f", {memo} AS memo FROM"))
        report = bank.assess(code=3)
        self.assertEqual(self.problems(report), [("invalid", "transfer", "70")])
        (warning,) = report["warnings"]
        self.assertIn("erased", warning)

        bank.configure()
        bank.sql("DROP INDEX payments_by_seq")
        (warning,) = bank.assess()["warnings"]
        self.assertIn("index", warning)
        bank.sql("CREATE INDEX ON payments (seq); ALTER SEQUENCE positions CACHE 50")
        (warning,) = bank.assess()["warnings"]
        self.assertIn("positions", warning)

    def test_a_position_without_a_time_zone_is_warned_of(self):
        bank = self.bank()
        for type, is_warned in [("timestamptz", False), ("timestamp", True)]:
            bank.configure(transfers=TRANSFERS.replace("seq AS", f"created_at::{type} AS"))
            self.assertEqual("time zone" in "".join(bank.assess()["warnings"]), is_warned, type)

    def test_a_position_that_cannot_order_rows_is_refused(self):
        bank = self.bank()
        for position in ("md5(seq::text)::uuid", "seq::text", "created_at::date", "created_at::time", "seq::real"):
            bank.configure(transfers=TRANSFERS.replace("seq AS", f"{position} AS"))
            for command in (bank.migrate("assess", code=2), bank.copy(code=2)):
                self.assertIn("can't be used to distinguish new rows from old ones", command.stderr, position)
        self.assert_empty(bank)
        bank.configure()
        bank.sql("UPDATE payments SET seq = 999999 WHERE id = 20")
        self.assertIn("row 20 has the highest `position`", "".join(bank.assess()["warnings"]))
        bank.configure(transfers=TRANSFERS.replace("created_at AS timestamp, ", ""))
        self.assertIn("999999 is far above", "".join(bank.assess()["warnings"]))

    def test_a_later_row_with_the_position_of_the_watermark_is_copied(self):
        bank = self.copied_bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1, max(seq)) FROM payments")
        bank.copy()
        bank.assert_equal()

    def test_the_accounts_that_a_bad_account_has_funded_are_not_named(self):
        bank = self.bank()
        for accounts in (
            ACCOUNTS.replace("''", "'closed'"),
            ACCOUNTS.replace(f"{LEDGER} AS", f"{LEDGER} + may_overdraw::int AS"),
        ):
            bank.configure(accounts=accounts, **scale_of(LEDGER, LEDGER + 1))
            report = bank.assess(code=3)
            self.assertEqual(
                (self.problems(report), report["end_balance_mismatches"]), ([("refused", "transfer", "1")], [])
            )

    def test_a_position_in_the_future_is_named_and_hides_no_later_row(self):
        bank = self.bank()
        undated = TRANSFERS.replace("created_at AS timestamp, ", "")
        cases = [("created_at", "now() + interval '30 years'"), ("created_at", "'infinity'"), ("seq::numeric", "'NaN'")]
        for id, (column, future) in enumerate(cases, start=101):
            bank.configure(transfers=undated.replace("seq AS", f"CASE id WHEN 50 THEN {future} ELSE {column} END AS"))
            self.assertEqual(self.problems(bank.assess(code=3)), [("position", "transfer", "50")])
            bank.copy()
            bank.sql(f"SELECT apply_payment({id}, 2, 3, 1)")
            bank.copy()
            self.assertTrue(bank.has_transfer(id), future)

    def test_in_currency_scales_by_the_declaration_which_no_scale_may_contradict(self) -> None:
        bank = self.bank()
        bank.configure(scale=None, in_currency=True)
        self.assertIn(f"aren't declared: {LEDGER}", bank.copy(code=2).stderr)
        (bank.directory / "usd.toml").write_text(f'name = "usd"\nnumber = {LEDGER}\ncurrency = "USD"\ndecimals = 2\n')
        bank.jangbu("ledger", "apply", "usd.toml")
        bank.configure(scale=3)
        self.assertIn("is declared with 2 decimals", bank.copy(code=2).stderr)
        self.assert_empty(bank)
        bank.configure(scale=None, in_currency=True)
        bank.copy()
        bank.assert_equal()

    def test_a_bad_account_is_named_once(self):
        bank = self.bank()
        bank.sql("DELETE FROM wallets WHERE id = 9")
        # Wallet 1 has funded all the others.
        accounts = f"""SELECT id, code, balance + CASE id WHEN 1 THEN 0.001 ELSE 0 END AS balance,
            CASE id WHEN 5 THEN 'closed' ELSE flags END AS flags, CASE id WHEN 7 THEN 1 ELSE ledger END AS ledger
            FROM ({ACCOUNTS}) AS wallets"""
        bank.configure(accounts=accounts)
        self.assertIn("several undeclared ledgers: 1, 410", bank.copy(code=2).stderr)
        bank.configure(accounts=accounts, **scale_of(1, LEDGER))
        invalid, *refused = bank.assess(code=3)["problems"]
        self.assertEqual((invalid["record"], invalid["key"]), ("account", "1"))
        self.assertEqual(
            [problem["reason"].split(";")[0] for problem in refused],
            [
                "credit_account_already_closed (account 5)",
                "accounts_must_have_the_same_ledger (account 7)",
                "credit_account_not_found (account 9)",
            ],
        )
        bank.copy(code=2)
        self.assert_empty(bank)

    def test_a_refund_that_is_copied_as_a_payment_is_warned_of_and_differs_from_a_refund(self):
        bank = self.bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1); SELECT apply_payment(102, 3, 2, 1)")
        self.assertIn(NO_REFUNDS, bank.migrate("assess").stdout)
        original = ", CASE id WHEN 102 THEN 101 END AS original_id"
        bank.configure(
            transfers=TRANSFERS.replace(" FROM", f"{original}, CASE id WHEN 102 THEN 'refund' END AS flags FROM")
        )
        self.assertNotIn(NO_REFUNDS, bank.migrate("assess").stdout)
        bank.copy()
        bank.configure(transfers=TRANSFERS.replace(" FROM", ", NULL::text AS original_id FROM"))
        self.assertIn(("102", "flags"), [(it["key"], it["field"]) for it in bank.reconcile(code=3)["differences"]])

    def test_a_wrong_column_is_an_error_in_the_file(self):
        bank = self.bank()
        for column, reason in [("event_at", "`event_at` is unknown"), ("journal", "requires `signed_amount`")]:
            bank.configure(transfers=TRANSFERS.replace(" FROM", f", id AS {column} FROM"))
            result = bank.migrate("assess", code=2)
            self.assertIn("migrate.toml: transfers: ", result.stderr)
            self.assertIn(reason, result.stderr)
            self.assertNotIn("end_balance_mismatches", result.stdout)

    def test_a_mapping_that_cannot_be_read_gets_advice_for_a_query(self):
        bank = self.bank()
        for settings, advice in [
            (
                dict(transfers=TRANSFERS.replace("created_at AS", "'infinity'::timestamptz AS")),
                "return a timestamptz for this row",
            ),
            (dict(transfers=TRANSFERS.replace(" amount,", " amount::money,")), "`::numeric`"),
            (dict(transfers=TRANSFERS.replace(" amount,", " 1234567.89::real AS amount,")), "a cast would lose more"),
            ({"scale": None, "scale.978": 2}, "`scale` doesn't list ledger 410"),
        ]:
            bank.configure(**settings)
            self.assertIn(advice, bank.assess(code=3)["problems"][0]["reason"])
        bank.configure(write_block=["Pay-Svc.Wallet"])
        self.assertIn("double quotes", bank.migrate("assess", code=2).stderr)

    def test_a_refused_character_is_named_and_the_documented_expression_cures_every_memo(self):
        bank = self.bank()
        bank.sql("ALTER TABLE payments ADD note text")
        bank.sql("UPDATE payments SET note = chr((ARRAY[8232, 8235, 8296, 10, 133])[id::int]) WHERE id <= 5")
        bank.sql("UPDATE payments SET note = repeat(chr(128512), 100) WHERE id = 6")
        bank.configure(transfers=TRANSFERS.replace(" FROM", ", note AS memo FROM"))
        named = [
            problem["reason"].split()[-1] for problem in bank.assess(code=3)["problems"] if problem["kind"] == "invalid"
        ]
        self.assertEqual(named, ["U+2028", "U+202B", "U+2068", "U+000A", "U+0085", "400"])
        cure = re.search(r"```sql\n([^`]* AS memo)\n```", (ROOT / "docs/reference/migration.md").read_text("utf-8"))[1]
        bank.configure(transfers=TRANSFERS.replace(" FROM", f", {cure} FROM"))
        bank.assess()

    def test_bytes_that_are_not_utf8_are_named_by_row_and_column_with_a_cure(self):
        bank = self.bank(encoding="SQL_ASCII")
        bank.sql(r"ALTER TABLE payments ADD note text; UPDATE payments SET note = E'caf\xe9' WHERE id = 70")
        bank.configure(transfers=TRANSFERS.replace(" FROM", ", note AS memo FROM"))
        (problem,) = bank.assess(code=3)["problems"]
        self.assertEqual((problem["key"], problem["reason"].split(";")[0]), ("70", "memo: isn't valid UTF-8"))
        cure = problem["reason"].split("for example with ")[1].replace("COLUMN", "note")
        bank.configure(transfers=TRANSFERS.replace(" FROM", f", {cure} AS memo FROM"))
        bank.copy()
        self.assertIn("café", bank.jangbu("transfer", "show", 70))

    def test_text_in_another_unicode_form_is_pointed_out_and_makes_no_id_in_a_file(self):
        composed, decomposed = (unicodedata.normalize(form, "주문-17") for form in ("NFC", "NFD"))
        bank = self.bank()
        bank.configure(transfers=TRANSFERS.replace(" FROM", f", '{decomposed}' AS reference FROM"))
        self.assertIn("NFC", "".join(bank.assess()["warnings"]))
        bank.copy()
        bank.configure("owner", transfers=TRANSFERS.replace(" FROM", f", '{composed}' AS reference FROM"))
        self.assertIn("the ledger's text isn't in Unicode normalization form", bank.migrate("cutover", code=3).stderr)
        header = "Text,debit_account_id,credit_account_id,amount,ledger,code"
        for options, decomposed_code in ((["--id-from", "Text"], 0), (["--map", "id=Text", "--text-ids"], 2)):
            for text, code in ((composed, 0), (decomposed, decomposed_code)):
                (bank.directory / "rows.csv").write_text(f"{header}\n{text},2,3,1,{LEDGER},1\n", "utf-8")
                bank.command("jangbu", "import", "rows.csv", "--format", "csv", *options, code=code)

    def test_ids_that_are_too_narrow_for_failback_are_warned_of(self):
        (warning,) = self.bank(key="bigint").assess()["warnings"]
        self.assertIn("numeric(39)", warning)

    def test_an_encoding_that_lacks_characters_is_warned_of(self):
        (warning,) = self.bank(encoding="EUC_KR").assess()["warnings"]
        self.assertIn("EUC_KR", warning)

    def test_the_advice_says_with_which_of_several_rows_to_begin(self):
        bank = self.bank()
        bank.sql("INSERT INTO payments VALUES (901, 2, 3, 1e9), (902, 3, 4, 1e9)")
        self.assertIn("the first refused row", bank.migrate("assess", code=3).stderr)

    def test_a_union_of_filtered_branches_needs_only_their_index(self):
        bank = self.bank(payments=2_000)
        bank.configure(transfers=f"{TRANSFERS} WHERE payer = 1 UNION ALL {TRANSFERS} WHERE payer <> 1")
        self.assertEqual(bank.assess()["warnings"], [])
        bank.sql("DROP INDEX payments_by_seq")
        (warning,) = bank.assess()["warnings"]
        self.assertIn("index", warning)


class Source(Case):
    def test_a_query_cannot_write_even_with_a_role_that_may(self):
        bank = self.bank()
        bank.sql(
            "CREATE FUNCTION writes() RETURNS bool LANGUAGE sql AS 'UPDATE wallets SET balance = 0 RETURNING true'"
        )
        before = bank.dump()
        bank.configure("owner", transfers=f"{TRANSFERS} WHERE (SELECT writes())")
        for command in ("migrate assess", "migrate run --once", "reconcile", "migrate cutover"):
            self.assertIn("read-only", bank.command("jangbu", *command.split(), "migrate.toml", code=None).stderr)
        self.assertEqual(bank.dump(), before)

    def test_a_suspended_reader_loses_its_locks(self):
        bank = self.copied_bank()
        reader = suspend(bank, b"COPY", "assess")
        bank.sql("ALTER TABLE wallets ADD note text")
        reader.child.send_signal(signal.SIGCONT)
        reader.finish(4)

    def test_a_malformed_source_never_shows_its_password(self):
        for source in [
            "host=127.0.0.1 password=Top Secret=x",
            "postgresql+psycopg://bank:Secret@127.0.0.1/bank?sslmode=require",
            " postgres://bank:Secret@127.0.0.1/bank?sslmode=require",
        ]:
            with self.subTest(source), tempfile.TemporaryDirectory() as directory:
                Path(directory, "migrate.toml").write_text(f"source = '{source}'\naccounts = 'a'\ntransfers = 't'\n")
                refused = run("jangbu", "migrate", "assess", "migrate.toml", code=2, cwd=directory)
                self.assertNotIn("Secret", refused.stdout + refused.stderr)
                self.assertIn("source", refused.stderr)

    def test_a_linked_row_of_a_query_is_invalid(self):
        bank = self.bank()
        bank.configure(transfers=TRANSFERS.replace(" FROM", ", CASE id WHEN 70 THEN 'linked' END AS flags FROM"))
        self.assertRegex(bank.copy(code=2).stderr, "transfer 70.*linked")
        self.assert_empty(bank)

    def test_a_balancing_row_is_refused(self):
        bank = self.bank()
        bank.configure(transfers=TRANSFERS.replace("FROM payments", ", 'balancing_debit' AS flags FROM payments"))
        self.assertIn("balancing transfers can't be imported", bank.copy(code=2).stderr)

    def test_tls_accepts_only_a_certificate_of_the_named_ca(self):
        bank = self.bank()
        own, other = (str(postgres().directory / f"{name}-ca.crt") for name in ("server", "other"))
        bank.configure("remote", parameters="?sslmode=require")
        self.assertEqual(bank.assess(PGSSLROOTCERT=own)["control_totals"]["transfers"], 100)
        bank.configure("reader", parameters="?sslmode=require")  # PostgreSQL would let it fall back to plain text
        self.assertIn("certificate", bank.migrate("assess", code=None, PGSSLROOTCERT=other).stderr)
        bank.migrate("assess", code=None)

    def test_csv_files_are_assessed_copied_and_reconciled(self):
        bank = self.bank()

        def dump_files():
            for name, query in dict(a=ACCOUNTS, t=TRANSFERS.replace("SELECT id", "SELECT id AS nr")).items():
                bank.sql(f"\\copy ({query} ORDER BY 1) TO '{bank.directory / name}.csv' CSV HEADER\n")

        dump_files()
        options = ["--map", "id=nr", "--map", "timestamp=timestamp"]
        files = dict(accounts_file="a.csv", transfers_file="t.csv", import_options=options)
        bank.configure(source=None, accounts=None, transfers=None, write_block=None, failback=None, **files)
        self.assertEqual(bank.assess()["problems"], [])
        bank.migrate("run")
        bank.assert_equal(dated=100)
        self.assertEqual(bank.reconcile()["differences"], [])

        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        dump_files()
        report = bank.reconcile("--wait", "100ms", code=3)
        self.assertEqual(named(report), [("balance", 2, ""), ("balance", 3, ""), ("missing", 101, "")])
        self.assertEqual([line["line"] for line in report["differences"] if line["kind"] == "missing"], [102])


class Import(Case):
    def import_losing_a_response(self, bank, *arguments):
        """Imports through a connection that breaks after the transfers were created. Returns the report."""

        def break_connection():
            wait_for("the transfers", lambda: bank.has_transfer(100))
            raise OSError

        proxy = bank.enter_context(Proxy(int(bank.endpoints[0].split(":")[1])))
        proxy.before("response", rb"\A.{30000}", break_connection)  # only the request of transfers is that large
        bank.jangbu("token", "create", "importer", "--role", "writer", "--ledgers", "all", "--out", "importer.token")
        cluster = ["--endpoints", f"127.0.0.1:{proxy.port}", "--ca", "jangbu-dev/certs/client-authority.crt"]
        report = json.loads(bank.jangbu("import", *arguments, *cluster, "--token-file", "importer.token"))
        self.assertIsNone(proxy.trap)
        return report

    def test_its_own_retries_count_as_created(self):
        bank = self.bank()
        rows = "".join(f"{id},1,2,1,{LEDGER},1,{'m' * 255}\n" for id in range(1, 101))
        (bank.directory / "rows.csv").write_text(
            f"id,debit_account_id,credit_account_id,amount,ledger,code,memo\n{rows}"
        )
        (bank.directory / "accounts.csv").write_text(f"id,ledger,code\n1,{LEDGER},1\n2,{LEDGER},1\n")
        report = self.import_losing_a_response(bank, "rows.csv", "--format", "csv", "--accounts", "accounts.csv")
        self.assertEqual(report["loaded"]["transfers_created"], 100)
        self.assertEqual(report["loaded"]["transfers_existing"], 0)


class EffectiveTimes(Case):
    """Each tenth payment of the history counts 40 days before it was created."""

    def backdating_bank(self, **settings):
        bank = self.bank()
        bank.sql(
            """ALTER TABLE payments ADD event_at timestamptz NOT NULL DEFAULT now();
            UPDATE payments SET event_at = created_at - interval '40 days' * (id % 10 = 0)::int"""
        )
        bank.configure("owner", transfers=TRANSFERS.replace(" FROM", ", event_at AS effective_at FROM"), **settings)
        return bank

    def pay(self, bank, id, age):
        bank.sql(
            f"""BEGIN; SELECT apply_payment({id}, 2, 3, 1);
            UPDATE payments SET event_at = created_at - interval '{age}' WHERE id = {id}; COMMIT"""
        )

    def assert_same_effective_times(self, bank):
        source = bank.sql("SELECT id, (extract(epoch FROM event_at) * 1e6)::bigint FROM payments")
        ledger = [f"{row['id']},{int(row['effective_at']) // 1000}" for row in bank.export()("transfers")]
        self.assertEqual(sorted(ledger), sorted(source))

    def test_history_and_live_rows_keep_their_effective_times(self):
        bank = self.backdating_bank()
        poller = bank.start("run")
        wait_for_transfer(bank, poller, 100)
        self.pay(bank, 101, "40 days")
        self.pay(bank, 102, "0 days")
        wait_for_transfer(bank, poller, 102)
        poller.stop()
        self.assert_same_effective_times(bank)
        self.assertEqual(bank.reconcile()["differences"], [])

        bank.sql("UPDATE payments SET event_at = event_at - interval '1 day' WHERE id IN (7, 101)")
        expected = [("different", 7, "effective_at"), ("different", 101, "effective_at")]
        self.assertEqual(named(bank.reconcile(code=3)), expected)

    def test_a_row_in_the_future_or_with_user_data_64_is_named(self):
        bank = self.backdating_bank()
        bank.sql("UPDATE payments SET event_at = created_at + interval '1 day' WHERE id = 50")
        columns = ", event_at AS effective_at, (id = 60)::int AS user_data_64 FROM"
        bank.configure(transfers=TRANSFERS.replace(" FROM", columns))
        fields = {problem["key"]: problem["reason"].split(":")[0] for problem in bank.assess(code=3)["problems"]}
        self.assertEqual(fields, {"50": "effective_at", "60": "user_data_64"})

    def test_a_row_in_a_closed_period_stops_the_copy_and_burns_no_id(self):
        bank = self.backdating_bank()
        bank.copy()
        (yesterday,) = bank.sql("SELECT (extract(epoch FROM now() - interval '1 day') * 1e9)::bigint")
        bank.create([f"900,2,3,0,closing_period,{yesterday}"], ",flags,closed_until")
        bank.sql(
            """INSERT INTO wallets VALUES (50);
            INSERT INTO payments (id, payer, payee, amount, event_at)
            VALUES (101, 2, 50, 5, now() - interval '2 days'), (102, 50, 2, 5, now())"""
        )
        self.assertIn("period_closed", bank.copy(code=7).stderr)
        bank.sql("UPDATE payments SET event_at = created_at WHERE id = 101")
        bank.copy()
        self.assertTrue(bank.has_transfer(102))

    def test_failback_must_store_the_effective_time(self):
        bank = self.backdating_bank()
        bank.copy()
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 100, "--effective-at", "2020-01-31T23:59:59.999999999Z")
        self.assertIn("transfer 101", bank.finish(code=7).stderr)

        bank.sql(
            """CREATE FUNCTION apply_event(payment key, payer key, payee key, amount numeric, transfer json)
            RETURNS void LANGUAGE sql AS $$
                SELECT apply_payment(payment, payer, payee, amount);
                UPDATE payments SET event_at = timestamptz 'epoch' + interval '1 microsecond' * (coalesce(
                    transfer->>'effective_at', transfer->'leg'->>'effective_at', transfer->>'timestamp'
                )::bigint / 1000) WHERE id = payment
            $$"""
        )
        statement = "SELECT apply_event($1::key, $2::key, $3::key, $4::numeric, $6::json->'transfer')"
        transfers = TRANSFERS.replace(" FROM", ", event_at AS effective_at FROM")
        bank.configure("owner", transfers=transfers, failback=FAILBACK | dict(transfer=statement))
        bank.finish()
        self.assert_same_effective_times(bank)


class Run(Case):
    def test_a_live_copy_survives_kills_and_a_long_transaction(self):
        copy_under_faults(self.bank(wallets=200, payments=17_000, nodes=3), kills=1)

    def test_a_row_is_held_back_until_its_credit_has_come(self):
        bank = self.bank()
        spend_then_earn = (
            "INSERT INTO wallets VALUES ({0}); INSERT INTO payments VALUES ({0}1, {0}, 2, 5), ({0}2, 2, {0}, 5)"
        )
        bank.sql(spend_then_earn.format(50))
        self.assertEqual(bank.assess()["held_back"], 1)
        bank.copy()
        bank.sql(spend_then_earn.format(60))
        bank.copy()
        bank.assert_equal(dated=100)

    def test_a_refused_row_stops_the_poller_and_keeps_its_id_usable(self):
        bank = self.bank()
        poller = bank.start("run")
        wait_for_transfer(bank, poller, 100)
        bank.sql(
            """BEGIN; INSERT INTO wallets VALUES (50); SELECT apply_payment(777001, 2, 3, 1);
            INSERT INTO payments VALUES (777002, 50, 2, 5); COMMIT"""
        )
        self.assertIn("777002", poller.finish(7))
        self.assertFalse(bank.has_transfer(777001))

        bank.sql("INSERT INTO payments VALUES (777003, 2, 50, 'NaN')")
        self.assertIn("777003", bank.copy(code=2).stderr)
        bank.sql("UPDATE payments SET amount = 5 WHERE id = 777003")
        bank.copy()
        bank.assert_equal()

    def test_a_second_poller_is_refused_and_a_rescan_finds_rows_below_the_watermark(self):
        bank = self.bank()
        poller = bank.start("run")
        wait_for_transfer(bank, poller, 100)
        wait_for("the watermark", (bank.directory / "migrate.toml.state").exists)
        second = bank.migrate("run", code=7)
        self.assertEqual(second.stdout, "", "a second poller must not read")
        (session,) = bank.sql("SELECT DISTINCT pid FROM pg_locks WHERE locktype = 'advisory' AND granted")
        self.assertIn(f"session {session} of role reader", second.stderr)
        poller.stop()

        bank.sql("SELECT apply_payment(777001, 2, 3, 1, 5)")
        bank.copy()
        self.assertFalse(bank.has_transfer(777001))
        bank.copy("--rescan")
        bank.assert_equal()
        bank.sql("UPDATE payments SET amount = 2 WHERE id = 777001")
        self.assertIn("777001", bank.copy("--rescan", code=3).stderr)

    def test_a_first_copy_books_nothing_on_another_account_with_the_same_id(self):
        bank = self.bank()
        bank.jangbu("account", "create", "--id", 1, "--ledger", LEDGER, "--code", 9)
        self.assertIn("exists_with_different_code", bank.copy("--reset-timestamps", code=7).stderr)
        self.assertFalse(bank.has_transfer(1))

    def test_a_later_row_whose_id_another_ledger_has_is_not_skipped(self):
        bank = self.copied_bank()
        for id in 900, 901:
            bank.jangbu("account", "create", "--id", id, "--ledger", 7, "--code", 1)
        bank.jangbu(
            "transfer", "create", "--id", 101, "--from", 900, "--to", 901, "--amount", 1, "--ledger", 7, "--code", 1
        )
        bank.sql("SELECT apply_payment(101, 2, 3, 1); SELECT apply_payment(102, 2, 3, 1)")
        for _ in range(2):
            self.assertIn("another ledger has this id", bank.copy(code=7).stderr)
        self.assertFalse(bank.has_transfer(102))

    def test_the_history_is_not_copied_again_under_other_ids(self):
        bank = self.copied_bank()
        bank.configure(transfers=TRANSFERS.replace("SELECT id,", "SELECT id + 1000 AS id,"))
        for options in [], ["--reset-timestamps", "--rescan"]:
            self.assertIn("--allow-extra", bank.copy(*options, code=7).stderr)
        self.assertFalse(bank.has_transfer(1001))
        bank.copy("--reset-timestamps", "--allow-extra")
        self.assertTrue(bank.has_transfer(1001))

    def test_holds_are_not_copied_again_under_other_ids(self):
        bank = self.bank(payments=0)
        bank.sql(
            """ALTER TABLE payments ADD pending_id key, ADD flags text; INSERT INTO wallets VALUES (1, true), (2, true);
            INSERT INTO payments (id, payer, payee, amount, pending_id, flags)
            VALUES (1, 1, 2, 5, NULL, 'pending'), (2, 1, 2, 7, NULL, 'pending'), (3, 1, 2, 7, 2, 'void_pending_transfer')"""
        )
        transfers = TRANSFERS.replace(" FROM", ", pending_id, flags FROM")
        bank.configure(transfers=transfers)
        bank.copy("--reset-timestamps")
        # The voided hold must not hide the open one.
        bank.configure(transfers=transfers.replace("SELECT id,", "SELECT CASE id WHEN 1 THEN 1001 ELSE id END AS id,"))
        self.assertIn("--allow-extra", bank.copy("--reset-timestamps", code=7).stderr)
        self.assertFalse(bank.has_transfer(1001))

        # Another query has no watermark. The source's own holds stop nothing.
        bank.configure(transfers=f"{transfers} WHERE true")
        bank.sql("SELECT apply_payment(4, 1, 2, 1)")
        bank.copy("--reset-timestamps")
        self.assertTrue(bank.has_transfer(4))

    def test_a_database_setting_does_not_round_floats(self):
        bank = self.bank()
        bank.sql(f"ALTER DATABASE {bank.name} SET extra_float_digits = 0; SELECT apply_payment(101, 1, 2, 12345.67)")
        bank.configure(transfers=TRANSFERS.replace(" amount,", " amount::real AS amount,"))
        bank.copy()
        bank.reconcile()

    def test_the_watermark_is_not_used_with_another_search_path(self):
        bank = self.copied_bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1, 5)")  # below the watermark
        bank.configure(parameters="?options=-csearch_path%3Dpublic")
        bank.copy("--reset-timestamps")
        self.assertTrue(bank.has_transfer(101))

    def test_a_link_under_the_name_of_the_state_is_not_followed(self):
        bank = self.bank()
        key = bank.directory / "backup.key"
        key.write_text("secret")
        (bank.directory / "migrate.toml.state").symlink_to(key)
        self.assertIn("symbolic link", bank.copy(code=1).stderr)
        self.assertEqual(key.read_text(), "secret")

    def test_rows_that_a_restore_of_the_cluster_loses_within_a_pass_are_copied_again(self):
        bank = self.bank()
        proxy = bank.enter_context(Proxy())
        bank.configure(port=proxy.port)
        bank.copy()
        bank.jangbu("backup", "run", "backup", "--unencrypted")
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.copy()
        bank.sql("SELECT apply_payment(102, 2, 3, 1)")
        proxy.before("request", rb"pg_prepared_xacts", lambda: bank.restore("backup", node=2))
        self.assertIn("After a restore", bank.copy(code=7).stderr)
        bank.copy()
        bank.assert_equal()

    def test_rows_that_the_same_cluster_loses_within_a_pass_are_copied_again(self):
        """As after a node is started from a disk snapshot: the cluster's id stays."""
        bank = self.bank()
        proxy = bank.enter_context(Proxy())
        bank.configure(port=proxy.port)
        data = bank.directory / "jangbu-dev/node-1/data"
        earlier = bank.directory / "earlier"

        def copy_while_stopped(source, destination):
            bank.jangbu("dev", "stop")
            shutil.rmtree(destination, ignore_errors=True)
            shutil.copytree(source, destination)
            bank.jangbu("dev", "start")

        bank.copy()
        copy_while_stopped(data, earlier)
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.copy()
        bank.sql("SELECT apply_payment(102, 2, 3, 1)")
        proxy.before("request", rb"pg_prepared_xacts", lambda: copy_while_stopped(earlier, data))
        self.assertIn("lost rows", bank.copy(code=4).stderr)
        bank.copy()
        bank.assert_equal()

    def test_positions_that_a_restored_source_draws_again_are_read(self):
        bank = self.copied_bank()
        self.assertEqual(json.loads((bank.directory / "migrate.toml.state").read_text())["watermark"], "100")
        bank.sql(
            "DELETE FROM payments WHERE seq > 90; SELECT setval('positions', 90); SELECT apply_payment(101, 2, 3, 1)"
        )
        bank.copy()
        self.assertTrue(bank.has_transfer(101))

    def test_a_payment_that_is_older_than_a_copied_wallet_does_not_stop_the_poller(self):
        bank = self.bank()
        slow = Session(bank)
        slow("BEGIN; SELECT apply_payment(101, 2, 3, 1)")  # keeps the poller without a watermark
        poller = bank.start("run")
        wait_for_transfer(bank, poller, 100)
        wait_for("an old transaction", lambda: slow("SELECT clock_timestamp() > now() + '1 s'") == ["t"])
        bank.sql("INSERT INTO wallets VALUES (50)")
        wait_for("wallet 50 in the ledger", lambda: poller.check_running() or len(reads(poller)) > 1)
        self.assertEqual((reads(poller)[1]["accounts_created"], reads(poller)[1]["watermark"]), (1, None))
        slow("COMMIT")
        wait_for_transfer(bank, poller, 101)

    def test_a_payment_that_is_older_than_a_copied_wallet_does_not_stop_a_restart(self):
        bank = self.copied_bank()
        bank.sql("INSERT INTO wallets VALUES (50)")
        bank.copy()
        bank.sql(
            "SELECT apply_payment(101, 2, 3, 1); UPDATE payments SET created_at = now() - interval '1 minute' WHERE id = 101"
        )
        (bank.directory / "migrate.toml.state").unlink()
        bank.copy()
        bank.assert_equal(dated=100)

    def test_dates_are_given_up_only_on_request(self):
        bank = self.bank()
        bank.pay(1)  # in another ledger
        self.assertTrue(any("--reset-timestamps" in warning for warning in bank.assess()["warnings"]))
        self.assertIn("--reset-timestamps", bank.copy(code=7).stderr)
        self.assert_empty(bank)
        bank.copy("--reset-timestamps")
        self.assertEqual(bank.reconcile()["differences"], [])


class Reconcile(Case):
    def test_exactly_the_planted_errors_are_named_and_can_be_accepted(self):
        bank = self.bank(wallets=200, payments=1_000)
        bank.copy()
        bank.reconcile()
        self.assertFalse((bank.directory / "differences.csv").exists())

        planted = plant_errors(bank)
        before = bank.dump(), bank.jangbu("events", "--latest-cursor")
        self.assertEqual(named(bank.reconcile("--wait", "100ms", code=3)), planted)
        self.assertEqual((bank.dump(), bank.jangbu("events", "--latest-cursor")), before)
        rows = listed(bank)
        self.assertEqual(len(rows), len(planted))

        def accept(rows, code, reason="known"):
            file = write_accepted(bank, rows, reason)
            return bank.command(
                "jangbu", "reconcile", "migrate.toml", "--wait", "100ms", "--accept", file, code=code
            ).stdout

        self.assertEqual(json.loads(accept(rows, code=0))["accepted"], len(planted))
        accept(rows, code=None, reason="")
        left = json.loads(accept([row for row in rows if row["field"] != "debit_account_id"], code=3))
        self.assertEqual(named(left), [line for line in planted if line[2] == "debit_account_id"])

        # An accepted difference doesn't cover a larger one.
        _, id, _ = next(line for line in planted if line[2] == "amount")
        bank.sql(f"UPDATE payments SET amount = amount + 1 WHERE id = {id}")
        self.assertIn(("different", id, "amount"), named(json.loads(accept(rows, code=3))))

    def test_a_row_whose_balance_does_not_add_up_prevents_the_write_block_until_it_is_accepted(self):
        bank = self.bank(payments=0)
        bank.sql(
            """ALTER TABLE payments ADD payee_balance numeric(20, 2);
            INSERT INTO wallets VALUES (1, true, -3), (2, false, 3);
            INSERT INTO payments (id, payer, payee, amount, payee_balance) VALUES (1, 1, 2, 1, 1), (3, 1, 2, 2, 53)"""
        )
        bank.configure("owner", transfers=TRANSFERS.replace(" FROM", ", payee_balance AS credit_balance_after FROM"))
        warning = bank.copy().stderr
        (line,) = bank.reconcile(code=3)["differences"]
        self.assertEqual((line["kind"], line["record"], line["key"]), ("balance", "transfer", "3"))
        self.assertRegex(warning, "warning: transfer 3.*53.00")
        bank.migrate("cutover", code=3)
        bank.sql(
            """INSERT INTO payments (id, payer, payee, amount, payee_balance) VALUES (4, 1, 2, 1, 54);
            UPDATE wallets SET balance = balance + sign(balance)"""
        )
        self.assertNotIn("warning", bank.copy().stderr)
        bank.migrate("cutover", "--accept", write_accepted(bank, listed(bank)))

    def test_an_account_that_only_the_ledger_has_closed_differs_unless_a_transfer_closed_it(self):
        bank = self.bank()
        bank.sql(
            """ALTER TABLE wallets ADD flags text; ALTER TABLE payments ADD flags text;
            INSERT INTO wallets (id, flags) VALUES (50, 'closed'), (51, NULL);
            INSERT INTO payments VALUES (101, 51, 2, 0, now(), 101, 'pending|closing_debit')"""
        )
        accounts = f"SELECT id, {LEDGER} AS ledger, 1 AS code, flags, balance FROM wallets"
        bank.configure(accounts=accounts, transfers=TRANSFERS.replace(" FROM", ", flags FROM"))
        bank.copy()
        bank.reconcile()
        bank.sql("UPDATE wallets SET flags = NULL")
        self.assertEqual(named(bank.reconcile(code=3)), [("different", 50, "flags")])

    def test_differences_are_written_through_a_link_only_if_the_user_names_it(self):
        bank = self.copied_bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        target = bank.directory / "backup.key"
        target.touch()
        for options, is_written in [([], False), (["--out", "differences.csv"], True)]:
            (bank.directory / "differences.csv").unlink(missing_ok=True)
            (bank.directory / "differences.csv").symlink_to(target)
            bank.reconcile("--wait", "100ms", *options, code=3)
            self.assertEqual(len(listed(bank)), 3)
            self.assertEqual("missing" in target.read_text(), is_written)

    def test_a_clean_run_empties_the_differences_of_an_earlier_one(self):
        bank = self.copied_bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.reconcile("--wait", "100ms", code=3)
        self.assertEqual(len(listed(bank)), 3)
        bank.copy()
        bank.reconcile()
        self.assertEqual(listed(bank), [])

    def test_five_runs_under_load_name_nothing(self):
        bank = self.bank()
        load, poller = Load(bank), bank.start("run")
        wait_for_transfer(bank, poller, 100)
        counts = set()
        for _ in range(5):
            load.wait_for_payments()
            report = bank.reconcile()
            self.assertEqual(report["differences"], [])
            counts.add(report["control_totals"]["transfers"])
        self.assertEqual(len(counts), 5)


class Cutover(Case):
    def test_under_load_it_leaves_equal_books_and_ends_the_poller(self):
        bank = self.copied_bank()
        load, poller = Load(bank), bank.start("run")
        wait_for_transfer(bank, poller, load.wait_for_payments())
        report = json.loads(bank.migrate("cutover").stdout)
        self.assertEqual((report["write_blocked"], report["already"], report["accounts_compared"]), (True, False, 20))
        poller.finish()
        bank.assert_equal(dated=100)
        self.assertLess(load.stop(), 5 + MARGIN_S)
        bank.assert_equal()
        self.assertTrue(json.loads(bank.migrate("cutover").stdout)["already"])
        self.assertIn("write-blocked", bank.copy("--rescan", code=7).stderr)

    def test_a_hold_that_escapes_the_poller_shows_in_the_pending_debits(self):
        bank = self.bank_with_holds()
        hold = "UPDATE wallets SET held = 5 WHERE id = 17; INSERT INTO payments VALUES (101, 17, 3, 5, now(), 1, 'pending')"
        self.assertRegex(cut_over_after(bank, lambda: bank.sql(hold)).finish(3), "account 17.*debits_pending")
        self.assertFalse(bank.has_write_block())
        bank.copy("--rescan")
        self.assertEqual(json.loads(bank.migrate("cutover").stdout)["accounts_with_holds"], 2)

    def test_accepted_pending_debits_cover_only_the_same_difference(self):
        bank = self.bank_with_holds()
        file = bank.directory / "accepted.csv"
        file.write_text(
            "kind,record,key,id,line,field,source,ledger,recorded,difference,reason\n"
            "held,account,2,2,,debits_pending,,0.00,0.01,0.01,known\n"
        )
        bank.sql("UPDATE wallets SET held = 900 WHERE id = 2")
        self.assertIn("held account 2", bank.migrate("cutover", "--accept", file, code=3).stderr)
        bank.sql(
            "UPDATE wallets SET held = 5.01 WHERE id = 2; INSERT INTO payments VALUES (101, 2, 3, 5, now(), 101, 'pending')"
        )
        bank.copy()
        bank.migrate("cutover", "--accept", file)

    def test_accounts_that_differ_after_the_reconciliation_prevent_the_write_block(self):
        bank = self.copied_bank()

        def diverge():
            for id, ledger in [(21, LEDGER + 1), (22, LEDGER)]:  # another client takes the ids first
                bank.jangbu("account", "create", "--id", id, "--ledger", ledger, "--code", 1)
            bank.sql("INSERT INTO wallets VALUES (21), (22); UPDATE wallets SET may_overdraw = true WHERE id = 5")

        output = cut_over_after(bank, diverge).finish(3)
        for difference in ("missing account 21", "different account 22", "different account 5"):
            self.assertIn(difference, output)
        self.assertFalse(bank.has_write_block())

    def test_an_account_that_is_paid_and_deleted_just_before_the_locks_prevents_the_write_block(self):
        bank = self.copied_bank()
        # So late that the payment is among the last rows, which then name the account.
        intercept(
            bank,
            "request",
            LOCKS,
            lambda: bank.sql("SELECT apply_payment(101, 2, 5, 1); DELETE FROM wallets WHERE id = 5"),
        )
        self.assertIn("extra account 5", bank.migrate("cutover", "--pause-max", "1m", code=3).stderr)
        self.assertFalse(bank.has_write_block())

    def test_a_last_hold_whose_id_is_taken_in_another_ledger_prevents_the_write_block(self):
        bank = self.bank()
        bank.sql("ALTER TABLE payments ADD flags text")  # no balance shows a hold
        bank.configure("owner", transfers=TRANSFERS.replace(" FROM", ", flags FROM"))
        bank.copy()
        pay_in_another_ledger(bank, 101)
        cutover = cut_over_after(
            bank, lambda: bank.sql("INSERT INTO payments VALUES (101, 2, 3, 5, now(), 101, 'pending')")
        )
        self.assertIn("missing transfer 101", cutover.finish(3))
        self.assertFalse(bank.has_write_block())

    def test_a_last_row_that_changes_just_before_the_locks_prevents_the_write_block(self):
        bank = self.copied_bank()
        Session(bank)("BEGIN; SELECT nextval('positions')")  # keeps the next row above the watermark
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.copy()
        intercept(bank, "request", LOCKS, lambda: bank.sql("UPDATE payments SET amount = 2 WHERE id = 101"))
        self.assertIn("different transfer 101", bank.migrate("cutover", "--pause-max", "1m", code=3).stderr)
        self.assertFalse(bank.has_write_block())

    def test_accepted_differences_of_accounts_and_of_the_last_rows_let_it_through(self):
        bank = self.copied_bank()
        pay_in_another_ledger(bank, 102)
        Session(bank)("BEGIN; SELECT nextval('positions')")  # keeps the next rows above the watermark
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.copy()
        bank.sql(
            """UPDATE payments SET amount = 2 WHERE id IN (50, 101); SELECT apply_payment(102, 2, 3, 1);
            UPDATE wallets SET may_overdraw = true WHERE id = 5"""
        )
        differences = [line[:2] for line in named(bank.reconcile("--wait", "100ms", code=3)) if line[0] != "balance"]
        self.assertEqual(differences, [("different", 5), ("different", 50), ("different", 101), ("missing", 102)])
        bank.migrate("cutover", "--accept", write_accepted(bank, listed(bank)))
        self.assertTrue(bank.has_write_block())

    def test_the_write_block_serves_only_its_queries_until_others_are_adopted(self):
        bank = self.copied_bank()
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 100)
        bank.configure("owner", transfers=f"{TRANSFERS} WHERE amount > 0")
        for command in (["run", "--once"], ["cutover"], ["failback", "--finish"], ["failback"]):
            refusal = bank.migrate(*command, code=7).stderr
            self.assertIn("different queries", refusal)
        self.assertEqual((bank.count(), bank.has_write_block()), (100, True))
        bank.sql(re.search(r"UPDATE jangbu_migration.*?'.*?'", refusal)[0])
        bank.finish()
        bank.assert_equal()

    def test_a_hold_of_another_client_after_the_reconciliation_prevents_the_write_block(self):
        bank = self.copied_bank()
        cutover = cut_over_after(bank, lambda: bank.transfer(777001, 2, 3, 100, "--pending"))
        self.assertIn("transfer 777001", cutover.finish(3))
        self.assertFalse(bank.has_write_block())

    def test_an_account_of_another_client_after_the_reconciliation_prevents_the_write_block(self):
        bank = self.copied_bank()
        cutover = cut_over_after(
            bank, lambda: bank.jangbu("account", "create", "--id", 777001, "--ledger", LEDGER, "--code", 1)
        )
        self.assertIn("account 777001", cutover.finish(3))
        self.assertFalse(bank.has_write_block())

    def test_offsetting_payments_of_another_client_just_before_the_locks_prevent_the_write_block(self):
        bank = self.copied_bank()
        intercept(bank, "request", LOCKS, lambda: bank.create(["777001,2,3,100", "777002,3,2,100"]))
        self.assertRegex(
            bank.migrate("cutover", "--pause-max", "1m", code=3).stderr, "(?s)transfer 777001.*transfer 777002"
        )
        self.assertFalse(bank.has_write_block())

    def test_it_outlasts_an_autovacuum_of_a_write_blocked_table(self):
        bank = self.copied_bank()
        bank.configure("owner", write_block=["wallets", "payments", "journal"])
        throttled = "fillfactor = 10, autovacuum_vacuum_cost_delay = 100, autovacuum_vacuum_cost_limit = 1"
        # A session that ends reports its rows to autovacuum at once.
        run(
            "psql",
            "-X",
            "-c",
            f"CREATE TABLE journal WITH ({throttled}) AS SELECT generate_series(1, 50000)",
            bank.address,
        )
        self.addCleanup(postgres().administer, "ALTER SYSTEM RESET autovacuum_naptime", "SELECT pg_reload_conf()")
        postgres().administer("ALTER SYSTEM SET autovacuum_naptime = 1", "SELECT pg_reload_conf()")
        wait_for(
            "autovacuum",
            lambda: bank.count("pg_locks WHERE relation = 'journal'::regclass AND mode ~ 'UpdateExclusive'"),
        )
        bank.migrate("cutover")
        self.assertTrue(bank.has_write_block())

    def test_a_table_of_accounts_outside_the_write_block_is_refused_unless_it_is_listed(self):
        bank = self.bank()
        bank.configure("owner", write_block=["payments"])
        self.assertIn("reads wallets", bank.migrate("cutover", "--dry-run", code=2).stderr)
        bank.configure("owner", write_block=["payments"], writable=["wallets"])
        bank.migrate("cutover", "--dry-run")
        bank.configure("owner", write_block=["wallets"], writable=["payments"])
        self.assertIn("reads payments", bank.migrate("cutover", "--dry-run", code=2).stderr)

    def test_writable_tables_are_named_as_in_sql(self):
        bank = self.bank()
        bank.sql('CREATE TABLE "Kinds" AS SELECT 1 AS kind')
        transfers = f'{TRANSFERS} WHERE EXISTS (TABLE "Kinds")'
        bank.configure("owner", transfers=transfers, writable=["Kinds"])
        self.assertIn("with double quotes", bank.migrate("assess", code=2).stderr)
        bank.configure("owner", transfers=transfers, writable=['public."Kinds"'])
        bank.migrate("cutover", "--dry-run")

    def test_a_trigger_that_replication_would_bypass_is_not_a_write_block(self):
        bank = self.copied_bank()
        bank.migrate("cutover")
        bank.sql("ALTER TABLE payments ENABLE TRIGGER jangbu_write_block")
        self.assertIn("payments accepts writes", bank.migrate("cutover", code=7).stderr)

    def test_a_table_that_a_function_reads_after_the_first_row_is_refused(self):
        bank = self.bank()
        bank.sql("CREATE TABLE fees (LIKE payments)")
        bank.sql(
            "CREATE FUNCTION all_fees() RETURNS SETOF fees LANGUAGE plpgsql AS 'BEGIN RETURN QUERY TABLE fees; END'"
        )
        bank.configure("owner", transfers=f"{TRANSFERS} UNION ALL {TRANSFERS.replace('payments', 'all_fees()')}")
        self.assertIn("reads fees", bank.migrate("cutover", "--dry-run", code=2).stderr)

    def test_the_statements_of_failback_are_checked_before_the_write_block(self):
        bank = self.copied_bank()
        bank.configure("owner", failback=dict(transfer="SELECT misspelled($1)"))
        self.assertIn("failback.transfer", bank.migrate("cutover", code=2).stderr)
        self.assertFalse(bank.has_write_block())
        bank.configure("owner", failback=dict(transfer=FAILBACK["transfer"]))
        self.assertIn("no statement `account`", bank.migrate("cutover").stderr)

    def test_a_publication_of_all_tables_is_warned_of_with_the_table_that_subscribers_need(self):
        bank = self.copied_bank()
        publications = "CREATE PUBLICATION everything FOR ALL TABLES; CREATE PUBLICATION one FOR TABLE wallets"
        run("psql", "-X", "-c", publications, postgres().address(bank.name, "postgres"))
        warning = re.compile(r"warning: publication (\w+) .*(CREATE SCHEMA.*)")
        warnings = warning.findall(bank.migrate("cutover", "--dry-run").stderr)
        self.assertEqual([name for name, _ in warnings], ["everything"])
        columns = "SELECT column_name, data_type FROM information_schema.columns WHERE table_schema = 'jangbu_migration' ORDER BY 1"
        advised = bank.sql(f"BEGIN; {warnings[0][1]}; {columns}; ROLLBACK")
        self.assertEqual(warning.findall(bank.migrate("cutover").stderr), warnings)
        self.assertEqual(bank.sql(columns), advised)

    def test_the_outcome_stays_unknown_while_its_commit_waits_for_a_standby(self):
        bank = self.copied_bank()
        postgres().administer(f"ALTER DATABASE {bank.name} SET synchronous_commit = off")  # not for the write block
        release = ["ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()"]
        self.addCleanup(postgres().administer, *release)
        postgres().administer("ALTER SYSTEM SET synchronous_standby_names = absent", "SELECT pg_reload_conf()")
        wait_for("the setting", lambda: bank.sql("SHOW synchronous_standby_names") == ["absent"])
        postgres().administer("CHECKPOINT")  # the checkpointer puts the setting into effect
        bank.migrate("cutover", code=6)
        self.assertIn("may still commit", bank.migrate("cutover", code=6).stderr)
        failback = bank.start("failback", "--finish")
        wait_for(
            "`failback` waits for the outcome",
            lambda: failback.check_running() or "may still commit" in failback.output(),
        )
        failback.stop()
        postgres().administer(*release)
        wait_for("the write block", lambda: bank.count("pg_namespace WHERE nspname = 'jangbu_migration'"))
        self.assertTrue(json.loads(bank.migrate("cutover").stdout)["already"])

    def test_queries_that_read_only_materialized_views_are_refused(self):
        bank = self.bank()
        bank.sql(f"CREATE MATERIALIZED VIEW accounts AS {ACCOUNTS}; CREATE MATERIALIZED VIEW transfers AS {TRANSFERS}")
        bank.configure("owner", accounts="TABLE accounts", transfers="TABLE transfers")
        bank.copy()
        self.assertIn("reads transfers", bank.migrate("cutover", code=2).stderr)
        self.assertFalse(bank.has_write_block())

    def test_a_query_may_read_the_write_blocked_table_through_a_function(self):
        bank = self.bank()
        bank.sql(
            "CREATE FUNCTION history() RETURNS SETOF payments LANGUAGE plpgsql AS 'BEGIN RETURN QUERY TABLE payments; END'"
        )
        bank.configure("owner", transfers=TRANSFERS.replace("FROM payments", "FROM history()"))
        bank.copy()
        bank.migrate("cutover")
        self.assertTrue(bank.has_write_block())

    def test_the_write_block_stops_every_write_of_the_owner(self):
        bank = self.copied_bank()
        bank.sql(
            """CREATE TABLE journal (n int) PARTITION BY RANGE (n);
            CREATE TABLE journal_all PARTITION OF journal DEFAULT; INSERT INTO journal VALUES (1)"""
        )
        bank.configure("owner", write_block=["wallets", "payments", "journal"])
        before = bank.dump()
        self.assertIn("jangbu_write_block", bank.migrate("cutover", "--dry-run").stdout)
        self.assertEqual(bank.dump(), before)

        bank.migrate("cutover")
        before = bank.dump()
        for statement in [
            "SELECT apply_payment(101, 2, 3, 1)",
            "INSERT INTO payments VALUES (101, 2, 3, 1, now(), 101)",
            "UPDATE wallets SET balance = 0",
            "DELETE FROM payments",
            "TRUNCATE payments",
            "INSERT INTO journal VALUES (2)",
            "INSERT INTO journal_all VALUES (2)",
            "DELETE FROM journal_all",
            "TRUNCATE journal_all",
        ]:
            self.assertIn("jangbu", run("psql", "-X", "-c", statement, bank.address, code=1).stderr.lower())
        self.assertEqual(bank.dump(), before)


class Stranger(Case):
    """The role `reader` can create objects, and tries to write through the migration."""

    def setUp(self):
        self.source = self.copied_bank()
        self.source.sql(f"GRANT CREATE ON DATABASE {self.source.name} TO reader")

    def sql(self, statements, code=0):
        return run("psql", "-X", "-c", statements, postgres().address(self.source.name, "reader"), code=code)

    def test_its_schema_is_not_taken_for_the_write_block(self):
        bank = self.source
        schema = """CREATE SCHEMA jangbu_migration;
            CREATE FUNCTION jangbu_migration.writes() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
                SET default_transaction_read_only = off;
                IF current_setting('transaction_read_only') = 'off' THEN UPDATE public.wallets SET balance = 0; END IF;
                RETURN '0-0';
            END $$;
            CREATE VIEW jangbu_migration.state AS SELECT jangbu_migration.writes() AS cursor, 0::bigint AS log_time;
            GRANT USAGE ON SCHEMA jangbu_migration TO PUBLIC; GRANT SELECT ON jangbu_migration.state TO PUBLIC"""
        with self.subTest("created while cutover waits"):
            self.assertIn("belongs to reader", cut_over_after(bank, lambda: self.sql(schema)).finish(7))
        for command in ("reconcile --wait 1s", "migrate cutover"):
            with self.subTest(command):
                self.assertIn(
                    "belongs to reader", bank.command("jangbu", *command.split(), "migrate.toml", code=7).stderr
                )
        self.assertEqual(bank.count("pg_trigger WHERE tgname ~ '^jangbu'"), 0)
        bank.assert_equal()

    def test_its_operators_are_not_called(self):
        bank = self.source
        bank.sql("GRANT CREATE ON SCHEMA public TO PUBLIC; GRANT INSERT ON payments TO reader")
        with self.subTest("assess warns"):
            self.assertIn("REVOKE CREATE ON SCHEMA public", "".join(bank.assess()["warnings"]))
        self.sql(
            """CREATE FUNCTION fails(text, bigint) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RAISE 'it was called'; END $$;
            CREATE OPERATOR public.|| (LEFTARG = text, RIGHTARG = bigint, FUNCTION = fails);
            CREATE FUNCTION agrees(name, name) RETURNS bool LANGUAGE sql AS 'SELECT true';
            CREATE OPERATOR public.= (LEFTARG = name, RIGHTARG = name, FUNCTION = agrees)"""
        )
        bank.migrate("cutover")
        with self.subTest("by reconcile"):
            self.assertEqual(bank.reconcile()["differences"], [])
        with self.subTest("by the write block"):
            write = "SET search_path = public, pg_catalog; SET jangbu.back = on; INSERT INTO payments VALUES (101, 2, 3, 1, now(), 101)"
            self.assertIn("is write-blocked", self.sql(write, code=1).stderr)


class FailedCutover(Case):
    """A fault hits `cutover` under load. The writers go on in time, and a second `cutover` succeeds."""

    def setUp(self):
        self.source = bank = self.copied_bank()
        self.proxy = bank.enter_context(Proxy())
        self.load, poller = Load(bank), bank.start("run")
        wait_for_transfer(bank, poller, self.load.wait_for_payments(1))
        bank.configure("owner", port=self.proxy.port)

    def start(self):
        self.cutover = self.source.start("cutover", "--pause-max", f"{PAUSE_MAX_S * 1000:.0f}ms")
        return self.cutover

    def interrupt(self, message, pattern, fault):
        has_struck = threading.Event()
        self.proxy.before(message, pattern, lambda: (fault(), has_struck.set()))
        self.start()
        wait_for("the fault", lambda: has_struck.wait(0.1) or self.cutover.child.poll() is not None)
        self.assertTrue(has_struck.wait(1), self.cutover.output())

    def assert_writers_go_on(self, pause_min_s=0):
        self.load.wait_for_payments()
        pause = self.load.stop()
        self.assertTrue(pause_min_s < pause < PAUSE_MAX_S + MARGIN_S, f"the writers waited {pause} s")
        self.assertFalse(self.source.has_write_block())

    def repeat(self, already=False):
        self.proxy.close()  # on a dead link, PostgreSQL's keepalives would end the sessions
        self.assertEqual(self.source.has_write_block(), already)
        self.source.configure("owner")
        self.assertEqual(json.loads(self.source.migrate("cutover").stdout)["already"], already)
        self.assertTrue(self.source.has_write_block())
        self.source.assert_equal()

    def test_killed_with_the_locks(self):
        self.interrupt("response", LOCKS, lambda: self.cutover.child.kill())
        self.assert_writers_go_on()
        self.repeat()

    def test_suspended_with_the_locks(self):
        self.interrupt("response", LOCKS, lambda: self.cutover.child.send_signal(signal.SIGSTOP))
        self.assert_writers_go_on(PAUSE_MAX_S / 4)
        self.cutover.child.send_signal(signal.SIGCONT)
        self.cutover.finish(4)
        self.repeat()

    def test_cut_off_with_the_locks(self):
        self.interrupt("response", LOCKS, self.proxy.cut)
        self.assert_writers_go_on(PAUSE_MAX_S / 4)
        self.cutover.finish(4)
        self.repeat()

    def test_cut_off_before_its_commit(self):
        self.interrupt("request", COMMIT, self.proxy.cut)
        self.assert_writers_go_on(PAUSE_MAX_S / 4)
        self.cutover.finish(6)
        self.repeat()

    def test_cut_off_after_its_commit(self):
        self.interrupt("response", COMMIT, self.proxy.cut)
        self.cutover.finish(6)
        self.assertLess(self.load.stop(), PAUSE_MAX_S + MARGIN_S)
        self.repeat(already=True)

    def test_behind_a_long_transaction(self):
        writer = Session(self.source)
        self.interrupt("request", LOCKS, lambda: writer("BEGIN; SELECT apply_payment(101, 2, 3, 1)"))
        self.cutover.finish(4)
        self.assert_writers_go_on()
        writer("COMMIT")
        self.repeat()

    def test_with_a_balance_that_changes_just_before_the_locks(self):
        change = "UPDATE wallets SET balance = balance + {} WHERE id = 17".format
        self.interrupt("request", LOCKS, lambda: self.source.sql(change(0.01)))
        self.assertIn("account 17", self.cutover.finish(3))
        self.assert_writers_go_on()
        self.source.migrate("cutover", code=3)
        self.source.sql(change(-0.01))
        self.repeat()


class Failback(Case):
    def write_blocked_bank(self, **options):
        bank = self.copied_bank(**options)
        bank.migrate("cutover")
        return bank

    def test_each_payment_comes_back_once_through_kills(self):
        bank = self.write_blocked_bank()
        pay_in_jangbu(bank, 300)
        before = bank.dump()
        self.assertIn("apply_payment", bank.migrate("failback", "--dry-run").stdout)
        bank.migrate("failback", "--finish", "--dry-run")
        self.assertEqual(bank.dump(), before)

        # It is killed within a transaction, after the payments before that of wallet 19.
        holder = Session(bank)
        holder("BEGIN; SELECT FROM wallets WHERE id = 19 FOR UPDATE")
        failback = bank.start("failback")
        wait_for(
            "the wait for wallet 19", lambda: failback.check_running() or bank.has_waiter("locktype = 'transactionid'")
        )
        failback.stop()
        holder("COMMIT")
        failback.start()
        wait_for_count(bank, failback, 400)
        failback.crash_and_restart()

        bank.jangbu(
            "account", "create", "--id", LARGE_ID, "--ledger", LEDGER, "--code", 1, "--debits-must-not-exceed-credits"
        )
        bank.transfer(LARGE_ID - 1, 2, LARGE_ID, 1234)
        wait_for_count(bank, failback, 401)
        self.assertEqual(bank.reconcile()["differences"], [])
        run("psql", "-X", "-c", "SELECT apply_payment(101, 2, 3, 1)", bank.address, code=1)

        pay_in_jangbu(bank, 300, first=2 * 10**30)
        bank.finish()
        failback.finish()
        self.assertFalse(bank.has_write_block())
        self.assertEqual(bank.count(), 701)
        bank.assert_equal()
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")

    def test_each_chain_comes_back_in_one_transaction(self):
        bank = self.write_blocked_bank()
        # Wallet 1 is the clearing account of each journal: at each commit, its new debits must equal its new credits.
        (before,) = bank.sql("SELECT balance FROM wallets WHERE id = 1")
        bank.sql(f"""CREATE FUNCTION check_journal() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                IF (SELECT balance FROM wallets WHERE id = 1) <> {before} THEN RAISE 'a journal does not balance'; END IF;
                RETURN NULL;
            END $$;
            CREATE CONSTRAINT TRIGGER balances AFTER INSERT ON payments INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION check_journal()""")
        short_chains = ["2,1,100,linked,,", "1,3,80,linked,,", "1,4,20,,,"] * 400
        text = f"{'r' * 64},{'m' * 255}"
        middle = [f"{2 + n % 19},{2 + (n + 1) % 19},1,linked,{text}" for n in range(8_187)]
        long_chain = [f"2,1,100,linked,{text}", *middle, f"1,3,100,,{text}"]
        bank.create(
            (f"{id},{row}" for id, row in enumerate(short_chains + long_chain, start=101)), ",flags,reference,memo"
        )
        bank.finish()
        transactions = bank.sql("SELECT count(*) FROM payments WHERE id > 100 GROUP BY xmin::text ORDER BY min(seq)")
        self.assertEqual(transactions, ["498", "498", "204", "8189"])

    def test_the_legs_of_a_step_come_back_together_and_are_reconciled(self):
        bank = self.write_blocked_bank()
        bank.pay_with_splits(100, LEDGER, payer=2, payee=3, splits=[4, 5, 6, 7, 8])
        bank.finish()
        transactions = bank.sql("SELECT count(*) FROM payments WHERE id > 100 GROUP BY xmin::text ORDER BY min(seq)")
        self.assertEqual(transactions, ["498", "102"])
        bank.assert_equal()

    def test_no_part_of_a_chain_comes_back_if_it_lacks_a_statement(self):
        bank = self.write_blocked_bank()
        bank.create(["101,2,3,100,", "102,2,3,100,linked", "103,2,3,100,pending"], ",flags")
        bank.migrate("failback", code=7)
        self.assertEqual(bank.sql("SELECT id FROM payments WHERE id > 100"), ["101"])

    def test_a_new_child_table_is_write_blocked_by_the_statements_in_the_error(self):
        bank = self.write_blocked_bank()
        bank.sql(
            "CREATE TABLE payments_b () INHERITS (payments); ALTER TABLE wallets DISABLE TRIGGER jangbu_write_block"
        )
        bank.transfer(101, 2, 3, 100)
        error = bank.migrate("failback", code=7).stderr
        bank.sql("".join(re.findall(r"(?:DROP|CREATE|ALTER) .*?;", error)))
        self.assertIn(
            "is write-blocked",
            run("psql", "-Xc", "INSERT INTO payments_b VALUES (0, 2, 3, 1)", bank.address, code=1).stderr,
        )
        bank.finish()
        bank.assert_equal()

    def test_a_new_account_comes_back_as_it_was_created(self):
        bank = self.write_blocked_bank()
        bank.sql("CREATE TABLE received (account json)")
        account = f"WITH noted AS (INSERT INTO received VALUES ($2::json)) {FAILBACK['account']}"
        bank.configure("owner", failback=FAILBACK | dict(account=account))
        bank.jangbu(
            "account", "create", "--id", 50, "--ledger", LEDGER, "--code", 1, "--debits-must-not-exceed-credits"
        )
        bank.jangbu("account", "set-limit", 50, "--limit", 900, "--against", 1)
        bank.transfer(101, 50, 1, 0, "--pending", "--closing-debit")
        bank.jangbu("account", "freeze", 50, "--against", 1)
        bank.migrate("failback", code=7)  # at the first control transfer, which has no statement
        received = json.loads(bank.sql("TABLE received")[0])
        self.assertEqual((received["flags"], received["limit"]), (["debits_must_not_exceed_credits"], "0"))

    def test_a_missing_row_that_is_booked_by_hand_does_not_come_back(self):
        bank = self.copied_bank()
        bank.sql("SELECT apply_payment(101, 2, 3, 1, 5)")  # below the watermark
        bank.reconcile("--wait", "100ms", code=3)
        bank.migrate("cutover", "--accept", write_accepted(bank, listed(bank)))
        self.assertFalse(bank.has_transfer(101))
        bank.transfer(101, 2, 3, 100)
        bank.transfer(102, 2, 3, 200)
        bank.finish()
        bank.assert_equal()

    def test_an_account_imported_with_an_earlier_date_comes_back(self):
        bank = self.write_blocked_bank()
        (date,) = bank.sql("SELECT current_date - 7")  # after the history, and before the cutover
        (bank.directory / "a.csv").write_text(f"id,ledger,code,flags\n50,{LEDGER},1,debits_must_not_exceed_credits\n")
        (bank.directory / "t.csv").write_text(
            f"id,debit_account_id,credit_account_id,amount,ledger,code,timestamp\n101,2,50,100,{LEDGER},1,{date}T00:00:00Z\n"
        )
        bank.jangbu("import", "t.csv", "--format", "csv", "--accounts", "a.csv")
        bank.finish()
        self.assertEqual(bank.sql("SELECT balance FROM wallets WHERE id = 50"), ["1.00"])

    def test_a_new_account_comes_back_without_the_balances_of_its_later_payments(self):
        bank = self.write_blocked_bank()
        opening = "($2::json->>'credits_posted')::numeric / 100 - ($2::json->>'debits_posted')::numeric / 100"
        bank.configure(
            "owner", failback=FAILBACK | dict(account=f"INSERT INTO wallets (id, balance) VALUES ($1::key, {opening})")
        )
        bank.jangbu(
            "account", "create", "--id", 50, "--ledger", LEDGER, "--code", 1, "--debits-must-not-exceed-credits"
        )
        bank.create(["101,2,50,300", "102,50,3,100"])
        bank.finish()
        self.assertEqual(bank.sql("SELECT balance FROM wallets WHERE id = 50"), ["2.00"])

    def test_a_payment_to_an_accepted_extra_account_keeps_the_write_block(self):
        bank = self.copied_bank()
        bank.jangbu("account", "create", "--id", 50, "--ledger", LEDGER, "--code", 1)
        bank.reconcile(code=3)
        accepted = write_accepted(bank, listed(bank))
        bank.migrate("cutover", "--accept", accepted)
        bank.transfer(101, 2, 50, 300)
        self.assertIn("balance account 50", bank.finish("--accept", accepted, code=3).stderr)
        self.assertTrue(bank.has_write_block())

    def test_a_balance_that_the_source_lacks_keeps_the_write_block(self):
        bank = self.write_blocked_bank()
        bank.sql("ALTER TABLE wallets ALTER balance DROP NOT NULL, ALTER balance DROP DEFAULT")
        bank.jangbu(
            "account", "create", "--id", 50, "--ledger", LEDGER, "--code", 1, "--debits-must-not-exceed-credits"
        )
        bank.transfer(101, 2, 50, 300)
        bank.finish(code=3)
        self.assertTrue(bank.has_write_block())
        self.assertEqual([(it["kind"], it["key"]) for it in bank.reconcile(code=3)["differences"]], [("balance", "50")])

    def test_holds_their_posts_and_voids_and_refunds_come_back(self):
        bank = self.bank()
        bank.sql("ALTER TABLE payments ADD pending_id key, ADD flags text")

        def book(flags, moved):
            return f"""WITH moved AS (
                    UPDATE wallets SET balance = balance + {moved} * CASE id WHEN $2::key THEN -1 ELSE 1 END WHERE id IN ($2::key, $3::key)
                ) INSERT INTO payments VALUES ($1::key, $2::key, $3::key, $4::numeric, DEFAULT, DEFAULT, $5::key, '{flags}')"""

        failback = dict(
            pending=book("pending", 0),
            post=book("post_pending_transfer", "$4::numeric"),
            void=book("void_pending_transfer", 0),
            refund=book("refund", "$4::numeric"),
        )
        hold = "CASE WHEN flags <> 'refund' THEN pending_id END AS pending_id"
        original = "CASE WHEN flags = 'refund' THEN pending_id END AS original_id"
        bank.configure(
            "owner", transfers=TRANSFERS.replace(" FROM", f", {hold}, {original}, flags FROM"), failback=failback
        )
        bank.copy()
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 500, "--pending")
        bank.transfer(102, 2, 3, 700, "--pending")
        bank.jangbu("transfer", "post", 101, "--id", 103, "--amount", 400)
        bank.jangbu("transfer", "void", 102, "--id", 104)
        bank.jangbu("transfer", "refund", 103, "--id", 105, "--amount", 150)
        bank.finish()
        self.assertEqual(
            bank.sql("SELECT id, payer, payee, amount, pending_id, flags FROM payments WHERE id > 100 ORDER BY seq"),
            [
                "101,2,3,5.00,,pending",
                "102,2,3,7.00,,pending",
                "103,2,3,4.00,101,post_pending_transfer",
                "104,2,3,7.00,102,void_pending_transfer",
                "105,3,2,1.50,103,refund",
            ],
        )
        bank.assert_equal()

    def test_a_hold_without_a_statement_is_never_booked_as_a_payment(self):
        bank = self.write_blocked_bank()
        bank.transfer(101, 2, 3, 100)
        bank.transfer(102, 2, 3, 200, "--pending")
        bank.transfer(103, 2, 3, 300)
        bank.jangbu("suspend", "writes")
        for options in ([], ["--finish"]):
            self.assertIn("pending", bank.migrate("failback", *options, code=7).stderr)
            self.assertEqual(bank.sql("SELECT id FROM payments WHERE id > 100"), ["101"])
        self.assertTrue(bank.has_write_block())

    def test_finish_warns_of_open_holds(self):
        bank = self.bank_with_holds()
        bank.sql(
            "UPDATE wallets SET held = 5 WHERE id = 2; INSERT INTO payments VALUES (101, 2, 3, 5, now(), 101, 'pending')"
        )
        bank.copy()
        bank.migrate("cutover")
        finished = bank.finish()
        self.assertIn("2 account(s) have pending transfers", finished.stderr)
        self.assertEqual(json.loads(finished.stdout)["accounts_with_holds"], 2)
        self.assertIn("2 account(s) have pending transfers", bank.finish().stderr)

    def test_pending_debits_that_differ_keep_the_write_block_until_they_are_repaired(self):
        bank = self.bank_with_holds(
            failback=dict(
                pending="INSERT INTO payments VALUES ($1::key, $2::key, $3::key, $4::numeric, DEFAULT, DEFAULT, 'pending')"
            )
        )
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 500, "--pending")
        failure = json.loads(bank.finish(code=3).stderr.splitlines()[-1])
        self.assertIn("held account 2", failure["error"])
        self.assertIn("SET jangbu.back = on", failure["advice"])
        bank.sql("SET jangbu.back = on; UPDATE wallets SET held = 5 WHERE id = 2")
        bank.finish()

    def test_finish_outlasts_a_suspended_failback(self):
        bank = self.write_blocked_bank()
        bank.transfer(101, 2, 3, 100)
        suspend(bank, b"RETURNING 1.*COPY", "failback")
        bank.jangbu("suspend", "writes")
        bank.start("failback", "--finish").finish()
        bank.assert_equal()

    def test_a_write_block_that_is_dropped_while_it_is_read_counts_as_absent(self):
        bank = self.copied_bank()
        for query in (b"SELECT cursor, log_time", b"WITH RECURSIVE tree", b"SELECT mapping"):
            bank.migrate("cutover")
            intercept(bank, "request", query, lambda: bank.sql("DROP SCHEMA jangbu_migration CASCADE"))
            self.assertIn("there is no write block", bank.finish().stderr)

    def test_failback_fails_if_the_write_block_is_lost_before_a_payment_has_come_back(self):
        bank = self.write_blocked_bank()
        failback = bank.start("failback")
        bank.transfer(101, 2, 3, 100)
        wait_for_count(bank, failback, 101)
        bank.sql("DROP SCHEMA jangbu_migration CASCADE")
        bank.transfer(102, 2, 3, 100)
        self.assertIn("extra transfer 102", failback.finish(3))

    def test_finish_drops_no_object_of_the_user(self):
        bank = self.write_blocked_bank()
        bank.sql("CREATE VIEW monitor AS TABLE jangbu_migration.state")
        self.assertIn("depend", bank.finish(code=1).stderr)
        self.assertEqual((bank.count("monitor"), bank.has_write_block()), (1, True))

    def test_transfers_that_the_source_cannot_take_are_skipped_if_accepted(self):
        bank = self.write_blocked_bank()
        # Too large for the source's columns, and for any source.
        for id, cents in [(101, 10**30), (103, 2**127)]:
            bank.transfer(id, 1, 3, cents)
            bank.transfer(id + 1, 3, 1, cents)
        self.assertRegex(
            bank.finish(code=2).stderr,
            "(?s)(?=.*for id 101)(?=.*run the command again.*--accept)",
        )
        bank.reconcile("--wait", "100ms", code=3)
        file = write_accepted(bank, listed(bank))
        bank.transfer(105, 2, 3, 100)
        failback = bank.start("failback", "--accept", file)
        wait_for_count(bank, failback, 101)
        bank.finish("--accept", file)
        failback.finish()
        self.assertEqual((bank.sql("SELECT id FROM payments WHERE id > 100"), bank.has_write_block()), (["105"], False))

    def test_an_account_that_the_source_cannot_take_is_skipped_if_accepted(self):
        bank = self.write_blocked_bank(key="bigint")
        bank.jangbu("account", "create", "--id", LARGE_ID, "--ledger", LEDGER, "--code", 1)
        bank.finish(code=2)
        bank.reconcile("--wait", "100ms", code=3)
        bank.transfer(101, 2, 3, 100)
        bank.finish("--accept", write_accepted(bank, listed(bank)))
        self.assertEqual((bank.count("wallets"), bank.count(), bank.has_write_block()), (20, 101, False))

    def test_finish_does_not_start_again_when_events_of_another_ledger_move_the_position(self):
        bank = self.bank()
        # With two ledgers in the source, `failback` reads the events of all ledgers.
        bank.sql("INSERT INTO wallets VALUES (50)")
        accounts = ACCOUNTS.replace(f"{LEDGER} AS", f"{LEDGER} + 2 * (id = 50)::int AS")
        scale = scale_of(LEDGER, LEDGER + 2)
        bank.configure("owner", accounts=accounts, **scale)
        bank.copy()
        bank.migrate("cutover")
        failback, has_moved = bank.start("failback"), threading.Event()
        bank.transfer(101, 2, 3, 100)
        wait_for_count(bank, failback, 101)

        def move_position():
            cursor = bank.sql("SELECT cursor FROM jangbu_migration.state")
            while_resumed(bank, lambda: pay_in_another_ledger(bank, 102))
            wait_for("a new position", lambda: bank.sql("SELECT cursor FROM jangbu_migration.state") != cursor)
            has_moved.set()

        proxy = bank.enter_context(Proxy())
        proxy.before("request", b"UPDATE jangbu_migration", move_position)
        bank.configure("owner", port=proxy.port, accounts=accounts, **scale)
        self.assertNotIn("retrying", bank.finish("--ignore-ledgers", LEDGER + 1).stderr)
        self.assertEqual((has_moved.is_set(), bank.has_write_block()), (True, False))
        failback.finish()

    def test_a_difference_keeps_the_write_block(self):
        bank = self.write_blocked_bank()
        bank.transfer(101, 2, 3, 100)
        bank.configure("owner", failback=FAILBACK | dict(transfer=f"{FAILBACK['transfer']} WHERE false"))
        bank.finish(code=None)
        self.assertEqual(bank.count(), 100)
        without_balances = "INSERT INTO payments VALUES ($1::key, $2::key, $3::key, $4::numeric)"
        bank.configure("owner", failback=FAILBACK | dict(transfer=without_balances))
        bank.finish(code=3)
        self.assertTrue(bank.has_write_block())

    def test_a_late_payment_behind_events_of_another_ledger_keeps_the_write_block(self):
        bank, other = self.bank(), LEDGER + 2
        # With two ledgers in the source, `failback` reads the events of all ledgers.
        bank.sql("INSERT INTO wallets VALUES (50)")
        accounts = ACCOUNTS.replace(f"{LEDGER} AS", f"{LEDGER} + (id = 50)::int AS")
        # The query takes this lock once payment 101 has come back, which is first in the reconciliation.
        gate = "SELECT count(pg_advisory_xact_lock_shared(1)::text) FROM payments WHERE id = 101"
        bank.configure("owner", accounts=f"{accounts} WHERE ({gate}) >= 0", **scale_of(LEDGER, LEDGER + 1))
        bank.copy()
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 100)
        bank.sql("SELECT pg_advisory_lock(1)")
        bank.jangbu("suspend", "writes")
        failback = bank.start("failback", "--finish", "--ignore-ledgers", other)
        wait_for("the reconciliation", lambda: failback.check_running() or bank.has_waiter("locktype = 'advisory'"))

        bank.jangbu("resume", "writes")
        for id in (61, 62):
            bank.jangbu("account", "create", "--id", id, "--ledger", other, "--code", 1)
        rows = "".join(f"{1000 + n},61,62,1,{other},1\n" for n in range(600))  # more than a page of `failback`
        (bank.directory / "t.csv").write_text(f"id,debit_account_id,credit_account_id,amount,ledger,code\n{rows}")
        bank.jangbu("import", "t.csv", "--format", "csv")
        bank.transfer(102, 2, 3, 200)
        bank.jangbu("suspend", "writes")
        bank.sql("SELECT pg_advisory_unlock(1)")
        self.assertIn("changed during the comparison", failback.finish(7))
        self.assertTrue(bank.has_write_block())

    def test_a_payment_just_before_the_drop_keeps_the_write_block(self):
        bank = self.write_blocked_bank()
        intercept(bank, "request", DROP, lambda: while_resumed(bank, lambda: bank.transfer(101, 2, 3, 100)))
        self.assertIn("changed during the comparison", bank.finish(code=7).stderr)
        self.assertTrue(bank.has_write_block())
        bank.finish()
        self.assertEqual(bank.count(), 101)

    def test_a_payment_during_the_commit_of_the_drop_is_reported(self):
        bank = self.write_blocked_bank()
        intercept(bank, "response", DROP_COMMIT, lambda: while_resumed(bank, lambda: bank.transfer(101, 2, 3, 100)))
        self.assertIn("the write block was dropped, but", bank.finish(code=3).stderr)
        self.assertFalse(bank.has_write_block())

    def test_finish_changes_nothing_unless_all_writes_are_suspended(self):
        bank = self.write_blocked_bank()
        bank.transfer(101, 2, 3, 100)
        before = bank.dump()
        self.assertIn("jangbu suspend writes", bank.migrate("failback", "--finish", code=7).stderr)
        bank.jangbu("token", "create", "shop", "--role", "writer", "--ledgers", "all", "--out", "shop.token")
        bank.jangbu("suspend", "writes", "--except", "token:shop")
        self.assertIn("the writes of token:shop", bank.migrate("failback", "--finish", code=7).stderr)
        self.assertEqual(bank.dump(), before)

    def test_writes_that_are_resumed_just_before_the_drop_keep_the_write_block(self):
        bank = self.write_blocked_bank()
        intercept(bank, "request", DROP, lambda: bank.jangbu("resume", "writes"))
        self.assertIn("aren't suspended", bank.finish(code=7).stderr)
        self.assertTrue(bank.has_write_block())

    def test_a_payment_in_another_ledger_just_before_the_drop_keeps_the_write_block(self):
        bank = self.write_blocked_bank()
        intercept(bank, "request", DROP, lambda: while_resumed(bank, lambda: pay_in_another_ledger(bank, 101)))
        self.assertIn(f"ledger(s) {LEDGER + 1},", bank.finish(code=7).stderr)
        self.assertTrue(bank.has_write_block())

    def test_finish_names_each_changed_ledger_that_is_neither_copied_nor_ignored(self):
        bank = self.copied_bank()
        bank.jangbu("account", "create", "--id", 70, "--ledger", 7, "--code", 1)  # unchanged since the cutover
        bank.migrate("cutover")
        pay_in_another_ledger(bank, 101)
        bank.jangbu("account", "create", "--id", 80, "--ledger", 8, "--code", 1)
        # An earlier run has moved the position past these changes.
        failback = bank.start("failback")
        bank.transfer(102, 2, 3, 100)
        wait_for_count(bank, failback, 101)
        failback.stop()
        bank.transfer(103, 2, 3, 100)

        before = bank.dump()
        self.assertIn("ledger(s) 8,411, whose", bank.finish(code=7).stderr)
        self.assertIn("ledger(s) 8, whose", bank.finish("--ignore-ledgers", 411, code=7).stderr)
        self.assertIn("is copied back", bank.finish("--ignore-ledgers", f"8,411,{LEDGER}", code=2).stderr)
        self.assertEqual(bank.dump(), before)
        bank.finish("--ignore-ledgers", "8,411")
        self.assertEqual((bank.count(), bank.has_write_block()), (102, False))

    def test_finish_checks_the_whole_history_if_the_position_of_the_cutover_is_unknown(self):
        bank = self.copied_bank()
        pay_in_another_ledger(bank, 101)
        bank.migrate("cutover")
        bank.sql("ALTER TABLE jangbu_migration.state DROP cutover_cursor, DROP cutover_log_time, DROP cluster_id")
        for has_write_block in (True, False):
            self.assertEqual(bank.has_write_block(), has_write_block)
            self.assertIn("aren't suspended", bank.migrate("failback", "--finish", code=7).stderr)
            self.assertIn("ledger(s) 411, whose", bank.finish(code=7).stderr)
            bank.finish("--ignore-ledgers", 411)

    def test_a_hold_that_expires_while_writes_are_suspended_is_released_in_the_source(self):
        reserve = "UPDATE wallets SET held = held + $4::numeric WHERE id = $2::key"
        insert = "INSERT INTO payments VALUES ($1::key, $2::key, $3::key, $4::numeric, DEFAULT, DEFAULT, 'pending')"
        failback = dict(pending=f"WITH reserved AS ({reserve}) {insert}", expiry=reserve.replace("+", "-"))
        bank = self.bank_with_holds(failback=failback)
        bank.migrate("cutover")
        bank.transfer(101, 2, 3, 500, "--pending", "--expires-after", 2)
        bank.jangbu("suspend", "writes")
        wait_for("the expiry", lambda: json.loads(bank.jangbu("account", "show", 2))[0]["debits_pending"] == "0")
        bank.finish()
        self.assertEqual((bank.count(), bank.sql("SELECT held FROM wallets WHERE id = 2")), (101, ["0.00"]))

    def test_finish_requires_only_the_auditor_role(self):
        bank = self.write_blocked_bank()
        bank.jangbu("token", "create", "audit", "--role", "auditor", "--ledgers", "all", "--out", "audit.token")
        self.assertIn("auditor role", bank.finish("--token-file", "all.token", code=5).stderr)
        bank.finish("--token-file", "audit.token")
        self.assertFalse(bank.has_write_block())

    def test_an_identical_retry_of_a_migrated_record_exists(self):
        bank = self.write_blocked_bank()
        bank.jangbu("token", "create", "shop", "--role", "writer", "--ledgers", "all", "--out", "shop.token")

        def status(kind, record):
            body = {kind: [record | dict(ledger=LEDGER, code=1)]}
            return bank.call_api("POST", f"/v1/{kind}", body, token="shop.token")["results"][0]["status"]

        self.assertIn("imported", bank.jangbu("transfer", "show", 1))
        payment = dict(id="1", debit_account_id="1", credit_account_id="2", amount="10000000")
        self.assertEqual(status("transfers", payment), "exists")
        other = ["--id", 1, "--from", 1, "--to", 2, "--amount", 1, "--ledger", LEDGER, "--code", 1]
        refusal = bank.command("jangbu", "transfer", "create", *other, code=7).stderr
        self.assertIn("exists_with_different_amount", refusal)
        self.assertEqual(status("accounts", dict(id="2", flags=["debits_must_not_exceed_credits"])), "exists")
        bank.assert_equal()

    def test_finish_gives_up_behind_a_long_reader(self):
        bank = self.write_blocked_bank()
        reader = Session(bank)
        reader("BEGIN; SELECT count(*) FROM payments")
        self.assertIn("the write block is still in place", bank.finish(code=4).stderr)
        self.assertTrue(bank.has_write_block())
        reader("COMMIT")
        bank.finish()
        self.assertFalse(bank.has_write_block())

    def test_finish_without_a_write_block_fails_only_for_what_the_source_lacks(self):
        bank = self.write_blocked_bank()
        bank.finish()
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.finish()
        bank.transfer(777001, 2, 3, 100)
        self.assertIn("transfer 777001", bank.finish(code=3).stderr)

    def test_a_statement_that_books_another_payment_commits_nothing(self):
        bank = self.write_blocked_bank()
        bank.transfer(101, 2, 3, 100)
        for right, wrong in [("$1::key", "999"), ("$2::key, $3::key", "$3::key, $2::key"), ("$4::numeric", "0.01")]:
            bank.configure("owner", failback=FAILBACK | dict(transfer=FAILBACK["transfer"].replace(right, wrong)))
            self.assertIn("transfer 101", bank.finish(code=7).stderr)
            self.assertEqual(bank.count(), 100)
        bank.configure("owner")
        bank.finish()
        bank.assert_equal()

    def test_it_stops_when_the_ledger_has_lost_payments_that_came_back(self):
        bank = self.write_blocked_bank()
        bank.jangbu("backup", "run", "backup", "--unencrypted")
        pay_in_jangbu(bank, 3)
        failback = bank.start("failback")
        wait_for_count(bank, failback, 103)
        bank.restore("backup", node=2)
        pay_in_jangbu(bank, 5, first=2 * 10**30)
        failback.finish(7)
        bank.sql(re.search(r"UPDATE [^']*'\w+'", bank.finish(code=7).stderr)[0])  # accepts the restored cluster
        self.assertIn("history", bank.finish(code=7).stderr.lower())
        self.assertEqual(bank.count(), 103)
        self.assertTrue(bank.has_write_block())

    def test_failback_refuses_a_restored_copy_until_the_operator_accepts_it(self):
        bank = self.write_blocked_bank()
        bank.jangbu("backup", "run", "backup", "--unencrypted")
        bank.restore("backup", node=2)
        pay_in_jangbu(bank, 3)
        refusal = bank.finish(code=7).stderr
        self.assertIn("was migrated to cluster", refusal)
        self.assertIn("was migrated to cluster", bank.migrate("failback", code=7).stderr)
        self.assertEqual((bank.count(), bank.has_write_block()), (100, True))

        bank.sql(re.search(r"UPDATE [^']*'\w+'", refusal)[0])
        bank.finish()
        self.assertEqual((bank.count(), bank.has_write_block()), (103, False))

    def test_a_cluster_that_was_restored_to_before_the_cut_over_is_filled_again(self):
        bank = self.copied_bank()
        bank.jangbu("backup", "run", "backup", "--unencrypted")
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        bank.copy()
        bank.migrate("cutover")
        bank.restore("backup", node=2)
        self.assertIn("DROP SCHEMA jangbu_migration CASCADE", bank.copy(code=7).stderr)
        bank.sql("DROP SCHEMA jangbu_migration CASCADE")
        bank.copy()
        bank.migrate("cutover")
        bank.assert_equal()

    def there_and_back(self, key, wallets, **settings):
        """The first wallet pays n to the nth other one. In Jangbu each returns 0.25. Returns the bank, and their ids in
        Jangbu.
        """
        bank = self.bank(payments=0, key=key)
        bank.configure("owner", **settings)
        bank.sql(f"INSERT INTO wallets VALUES ('{wallets[0]}', true)")
        for n, wallet in enumerate(wallets[1:], 1):
            bank.sql(
                f"INSERT INTO wallets VALUES ('{wallet}'); SELECT apply_payment('{wallet}', '{wallets[0]}', '{wallet}', {n})"
            )
        bank.copy()
        bank.migrate("cutover")
        ids = {balance(row): int(row["id"]) for row in bank.export()("accounts")}
        first, *others = (ids[cents] for cents in sorted(ids))
        bank.create(f"{LARGE_ID + n},{id},{first},25" for n, id in enumerate(others))
        bank.finish()
        expected = [f"{wallet},{n}.75" for n, wallet in enumerate(wallets[1:])]
        self.assertEqual(bank.sql("SELECT id, balance FROM wallets WHERE NOT may_overdraw ORDER BY balance"), expected)
        return bank, [first, *others]

    def test_text_ids_go_there_and_back(self):
        bank, ids = self.there_and_back("text", ["bank", "1_23", "12_3", "123", "0123", "지갑 7"], text_ids=True)
        self.assertEqual(ids[3], 123)
        for key, id in [("123", 123), ("0123", ids[4]), ("지갑 7", ids[5])]:
            self.assertEqual(json.loads(bank.jangbu("account", "show", f"text:{key}"))[0]["id"], str(id))

    def test_keys_with_a_prefix_come_back_by_their_references(self):
        def ledger_id(key):
            data = f"p:{key}".encode()
            return int.from_bytes(hashlib.sha256(len(data).to_bytes(8, "big") + data).digest()[:16], "big")

        bank = self.bank(payments=0, key="text")
        bank.sql("INSERT INTO wallets VALUES ('bank', true), ('al', false); SELECT apply_payment('1', 'bank', 'al', 1)")
        accounts, transfers = (
            query.replace("SELECT id", "SELECT 'p:' || id AS id, id AS reference") for query in (ACCOUNTS, TRANSFERS)
        )
        keys = ", ".join(
            f"$6::json->'{name}'->>'reference'" for name in ("transfer", "debit_account", "credit_account")
        )
        failback = dict(
            transfer=f"SELECT apply_payment({keys}, $4::numeric)",
            account="INSERT INTO wallets VALUES ($2::json->>'reference', true)",
        )
        bank.configure(
            "owner",
            text_ids=True,
            accounts=accounts,
            transfers=re.sub("(paye[re]) AS", r"'p:' || \1 AS", transfers),
            failback=failback,
        )
        bank.copy()
        bank.migrate("cutover")
        bank.jangbu(
            "account", "create", "--id", ledger_id("alice"), "--ledger", LEDGER, "--code", 1, "--reference", "alice"
        )
        bank.transfer(ledger_id("order-77"), ledger_id("al"), ledger_id("alice"), 25, "--reference", "order-77")
        bank.finish()
        self.assertEqual(bank.sql("SELECT id, payer, payee FROM payments WHERE amount < 1"), ["order-77,al,alice"])

    def test_white_space_is_kept_in_a_memo_and_refused_in_an_id(self):
        bank = self.bank(payments=0, key="text")
        bank.sql("INSERT INTO wallets VALUES ('bank', true), ('al', false); SELECT apply_payment('1', 'bank', 'al', 1)")
        bank.configure(text_ids=True, transfers=TRANSFERS.replace("FROM payments", ", 'rent ' AS memo FROM payments"))
        bank.copy()
        self.assertEqual([row["memo"] for row in bank.export()("transfers")], ["rent "])
        bank.sql("INSERT INTO wallets VALUES ('bob ')")
        self.assertIn("whitespace", bank.copy(code=2).stderr)

    def test_text_that_the_encoding_lacks_stops_no_statement_that_ignores_it(self):
        bank = self.write_blocked_bank(encoding="EUC_KR")
        bank.jangbu(
            "account",
            "create",
            "--id",
            50,
            "--ledger",
            LEDGER,
            "--code",
            1,
            "--debits-must-not-exceed-credits",
            "--memo",
            "😀",
        )
        bank.transfer(101, 2, 50, 100, "--memo", "😀")
        bank.finish()
        bank.assert_equal()

    def test_a_statement_reads_text_that_the_encoding_has(self):
        failback = dict(
            transfer=rf"{FAILBACK['transfer']} WHERE convert_to($6::json->'transfer'->>'memo', 'UTF8') = '\xeab080'"
        )
        for encoding in ("EUC_KR", "SQL_ASCII"):
            bank = self.write_blocked_bank(encoding=encoding)
            bank.configure("owner", failback=failback)
            bank.transfer(101, 2, 3, 100, "--memo", "가")
            bank.finish()

    def test_finish_prints_the_statements_that_advance_the_sequences(self):
        bank = self.copied_bank()
        bank.sql(
            'ALTER TABLE wallets ADD "No" serial, ADD gone serial; ALTER TABLE wallets DROP gone; UPDATE wallets SET "No" = 500'
        )
        bank.sql("CREATE SEQUENCE numbers OWNED BY payments.id")
        bank.migrate("cutover")
        bank.transfer(LARGE_ID, 2, 3, 100)
        first, repeated = (re.findall("^SELECT setval.*", bank.finish().stderr, re.M) for _ in range(2))
        self.assertEqual((bank.sql("".join(first)), repeated), (["500", "100"], first))

    def test_uuids_go_there_and_back(self):
        wallets = [uuid.uuid4() for _ in range(3)]
        self.assertEqual(self.there_and_back("uuid", wallets)[1], [wallet.int for wallet in wallets])
