"""Tests the ways to reach the source of a migration: poolers, several hosts, certificates and timeouts."""

import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from bank import TRANSFERS, Bank
from harness import PATIENCE_S, Process, free_port, is_listening, run, wait_for
from postgresql import PASSWORD, Postgres, postgres


class Connections(unittest.TestCase):
    def start_pooler(self, settings):
        """Starts a PgBouncer in front of the tests' PostgreSQL, and returns its port."""
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        directory.chmod(0o755)
        port = free_port()
        (directory / "users.txt").write_text(f'"owner" "{PASSWORD}"\n')
        (directory / "pgbouncer.ini").write_text(
            f"[databases]\n* = host=127.0.0.1 port={postgres().port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = users.txt\n{settings}\n"
        )
        user = ["--user", "nobody"] if os.getuid() == 0 else []
        pooler = Process(directory, ["pgbouncer", *user, "pgbouncer.ini"], os.environ)
        self.addCleanup(pooler.stop)
        wait_for("PgBouncer", lambda: pooler.check_running() or is_listening(port))
        return port

    def test_no_command_works_through_a_pooler(self):
        bank = self.enterContext(Bank())
        drops_options = "ignore_startup_parameters = options"
        for settings in (drops_options, f"{drops_options}\npool_mode = transaction", ""):
            bank.configure("owner", port=self.start_pooler(settings))
            for step in ("migrate assess", "migrate run", "reconcile", "migrate cutover", "migrate failback"):
                refusal = bank.command("jangbu", *step.split(), "migrate.toml", code=2).stderr
                self.assertIn("connection pooler", refusal, f"{step} with {settings}")
        self.assertFalse(bank.has_write_block())
        self.assertEqual(bank.count("pg_locks WHERE locktype = 'advisory'"), 0)

    def test_run_finds_the_primary_and_waits_through_a_failover(self):
        bank = self.enterContext(Bank())
        primary = Postgres(standby_of=postgres())
        primary.promote()
        standby = Postgres(standby_of=primary)
        address = f"postgres://owner@127.0.0.1:{standby.port},127.0.0.1:{primary.port}/{bank.name}"
        for parameters in ("?target_session_attrs=read-write", "?target_session_attrs=primary", ""):
            bank.configure(source=address + parameters)
            bank.copy()

        poller = bank.start("run")
        wait_for("the first pass", lambda: poller.check_running() or "watermark" in poller.output())
        primary.stop()
        wait_for("the search for a primary", lambda: poller.check_running() or "is a standby" in poller.output())
        standby.promote()
        run("psql", "-Xc", "SELECT apply_payment(101, 2, 3, 1)", standby.address(bank.name))
        wait_for("the new primary's payment", lambda: poller.check_running() or bank.has_transfer(101))
        bank.migrate("cutover")
        poller.finish()

    def test_run_continues_with_a_rotated_password(self):
        bank = self.enterContext(Bank())
        role, file = f"reader_of_{bank.name}", bank.directory / "password"
        postgres().administer(f"CREATE USER {role} PASSWORD '{PASSWORD}' IN ROLE reader")
        bank.configure(role)
        file.write_text(PASSWORD)
        poller = bank.start("run", PGPASSWORD_FILE=str(file))
        wait_for("the first pass", lambda: poller.check_running() or "watermark" in poller.output())

        file.write_text("rotated")
        postgres().administer(
            f"ALTER USER {role} PASSWORD 'rotated'",
            f"SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = '{role}'",
        )
        bank.sql("SELECT apply_payment(101, 2, 3, 1)")
        wait_for("the next payment", lambda: poller.check_running() or bank.has_transfer(101))

    def test_a_former_primary_that_is_read_only_is_skipped(self):
        bank = self.enterContext(Bank())
        successor = Postgres(standby_of=postgres())
        successor.promote()
        bank.configure(source=f"postgres://reader@127.0.0.1:{postgres().port},127.0.0.1:{successor.port}/{bank.name}")
        poller = bank.start("run")
        wait_for("the first pass", lambda: poller.check_running() or "watermark" in poller.output())
        postgres().administer(f"ALTER DATABASE {bank.name} SET default_transaction_read_only = on")
        run("psql", "-Xc", "SELECT apply_payment(101, 2, 3, 1)", successor.address(bank.name))
        self.assertEqual(bank.assess()["control_totals"]["transfers"], 101)
        wait_for("the switchover", lambda: poller.check_running() or "another host" in poller.output())
        wait_for("the successor's payment", lambda: poller.check_running() or bank.has_transfer(101))
        poller.stop()

        successor.administer("ALTER ROLE reader SET default_transaction_read_only = on")
        self.assertIn("several hosts are primaries", bank.migrate("assess", code=4).stderr)
        for attributes, code in (("read-write", 4), ("primary", 0)):
            bank.configure(parameters=f"?target_session_attrs={attributes}")
            bank.copy(code=code)

    def test_a_host_that_hangs_is_skipped(self):
        bank = self.enterContext(Bank())
        silent_port = self.enterContext(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
        hosts = f"127.0.0.1:{silent_port},127.0.0.1:{postgres().port}"
        bank.configure(source=f"postgres://reader@{hosts}/{bank.name}?connect_timeout=2")
        poller = bank.start("run")
        wait_for("the copy", lambda: poller.check_running() or "watermark" in poller.output())

    def test_the_second_address_of_a_name_is_reached_if_the_first_is_silent(self):
        if subprocess.run(["unshare", "--mount", "true"], capture_output=True).returncode:
            self.skipTest("a private /etc/hosts needs root")
        bank = self.enterContext(Bank())
        server = Postgres(standby_of=postgres())
        with server.stopped():
            server.command.append("--listen_addresses=127.0.0.2")
        # A listener whose queue is full drops further packets.
        self.enterContext(socket.create_server(("127.0.0.1", server.port), backlog=0))
        self.enterContext(socket.create_connection(("127.0.0.1", server.port)))
        (bank.directory / "hosts").write_text("127.0.0.1 db.test\n127.0.0.2 db.test\n")

        bank.configure(source=f"postgres://reader@db.test:{server.port}/{bank.name}?sslmode=disable")
        script = 'mount --bind hosts /etc/hosts && RESOLV_MULTI=on exec "$@"'
        bank.command("unshare", "--mount", "sh", "-c", script, "sh", "jangbu", "migrate", "assess", "migrate.toml")

    def test_a_certificate_that_is_named_as_trusted_needs_only_its_host_and_its_dates(self):
        bank = self.enterContext(Bank())

        def openssl(command):
            run("openssl", *command.split(), cwd=bank.directory)

        def serve(certificate):
            server.stop()
            shutil.copyfile(bank.directory / certificate, server.directory / "server.crt")
            shutil.copyfile(bank.directory / "server.key", server.directory / "server.key")
            server.start()

        def assess(trusted, code, host="localhost"):
            bank.configure(source=f"postgres://remote@{host}:{server.port}/{bank.name}?sslmode=verify-full")
            return bank.migrate("assess", code=code, PGSSLROOTCERT=trusted).stderr

        openssl("req -new -x509 -nodes -subj /CN=localhost -keyout server.key -out self-signed.crt")
        openssl("req -new -x509 -nodes -subj /CN=localhost -keyout other.key -out other.crt")
        openssl("req -new -subj /CN=localhost -key server.key -out server.csr")
        openssl("x509 -req -in server.csr -CA other.crt -CAkey other.key -out no-extensions.crt")
        openssl("x509 -req -in server.csr -key server.key -days 0 -out expired.crt")
        server = Postgres(standby_of=postgres())

        serve("self-signed.crt")
        assess("self-signed.crt", 0)
        assess("other.crt", 5)
        self.assertIn("NotValidForName", assess("self-signed.crt", 5, host="127.0.0.1"))
        serve("no-extensions.crt")
        self.assertIn("subjectAltName", assess("other.crt", 5))
        assess("no-extensions.crt", 0)
        leaf = "-addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE"
        openssl(f"req -x509 -subj /CN=neighbour -key other.key {leaf} -out neighbour.crt")
        openssl(f"req -x509 -subj /CN=forged -key server.key {leaf} -CA neighbour.crt -CAkey other.key -out forged.crt")
        serve("forged.crt")
        assess("neighbour.crt", 5)
        serve("expired.crt")
        expired_at = (bank.directory / "expired.crt").stat().st_mtime
        wait_for("the end of its last second", lambda: time.time() > expired_at + 2)
        self.assertIn("Expired", assess("expired.crt", 5))

    def test_a_rejected_certificate_is_reported_although_the_server_has_closed_the_connection(self):
        bank = self.enterContext(Bank())
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(PATIENCE_S)
        run("openssl", *"req -x509 -nodes -subj /CN=ca -keyout ca.key -out ca.crt".split(), cwd=bank.directory)
        bank.configure(port=server.getsockname()[1], parameters="?sslmode=verify-ca&sslrootcert=ca.crt")
        unknown_ca_alert = bytes.fromhex("15 0303 0002 02 30")
        for alert, code, advice in ((unknown_ca_alert, 5, "PGSSLCERT"), (b"", 4, "check that the primary is running")):
            command = bank.start("assess")
            connection, _ = server.accept()
            connection.recv(8, socket.MSG_WAITALL)  # the request for TLS

            # The command is suspended while the server resets the connection, so that its next write fails.
            command.child.send_signal(signal.SIGSTOP)
            os.waitpid(command.child.pid, os.WUNTRACED)
            connection.sendall(b"S" + alert)
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            connection.close()
            command.child.send_signal(signal.SIGCONT)
            self.assertIn(advice, command.finish(code))

    def test_only_the_address_can_set_a_statement_timeout(self):
        bank = self.enterContext(Bank())
        postgres().administer(f"ALTER ROLE reader IN DATABASE {bank.name} SET statement_timeout = '50ms'")
        slow = f"{TRANSFERS} WHERE (SELECT true FROM pg_sleep(0.1))"
        bank.configure(transfers=slow)
        bank.copy()
        bank.configure(transfers=slow, parameters="?options=-c%20statement_timeout%3D50")
        self.assertIn("statement timeout", bank.copy(code=4).stderr)


class InstanceCertificates(unittest.TestCase):
    """The server's certificate names an instance instead of a host, and the role `remote` needs a certificate."""

    def setUp(self):
        self.bank = self.enterContext(Bank())
        curve = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        issue = "x509 -req -CA ca.crt -CAkey ca.key"
        (self.bank.directory / "leaf.conf").write_text("basicConstraints = CA:FALSE")
        for command in (
            f"req -x509 {curve} -subj /CN=ca -keyout ca.key -out ca.crt",
            f"req -x509 {curve} -subj /CN=ca -keyout other.key -out other.crt",
            "req -new -nodes -subj /CN=project:books -keyout server.key -out server.csr",
            f"{issue} -in server.csr -extfile leaf.conf -out server.crt",
            f"{issue} -in server.csr -out no-extensions.crt",
            f"req -new {curve} -subj /CN=remote -keyout client.key -out client.csr",
            f"{issue} -in client.csr -out client.crt",
            "pkey -in client.key -aes128 -passout pass:secret -out encrypted.key",
        ):
            run("openssl", *command.split(), cwd=self.bank.directory)
        self.server = Postgres(standby_of=postgres())
        self.addCleanup(self.server.stop)

    def serve(self, certificate, version):
        directory = self.server.directory
        with self.server.stopped():
            for source, target in ((certificate, "server.crt"), ("server.key", "server.key"), ("ca.crt", "ca.crt")):
                shutil.copyfile(self.bank.directory / source, directory / target)
            (directory / "hba.conf").write_text(
                "local all all trust\nhostssl all remote all cert\nhostssl all all all scram-sha-256\n"
            )
            self.server.command += [f"--ssl_ca_file={directory}/ca.crt", f"--ssl_max_protocol_version={version}"]

    def assess(self, role, parameters, code=0, **environment):
        self.bank.configure(role, port=self.server.port, parameters=f"?{parameters}")
        return self.bank.migrate("assess", code=code, **environment).stderr

    def test_only_verify_ca_with_a_file_ignores_the_name(self):
        for version in ("TLSv1.2", "TLSv1.3"):
            for certificate in ("server.crt", "no-extensions.crt"):
                self.serve(certificate, version)
                self.assess("reader", "sslmode=verify-ca", code=5, PGSSLROOTCERT="other.crt")
                for trusted in ("ca.crt", certificate):
                    self.assess("reader", f"sslmode=verify-ca&sslrootcert={trusted}", PGSSLROOTCERT="other.crt")
                    for mode in ("require", "verify-full"):
                        self.assertIn("verify-ca", self.assess("reader", f"sslmode={mode}", 5, PGSSLROOTCERT=trusted))
        for parameters in ("sslmode=verify-ca", "sslmode=verify-ca&sslrootcert=system"):
            self.assertIn("PGSSLROOTCERT", self.assess("reader", parameters, code=2))

    def test_a_client_certificate_comes_from_the_address_or_from_variables(self):
        mode = "sslmode=verify-ca&sslrootcert=ca.crt"
        for version in ("TLSv1.3", "TLSv1.2"):
            self.serve("server.crt", version)
            self.assertIn("PGSSLCERT", self.assess("remote", mode, code=5))
            self.assess("remote", f"{mode}&sslcert=client.crt&sslkey=client.key")
            self.assess("remote", mode, PGSSLCERT="client.crt", PGSSLKEY="client.key")
        self.assertIn("PGSSLCERT", self.assess("remote", f"{mode}&sslcert=other.crt&sslkey=other.key", code=5))

        self.bank.configure(
            source="sslmode=verify-ca sslrootcert=ca.crt sslcert=client.crt sslkey='client.key' "
            f"hostaddr=127.0.0.1 port={self.server.port} user=remote dbname={self.bank.name}"
        )
        self.bank.migrate("assess")

    def test_each_session_presents_the_client_certificate_that_is_in_its_file(self):
        self.server.promote()
        self.serve("server.crt", "TLSv1.3")
        files = "sslmode=verify-ca&sslrootcert=ca.crt&sslcert=client.crt&sslkey=client.key"
        self.bank.configure("remote", self.server.port, f"?{files}")
        poller = self.bank.start("run")
        wait_for("the first pass", lambda: poller.check_running() or "watermark" in poller.output())

        for suffix in ("crt", "key"):
            shutil.copy(self.bank.directory / f"other.{suffix}", self.bank.directory / f"client.{suffix}")
        self.server.administer("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'remote'")
        self.assertIn("PGSSLCERT", poller.finish(5))

    def test_a_malformed_variable_is_named_and_no_key_is_shown(self):
        key = (self.bank.directory / "client.key").read_text()
        (self.bank.directory / "one-line.key").write_text(key.replace("\n", " "))
        valid = dict(PGSSLROOTCERT="ca.crt", PGSSLCERT="client.crt", PGSSLKEY="client.key")
        for variable in valid:
            for value in ("", "missing", key, "one-line.key", "encrypted.key", "other.key"):
                error = self.assess("remote", "sslmode=verify-ca", code=2, **valid | {variable: value})
                self.assertIn(f"{variable}: ", error)
                self.assertNotIn(key.splitlines()[1], error)
        self.assertIn("PGSSLKEY", self.assess("remote", "sslmode=require", code=2, PGSSLCERT="client.crt"))
