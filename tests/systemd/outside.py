"""What a deployment needs from outside: an S3 bucket, an OIDC provider, and an application that makes payments."""

import json
import os
import threading
import time
from base64 import urlsafe_b64encode

import jangbu
from harness import Process, run, wait_for
from machines import OWN_ADDRESS

ISSUER = "https://login.example.com"
S3_ENDPOINT = "https://s3.example.com:9000"


def base64url(data):
    return urlsafe_b64encode(data).decode().rstrip("=")


class Providers:
    """The bucket `bank-backup` and the keys of the OIDC provider. rclone serves both, with TLS."""

    def __init__(self, network):
        self.directory = network.directory / "providers"
        (self.directory / "s3/bank-backup").mkdir(parents=True)
        (self.directory / "www/.well-known").mkdir(parents=True)
        self.run("jangbu cert ca --cluster providers")
        self.run("jangbu cert node 1 --host login.example.com --host s3.example.com")
        self.ca = (self.directory / "certs/client-authority.crt").read_text()

        self.run("openssl genrsa -out signing.key 2048")
        modulus = bytes.fromhex(self.run("openssl rsa -in signing.key -noout -modulus").removeprefix("Modulus="))
        keys = [dict(kty="RSA", kid="one", n=base64url(modulus), e="AQAB")]
        (self.directory / "www/keys").write_text(json.dumps(dict(keys=keys)))
        metadata = dict(issuer=ISSUER, jwks_uri=f"{ISSUER}/keys")
        (self.directory / "www/.well-known/openid-configuration").write_text(json.dumps(metadata))

        tls = "--cert certs/node-1-client-port.crt --key certs/node-1-client-port.key"
        for server in ("http www --addr :443", "s3 s3 --addr :9000 --auth-key ACCESS_KEY_ID,SECRET_ACCESS_KEY"):
            network.callback(Process(self.directory, f"rclone serve {server} {tls} --config=".split(), os.environ).stop)
        network.point("login.example.com", OWN_ADDRESS)
        network.point("s3.example.com", OWN_ADDRESS)

    def run(self, command, **options):
        return run(*command.split(), cwd=self.directory, **options).stdout

    def token(self, subject):
        header = dict(alg="RS256", kid="one")
        now = int(time.time())
        claims = dict(iss=ISSUER, aud="jangbu-payments", sub=subject, iat=now, exp=now + 7200)
        signed = ".".join(base64url(json.dumps(part).encode()) for part in (header, claims))
        signature = self.run("openssl dgst -sha256 -sign signing.key -hex", input=signed).split()[-1]
        return f"{signed}.{base64url(bytes.fromhex(signature))}"


class Application:
    """Pays continuously, from entering until leaving. Leaving fails if any payment has failed."""

    def __init__(self, client):
        self.client = client
        self.acknowledged_ids = []
        self.errors = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.pay)

    def __enter__(self):
        self.client.create_accounts([jangbu.Account(id, ledger=700, code=9) for id in (1, 2)])
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        self.thread.join()
        self.client.close()
        assert not self.errors

    def pay(self):
        while not self.stopping.wait(0.05):
            id = self.client.next_id()
            transfer = jangbu.Transfer(id=id, debit_account_id=1, credit_account_id=2, amount=1, ledger=700, code=1)
            try:
                self.client.create_transfer(transfer)
                self.acknowledged_ids.append(id)
            except Exception as error:
                self.errors.append(error)

    def wait_for_payments(self):
        count = len(self.acknowledged_ids)
        wait_for("further payments", lambda: self.errors or len(self.acknowledged_ids) >= count + 20)
        assert not self.errors
