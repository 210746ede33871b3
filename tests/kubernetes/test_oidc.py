"""Pods pay with the tokens of their service accounts, as in docs/operating/oidc.md."""

import base64
import json
import os
import secrets
import subprocess
import time
import tomllib
import unittest
from pathlib import Path

from harness import run
from kube import PATIENCE_S, UNHEALTHY, Namespace, Release, is_ready, needs_own_cluster, wait_for

ISSUER = "https://kubernetes.default.svc.cluster.local"
#: Nothing listens at this issuer's address.
OFFLINE_ISSUER = "https://127.0.0.1:1"
AUDIENCE = "jangbu-payments"
READ_AUDIENCE = "jangbu-payments-read"
#: The exit code of `jangbu` for a refused credential.
REFUSED = 5
SHORT_LIFETIME_S = 30
INQUIRY = ["account", "list", "--ledger=700"]


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def with_claims(token, **changes):
    """Returns a token with changed claims, signed with the key that cluster/control-plane.sh gave the API server."""
    header, payload, _ = token.split(".")
    claims = json.loads(base64.urlsafe_b64decode(payload + "==")) | changes
    message = f"{header}.{encode(json.dumps(claims).encode())}"
    key = Path(os.environ["STATE"]) / "service-accounts.key"
    signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", key], input=message.encode())
    return f"{message}.{encode(signature)}"


def values(subject):
    def provider(issuer, audience, role):
        rule = {"subject": subject, "roles": [role], "ledgers": [700]}
        return {"issuer": issuer, "audience": audience, "rules": [rule]}

    providers = {
        "pods": provider(ISSUER, AUDIENCE, "writer") | {"serviceAccounts": True},
        "pods-read": provider(ISSUER, READ_AUDIENCE, "reader") | {"serviceAccounts": True},
        # The nodes must become ready although this provider's `jangbu oidc keys` can't even start.
        "offline": provider(OFFLINE_ISSUER, AUDIENCE, "writer") | {"caConfigMap": "missing"},
    }
    return {"oidc": providers, "readReplicas": {"enabled": True, "maxReplicas": 1}}


class ServiceAccounts(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.shop = cls.enterClassContext(Namespace("shop"))
        cls.shop.kubectl("create", "serviceaccount", "checkout")
        cls.release = cls.enterClassContext(Release("oidc", values(f"system:serviceaccount:{cls.shop.name}:checkout")))
        # `--wait` would time out, because every voter warns that it lacks the offline provider's keys.
        cls.release.helm("install")
        with cls.release.explaining_failure():
            cls.release.wait_for_ready_voters()
            wait_for("a ready replica", lambda: any(map(is_ready, cls.release.pods("replica"))))
        cls.ca = cls.release.get("configmap", "jangbu-ca")["data"]
        for account_id in (1, 2):
            cls.release.jangbu("account", "create", f"--id={account_id}", "--ledger=700", "--code=1")

    def token(self, service_account="checkout", audience=AUDIENCE):
        return self.shop.kubectl("create", "token", service_account, "--audience", audience).strip()

    def jangbu(self, service="jangbu"):
        """Returns the start of a command that calls a Service with the files ca.crt and token."""
        return ["jangbu", f"--endpoints={service}.{self.release.name}.svc:7400", "--ca=ca.crt", "--token-file=token"]

    def payment(self, ledger=700):
        return f"transaction pay {secrets.token_hex(4)} --from=1 --to=2 --amount=5 --ledger={ledger} --code=1".split()

    def call(self, token, words, service="jangbu", code=0):
        """Runs `jangbu` with a token, outside of any pod."""
        (self.release.directory / "token").write_text(token)
        return run(*self.jangbu(service), *words, code=code, cwd=self.release.directory)

    def wait_for_a_payment(self, load):
        def newest_payment():
            load.check_running()
            return self.release.jangbu("transfer", "list", "--ledger=700", "--reversed", "--limit=1")

        before = newest_payment()
        wait_for("a payment", lambda: newest_payment() != before, patience_s=60)

    def test_a_provider_without_keys_is_reported_and_the_release_is_not_ready(self):
        report = self.release.jangbu("cluster", "health", code=UNHEALTHY)
        self.assertIn("the keys_file of an OIDC provider", " ".join(report["problems"]))
        self.assertFalse(any(map(is_ready, self.release.pods("controller"))))

    def test_a_pod_pays_without_a_secret(self):
        self.shop.kubectl("create", "configmap", "jangbu-ca", f"--from-literal=ca.crt={self.ca['ca.crt']}")
        token = {"path": "token", "audience": AUDIENCE, "expirationSeconds": 3600}
        sources = [{"serviceAccountToken": token}, {"configMap": {"name": "jangbu-ca"}}]
        self.shop.start_pod_with_volume("checkout", {"projected": {"sources": sources}}, "checkout")

        in_pod = ["exec", "checkout", "--", *self.jangbu()]
        self.shop.kubectl(*in_pod, *self.payment())
        self.shop.kubectl(*in_pod, *self.payment(ledger=800), code=REFUSED)

    def test_a_read_token_reads_at_a_replica_and_cannot_pay_at_a_voter(self):
        token = self.token(audience=READ_AUDIENCE)
        self.call(token, INQUIRY, "jangbu-read")
        self.call(token, self.payment(), code=REFUSED)

    def test_other_accounts_and_audiences_are_refused(self):
        self.assertIn("granted no roles", self.call(self.token("default"), self.payment(), code=REFUSED).stderr)
        for audience in (ISSUER, f"jangbu-controller.{self.release.name}.svc"):
            with self.subTest(audience):
                self.assertIn("audience", self.call(self.token(audience=audience), self.payment(), code=REFUSED).stderr)

    @needs_own_cluster("it signs a token with the API server's key")
    def test_payments_go_on_when_the_kubelet_replaces_the_token(self):
        # Kubernetes rotates a projected token after eight minutes at the earliest. So this pod begins with a shorter
        # token from a Secret, whose files the kubelet replaces in the same way.
        def give(token):
            self.shop.put_secret("rotation", self.ca | {"token": token})
            # A change of the pod makes the kubelet update its volumes at once.
            self.shop.kubectl("annotate", "pod", "rotation", "--overwrite", f"change={secrets.token_hex(4)}")
            wait_for("the new token", lambda: self.shop.kubectl("exec", "rotation", "--", "cat", "token") == token)

        self.shop.start_pod("rotation", self.ca)
        first = with_claims(self.token(), exp=int(time.time()) + SHORT_LIFETIME_S)
        give(first)
        shell = ["sh", "-c", 'echo $$ >/tmp/pid; exec "$@"', "sh"]
        shape = ["--rate=20", "--clients=3", "--accounts=10", "--duration=10m", "--retry-timeout=60s"]
        command = [*self.jangbu(), "load", *shape, "--output=json"]
        load = self.shop.spawn("kubectl", "--namespace", self.shop.name, "exec", "rotation", "--", *shell, *command)
        self.wait_for_a_payment(load)

        give(self.token())
        refusal = wait_for("the first token's end", lambda: self.call(first, INQUIRY, code=REFUSED))
        self.assertIn("expired", refusal.stderr)
        self.wait_for_a_payment(load)

        self.shop.kubectl("exec", "rotation", "--", "sh", "-c", "kill $(cat /tmp/pid)")
        load.child.wait(PATIENCE_S)
        output = load.output()
        report, _ = json.JSONDecoder().raw_decode(output, output.index("{"))
        # On a busy machine, the load skips the payments for which it wakes up too late. No client or node sees those.
        self.assertEqual(set(report["failures"]) - {"not_sent"}, set())

    @needs_own_cluster("it signs a token with the API server's key")
    def test_a_voter_restarts_with_its_keys_while_the_provider_is_down(self):
        settings = tomllib.loads(self.release.get("pod", "jangbu-1")["metadata"]["annotations"]["jangbu/settings"])
        files = {provider["name"]: provider["keys_file"] for provider in settings["oidc"]}
        # This stands for the keys that the sidecar has fetched before the outage.
        self.release.kubectl("exec", "jangbu-1", "--", "cp", files["pods"], files["offline"])

        self.release.kubectl("delete", "pod", "jangbu-1")
        wait_for("the restarted voter", lambda: is_ready(self.release.get("pod", "jangbu-1")))
        self.call(with_claims(self.token(), iss=OFFLINE_ISSUER), self.payment(), "jangbu-1")
