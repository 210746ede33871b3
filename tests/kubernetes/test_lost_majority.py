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
        release.toolbox("verify", "--deep", self.survivor_option())
        self.wait_for_voters(cluster_id, [1, 4, 5])

        new_location = "s3://bank-backup/second"
        release.upgrade_and_wait({"backup": {"s3": new_location}})
        wait_for("a new backup", lambda: archived_index(release, new_location))
        release.toolbox("backup", "forget", LOCATION["s3"])
        release.verify(load.acknowledged)
        release.resume_writes(in_backup_pod=True)
        with release.under_load("the recovered cluster"):
            pass

    def test_an_old_voter_runs_until_writes_are_allowed(self):
        release = self.release = self.enterContext(Release("superseded"))
        self.enterContext(release.explaining_failure())
        release.install()
        with release.under_load("the old cluster") as load:
            pass

        # Voter 2 keeps its claim, so it starts together with the survivor.
        self.stop_voters(survivor=1)
        cluster_id = self.recover("--no-backup")
        release.kubectl("delete", "pvc", "data-jangbu-3")
        self.start_voters()
        wait_for("the new cluster id", lambda: self.recorded_cluster_id() == cluster_id)
        old_voter = ["cluster", "status", f"--endpoints=jangbu-2.{release.name}.svc:7400"]
        wait_for("the old voter", lambda: release.toolbox(*old_voter))
        self.assertIsNotNone(release.controller_state()["pending_recovery"])

        resume = ["resume", "writes", self.survivor_option()]
        in_toolbox = ["kubectl", "--namespace", release.name, "exec", "deploy/jangbu-toolbox", "--", "jangbu"]
        self.assertIn("node 2 of the old cluster", run(*in_toolbox, *resume, code=None).stderr)
        release.toolbox(*resume, "--accept-data-loss")
        wait_for("the old voter's exit", lambda: "was superseded by cluster" in release.kubectl("logs", "jangbu-2"))
        wait_for("a final recovery", lambda: release.controller_state()["pending_recovery"] is None)

        release.lose_volumes("jangbu-2")
        self.wait_for_voters(cluster_id, [1, 4, 5])
        release.verify(load.acknowledged)

    def test_a_recovery_is_abandoned_after_the_controller_has_added_voters(self):
        release = self.release = self.enterContext(Release("abandoned"))
        self.enterContext(release.explaining_failure())
        release.install()
        with release.under_load("the old cluster") as load:
            pass
        old_cluster_id = self.recorded_cluster_id()

        self.stop_voters(survivor=1)
        cluster_id = self.recover("--no-backup")
        old_volumes = [self.detach_volume(claim) for claim in ("data-jangbu-2", "data-jangbu-3")]
        self.start_voters()
        self.wait_for_voters(cluster_id, [1, 4, 5])

        self.stop_voters(survivor=1)
        release.kubectl("delete", "pvc", "data-jangbu-2", "data-jangbu-3")
        for volume in old_volumes:
            release.kubectl("patch", "pv", volume, "--patch", json.dumps({"spec": {"claimRef": {"uid": None}}}))
        release.upgrade({"maintenance": {"voters": []}})
        wait_for("the old cluster id", lambda: self.recorded_cluster_id() == old_cluster_id)

        release.lose_volumes("jangbu-1")
        self.wait_for_voters(old_cluster_id, [2, 3, 6])
        release.verify(load.acknowledged)
        with release.under_load("the old cluster after the recovery"):
            pass

    def survivor_option(self):
        return f"--endpoints=jangbu-{self.survivor}.{self.release.name}.svc:7400"

    def detach_volume(self, claim):
        """Deletes a claim but retains its volume until the test ends, and returns the volume's name."""
        volume = self.release.get("pvc", claim)["spec"]["volumeName"]
        policy = self.release.get("pv", volume)["spec"]["persistentVolumeReclaimPolicy"]

        def set_policy(name, label):
            # The provisioner of run.sh reads the label instead of the policy.
            patch = {"metadata": {"labels": {"retained": label}}, "spec": {"persistentVolumeReclaimPolicy": name}}
            self.release.kubectl("patch", "pv", volume, "--patch", json.dumps(patch))

        set_policy("Retain", "true")
        self.addCleanup(set_policy, policy, None)
        self.release.kubectl("delete", "pvc", claim)
        return volume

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
        """Waits until the controller has added the voters."""
        self.release.kubectl("rollout", "status", "deploy/jangbu-controller", f"--timeout={PATIENCE_S}s")
        self.assertEqual(self.release.members(), dict.fromkeys(node_ids, True))
        self.assertEqual(self.recorded_cluster_id(), cluster_id)

    def recorded_cluster_id(self):
        return self.release.controller_state()["phase"]["running"]["cluster_id"]
