"""End-to-end tests of jangbu-publish."""

import contextlib
import json
import os
import re
import select
import signal
import socket
import sqlite3
import ssl
import subprocess
import time
import unittest
from pathlib import Path

from documents import assert_metrics_documented, commands
from harness import IS_FULL_SIZE, PATIENCE_S, ROOT, free_port, is_listening, metrics, wait_for
from sinks import GUIDE, Nats, Publishing, execute, webhook
from standardwebhooks import Webhook
from standardwebhooks.webhooks import WebhookVerificationError

PAYMENTS = 100_000 if IS_FULL_SIZE else 2_000
KILLS = 20 if IS_FULL_SIZE else 4


class Case(unittest.TestCase):
    nodes = 1

    def setUp(self):
        self.world = Publishing(self.nodes).__enter__()
        self.addCleanup(self.world.close)

    def assert_chain(self, messages, events, first="0-0", ledger=0):
        """Checks that the messages are these events, each once and in order, and that each names the one before."""
        self.assertTrue(events)
        for message, event in zip(messages, events):
            self.assertEqual(message, event | {"previous": first, "ledger_filter": ledger})
            first = event["cursor"]
        self.assertEqual(len(messages), len(events))


class Kills(Case):
    """Two publishers deliver to one consumer, while publishers, the sink and the leader are killed in turn."""

    nodes = 3

    def deliver(self, publishers, kill_sink, count):
        """Returns the cluster's events once the sink has as many."""
        world = self.world

        def wait_for_count(wanted):
            def has_enough():
                for publisher in publishers:
                    publisher.check_running()
                return count() >= wanted

            wait_for(f"{wanted} events in the sink", has_enough)

        def kill_leader():
            world.jangbu("dev", "kill", "leader")
            world.jangbu("dev", "restart")

        # The load lasts until after the last kill, however slow the machine is.
        rate = ["--rate", 50, "--batch", min(PAYMENTS // 100, 50), "--retry-timeout", "30s", "--clients", 1]
        load = world.spawn("jangbu", "load", *rate, "--duration", "1h", "--accounts", 100)
        kills = [publishers[0].crash_and_restart, kill_sink, publishers[1].crash_and_restart, kill_leader]
        for index in range(KILLS):
            wait_for_count(max(count() + 1, PAYMENTS * (index + 1) // (KILLS + 1)))
            load.check_running()
            kills[index % len(kills)]()
        wait_for_count(max(count() + 1, PAYMENTS))
        load.stop()
        events = []

        def has_all():
            events[:] = world.events()
            wait_for_count(len(events))
            return len(world.events()) == len(events)  # or a request was still in flight

        wait_for("the last event", has_all)
        return events

    def assert_consumer_has(self, events, processes):
        self.assert_chain(self.world.applied(), events)
        for process in processes:
            self.assertNotRegex(process.output(), "gap before|undoing")

    def test_a_webhook_consumer_gets_each_event_once_in_order(self):
        world, port = self.world, free_port()
        receiver = world.spawn("python3", "receiver.py", port)
        url = f"http://127.0.0.1:{port}/events"
        publishers = [
            world.publisher(*webhook(url, "--from", "start", cursor_file=f"{n}.cursor"), preferred=n) for n in (0, 1)
        ]
        events = self.deliver(publishers, receiver.crash_and_restart, world.applied_count)
        self.assert_consumer_has(events, [receiver])

    def test_a_command_gets_each_event_once_in_order(self):
        world = self.world
        publishers = [
            world.publisher(*execute("--from", "start", cursor_file=f"{n}.cursor"), preferred=n) for n in (0, 1)
        ]

        def kill_command():
            for children in Path(f"/proc/{publishers[0].child.pid}/task").glob("*/children"):
                with contextlib.suppress(OSError):  # it has just ended
                    for child in children.read_text().split():
                        os.kill(int(child), signal.SIGKILL)
                        return True

        events = self.deliver(publishers, lambda: wait_for("a running command", kill_command), world.applied_count)
        self.assert_consumer_has(events, publishers)

    def test_a_stream_stores_each_event_once_in_order(self):
        nats = Nats(self.world)
        publishers = [self.world.publisher(*nats.sink("--from", "start"), preferred=n) for n in (0, 1)]
        events = self.deliver(publishers, nats.server.crash_and_restart, nats.count)
        self.assert_chain(nats.messages(), events)


class Sinks(Case):
    def test_failed_webhooks_are_retried_and_signed_with_both_secrets_and_redirects_are_not_followed(self):
        world, requests, statuses = self.world, [], [307, 302, 500]

        def respond(request, body):
            status = statuses.pop(0) if statuses else 204
            requests.append((status, request.path, dict(request.headers), body))
            return status

        world.pay(250)
        options = ["--secret-file", "next.secret", "--from", "start", "--once"]
        world.publisher(*webhook(world.receiver(respond), *options)).finish()
        delivered = []
        for status, path, headers, body in requests:
            self.assertEqual(path, "/events")
            for name in ("webhook.secret", "next.secret"):
                payload = Webhook((world.directory / name).read_text().strip()).verify(body, headers)
            self.assertEqual(payload["type"], "jangbu.events")
            self.assertLessEqual(len(payload["data"]), 100)
            delivered += payload["data"] if status == 204 else []
        self.assert_chain(delivered, world.events())

    def test_a_rotated_webhook_secret_needs_no_restart(self):
        world, delivered = self.world, []
        secret, next_secret = world.directory / "webhook.secret", world.directory / "next.secret"
        verifier = Webhook(secret.read_text().strip())

        def respond(request, body):
            try:
                delivered.extend(verifier.verify(body, dict(request.headers))["data"])
            except WebhookVerificationError:
                return 401
            return 204

        world.pay(1)
        publisher = world.publisher(*webhook(world.receiver(respond), "--from", "start"))
        wait_for("the first event", lambda: delivered)
        verifier = Webhook(next_secret.read_text().strip())
        world.pay(1)
        wait_for("the rejection", lambda: "status 401" in publisher.output())
        next_secret.replace(secret)
        wait_for("the second event", lambda: publisher.check_running() or len(delivered) == 2)
        self.assert_chain(delivered, world.events())

    def test_long_text_does_not_grow_a_webhooks_body_beyond_its_limit(self):
        world, bodies = self.world, []
        fields = ["--ledger", 700, "--code", 1, "--reference", '"' * 64, "--memo", '"' * 255]
        for account in (1, 2):
            world.jangbu("account", "create", "--id", account, *fields)
        for id in range(1, 81):
            world.jangbu("transfer", "create", "--id", id, "--from", 1, "--to", 2, "--amount", 1, *fields)
        url = world.receiver(lambda _, body: bodies.append(body) or 204)
        world.publisher(*webhook(url, "--from", "start", "--once")).finish()
        self.assertGreater(sum(map(len, bodies)), 100_000)
        self.assertLessEqual(max(map(len, bodies)), 100_000)
        self.assert_chain([message for body in bodies for message in json.loads(body)["data"]], world.events())

    def test_https_needs_a_trusted_certificate_and_allows_tls_1_2(self):
        world, bodies = self.world, []
        world.pay(3)
        certs = world.directory / "jangbu-dev/certs"

        def publish(name, ca, version):
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(certs / "node-1-client-port.crt", certs / "node-1-client-port.key")
            tls.maximum_version = version
            url = world.receiver(lambda _, body: bodies.append(body) or 204, tls)
            sink = webhook(url, "--from", "start", "--once", cursor_file=name)
            return world.publisher(*sink, SSL_CERT_FILE=str(certs / f"{ca}-authority.crt"))

        untrusted = publish("untrusted", "peer", ssl.TLSVersion.TLSv1_3)
        wait_for("the failure", lambda: "SSL_CERT_FILE" in untrusted.output())
        self.assertEqual(bodies, [])
        publish("trusted", "client", ssl.TLSVersion.TLSv1_2).finish()
        self.assert_chain(json.loads(bodies[0])["data"], world.events())

    def test_a_ledger_filter_needs_only_that_grant_and_cannot_change(self):
        world, nats = self.world, Nats(self.world)
        world.jangbu("token", "create", "won", "--role", "reader", "--ledgers", 410, "--out", "won.token")
        for sink, messages in ((execute, world.applied), (nats.sink, nats.messages)):
            for _ in range(2):  # the second run continues behind events of the other ledger
                world.pay(3, ledger=410)
                world.pay(3, ledger=840)
                world.publisher(
                    *sink("--from", "start", "--once", "--ledger", 410), token="won.token", LEDGER="410"
                ).finish()
            for other in (["--ledger", 840], []):
                self.assertIn("--ledger", world.publisher(*sink("--once", *other)).finish(2))
            self.assert_chain(messages(), world.events(410), ledger=410)
        foreign = execute("--from", "start", "--once", "--ledger", 840, cursor_file="840.cursor")
        world.publisher(*foreign, token="won.token").finish(5)
        unfiltered = execute("--from", "start", "--once", cursor_file="all.cursor")
        self.assertIn("all ledgers", world.publisher(*unfiltered, token="won.token").finish(5))

    def test_nats_needs_tls_unless_plain_text_is_allowed(self):
        world, nats = self.world, Nats(self.world)
        world.pay(3)
        (world.directory / "auth").write_text("publisher:secret\n")
        options = ["--stream", "EVENTS", "--subject", "jangbu", "--nats-auth-file", "auth", "--from", "start", "--once"]
        self.assertIn("--allow-plaintext", world.publisher("nats", nats.url, *options).finish(2))
        secure = ["nats", f"tls://127.0.0.1:{nats.port}", *options]
        publisher = world.publisher(*secure, SSL_CERT_FILE="jangbu-dev/certs/client-authority.crt")
        wait_for("the refusal of a server without TLS", lambda: "sink failed" in publisher.output())
        self.assertEqual(nats.count(), 0)

        def restart(command):
            nats.server.command = command
            nats.server.crash_and_restart()

        plain, files = nats.server.command, "jangbu-dev/certs/node-1-client-port"
        restart(
            [
                *plain,
                "--tls",
                "--tlscert",
                f"{files}.crt",
                "--tlskey",
                f"{files}.key",
                "--user",
                "publisher",
                "--pass",
                "secret",
            ]
        )
        publisher.finish()
        restart(plain)
        self.assert_chain(nats.messages(), world.events())

    def test_a_wrong_nats_password_ends_the_publisher(self):
        world, nats = self.world, Nats(self.world)
        nats.server.command += ["--user", "publisher", "--pass", "secret"]
        nats.server.crash_and_restart()
        (world.directory / "auth").write_text("publisher:wrong\n")
        self.assertIn(
            "--nats-auth-file", world.publisher(*nats.sink("--nats-auth-file", "auth", "--from", "start")).finish(5)
        )

    def test_rotated_nats_credentials_need_no_restart(self):
        world, nats, port = self.world, Nats(self.world), free_port()
        plain = nats.server.command

        def require(secret, *options):
            (world.directory / "auth").write_text(secret)
            nats.server.command = [*plain, *options]
            nats.server.crash_and_restart()

        def wait_for_events(count):
            name = "jangbu_publish_events_total"
            wait_for("the event", lambda: publisher.check_running() or metrics(port)[name] == count)

        require("publisher:first", "--user", "publisher", "--pass", "first")
        world.pay(1)
        options = ["--nats-auth-file", "auth", "--from", "start", "--metrics-listen", f"127.0.0.1:{port}"]
        publisher = world.publisher(*nats.sink(*options))
        wait_for_events(1)
        require("second", "--auth", "second")
        world.pay(1)
        wait_for_events(2)

    def test_the_guides_nats_permissions_are_enough_and_a_missing_one_is_named(self):
        world = self.world
        nats = Nats(world)
        permissions = re.search(r"^permissions: .*?^}", GUIDE, re.M | re.S)[0]
        subjects = re.findall(r'"(.*?)"', permissions)
        users = {subject: permissions.replace(subject, "other") for subject in subjects} | {"all": permissions}
        entries = ",".join(f'{{user: "{name}", password: secret, {allowed}}}' for name, allowed in users.items())
        (world.directory / "nats.conf").write_text(f"authorization {{ users: [{entries}] }}\n")
        world.pay(1)
        world.publisher(*nats.sink("--from", "start", "--once")).finish()
        world.pay(1)
        nats.server.command += ["-c", "nats.conf"]
        nats.server.crash_and_restart()

        def publish(user):
            (world.directory / "auth").write_text(f"{user}:secret")
            return world.publisher(*nats.sink("--nats-auth-file", "auth", "--once"))

        for subject in subjects:
            self.assertRegex(publish(subject).finish(5), f'missing a permission: .* "{re.escape(subject.rstrip(">"))}')
        publish("all").finish()

    def test_the_log_of_a_full_stream_ends_with_the_failure(self):
        nats = Nats(self.world, max_msgs=10, discard="new")
        port = free_port()
        self.world.pay(20)
        publisher = self.world.publisher(*nats.sink("--from", "start", "--metrics-listen", f"127.0.0.1:{port}"))
        wait_for("three failures", lambda: metrics(port).get('jangbu_publish_failures_total{side="sink"}', 0) >= 3)
        self.assertIn("maximum messages exceeded", publisher.output().splitlines()[-1])

    def test_retry_after_delays_the_next_request_and_a_signal_ends_the_pause(self):
        world = self.world
        times = []

        def respond(*_):
            times.append(time.monotonic())
            return 429 if len(times) == 1 else 204

        world.pay(1)
        world.publisher(*webhook(world.receiver(respond, retry_after="1"), "--from", "start", "--once")).finish()
        self.assertGreaterEqual(times[1] - times[0], 1)

        world.pay(1)
        publisher = world.publisher(*webhook(world.receiver(lambda *_: 503, retry_after="86400")))
        wait_for("the longest pause", lambda: "waiting 300s" in publisher.output())
        publisher.child.terminate()
        publisher.finish()

    def test_a_webhook_is_reached_through_the_proxy_unless_its_host_is_excepted(self):
        world = self.world
        world.pay(1)
        certs = world.directory / "jangbu-dev/certs"
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certs / "node-1-client-port.crt", certs / "node-1-client-port.key")
        url = world.receiver(lambda *_: 204, tls)
        tunnels = []
        proxy = world.proxy(b"user:hidden@", tunnels)

        def publish(name, **environment):
            sink = webhook(url, "--from", "start", "--once", cursor_file=name)
            return world.publisher(*sink, SSL_CERT_FILE=str(certs / "client-authority.crt"), **environment)

        output = publish("tunnelled", HTTPS_PROXY=f"http://user:hidden%40@{proxy}").finish()
        self.assertEqual(tunnels, [url.split("/")[2]])
        publish("direct", HTTPS_PROXY=proxy, NO_PROXY="example.com, 127.0.0.0/8").finish()
        output += publish("invalid", HTTPS_PROXY=f"socks5://user:hidden@{proxy}").finish(2)
        refused = publish("refused", https_proxy=f"user:hidden@{proxy}")
        wait_for("the proxy's refusal", lambda: "proxy authorization required" in refused.output())
        self.assertNotIn("hidden", output + refused.output())

    def test_the_publisher_waits_for_a_new_token_unless_it_runs_once(self):
        world, port = self.world, free_port()
        world.pay(1)
        publisher = world.publisher(*execute("--from", "start", "--metrics-listen", f"127.0.0.1:{port}"))
        wait_for("the first event", world.applied_count)

        world.jangbu("token", "revoke", "all")
        world.pay(1)
        wait_for("the refusal", lambda: publisher.check_running() or "new token in all.token" in publisher.output())
        publisher.crash_and_restart()
        wait_for("the metric", lambda: metrics(port).get('jangbu_publish_failures_total{side="token"}'))
        wait_for("the lag that the alert watches", lambda: metrics(port)["jangbu_publish_lag_seconds"])
        world.publisher(*execute("--from", "start", "--once", cursor_file="once")).finish(5)

        world.jangbu("token", "create", "next", "--role", "reader", "--ledgers", "all", "--out", "next.token")
        (world.directory / "next.token").replace(world.directory / "all.token")
        events = world.events()
        wait_for("all events", lambda: world.applied_count() == len(events))
        self.assert_chain(world.applied(), events)

    def test_the_clusters_options_may_precede_the_sink(self):
        world = self.world
        world.pay(1)
        options = ["--token-file", "all.token", "--endpoints", world.endpoints[0], "--timeout", "60s"]
        world.publisher(*options, *execute("--from", "start", "--once"), token="missing.token").finish()
        self.assert_chain(world.applied(), world.events())

    def test_a_command_ends_with_a_killed_publisher(self):
        world = self.world
        world.pay(1)
        publisher = world.publisher(*execute("--from", "start", command=["sh", "-c", "echo pid $$; exec sleep 1000"]))
        command = os.pidfd_open(
            int(wait_for("the command", lambda: re.search(r"^pid (\d+)\n", publisher.output(), re.M))[1])
        )
        self.addCleanup(os.close, command)
        publisher.child.kill()
        if not select.select([command], [], [], PATIENCE_S)[0]:
            signal.pidfd_send_signal(command, signal.SIGKILL)
            self.fail("the command has outlived the publisher")

    def test_sigterm_ends_the_wait_for_the_position(self):
        nats = Nats(self.world)
        nats.server.child.send_signal(signal.SIGSTOP)
        publisher = self.world.publisher(*nats.sink("--from", "start"))
        status = Path(f"/proc/{publisher.child.pid}/status")
        wait_for(
            "its signal handler",
            lambda: int(re.search(r"SigCgt:\s*(\w+)", status.read_text())[1], 16) & 1 << signal.SIGTERM - 1,
        )
        publisher.child.terminate()
        nats.server.child.send_signal(signal.SIGCONT)
        self.assertNotIn("publishing", publisher.finish())

    def test_a_new_sink_needs_a_start_and_the_present_cursor_skips_the_past(self):
        world = self.world
        world.pay(3)
        self.assertIn("--from", world.publisher(*execute("--once")).finish(2))
        now = world.now()
        world.pay(2)
        world.publisher(*execute("--from", now, "--once"), START=now).finish()
        events = world.events()
        self.assert_chain(world.applied(), events[3:], first=events[2]["cursor"])

    def test_a_purged_stream_continues_only_from_an_explicit_cursor(self):
        world, nats = self.world, Nats(self.world)
        world.pay(3)
        world.publisher(*nats.sink("--from", "start", "--once")).finish()
        nats.call("STREAM.PURGE.EVENTS")
        world.pay(2)
        for start in ([], ["--from", "start"]):
            self.assertIn("--from", world.publisher(*nats.sink("--once", *start)).finish(2))
        events = world.events()
        world.publisher(*nats.sink("--from", events[2]["cursor"], "--once")).finish()
        self.assert_chain(nats.messages(), events[3:], first=events[2]["cursor"])

    def test_a_stream_that_deletes_consumed_messages_is_refused(self):
        self.world.pay(1)
        for retention in ("workqueue", "interest"):
            nats = Nats(self.world, retention)
            self.assertIn("retention", self.world.publisher(*nats.sink("--from", "start", "--once")).finish(2))
            self.assertEqual(nats.call("STREAM.INFO.EVENTS")["state"]["last_seq"], 0)

    def test_the_documented_metrics_are_exported_and_show_a_failing_sink(self):
        world, port, failing = self.world, free_port(), free_port()
        world.pay(3)
        for listen, url in ((port, world.receiver(lambda *_: 204)), (failing, world.receiver(lambda *_: 503))):
            options = ["--from", "start", "--metrics-listen", f"127.0.0.1:{listen}"]
            world.publisher(*webhook(url, *options, cursor_file=f"{listen}.cursor"))
            metrics(listen)  # so the healthy one is the older
        lag, events = "jangbu_publish_lag_seconds", "jangbu_publish_events_total"
        failures = 'jangbu_publish_failures_total{side="sink"}'
        wait_for("the failing publisher's lag", lambda: metrics(failing)[lag] > 0 and metrics(failing)[failures] > 0)
        wait_for("the idle publisher to have no lag", lambda: metrics(port)[lag] == 0 and metrics(port)[events] == 3)
        self.assertEqual((metrics(failing)[events], metrics(port)[failures]), (0, 0))
        assert_metrics_documented(
            self, metrics(port), "jangbu_publish_", [ROOT / "docs/operating/runbook/JangbuPublisherBehind.md"]
        )

    def test_idle_connections_to_the_metrics_port_do_not_use_up_the_file_descriptors(self):
        world, port, count = self.world, free_port(), 300
        publisher = world.publisher(*execute("--from", "start", "--metrics-listen", f"127.0.0.1:{port}"))
        metrics(port)
        for _ in range(count):
            world.enter_context(socket.create_connection(("127.0.0.1", port), PATIENCE_S))
        self.assertTrue(metrics(port))  # accepted after all of them
        self.assertLess(len(os.listdir(f"/proc/{publisher.child.pid}/fd")), count / 2)


class LinkedChains(Case):
    def webhook_batches(self):
        bodies = []
        url = self.world.receiver(lambda _, body: bodies.append(body) or 204)
        self.world.publisher(*webhook(url, "--from", "start", "--once")).finish()
        self.assertLessEqual(max(map(len, bodies)), 100_000)
        batches = [json.loads(body)["data"] for body in bodies]
        self.assertLessEqual(max(map(len, batches)), 100)
        self.assert_chain([message for batch in batches for message in batch], self.world.events())
        return batches

    def test_the_batches_of_a_backlog_end_between_chains(self):
        self.world.pay_chains(400, length=3)
        self.world.pay_chains(100, length=3, memo='"' * 255)  # these reach the limit in bytes first
        for batch in self.webhook_batches():
            self.assertEqual(len(batch) % 3, 0)
            self.assertEqual([message["continues"] for message in batch], [True, True, False] * (len(batch) // 3))

    def test_messages_have_their_legs_and_no_batch_ends_within_a_step(self):
        for account in (1, 2, 3, 4):
            self.world.jangbu("account", "create", "--id", account, "--ledger", 700, "--code", 1)
        legs = self.world.pay_with_splits(50, 700, payer=1, payee=2, splits=[3, 4])
        batches = self.webhook_batches()
        self.assertGreater(len(batches), 1)
        self.assertEqual([message["transfer"] for message in batches[0][:3]], legs)
        for batch in batches:
            self.assertEqual([message["transfer"]["leg"]["index"] for message in batch], [0, 1, 2] * (len(batch) // 3))

    def test_the_largest_chain_is_cut_and_the_guides_consumer_shows_it_only_whole(self):
        world = self.world
        world.pay_chains(1, length=3)
        world.pay_chains(1, length=8189, reference="r" * 64, memo="m" * 255)
        batches = self.webhook_batches()
        self.assertEqual(len(batches[0]), 3)
        continues = [message["continues"] for batch in batches[1:] for message in batch]
        self.assertEqual(continues, [True] * 8188 + [False])

        count = "sqlite3.connect('events.db').execute('SELECT count(*) FROM whole_chains').fetchone()[0]"
        script = f"""python3 consumer.py && python3 -c "import sqlite3; print('visible', {count})" """
        output = world.publisher(*execute("--from", "start", "--once", command=["sh", "-c", script])).finish()
        visible = re.findall(r"^visible (\d+)", output, re.M)
        self.assertGreater(len(visible), 2)
        self.assertEqual(set(visible), {"3", "8192"})

    def test_a_chain_that_is_longer_than_a_page_reaches_a_command_whole_and_a_stream(self):
        world = self.world
        world.pay_chains(1, length=8189)
        output = world.publisher(*execute("--from", "start", "--once", command=["wc", "-l"])).finish()
        self.assertIn("8189", output.splitlines())
        nats = Nats(world)
        world.publisher(*nats.sink("--from", "start", "--once")).finish()
        self.assertEqual(nats.count(), 8189)


class Restores(Case):
    def test_a_rewind_into_a_chain_continues_directly_after_its_cursor(self):
        world = self.world
        world.pay_chains(1, length=3)
        world.jangbu("backup", "run", "backup", "--unencrypted")
        world.pay(1)
        world.publisher(*execute("--from", "start", "--once")).finish()
        world.restore("backup", node=2)
        first, *rest = world.events()
        output = world.publisher(*execute("--once", "--rewind-to", first["cursor"], command=["cat"])).finish()
        messages = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
        self.assert_chain(messages, rest, first=first["cursor"])

    def test_after_a_lossless_restore_a_restart_is_enough(self):
        world = self.world
        world.pay(5)
        world.jangbu("backup", "run", "backup", "--unencrypted")
        publisher = world.publisher(*execute("--from", "start"))
        wait_for("the events before the restore", lambda: world.applied_count() == 5)
        world.restore("backup", node=2)
        self.assertIn("restart the application", publisher.finish(7))
        publisher.start()
        world.pay(3)
        wait_for("the events after the restore", lambda: publisher.check_running() or world.applied_count() == 8)
        self.assert_chain(world.applied(), world.events())

    def test_a_lost_tail_stops_the_publisher_until_it_is_rewound_to_the_last_common_event(self):
        world, nats = self.world, Nats(self.world)
        world.pay(5)
        world.jangbu("backup", "run", "backup", "--unencrypted")
        world.pay(3)
        lost = world.events()
        common, sinks = lost[4]["cursor"], (execute, nats.sink)
        running = [world.publisher(*sink("--from", "start")) for sink in sinks]
        wait_for("the events that get lost", lambda: world.applied_count() == nats.count() == 8)
        world.restore("backup", node=2)
        for publisher in running:
            self.assertIn("restart the application", publisher.finish(7))
            publisher.start()
            self.assertIn(common, publisher.finish(7))

        world.pay(6)  # reuses the lost numbers
        for sink in sinks:
            for rewind in (
                [],
                *(["--rewind-to", cursor] for cursor in ("2-1", lost[5]["cursor"], world.events()[5]["cursor"])),
            ):
                self.assertIn(common, world.publisher(*sink("--once", *rewind)).finish(7))
        self.assert_chain(world.applied(), lost)

        for sink in sinks:
            world.publisher(*sink("--once", "--rewind-to", common)).finish()
        world.pay(1)
        for sink in sinks:  # left in a unit, the option rewinds nothing again
            world.publisher(*sink("--once", "--rewind-to", common)).finish()
        events, stream = world.events(), nats.messages()
        self.assert_chain(world.applied(), events)
        self.assert_chain(stream[:8], lost)
        self.assert_chain(stream[8:], events[5:], first=common)

    def test_a_restore_of_an_abandoned_history_skips_no_event(self):
        world, nats = self.world, Nats(self.world)
        sinks = (execute, nats.sink)

        def publish(*options, code=0):
            return [world.publisher(*sink("--once", *options)).finish(code) for sink in sinks]

        world.pay(5)
        world.jangbu("backup", "run", "old", "--unencrypted")
        world.pay(3)
        world.jangbu("backup", "run", "new", "--unencrypted")
        cursors = [event["cursor"] for event in world.events()]
        common, named = cursors[4], cursors[7]
        node = world.restore("old", node=2)
        world.pay(2)
        world.publisher(*execute("--from", "start", "--once", cursor_file="short.cursor")).finish()
        world.pay(2)
        publish("--from", "start")
        abandoned = world.events()
        node.stop()
        world.restore("new", node=3)
        world.pay(1)
        events = world.events()

        # At number 6, a publisher can tell that it never had the named number 7. At number 8 only the consumer can.
        short = execute("--once", "--rewind-to", named, cursor_file="short.cursor", command=["true"])
        self.assertIn(f"{named} is not common", world.publisher(*short).finish(7))
        wrong = world.publisher(*execute("--rewind-to", named))
        wait_for("the consumer's refusal", lambda: "gap before" in wrong.output())
        wrong.stop()
        self.assert_chain(world.applied(), abandoned)
        world.publisher(*nats.sink("--once", "--rewind-to", named)).finish()

        (world.directory / "exec.cursor").unlink()
        nats.call("STREAM.PURGE.EVENTS")
        publish("--from", common)
        self.assert_chain(world.applied(), events)
        self.assert_chain(nats.messages(), events[5:], first=common)

        earlier = execute(
            "--once", "--rewind-to", common, cursor_file="short.cursor", command=["sh", "-c", "cat >lines"]
        )
        world.publisher(*earlier).finish()
        lines = (world.directory / "lines").read_text().splitlines()
        self.assert_chain([json.loads(line) for line in lines], events[5:], first=common)

    def test_after_a_rewind_previous_is_an_event_of_the_filter(self):
        world, nats = self.world, Nats(self.world)
        sinks = {410: execute, 840: nats.sink}  # 840 has no event before the backup

        def pay_and_publish(*options):
            for ledger, sink in sinks.items():
                world.pay(2, ledger=ledger)
                world.publisher(*sink("--once", "--ledger", ledger, *options), LEDGER="410").finish()

        world.pay(3, ledger=410)
        world.pay(9)
        world.jangbu("backup", "run", "backup", "--unencrypted")
        common = world.events()[-1]["cursor"]
        pay_and_publish("--from", "start")
        world.restore("backup", node=2)
        pay_and_publish("--rewind-to", common)
        self.assert_chain(world.applied(), world.events(410), ledger=410)
        self.assert_chain(nats.messages()[2:], world.events(840), ledger=840)


class Guide(Case):
    def test_its_commands_deliver_to_every_sink(self):
        world, nats = self.world, Nats(self.world)
        # librdkafka's mock cluster lives as long as this client, and announces its addresses in the log.
        mock = ["-b", "unused", "-X", "test.mock.num.brokers=3", "-d", "mock"]
        kafka = world.spawn("kcat", "-C", *mock, "-t", "events", "-p", 0)
        brokers = wait_for("the mock cluster", lambda: re.search(r"bootstrap\.servers=(\S+)\n", kafka.output()))[1]
        world.pay(250)
        world.spawn("bash", "-euc", commands(GUIDE), PORT=str(free_port()), NATS=nats.url, BROKERS=brokers).finish()

        events = world.events()
        self.assert_chain(world.applied(), events)
        self.assert_chain(nats.messages(), events)
        read = ["kcat", "-C", "-b", brokers, "-t", "events", "-p", "0", "-e", "-q", "-X", "fetch.wait.max.ms=10"]
        topic = subprocess.run(read, check=True, stdout=subprocess.PIPE, timeout=60).stdout
        self.assert_chain([json.loads(line) for line in topic.splitlines()], events)

    def test_its_consumer_applies_an_undone_event_only_after_the_operator_allows_it(self):
        world = self.world

        def consume(*links, code=0):
            lines = [
                json.dumps(dict(previous=previous, cursor=cursor, ledger_filter=0)) + "\n" for previous, cursor in links
            ]
            (world.directory / "batch").write_text("".join(lines))
            output = world.spawn("sh", "-c", "python3 consumer.py <batch").finish(code)
            return [message["cursor"] for message in world.applied()], output

        lost = ("1-2", "2-3")
        consume(("0-0", "0-1"), ("0-1", "1-2"), lost)
        consume(("1-2", "2-4"), ("2-4", "3-5"))
        cursors, output = consume(lost, code=1)
        self.assertEqual(cursors, ["0-1", "1-2", "2-4", "3-5"])
        self.assertIn("RuntimeError: undone before: 2-3", output)

        with contextlib.closing(sqlite3.connect(world.directory / "events.db")) as database, database:
            database.execute(re.search(r"`(DELETE .*?)`", GUIDE)[1])
        self.assertEqual(consume(lost)[0], ["0-1", "1-2", "2-3"])

    def test_its_receiver_refuses_a_gap_and_another_filter(self):
        world, port = self.world, free_port()
        world.pay(3)
        receiver = world.spawn("python3", "receiver.py", port)
        wait_for("the receiver", lambda: is_listening(port))
        cases = {
            "gap before": ["--from", world.events()[0]["cursor"]],
            "another filter": ["--from", "start", "--ledger", 700],
        }
        for refusal, options in cases.items():
            publisher = world.publisher(*webhook(f"http://127.0.0.1:{port}/events", *options, cursor_file=refusal))
            wait_for("a refusal", lambda: "sink failed" in publisher.output() or world.applied())
            self.assertIn("status 500", publisher.output())
            self.assertIn(f"RuntimeError: {refusal}", receiver.output())
        self.assertEqual(world.applied(), [])
