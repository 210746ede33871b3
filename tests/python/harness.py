"""The harness of the Python tests with real processes: commands, processes, ports, polling, and a cluster.

pytest.ini lets each test import the modules of this directory.
"""

import atexit
import contextlib
import http.server
import itertools
import json
import os
import random
import re
import select
import shutil
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.error
import urllib.request
from base64 import b64encode
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PATIENCE_S = 120

# Below the ephemeral ports, which a connection could take while a killed server restarts, and those of `jangbu dev`.
PORTS = itertools.count(random.randrange(10_000, 15_000))

#: Whether pytest was started with `--full`.
IS_FULL_SIZE = os.environ.get("FULL_SIZE") == "1"


def run(*command, code=0, **options):
    """Runs a command, which must end with this exit code; with `None`, with any but 0."""
    command = [str(word) for word in command]
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE_S, **options)
    is_expected = done.returncode != 0 if code is None else done.returncode == code
    assert is_expected, (
        f"{command} ended with {done.returncode}, not {code}: {done.stdout[-2000:]}{done.stderr[-4000:]}"
    )
    return done


def wait_for(what, condition, pause_s=0.01):
    """Polls until `condition` returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(pause_s)
    return value


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port():
    return next(port for port in PORTS if not is_listening(port))


def metrics(port):
    """The samples of a metrics port, by name and labels."""
    wait_for("the metrics port", lambda: is_listening(port))
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        samples = re.findall(r"^(\w\S*) (\S+)$", response.read().decode(), re.M)
    return {name: float(value) for name, value in samples}


class Process:
    """A background process in a group of its own, with its output in a file."""

    def __init__(self, directory, command, environment):
        self.directory = directory
        self.command = [str(word) for word in command]
        self.environment = environment
        logs_count = len(list(directory.glob("*.log")))
        self.log = directory / f"{Path(self.command[0]).name}-{logs_count}.log"
        self.groups = []  # one for each start, because a crashed process may leave children
        self.start()

    def start(self):
        with self.log.open("a") as log:
            options = dict(stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
            self.child = subprocess.Popen(self.command, cwd=self.directory, env=self.environment, **options)
        self.groups.append(self.child.pid)

    def crash_and_restart(self):
        self.check_running()
        self.child.kill()
        self.child.wait()
        self.start()

    def check_running(self):
        assert self.child.poll() is None, f"{self.command} has ended: {self.output()}"

    def finish(self, code=0):
        """Waits for its end, checks the exit code, and returns its output."""
        actual = self.child.wait(PATIENCE_S)
        assert actual == code, f"{self.command} ended with {actual}, not {code}: {self.output()}"
        return self.output()

    def output(self):
        return self.log.read_text(errors="replace")

    def stop(self):
        while self.groups:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.groups.pop(), signal.SIGKILL)
        self.child.wait()


def interrupt_pipeline(directory, text, *command):
    """Runs a command that reads `text` from the file `pipe`, which ends right after a signal, as in a pipeline."""

    def open_pipe():
        process.check_running()
        with contextlib.suppress(OSError):  # until the command opens it
            return os.open(directory / "pipe", os.O_WRONLY | os.O_NONBLOCK)

    os.mkfifo(directory / "pipe")
    process = Process(directory, command, os.environ)
    try:
        with open(wait_for("the reader of the pipe", open_pipe), "w") as pipe:
            os.set_blocking(pipe.fileno(), True)
            print(text, end="", file=pipe, flush=True)
            process.child.terminate()
        return process.finish(128 + signal.SIGTERM)
    finally:
        process.stop()


class World(contextlib.ExitStack):
    """A temporary directory with a cluster and `all.token`, a reader of all ledgers. Leaving it ends all processes."""

    def __init__(self, nodes=1, options=()):
        super().__init__()
        self.nodes_count = nodes
        self.start_options = options  # of `jangbu dev start`

    def __enter__(self):
        atexit.register(self.close)  # also after an interruption, or a failure below
        self.directory = Path(tempfile.mkdtemp())
        self.callback(shutil.rmtree, self.directory, ignore_errors=True)
        self.callback(subprocess.run, ["jangbu", "dev", "stop"], cwd=self.directory, capture_output=True)
        started = json.loads(self.jangbu("dev", "start", "--nodes", self.nodes_count, *self.start_options))
        self.endpoints = started["endpoints"]
        self.api_addresses = [node["api"] for node in started["nodes"]]
        self.jangbu("token", "create", "all", "--role", "reader", "--ledgers", "all", "--out", "all.token")
        return self

    def jangbu(self, *words):
        """Runs a command as the cluster's administrator, and returns its JSON text."""
        return run("jangbu", *words, "--timeout", "60s", "-o", "json", cwd=self.directory).stdout

    def spawn(self, *command, **environment):
        process = Process(self.directory, command, os.environ | environment)
        self.callback(process.stop)
        return process

    def rotate_token(self, name, role, ledgers):
        """Replaces the token in the file NAME.token with a new token, and then revokes the old token."""
        self.jangbu("token", "create", f"next-{name}", "--role", role, "--ledgers", ledgers, "--out", "next.token")
        (self.directory / "next.token").replace(self.directory / f"{name}.token")
        self.jangbu("token", "revoke", name)

    def proxy(self, credentials, tunnels):
        """Serves a CONNECT proxy in this process, and returns its address. Appends each destination to `tunnels`."""

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_CONNECT(self):
                if self.headers["proxy-authorization"] != f"Basic {b64encode(credentials).decode()}":
                    return self.send_error(407)
                tunnels.append(self.path)
                with socket.create_connection(self.path.split(":")) as destination:
                    self.send_response(200)
                    self.end_headers()
                    other_end = {self.connection: destination, destination: self.connection}
                    while readable := select.select(list(other_end), [], [], PATIENCE_S)[0]:
                        if not (data := readable[0].recv(65536)):
                            return
                        other_end[readable[0]].sendall(data)

            def log_message(self, *_):
                pass

        return self.serve(Handler)

    def serve(self, handler, tls=None):
        """Serves HTTP in this process, and returns the address."""
        server = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.handle_error = lambda *_: None  # of clients that are killed
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.callback(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def call_api(self, method, path, body=None, token="all.token"):
        """Calls the first node's HTTP API with the token in this file, and returns the JSON of a success."""
        url = f"https://{self.api_addresses[0]}{path}?timeout=30s"
        bearer = (self.directory / token).read_text().strip()
        headers = {"content-type": "application/json", "authorization": f"Bearer {bearer}"}
        data = None if body is None else json.dumps(body).encode()
        tls = ssl.create_default_context(cafile=self.directory / "jangbu-dev/certs/client-authority.crt")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
        try:
            with opener.open(urllib.request.Request(url, data, headers, method=method), timeout=PATIENCE_S) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            error.add_note(error.read().decode())
            raise

    def pay(self, count, ledger=700):
        load = ["--count", count, "--batch", min(count, 1000), "--clients", 1, "--duration", "10m", "--accounts", 10]
        assert json.loads(self.jangbu("load", *load, "--ledger", ledger))["transfers_acknowledged"] == count

    def pay_with_splits(self, count, ledger, payer, payee, splits):
        """Pays the transactions order-0, order-1, … of 100 each, in one request. Returns the legs of the first."""
        self.jangbu("token", "create", "orders", "--role", "writer", "--ledgers", ledger, "--out", "orders.token")
        item = dict(name="fare", amount="100", code=1, sources=[dict(account_id=str(payer))], to=str(payee))
        item["splits"] = [dict(account_id=str(account), code=1, share="1/10") for account in splits]
        steps = [dict(ledger=ledger, transaction_id=f"order-{n}", step="pay", items=[item]) for n in range(count)]
        steps[0]["include_legs"] = True

        reply = self.call_api("POST", "/v1/transactions", dict(steps=steps), token="orders.token")
        assert reply["refused_count"] == 0, reply
        return reply["results"][0]["legs"]

    def restore(self, backup, node):
        """Replaces the cluster's only node by a node that is restored from a backup, at the same addresses.
        Resumes writes.
        """
        self.jangbu("dev", "stop")
        config = (self.directory / "jangbu-dev/node-1/config.toml").read_text()
        peer = re.search(r'^peer = "(.*)"', config, re.M)[1]
        addresses = ["--peer-address", peer, "--client-address", self.endpoints[0]]
        (self.directory / f"jangbu-dev/node-{node}").mkdir()
        self.jangbu(
            "backup", "restore", backup, "--into", f"jangbu-dev/node-{node}/data", "--node-id", node, *addresses
        )
        self.jangbu("cert", "node", node, "--host", "127.0.0.1", "--dir", "jangbu-dev/certs")
        config = re.sub(r"/node-1\b", f"/node-{node}", config).replace("node_id = 1", f"node_id = {node}")
        (self.directory / f"node-{node}.toml").write_text(config)
        process = self.spawn("jangbud", "--config", f"node-{node}.toml")
        self.jangbu("account", "list", "--ledger", 700)  # waits until it serves
        self.jangbu("resume", "writes")
        return process

    def recover(self):
        """Stops all nodes, and recovers the cluster from node 1. Returns the report. Writes remain suspended."""
        self.jangbu("dev", "stop")
        command = ["recover", "jangbu-dev/node-1/data", "--no-backup"]
        preview = json.loads(run("jangbu", *command, "-o", "json", code=7, cwd=self.directory).stdout)
        report = json.loads(self.jangbu(*command, "--accept-data-loss-after", preview["last_index"]))
        self.spawn("jangbud", "--config", "jangbu-dev/node-1/config.toml")
        self.jangbu("account", "list", "--ledger", 700)  # waits until it serves
        return report

    def recover_without_loss(self):
        """Recovers the cluster once node 1 has all acknowledged writes, and resumes writes. Returns the new id."""
        self.jangbu("events", "--latest-cursor", "--endpoints", self.endpoints[0])
        cluster_id = self.recover()["new_cluster_id"]
        self.jangbu("resume", "writes")
        return cluster_id

    def cluster_id(self):
        return json.loads(self.jangbu("cluster", "status"))[0]["status"]["cluster_id"]
