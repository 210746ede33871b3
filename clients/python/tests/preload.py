"""Pays under `gunicorn --preload -k gevent`, where the client is made before the fork and before gevent's patch.

This file is both the test and the application. clients/test.sh runs it on the real cluster, with TLS.
"""

import http.client
import socket
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import cluster

import jangbu

PAYMENTS = 200

client = jangbu.Client(**cluster.SETTINGS, timeout=30)


def application(environ, start_response):
    """Serves /PAYER/PAYEE with a payment of 1."""
    payer, payee = map(int, environ["PATH_INFO"].strip("/").split("/"))
    created = client.create_transfer(jangbu.Transfer(client.next_id(), payer, payee, amount=1, ledger=700, code=1))
    start_response("200 OK", [])
    return [created.status.encode()]


def main():
    payer = client.next_id()
    payee = client.next_id()
    client.create_accounts([jangbu.Account(id, ledger=700, code=1) for id in (payer, payee)])

    def pay(_):
        with closing(http.client.HTTPConnection(*address, timeout=60)) as connection:
            connection.request("POST", f"/{payer}/{payee}")
            return connection.getresponse().status

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        command = [sys.executable, "-m", "gunicorn", "--preload", "-k", "gevent", "--workers", "2"]
        command += ["--bind", f"fd://{listener.fileno()}", "--log-level", "warning", "--no-control-socket"]
        command += ["--pythonpath", Path(__file__).parent, "preload:application"]
        gunicorn = subprocess.Popen(command, pass_fds=[listener.fileno()])
    with gunicorn, ThreadPoolExecutor(50) as callers:
        try:
            statuses = Counter(callers.map(pay, range(PAYMENTS)))
        finally:
            gunicorn.terminate()
    assert statuses == {200: PAYMENTS}, statuses
    assert client.get_account(payee).balance == PAYMENTS
    print("paid under gunicorn with gevent")


if __name__ == "__main__":
    main()
