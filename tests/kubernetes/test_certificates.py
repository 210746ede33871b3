"""CAs are rotated and a company's certificate is served, under load, by docs/operating/kubernetes-tls.md."""

import secrets
import socket
import ssl
import unittest

from harness import run
from kube import Release, wait_for

#: Each step of a rotation waits a minute and a half for the clients.
STEP_PATIENCE_S = 400

#: The commands that write a key in each format that cert-manager does: PKCS#1, SEC1 and PKCS#8.
RSA = ["openssl", "genrsa", "-traditional", "2048"]
EC = ["openssl", "ecparam", "-genkey", "-noout", "-name", "prime256v1"]
ED25519 = ["openssl", "genpkey", "-algorithm", "ed25519"]


class Certificate:
    """A key and its certificate, which names no organization. Without an issuer, it is a CA."""

    def __init__(self, directory, name, key_command, issuer=None, hosts=()):
        self.key_file = directory / f"{secrets.token_hex(4)}.key"
        self.file = self.key_file.with_suffix(".crt")
        self.key = run(*key_command).stdout
        self.key_file.write_text(self.key)
        self.options = ["-subj", f"/CN={name}"]
        if issuer:
            names = ",".join(f"DNS:{host}" for host in hosts)
            self.options += ["-CA", issuer.file, "-CAkey", issuer.key_file, "-addext", "basicConstraints=CA:FALSE"]
            self.options += ["-addext", f"subjectAltName={names}"]
        self.issue()

    def issue(self):
        self.pem = run("openssl", "req", "-x509", "-days", "30", "-key", self.key_file, *self.options).stdout
        self.file.write_text(self.pem)


def shown_certificate(host, port, ca_bundle):
    """Returns the certificate of a server, and fails unless a CA of this bundle (PEM) has signed it."""
    context = ssl.create_default_context(cadata=ca_bundle)
    with socket.create_connection((host, port), timeout=10) as plain:
        with context.wrap_socket(plain, server_hostname=host) as tls:
            return ssl.DER_cert_to_PEM_cert(tls.getpeercert(binary_form=True))


class Certificates(unittest.TestCase):
    def start(self, prefix, values=None):
        self.release = self.enterContext(Release(prefix, values))
        self.enterContext(self.release.explaining_failure())
        return self.release

    def published(self, key):
        return self.release.get("configmap", "jangbu-ca")["data"][key]

    def wait_until_shown(self, ca, certificate=None):
        """Waits until both client ports of every voter show a certificate of this CA."""

        def is_shown():
            hosts = [f"jangbu-{ordinal}.{self.release.name}.svc" for ordinal in (1, 2, 3)]
            shown = {shown_certificate(host, port, ca) for host in hosts for port in (7400, 7403)}
            return certificate is None or shown == {certificate}

        wait_for("the voters' new certificates", is_shown, STEP_PATIENCE_S)

    def assert_nothing_restarted(self):
        for pod in self.release.pods("voter") + self.release.pods("replica"):
            self.assertEqual(pod["status"]["containerStatuses"][0]["restartCount"], 0)

    def test_both_cas_are_rotated(self):
        publisher = {"enabled": True, "args": ["exec", "--cursor-file", "cursor", "--from", "start", "--", "cat"]}
        release = self.start("rotation", {"readReplicas": {"enabled": True, "maxReplicas": 1}, "publisher": publisher})
        release.install()
        first_state = release.secret("jangbu-controller")
        old = {name: self.published(f"{name}.crt") for name in ("client-authority", "peer-authority")}
        new = {
            "client-authority": Certificate(release.directory, "clients", EC),
            "peer-authority": Certificate(release.directory, "peers", RSA),
        }

        def supply(with_old):
            bundles = {f"{name}.crt": (old[name] if with_old else "") + ca.pem for name, ca in new.items()}
            release.put_secret("ours", bundles | {f"{name}.key": ca.key for name, ca in new.items()})

        with release.under_load("the rotation of both CAs"):
            supply(with_old=False)
            release.upgrade_and_fail({"certificates": {"caSecret": "ours"}}, timeout_s=30)
            wait_for("the refusal", lambda: release.has_warning("CertificateRefused", "the members still use"))
            self.assertEqual(self.published("ca.crt"), old["client-authority"])

            company = Certificate(release.directory, "peers/DC=org/DC=example", EC)
            bundle = old["peer-authority"] + company.pem
            release.put_secret("ours", {"peer-authority.crt": bundle, "peer-authority.key": company.key})
            wait_for("the refusal", lambda: release.has_warning("CertificateRefused", "nodes would refuse"))

            supply(with_old=True)
            wait_for("the bundle", lambda: new["client-authority"].pem in self.published("ca.crt"))
            # This call also gives the load its new ca.crt.
            release.health()
            self.wait_until_shown(old["client-authority"])
            self.wait_until_shown(new["client-authority"].pem)

            supply(with_old=False)
            wait_for("the old CAs' end", lambda: self.published("ca.crt") == new["client-authority"].pem)
            self.assertEqual(self.published("peer-authority.crt"), new["peer-authority"].pem)
            release.wait_for_controller()

            new["client-authority"].issue()
            supply(with_old=False)
            wait_for("the reissued certificate", lambda: self.published("ca.crt") == new["client-authority"].pem, 30)

            # A copy of the state from before the rotation must not bring the old CAs back.
            release.put_secret("jangbu-controller", first_state)
            peer_key = new["peer-authority"].key
            wait_for("the present keys", lambda: release.secret("jangbu-controller")["peer-authority.key"] == peer_key)
            self.assertEqual(self.published("ca.crt"), new["client-authority"].pem)

            self.assertEqual(release.toolbox("cluster", "health")["warnings"], [])
            self.assert_nothing_restarted()
            release.evict("jangbu-1")
        self.assertEqual(release.pods("publisher")[0]["status"]["containerStatuses"][0]["restartCount"], 0)

    def test_the_client_ports_and_the_console_serve_a_tls_secret(self):
        release = self.start("tls", {"console": {"enabled": True, "tlsSecret": "console"}})
        company = Certificate(release.directory, "company", RSA)

        def supply(secret, key_command, host=f"*.{release.name}.svc"):
            server = Certificate(release.directory, "ledger", key_command, company, [host])
            release.put_secret(secret, {"tls.crt": server.pem, "tls.key": server.key, "ca.crt": company.pem})
            return server.pem

        supply("console", RSA)
        release.install()
        with release.under_load("a supplied certificate and its renewals"):
            first = supply("ledger", RSA)
            release.upgrade({"certificates": {"tlsSecret": "ledger"}})
            wait_for("the company's CA", lambda: company.pem in self.published("ca.crt"))
            release.health()
            self.wait_until_shown(company.pem, first)

            for key_command in (EC, ED25519):
                renewed = supply("ledger", key_command)
                self.wait_until_shown(company.pem, renewed)

            supply("ledger", EC, host=f"jangbu.{release.name}.svc")
            renewed_console = supply("console", EC)
            wait_for("the refusal", lambda: release.has_warning("CertificateRefused", "jangbu-1"))
            self.wait_until_shown(company.pem, renewed)
            console = f"jangbu-console.{release.name}.svc"
            wait_for("the console's renewal", lambda: shown_certificate(console, 443, company.pem) == renewed_console)

            self.assert_company_identifies_no_client(company)
            self.assert_nothing_restarted()
            release.toolbox("cluster", "health")
            release.evict("jangbu-1")

    def test_a_further_host_is_in_the_certificates_when_helm_returns(self):
        release = self.start("hosts")
        release.install()
        release.upgrade_and_wait({"certificates": {"extraHosts": ["ledger.example.org"]}})
        for ordinal in (1, 2, 3):
            shown = shown_certificate(f"jangbu-{ordinal}.{release.name}.svc", 7403, self.published("ca.crt"))
            self.assertIn("ledger.example.org", run("openssl", "x509", "-text", input=shown).stdout)

    def assert_company_identifies_no_client(self, company):
        release = self.release
        forged = Certificate(release.directory, "admin", EC, company, ["unused"])
        forged.options[-1] = "subjectAltName=URI:jangbu://jangbu/client/admin?roles=admin&ledgers=all"
        forged.issue()
        access = ["--endpoints", release.endpoints, "--ca", company.file, "--cert", forged.file]
        refusal = run("jangbu", *access, "--key", forged.key_file, "--timeout=3s", "token", "list", code=None)
        self.assertRegex(refusal.stderr, "certificate")
