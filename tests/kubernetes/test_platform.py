"""Tests the chart's platform settings, its CronJob, and what a mistyped image tag leaves running."""

import json
import secrets
import textwrap
import unittest

from harness import run
from kube import Release, is_ready, metrics, wait_for

LOCATION = "/backup/jangbu"
PRIORITY_CLASS = f"ledger-{secrets.token_hex(2)}"
POD_SETTINGS = {
    "podLabels": {"tier": "ledger"},
    "podAnnotations": {"example.com/owner": "payments"},
    "priorityClassName": PRIORITY_CLASS,
    "nodeSelector": {"kubernetes.io/os": "linux"},
    "tolerations": [{"key": "ledger", "operator": "Exists"}],
    "affinity": {
        "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [
                {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"noisy": "true"}}}
            ]
        }
    },
    "topologySpreadConstraints": [
        {"topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    ],
    "extraEnv": [{"name": "TEAM", "value": "payments"}],
}
BACKUP = {
    "enabled": True,
    "existingClaim": "backup",
    "unencrypted": True,
    "serviceAccount": {"annotations": {"example.com/role": "backup"}},
    # The tests start the Jobs themselves, so the schedule is a day that rarely comes.
    "schedule": "0 0 29 2 *",
    "retention": {"keep": 1},
}
VALUES = {
    "listenAddress": "::",
    "commonLabels": {"cost-center": "42"},
    "voters": POD_SETTINGS | {"service": {"type": "NodePort"}},
    "controller": POD_SETTINGS,
    "toolbox": POD_SETTINGS,
    "backup": POD_SETTINGS | BACKUP,
}
BACKUP_CLAIM = {
    "apiVersion": "v1",
    "kind": "PersistentVolumeClaim",
    "metadata": {"name": "backup"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
}


def is_waiting_for_image(pod):
    statuses = pod["status"].get("initContainerStatuses", []) + pod["status"].get("containerStatuses", [])
    return any("Image" in status["state"].get("waiting", {}).get("reason", "") for status in statuses)


class Platform(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.release = cls.enterClassContext(Release("platform", VALUES))
        cls.release.kubectl("create", "priorityclass", PRIORITY_CLASS, "--value=1000", "--preemption-policy=Never")
        cls.addClassCleanup(cls.release.kubectl, "delete", "priorityclass", PRIORITY_CLASS)
        cls.release.apply(BACKUP_CLAIM)
        cls.release.install()

    def execute(self, target, *command):
        return self.release.kubectl("exec", target, "--", *command)

    def backup(self, verb):
        """Runs a backup command in the pod of the continuous backup, and returns its parsed JSON."""
        return json.loads(self.execute("deploy/jangbu-backup", "jangbu", "backup", verb, LOCATION, "--output=json"))

    def test_the_settings_take_effect(self):
        release = self.release
        with release.under_load("platform settings"):
            for component in ("voter", "controller", "toolbox", "backup"):
                for pod in filter(is_ready, release.pods(component)):
                    labels = pod["metadata"]["labels"]
                    self.assertEqual((labels["tier"], labels["cost-center"]), ("ledger", "42"))
                    self.assertEqual(pod["metadata"]["annotations"]["example.com/owner"], "payments")
                    self.assertEqual(pod["spec"]["priority"], 1000)
                    self.assertIn("TEAM=payments", self.execute(pod["metadata"]["name"], "env"))
            self.assertEqual(len({pod["spec"]["nodeName"] for pod in release.pods("voter")}), 3)
            self.assertEqual(release.pods("backup")[0]["spec"]["serviceAccountName"], "jangbu-backup")

            ports = [port for service in release.get("services")["items"] for port in service["spec"]["ports"]]
            self.assertEqual([port["port"] for port in ports if "nodePort" in port], [7400, 7403])

            self.assertLessEqual({7400, 7401, 7402, 7403}, self.ipv6_listeners("jangbu-1"))
            self.assertLessEqual({7402, 7410}, self.ipv6_listeners("deploy/jangbu-controller"))

    def ipv6_listeners(self, target):
        """Returns the ports at which a pod listens on `[::]`."""
        sockets = self.execute(target, "cat", "/proc/net/tcp6").splitlines()[1:]
        addresses = [socket.split()[1].split(":") for socket in sockets]
        return {int(port, 16) for host, port in addresses if int(host, 16) == 0}

    def test_a_job_backs_up_and_prunes_beside_the_continuous_backup(self):
        release = self.release
        earlier = wait_for("the first full backup", lambda: self.backup("list")["backups"])
        with release.under_load("a full backup by the CronJob") as load:
            release.kubectl("create", "job", "nightly", "--from=cronjob/jangbu-full-backup")
            wait_for("the Job's success", lambda: release.get("job", "nightly")["status"].get("succeeded"))
            (job,), (follower,) = release.pods("full-backup"), release.pods("backup")
            self.assertEqual(job["spec"]["nodeName"], follower["spec"]["nodeName"])

            (kept,) = self.backup("list")["backups"]
            self.assertGreater(kept["log_index"], earlier[-1]["log_index"])
            load.wait_for_payments()
            wait_for(
                "a further archived entry",
                lambda: self.backup("list")["backups"][0]["restorable_to"] > kept["restorable_to"],
            )
            self.backup("verify")
            self.backup("test-restore")

    def test_a_mistyped_image_tag_leaves_the_toolbox_and_raises_the_alert(self):
        release = self.release

        def has_recovered():
            pods = [pod for part in ("toolbox", "controller", "backup") for pod in release.pods(part)]
            return len(pods) == 3 and all(map(is_ready, pods))

        with release.under_load("a mistyped image tag"):
            release.helm("upgrade", "--set=image.tag=typo")
            try:
                for part in ("toolbox", "backup"):
                    wait_for(f"the new {part}", lambda: any(map(is_waiting_for_image, release.pods(part))))
                self.assertEqual(len(release.pods("backup")), 1)
                # The old controller may have given the tag to one voter, so the cluster needn't be healthy.
                report = self.execute("deploy/jangbu-toolbox", "sh", "-c", "jangbu cluster health || true")
                self.assertRegex(report, r"voters serving +[23] of 3")
                self.assert_backup_alert_fires()
            finally:
                run("helm", "rollback", "jangbu", "--namespace", release.name)
            wait_for("the pods of the old image", has_recovered)

    def assert_backup_alert_fires(self):
        """Asserts that the chart's alert fires within 3 minutes, if a voter's real lag goes on growing."""
        release = self.release
        voter = next(filter(is_ready, release.pods("voter")))
        lag = "jangbu_continuous_backup_lag_seconds"

        def unlabelled_metrics():
            return {series.partition("{")[0]: value for series, value in metrics(voter).items()}

        first_lag = wait_for("a lag", lambda: unlabelled_metrics().get(lag))
        wait_for("a growing lag", lambda: unlabelled_metrics()[lag] > first_lag + 5)

        samples = unlabelled_metrics()
        steps = {lag: 15, "jangbu_ready": 0}
        series = [{"series": name, "values": f"{samples[name]}+{step}x12"} for name, step in steps.items()]
        firing = 'group(ALERTS{alertname="JangbuBackupBehind", alertstate="firing"})'
        check = {"expr": firing, "eval_time": "3m", "exp_samples": [{"labels": "{}", "value": 1}]}
        test = {"interval": "15s", "input_series": series, "promql_expr_test": [check]}

        manifest = release.helm("template", "--set=monitoring.rules=true", "--show-only=templates/monitoring.yaml")
        (release.directory / "rules.yaml").write_text(textwrap.dedent(manifest.partition("\nspec:\n")[2]))
        tests = {"rule_files": ["rules.yaml"], "evaluation_interval": "15s", "tests": [test]}
        (release.directory / "test.yaml").write_text(json.dumps(tests))
        run("promtool", "test", "rules", "test.yaml", cwd=release.directory)
