"""A running voucher scheme: a cluster, the bank and instances of the service, with the least privilege that the guide
recommends.
"""

import csv
import http.client
import json
import os
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from unittest import mock

from harness import PATIENCE_S, ROOT, World, run, wait_for

#: An instance's limit of concurrent purchases.
CALLERS = 16


def in_parallel(function, items, callers=CALLERS):
    pool = ThreadPoolExecutor(callers)
    try:
        return list(pool.map(function, items))
    finally:
        pool.shutdown(cancel_futures=True)


def signed(note):
    return note["url"].split("#")[1]


class Scheme(World):
    """`day`: all its processes believe that it is noon of that day in Korea. `terms` replace values of the published
    terms.
    """

    def __init__(self, nodes=3, merchants=3, day=None, **terms):
        super().__init__(nodes)
        self.merchants, self.day, self.terms = merchants, day, terms
        self.instances, self.local, self.retries = [], threading.local(), 0

    def __enter__(self):
        self.enter_context(mock.patch.dict(os.environ))
        if self.day:
            # The wrapper owns the library's shared memory, which a killed process would otherwise leave behind.
            command = ["faketime", "-m", "-f", "+0", "sh", "-c", "printenv LD_PRELOAD FAKETIME_SHARED; cat"]
            wrapper = self.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            )
            os.environ.update({name: wrapper.stdout.readline().strip() for name in ("LD_PRELOAD", "FAKETIME_SHARED")})
            # The library locks that memory to fake file times. A process that exits meanwhile blocks all later ones.
            os.environ.update(NO_FAKE_STAT="1")
            self.set_clock(self.day)
        super().__enter__()
        for role in ("writer", "reader"):
            self.jangbu("token", "create", role, "--role", role, "--ledgers", 410, "--out", f"{role}.token")
        for name in ("secret", "gateway", "operator"):
            self.run("new-secret", name)
        self.tokens = {name: (self.directory / name).read_text().strip() for name in ("gateway", "operator")}
        terms = (ROOT / "services/vouchers/terms.toml").read_text()
        for name, value in (
            self.terms | dict(paper_keys=self.run("paper", "new-key", "sign.key").stdout.split())
        ).items():
            terms = re.sub(f"^{name} = .*", f"{name} = {json.dumps(value)}", terms, flags=re.M)
        self.write("terms.toml", terms)
        self.write("merchants", "".join(f"{number},가게 {number}\n" for number in range(1, self.merchants + 1)))
        self.vouchers("setup", "--merchants", "merchants")
        self.bank = self.start(["bank", "--listen", "127.0.0.1:0"], 1).addresses[0]
        self.instances.append(self.serve())
        return self

    def set_clock(self, day):
        offset = datetime.fromisoformat(f"{day}T12:00+09:00").timestamp() - time.time()
        os.environ.update(FAKETIME=f"{offset:+.0f}", FAKETIME_DONT_FAKE_MONOTONIC="1")

    def advance_to(self, day):
        """Restarts the cluster and the service on a later day."""
        self.instances.pop().stop()
        self.jangbu("dev", "stop")
        self.set_clock(day)
        self.jangbu("dev", "start")
        self.instances.append(self.serve())

    def write(self, name, text):
        (self.directory / "new").write_text(text, "utf-8")
        (self.directory / "new").replace(self.directory / name)

    def options(self, role="writer", secret="secret"):
        cluster = ["--endpoints", ",".join(self.endpoints), "--ca", "jangbu-dev/certs/client-authority.crt"]
        return [*cluster, "--token-file", f"{role}.token", "--terms", "terms.toml", "--secret-file", secret]

    def run(self, *words, code=0):
        return run("jangbu-vouchers", *words, code=code, cwd=self.directory)

    def vouchers(self, *words, code=0, **credentials):
        return self.run(*words, *self.options(**credentials), code=code)

    def audit(self):
        """Returns the report of an audit without breaches."""
        return json.loads(self.vouchers("audit", "--bank", self.bank, role="reader").stdout)

    def start(self, words, listeners, **environment):
        process = self.spawn("jangbu-vouchers", *words, **environment)

        def is_listening():
            process.check_running()
            process.addresses = re.findall(r"listening on (\S+)\n", process.output())
            return len(process.addresses) == listeners

        wait_for(f"the listeners of {words[0]}", is_listening)
        return process

    def serve(self, *options, **environment):
        public = ["--listen", "127.0.0.1:0", "--gateway-token-file", "gateway"]
        operator = ["--operator-listen", "127.0.0.1:0", "--operator-token-file", "operator"]
        words = ["serve", *self.options(), *public, *operator, "--bank", self.bank, "--notice-file", "notice.toml"]
        return self.start([*words, *options], 2, **environment)

    def request(self, address, route, body=None, headers=None):
        """Makes one attempt, on this thread's connection. Returns the HTTP status and the body."""
        connections = vars(self.local)
        if address not in connections:
            connections[address] = http.client.HTTPConnection(address, timeout=PATIENCE_S)
            self.callback(connections[address].close)
        try:
            connections[address].request(*route.split(), body and body.encode(), headers or {})
            response = connections[address].getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            connections[address].close()
            raise

    def attempt(self, actor, route, instance=0, **body):
        """Calls as the gateway does. The response has its HTTP status as `http`."""
        is_operator = actor == "operator"
        token = self.tokens["operator" if is_operator else "gateway"]
        headers = {"voucher-actor": actor, "authorization": f"Bearer {token}", "content-type": "application/json"}
        address = self.instances[instance % len(self.instances)].addresses[is_operator]
        code, text = self.request(address, route, json.dumps(body) if body else None, headers)
        return json.loads(text) | dict(http=code)

    def call(self, actor, route, instance=0, **body):
        """Repeats a call, on each instance in turn, until its outcome is known."""

        def outcome():
            nonlocal instance
            try:
                if (response := self.attempt(actor, route, instance, **body))["http"] not in (429, 503, 504):
                    return response
            except (OSError, http.client.HTTPException):
                pass
            instance, self.retries = instance + 1, self.retries + 1

        return wait_for(f"the outcome of {route}", outcome)

    def succeed(self, actor, route, **body):
        response = self.call(actor, route, **body)
        assert response["http"] in (200, 201), f"{route} {body}: {response}"
        return response

    def status(self, instance=0):
        """Without a token or an actor."""
        return json.loads(self.request(self.instances[instance].addresses[0], "GET /v1/status")[1])

    def balance(self, merchant):
        return self.succeed(f"merchant:{merchant}", f"GET /v1/merchants/{merchant}/balance")

    def accounts(self, merchant):
        """The ids of its accounts: sales, paper and debt."""
        self.write("numbers", f"{merchant}\n")
        return self.vouchers("ids", "--merchants", "numbers", role="reader").stdout.split()[1].split(",")[1:]

    def buy(self, wallet, amount):
        body = dict(wallet=str(wallet), amount=str(amount), price=str(amount))
        self.succeed(f"person:{wallet}", "PUT /v1/purchases/1", **body)

    def print_notes(self, count, amount):
        files = [
            "--terms",
            "terms.toml",
            "--secret-file",
            "secret",
            "--signing-key",
            "sign.key",
            "--url",
            "https://vouchers.example",
        ]
        self.run("paper", "print", *files, "--series", "A", "--amount", amount, "--count", count, "--out", "notes.csv")
        printed = self.directory / "notes.csv"
        notes = list(csv.DictReader(printed.read_text().splitlines()))
        printed.unlink()
        return notes

    def sell(self, notes, each=50):
        """Sells `each` notes to wallet 1, the next to wallet 2, and so on."""

        def sell(first):
            serials = [note["serial"] for note in notes[first : first + each]]
            self.succeed("operator", "PUT /v1/paper-sales/1", wallet=str(first // each + 1), serials=serials)

        in_parallel(sell, range(0, len(notes), each))

    def redeem(self, merchant, code, id=1, instance=0):
        return self.call(
            f"merchant:{merchant}", f"PUT /v1/redemptions/{id}", instance, merchant=str(merchant), code=code
        )

    def answer(self, payouts, refuse_percent=0):
        """Sends a payout file to the bank, and returns its answer."""
        self.request(self.bank, "PUT /settings", json.dumps(dict(refuse_percent=refuse_percent)))
        code, answer = self.request(self.bank, "POST /payouts", payouts)
        assert code == 200, answer
        return answer
