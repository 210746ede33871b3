"""The example deployment of the voucher service, set up as its guide says, but with small pods."""

import json
import shutil
import urllib.request

from gateway import DEADLINE_S, WALLETS, Gateway
from harness import ROOT, run
from kube import REPOSITORY, Namespace, is_ready, wait_for

#: A pod has so little CPU that a machine with two cores can overload one pod, and run several.
CPU = "100m"


class Vouchers(Namespace):
    """A namespace with the voucher service, which uses the voters and the read replicas of a release."""

    def __init__(self, release):
        super().__init__("vouchers")
        self.release = release
        self.host = f"vouchers.{self.name}.svc"

    def install(self):
        """Starts one pod of the service, and fills the wallets."""
        self.create_secret()
        self.kubectl("apply", "--kustomize", self.adapt_example())
        with self.explaining_failure():
            wait_for("the voucher service", lambda: any(map(is_ready, self.pods("vouchers"))))
            for wallet in WALLETS:
                wait_for("a purchase", lambda wallet=wallet: self.buy(wallet))

    def create_secret(self):
        files = self.directory / "files"
        files.mkdir()
        shutil.copy(self.release.token("writer", 410), files / "vouchers.token")
        shutil.copy(self.release.token("reader", 410), files / "read.token")
        shutil.copy(self.release.directory / "ca.crt", files)
        shutil.copy(ROOT / "services/vouchers/terms.toml", files)
        (files / "merchants").write_text("1\n")
        for name in ("vouchers.secret", "gateway.token"):
            run("jangbu-vouchers", "new-secret", files / name)
        self.token = (files / "gateway.token").read_text().strip()
        self.kubectl("create", "secret", "generic", "vouchers", "--from-file", files)

    def adapt_example(self):
        """Returns the directory of an edited copy of the example."""
        example = shutil.copytree(ROOT / "ops/deploy/vouchers", self.directory / "example")
        for name, old, new in [
            ("kustomization.yaml", ".jangbu.svc", f".{self.release.name}.svc"),
            ("kustomization.yaml", "# - JANGBU_READ", "- JANGBU_READ"),
            ("kustomization.yaml", "newName: localhost/jangbu", f"newName: {REPOSITORY}"),
            ("kustomization.yaml", "newTag: 0.1.0", "newTag: test"),
            # A payment may take as long as the gateway waits, because the voters share their CPUs and their disk.
            ("service.yaml", "- serve\n", f"- serve\n            - --timeout={DEADLINE_S}s\n"),
            ("service.yaml", "cpu: 500m", f"cpu: {CPU}"),
            ("service.yaml", "limits: {", f"limits: {{cpu: {CPU}, "),
            ("autoscaler.yaml", "minReplicas: 2", "minReplicas: 1"),
            ("autoscaler.yaml", "maxReplicas: 20", "maxReplicas: 1"),
        ]:
            text = (example / name).read_text()
            assert old in text, f"{name} lacks `{old}`"
            (example / name).write_text(text.replace(old, new))
        return example

    def buy(self, wallet):
        headers = {
            "host": "vouchers.example",
            "authorization": f"Bearer {self.token}",
            "voucher-actor": f"person:{wallet}",
            "content-type": "application/json",
        }
        body = json.dumps({"wallet": str(wallet), "amount": "2000000", "price": "2000000"}).encode()
        request = urllib.request.Request(f"http://{self.host}:7600/v1/purchases/1", body, headers, method="PUT")
        with urllib.request.urlopen(request, timeout=10) as response:
            return json.load(response)

    def gateway(self, rate, **options):
        return Gateway(self.host, self.token, rate, **options)

    def audit(self):
        """Fails if the ledger breaks a rule of the vouchers, or differs from the bank's books."""
        access = ["--endpoints", self.release.endpoints, "--ca=ca.crt", "--token-file=vouchers.token"]
        scheme = ["--terms=terms.toml", "--secret-file=vouchers.secret", f"--bank=bank.{self.name}.svc:7500"]
        run("jangbu-vouchers", "audit", *access, *scheme, cwd=self.directory / "files")
