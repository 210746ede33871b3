"""Tests that a shop which follows the guides finds its lost payments, neither pays nor ships twice after a restore,
and can undo incorrect payments.

The commands and the code under test are read from the guides.
"""

import contextlib
import json
import os
import re
import subprocess
import unittest
from collections.abc import Sequence
from pathlib import Path
from types import ModuleType
from unittest import mock

from books import Books
from documents import commands, read_guide, section
from harness import ROOT, free_port, run, wait_for
from jangbu import ALL, Account, Client, Item, Refused, Source, Split, StepRefused, Steps, Transfer, Unavailable
from sinks import Publishing, execute

PAYOUT = read_guide("recipes/payout.md").partition("## Try it")[0]
REBOOKING = (ROOT / "docs/operating/rebooking.md").read_text("utf-8")
INCORRECT_PAYMENTS = (ROOT / "docs/operating/incorrect-payments.md").read_text("utf-8")

#: These are the ledgers of the recipes for payouts, split shipments and chargebacks.
LEDGER, PARCELS, DISPUTES = 106, 115, 117
DEPOSIT, PURCHASE = 1, 2
NO_OVERDRAFT = ["debits_must_not_exceed_credits"]


def load(page, first_line=""):
    """Runs those Python blocks of a page that begin with `first_line`, and returns them as a module."""
    module = ModuleType("guide")
    for block in re.findall(r"^```python\n(.*?)^```", page, re.M | re.S):
        if block.startswith(first_line):
            exec(block, vars(module))
    return module


def goods(amount, payer, payee, name=""):
    return [Item(name, amount=amount, code=PURCHASE, sources=[Source(payer)], to=payee)]


class Bank:
    """A bank that pays each idempotency key once."""

    def __init__(self, rejected_keys=()):
        self.rejected_keys = rejected_keys
        self.paid = {}

    def send(self, key, amount):
        if key in self.rejected_keys:
            return False
        first_amount = self.paid.setdefault(key, amount)
        assert amount == first_amount, f"{key} was repeated with another amount"
        return True


class Shop(unittest.TestCase):
    """The application of the recipes, in the directory and the shell of a cluster."""

    def open_shop(self, world):
        self.world = self.enterContext(world)
        self.enterContext(contextlib.chdir(self.world.directory))
        shell = json.loads(self.world.jangbu("dev", "env"))
        shell.pop("JANGBU_CLUSTER_ID", None)  # A restore changes the id, so only the application gets it.
        self.enterContext(mock.patch.dict(os.environ, shell))
        run("sh", "-ec", commands(PAYOUT))
        self.account_ids = {}
        self.start_application()

    def start_application(self):
        self.payouts = self.load_recipe("payout.md")
        self.client = self.payouts.client
        self.transactions = self.client.transactions(LEDGER)
        self.bank = self.open_account(LEDGER, "bank")

    def load_recipe(self, name: str) -> ModuleType:
        """Declares a recipe's ledger, and returns the code before the heading "Try it" as a module."""
        page = read_guide(f"recipes/{name}").partition("## Try it")[0]
        Path("recipe.toml").write_text(re.search(r"^```toml\n(.*?)^```", page, re.M | re.S)[1])
        self.world.jangbu("ledger", "apply", "recipe.toml")
        with mock.patch.dict(os.environ, JANGBU_CLUSTER_ID=self.world.cluster_id()):
            recipe = load(page)
        self.enterContext(recipe.client)
        return recipe

    def connect(self, service: str) -> Client:
        return self.enterContext(Client.from_env(token_file=f"{service}.token", cluster_id=self.world.cluster_id()))

    def open_account(self, ledger: int, name: str, flags: Sequence[str] = ()) -> int:
        """Returns an account's id. The accounts that the recipes use are named, and the others are numeric."""
        if name == "bank" or ":" in name:
            return self.client.ledger(ledger).open(name).id
        id = self.account_ids.setdefault((ledger, name), self.client.next_id())
        self.client.create_account(Account(id, ledger, code=1, flags=flags, reference=name))
        return id

    def wallet_with(self, ledger: int, name: str, amount: int) -> int:
        wallet = self.open_account(ledger, name, NO_OVERDRAFT)
        bank = self.open_account(ledger, "bank")
        deposit = Item(amount=amount, code=DEPOSIT, sources=[Source(bank)], to=wallet)
        self.client.transactions(ledger).pay(f"deposit:{name}", [deposit])
        return wallet

    def balance(self, account: int) -> int:
        return self.client.get_account(account).balance

    def held(self, account: int) -> int:
        return self.client.get_account(account).debits_pending


class Recovery(Shop):
    def setUp(self):
        self.open_shop(Publishing())
        self.enterContext(mock.patch.dict(os.environ, JANGBU_BACKUP_KEY_FILE="backup.key"))  # the recipe's key
        self.rebooking = load(REBOOKING)

    def restore(self, location="backup"):
        self.world.restore(location, node=2)
        self.start_application()

    def state_of(self, transaction_id):
        return self.transactions.get(transaction_id).state

    def test_a_payout_is_paid_once_although_the_continuous_backup_lags(self):
        bank = Bank(rejected_keys=["payout:2:W47"])
        sellers = [1, 2, 3]
        self.wallet_with(LEDGER, "seller:1", 80_00)
        self.wallet_with(LEDGER, "seller:2", 30_00)
        frozen = self.wallet_with(LEDGER, "seller:3", 5_00)
        self.control("freeze", frozen)
        continuous = self.world.spawn("jangbu", "backup", "run", "backup", "--follow", "--interval", "1h")
        wait_for("the continuous backup", lambda: "following its log" in continuous.output())

        self.assertEqual(self.payouts.pay_out(sellers, "W47", bank.send), 80_00)
        continuous.check_running()
        continuous.stop()
        self.restore()

        self.payouts.BACKUP_LOCATION = "new-backup"
        self.payouts.pay_out(sellers, "W48", bank.send)
        self.assertEqual(bank.paid, {"payout:1:W47": 80_00})
        self.assertEqual(self.state_of("payout:1:W47"), "held")

        self.payouts.pay_out(sellers, "W47", bank.send)
        self.assertEqual(self.state_of("payout:1:W47"), "posted")
        self.assertEqual(self.state_of("payout:2:W47"), "voided")
        self.assertEqual(bank.paid, {"payout:1:W47": 80_00})

    def test_a_payout_that_an_older_backup_lacks_is_paid_once_after_its_hold_is_rebooked(self):
        bank = Bank()
        seller = self.wallet_with(LEDGER, "seller:1", 80_00)
        self.world.jangbu("backup", "run", "older-backup")
        self.payouts.pay_out([1], "W47", bank.send)
        self.restore("older-backup")

        item = Item("payout", 80_00, sources=["seller:1"], to="bank")
        self.transactions.hold("payout:1:W47", [item])
        with self.assertRaises(subprocess.CalledProcessError):  # The location belongs to the lost cluster.
            self.payouts.pay_out([1], "W47", lambda *_: self.fail("the bank was instructed without a backup"))

        self.payouts.BACKUP_LOCATION = "new-backup"
        self.payouts.pay_out([1], "W47", bank.send)
        self.assertEqual(bank.paid, {"payout:1:W47": 80_00})
        self.assertEqual(self.balance(seller), 0)

    def test_a_lost_order_and_a_lost_capture_whose_hold_has_expired_are_paid_and_shipped_once(self):
        shipping = load(read_guide("publish.md"), first_line="# shipping.py")
        shipments = []

        def publish_and_ship(*options):
            self.world.publisher(*execute("--once", *options)).finish()
            shipping.ship_paid_orders(LEDGER, shipments.append)

        alice = self.wallet_with(LEDGER, "alice", 50_00)
        bob = self.wallet_with(LEDGER, "bob", 50_00)
        shop = self.open_account(LEDGER, "shop")
        order = self.capture_after_a_backup(bob, shop)
        self.transactions.pay("order-1", goods(10_00, alice, shop))
        publish_and_ship("--from", "start")
        self.assertEqual(len(shipments), 2)

        self.restore()
        wait_for("the hold's expiry", lambda: self.client.get_account(bob).debits_pending == 0)
        replacement = goods(20_00, bob, shop)
        with self.assertRaisesRegex(Refused, "debit_account_frozen"):
            self.rebooking.capture_again(self.transactions, order, ALL, replacement)
        self.control("unfreeze", bob)
        for status in ("created", "exists"):
            result = self.rebooking.capture_again(self.transactions, order, ALL, replacement, attempt=2)
            self.assertEqual(result.status, status)
        self.control("freeze", bob)
        self.transactions.pay("order-1", goods(10_00, alice, shop))

        self.transactions.pay("new-order", goods(1_00, alice, shop))
        self.transactions.hold("unpaid-order", goods(1_00, alice, shop))
        stopped = self.world.publisher(*execute("--once")).finish(7)
        publish_and_ship("--rewind-to", re.search(r"--rewind-to (\d+-\d+)", stopped)[1])
        self.assertEqual(shipments, [order, "order-1", "new-order"])
        self.assertEqual(self.balance(bob), 30_00)
        self.assertEqual(self.balance(shop), 31_00)

    def test_a_period_has_its_old_balances_after_single_transfers_are_rebooked(self):
        def balances_at(end):
            report = json.loads(self.world.jangbu("balances", "--at", end, "--effective", "--ledger", LEDGER))
            return {row["reference"]: int(row["balance"]) for row in report["rows"]}

        carol = self.wallet_with(LEDGER, "carol", 1_00)
        shop = self.open_account(LEDGER, "shop", NO_OVERDRAFT)
        fees = self.open_account(LEDGER, "fees")
        self.world.jangbu("backup", "run", "backup")
        deposit = Transfer(1, self.bank, carol, 5_00, ledger=LEDGER, code=1)
        purchase = Transfer(2, carol, shop, 4_00, ledger=LEDGER, code=PURCHASE)
        fee = Transfer(3, shop, fees, 30, ledger=LEDGER, code=PURCHASE)
        chains = [[deposit], [purchase, fee]]
        old_timestamps = []
        for chain in chains:
            self.client.chain(chain)
            old_timestamps.append(self.client.get_transfer(chain[-1].id).timestamp)
        end = old_timestamps[-1]
        saved_report = balances_at(end)

        self.restore()
        for chain, old_timestamp in zip(chains, old_timestamps, strict=True):
            self.client.chain(chain)
            self.rebooking.backdate(self.client, chain, old_timestamp)
        self.assertEqual(balances_at(end), saved_report)
        self.assertEqual(self.balance(carol), 2_00)
        self.assertEqual(self.balance(shop), 3_70)

    def test_backdating_the_transfer_of_a_frozen_payer_moves_no_money(self):
        bob = self.wallet_with(LEDGER, "bob", 50_00)
        shop = self.open_account(LEDGER, "shop")
        self.client.create_transfer(Transfer(1, bob, shop, 20_00, ledger=LEDGER, code=PURCHASE))
        purchase = self.client.get_transfer(1)
        self.control("freeze", bob)
        with self.assertRaisesRegex(Refused, "debit_account_frozen"):
            self.rebooking.backdate(self.client, [purchase], purchase.timestamp)
        self.assertEqual(self.balance(shop), 20_00)

        self.control("unfreeze", bob)
        self.rebooking.backdate(self.client, [purchase], purchase.timestamp, attempt=2)
        self.assertEqual(self.balance(shop), 20_00)

    def test_cancelling_releases_a_hold_that_was_rebooked_behind_an_expired_hold(self):
        recipe = self.load_recipe("split-shipments.md")
        bob = self.wallet_with(PARCELS, "bob", 50_00)
        shop = self.open_account(PARCELS, "shop")
        recipe.ledger.hold("order:1", goods(50_00, bob, shop), timeout=1)
        wait_for("the hold's expiry", lambda: self.held(bob) == 0)

        # This is the lost group of a partial capture, as the rebooking guide changes it.
        steps = Steps(PARCELS)
        replacement = steps.pay("order:1:rebooked", goods(30_00, bob, shop))
        self.client.together(replacement, steps.hold("order:2", goods(20_00, bob, shop)))
        recipe.cancel("order")
        self.assertEqual(self.held(bob), 0)

    def test_cancelling_sends_no_void_for_a_captured_hold(self):
        # While disk space is low, such a void isn't admitted, and `cancel` would never reach the open hold.
        recipe = self.load_recipe("split-shipments.md")
        bob = self.wallet_with(PARCELS, "bob", 50_00)
        shop = self.open_account(PARCELS, "shop")
        recipe.ledger.hold("order:1", goods(30_00, bob, shop))
        recipe.ledger.capture("order:1", ALL)
        recipe.ledger.hold("order:2", goods(20_00, bob, shop))

        with mock.patch.object(recipe.ledger, "void", wraps=recipe.ledger.void) as void:
            recipe.cancel("order")
        self.assertEqual([call.args[0] for call in void.call_args_list], ["order:2", "order:3"])

    def capture_after_a_backup(self, payer, payee):
        """Holds 20.00 briefly, freezes the payer, takes a backup, and captures. Returns the transaction's id.

        On a slow machine, the hold expires before the capture. Then another hold gets a longer timeout.
        """
        for timeout_s in (2, 8, 32):
            order = f"order-held-{timeout_s}s"
            self.transactions.hold(order, goods(20_00, payer, payee), timeout=timeout_s)
            self.control("freeze", payer)
            self.world.jangbu("backup", "run", "backup")
            try:
                self.transactions.capture(order, ALL)
                return order
            except StepRefused as refusal:
                self.assertEqual(refusal.cause, "transaction_expired")
            self.control("unfreeze", payer)
        self.fail("each hold has expired during the backup")

    def control(self, action, account):
        """Freezes or unfreezes an account."""
        self.world.jangbu("account", action, account, "--against", self.bank, "--code", 20)


class NewClusterId(Shop):
    def setUp(self):
        self.open_shop(Books(nodes=3))

    def test_the_publisher_and_the_sql_copy_continue_after_a_lossless_recovery(self):
        books = self.world
        old_id = books.cluster_id()
        books.pay(5)
        # The first publisher is pinned to the id, and the second learns it.
        running = [books.publisher(*execute("--from", "start"), JANGBU_CLUSTER_ID=old_id), books.start()]
        wait_for("the consumer", lambda: books.applied_count() == 5)
        wait_for("the copy", lambda: "publishing" in running[1].output())
        books.wait_for_rows("transfers", 5, *running)

        new_id = books.recover_without_loss()
        books.pay(3)
        for publisher in running:
            self.assertIn(f"belongs to cluster {new_id}", publisher.finish(7))
        books.copy(code=7, JANGBU_CLUSTER_ID=old_id)
        self.assertEqual((books.applied_count(), books.count("transfers")), (5, 5))

        books.publisher(*execute("--once"), JANGBU_CLUSTER_ID=new_id).finish()
        books.copy(JANGBU_CLUSTER_ID=new_id)
        cursors = [event["cursor"] for event in books.events()]
        self.assertEqual([message["cursor"] for message in books.applied()], cursors)
        self.assertEqual(books.count("transfers"), 8)
        books.verify()

    def test_the_sql_copy_and_a_superseded_node_list_exactly_the_missing_payments(self):
        books = self.world
        bank = self.bank
        alice = self.wallet_with(LEDGER, "alice", 50_00)
        shop = self.open_account(LEDGER, "shop")
        self.transactions.hold("held", goods(5_00, alice, shop))
        self.transactions.pay("kept", goods(1_00, alice, shop))
        books.jangbu("events", "--latest-cursor", "--endpoints", books.endpoints[0])
        books.jangbu("dev", "kill", 1)

        def book_lost_requests(client):
            transactions = client.transactions(LEDGER)
            client.create_account(Account(7, LEDGER, code=1))
            client.create_transfer(Transfer(9001, bank, 7, 10_00, ledger=LEDGER, code=1))
            transactions.pay("lost", goods(2_00, 7, shop))
            transactions.capture("held", ALL)
            transactions.refund("kept", "case-4", ALL)
            transactions.hold("cancelled", goods(3_00, alice, shop))
            transactions.void("cancelled")
            transactions.hold("expired", goods(4_00, alice, shop), timeout=1)

        book_lost_requests(self.client)
        acknowledged = [
            ("account", LEDGER, 7),
            ("transfer", LEDGER, 9001, "", bank, 7, 10_00, 1),
            ("pay", LEDGER, "lost", "", 7, shop, 2_00, PURCHASE),
            ("capture", LEDGER, "held", "", alice, shop, 5_00, PURCHASE),
            ("refund", LEDGER, "kept", "case-4", shop, alice, 1_00, PURCHASE),
            ("hold", LEDGER, "cancelled", "", alice, shop, 3_00, PURCHASE),
            ("void", LEDGER, "cancelled", "", alice, shop, 3_00, PURCHASE),
            ("hold", LEDGER, "expired", "", alice, shop, 4_00, PURCHASE),
        ]
        expected = ["\t".join(map(str, record)) for record in acknowledged]
        wait_for("the hold's expiry", lambda: self.held(alice) == 0)
        books.copy()

        os.environ["TIME"] = books.recover()["diverges_after"]["time"]
        Path("list-records.sh").write_text(re.search(r"^```bash\n(.*?)^```", REBOOKING, re.M | re.S)[1])

        self.follow("From the SQL copy", DATABASE=books.address)
        self.assertEqual(self.missing_records(), expected)
        Path("old.tsv").unlink()
        with mock.patch.dict(os.environ):
            for name in [name for name in os.environ if name.startswith("JANGBU_")]:
                del os.environ[name]
            self.follow("From a superseded node", DIR="jangbu-dev/node-2/data", NODE="2")
        self.assertEqual(self.missing_records(), expected)

        self.follow("Rebook the payments")
        # The exception for the rebooking token has made the recovery final.
        old_node = books.spawn("jangbud", "--config", "jangbu-dev/node-2/config.toml")
        self.assertIn("was superseded by cluster", old_node.finish(1))
        book_lost_requests(self.connect("rebooking"))
        self.assertEqual(self.missing_records(code=1), [])  # grep exits with 1 if it selects no line

        # The bank's statement also has a deposit that neither list shows.
        books.copy("--rewind-to", re.search(r"--rewind-to (\d+-\d+)", books.copy(code=7))[1])
        deposits = books.sql(f"""
            SELECT booked_day, coalesce(reference, transaction_id, transfer_id), -amount * unit FROM posting_details
            WHERE account_id = '{bank}' AND transfer_id <> '9001'""")
        [day] = books.sql("SELECT max(booked_day) FROM posting_details")
        statement = [*deposits, f"{day},9001,10.00", f"{day},9002,5.00"]
        differences = books.reconcile(statement, ledger=LEDGER, account=bank, first_day=day, last_day=day)
        self.assertEqual(differences, [f"{day},9002,5.00,,missing from the ledger"])

    def follow(self, heading, code=0, **variables):
        """Runs the commands in a section of the rebooking guide, with free ports."""
        script = re.sub(r":7601\b", f":{free_port()}", commands(section(REBOOKING, heading)))
        script = re.sub(r":7600\b", f":{free_port()}", script)
        self.world.spawn("bash", "-euc", script, **variables).finish(code)

    def missing_records(self, code=0):
        self.follow("Compare the lists", code)
        return Path("missing.tsv").read_text().splitlines()


class IncorrectPayments(Shop):
    def follow(self, heading, code=0, **variables):
        script = commands(section(INCORRECT_PAYMENTS, heading))
        return run("bash", "-euc", script, code=code, env=os.environ | variables).stdout

    def test_each_incorrect_payment_is_refunded_once_even_if_the_money_was_spent(self):
        self.open_shop(Publishing())
        os.environ["JANGBU_CLUSTER_ID"] = self.world.cluster_id()  # for the guide's script
        chargeback = self.load_recipe("chargeback.md")
        ledger = DISPUTES
        names = ["alice", "bob", "carol", "dave", "shop", "fees"]
        accounts = [self.open_account(ledger, name, NO_OVERDRAFT) for name in names]
        alice, bob, carol, dave, shop, fees = accounts
        bank = self.open_account(ledger, "bank")
        self.world.jangbu(
            "token", "create", "billing", "--role", "writer", "--ledgers", ledger, "--out", "billing.token"
        )
        billing = self.connect("billing")
        incorrect = billing.transactions(ledger)
        correct = self.client.transactions(ledger)

        def balances():
            return [self.balance(account) for account in accounts]

        incorrect.pay("before-the-incident", goods(1_00, bank, alice))
        since = self.client.get_account(self.open_account(ledger, "marker")).timestamp
        fee = Split(fees, code=PURCHASE, amount=1_00)
        incorrect.pay("split", [Item(amount=10_00, code=PURCHASE, sources=[Source(bank)], to=alice, splits=[fee])])
        incorrect.hold("passed-on", goods(9_00, alice, shop))
        incorrect.capture("passed-on", ALL)
        billing.create_transfer(Transfer(1, bank, alice, 5_00, ledger=ledger, code=PURCHASE))
        billing.create_transfer(Transfer(2, bank, bob, 10_00, ledger=ledger, code=PURCHASE))
        incorrect.pay("to-carol", goods(10_00, bank, carol))
        incorrect.pay("to-dave", goods(10_00, bank, dave, name="top_up"))
        for wallet in (bob, carol, dave):
            correct.pay(f"spent:{wallet}", goods(4_00, wallet, shop))
        incorrect.refund(f"spent:{dave}", "case-1", {"": 1_00})  # The script must not refund the rest of this payment.

        self.follow("1. Suspend the identity")
        with self.assertRaises(Unavailable):
            incorrect.pay("too-late", goods(1_00, bank, alice))
        self.follow("2. Select its payments", SINCE=str(since))
        Path("refund.py").write_text(re.search(r"^```python\n(.*?)^```", INCORRECT_PAYMENTS, re.M | re.S)[1])
        refused = self.follow("3. Refund the payments", code=1).splitlines()[-3:]
        self.assertEqual(refused, [f"{ledger} {payment} exceeds_credits" for payment in ("to-dave", "to-carol", 2)])

        run_again = ["python3", "refund.py", "incident-42", "incorrect.jsonl"]
        self.assertEqual(run(*run_again, code=1).stdout.splitlines(), refused)
        self.assertEqual(balances(), [1_00, 6_00, 6_00, 7_00, 11_00, 0])

        for wallet in (bob, carol):
            correct.pay(f"top-up:{wallet}", goods(20_00, bank, wallet))
        debt = self.open_account(ledger, "debt:dave")
        chargeback.charge_back("incident-42:dave", "to-dave", dave, "debt:dave", 10_00)
        for _ in range(2):
            run(*run_again)
            self.assertEqual(balances(), [1_00, 16_00, 16_00, 0, 11_00, 0])
        self.assertEqual(self.balance(debt), -3_00)

        self.follow("5. Resume the identity")
        incorrect.pay("after-the-fix", goods(1_00, bank, alice))
