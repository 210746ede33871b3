"""A cluster with supplied authorities loses the controller's Secret until its certificates have expired."""

import unittest

from harness import run
from kube import Release, is_ready, wait_for


class ControllerRecovery(unittest.TestCase):
    def test_a_copy_of_the_secret_revives_a_cluster_whose_certificates_have_expired(self):
        values = {"certificates": {"lifetime": "90s", "authoritiesSecret": "ours"}}
        release = self.enterContext(Release("recovery", values))
        self.enterContext(release.explaining_failure())
        certs = release.directory / "certs"
        run("jangbu", "cert", "authority", "--cluster=bank", "--days=30", "--dir", certs)
        release.put_secret("ours", {file.name: file.read_text() for file in certs.glob("*-authority.*")})
        release.install()
        members = release.members()
        self.assertEqual(release.secret("jangbu-client-admin")["ca.crt"], (certs / "client-authority.crt").read_text())
        wait_for("the report of the short-lived authorities", lambda: release.problems_count("AuthorityExpiring"))

        copy = release.secret("jangbu-controller")
        release.kubectl("scale", "deployment/jangbu-controller", "--replicas=0")
        wait_for("the controller's end", lambda: not release.pods("controller"))
        release.kubectl("delete", "secret", "jangbu-controller")
        release.kubectl("scale", "deployment/jangbu-controller", "--replicas=1")
        wait_for("the report of the lost Secret", lambda: release.problems_count("StateLost"))
        self.assertIn("StateLost", release.kubectl("events", "--types=Warning"))

        wait_for("the certificates' expiry", lambda: not any(is_ready(pod) for pod in release.pods("voter")))
        # Two voters start with expired certificates, and the third keeps running with them.
        release.kubectl("delete", "pod", "jangbu-1", "jangbu-2")
        for pod in ("jangbu-1", "jangbu-2"):
            wait_for(f"the start of {pod}", lambda pod=pod: "expired" in release.kubectl("logs", pod, "-c=jangbud"))
        release.put_secret("jangbu-controller", copy)
        wait_for("three ready voters", lambda: sum(map(is_ready, release.pods("voter"))) == 3)
        wait_for("the same members", lambda: release.members() == members)
