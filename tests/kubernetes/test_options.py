"""Tests the chart's optional parts, and that a release can be uninstalled and installed again."""

import json
import re
import secrets
import unittest
import urllib.error
import urllib.request

from documents import assert_metrics_documented
from harness import ROOT, run
from kube import Release, metrics, wait_for

PUBLISH_TO_FILE = ["exec", "--cursor-file", "cursor", "--from", "start", "--", "sh", "-c", "cat >>events"]
VALUES = {
    "backup": {"enabled": True, "existingClaim": "backup", "keySecret": "backup-key"},
    "console": {"enabled": True},
    "publisher": {"enabled": True, "args": PUBLISH_TO_FILE},
    "monitoring": {"dashboards": True},
    "networkPolicy": {"enabled": True},
}
BACKUP_CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "backup"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


class Options(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.release = cls.enterClassContext(Release("options", VALUES))
        cls.release.apply(BACKUP_CLAIM)
        cls.release.put_secret("backup-key", {"backup.key": secrets.token_hex(32)})
        cls.notes = cls.release.install()
        for account_id in (1, 2):
            cls.execute("toolbox", f"jangbu account create --id {account_id} --ledger 700 --code 1")

    @classmethod
    def execute(cls, component, command):
        """Runs a command in the pod of a component, and returns its output."""
        return cls.release.kubectl("exec", f"deploy/jangbu-{component}", "--", *command.split())

    def pay(self):
        """Books a new order, and returns its number."""
        order = f"order-{secrets.token_hex(4)}"
        self.execute("toolbox", f"jangbu transaction pay {order} --from 1 --to 2 --amount 5 --ledger 700 --code 1")
        return order

    def wait_until_published(self, order):
        wait_for(f"the event of {order}", lambda: order in self.execute("publisher", "cat events"))

    def wait_until_archived(self):
        """Waits until the backup has every entry that is applied now."""
        nodes = self.release.jangbu("cluster", "status")
        applied_index = max(node["status"]["applied_index"] for node in nodes)

        def is_archived():
            listing = json.loads(self.execute("backup", "jangbu backup list /backup/jangbu --output=json"))
            return any(backup["restorable_to"] >= applied_index for backup in listing["backups"])

        wait_for(f"entry {applied_index} in the backup", is_archived)

    def test_the_commands_of_the_notes_work(self):
        commands = re.findall(r"^  (kubectl -n \S+ (?:get|exec) .*)", self.notes, re.M)
        self.assertEqual(len(commands), 5)
        for command in commands:
            run("sh", "-c", command, cwd=self.release.directory)

    def test_alerts_and_documents_name_the_metrics_of_the_controller(self):
        prefix = "jangbu_controller_"
        samples = [name for name in metrics(self.release.pods("controller")[0]) if name.startswith(prefix)]
        pages = [ROOT / "docs/operating/runbook/JangbuControllerProblem.md"]
        assert_metrics_documented(self, samples, prefix, pages)

    def test_the_console_shows_the_books_only_with_a_token(self):
        command = ["kubectl", "--namespace", self.release.name, "port-forward", "deploy/jangbu-console", ":7480"]
        forwarder = self.release.spawn(*command)
        address = wait_for("the forwarded port", lambda: re.search(r"127\.0\.0\.1:\d+", forwarder.output()))[0]
        token = self.release.token("auditor").read_text().strip()

        def get(path, **headers):
            request = urllib.request.Request(f"http://{address}/api/{path}", headers=headers)
            with urllib.request.urlopen(request, timeout=30) as response:
                return response.read().decode()

        declaration = 'name = "shop"\nnumber = 700\ncurrency = "KRW"\ndecimals = 0\n'
        (self.release.directory / "shop.toml").write_text(declaration)
        self.release.jangbu("ledger", "apply", "shop.toml")
        self.assertIn('"currency":"KRW"', get("session", authorization=f"Bearer {token}"))
        self.assertIn('"ledger":700', get("accounts?ledger=700", authorization=f"Bearer {token}"))
        with self.assertRaisesRegex(urllib.error.HTTPError, "401"):
            get("accounts?ledger=700")

    def test_the_publisher_delivers_a_payment(self):
        self.wait_until_published(self.pay())

    def test_the_backup_follows_the_log_and_is_encrypted(self):
        self.pay()
        self.wait_until_archived()
        self.execute("backup", "jangbu backup verify /backup/jangbu")
        with self.assertRaisesRegex(AssertionError, "encrypted"):
            self.execute("backup", "env -u JANGBU_BACKUP_KEY_FILE jangbu backup verify /backup/jangbu")

    def test_uninstalling_keeps_data_and_keys(self):
        release = self.release
        order = self.pay()
        self.wait_until_published(order)
        ca = release.get("configmap", "jangbu-ca")["data"]
        credential = release.secret("jangbu-client-admin")

        run("helm", "uninstall", "jangbu", "--namespace", release.name)
        wait_for("the end of all pods", lambda: not release.get("pods")["items"])
        release.install()

        self.assertEqual(release.get("configmap", "jangbu-ca")["data"], ca)
        self.assertTrue(release.secret("jangbu-client-admin") == credential, "the admin has another certificate")
        self.execute("toolbox", f"jangbu transaction show {order} --ledger 700")
        self.execute("toolbox", "jangbu verify")
        self.wait_until_published(self.pay())
        self.wait_until_archived()
