"""A cluster loses its volumes, and is restored by the steps of "Restore" in docs/operating/kubernetes.md."""

import json
import secrets
import unittest

from backups import LOCATION, archived_index, start_s3
from harness import ROOT, run
from kube import UNAVAILABLE, Release, is_ready, wait_for


def assert_alert_fires(release, alert):
    """Asserts that Prometheus fires an alert if the controller's present metrics last for ten minutes."""
    series = [{"series": name, "values": f"{value}+0x10"} for name, value in release.controller_metrics().items()]
    firing = f'group(ALERTS{{alertname="{alert}", alertstate="firing"}})'
    check = {"expr": firing, "eval_time": "10m", "exp_samples": [{"labels": "{}", "value": 1}]}
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = release.directory / "alerts.test.yaml"
    file.write_text(json.dumps({"rule_files": [str(ROOT / "ops/deploy/prometheus/alerts.yaml")], "tests": [test]}))
    run("promtool", "test", "rules", file)


class Disaster(unittest.TestCase):
    def test_a_lost_cluster_is_not_bootstrapped_again_and_is_restored(self):
        old = self.enterContext(Release("lost", {"backup": LOCATION}))
        new = self.enterContext(Release("restored", {"restore": LOCATION}))
        s3, key = start_s3(old), secrets.token_hex(32)
        for release in (old, new):
            release.put_secret("s3", s3)
            release.put_secret("backup-key", {"backup.key": key})

        old.install()
        token = old.token("reader")
        with old.under_load("a continuous backup") as load:
            wait_for("a full backup", lambda: archived_index(old, LOCATION["s3"]))
            load.wait_for_payments()
        last_index = max(node["status"]["applied_index"] for node in old.jangbu("cluster", "status"))
        wait_for("the archive of all payments", lambda: archived_index(old, LOCATION["s3"]) >= last_index)

        with old.explaining_failure():
            self.lose_all_volumes(old)
        run("helm", "uninstall", "jangbu", "--namespace", old.name)

        new.install()
        new.toolbox("verify", "--deep")
        new.verify(load.acknowledged)
        self.assertEqual(new.members(), {1000: True, 1001: True, 1002: True})
        old_token = ["--endpoints", new.endpoints, "--ca", new.directory / "ca.crt", "--token-file", token]
        run("jangbu", *old_token, "transfer", "list", "--ledger=700")
        new.resume_writes()
        self.resume_backups(new)

    def lose_all_volumes(self, release):
        """Loses two volumes and then the third. Each time, the controller must only raise the alarm."""
        state = release.controller_state()
        for pods, empty_count in ((["jangbu-2", "jangbu-3"], 2), (["jangbu-1"], 3)):
            release.lose_volumes(*pods)
            # A new controller knows only what was stored.
            release.kubectl("delete", "pod", "--selector=app.kubernetes.io/component=controller")
            wait_for("the report of the empty volumes", lambda: release.problems_count("EmptyVolume") == empty_count)
            assert_alert_fires(release, "JangbuClusterLost")
            self.assertEqual(release.controller_state(), state)
            self.assertFalse(any(is_ready(pod) for pod in release.pods("voter")))
            release.jangbu("transfer", "list", "--timeout=2s", code=UNAVAILABLE)

    def resume_backups(self, release):
        """Removes the value `restore`, and backs up to a new location with a new key."""

        def is_upgraded():
            volumes = [volume["name"] for pod in release.pods("voter") for volume in pod["spec"]["volumes"]]
            return "backup-key" not in volumes

        location = LOCATION | {"s3": "s3://bank-backup/second", "keySecret": "second-key"}
        release.put_secret("second-key", {"backup.key": secrets.token_hex(32)})
        with release.under_load("the upgrade after a restore"):
            del release.values["restore"]
            release.upgrade({"backup": location})
            wait_for("voters without the old backup's key", is_upgraded)
            wait_for("a new backup", lambda: archived_index(release, location["s3"]))
            release.toolbox("backup", "forget", LOCATION["s3"])
