"""End-to-end tests of jangbu-tlog."""

import base64
import functools
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from pathlib import Path

import record
from documents import assert_metrics_documented, commands, read_guide
from harness import PATIENCE_S, ROOT, Process, run, wait_for
from record import sha256
from world import AUDITOR, LEDGER, ORIGIN, OTHER_LEDGER, Cluster, Log, World

HERE = Path(__file__).parent
NOT_FOUND, USAGE, TAMPERED, UNAVAILABLE, DENIED = 1, 2, 3, 4, 5


def extra(receipt):
    return base64.b64decode(receipt.read_text().splitlines()[1].removeprefix("extra "))


def roots(records):
    """Returns the function from a size to the root (RFC 6962) of that many records, in base64."""

    @functools.cache
    def subtree(start, end):
        if end - start == 1:
            return sha256(b"\0" + sha256(records[start]))
        middle = start + (1 << (end - start - 1).bit_length() - 1)
        return sha256(b"\1" + subtree(start, middle) + subtree(middle, end))

    return lambda size: base64.b64encode(subtree(0, size) if size else sha256(b"")).decode()


def flipped(data, bit):
    altered = bytearray(data)
    altered[bit // 8] ^= 1 << bit % 8
    return bytes(altered)


@functools.cache
def build_judge():
    """Compiles judge.go against Debian's copy of Go's sumdb packages, and returns the binary's path."""
    gopath = Path("/usr/share/gocode")
    assert (gopath / "src/golang.org/x/mod/sumdb").exists(), "install Debian's package golang-golang-x-mod-dev"
    judge = Path(tempfile.mkdtemp()) / "judge"
    environment = os.environ | dict(GO111MODULE="off", GOPATH=str(gopath), CGO_ENABLED="0")
    run("go", "build", "-o", judge, "judge.go", cwd=HERE, env=environment)
    return judge


class WithCluster(unittest.TestCase):
    def setUp(self):
        self.world = World()
        self.addCleanup(self.world.close)
        self.cluster = Cluster(self.world)
        self.log = Log(self.cluster)

    def assert_refuses(self, log, command, *words, code=TAMPERED):
        """Asserts that the command fails, and signs nothing. Returns its standard error."""

        def checkpoints():
            return [self.world.files(location).get("checkpoint") for location in [log.location, log.cosigned]]

        before = checkpoints()
        refused = log.run(command, *words, code=code)
        self.assertEqual((checkpoints(), refused.stdout), (before, ""))
        return refused.stderr


class Formats(WithCluster):
    def judge(self, receipt, code=0):
        return run(
            build_judge(), self.world.log_key, self.world.auditor_key, self.world.path / "log", receipt, code=code
        )

    def test_go_and_python_compute_the_same_tree_at_each_tile_boundary(self):
        size, published = 0, {}
        for target in [1, 255, 256, 257, 65_536, 70_000]:
            if size == 1:
                self.cluster.pay_in_every_way()
                self.cluster.pay(debit_account_id="11", credit_account_id="12", ledger=OTHER_LEDGER)
                size += 9
            last, size = self.cluster.pay(target - size), target
            published[size] = self.log.publish()
            for id in {"1", last}:
                [receipt] = self.log.receipts("--transfer", id)
                self.assertEqual(self.judge(receipt).stdout.strip(), published[size])
            self.assertEqual(self.log.superseded_tiles(), set())

        records = self.cluster.records()
        self.assertEqual({encoded[1] for encoded in records}, set(range(len(record.TYPES))))
        root = roots(records)
        self.assertEqual(published, {size: f"{size} {root(size)}" for size in published})

        for name in ["tile/0/100", "tile/1/000", "tile/2/000.p/1"]:
            tile = self.world.path / "log" / name
            original = tile.read_bytes()
            tile.write_bytes(flipped(original, 77))
            self.assertIn(f"{name} differs", self.judge(receipt, code=1).stderr)
            tile.write_bytes(original)

    def test_the_files_of_the_log_hold_no_id_amount_or_text(self):
        id, amount, reference, memo = (
            0x0123456789ABCDEF0123456789ABCDEF,
            0x1122334455667788,
            "order-4711",
            "사과 세 상자",
        )
        self.cluster.pay(id=str(id), amount=str(amount), reference=reference, memo=memo)
        self.log.publish()
        [receipt] = self.log.receipts("--transfer", id)
        stored = b"".join([*self.world.files("log").values(), *self.world.files("cosigned").values()])
        for private in [id.to_bytes(16, "little"), amount.to_bytes(8, "little"), reference.encode(), memo.encode()]:
            self.assertIn(private, extra(receipt))
            self.assertNotIn(private, stored)
        # Nor in another encoding: there is room for nothing but hashes.
        entry = sha256(self.cluster.records()[0])
        files = self.world.files("log")
        self.assertEqual(len(files.pop("checkpoint").splitlines()), 5)
        self.assertEqual(files, {"tile/entries/000.p/1": b"\0\x20" + entry, "tile/0/000.p/1": sha256(b"\0" + entry)})


class Receipts(WithCluster):
    def test_each_row_of_a_statement_has_a_receipt_with_its_text(self):
        self.cluster.pay(250)
        self.cluster.pay_in_every_way()
        self.cluster.pay(5)
        self.log.publish()
        events, records = self.cluster.events(), self.cluster.records()
        rows = json.loads(self.cluster.jangbu("reader", "account", "history", 3))
        receipts = self.log.receipts("--account", 3)
        self.assertEqual([receipt.name for receipt in receipts], [f"{row['id']}.tlog-proof" for row in rows])
        self.assertEqual(len(receipts), 7)
        for receipt, proven in zip(receipts, self.world.verify(*receipts), strict=True):
            number = int(proven["number"])
            event = events[number]
            self.assertEqual(receipt.stem, event["transfer"]["id"])
            self.assertNotEqual(event["type"], "two_phase_expired")
            self.assertEqual(extra(receipt), records[number] + record.text(event["transfer"]))
            for member in ["timestamp", "type", "transfer"]:
                self.assertEqual(proven[member], event[member])
            self.assertEqual((proven["file"], proven["origin"], int(proven["tree_size"])), (str(receipt), ORIGIN, 263))
            self.assertEqual([cosignature["name"] for cosignature in proven["cosignatures"]], [AUDITOR])

        period = ["--since", rows[1]["timestamp"], "--until", rows[3]["timestamp"]]
        self.assertEqual(self.log.receipts("--account", 3, *period), receipts[1:4])
        for account, count in [(3, 7), (11, 0)]:
            self.assertIn(
                f"receipts for account {account}: {count}\n", self.log.run("receipt", "--account", account).stderr
            )
        self.log.run("receipt", "--account", 99, code=NOT_FOUND)
        self.log.run("receipt", "--transfer", 9999, code=NOT_FOUND)

    def test_the_receipt_of_a_leg_proves_its_place_in_its_transaction(self):
        legs = self.cluster.dev.pay_with_splits(1, LEDGER, payer=1, payee=2, splits=[3])
        self.log.publish()
        receipts = [self.log.receipts("--transfer", leg["id"])[0] for leg in legs]
        self.assertEqual([proven["transfer"] for proven in self.world.verify(*receipts)], legs)
        for receipt, encoded, leg in zip(receipts, self.cluster.records(), legs, strict=True):
            self.assertEqual(extra(receipt), encoded + record.text(leg))

        split = receipts[1]
        shown = self.world.tlog("verify", "--policy", "policy", split).stdout
        self.assertIn("2 of 2 in transaction order-0, step pay, item fare, role split", shown)
        forged = extra(split).replace(b"order-0", b"order-1")
        split.write_bytes(split.read_bytes().replace(base64.b64encode(extra(split)), base64.b64encode(forged)))
        self.assertEqual(self.world.verify(split, code=TAMPERED), [])

    def test_a_receipt_needs_the_auditors_signature(self):
        self.cluster.pay(2)
        self.log.publish()
        id = self.cluster.pay()
        self.log.run("write")
        self.log.run("receipt", "--transfer", id, "--wait", "100ms", code=UNAVAILABLE)

        only_log = ["--policy", "log.key.pub", "--salt-file", "salt"]
        receipt = self.world.tlog("receipt", "log", *only_log, "--transfer", id, env=self.log.env).stdout.strip()
        self.assertEqual(len(self.world.verify(receipt, policy="log.key.pub")), 1)
        self.assertEqual(self.world.verify(receipt, code=TAMPERED), [])

        # Nor does the auditor's signature of an earlier checkpoint count.
        with open(self.world.path / receipt, "ab") as file:
            file.write(self.world.files("cosigned")["checkpoint"].splitlines(keepends=True)[-1])
        self.assertEqual(self.world.verify(receipt, code=TAMPERED), [])

    def test_a_policy_with_an_auditor_needs_the_cosigned_checkpoint(self):
        id = self.cluster.pay()
        self.log.publish()
        words = ["receipt", "log", "--policy", "policy", "--salt-file", "salt", "--transfer", id, "--wait", "100ms"]
        self.assertIn("--checkpoint", self.world.tlog(*words, code=USAGE, env=self.log.env).stderr)

    def test_a_comment_cannot_hide_the_auditors_key(self):
        id = self.cluster.pay()
        self.log.run("write")
        only_log = ["--policy", "log.key.pub", "--salt-file", "salt"]
        receipt = self.world.tlog("receipt", "log", *only_log, "--transfer", id, env=self.log.env).stdout.strip()
        # What `cat log.key.pub auditor.key.pub` gives if the operator's file ends in "# ".
        (self.world.path / "policy").write_text(f"{self.world.log_key}\n# {self.world.auditor_key}\n")
        self.assertEqual(self.world.verify(receipt, code=USAGE), [])

    def test_verify_names_the_type_accepts_other_line_ends_and_goes_on_after_an_unreadable_file(self):
        id = self.cluster.pay(flags=["pending"])
        self.log.publish()
        [receipt] = self.log.receipts("--transfer", id)
        with self.subTest("type"):
            self.assertRegex(
                self.world.tlog("verify", "--policy", "policy", receipt).stdout, "two_phase_pending: .*NOT paid"
            )
        proven = self.world.verify(receipt)
        with self.subTest("unreadable"):
            self.assertEqual(self.world.verify("missing", receipt, code=TAMPERED), proven)
        with self.subTest("too long"):
            padded = (receipt.read_bytes() + "— ".encode()).ljust(65_537 - 6, b"x") + b" AAAA\n"
            (self.world.path / "long").write_bytes(padded + b"anything")
            self.assertEqual(self.world.verify("long", code=TAMPERED), [])
        with self.subTest("blank lines at the end"):
            receipt.write_bytes(receipt.read_bytes() + b"\n\n")
            self.assertEqual(self.world.verify(receipt), proven)
            (self.world.path / "continued").write_bytes(receipt.read_bytes() + b"paid twice\n")
            self.assertEqual(self.world.verify("continued", code=TAMPERED), [])
        with self.subTest("CRLF"):
            receipt.write_bytes(receipt.read_bytes().replace(b"\n", b"\r\n"))
            self.assertEqual(self.world.verify(receipt), proven)
        with self.subTest("byte order marks"):
            receipt.write_bytes("\ufeff".encode() + receipt.read_bytes())
            keys = f"\ufeff{self.world.log_key}\r\n\ufeff{self.world.auditor_key}\r\n"
            (self.world.path / "policy").write_bytes(keys.encode())
            self.assertEqual(self.world.verify(receipt), proven)
        with self.subTest("pasted with an indent"):
            receipt.write_text("\n" + receipt.read_text("utf-8-sig").replace("\n", " \n    "), "utf-8")
            self.assertEqual(self.world.verify(receipt), proven)

    def test_each_transfer_of_a_chain_across_tiles_has_its_own_receipt(self):
        ids = self.cluster.pay_chain(300)
        self.log.publish()
        self.cluster.pay_chain(3)
        self.assertEqual(self.log.publish(), f"303 {roots(self.cluster.records())(303)}")
        for id in [ids[0], ids[150], ids[-1]]:
            [proven] = self.world.verify(*self.log.receipts("--transfer", id))
            self.assertEqual(proven["transfer"]["id"], id)

    def test_a_second_auditor_adds_its_cosignature(self):
        id = self.cluster.pay(3)
        self.log.publish()
        second_key = self.world.tlog("keygen", "second.example", "--out", "second.key", "--cosigner").stdout
        with open(self.world.path / "policy", "a") as policy:
            policy.write(second_key)
        second = ["--policy", "policy", "--signing-key", "second.key", "--salt-file", "salt", "--out", "both"]
        self.world.tlog("audit", "log", *second, "--checkpoint", "log", "--init", env=self.log.env, code=TAMPERED)
        # By itself first, so that the size is one that it has cosigned already.
        self.world.tlog("audit", "log", *second, "--init", env=self.log.env)
        self.world.tlog("audit", "log", *second, "--checkpoint", "cosigned", env=self.log.env)
        stored = (self.world.path / "both/checkpoint").stat().st_ino
        self.world.tlog("audit", "log", *second, "--checkpoint", "cosigned", env=self.log.env)
        self.assertEqual((self.world.path / "both/checkpoint").stat().st_ino, stored, "it isn't cosigned again")
        [proven] = self.world.verify(*Log(self.cluster, cosigned="both").receipts("--transfer", id))
        self.assertEqual([cosignature["name"] for cosignature in proven["cosignatures"]], [AUDITOR, "second.example"])

    def test_a_receipt_with_another_memo_is_reported_as_altered(self):
        id = self.cluster.pay(memo="rent")
        self.log.publish()
        [receipt] = self.log.receipts("--transfer", id)
        for memo in [b"gift", b"a longer one"]:
            forged = base64.b64encode(extra(receipt).removesuffix(b"rent") + memo)
            (self.world.path / "forged").write_bytes(
                receipt.read_bytes().replace(base64.b64encode(extra(receipt)), forged)
            )
            refused = self.world.tlog("verify", "--policy", "policy", "forged", code=TAMPERED)
            self.assertIn("INVALID: the receipt was altered", refused.stderr)
            self.assertEqual(refused.stdout, "")

    def test_a_receipt_with_another_amount_is_reported_as_altered_in_json(self):
        id = self.cluster.pay()
        self.log.publish()
        [receipt] = self.log.receipts("--transfer", id)
        forged = base64.b64encode(flipped(extra(receipt), 8 * (26 + 48)))  # the amount's first byte
        (self.world.path / "forged").write_bytes(receipt.read_bytes().replace(base64.b64encode(extra(receipt)), forged))
        lines = self.world.tlog("verify", "--policy", "policy", "-o", "json", "forged", receipt, code=TAMPERED).stdout
        invalid, valid = map(json.loads, lines.splitlines())
        self.assertRegex(invalid.pop("reason"), "^the receipt was altered or damaged: .*inclusion proof")
        self.assertEqual((invalid, valid["valid"]), ({"file": "forged", "valid": False}, True))

    def test_no_receipt_with_a_flipped_bit_is_valid(self):
        self.cluster.pay(4)
        id = self.cluster.pay(reference="A-17", memo="사과")
        self.cluster.pay(2)
        self.log.publish()
        [receipt] = self.log.receipts("--transfer", id)
        original = receipt.read_bytes()
        bits = range(8 * len(original))
        for bit in bits:
            (self.world.path / str(bit)).write_bytes(flipped(original, bit))
        # The last file shows that none before it has ended the command.
        valid = self.world.verify(*bits, receipt, code=TAMPERED)
        self.assertEqual([proven["file"] for proven in valid], [str(receipt)])


class Tampering(WithCluster):
    def test_a_tail_that_a_restore_lost_stops_the_writer_and_the_auditor(self):
        self.cluster.pay(250)
        backup = self.world.path / "backup"
        self.cluster.jangbu("backup", "backup", "run", backup, "--unencrypted")
        # One log ends with a full tile, the other with a partial one.
        logs = [Log(self.cluster, "full", "full-cosigned"), self.log]
        for log in logs:
            lost = self.cluster.pay(6)
            log.publish()
        [receipt] = self.log.receipts("--transfer", lost)
        size, _ = self.log.checkpoint()
        writer = self.log.follow("write", "100ms")
        self.cluster.pay()
        wait_for("the writer's first round with the old cluster", lambda: self.log.checkpoint()[0] > size)
        self.log.run("audit")
        checkpoint = self.log.checkpoint()

        self.cluster.restore(backup)
        self.assertEqual(len(self.cluster.events()), 250)
        self.assertEqual(writer.wait(PATIENCE_S), 7, "a running writer keeps to the old cluster")
        writer = self.log.follow("write", "100ms")
        self.assertEqual(writer.wait(PATIENCE_S), TAMPERED)
        self.assertEqual(self.log.checkpoint(), checkpoint)
        # The numbers of the lost events are free, then used again.
        for count in [0, 20]:
            self.cluster.pay(count)
            for log in logs:
                self.assert_refuses(log, "write")
                self.assertIn("no events can be proven unchanged without --full", self.assert_refuses(log, "audit"))
                self.assertRegex(
                    self.assert_refuses(log, "audit", "--full"),
                    "the first 250 of the (256|263) cosigned events are proven",
                )
            self.assert_refuses(Log(self.cluster, cosigned="new-auditor"), "audit")
        self.assertIn("at event 250\n", self.assert_refuses(self.log, "audit", "--full"))
        self.assertEqual([proven["transfer"]["id"] for proven in self.world.verify(receipt)], [lost])

    def test_a_rewritten_history_does_not_pass_for_a_tail_that_a_restore_lost(self):
        self.cluster.pay(5)
        backup = self.world.path / "backup"
        self.cluster.jangbu("backup", "backup", "run", backup, "--unencrypted")
        self.cluster.pay(295)
        self.log.publish()
        self.cluster.restore(backup)
        self.cluster.pay(292, amount="999")
        rewritten = Log(self.cluster, "rewritten")
        rewritten.run("write")
        # The operator keeps the checkpoint, and pads the last tile and bundle to its size.
        location = self.world.path / "rewritten"
        shutil.copy(self.world.path / "log/checkpoint", location)
        for directory in [location / "tile/0/001.p", location / "tile/entries/001.p"]:
            content = (directory / "41").read_bytes()
            (directory / "44").write_bytes(content + content[: len(content) // 41 * 3])

        errors = self.assert_refuses(rewritten, "audit", "--full")
        self.assertIn("the cluster has 297 events", errors)
        self.assertIn("no events can be proven unchanged: the log's files were rewritten", errors)
        self.assertIn(
            "the first 5 of the 300 cosigned events are proven", self.assert_refuses(self.log, "audit", "--full")
        )

    def test_an_alarm_is_printed_before_its_proof_and_survives_a_signal(self):
        self.cluster.pay()
        self.log.publish()
        (self.world.path / "log/checkpoint").unlink()
        # This alarm needs no node, and its proof waits for one that never responds.
        silent = self.world.enter_context(socket.create_server(("127.0.0.1", 0)))
        env = self.log.env | {"JANGBU_GRPC_ENDPOINTS": f"127.0.0.1:{silent.getsockname()[1]}"}
        for words in [[], ["--interval", "1s"]]:
            auditor = Process(
                self.world.path, ["jangbu-tlog", *self.log.commands["audit"], "--full", "--timeout", "60s", *words], env
            )
            self.addCleanup(auditor.stop)
            wait_for("the alarm", lambda: "alarm: log: the checkpoint is missing" in auditor.output())
            auditor.child.terminate()
            self.assertIn("no events can be proven unchanged: terminated", auditor.finish(TAMPERED))

    def test_a_repeated_full_audit_is_full_in_every_round(self):
        self.cluster.pay(600)
        self.log.publish()
        self.cluster.pay()
        written = self.log.run("write").stdout.splitlines()[-1]
        auditor = Process(
            self.world.path, ["jangbu-tlog", *self.log.commands["audit"], "--full", "--interval", "100ms"], self.log.env
        )
        self.addCleanup(auditor.stop)
        wait_for("the first round", lambda: written in auditor.output())
        bundle = self.world.path / "log/tile/entries/000"
        bundle.write_bytes(flipped(bundle.read_bytes(), 77))
        self.assertIn("tile/entries/000", auditor.finish(TAMPERED))

    def test_of_two_histories_the_auditor_cosigns_one(self):
        self.cluster.pay(5)
        self.log.publish()
        other = Cluster(self.world)
        for count in [3, 2, 300]:  # the fork is shorter than the log, as long, and longer
            other.pay(count, amount="999")
            Log(other, "fork").run("write")
            # Whichever cluster the auditor is made to read.
            for cluster in [self.cluster, other]:
                self.assert_refuses(Log(cluster, "fork"), "audit")
            self.assert_refuses(Log(other), "write")
        self.log.run("audit", "--full")

    def test_a_checkpoint_that_is_rolled_back_or_of_another_key_is_not_cosigned(self):
        self.cluster.pay(5)
        self.log.publish()
        shutil.copytree(self.world.path / "log", self.world.path / "earlier")
        self.cluster.pay(5)
        self.log.publish()
        self.assert_refuses(Log(self.cluster, "earlier"), "audit", code=UNAVAILABLE)

        self.cluster.pay(5)
        self.world.tlog("keygen", ORIGIN, "--out", "other.key")
        forged = Log(self.cluster, "forged", key="other.key")
        forged.run("write")
        self.assert_refuses(forged, "audit")

    def test_an_altered_or_missing_tile_or_bundle_is_not_cosigned(self):
        self.cluster.pay(600)
        self.log.publish()
        names = self.world.files("log").keys() - {"checkpoint"}
        self.assertEqual(len(names), 7)
        for name in names:
            path = self.world.path / "log" / name
            original = path.read_bytes()
            for damage in [lambda: path.write_bytes(flipped(original, 8 * len(original) - 1)), path.unlink]:
                with self.subTest(name):
                    damage()
                    self.assert_refuses(Log(self.cluster, cosigned="new-auditor"), "audit")
                    errors = self.assert_refuses(self.log, "audit", "--full")
                    self.assertIn("all 600 cosigned events are proven unchanged, and only the log's files are", errors)
                    self.assertNotIn("tampered", errors)
            path.write_bytes(original)
        self.log.run("audit", "--full")

    def test_a_device_a_pipe_or_a_loop_of_links_in_the_log_is_an_alarm(self):
        self.cluster.pay()
        self.log.publish()
        tile = self.world.path / "log/tile/0/000.p/1"
        makers = {
            "device": lambda: tile.symlink_to("/dev/null"),
            "loop": lambda: tile.symlink_to(tile),
            "pipe": lambda: os.mkfifo(tile),
        }
        for name, make in makers.items():
            with self.subTest(name):
                tile.unlink()
                make()
                self.assertIn("isn't a regular file", self.assert_refuses(self.log, "audit"))

    def test_an_auditor_without_its_cosigned_checkpoint_needs_init(self):
        self.cluster.pay()
        self.log.publish()
        (self.world.path / "cosigned/checkpoint").unlink()
        for words in [[], ["--full"], ["--interval", "1s"], ["--interval", "1s", "--init"]]:
            refused = self.world.tlog(*self.log.commands["audit"], *words, code=USAGE, env=self.log.env)
            self.assertIn("--init", refused.stderr)
            self.assertEqual(self.world.files("cosigned"), {})
        self.world.tlog(*self.log.commands["audit"], "--init", env=self.log.env)

    def test_a_wrong_salt_signs_nothing(self):
        id = self.cluster.pay(5)
        self.log.publish()
        self.world.tlog("saltgen", "--out", "wrong")
        wrong = Log(self.cluster, salt="wrong")
        self.assert_refuses(wrong, "receipt", "--transfer", id)
        self.cluster.pay(5)
        self.assert_refuses(wrong, "write")
        self.log.run("write")
        self.assert_refuses(wrong, "audit")
        self.log.publish()

    def test_a_credential_for_some_ledgers_is_refused(self):
        self.cluster.pay(2)
        self.cluster.pay(debit_account_id="11", credit_account_id="12", ledger=OTHER_LEDGER)
        tenant = Log(self.cluster, client="tenant")
        # The hidden event is the last one, then one in the middle.
        for count in [0, 2]:
            self.cluster.pay(count)
            self.assert_refuses(tenant, "write", code=DENIED)
            self.log.run("write")
            self.assert_refuses(tenant, "audit", code=DENIED)


class Operations(WithCluster):
    def test_a_log_that_is_restored_or_written_again_raises_no_alarm(self):
        location = self.world.path / "log"
        self.cluster.pay(2)
        self.log.publish()
        backup = shutil.copytree(location, self.world.path / "backup")
        id = self.cluster.pay(300)
        self.log.publish()
        shutil.rmtree(location)
        shutil.copytree(backup, location)
        with self.subTest("before the writer has caught up"):
            as_second_auditor = ["audit", "--checkpoint", "cosigned"]
            for command in [["audit"], ["audit", "--full"], as_second_auditor, ["receipt", "--transfer", id]]:
                errors = self.assert_refuses(self.log, *command, code=UNAVAILABLE)
                self.assertIn("has only 2 of the 302 cosigned events", errors)
        for _ in ["from the backup", "from nothing"]:
            self.cluster.pay(300)
            self.log.run("write")
            self.assertEqual(len(self.world.verify(*self.log.receipts("--transfer", id))), 1)
            self.log.run("audit")
            self.log.run("audit", "--full")
            shutil.rmtree(location)

    def test_the_log_continues_after_a_lossless_recovery(self):
        cluster = Cluster(self.world, nodes_count=3)
        log = Log(cluster)
        log.env["JANGBU_CLUSTER_ID"] = cluster.dev.cluster_id()
        first = cluster.pay(5)
        log.publish()
        running = [log.follow(command, "100ms") for command in ["write", "audit"]]

        new_id = cluster.dev.recover_without_loss()
        last = cluster.pay(3)
        self.assertEqual([process.wait(PATIENCE_S) for process in running], [7, 7])
        self.assertEqual(log.checkpoint()[0], 5)

        log.env["JANGBU_CLUSTER_ID"] = new_id
        self.assertEqual(log.publish(), f"8 {roots(cluster.records())(8)}")
        log.run("audit", "--full")
        for id in [first, last]:
            self.assertEqual(len(self.world.verify(*log.receipts("--transfer", id))), 1)

    def test_an_old_checkpoint_in_the_log_hides_no_change_from_a_second_auditor(self):
        self.cluster.pay(2)
        self.log.publish()
        checkpoint = self.world.path / "log/checkpoint"
        old_checkpoint = checkpoint.read_bytes()
        backup = self.world.path / "backup"
        self.cluster.jangbu("backup", "backup", "run", backup, "--unencrypted")
        self.cluster.pay(5)
        self.log.publish()
        self.cluster.restore(backup)
        self.cluster.pay(8)
        checkpoint.write_bytes(old_checkpoint)
        self.assert_refuses(self.log, "audit", "--checkpoint", "cosigned")

    def test_a_log_that_grows_but_is_kept_behind_exceeds_the_merge_delay(self):
        self.cluster.pay()
        self.log.publish()
        self.cluster.pay()
        self.log.run("write")
        self.cluster.pay(5)
        for words in [[], ["--full"], ["--interval", "1s"]]:
            errors = self.assert_refuses(self.log, "audit", "--delay-max", "0s", *words)
            self.assertRegex(errors, "maximum merge delay .* is missing event 2,")
            self.assertNotRegex(errors, "tampered|proven")
        self.log.run("audit")  # within the default delay
        self.log.run("write")
        self.log.run("audit", "--delay-max", "0s")  # an idle log is never late

    def test_an_event_that_is_booked_anew_does_not_start_the_merge_delay_again(self):
        self.cluster.pay()
        self.log.publish()
        backup = self.world.path / "backup"
        self.cluster.jangbu("backup", "backup", "run", backup, "--unencrypted")
        self.cluster.pay()
        self.log.run("audit")
        # The auditor's note is dated back by a day, instead of waiting for the delay.
        sighting = self.world.path / "cosigned/sighting"
        count, at_ns = map(int, sighting.read_text().split())
        sighting.write_text(f"{count} {at_ns - 86_400 * 10**9}\n")
        self.cluster.restore(backup)
        self.cluster.pay()
        self.assertIn("is missing event 1, which the cluster already had", self.assert_refuses(self.log, "audit"))
        self.log.run("write")
        self.cluster.pay()
        self.log.run("audit")

    def test_the_lag_grows_while_an_event_is_outside_the_log_or_the_cluster_is_down(self):
        lag = "jangbu_tlog_lag_seconds"
        self.log.publish()
        self.cluster.pay()
        auditor = self.log.serve("audit")
        wait_for("the auditor's lag", lambda: auditor()[lag] >= 1)
        writer = self.log.serve("write")
        wait_for("the auditor to catch up", lambda: auditor()[lag] == 0)
        self.cluster.dev.jangbu("dev", "kill", 1)
        wait_for("the lag of both", lambda: writer()[lag] >= 1 and auditor()[lag] >= 1)
        self.cluster.dev.jangbu("dev", "restart")
        wait_for("both to catch up", lambda: writer()[lag] == 0 and auditor()[lag] == 0)
        assert_metrics_documented(self, writer(), "jangbu_tlog_", [ROOT / "docs/operating/runbook/JangbuTlogBehind.md"])

    def test_a_rotated_token_needs_no_restart(self):
        del self.log.env["JANGBU_CERT"], self.log.env["JANGBU_KEY"]
        self.log.env["JANGBU_TOKEN_FILE"] = str(self.cluster.dev.directory / "all.token")
        self.log.follow("write", "10ms")
        wait_for("the first checkpoint", self.log.checkpoint)
        self.cluster.dev.rotate_token("all", "reader", "all")
        self.cluster.pay()
        wait_for("the payment in the log", lambda: self.log.checkpoint()[0] == 1)

    def test_the_clusters_options_may_precede_the_command(self):
        write = self.log.commands["write"]
        options = ["--ca", self.log.env["JANGBU_CA"], "--token-file", self.cluster.dev.directory / "all.token"]
        self.world.tlog(*options, "--endpoints", self.log.env["JANGBU_GRPC_ENDPOINTS"], *write)
        self.assertIn("--endpoints", self.world.tlog(*options, *write, code=USAGE).stderr)


class Crashes(WithCluster):
    def test_two_writers_that_are_killed_never_sign_two_roots_for_one_size(self):
        self.cluster.pay()
        self.log.run("write")
        seen, ended = [self.log.checkpoint()], threading.Event()

        def watch():
            while not ended.wait(0.001):
                if (checkpoint := self.log.checkpoint()) != seen[-1]:
                    seen.append(checkpoint)

        watcher = threading.Thread(target=watch)
        watcher.start()
        self.addCleanup(watcher.join)
        self.addCleanup(ended.set)
        paying = ["load", "--rate", 100, "--batch", 30, "--clients", 1, "--accounts", 10, "--duration", "10m"]
        load = self.world.start("jangbu", *paying, env=self.cluster.env("shop"))
        writers, printed = [self.log.follow("write", "1ms", subprocess.PIPE) for _ in range(2)], []

        def kill(writer):
            writer.kill()
            printed.extend(line.split() for line in writer.communicate()[0].decode().splitlines())
            self.assertEqual(writer.returncode, -signal.SIGKILL, "a writer has ended by itself")

        for kills in range(20):
            count = len(seen)
            wait_for("the growth of the log", lambda: len(seen) >= count + 3)
            time.sleep(random.uniform(0, 0.02))  # to any point of a round
            kill(writers[kills % 2])
            writers[kills % 2] = self.log.follow("write", "1ms", subprocess.PIPE)
        for process in writers:
            kill(process)
        load.kill()
        load.wait()
        self.log.run("write")
        self.log.run("audit", "--full")
        ended.set()
        watcher.join()

        sizes = [size for size, _ in seen]
        self.assertEqual(sizes, sorted(set(sizes)))
        self.assertGreater(len(printed), 20)
        root = roots(self.cluster.records())
        for size, signed in seen + printed:
            self.assertEqual(signed, root(int(size)), f"size {size}")

        # A writer that is killed or overtaken can leave partial tiles. One that runs alone leaves no more.
        left = self.log.superseded_tiles()
        for _ in range(2):
            self.cluster.pay(300)
            self.log.publish()
        self.assertLessEqual(self.log.superseded_tiles(), left)


class Documents(unittest.TestCase):
    def test_the_vectors_are_those_of_the_documented_format(self):
        self.assertEqual(json.loads((HERE / "vectors.json").read_text()), list(record.vectors()))

    def test_the_commands_of_the_guide_run(self):
        script = commands(read_guide("transparency-log.md"))
        with World() as world:
            directory = world.path / "guide"
            directory.mkdir()
            world.callback(subprocess.run, ["jangbu", "dev", "stop"], cwd=directory, capture_output=True)
            output = run("bash", "-euo", "pipefail", "-c", script, cwd=directory).stdout
        proven = [json.loads(line)["transfer"] for line in output.splitlines() if '"tree_size"' in line]
        self.assertEqual(
            [(transfer["id"], transfer["amount"]) for transfer in proven], [("77", "50000"), ("78", "12000")]
        )
        self.assertIn("exit code 3", output.splitlines())
