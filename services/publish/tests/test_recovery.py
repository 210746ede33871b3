"""Tests that a shop which follows the guides neither pays nor ships twice after a restore.

The code under test is read from the payout recipe, the publishing guide and the recovery guide.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import unittest
from types import ModuleType
from unittest import mock

from documents import commands, read_guide
from harness import ROOT, run, wait_for
from jangbu import ALL, Item, Source, StepRefused, Steps, Transfer
from sinks import Publishing, execute

RECIPES = read_guide("recipes/README.md")
PAYOUT = read_guide("recipes/payout.md").partition("## Try it")[0]
RECOVERY = (ROOT / "docs/operating/recovery.md").read_text("utf-8")

#: The ledger and the code are those of the payout recipe.
LEDGER = 106
PURCHASE = 2


def load(page, first_line=""):
    """Runs those Python blocks of a page that begin with `first_line`, and returns them as a module."""
    module = ModuleType("guide")
    for block in re.findall(r"^```python\n(.*?)^```", page, re.M | re.S):
        if block.startswith(first_line):
            exec(block, vars(module))
    return module


def goods(amount, payer, payee):
    return [Item(amount=amount, code=PURCHASE, sources=[Source(payer)], to=payee)]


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


class Recovery(unittest.TestCase):
    def setUp(self):
        self.world = self.enterContext(Publishing())
        self.enterContext(contextlib.chdir(self.world.directory))
        shell = json.loads(self.world.jangbu("dev", "env"))
        self.enterContext(mock.patch.dict(os.environ, shell))
        run("sh", "-ec", commands(RECIPES) + commands(PAYOUT))
        self.recovery = load(RECOVERY)
        self.start_application()

    def start_application(self):
        self.common = load(RECIPES)
        self.client = self.enterContext(self.common.client)
        self.transactions = self.client.transactions(LEDGER)
        sys.modules["common"] = self.common
        self.payouts = load(PAYOUT)

    def restore(self, location="backup"):
        self.world.restore(location, node=2)
        self.start_application()

    def state_of(self, transaction_id):
        return self.transactions.get(transaction_id).state

    def test_a_payout_is_paid_once_although_the_continuous_backup_lags(self):
        bank = Bank(rejected_keys=["payout:2:W47"])
        sellers = [1, 2, 3]
        self.common.wallet_with(LEDGER, "seller:1", 80_00)
        self.common.wallet_with(LEDGER, "seller:2", 30_00)
        frozen = self.common.wallet_with(LEDGER, "seller:3", 5_00)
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
        seller = self.common.wallet_with(LEDGER, "seller:1", 80_00)
        self.world.jangbu("backup", "run", "older-backup")
        self.payouts.pay_out([1], "W47", bank.send)
        self.restore("older-backup")

        item = Item(
            name="payout", amount=80_00, code=self.payouts.PAYOUT, sources=[Source(seller)], to=self.payouts.bank
        )
        self.transactions.hold("payout:1:W47", [item])
        with self.assertRaises(subprocess.CalledProcessError):  # The location belongs to the lost cluster.
            self.payouts.pay_out([1], "W47", lambda *_: self.fail("the bank was instructed without a backup"))

        self.payouts.BACKUP_LOCATION = "new-backup"
        self.payouts.pay_out([1], "W47", bank.send)
        self.assertEqual(bank.paid, {"payout:1:W47": 80_00})
        self.assertEqual(self.common.balance(seller), 0)

    def test_a_lost_order_and_a_lost_capture_whose_hold_has_expired_are_paid_and_shipped_once(self):
        shipping = load(read_guide("publish.md"), first_line="# shipping.py")
        shipments = []

        def publish_and_ship(*options):
            self.world.publisher(*execute("--once", *options)).finish()
            shipping.ship_paid_orders(LEDGER, shipments.append)

        alice = self.common.wallet_with(LEDGER, "alice", 50_00)
        bob = self.common.wallet_with(LEDGER, "bob", 50_00)
        shop = self.common.open_account(LEDGER, "shop")
        order = self.capture_after_a_backup(bob, shop)
        self.transactions.pay("order-1", goods(10_00, alice, shop))
        publish_and_ship("--from", "start")
        self.assertEqual(len(shipments), 2)

        self.restore()
        wait_for("the hold's expiry", lambda: self.client.get_account(bob).debits_pending == 0)
        replacement = goods(20_00, bob, shop)
        with self.common.refused("debit_account_frozen"):
            self.recovery.capture_again(self.transactions, order, ALL, replacement)
        self.control("unfreeze", bob)
        for status in ("created", "exists"):
            result = self.recovery.capture_again(self.transactions, order, ALL, replacement, attempt=2)
            self.assertEqual(result.status, status)
        self.control("freeze", bob)
        self.transactions.pay("order-1", goods(10_00, alice, shop))

        self.transactions.pay("new-order", goods(1_00, alice, shop))
        self.transactions.hold("unpaid-order", goods(1_00, alice, shop))
        stopped = self.world.publisher(*execute("--once")).finish(7)
        publish_and_ship("--rewind-to", re.search(r"--rewind-to (\d+-\d+)", stopped)[1])
        self.assertEqual(shipments, [order, "order-1", "new-order"])
        self.assertEqual(self.common.balance(bob), 30_00)
        self.assertEqual(self.common.balance(shop), 31_00)

    def test_a_period_has_its_old_balances_after_single_transfers_are_rebooked(self):
        def balances_at(end):
            report = json.loads(self.world.jangbu("balances", "--at", end, "--effective", "--ledger", LEDGER))
            return {row["reference"]: int(row["balance"]) for row in report["rows"]}

        carol = self.common.wallet_with(LEDGER, "carol", 1_00)
        shop = self.common.open_account(LEDGER, "shop", self.common.NO_OVERDRAFT)
        fees = self.common.open_account(LEDGER, "fees")
        self.world.jangbu("backup", "run", "backup")
        deposit = Transfer(1, self.payouts.bank, carol, 5_00, ledger=LEDGER, code=1)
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
            self.recovery.backdate(self.client, chain, old_timestamp)
        self.assertEqual(balances_at(end), saved_report)
        self.assertEqual(self.common.balance(carol), 2_00)
        self.assertEqual(self.common.balance(shop), 3_70)

    def test_backdating_the_transfer_of_a_frozen_payer_moves_no_money(self):
        bob = self.common.wallet_with(LEDGER, "bob", 50_00)
        shop = self.common.open_account(LEDGER, "shop")
        self.client.create_transfer(Transfer(1, bob, shop, 20_00, ledger=LEDGER, code=PURCHASE))
        purchase = self.client.get_transfer(1)
        self.control("freeze", bob)
        with self.common.refused("debit_account_frozen"):
            self.recovery.backdate(self.client, [purchase], purchase.timestamp)
        self.assertEqual(self.common.balance(shop), 20_00)

        self.control("unfreeze", bob)
        self.recovery.backdate(self.client, [purchase], purchase.timestamp, attempt=2)
        self.assertEqual(self.common.balance(shop), 20_00)

    def test_cancelling_releases_a_hold_that_was_rebooked_behind_an_expired_hold(self):
        for page in ("split-shipments.md", "increasing-a-hold.md"):
            recipe = load(read_guide(f"recipes/{page}").partition("## Try it")[0])
            bob = self.common.wallet_with(recipe.LEDGER, "bob", 50_00)
            shop = self.common.open_account(recipe.LEDGER, "shop")
            recipe.transactions.hold("order:1", goods(50_00, bob, shop), timeout=1)
            wait_for("the hold's expiry", lambda wallet=bob: self.common.held(wallet) == 0)

            # This is the lost group of a partial capture, as the recovery guide changes it.
            steps = Steps(recipe.LEDGER)
            replacement = steps.pay("order:1:rebooked", goods(30_00, bob, shop))
            self.client.together(replacement, steps.hold("order:2", goods(20_00, bob, shop)))
            recipe.cancel("order")
            self.assertEqual(self.common.held(bob), 0, page)

    def test_cancelling_sends_no_void_for_a_captured_hold(self):
        # While disk space is low, such a void isn't admitted, and `cancel` would never reach the open hold.
        for page in ("split-shipments.md", "increasing-a-hold.md"):
            recipe = load(read_guide(f"recipes/{page}").partition("## Try it")[0])
            bob = self.common.wallet_with(recipe.LEDGER, "bob", 50_00)
            shop = self.common.open_account(recipe.LEDGER, "shop")
            recipe.transactions.hold("order:1", goods(30_00, bob, shop))
            recipe.transactions.capture("order:1", ALL)
            recipe.transactions.hold("order:2", goods(20_00, bob, shop))

            with mock.patch.object(recipe.transactions, "void", wraps=recipe.transactions.void) as void:
                recipe.cancel("order")
            self.assertEqual([call.args[0] for call in void.call_args_list], ["order:2", "order:3"], page)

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
        self.world.jangbu("account", action, account, "--against", self.payouts.bank, "--code", 20)
