"""Bad upgrades and their rollbacks, and larger volumes, by "Upgrade" and "Expand the volumes" in the guide."""

import unittest

from kube import Release, is_ready, wait_for

CRASHING = {"settings": {"limits": {"message_bytes_max": 1 << 20}}}
FULL_DISK = {"settings": {"storage": {"disk_free_bytes_min": 1 << 50}}}


class Rollout(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.release = cls.enterClassContext(Release("rollout"))
        cls.release.install()

    def test_a_crashing_setting_stays_on_one_voter_while_another_restarts(self):
        with self.release.under_load("a crashing setting, a killed container, and the rollback", is_outage=True):
            self.try_bad_upgrade(CRASHING, "isn't serving reliably")

    def test_a_harmful_setting_stays_on_one_voter_while_another_restarts(self):
        with self.release.under_load("a harmful setting, a killed container, and the rollback"):
            self.try_bad_upgrade(FULL_DISK, "has a warning")

    def test_a_replaced_voter_gets_the_enlarged_volume(self):
        release = self.release
        larger = '--patch={"spec": {"resources": {"requests": {"storage": "8Gi"}}}}'
        with release.under_load("enlarging the volumes, and replacing a voter"):
            before = self.voter_uids()
            for pod in before:
                release.kubectl("patch", "pvc", f"data-{pod}", larger)
            release.kubectl("delete", "statefulset", "jangbu", "--cascade=orphan")
            release.upgrade_and_wait({"voters": {"storage": {"size": "8Gi"}}})
            self.assertEqual(self.voter_uids(), before, "no voter restarts")

            members = release.members()
            release.lose_volumes("jangbu-2")
            wait_for("the replacement", lambda: len(members.keys() - release.members().keys()) == 1)
        self.assertEqual(release.get("pvc", "data-jangbu-2")["spec"]["resources"]["requests"]["storage"], "8Gi")

    def try_bad_upgrade(self, values, symptom):
        release = self.release
        members = release.members()
        before = self.voter_uids()

        def untouched():
            return dict(self.voter_uids().items() & before.items())

        # Helm waits for longer than a good upgrade takes, and than the canary time.
        release.upgrade_and_fail(values, timeout_s=100)
        try:
            wait_for("the advice to roll back", lambda: release.has_warning("UpgradeStalled", symptom, "helm rollback"))
            kept = untouched()
            self.assertEqual(len(kept), 2)

            # The kubelet delays the second restart, so the controller certainly sees a container that doesn't run.
            victim = min(kept)
            for _ in range(2):
                self.kill_and_await_restart(victim)
            self.assertEqual(untouched(), kept)
        finally:
            release.roll_back()
        self.assertEqual(sum(map(is_ready, release.pods("voter"))), 3, "`helm rollback --wait` waits for the voter")
        self.assertEqual(untouched(), kept)
        self.assertEqual(release.members(), members, "a silent voter must not be replaced")

    def kill_and_await_restart(self, pod):
        def container():
            return self.release.get("pod", pod)["status"]["containerStatuses"][0]

        restarts_count = container()["restartCount"]
        self.release.kill_container(pod, "jangbud")
        wait_for("the restart", lambda: container()["restartCount"] > restarts_count and container()["ready"])

    def voter_uids(self):
        return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in self.release.pods("voter")}
