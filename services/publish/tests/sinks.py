"""The processes of the tests and the benchmark: publishers, sinks, and the consumer of the guide."""

import contextlib
import http.server
import itertools
import json
import os
import re
import socket
import sqlite3
import urllib.request
from base64 import b64encode

from documents import read_guide
from harness import PATIENCE_S, World, free_port, is_listening, wait_for

GUIDE = read_guide("publish.md")
#: The variables of the guide's consumer. The proxy of the machine that runs the tests is switched off.
DEFAULT_ENVIRONMENT = dict(START="0-0", LEDGER="0", HTTPS_PROXY="", https_proxy="", NO_PROXY="", no_proxy="")


class Publishing(World):
    """A cluster with the files and the environment variables of the guide."""

    def __enter__(self):
        super().__enter__()
        self.transfer_ids = itertools.count(1)
        for source, name in re.findall(r"^```python\n(# (\w+\.py)\n.*?)^```", GUIDE, re.M | re.S):
            (self.directory / name).write_text(source)
        for name in ("webhook.secret", "next.secret"):
            (self.directory / name).write_text(f"whsec_{b64encode(os.urandom(32)).decode()}\n")
        return self

    def spawn(self, *command, **environment):
        return super().spawn(*command, **DEFAULT_ENVIRONMENT | environment)

    def publisher(self, *words, token="all.token", preferred=0, **environment):
        return self.spawn(
            "jangbu-publish",
            *words,
            JANGBU_GRPC_ENDPOINTS=",".join(self.endpoints[preferred:] + self.endpoints[:preferred]),
            JANGBU_CA="jangbu-dev/certs/client-authority.crt",
            JANGBU_TOKEN_FILE=token,
            **environment,
        )

    def declare(self, declaration: str, *options: str) -> None:
        """Applies the declaration of a ledger, which is in TOML."""
        (self.directory / "ledger.toml").write_text(declaration, "utf-8")
        self.jangbu("ledger", "apply", "ledger.toml", *options)

    def events(self, ledger=None):
        events = map(json.loads, self.jangbu("events").splitlines())
        return [event for event in events if ledger in (None, event["transfer"]["ledger"])]

    def pay_chains(self, count, length, **fields):
        """Makes `count` linked chains of `length` transfers each, in one request."""
        token = self.directory / "writer.token"
        if not token.exists():
            self.jangbu("token", "create", "writer", "--role", "writer", "--ledgers", 700, "--out", token)
            for account in (1, 2):
                self.jangbu("account", "create", "--id", account, "--ledger", 700, "--code", 1)
        payment = dict(debit_account_id="1", credit_account_id="2", amount="1", ledger=700, code=1, **fields)
        chain = [payment | {"flags": ["linked"]}] * (length - 1) + [payment]
        transfers = [transfer | {"id": str(next(self.transfer_ids))} for transfer in chain * count]
        assert self.call_api("POST", "/v1/transfers", dict(transfers=transfers), token)["refused_count"] == 0

    def now(self):
        """The present cursor, by the guide's command."""
        return self.spawn("sh", "-ec", re.search(r"`(START=\$\(.*?\))`", GUIDE)[1] + '; printf %s "$START"').finish()

    def query(self, statement):
        """Reads the database of the guide's consumer, which may not exist yet."""
        with contextlib.closing(sqlite3.connect(self.directory / "events.db", timeout=PATIENCE_S)) as database:
            has_table = database.execute("SELECT 1 FROM sqlite_master WHERE name = 'applied'").fetchall()
            return [value for (value,) in database.execute(statement)] if has_table else []

    def applied(self):
        return [json.loads(message) for message in self.query("SELECT message FROM applied ORDER BY rowid")]

    def applied_count(self):
        return sum(self.query("SELECT coalesce(max(rowid), 0) FROM applied"))

    def receiver(self, respond, tls=None, retry_after=None):
        """Serves HTTP in this process, and returns the URL. `respond(request, body)` returns the status."""

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                self.send_response(respond(self, self.rfile.read(int(self.headers.get("content-length", 0)))))
                self.send_header("location", "/elsewhere")
                if retry_after:
                    self.send_header("retry-after", retry_after)
                self.send_header("content-length", "0")
                self.end_headers()

            do_GET = do_POST

            def log_message(self, *_):
                pass

        return f"{'https' if tls else 'http'}://{self.serve(Handler, tls)}/events"


def webhook(url, *options, cursor_file="webhook.cursor"):
    return [
        "webhook",
        url,
        "--allow-plaintext",
        "--secret-file",
        "webhook.secret",
        "--cursor-file",
        cursor_file,
        *options,
    ]


def execute(*options, cursor_file="exec.cursor", command=("python3", "consumer.py")):
    return ["exec", "--cursor-file", cursor_file, *options, "--", *command]


class Nats:
    """A nats-server with the stream EVENTS, and as much of a client as it takes to read that."""

    def __init__(self, world, retention="limits", **limits):
        self.port = free_port()
        self.url = f"nats://127.0.0.1:{self.port}"
        self.server = world.spawn("nats-server", "-js", "-a", "127.0.0.1", "-p", self.port, "-sd", f"nats-{self.port}")
        # With the shortest window, so that order and uniqueness can't come from JetStream's own deduplication.
        config = dict(name="EVENTS", subjects=["jangbu"], storage="file", retention=retention, duplicate_window=10**8)
        self.call("STREAM.CREATE.EVENTS", **config, **limits)

    def sink(self, *options):
        return ["nats", self.url, "--allow-plaintext", "--stream", "EVENTS", "--subject", "jangbu", *options]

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
        """Creates a pull consumer at the stream's start. Returns a function that yields its next `count` messages."""
        name = os.urandom(4).hex()
        config = dict(durable_name=name, ack_policy="none")
        self.call(f"CONSUMER.DURABLE.CREATE.EVENTS.{name}", stream_name="EVENTS", config=config)
        return lambda count: itertools.islice(self.request(f"CONSUMER.MSG.NEXT.EVENTS.{name}", {"batch": count}), count)

    def messages(self):
        read, count = self.reader(), self.count()
        return [json.loads(body) for done in range(0, count, 1000) for body in read(min(1000, count - done))]


class ReplicatedNats(Nats):
    """Three nats-servers, each with a replica of the stream EVENTS. Requests go to the first server."""

    def __init__(self, world):
        ports, route_ports, self.monitor_ports = ([free_port() for _ in range(3)] for _ in range(3))
        routes = ",".join(f"nats://127.0.0.1:{port}" for port in route_ports)
        self.port = ports[0]
        self.url = ",".join(f"nats://127.0.0.1:{port}" for port in ports)
        self.servers = []
        for index, port in enumerate(ports):
            listen = ["-a", "127.0.0.1", "-p", port, "-m", self.monitor_ports[index]]
            cluster = ["--cluster_name", "test", "--cluster", f"nats://127.0.0.1:{route_ports[index]}"]
            options = ["-n", index, "-sd", f"nats-{port}", "--routes", routes]
            self.servers.append(world.spawn("nats-server", "-js", *listen, *cluster, *options))

        def create_stream():
            config = dict(name="EVENTS", subjects=["jangbu"], storage="file", num_replicas=3)
            return "error" not in json.loads(next(self.request("STREAM.CREATE.EVENTS", config)))

        # A request that is sent before the election gets no reply.
        wait_for("the election", lambda: self.report(0).get("meta_cluster", {}).get("leader"))
        wait_for("the stream", create_stream)

    def report(self, index):
        """Returns what a server reports about its own state."""
        port = self.monitor_ports[index]
        wait_for("nats-server", lambda: is_listening(port))
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/jsz", timeout=PATIENCE_S) as response:
            return json.load(response)

    def replica_count(self, index):
        """Returns the number of messages in one server's replica."""
        return self.report(index)["messages"]

    def leader(self):
        return int(wait_for("the stream's leader", lambda: self.call("STREAM.INFO.EVENTS")["cluster"].get("leader")))
