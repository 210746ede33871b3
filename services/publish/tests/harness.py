"""The processes of the tests and the benchmark: a cluster, publishers, sinks, and the consumer of the guide."""

import atexit
import contextlib
import http.server
import itertools
import json
import os
import random
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import tempfile
import threading
import time
import urllib.request
from base64 import b64encode
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
GUIDE = (ROOT / "docs/guides/publish.md").read_text("utf-8")
PATIENCE_S = 120

# Below the ephemeral ports, which a connection could take while a killed server restarts, and those of `jangbu dev`.
PORTS = itertools.count(random.randrange(10_000, 15_000))

signal.signal(signal.SIGTERM, signal.default_int_handler)


def run(*command, code=0, **options):
    """Runs a command, which must end with this exit code; with `None`, with any but 0."""
    command = [str(word) for word in command]
    done = subprocess.run(command, capture_output=True, text=True, timeout=5 * PATIENCE_S, **options)
    is_expected = done.returncode != 0 if code is None else done.returncode == code
    assert is_expected, f"{command} ended with {done.returncode}, not {code}: {done.stdout[-2000:]}{done.stderr[-4000:]}"
    return done


def wait_for(what, condition):
    """Polls until `condition` returns something true, and returns that."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.01)
    return value


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port():
    return next(port for port in PORTS if not is_listening(port))


def metrics(port):
    """The samples of a publisher, by name and labels."""
    wait_for("the metrics port", lambda: is_listening(port))
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as response:
        samples = re.findall(r"^(\w\S*) (\S+)$", response.read().decode(), re.M)
    return {name: float(value) for name, value in samples}


class Process:
    """A background process in a group of its own, with its output in a file."""

    def __init__(self, directory, command, environment):
        self.directory, self.command, self.environment = directory, [str(word) for word in command], environment
        self.log = directory / f"{Path(self.command[0]).name}-{len(list(directory.glob('*.log')))}.log"
        self.groups = []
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


class World(contextlib.ExitStack):
    """A temporary directory with a cluster and the files of the guide. Leaving it ends all processes."""

    def __init__(self, nodes=1):
        super().__init__()
        self.nodes = nodes

    def __enter__(self):
        atexit.register(self.close)  # also after an interruption, or a failure below
        self.directory = Path(tempfile.mkdtemp())
        self.callback(shutil.rmtree, self.directory, ignore_errors=True)
        self.callback(subprocess.run, ["jangbu", "dev", "stop"], cwd=self.directory, capture_output=True)
        self.endpoints = json.loads(self.jangbu("dev", "start", "--nodes", self.nodes))["endpoints"]
        self.jangbu("upgrade", "finalize")  # a slow start may leave the first version, without tokens
        self.jangbu("token", "create", "all", "--role", "reader", "--ledgers", "all", "--out", "all.token")
        for source, name in re.findall(r"^```python\n(# (\w+\.py)\n.*?)^```", GUIDE, re.M | re.S):
            (self.directory / name).write_text(source)
        for name in ("webhook.secret", "next.secret"):
            (self.directory / name).write_text(f"whsec_{b64encode(os.urandom(32)).decode()}\n")
        return self

    def jangbu(self, *words):
        """Runs a command as the cluster's administrator, and returns its JSON text."""
        return run("jangbu", *words, "--timeout", "60s", "-o", "json", cwd=self.directory).stdout

    def spawn(self, *command, **environment):
        process = Process(self.directory, command, os.environ | dict(START="0-0", LEDGER="0") | environment)
        self.callback(process.stop)
        return process

    def publisher(self, *words, token="all.token", preferred=0, **environment):
        return self.spawn(
            "jangbu-publish",
            *words,
            JANGBU_ENDPOINTS=",".join(self.endpoints[preferred:] + self.endpoints[:preferred]),
            JANGBU_CA="jangbu-dev/certs/client-authority.crt",
            JANGBU_TOKEN_FILE=token,
            **environment,
        )

    def pay(self, count, ledger=700):
        load = ["--count", count, "--batch", min(count, 1000), "--clients", 1, "--duration", "10m", "--accounts", 10]
        assert json.loads(self.jangbu("load", *load, "--ledger", ledger))["transfers_acknowledged"] == count

    def events(self, ledger=None):
        events = map(json.loads, self.jangbu("events").splitlines())
        return [event for event in events if ledger in (None, event["transfer"]["ledger"])]

    def now(self):
        """The present cursor, by the guide's command."""
        return self.spawn("sh", "-ec", re.search(r"`(START=\$\(.*?\))`", GUIDE)[1] + '; printf %s "$START"').finish()

    def restore(self, backup, node):
        """Replaces the cluster's only node by a node that is restored from a backup, at the same addresses."""
        self.jangbu("dev", "stop")
        config = (self.directory / "jangbu-dev/node-1/config.toml").read_text()
        peer = re.search(r'^peer = "(.*)"', config, re.M)[1]
        addresses = ["--peer-address", peer, "--client-address", self.endpoints[0]]
        (self.directory / f"jangbu-dev/node-{node}").mkdir()
        self.jangbu("backup", "restore", backup, "--into", f"jangbu-dev/node-{node}/data", "--node-id", node, *addresses)
        self.jangbu("cert", "node", node, "--host", "127.0.0.1", "--dir", "jangbu-dev/certs")
        config = re.sub(r"/node-1\b", f"/node-{node}", config).replace("node_id = 1", f"node_id = {node}")
        (self.directory / f"node-{node}.toml").write_text(config)
        process = self.spawn("jangbud", "--config", f"node-{node}.toml")
        self.jangbu("account", "list", "--ledger", 700)  # waits until it serves
        return process

    def query(self, statement):
        """Reads the database of the guide's consumer, which may not exist yet."""
        with contextlib.closing(sqlite3.connect(self.directory / "events.db", timeout=PATIENCE_S)) as database:
            has_table = database.execute("SELECT 1 FROM sqlite_master WHERE name = 'applied'").fetchall()
            return [value for (value,) in database.execute(statement)] if has_table else []

    def applied(self):
        return [json.loads(message) for message in self.query("SELECT message FROM applied ORDER BY rowid")]

    def applied_count(self):
        return sum(self.query("SELECT coalesce(max(rowid), 0) FROM applied"))

    def receiver(self, respond, tls=None):
        """Serves HTTP in this process, and returns the URL. `respond(request, body)` returns the status."""

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                self.send_response(respond(self, self.rfile.read(int(self.headers.get("content-length", 0)))))
                self.send_header("location", "/elsewhere")
                self.send_header("content-length", "0")
                self.end_headers()

            do_GET = do_POST

            def log_message(self, *_):
                pass

        server = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        server.handle_error = lambda *_: None  # of publishers that are killed
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.callback(server.shutdown)
        return f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}/events"


def webhook(url, *options, cursor_file="webhook.cursor"):
    return ["webhook", url, "--allow-plain-text", "--secret-file", "webhook.secret", "--cursor-file", cursor_file, *options]


def execute(*options, cursor_file="exec.cursor", command=("python3", "consumer.py")):
    return ["exec", "--cursor-file", cursor_file, *options, "--", *command]


class Nats:
    """A nats-server with the stream EVENTS, and as much of a client as it takes to read that."""

    def __init__(self, world, retention="limits"):
        self.port = free_port()
        self.url = f"nats://127.0.0.1:{self.port}"
        self.server = world.spawn("nats-server", "-js", "-a", "127.0.0.1", "-p", self.port, "-sd", f"nats-{self.port}")
        # With the shortest window, so that order and uniqueness can't come from JetStream's own deduplication.
        config = dict(name="EVENTS", subjects=["jangbu"], storage="file", retention=retention, duplicate_window=10**8)
        self.call("STREAM.CREATE.EVENTS", **config)

    def sink(self, *options):
        return ["nats", self.url, "--allow-plain-text", "--stream", "EVENTS", "--subject", "jangbu", *options]

    def request(self, subject, body):
        """Sends a request to the JetStream API, and yields the bodies of the replies."""
        wait_for("nats-server", lambda: is_listening(self.port))
        body = json.dumps(body) if body else ""
        with socket.create_connection(("127.0.0.1", self.port), PATIENCE_S) as link, link.makefile("rb") as replies:
            replies.readline()
            link.sendall(b'CONNECT {"verbose":false}\r\nSUB inbox 1\r\n')
            link.sendall(f"PUB $JS.API.{subject} inbox {len(body)}\r\n{body}\r\n".encode())
            for line in replies:
                if line.startswith(b"PING"):
                    link.sendall(b"PONG\r\n")
                elif line.startswith(b"MSG"):
                    yield replies.read(int(line.split()[-1]) + 2)[:-2]

    def call(self, subject, **body):
        reply = json.loads(next(self.request(subject, body)))
        assert "error" not in reply, reply
        return reply

    def count(self):
        return self.call("STREAM.INFO.EVENTS")["state"]["messages"]

    def reader(self):
        """Creates a pull consumer at the stream's start, and returns a function that yields its next `count` messages."""
        name = os.urandom(4).hex()
        config = dict(durable_name=name, ack_policy="none")
        self.call(f"CONSUMER.DURABLE.CREATE.EVENTS.{name}", stream_name="EVENTS", config=config)
        return lambda count: itertools.islice(self.request(f"CONSUMER.MSG.NEXT.EVENTS.{name}", {"batch": count}), count)

    def messages(self):
        read, count = self.reader(), self.count()
        return [json.loads(body) for done in range(0, count, 1000) for body in read(min(1000, count - done))]
