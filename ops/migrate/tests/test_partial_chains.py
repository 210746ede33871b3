"""`jangbu migrate failback` copies a linked chain, or a group of steps, whole or not at all."""

import csv
import itertools
import unittest

from bank import ACCOUNTS, LEDGER, TRANSFERS, Bank, scale_of

#: The source has no account in this ledger.
OTHER = 840
PAYER = {LEDGER: "2", OTHER: "50"}
PAYEE = {LEDGER: "3", OTHER: "51"}
IGNORE_OTHER = ["--ignore-ledgers", OTHER]
#: The ledgers of chains whose first part, middle, last part or both ends are in the source's ledger.
SHAPES = [[LEDGER, OTHER], [OTHER, LEDGER, OTHER], [OTHER, LEDGER], [LEDGER, OTHER, LEDGER]]


class PartialChains(unittest.TestCase):
    def setUp(self):
        self.ids = itertools.count(101)
        bank = self.bank = self.enterContext(Bank())

        def with_both_ledgers(query, wallet):
            return query.replace(f"{LEDGER} AS", f"CASE WHEN {wallet} < 50 THEN {LEDGER} ELSE {OTHER} END AS")

        accounts = with_both_ledgers(ACCOUNTS, "id")
        transfers = with_both_ledgers(TRANSFERS, "payer")
        bank.configure("owner", accounts=accounts, transfers=transfers, **scale_of(LEDGER, OTHER))
        bank.copy()
        bank.migrate("cutover")
        for id in PAYER[OTHER], PAYEE[OTHER]:
            bank.jangbu("account", "create", "--id", id, "--ledger", OTHER, "--code", 1)
        bank.jangbu("token", "create", "shop", "--role", "writer", "--ledgers", "all", "--out", "shop.token")

    def post(self, path, **body):
        reply = self.bank.call_api("POST", path, body, token="shop.token")
        self.assertEqual(reply["refused_count"], 0, reply)
        return reply["results"]

    def book_chain(self, ledgers, **fields):
        """Books a chain with a transfer of one cent in each of these ledgers. Returns the transfers."""
        transfers = []
        for ledger in ledgers:
            route = dict(debit_account_id=PAYER[ledger], credit_account_id=PAYEE[ledger], ledger=ledger, code=1)
            transfers.append(route | dict(id=str(next(self.ids)), amount="1", flags=["linked"]) | fields)
        transfers[-1]["flags"] = []
        self.post("/v1/transfers", transfers=transfers)
        return transfers

    def book_group(self, ledgers):
        """Books a group with a payment of one cent in each of these ledgers. Returns the legs."""
        steps = []
        for ledger in ledgers:
            item = dict(amount="1", code=1, sources=[dict(account_id=PAYER[ledger])], to=PAYEE[ledger])
            order = f"order-{next(self.ids)}"
            payment = dict(ledger=ledger, transaction_id=order, step="pay", items=[item])
            steps.append(payment | dict(linked=True, include_legs=True))
        del steps[-1]["linked"]
        return [result["legs"][0] for result in self.post("/v1/transactions", steps=steps)]

    def repair(self, statement):
        self.bank.sql(f"BEGIN; SET LOCAL jangbu.back = on; {statement}; COMMIT")

    def accept(self, transfers):
        """Returns the options that accept the `extra` rows of these transfers."""
        ids = {transfer["id"] for transfer in transfers}
        self.bank.reconcile("--wait", "100ms", code=3)
        with open(self.bank.directory / "differences.csv", encoding="utf-8-sig", newline="") as file:
            rows = [row for row in csv.DictReader(file) if row["kind"] == "extra" and row["id"] in ids]
        with open(self.bank.directory / "accepted.csv", "w", newline="") as file:
            writer = csv.DictWriter(file, list(rows[0]))
            writer.writeheader()
            writer.writerows(row | dict(reason="reversed") for row in rows)
        return ["--accept", "accepted.csv"]

    def assert_stops(self, after, *options, cause=f"which belongs to ledger {OTHER}"):
        """Checks that repeated runs fail, and that the source's newest payment is the last transfer of `after`."""
        self.bank.jangbu("suspend", "writes")
        for finish in ["--finish", *IGNORE_OTHER], [], ["--finish", *IGNORE_OTHER]:
            error = self.bank.migrate("failback", *finish, *options, code=7).stderr
            self.assertRegex(error, f"only part of a chain would be copied back: .*{cause}")
            self.assertEqual(self.bank.sql("SELECT id FROM payments ORDER BY seq DESC LIMIT 1"), [after[-1]["id"]])
            self.assertTrue(self.bank.has_write_block())
        self.bank.jangbu("resume", "writes")

    def assert_each_shape_stops_until_it_is_booked_by_hand(self, book):
        for ledgers in SHAPES:
            whole = book([LEDGER, LEDGER])
            partial = book(ledgers)
            book([LEDGER])
            self.assert_stops(whole)
            for transfer in partial:
                if transfer["ledger"] == LEDGER:
                    self.repair(f"SELECT apply_payment({transfer['id']}, 2, 3, 0.01)")
        self.bank.finish(*IGNORE_OTHER)

    def test_a_chain_across_ledgers_stops_each_run(self):
        self.assert_each_shape_stops_until_it_is_booked_by_hand(self.book_chain)

    def test_a_group_across_ledgers_stops_each_run(self):
        self.assert_each_shape_stops_until_it_is_booked_by_hand(self.book_group)

    def test_a_chain_across_pages_comes_back_once_the_source_has_both_ledgers(self):
        # The second chain crosses the border of 500 events, and has more text than one page of events holds.
        whole = self.book_chain([LEDGER] * 499)
        self.book_chain([OTHER] * 3_400 + [LEDGER], reference="r" * 64, memo="m" * 255)
        self.assert_stops(whole)

        self.repair("INSERT INTO wallets VALUES (50, true), (51, true)")
        self.bank.finish()
        self.bank.assert_equal()

    def test_accept_must_leave_out_a_whole_chain(self):
        whole = self.book_chain([LEDGER])
        chain = self.book_chain([LEDGER, LEDGER])
        reversal = self.book_chain([LEDGER, LEDGER], debit_account_id="3", credit_account_id="2")
        self.assert_stops(whole, *self.accept([chain[0], reversal[0]]), cause="--accept excludes")

        self.bank.finish(*IGNORE_OTHER, *self.accept(chain + reversal))
        self.assertEqual(self.bank.count(), 101)

    def test_a_credential_that_could_overlook_the_start_of_a_chain_is_refused(self):
        bank = self.bank
        whole = self.book_chain([LEDGER])
        self.book_chain([OTHER, LEDGER])
        bank.jangbu("token", "create", "one", "--role", "reader", "--ledgers", LEDGER, "--out", "one.token")
        cluster = ["--endpoints", bank.endpoints[0], "--ca", "jangbu-dev/certs/client-authority.crt"]
        error = bank.finish(*cluster, "--token-file", "one.token", code=5).stderr
        self.assertIn("doesn't cover all ledgers", error)
        self.assertEqual(bank.count(), 100)
        bank.jangbu("token", "create", "audit", "--role", "auditor", "--ledgers", "all", "--out", "audit.token")
        self.assert_stops(whole, *cluster, "--token-file", "audit.token")

    def test_chains_of_other_ledgers_are_skipped(self):
        self.book_chain([OTHER] * 600)
        self.book_chain([LEDGER, LEDGER])
        self.book_chain([OTHER, OTHER])
        self.bank.finish(*IGNORE_OTHER)
        self.assertEqual(self.bank.count(), 102)
