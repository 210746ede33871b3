"""The controller loses its state beside a running cluster, and gets it back from a copy."""

import unittest

from harness import run
from kube import Release, is_ready, wait_for


class ControllerRecovery(unittest.TestCase):
    def test_a_copy_of_the_secret_revives_a_cluster_whose_certificates_have_expired(self):
        values = {"certificates": {"lifetime": "90s", "caSecret": "ours"}}
        release = self.enterContext(Release("recovery", values))
        self.enterContext(release.explaining_failure())
        certs = release.directory / "certs"
        run("jangbu", "cert", "ca", "--cluster=bank", "--days=30", "--dir", certs)
        release.put_secret("ours", {file.name: file.read_text() for file in certs.glob("*-authority.*")})
        release.install()
        members = release.members()
        self.assertEqual(release.secret("jangbu-client-admin")["ca.crt"], (certs / "client-authority.crt").read_text())

        copy = release.secret("jangbu-controller")
        release.kubectl("scale", "deployment/jangbu-controller", "--replicas=0")
        wait_for("the controller's end", lambda: not release.pods("controller"))
        release.kubectl("delete", "secret/jangbu-controller")
        release.kubectl("scale", "deployment/jangbu-controller", "--replicas=1")
        wait_for("the report of the lost Secret", lambda: release.problems_count("StateLost"))
        self.assertTrue(release.has_warning("StateLost"))

        wait_for("the certificates' expiry", lambda: not any(is_ready(pod) for pod in release.pods("voter")))
        # Two voters start with expired certificates, and the third keeps running with them.
        release.kubectl("delete", "pod", "jangbu-1", "jangbu-2")
        for pod in ("jangbu-1", "jangbu-2"):
            wait_for(f"the start of {pod}", lambda pod=pod: "expired" in release.kubectl("logs", pod, "-c=jangbud"))
        release.put_secret("jangbu-controller", copy)
        wait_for("three ready voters", lambda: sum(map(is_ready, release.pods("voter"))) == 3)
        wait_for("the same members", lambda: release.members() == members)

    def test_a_controller_without_its_secret_and_its_config_map_changes_nothing(self):
        release = self.enterContext(Release("stateless"))
        release.install()
        with release.under_load("a controller without its state"):
            copy = release.secret("jangbu-controller")
            admin = release.secret("jangbu-client-admin")
            release.kubectl("scale", "deployment/jangbu-controller", "--replicas=0")
            wait_for("the controller's end", lambda: not release.pods("controller"))
            release.kubectl("delete", "secret/jangbu-controller", "configmap/jangbu-ca")
            release.kubectl("scale", "deployment/jangbu-controller", "--replicas=1")

            wait_for("the report", lambda: release.has_warning("StateLost", "won't make any changes"))
            self.assertTrue(release.secret("jangbu-client-admin") == admin, "the admin has another certificate")
            self.assertEqual(release.kubectl("get", "secret/jangbu-controller", "--ignore-not-found"), "")
            release.toolbox("cluster", "health")

            release.put_secret("jangbu-controller", copy)
            release.wait_for_controller()
