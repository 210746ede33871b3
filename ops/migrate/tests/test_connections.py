"""Tests the ways to reach the source of a migration: poolers, several hosts, certificates and timeouts. run.sh runs
them.
"""

import os
import shutil
import socket
import tempfile
import time
import unittest
from pathlib import Path

from bank import TRANSFERS, Bank
from harness import Process, free_port, is_listening, run, wait_for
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
            for step in ("migrate assess", "migrate run", "reconcile", "migrate cutover", "migrate back"):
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

    def test_only_the_address_can_set_a_statement_timeout(self):
        bank = self.enterContext(Bank())
        postgres().administer(f"ALTER ROLE reader IN DATABASE {bank.name} SET statement_timeout = '50ms'")
        slow = f"{TRANSFERS} WHERE (SELECT true FROM pg_sleep(0.1))"
        bank.configure(transfers=slow)
        bank.copy()
        bank.configure(transfers=slow, parameters="?options=-c%20statement_timeout%3D50")
        self.assertIn("statement timeout", bank.copy(code=4).stderr)
