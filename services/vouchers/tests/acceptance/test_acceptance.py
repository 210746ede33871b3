"""The shops' side of the voucher service, on real processes.

`pytest -s --full services/vouchers` is the benchmark: it runs these tests at full size, and with their time limits.
"""

import csv
import json
import os
import pty
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import termios
import time
import unittest
import urllib.request
from collections import Counter
from pathlib import Path

from harness import IS_FULL_SIZE, PATIENCE_S, ROOT, Process, interrupt_pipeline, wait_for
from scheme import Scheme, in_parallel, signed

FUNCTIONS = ["payment", "purchase", "inquiry", "paper"]
FRIDAY, SATURDAY, MONDAY, TUESDAY, WEDNESDAY, THURSDAY = (f"2025-03-{day:02}" for day in (7, 8, 10, 11, 12, 13))


def size(small, full):
    return full if IS_FULL_SIZE else small


def timed(what, work, seconds_max=float("inf")):
    """Only the benchmark prints and bounds a time."""
    began = time.monotonic()
    result = work()
    if IS_FULL_SIZE:
        print(f"\n  {what}: {(seconds := time.monotonic() - began):.1f} s", end=" ", flush=True)
        assert seconds <= seconds_max, f"{what} took more than {seconds_max} s"
    return result


def rows(file):
    """The record, merchant and amount of each row of a payout file or an answer, without the total."""
    return [
        (row["record"], int(row["merchant"]), int(row["amount"]))
        for row in list(csv.DictReader(file.splitlines()))[:-1]
    ]


class Paper(unittest.TestCase):
    def test_each_note_is_paid_once_while_the_leader_and_an_instance_are_killed(self):
        count, shops = size(300, 10_000), [1, 2, 3]
        with Scheme() as scheme:
            scheme.instances.append(scheme.serve())
            scheme.sell(notes := scheme.print_notes(count, 10_000))
            nodes = json.loads(scheme.jangbu("dev", "status"))["nodes"]
            leader = next(node["pid"] for node in nodes if node["role"] == "Leader")
            kills = {count: leader, 2 * count: scheme.instances[1].child.pid}

            def offer(number):
                if number in kills:
                    os.kill(kills[number], signal.SIGKILL)
                note, shop = notes[number // 3], shops[number % 3]
                # The shops choose the same id, which must not pass for a retry.
                return scheme.redeem(shop, note["short_code"] if shop == 3 else signed(note), number // 3 + 1, number)

            scheme.retries = 0
            responses = timed(
                f"{3 * count:,} offers of {count:,} notes", lambda: in_parallel(offer, range(3 * count), 48)
            )
            self.assertGreater(scheme.retries, 0)
            outcomes = [response.get("reason", response["status"]) for response in responses]
            for first in range(0, 3 * count, 3):
                self.assertCountEqual(
                    outcomes[first : first + 3], ["paid", "note_redeemed", "note_redeemed"], notes[first // 3]
                )
            told = [10_000 * outcomes[index::3].count("paid") for index in range(3)]
            wait_for(
                "each shop has what it was told",
                lambda: [int(scheme.balance(shop)["paper_unpaid"]) for shop in shops] == told,
            )
            report = scheme.audit()
            self.assertEqual((report["owed_by_notes"], report["owed_to_merchants"]), ("0", str(10_000 * count)))

    def test_notes_add_no_account_and_no_pending_transfer(self):
        count = size(1_000, 100_000)
        with Scheme(nodes=size(1, 3)) as scheme:

            def usage():
                quotas = json.loads(scheme.jangbu("quota", "show"))
                return {quota["resource"]: quota["used"] for quota in quotas if quota["ledger"] == "all"}

            before, notes = usage(), scheme.print_notes(count, 5_000)
            timed(f"selling {count:,} notes", lambda: scheme.sell(notes, each=100))
            self.assertEqual(scheme.audit()["owed_by_notes"], str(5_000 * count))
            # Each buyer gets one account, for the monthly limit.
            buyers_count = count // 100
            self.assertEqual(usage(), before | dict(accounts=before["accounts"] + buyers_count, pendings=0))

    def test_the_repetition_of_a_sale_that_was_given_up_says_that_another_has_its_note(self):
        with Scheme(nodes=1) as scheme:
            notes = scheme.print_notes(1, 10_000)
            sale = dict(wallet="7", serials=[notes[0]["serial"]])
            scheme.request(scheme.bank, "PUT /settings", '{"refuse_percent": 100}')
            self.assertEqual(scheme.call("operator", "PUT /v1/paper-sales/1", **sale)["reason"], "bank_refused")
            scheme.request(scheme.bank, "PUT /settings", '{"refuse_percent": 0}')
            scheme.sell(notes)
            self.assertEqual(scheme.call("operator", "PUT /v1/paper-sales/1", **sale)["reason"], "note_unavailable")


class Requests(unittest.TestCase):
    def test_a_body_that_is_cut_off_is_to_be_sent_again_and_one_that_is_too_large_is_not(self):
        with (
            Scheme(nodes=1) as scheme,
            socket.create_connection(scheme.instances[0].addresses[0].split(":"), PATIENCE_S) as caller,
        ):
            self.assertEqual(
                scheme.attempt("merchant:1", "PUT /v1/redemptions/1", merchant="1", code="A" * 2_000)["http"], 400
            )
            headers = (
                f"host: localhost\r\nvoucher-actor: merchant:1\r\nauthorization: Bearer {scheme.tokens['gateway']}"
            )
            caller.sendall(f"PUT /v1/redemptions/1 HTTP/1.1\r\n{headers}\r\ncontent-length: 99\r\n\r\n{{".encode())
            caller.shutdown(socket.SHUT_WR)
            self.assertEqual(caller.recv(12, socket.MSG_WAITALL), b"HTTP/1.1 408")


class Outage(unittest.TestCase):
    def shows(self, scheme, what, states, instance=0):
        def is_shown():
            status = scheme.status(instance)
            return [status[function] for function in FUNCTIONS] == states

        timed(f"the status shows {what}", lambda: wait_for(f"the status shows {what}", is_shown), 15)

    def test_without_a_quorum_checks_are_answered_and_the_status_shows_the_outage_and_its_end(self):
        with Scheme() as scheme:
            notes = scheme.print_notes(size(100, 10_000), 10_000)
            scheme.sell(notes[1:])
            self.assertEqual(scheme.redeem(1, signed(notes[1]))["status"], "paid")

            def nodes():
                return json.loads(scheme.jangbu("dev", "status"))["nodes"]

            wait_for("all nodes have applied it", lambda: len({node["applied_index"] for node in nodes()}) == 1)
            wait_for("the status is ok", lambda: scheme.status()["paper"] == "ok")
            for node in sorted(nodes(), key=lambda node: node["role"] != "Leader")[:2]:
                os.kill(node["pid"], signal.SIGKILL)
            self.shows(scheme, "the loss of the quorum", ["down", "down", "ok", "down"])
            # An instance stays ready without a quorum, and a new one becomes ready.
            for instance in (scheme.instances[0], scheme.serve()):
                wait_for("readiness", lambda at=instance.addresses[0]: scheme.request(at, "GET /readyz")[0] == 200)

            def check(note):
                response = scheme.attempt("merchant:2", "POST /v1/notes/check", code=signed(note))
                return response.get("reason", response["status"])

            checked = timed(f"{len(notes):,} checks without a quorum", lambda: in_parallel(check, notes))
            self.assertEqual(checked, ["unsold", "redeemed"] + ["valid"] * (len(notes) - 2))
            redemption = scheme.attempt("merchant:2", "PUT /v1/redemptions/1", merchant="2", code=signed(notes[2]))
            self.assertIn(redemption["http"], (503, 504))

            scheme.jangbu("dev", "restart")
            self.shows(scheme, "the recovery", ["ok"] * 4)
            self.assertEqual(scheme.redeem(2, signed(notes[2]))["status"], "paid")

    def test_an_instance_that_starts_without_the_ledger_serves_status_notice_and_pages(self):
        with Scheme(nodes=1) as scheme:
            scheme.jangbu("dev", "stop")
            scheme.write("notice.toml", '[[notices]]\nat = 2025-03-10T05:05:00Z\nko = "복구 중"\nen = "Restoring"\n')
            scheme.instances.append(scheme.serve())
            status = scheme.status(1)
            self.assertEqual([status[function] for function in FUNCTIONS], ["down"] * 4)
            notice = dict(at="2025-03-10T05:05:00Z", ko="복구 중", en="Restoring", resolved=False)
            self.assertEqual(status["notice"], notice)
            self.assertEqual(scheme.request(scheme.instances[1].addresses[0], "GET /merchant")[0], 200)
            self.assertEqual(scheme.request(scheme.instances[1].addresses[0], "GET /readyz")[0], 503)
            self.assertEqual(scheme.attempt("merchant:1", "GET /v1/merchants/1/balance", 1)["http"], 503)
            self.shows(scheme, "the loss of all nodes", ["down"] * 4)

            (scheme.directory / "notice.toml").unlink()
            scheme.jangbu("dev", "start")
            self.shows(scheme, "the first contact", ["ok"] * 4, instance=1)
            self.assertIsNone(scheme.status(1)["notice"])
            self.assertEqual(scheme.attempt("merchant:1", "GET /v1/merchants/1/balance", 1)["name"], "가게 1")


class Settlement(unittest.TestCase):
    def test_sales_are_paid_two_business_days_later_by_one_file_however_the_run_is_interrupted(self):
        count, wallets, capped, frozen, indebted = size(600, 10_000), 32, 1, 2, 3
        merchants = range(1, count + 1)
        with Scheme(nodes=3, merchants=count, day=FRIDAY, paper_payout_cap=15_000, payment_minimum=500) as scheme:

            def parties(merchant):
                return dict(wallet=str(merchant % wallets + 1), merchant=str(merchant))

            def sell_everywhere(first_id, amount):
                def pay(merchant):
                    body = parties(merchant) | dict(amount=str(amount(merchant)))
                    scheme.succeed(f"person:{body['wallet']}", f"PUT /v1/payments/{first_id + merchant}", **body)

                in_parallel(pay, merchants)

            in_parallel(lambda wallet: scheme.buy(wallet, 2_000_000), range(1, wallets + 1))
            sell_everywhere(0, lambda merchant: 1_000 + merchant % 100)
            with_paper = [capped, capped, *merchants[9::10]]
            scheme.sell(notes := scheme.print_notes(len(with_paper), 10_000))
            in_parallel(lambda pair: scheme.redeem(pair[0], signed(pair[1])), zip(with_paper, notes))
            sales, _, debt = scheme.accounts(frozen)
            scheme.jangbu("account", "freeze", sales, "--against", debt)

            scheme.advance_to(MONDAY)
            sell_everywhere(count, lambda _: 500)
            self.assertEqual(rows(scheme.vouchers("settle").stdout), [])
            self.assertEqual(scheme.balance(4)["next_payout"], dict(day=TUESDAY, amount="1004"))

            scheme.advance_to(TUESDAY)
            self.kill_after_first_page(scheme, lambda: scheme.balance(4)["unpaid"] == "500")
            self.assertEqual(scheme.balance(count)["unpaid"], "1500")
            file, other = in_parallel(lambda _: scheme.vouchers("settle").stdout, range(2))
            self.assertEqual(other, file)
            due = [(merchant, 1_000 + merchant % 100) for merchant in merchants if merchant != frozen]
            due += [(capped, 15_000)] + [(merchant, 10_000) for merchant in with_paper[2:]]
            self.assertEqual(Counter(rows(file)), Counter(("payout", *payout) for payout in due))
            self.assertEqual(scheme.vouchers("settle").stdout, file)

            cancel = f"POST /v1/payments/{indebted}/cancel"
            self.assertEqual(
                scheme.call(f"merchant:{indebted}", cancel, **parties(indebted))["reason"], "merchant_balance"
            )
            scheme.succeed("operator", cancel, **parties(indebted))

            before = scheme.audit()
            scheme.write("answer.csv", answer := scheme.answer(file, refuse_percent=10))
            rejected = [amount for record, _, amount in rows(answer) if record == "rejected"]
            self.assertTrue(rejected)
            booked = timed(
                f"booking {len(due):,} answers", lambda: scheme.vouchers("settle", "--result", "answer.csv").stdout
            )
            self.assertEqual(
                json.loads(booked), dict(paid=len(due) - len(rejected), rejected=len(rejected), booked_before=0)
            )
            self.assertEqual(
                json.loads(scheme.vouchers("settle", "--result", "answer.csv").stdout)["booked_before"], len(due)
            )
            report = scheme.audit()
            self.assertEqual((report["owed_by_payouts"], report["debts_of_merchants"]), ("0", "1003"))
            self.assertEqual(int(report["owed_to_merchants"]), int(before["owed_to_merchants"]) + sum(rejected))

            # Monday's sales. The cap is used up, the debt takes all, and what was rejected is due on Thursday.
            scheme.advance_to(WEDNESDAY)
            next_file = timed(f"settling {count:,} merchants", lambda: scheme.vouchers("settle").stdout, 30)
            self.assertEqual(
                rows(next_file),
                [("payout", merchant, 500) for merchant in merchants if merchant not in (frozen, indebted)],
            )
            self.assertEqual(scheme.vouchers("settle", "--day", TUESDAY).stdout, file)
            # A rejected payout repays the debt before it is due.
            self.assertEqual(
                scheme.audit()["debts_of_merchants"], "0" if ("rejected", indebted, 1003) in rows(answer) else "503"
            )

    def test_a_debt_is_repaid_although_cancels_keep_the_sales_from_being_due(self):
        with Scheme(nodes=1, day=FRIDAY) as scheme:
            parties = dict(wallet="7", merchant="1")

            def pay(id, amount, method="code"):
                scheme.succeed("person:7", f"PUT /v1/payments/{id}", amount=str(amount), method=method, **parties)

            def act(actor, id, action):
                return scheme.call(actor, f"POST /v1/payments/{id}/{action}", **parties)["status"]

            scheme.buy(7, 100_000)
            pay(1, 10_000)
            pay(2, 2_000, "card")
            scheme.advance_to(TUESDAY)
            scheme.vouchers("settle")
            self.assertEqual(act("operator", 1, "cancel"), "cancelled")
            with self.subTest("a card payment counts from its capture"):
                self.assertEqual(
                    [act("merchant:1", 2, action) for action in ("capture", "cancel")], ["paid", "cancelled"]
                )
            pay(3, 15_000)
            scheme.advance_to(THURSDAY)
            pay(4, 40_000)
            self.assertEqual(act("merchant:1", 4, "cancel"), "cancelled")
            self.assertEqual(rows(scheme.vouchers("settle").stdout), [])
            self.assertEqual(json.loads(scheme.vouchers("audit").stdout)["debts_of_merchants"], "0")
            self.assertEqual(scheme.balance(1)["next_payout"], dict(day="2025-03-17", amount="5000"))

    def test_a_closed_merchant_does_not_stop_an_answer_and_a_run_says_what_it_left_out(self):
        with Scheme(nodes=1, day=FRIDAY, settlement_days=0) as scheme:
            scheme.buy(7, 10_000)
            for merchant in "123":
                scheme.succeed("person:7", f"PUT /v1/payments/{merchant}", wallet="7", merchant=merchant, amount="1000")
            sales, _, debt = scheme.accounts(3)
            scheme.jangbu("account", "freeze", sales, "--against", debt)
            first, second = scheme.vouchers("settle"), scheme.vouchers("settle")
            with self.subTest("withheld"):
                self.assertIn("withheld the sales of 1 frozen", first.stderr)
            with self.subTest("repeated"):
                self.assertEqual(["already settled" in run.stderr for run in (first, second)], [False, True])

            sales, _, debt = scheme.accounts(1)
            closing = ["--id", 9001, "--amount", 0, "--ledger", 410, "--code", 99, "--pending", "--closing-credit"]
            closed = json.loads(scheme.jangbu("transfer", "create", "--from", debt, "--to", sales, *closing))
            scheme.write("answer.csv", scheme.answer(first.stdout, refuse_percent=100))
            self.assertIn(
                "merchants {1} weren't booked", scheme.vouchers("settle", "--result", "answer.csv", code=7).stderr
            )
            self.assertEqual([scheme.balance(merchant)["unpaid"] for merchant in (1, 2)], ["0", "1000"])
            scheme.jangbu("transfer", "void", closed["id"])
            scheme.vouchers("settle", "--result", "answer.csv")
            self.assertEqual(scheme.audit()["owed_to_merchants"], "3000")

    def test_neither_an_overdraft_limit_nor_a_closed_debt_account_hides_a_debt(self):
        with Scheme(nodes=1, day=FRIDAY, settlement_days=0) as scheme:
            scheme.buy(7, 10_000)
            payment = dict(wallet="7", merchant="1")
            scheme.succeed("person:7", "PUT /v1/payments/1", **payment, amount="1000")
            scheme.vouchers("settle")
            sales, _, debt = scheme.accounts(1)
            scheme.jangbu("account", "set-limit", sales, "--limit", 5_000, "--against", debt)
            self.assertEqual(
                scheme.call("merchant:1", "POST /v1/payments/1/cancel", **payment).get("reason"), "merchant_balance"
            )
            scheme.succeed("operator", "POST /v1/payments/1/cancel", **payment)
            self.assertEqual((scheme.balance(1)["debt"], scheme.balance(1)["frozen"]), ("1000", False))
            closing = ["--id", 9002, "--amount", 0, "--ledger", 410, "--code", 99, "--pending", "--closing-debit"]
            scheme.jangbu("transfer", "create", "--from", debt, "--to", sales, *closing)
            self.assertTrue(scheme.balance(1)["frozen"])

    def kill_after_first_page(self, scheme, is_paid):
        """On a terminal whose output is suspended, the run blocks at its first line of progress."""
        controller, terminal = pty.openpty()
        termios.tcflow(terminal, termios.TCOOFF)
        with subprocess.Popen(
            ["jangbu-vouchers", "settle", *scheme.options()], cwd=scheme.directory, stderr=terminal
        ) as run:
            try:
                wait_for("the first page of merchants is paid", is_paid)
            finally:
                run.kill()
                os.close(controller)
                os.close(terminal)


class Commands(unittest.TestCase):
    def test_an_interrupted_pipeline_prints_no_ids(self):
        with Scheme(nodes=1) as scheme:
            ids = ["jangbu-vouchers", "ids", "--wallets", "pipe", *scheme.options("reader")]
            self.assertNotIn("account_id", interrupt_pipeline(scheme.directory, "7\n", *ids))

    def test_bad_input_is_refused_with_its_exit_code_and_cause(self):
        with Scheme(nodes=1, day=FRIDAY, settlement_days=0) as scheme:

            def refused(code, cause, *words, run=scheme.vouchers, **credentials):
                with self.subTest(words=words):
                    self.assertRegex(run(*words, code=code, **credentials).stderr, cause)

            def refused_print(cause, **changes):
                options = (
                    dict(
                        terms="terms.toml",
                        signing_key="sign.key",
                        url="https://a.example",
                        series="A",
                        amount=1,
                        count=2,
                        out="refused.csv",
                    )
                    | changes
                )
                words = [f"--{name.replace('_', '-')}={value}" for name, value in options.items()]
                refused(2, cause, "paper", "print", "--secret-file", "secret", *words, run=scheme.run)

            def refused_answer(code, cause, text):
                scheme.write("bad.csv", text)
                refused(code, cause, "settle", "--result", "bad.csv")

            scheme.run("paper", "new-key", "other.key")
            refused(2, "sign.key: File exists", "paper", "new-key", "sign.key", run=scheme.run)
            refused_print("paper_keys", signing_key="other.key")
            refused_print("missing.key: No such file", signing_key="missing.key")
            refused_print("--url", url="https://a.example/shop")
            refused_print("a series must", series="a")
            refused_print("amount greater than 0", amount=0)
            refused_print("at most 7 digits", first=9_999_999)
            refused_print("--count", count=0)
            refused_print("merchants: .*TOML", terms="merchants")

            scheme.write("bad", "4\nfive\n")
            refused(2, "bad: line 2", "setup", "--merchants", "bad")
            scheme.write("bad", "1,Another name\n")
            refused(7, "merchant 1 already exists with a different name", "setup", "--merchants", "bad")
            scheme.write("bad", '[[notices]]\nat = 2025-03-10T05:05:00Z\nko = "영어가 없습니다."\n')
            refused(2, "missing field `en`", "serve", "--dev", "--listen", "127.0.0.1:0", "--notice-file", "bad")
            scheme.write("bad", "#" * 65_537)
            refused(2, "larger than 65536 bytes", "serve", "--dev", "--listen", "127.0.0.1:0", "--notice-file", "bad")

            scheme.sell(notes := scheme.print_notes(2, 10_000))
            scheme.redeem(1, signed(notes[0]))
            refused(2, "a serial must have", "paper", "cancel", "A-17")
            cancelled = scheme.vouchers("paper", "cancel", *(note["serial"] for note in notes), code=7).stdout
            self.assertEqual(
                cancelled, "serial,status,was_sold\nA-10000-0000001,redeemed,true\nA-10000-0000002,cancelled,true\n"
            )

            refused(2, "must be a date", "settle", "--day", "2025-02-30")
            refused(7, "is in the future", "settle", "--day", SATURDAY)
            refused(7, "nothing was settled on 2025-03-06", "settle", "--day", "2025-03-06")
            refused(7, "different secret", "settle", secret="gateway")
            refused(5, "reader", "settle", role="reader")
            file = scheme.vouchers("settle").stdout
            answer = scheme.answer(file)
            refused_answer(2, "bad.csv: the last row must contain the total", answer[: answer.index("total")])
            refused_answer(2, "line 3, the rows add up to", answer.replace(",10000", ",20000", 1))
            refused_answer(7, r"id \d+: no payout .*nothing was booked", answer.replace(",10000", ",20000"))
            refused_answer(7, r"id \d+: record must be paid or rejected", file)
            # The bank has paid, and the ledger doesn't know yet.
            audit = scheme.vouchers("audit", "--bank", scheme.bank, code=3)
            self.assertIn("the bank has", audit.stdout)
            self.assertIn("response with `settle --result`", audit.stderr)
            scheme.write("answer.csv", answer)
            scheme.vouchers("settle", "--result", "answer.csv")
            refused_answer(7, r"id \d+: the opposite response", answer.replace("paid", "rejected"))
            scheme.audit()

            scheme.jangbu("dev", "stop")
            refused(4, "nothing was done", "settle", "--timeout", "300ms")

    def test_a_serial_that_was_never_sold_is_cancelled_only_on_request(self):
        with Scheme(nodes=1) as scheme:
            sold, unsold = notes = scheme.print_notes(2, 10_000)
            scheme.sell([sold])
            cancel = ["paper", "cancel", sold["serial"], unsold["serial"]]
            refused = scheme.vouchers(*cancel, code=7)
            self.assertEqual(refused.stdout, "")
            self.assertIn(f"{unsold['serial']} was never sold", refused.stderr)
            checked = [
                scheme.succeed("operator", "POST /v1/notes/check", code=signed(note))["status"] for note in notes
            ]
            self.assertEqual(checked, ["valid", "unsold"])
            cancelled = scheme.vouchers(*cancel, "--unsold").stdout
            self.assertEqual(
                cancelled, "serial,status,was_sold\nA-10000-0000001,cancelled,true\nA-10000-0000002,cancelled,false\n"
            )

    def test_a_merchants_trade_is_in_its_accounts_and_cannot_be_changed(self):
        with Scheme(nodes=1) as scheme:
            scheme.write("shops", '12/5,"Fruit/vegetables, fresh"\n')
            scheme.vouchers("setup", "--merchants", "shops")
            self.assertIn("\n12,", scheme.vouchers("ids", "--merchants", "shops").stdout)
            self.assertEqual(scheme.balance(12)["name"], "Fruit/vegetables, fresh")
            accounts = json.loads(scheme.jangbu("account", "show", *scheme.accounts(12)))
            self.assertEqual([account["user_data_32"] for account in accounts], [5] * 3)
            for line, code, cause in [
                ('12/6,"Fruit/vegetables, fresh"', 7, "different name or trade"),
                ("13/fruit", 2, "with a trade below"),
            ]:
                scheme.write("shops", line)
                self.assertIn(cause, scheme.vouchers("setup", "--merchants", "shops", code=code).stderr)

    def test_the_audit_reports_a_limit_on_a_debt_account(self):
        with Scheme(nodes=1) as scheme:
            sales, _, debt = scheme.accounts(1)
            scheme.jangbu("account", "set-limit", debt, "--limit", 5_000, "--against", sales)
            self.assertIn("a control transfer acts on", scheme.vouchers("audit", role="reader", code=3).stdout)

    def test_the_demo_serves_its_sample_data_and_leaves_nothing_behind(self):
        directory = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, directory)
        (data := directory / "data").mkdir()
        environment = os.environ | dict(TMPDIR=str(data))
        # A shell can't trap a signal that it inherits as ignored, as from a background job.
        demo = Process(
            directory, ["env", "--default-signal=INT", ROOT / "services/vouchers/demo.sh", "--built"], environment
        )
        self.addCleanup(lambda: (demo.child.terminate(), demo.child.wait(PATIENCE_S)))
        wait_for("the demo has started", lambda: demo.check_running() or "Ctrl-C stops" in demo.output())
        text, direct = demo.output(), urllib.request.build_opener(urllib.request.ProxyHandler({}))

        pages = re.findall(r"page +(http\S+)", text)
        self.assertEqual([b"<body data-dev>" in direct.open(page).read() for page in pages], [True, True])
        notes = re.findall(r"^  (\w+) +(\S+) +http\S+#(\S+)$", text, re.M)
        self.assertEqual({status for status, *_ in notes}, {"valid", "redeemed", "unsold"})
        for status, *codes in notes:
            for code in codes:
                headers = {"voucher-actor": "merchant:12", "content-type": "application/json"}
                check = urllib.request.Request(
                    f"{pages[0]}v1/notes/check", json.dumps(dict(code=code)).encode(), headers
                )
                self.assertEqual(json.load(direct.open(check))["status"], status)

        suggestions = re.search(r"another bash shell:\n(.*?)\n\n", text, re.S)[1]
        script = f"{suggestions}\njangbu dev status -o json"
        tried = subprocess.run(["bash", "-ec", script], capture_output=True, text=True, timeout=PATIENCE_S)
        self.assertEqual(tried.returncode, 0, tried.stderr)
        self.assertIn('"paid":4', tried.stdout)
        pids = re.findall(r'"pid": (\d+)', tried.stdout)
        self.assertEqual(len(pids), 3)

        os.killpg(demo.child.pid, signal.SIGINT)
        demo.finish(130)
        self.assertEqual(list(data.iterdir()), [])
        self.assertRaises(ProcessLookupError, os.killpg, demo.child.pid, 0)
        self.assertEqual([pid for pid in pids if os.path.exists(f"/proc/{pid}/exe")], [])
