"""A temporary PostgreSQL, sessions with it, and a faulty network."""

import atexit
import contextlib
import functools
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
from pathlib import Path

from harness import PATIENCE_S, Process, free_port, run, wait_for

PASSWORD = os.urandom(16).hex()

#: The options of `setpriv` that let another user reach root's directories, where PostgreSQL may be installed.
KEEP_FILE_ACCESS = ["--securebits=+no_setuid_fixup", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]


class Postgres:
    """A server on loopback, until this process ends.

    The role `owner` owns the databases, `reader` may only read, and `remote` may only read over TLS.
    With `standby_of`, the server begins as a copy of that server, and replicates it.
    """

    def __init__(self, standby_of=None):
        self.directory = Path(tempfile.mkdtemp())
        self.port = free_port()
        atexit.register(shutil.rmtree, self.directory, ignore_errors=True)
        for name in ("server", "other"):
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout"]
            request = functools.partial(run, "openssl", "req", "-x509", *key, cwd=self.directory)
            request(f"{name}-ca.key", "-subj", "/CN=ca", "-out", f"{name}-ca.crt")
            leaf = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
            issuer = ["-CA", f"{name}-ca.crt", "-CAkey", f"{name}-ca.key"]
            request(f"{name}.key", "-subj", "/CN=postgres", "-out", f"{name}.crt", *leaf, *issuer)
        (self.directory / "hba.conf").write_text(
            "local all,replication all trust\nhostnossl all remote all reject\nhost all all 127.0.0.1/32 scram-sha-256\n"
        )
        binaries, setpriv = Path(shutil.which("postgres")).parent, ["setpriv", "--pdeathsig", "QUIT"]
        if os.getuid() == 0:  # PostgreSQL refuses to run as root
            user = pwd.getpwnam("nobody")
            setpriv += [f"--reuid={user.pw_uid}", f"--regid={user.pw_gid}", "--clear-groups"]
            is_reachable = subprocess.run([*setpriv, "test", "-x", binaries / "postgres"]).returncode == 0
            if not is_reachable:
                setpriv += KEEP_FILE_ACCESS
            run("chown", "-R", user.pw_uid, self.directory)
        if standby_of:
            primary = standby_of.address("postgres", "postgres")
            create = [binaries / "pg_basebackup", "--write-recovery-conf", "--checkpoint=fast", "-d", primary]
        else:
            create = [binaries / "initdb", "--no-locale", "-E", "UTF8", "-U", "postgres"]
        run(*setpriv, *create, "--no-sync", "-D", "data", cwd=self.directory)
        settings = dict(
            port=self.port,
            listen_addresses="127.0.0.1",
            unix_socket_directories=self.directory,
            hba_file=self.directory / "hba.conf",
            ssl="on",
            ssl_cert_file=self.directory / "server.crt",
            ssl_key_file=self.directory / "server.key",
            timezone="Asia/Seoul",  # dates must not depend on the server's zone
            fsync="off",
            jit="off",
        )
        options = [f"--{name}={value}" for name, value in settings.items()]
        self.command = [*setpriv, binaries / "postgres", "-D", "data", *options]
        atexit.register(self.stop)
        self.start()
        if not standby_of:
            self.administer(*(f"CREATE USER {role} PASSWORD '{PASSWORD}'" for role in ("owner", "reader", "remote")))

    def start(self):
        self.process = Process(self.directory, self.command, os.environ)
        is_ready = ["pg_isready", "-q", "-d", self.address("postgres", "postgres")]
        wait_for("PostgreSQL", lambda: self.process.check_running() or subprocess.run(is_ready).returncode == 0)

    def stop(self):
        self.process.child.send_signal(signal.SIGQUIT)
        self.process.child.wait()

    @contextlib.contextmanager
    def stopped(self):
        """Stops the server as in a crash, and starts it again at the end of the block."""
        self.stop()
        try:
            yield
        finally:
            self.start()

    def promote(self):
        self.administer("SELECT pg_promote()")

    def address(self, database, role="owner"):
        return f"host={self.directory} port={self.port} user={role} dbname={database}"

    def administer(self, *statements):
        run("psql", "-X", "-v", "ON_ERROR_STOP=1", self.address("postgres", "postgres"), input=";".join(statements))


postgres = functools.cache(Postgres)


class Session:
    """A connection to `world.address`, until the world ends. Calling it runs SQL, and returns the result's lines."""

    def __init__(self, world, *options):
        command = ["psql", "-XqAt", "-F,", "-v", "ON_ERROR_STOP=1", *options, world.address]
        environment = os.environ | dict(PGOPTIONS=f"-c statement_timeout={PATIENCE_S}s")
        self.psql = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        world.enter_context(self.psql)

    def __call__(self, statements):
        print(f"{statements};\n\\echo END", file=self.psql.stdin, flush=True)
        lines = []
        while (line := self.psql.stdout.readline()) != "END\n":
            assert line, f"this failed: {statements}"
            lines.append(line[:-1])
        return lines


class Proxy(contextlib.ExitStack):
    """Forwards TCP, by default to PostgreSQL. Once cut, it drops all bytes and closes nothing, like a dead link."""

    def __init__(self, server_port=None):
        super().__init__()
        self.server_port = server_port or postgres().port
        self.is_cut = False
        self.trap = None
        self.listener = self.keep(socket.create_server(("127.0.0.1", 0)))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def cut(self):
        self.is_cut = True

    def before(self, message, pattern, action):
        """Calls `action` once, before it forwards the "request" that completes the pattern, or its "response"."""
        self.trap = message, re.compile(pattern, re.S), action

    def check_trap(self, message, requests):
        """Calls the action of `before` if this is its kind of message, and the requests so far match its pattern."""
        trap = self.trap
        if trap is None:
            return
        trapped_message, pattern, action = trap
        if message == trapped_message and pattern.search(bytes(requests)):
            self.trap = None
            action()

    def keep(self, link):
        """Returns the socket, and closes it when the proxy ends."""

        def close():
            with link, contextlib.suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)  # wakes its thread

        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.callback(close)
        return link

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.keep(self.listener.accept()[0])
                requests = bytearray()  # all that this client has sent
                server = self.keep(socket.create_connection(("127.0.0.1", self.server_port)))
                for direction in (("request", client, server), ("response", server, client)):
                    threading.Thread(target=self.forward, args=[*direction, requests], daemon=True).start()

    def forward(self, message, source, sink, requests):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                if message == "request":
                    requests += data
                self.check_trap(message, requests)
                if not self.is_cut:
                    sink.sendall(data)
        with contextlib.suppress(OSError):
            if not self.is_cut:
                sink.shutdown(socket.SHUT_WR)
