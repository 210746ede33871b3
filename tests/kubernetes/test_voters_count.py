"""Three voters become five and five become three, by "Change the number of voters" in the guide."""

import unittest

from kube import Release, wait_for

FIVE = {"voters": {"count": 5}}
THREE = {"voters": {"count": 3}}


class VotersCount(unittest.TestCase):
    def test_five_voters_shrink_to_three_and_grow_again(self):
        release = self.enterContext(Release("count", {"voters": {"spread": "preferred"}}))
        release.install()
        with release.under_load("growing to five voters, the rollback, and an eviction"):
            release.upgrade_and_wait(FIVE)
            self.assertEqual(release.members(), dict.fromkeys([1, 2, 3, 4, 5], True))
            claims = self.claim_uids(release)
            release.jangbu("leader", "move", "5")
            release.roll_back()
            self.assertEqual(release.members(), dict.fromkeys([1, 2, 3], True))
            release.evict("jangbu-1")

        with release.under_load("growing again on the old volumes"):
            release.upgrade_and_wait(FIVE)
            members = release.members()
            self.assertEqual(members, dict.fromkeys([1, 2, 3, 6, 7], True))

        with release.under_load("shrinking while one of the first three voters is down", is_outage=True):
            self.shrink_with_a_voter_down(release)
            self.assertEqual(release.members(), members)

        with release.under_load("shrinking while the controller can't start"):
            release.upgrade(THREE | {"image": {"tag": "typo"}})
            wait_for("the end of two voters", lambda: len(release.pods("voter")) == 3)
            wait_for("a closed budget", lambda: self.allowed_disruptions(release) == 0, patience_s=30)
            release.roll_back()
            wait_for("an open budget", lambda: self.allowed_disruptions(release) == 1)

        with release.under_load("shrinking by rendered manifests"):
            release.change_values(THREE)
            release.apply(release.helm("template"))
            release.kubectl("rollout", "status", "deploy/jangbu-controller", "--timeout=240s")
            self.assertEqual(release.members(), dict.fromkeys([1, 2, 3], True))
        self.assertEqual(self.claim_uids(release), claims, "no claim is deleted")

    def shrink_with_a_voter_down(self, release):
        settings = "/var/lib/jangbu/identity/node.toml"
        # The node can't start with this file. The next pod writes it anew.
        release.kubectl("exec", "jangbu-2", "--", "sh", "-c", f"echo broken >{settings}")
        release.kill_container("jangbu-2", "jangbud")
        release.upgrade(THREE)
        wait_for("the advice", lambda: release.has_warning("SurplusVoter", "restore the previous voters.count"))
        release.upgrade(FIVE)
        release.kubectl("delete", "pod", "jangbu-2")
        release.wait_until_healthy()

    def allowed_disruptions(self, release):
        return release.get("poddisruptionbudget", "jangbu")["status"]["disruptionsAllowed"]

    def claim_uids(self, release):
        return {claim["metadata"]["uid"] for claim in release.get("pvc")["items"]}
