"""Tests that no event is lost when a publisher is stopped, a NATS server restarts, or publishers share a sink."""

import os
import re
import select
import signal
import socket

from harness import PATIENCE_S, wait_for
from sinks import GUIDE, Nats, ReplicatedNats, execute, webhook
from test_publish import Case

#: Like kcat with an unreachable broker, this command delivers nothing, and exits with code 0 at a signal.
LIKE_KCAT = """
import os, signal
for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
    signal.signal(number, lambda *_: os._exit(0))
print("pid", os.getpid(), flush=True)
signal.pause()
"""


class Stops(Case):
    def start(self, command):
        """Starts a publisher whose command prints its process id. Returns the publisher and the command's pidfd."""
        publisher = self.world.publisher(*execute("--from", "start", command=command))
        started = wait_for("the command", lambda: re.search(r"^pid (\d+)\n", publisher.output(), re.M))
        pidfd = os.pidfd_open(int(started[1]))
        self.addCleanup(os.close, pidfd)
        return publisher, pidfd

    def assert_next_run_delivers_all(self):
        self.world.publisher(*execute("--once")).finish()
        self.assert_chain(self.world.applied(), self.world.events())

    def test_a_batch_is_sent_again_if_the_publisher_is_signalled_before_its_command(self):
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            if signal.getsignal(number) == signal.SIG_IGN:  # the publisher would inherit that
                continue
            self.world.pay(3)
            publisher, command = self.start(["python3", "-c", LIKE_KCAT])
            publisher.child.send_signal(number)
            wait_for("the shutdown", lambda: "finishing" in publisher.output())
            signal.pidfd_send_signal(command, number)
            publisher.finish()
            self.assert_next_run_delivers_all()

    def test_a_batch_is_sent_again_if_its_command_exits_before_the_publisher_is_signalled(self):
        self.world.pay(3)
        publisher, command = self.start(["python3", "-c", LIKE_KCAT])
        # The publisher is paused, so that it learns of the exit and of its own signal simultaneously.
        publisher.child.send_signal(signal.SIGSTOP)
        signal.pidfd_send_signal(command, signal.SIGTERM)
        self.assertTrue(select.select([command], [], [], PATIENCE_S)[0])
        publisher.child.terminate()
        publisher.child.send_signal(signal.SIGCONT)
        publisher.finish()
        self.assert_next_run_delivers_all()

    def test_a_batch_is_sent_again_if_kcat_is_stopped_while_the_broker_is_silent(self):
        self.world.pay(3)
        broker = self.world.enter_context(socket.create_server(("127.0.0.1", 0)))
        kcat = f"kcat -P -b 127.0.0.1:{broker.getsockname()[1]} -t events -p 0 -d topic"
        publisher, command = self.start(["sh", "-c", f"echo pid $$; exec {kcat}"])
        wait_for("the producer", lambda: "New local topic" in publisher.output())
        publisher.child.terminate()
        signal.pidfd_send_signal(command, signal.SIGTERM)
        publisher.finish()
        self.assert_next_run_delivers_all()

    def test_the_guides_kcat_command_does_not_acknowledge_a_batch_if_only_it_is_signalled(self):
        self.world.pay(3)
        broker = self.world.enter_context(socket.create_server(("127.0.0.1", 0)))
        wrapper = re.search(r"^ +(.*)kcat -P", GUIDE, re.M)[1]
        kcat = f"{wrapper}kcat -P -b 127.0.0.1:{broker.getsockname()[1]} -t events -p 0 -d topic"
        publisher, command = self.start(["sh", "-c", f"echo pid $$; exec {kcat} -X message.timeout.ms=3000"])
        wait_for("the producer", lambda: "New local topic" in publisher.output())
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            signal.pidfd_send_signal(command, number)
        wait_for("the failed delivery", lambda: "exit status: 1" in publisher.output())
        publisher.child.terminate()
        publisher.finish()
        self.assert_next_run_delivers_all()


class Streams(Case):
    def test_all_replicas_keep_every_event_while_a_server_restarts(self):
        world, nats, count = self.world, ReplicatedNats(self.world), 20_000
        world.pay(count)
        follower = 2 if nats.leader() == 1 else 1
        server = nats.servers[follower]
        publisher = world.publisher(*nats.sink("--from", "start", "--once"))

        wait_for("the first events", lambda: nats.replica_count(follower) > 0)
        server.child.terminate()
        server.child.wait(PATIENCE_S)
        wait_for("events that the follower misses", lambda: nats.replica_count(0) > count / 4)
        server.start()
        publisher.finish()

        wait_for("three full replicas", lambda: all(nats.replica_count(index) == count for index in range(3)))
        numbers = [int(message["cursor"].split("-")[0]) for message in nats.messages()]
        self.assertEqual(numbers, list(range(count)))

    def test_no_event_is_stored_after_a_message_of_another_client(self):
        world, nats = self.world, Nats(self.world)
        world.pay(1)
        publisher = world.publisher(*nats.sink("--from", "start"))
        wait_for("the first event", nats.count)
        with socket.create_connection(("127.0.0.1", nats.port), PATIENCE_S) as link:
            link.sendall(b'CONNECT {"verbose":false}\r\nPUB jangbu 2\r\n{}\r\n')
            wait_for("the other message", lambda: nats.count() == 2)
        world.pay(3)
        self.assertIn("was not published by jangbu-publish", publisher.finish(2))
        self.assertEqual(nats.count(), 2)

    def test_a_message_of_another_client_within_a_batch_stops_the_publisher(self):
        world, nats = self.world, Nats(self.world)
        world.pay(20_000)
        with socket.create_connection(("127.0.0.1", nats.port), PATIENCE_S) as link, link.makefile("rb") as received:
            link.sendall(b'CONNECT {"verbose":false}\r\nSUB jangbu 1\r\nUNSUB 1 2\r\nPING\r\n')
            next(line for line in received if line.startswith(b"PONG"))
            publisher = world.publisher(*nats.sink("--from", "start"))
            # The second message is the first that is pipelined.
            messages = (line for line in received if line.startswith(b"MSG"))
            next(messages), next(messages)
            link.sendall(b"PUB jangbu 2\r\n{}\r\n")
            world.pay(1)  # in case the publisher has caught up
            self.assertIn("was not published by jangbu-publish", publisher.finish(2))
        restarted = world.publisher(*nats.sink("--from", "start", "--once"))
        self.assertIn("was not published by jangbu-publish", restarted.finish(2))


class Webhooks(Case):
    def test_requests_have_the_same_id_only_if_they_have_the_same_body(self):
        world, requests = self.world, []

        def respond(request, body):
            requests.append((request.headers["webhook-id"], body))
            return 503 if len(requests) % 2 else 204

        world.pay(1, ledger=840)
        world.pay(1, ledger=410)
        other, event = (event["cursor"] for event in world.events())
        url = world.receiver(respond)
        unfiltered = ["--from", other]
        filtered = ["--from", other, "--ledger", 410]
        reordered = ["--ledger", 410, "--from", other]
        from_start = ["--from", "start", "--ledger", 410]
        for index, options in enumerate((unfiltered, filtered, reordered, from_start)):
            world.publisher(*webhook(url, "--once", *options, cursor_file=f"{index}.cursor")).finish()

        ids, bodies = zip(*requests)
        self.assertEqual(ids[0], f"msg_{event}_{event}_1")
        self.assertEqual((len(set(ids)), len(set(bodies)), len(set(requests))), (3, 3, 3))
