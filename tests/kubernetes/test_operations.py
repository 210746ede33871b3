"""A release of `helm install --wait` in everyday operation: payments, upgrades, a lost volume and renewals."""

import json
import secrets
import socket
import time
import unittest

import pytest
from harness import run
from kube import (
    NEXT_IMAGE,
    Namespace,
    Release,
    is_ready,
    metrics,
    needs_own_cluster,
    paused_dns,
    pay_from_another_namespace,
    wait_for,
)

CERTIFICATE_LIFETIME_S = 180
UPGRADE_PAUSE_S_MAX = 2
#: The guaranteed time within which payments resume while a majority is healthy.
FAILOVER_PAUSE_S_MAX = 60


class Operations(unittest.TestCase):
    """The tests share one release. Its certificates last minutes, so renewals go on during every test."""

    @classmethod
    def setUpClass(cls):
        values = {"certificates": {"lifetime": f"{CERTIFICATE_LIFETIME_S}s"}}
        cls.release = cls.enterClassContext(Release("operations", values))
        cls.release.install()
        cls.installed_at = time.monotonic()
        cls.first_health = cls.release.health()

    @pytest.mark.smoke
    def test_an_installation_serves_other_namespaces_from_three_zones(self):
        self.assertEqual(self.first_health["voters_serving"], 3)
        members = self.release.jangbu("member", "list")["members"]
        self.assertEqual(len({member["data_center"] for member in members}), 3)
        with self.release.under_load("no fault"):
            pay_from_another_namespace(self.release)

    def test_an_upgrade_pauses_payments_only_briefly(self):
        def is_upgraded():
            images = [pod["spec"]["containers"][0]["image"] for pod in self.ready_voters()]
            return images == [NEXT_IMAGE] * 3

        with self.release.under_load("an upgrade") as load:
            members = self.release.members()
            self.release.upgrade({"image": {"tag": "next"}})
            wait_for("the upgrade", is_upgraded)
        self.assertEqual(self.release.members(), members)
        self.assertLess(load.longest_pause_s, UPGRADE_PAUSE_S_MAX)

    @pytest.mark.smoke
    def test_the_leaders_lost_volume_is_replaced(self):
        release = self.release
        with release.under_load("the loss of the leader's volume"):
            leader = release.jangbu("leader", "show")["leader_id"]
            state = release.controller_state()
            pods = {voter["node_id"]: pod for pod, voter in state["voters"].items()}
            release.lose_volumes(pods.pop(leader))
            expected = {node_id: True for node_id in [*pods, state["highest_node_id"] + 1]}
            wait_for("the replacement", lambda: release.members() == expected)

    @needs_own_cluster("the test pauses the CoreDNS process")
    def test_payments_resume_when_the_leader_crashes_while_dns_is_down(self):
        release = self.release
        with release.under_load("the leader's crash while DNS is down", is_outage=True):
            leader = release.jangbu("leader", "show")["leader_id"]
            followers = {voter["node_id"]: pod for pod, voter in release.controller_state()["voters"].items()}
            leader_pod = followers.pop(leader)
            # A former leader still has all its connections, and so could take over without a lookup.
            for pod in followers.values():
                release.evict(pod)
                release.wait_until_healthy()
            pay = self.payment_without_dns(followers.values())
            pay()
            self.assertEqual(release.jangbu("leader", "show")["leader_id"], leader)

            with paused_dns():
                release.kill_container(leader_pod, "jangbud")
                killed_at = time.monotonic()
                pay()
                print(f"\n  without DNS, payments resumed after {time.monotonic() - killed_at:.2f} s", flush=True)
                # Payments must continue while the kubelet restarts the former leader, which can't resolve its peers.
                deadline = time.monotonic() + 15
                while time.monotonic() < deadline:
                    pay()

    @needs_own_cluster("another cluster may enforce the NetworkPolicy of the enrolment port")
    def test_only_a_nodes_token_enrols(self):
        release = self.release
        audience = f"--audience=jangbu-controller.{release.name}.svc"

        def token(namespace, account, pod, *options):
            binding = ["--bound-object-kind=Pod", f"--bound-object-name={pod}"]
            return namespace.kubectl("create", "token", account, *binding, *options).strip()

        with release.under_load("refused enrolments"), Namespace("intruder") as intruder:
            intruder.kubectl("create", "serviceaccount", "jangbu-voter")
            intruder.start_pod("jangbu-1", {}, service_account="jangbu-voter")
            toolbox = wait_for("the toolbox", lambda: list(filter(is_ready, release.pods("toolbox"))))[0]
            genuine = token(release, "jangbu-voter", "jangbu-1", audience)
            foreign = token(intruder, "jangbu-voter", "jangbu-1", audience)
            refused = {
                "another service account": token(release, "default", toolbox["metadata"]["name"], audience),
                "another audience": token(release, "jangbu-voter", "jangbu-1"),
                "another namespace": foreign,
                "another signature": genuine.rpartition(".")[0] + "." + foreign.rpartition(".")[2],
                "no pod": release.kubectl("create", "token", "jangbu-voter", audience).strip(),
            }
            state = release.controller_state()
            volume_id = state["voters"]["jangbu-1"]["volume_id"]
            self.assertEqual(self.enrol(genuine, volume_id), 200)
            for case, bearer in refused.items():
                self.assertEqual(self.enrol(bearer, volume_id), 401, case)
            self.assertEqual(self.enrol(genuine, volume_id ^ 1), 503, "a voter that answers must not be replaced")
            self.assertEqual(release.controller_state(), state)

    # By its name this test runs last, when the first certificates have usually expired already.
    def test_voters_and_clients_outlive_their_certificates(self):
        with self.release.under_load("renewals"):
            before = self.certificates()
            deadline = time.monotonic() + 2 * CERTIFICATE_LIFETIME_S
            first_expiry = self.installed_at + CERTIFICATE_LIFETIME_S
            while (unchanged := dict(self.certificates().items() & before.items())) or time.monotonic() < first_expiry:
                self.assertLess(time.monotonic(), deadline, f"not renewed: {list(unchanged)}")
                # The load keeps its connections, but this command makes new ones. It may not fail even once.
                statuses = self.release.toolbox("cluster", "status")
                self.assertEqual([node["error"] for node in statuses], [None] * 3)
                time.sleep(2)

    def test_enrolment_refuses_tls_1_2(self):
        url = f"https://jangbu-controller.{self.release.name}.svc:7410/v1/enroll"
        self.assertIn("protocol version", run("curl", "--insecure", "--tls-max", "1.2", url, code=None).stderr)

    def payment_without_dns(self, pods):
        """Returns a function that makes a new payment through these voters, with a hosts file of its own."""
        release = self.release
        names = [f"{pod}.{release.name}.svc" for pod in pods]
        hosts = release.directory / "hosts"
        hosts.write_text("".join(f"{socket.gethostbyname(name)} {name}\n" for name in names))
        with_hosts = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"', hosts]
        endpoints = ",".join(f"{name}:7400" for name in names)
        access = ["--endpoints", endpoints, "--ca", release.directory / "ca.crt", "--token-file", release.token()]
        payer, payee = (release.toolbox("account", "create", "--ledger=801", "--code=1")["id"] for _ in range(2))
        transfer = ["--from", payer, "--to", payee, "--amount=1", "--ledger=801", "--code=1"]
        jangbu = [*with_hosts, "jangbu", *access, f"--timeout={FAILOVER_PAUSE_S_MAX}s"]
        return lambda: run(*jangbu, "transfer", "create", f"--id={secrets.randbits(63)}", *transfer)

    def ready_voters(self):
        return [pod for pod in self.release.pods("voter") if is_ready(pod)]

    def certificates(self):
        """Returns, for each certificate in use, a value that changes with its renewal."""
        read_file = ["sh", "-c", 'cat "$JANGBU_CERT"']
        found = {"toolbox": self.release.kubectl("exec", "deploy/jangbu-toolbox", "--", *read_file)}
        for pod in self.release.pods("voter"):
            for series, expiry in metrics(pod).items():
                if series.startswith("jangbu_certificate_expiry_timestamp_seconds"):
                    self.assertLess(expiry - time.time(), 2 * CERTIFICATE_LIFETIME_S)
                    found[pod["metadata"]["name"], series] = expiry
        self.assertEqual(len(found), 7, "each voter has two certificates")
        return found

    def enrol(self, token, volume_id):
        """Asks the controller for a node's certificates, and returns the HTTP status."""
        private_key = run("openssl", "ecparam", "-genkey", "-noout", "-name", "prime256v1").stdout
        public_key = run("openssl", "pkey", "-pubout", input=private_key).stdout
        first_request = {"version": "", "is_renewal_due": True}
        body = json.dumps({"volume_id": volume_id, "contents": "empty", "public_key": public_key} | first_request)
        url = f"https://jangbu-controller.{self.release.name}.svc:7410/v1/enroll"
        request = ["--cacert", self.release.directory / "ca.crt", "--oauth2-bearer", token, "--json", body, url]
        return int(run("curl", "--output", "/dev/null", "--write-out", "%{http_code}", *request).stdout)
