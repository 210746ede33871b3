#!/usr/bin/env python3
"""Pays through nginx with ops/deploy/nginx/jangbu.conf, in front of the real cluster, also with a node down."""

import contextlib
import http.client
import json
import os
import resource
import shutil
import socket
import ssl
import subprocess
import tempfile
import time
from pathlib import Path

import cluster
import jangbu

CERTS = Path(os.environ["CLUSTER"]) / "certs"
#: This is /usr, unless nginx was only unpacked.
NGINX_PREFIX = Path(shutil.which("nginx")).resolve().parents[1]


def configuration(address, inner_address, directory):
    """Returns the shipped file, adapted to this cluster and an unprivileged nginx that writes only to `directory`."""
    text = (Path(__file__).parent / "../../ops/deploy/nginx/jangbu.conf").read_text()
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    paths = "".join(f"{kind}_temp_path {directory}/{kind} 1;" for kind in kinds)
    for example, actual in {
        **{f"node{number}.example.org:7403": node for number, node in enumerate(cluster.NODES, 1)},
        "/usr/lib/nginx": f"{NGINX_PREFIX}/lib/nginx",
        "listen 443": f"listen {address}",
        "127.0.0.1:7443": inner_address,
        "worker_connections 16384": "worker_connections 1100",  # for one address at its limit, and a few clients
        "http {": f"http {{ access_log off; {paths}",
        "ledger.example.org": "localhost",
        "/etc/nginx/jangbu/proxy": f"{CERTS}/node-1-client-port",
        "/etc/nginx/jangbu": str(CERTS),
    }.items():
        assert example in text, example
        text = text.replace(example, actual)
    return f"daemon off; master_process off; pid {directory}/pid;\n{text}"


def send_too_many_headers(address):
    """A node closes the connection without reading the body."""
    connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=cluster.SETTINGS["ca"]))
    with contextlib.suppress(OSError):  # nginx may close it too
        connection.request("POST", "/v1/transfers", bytes(8 << 20), {f"x{number}": "a" for number in range(120)})
        assert connection.getresponse().status in (431, 502)
    connection.close()


def check_longest_token(address):
    """A token of the greatest length reaches a node, which refuses it with 401. nginx would refuse it with 400."""
    connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=cluster.SETTINGS["ca"]))
    token = "a.b.".ljust(16 << 10, "c")
    connection.request("GET", "/v1/accounts/1", headers={"Authorization": f"Bearer {token}"})
    response = connection.getresponse()
    assert response.status == 401, response.read()
    connection.close()


def check_unread_response(address, temporary, ids):
    """nginx deletes a temporary file as soon as it has opened it, but the subdirectories for it remain."""
    connection = http.client.HTTPSConnection(address, context=ssl.create_default_context(cafile=cluster.SETTINGS["ca"]))
    headers = {"Authorization": f"Bearer {cluster.SETTINGS['token']}", "Content-Type": "application/json"}
    connection.request("POST", "/v1/transfers/lookup", json.dumps({"ids": [str(id) for id in ids]}), headers)
    response = connection.getresponse()
    assert response.status == 200, response.read()
    time.sleep(1)  # the slow caller
    assert len(response.read()) > 4 << 20, "the response must exceed the sockets' buffers"
    connection.close()
    assert not any(temporary.iterdir()), "nginx has written a response to its disk"


def check_stalled_handshakes(address, account_id):
    """One address begins more TLS handshakes than nginx has connections. Another one is served at its first attempt."""
    host, port = address.split(":")
    with contextlib.ExitStack() as flood:
        for _ in range(1700):
            stalled = flood.enter_context(socket.create_connection((host, port), source_address=("127.0.0.2", 0)))
            with contextlib.suppress(OSError):  # nginx may have closed it
                stalled.send(b"\x16")
            time.sleep(0.0005)  # a full backlog would pause the flood until its first connections have timed out
        context = ssl.create_default_context(cafile=cluster.SETTINGS["ca"])
        connection = flood.enter_context(contextlib.closing(http.client.HTTPSConnection(address, context=context)))
        headers = {"Authorization": f"Bearer {cluster.SETTINGS['token']}"}
        connection.request("GET", f"/v1/accounts/{account_id}", headers=headers)
        assert connection.getresponse().status == 200


def check(address, directory):
    settings = {**cluster.SETTINGS, "nodes": [address], "timeout": 60, "attempt_timeout": 20}
    with jangbu.Client(**settings) as client:  # it retries until nginx listens
        payer, payee = client.next_id(), client.next_id()
        client.create_accounts([jangbu.Account(id=id, ledger=700, code=1) for id in (payer, payee)])

        def payment(**fields):
            return jangbu.Transfer(client.next_id(), payer, payee, amount=1, ledger=700, code=1, **fields)

        payments = [payment(user_data_128=2**127, memo="m" * 255) for _ in range(8000)]
        client.create_transfers(payments)  # beyond nginx's default of 1 MiB
        check_unread_response(address, Path(directory, "proxy"), [each.id for each in payments])
        check_longest_token(address)
        for _ in cluster.NODES:
            send_too_many_headers(address)
        assert client.with_timeout(5).get_account(payee), "nginx must not take the nodes for dead"
        check_stalled_handshakes(address, payee)
        (follower, *_) = (node["id"] for node in cluster.dev("status")["nodes"] if node["role"] != "Leader")
        cluster.dev("kill", str(follower))
        for _ in range(6):
            client.create_transfer(payment())
        cluster.dev("restart")
        assert client.get_account(payee).balance == 8006


def main():
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # for the flood, here and in nginx
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        address, inner_address = ("%s:%d" % free.getsockname() for free in (first, second))
    with tempfile.TemporaryDirectory() as directory:
        path, log = Path(directory, "nginx.conf"), Path(directory, "log")
        path.write_text(configuration(address, inner_address, directory))
        with subprocess.Popen(["nginx", "-c", path, "-e", log]) as nginx:
            try:
                check(address, directory)
            except Exception:
                print(log.read_text())
                raise
            finally:
                nginx.kill()
    print("paid through nginx, also with a node down")


if __name__ == "__main__":
    main()
