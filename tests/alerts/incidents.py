"""The incidents. Each one is a generator that takes a `Deployment`, and pauses after each of these stages:

1. It starts the application, and whatever else the incident needs.
2. It causes the fault. It may yield a function that later kills the node that reports the fault.
3. It repairs the fault. The test then starts any nodes that are down.
"""

import contextlib
import json
import os
import shutil
import socket
import ssl
import subprocess
import threading
import time
import uuid
from base64 import urlsafe_b64encode
from collections.abc import Iterator

import jangbu
from deployment import LEDGER, Deployment
from harness import run, wait_for
from surroundings import LockedBucket, handler_for

#: The settings of the rows with a rate limit. The application alone stays below it.
RATE_LIMIT = ["--set", "limits.identity_calls_per_second=20"]


def start_with_token(deployment):
    write_token(deployment, "shop")
    deployment.start_application(token_file=deployment.directory / "shop.token")


def write_token(deployment, name, *options):
    deployment.jangbu("token", "create", name, "--role", "writer", "--ledgers", "all", "--out", "new.token", *options)
    (deployment.directory / "new.token").replace(deployment.directory / "shop.token")


def start_with_certificate(deployment):
    issue_to_application(deployment)
    deployment.start_application(
        certificate=deployment.certs / "client-shop.crt", key=deployment.certs / "client-shop.key"
    )


def issue_to_application(deployment, expires_in_s=None):
    deployment.issue("client", "shop", "--roles", "writer", "--ledgers", "all", days=1, expires_in_s=expires_in_s)


def issue_to_nodes(deployment, days, expires_in_s=None):
    for node in range(1, deployment.nodes_count + 1):
        deployment.issue("node", node, "--host", "127.0.0.1", days=days, expires_in_s=expires_in_s)


def start_backup(deployment, location, **environment):
    deployment.jangbu("token", "create", "backup", "--role", "backup", "--ledgers", "all", "--out", "backup.token")
    command = ["jangbu", "backup", "run", location, "--unencrypted", "--follow", "--token-file", "backup.token"]
    backup = deployment.spawn(*command, **environment)
    deployment.node_reporting("jangbu_continuous_backup_reporting")
    return backup


def kill_node_reporting(deployment, metric):
    return lambda: deployment.jangbu("dev", "kill", deployment.node_reporting(metric))


def expired_client_certificate(deployment):
    start_with_certificate(deployment)
    yield
    issue_to_application(deployment, expires_in_s=10)
    deployment.wait_for_failed_payment()
    yield kill_node_reporting(deployment, "jangbu_identities_locked_out")
    issue_to_application(deployment)


def expired_token(deployment):
    start_with_token(deployment)
    yield
    write_token(deployment, "short-lived", "--expires", "20s")
    deployment.wait_for_failed_payment()
    yield
    # A token's name is its identity, so the old token stays locked out until it is revoked.
    write_token(deployment, "renewed")
    deployment.jangbu("token", "revoke", "short-lived")


def changed_oidc_key(deployment):
    """The provider signs with a new key, but nothing updates the node's keys file."""

    def encode(data):
        return urlsafe_b64encode(data).decode().rstrip("=")

    def openssl(*words):
        run("openssl", *words, "-out", "output", cwd=deployment.directory)
        return (deployment.directory / "output").read_bytes()

    def publish(key):
        public_key = openssl("pkey", "-in", key, "-pubout", "-outform", "DER")[-32:]
        keys = [dict(kty="OKP", crv="Ed25519", kid=key, x=encode(public_key))]
        (deployment.directory / "jangbu-dev/trial-keys.json").write_text(json.dumps(dict(keys=keys)))

    def sign_with_new(key):
        (deployment.directory / key).write_bytes(openssl("genpkey", "-algorithm", "ed25519"))
        now = int(time.time())
        claims = dict(iss="http://127.0.0.1:7490", aud="jangbu", sub="checkout", iat=now, exp=now + 3000)
        signed = ".".join(encode(json.dumps(part).encode()) for part in (dict(alg="EdDSA", kid=key), claims))
        (deployment.directory / "signed").write_text(signed)
        signature = openssl("pkeyutl", "-sign", "-rawin", "-inkey", key, "-in", "signed")
        (deployment.directory / "checkout.jwt").write_text(f"{signed}.{encode(signature)}")

    sign_with_new("first")
    publish("first")
    deployment.start_application(token_file=deployment.directory / "checkout.jwt")
    yield
    sign_with_new("second")
    deployment.wait_for_failed_payment()
    yield
    publish("second")


def full_disk(deployment):
    """Another program fills the disk of node 3, until the node dies."""
    data = deployment.directory / "jangbu-dev/node-3/data"
    image = deployment.directory / "disk.img"
    filler = data / "filler"

    def leave_free(free_bytes):
        run("fallocate", "--length", shutil.disk_usage(data).free - free_bytes, filler)

    def fill_until_the_node_dies():
        with contextlib.suppress(OSError), filler.open("ab", buffering=0) as file:
            while True:
                file.write(bytes(4096))
        log = data.parent / "log"
        # The node has space left in the files that it has preallocated.
        wait_for("the node to die", lambda: deployment.pay(10_000, ledger=701) or "No space left" in log.read_text())

    deployment.jangbu("dev", "kill", 3)
    run("mkfs.ext4", "-m", 0, "-d", data, image, "2G")
    run("mount", "-o", "loop", image, data)
    deployment.callback(run, "umount", "--lazy", data)
    deployment.jangbu("dev", "restart")
    start_with_token(deployment)
    yield
    leave_free(100 << 20)
    yield fill_until_the_node_dies
    filler.unlink()


def expiring_node_certificates(deployment):
    start_with_token(deployment)
    yield
    issue_to_nodes(deployment, days=30, expires_in_s=3600)
    yield lambda: deployment.jangbu("dev", "kill", 1)
    issue_to_nodes(deployment, days=30)


def stopped_bucket(deployment):
    bucket = LockedBucket()
    stopped = threading.Event()

    def respond(request, body):
        if stopped.is_set():
            raise ConnectionAbortedError
        return bucket(request, body)

    start_with_token(deployment)
    url = f"http://{deployment.serve(handler_for(respond))}"
    credentials = dict(AWS_ACCESS_KEY_ID="id", AWS_SECRET_ACCESS_KEY="key")
    start_backup(deployment, "s3://books/main", AWS_ENDPOINT=url, AWS_ALLOW_HTTP="true", **credentials)
    yield
    stopped.set()
    yield kill_node_reporting(deployment, "jangbu_continuous_backup_reporting")
    stopped.clear()


def killed_backup(deployment):
    start_with_token(deployment)
    backup = start_backup(deployment, "backups")
    yield
    backup.stop()
    yield
    backup.start()


def lost_quorum(deployment):
    start_with_token(deployment)
    yield
    for node in (1, 2):
        deployment.jangbu("dev", "kill", node)
    yield


def lasting_overload(deployment):
    start_with_token(deployment)
    yield
    with deployment.paying(threads_count=40):
        yield


def suspended_writes(deployment):
    start_with_token(deployment)
    yield
    deployment.jangbu("suspend", "writes")
    yield
    deployment.jangbu("resume", "writes")


def small_application_at_its_quota(deployment: Deployment) -> Iterator[None]:
    """A second application sends a twentieth of the writes. All of them are holds, which reach their quota."""
    stopped = threading.Event()
    deployment.jangbu("token", "create", "small", "--role", "writer", "--ledgers", "all", "--out", "small.token")
    settings = dict(ca=deployment.certs / "client-authority.crt", token_file=deployment.directory / "small.token")
    settings["cluster_id"] = deployment.cluster_id()
    client = deployment.enter_context(jangbu.Client(deployment.api_addresses, timeout=5, batching=False, **settings))

    def keep_holding() -> None:
        item = jangbu.Item(amount=1, code=1, sources=[jangbu.Source(1)], to=2)
        while not stopped.wait(20):
            with contextlib.suppress(jangbu.Error):
                client.transactions(LEDGER).hold(str(uuid.uuid4()), [item], timeout=3600)
            # A read that succeeds must not hide the failing writes.
            with contextlib.suppress(jangbu.Error):
                client.transactions(LEDGER).get("unknown")

    start_with_token(deployment)
    deployment.callback(stopped.set)
    threading.Thread(target=keep_holding, daemon=True).start()
    yield
    deployment.jangbu("quota", "set", "pendings", 0, "--ledger", LEDGER)
    yield
    deployment.jangbu("quota", "set", "pendings", "default", "--ledger", LEDGER)


def jumped_clock(deployment: Deployment) -> Iterator[None]:
    """The clock of a single node jumps past the expiry of the application's token."""
    offset = deployment.directory / "clock-offset"

    def set_clock(seconds_ahead: int) -> None:
        offset.with_suffix(".new").write_text(f"+{seconds_ahead}")
        offset.with_suffix(".new").replace(offset)

    # The wrapper owns the library's shared memory, which a killed process would otherwise leave behind.
    command = ["faketime", "-m", "-f", "+0", "sh", "-c", "printenv LD_PRELOAD FAKETIME_SHARED; cat"]
    wrapper = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    deployment.enter_context(wrapper)
    faked = {name: wrapper.stdout.readline().strip() for name in ("LD_PRELOAD", "FAKETIME_SHARED")}
    faked.update(FAKETIME_TIMESTAMP_FILE=str(offset), FAKETIME_NO_CACHE="1", NO_FAKE_STAT="1")
    faked.update(FAKETIME_DONT_FAKE_MONOTONIC="1", FAKETIME_FORCE_MONOTONIC_FIX="0")
    set_clock(0)
    deployment.jangbu("dev", "kill", 1)
    run("jangbu", "dev", "restart", "--timeout", "60s", cwd=deployment.directory, env=os.environ | faked)
    write_token(deployment, "shop", "--expires", "1h")
    deployment.start_application(token_file=deployment.directory / "shop.token")
    yield
    set_clock(7200)
    yield
    set_clock(0)


def short_overload(deployment):
    """A job of 10 seconds has some requests shed."""
    start_with_token(deployment)
    yield
    with deployment.paying(threads_count=40):
        time.sleep(10)
    assert "Overloaded" in deployment.outcomes_since(0), "no request was shed"
    yield


def short_outage(deployment):
    """Two of three nodes are down for 20 seconds, while a continuous backup is running."""
    start_with_token(deployment)
    start_backup(deployment, "backups")
    yield
    ends = time.monotonic() + 20
    for node in (1, 2):
        deployment.jangbu("dev", "kill", node)
    deployment.wait_for_failed_payment()
    time.sleep(max(0, ends - time.monotonic()))
    deployment.jangbu("dev", "restart")
    deployment.wait_for_payment()
    wait_for("the nodes to catch up", lambda: not deployment.problems(), pause_s=1)
    yield


def port_scanner(deployment):
    """Sends garbage, handshakes without a certificate, and requests with a made-up token."""
    tls = ssl.create_default_context(cafile=deployment.certs / "client-authority.crt")
    request = b"POST /v1/transactions HTTP/1.1\r\nhost: a\r\nauthorization: Bearer jangbu.a.%s\r\n\r\n" % (b"0" * 64)
    stopped = threading.Event()

    def scan():
        while not stopped.wait(0.5):
            for address in (*deployment.endpoints, *deployment.api_addresses):
                with contextlib.suppress(OSError), socket.create_connection(address.split(":"), 1) as connection:
                    connection.sendall(os.urandom(100))
                with contextlib.suppress(OSError), socket.create_connection(address.split(":"), 1) as connection:
                    with tls.wrap_socket(connection, server_hostname="127.0.0.1") as encrypted:
                        encrypted.sendall(request)
                        encrypted.recv(1000)

    start_with_token(deployment)
    deployment.callback(stopped.set)
    yield
    threading.Thread(target=scan, daemon=True).start()
    deployment.node_reporting("jangbu_handshakes_rejected_total")
    deployment.node_reporting("jangbu_credentials_rejected_total")
    yield
    stopped.set()


def short_lived_certificates(deployment):
    start_with_certificate(deployment)
    yield
    issue_to_nodes(deployment, days=1)
    yield


def revoked_token(deployment):
    start_with_token(deployment)
    yield
    deployment.jangbu("token", "revoke", "shop")
    yield
    write_token(deployment, "renewed")


def suspended_identity(deployment):
    start_with_certificate(deployment)
    yield
    deployment.jangbu("suspend", "identity", "shop")
    yield
    deployment.jangbu("resume", "identity", "shop")
