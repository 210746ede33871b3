"""Two of three volumes are lost, and the cluster is recovered in place by docs/operating/runbook/JangbuClusterLost.md."""

import json
import re
import subprocess
import unittest

from harness import run
from kube import Release, is_ready, wait_for

CONFLICT = 7
UNAVAILABLE = 4
DATA = "/var/lib/jangbu/data"


class LostMajority(unittest.TestCase):
    def test_the_survivor_is_recovered_in_place_out_of_the_clients_reach(self):
        release = self.release = self.enterContext(Release("majority"))
        self.enterContext(release.explaining_failure())
        release.install()
        cluster_id = release.controller_state()["phase"]["running"]["cluster_id"]
        # The survivor leads, so it has every acknowledged payment, and nothing needs to be booked again.
        release.jangbu("leader", "move", "1")

        with release.under_load("the recovery of a lost majority", is_outage=True):
            release.lose_volumes("jangbu-2", "jangbu-3")
            wait_for("the report", lambda: release.has_warning("EmptyVolume"))

            release.upgrade({"maintenance": {"voters": [1]}})
            wait_for("the end of all voters", lambda: not release.pods("voter"))
            wait_for("the maintenance pod", lambda: is_ready(release.get("pod", "jangbu-maintenance-1")))
            self.copy_survivor()
            release.kubectl("delete", "pvc", "data-jangbu-2", "data-jangbu-3")
            self.recover()
            self.check_without_clients()

            release.upgrade_and_wait({"maintenance": {"voters": []}})
        self.assertEqual(release.members(), {1: True, 4: True, 5: True})
        self.assertEqual(release.controller_state()["phase"]["running"]["cluster_id"], cluster_id)

    def in_pod(self, *command):
        return ["kubectl", "--namespace", self.release.name, "exec", "jangbu-maintenance-1", "--", *command]

    def copy_survivor(self):
        """Copies the data, and checks that the copy could be recovered too."""
        directory = self.release.directory
        with (directory / "survivor.tar").open("wb") as archive:
            subprocess.run(self.in_pod("tar", "-cf", "-", "data"), stdout=archive, check=True)
        run("tar", "--no-same-owner", "-xf", "survivor.tar", cwd=directory)
        report = run("jangbu", "recover", directory / "data", "--output=json", code=CONFLICT).stdout
        self.assertGreater(json.loads(report)["survivor"]["last_index"], 0)

    def recover(self):
        advice = run(*self.in_pod("jangbu", "recover", DATA), code=CONFLICT).stderr
        last_index = re.search(r"--accept-data-loss-after (\d+)", advice)[1]
        run(*self.in_pod("jangbu", "recover", DATA, "--accept-data-loss-after", last_index))

    def check_without_clients(self):
        self.release.spawn(*self.in_pod("jangbud", "--config", "identity/node.toml"))
        wait_for("the recovered node", lambda: run(*self.in_pod("jangbu", "cluster", "health")))
        run(*self.in_pod("jangbu", "verify", "--deep"))
        run(*self.in_pod("jangbu", "account", "create", "--ledger=800", "--code=1"))
        self.release.jangbu("transfer", "list", "--timeout=2s", code=UNAVAILABLE)
