"""Two of three voters are lost, and the cluster is recovered by "Recover" in docs/operating/kubernetes.md."""

import json
import secrets
import subprocess
import unittest

from backups import LOCATION, archived_index, start_s3
from harness import run
from kube import PATIENCE_S, Release, is_ready, wait_for

CONFLICT = 7


class LostMajority(unittest.TestCase):
    def test_the_survivor_is_recovered_with_the_backup(self):
        release = self.release = self.enterContext(Release("majority", {"backup": LOCATION}))
        self.enterContext(release.explaining_failure())
        release.put_secret("s3", start_s3(release))
        release.put_secret("backup-key", {"backup.key": secrets.token_hex(32)})
        release.install()
        with release.under_load("a continuous backup") as load:
            wait_for("a full backup", lambda: archived_index(release, LOCATION["s3"]))
        release.lose_volumes("jangbu-2", "jangbu-3")
        wait_for("the report", lambda: release.has_warning("EmptyVolume"))

        self.stop_voters(survivor=1, read_backup=True)
        self.copy_survivor()
        cluster_id = self.recover("--backup", LOCATION["s3"])
        release.kubectl("delete", "pvc", "data-jangbu-2", "data-jangbu-3")
        self.start_voters()
        release.toolbox("verify", "--deep", f"--endpoints=jangbu-1.{release.name}.svc:7400")
        self.wait_for_voters(cluster_id, [1, 4, 5])

        new_location = "s3://bank-backup/second"
        release.upgrade_and_wait({"backup": {"s3": new_location}})
        wait_for("a new backup", lambda: archived_index(release, new_location))
        self.resume_payments(load.acknowledged)

    def test_old_voters_that_come_back_stop_and_can_undo_the_recovery(self):
        release = self.release = self.enterContext(Release("superseded"))
        self.enterContext(release.explaining_failure())
        release.install()
        with release.under_load("the old cluster") as load:
            pass
        saved_state = json.dumps({"data": release.get("secret", "jangbu-controller")["data"]})

        # The claims aren't deleted, so the old voters start together with the survivor.
        self.stop_voters(survivor=1)
        cluster_id = self.recover("--no-backup")
        self.start_voters()
        for pod in ("jangbu-2", "jangbu-3"):
            wait_for(f"the exit of {pod}", lambda pod=pod: "was superseded by cluster" in release.kubectl("logs", pod))
        wait_for("the new cluster id", lambda: self.recorded_cluster_id() == cluster_id)
        release.lose_volumes("jangbu-3")
        wait_for("a new voter", lambda: release.members() == {1: True, 4: True})
        self.assertFalse(is_ready(release.get("pod", "jangbu-2")))

        self.stop_voters(survivor=2)
        release.kubectl("patch", "secret", "jangbu-controller", "--patch-file=/dev/stdin", input=saved_state)
        cluster_id = self.recover("--no-backup")
        release.kubectl("delete", "pvc", "data-jangbu-1", "data-jangbu-3")
        self.start_voters()
        self.wait_for_voters(cluster_id, [2, 4, 5])
        self.resume_payments(load.acknowledged)

    def stop_voters(self, survivor, read_backup=False):
        self.survivor = survivor
        self.release.upgrade({"maintenance": {"voters": [survivor], "readBackup": read_backup}})
        wait_for("the end of all voters", lambda: not self.release.pods("voter"))
        wait_for("the maintenance pod", lambda: is_ready(self.release.get("pod", f"jangbu-maintenance-{survivor}")))

    def in_pod(self, *command):
        pod = f"jangbu-maintenance-{self.survivor}"
        return ["kubectl", "--namespace", self.release.name, "exec", pod, "--", *command]

    def copy_survivor(self):
        """Copies the data, and checks that the copy could be recovered too."""
        directory = self.release.directory
        with (directory / "survivor.tar").open("wb") as archive:
            subprocess.run(self.in_pod("tar", "-cf", "-", "data"), stdout=archive, check=True)
        run("tar", "--no-same-owner", "-xf", "survivor.tar", cwd=directory)
        preview = run("jangbu", "recover", directory / "data", "--copy", "--no-backup", "--output=json", code=CONFLICT)
        self.assertGreater(json.loads(preview.stdout)["last_index"], 0)

    def recover(self, *options):
        """Previews and confirms the recovery, and returns the new cluster id."""
        command = self.in_pod("jangbu", "recover", "data", *options, "--output=json")
        last_index = json.loads(run(*command, code=CONFLICT).stdout)["last_index"]
        return json.loads(run(*command, f"--accept-data-loss-after={last_index}").stdout)["new_cluster_id"]

    def start_voters(self):
        self.release.upgrade({"maintenance": {"voters": [], "readBackup": False}})
        pod = f"pod/jangbu-{self.survivor}"
        for condition in ("create", "condition=Ready"):
            self.release.kubectl("wait", pod, f"--for={condition}", f"--timeout={PATIENCE_S}s")

    def wait_for_voters(self, cluster_id, node_ids):
        """Waits until the controller has added the voters, while writes are still suspended."""
        self.release.kubectl("rollout", "status", "deploy/jangbu-controller", f"--timeout={PATIENCE_S}s")
        self.assertEqual(self.release.members(), dict.fromkeys(node_ids, True))
        self.assertEqual(self.recorded_cluster_id(), cluster_id)

    def recorded_cluster_id(self):
        return self.release.controller_state()["phase"]["running"]["cluster_id"]

    def resume_payments(self, acknowledged):
        self.release.verify(acknowledged)
        self.release.resume_writes()
        with self.release.under_load("the recovered cluster"):
            pass
