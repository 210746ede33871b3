"""Measures jangbu-publish on three local nodes with TLS. The receivers only note when events arrive."""

import contextlib
import json
import os
import re
import threading
import time
from pathlib import Path

from harness import free_port, wait_for
from sinks import Nats, Publishing, execute, webhook

RATE, SECONDS = 200, int(os.environ.get("DURATION_S", 20))
BACKLOG = int(os.environ.get("PAYMENTS", 100_000))


def load(world, seconds):
    return json.loads(world.jangbu("load", "--rate", RATE, "--duration", f"{seconds}s", "--clients", 1))


def drain(bodies, note):
    def run():
        with contextlib.suppress(OSError):  # the sink has ended
            for body in bodies:
                note(body)

    threading.Thread(target=run, daemon=True).start()


def ignore(_):
    pass


def webhook_sink(world, name, note):
    url = world.receiver(lambda _, body: note(body) or 204)
    return lambda *options: webhook(url, *options, cursor_file=name)


def exec_sink(world, name, note):
    """The command copies its input into a named pipe."""
    pipe = world.directory / f"{name}.pipe"
    os.mkfifo(pipe)
    lines = open(os.open(pipe, os.O_RDWR), "rb")  # as a writer too, so that no command's end is the file's
    drain(lines, note)
    return lambda *options: execute(*options, cursor_file=name, command=["dd", f"of={pipe}", "bs=64K", "status=none"])


def nats_sink(world, _, note):
    """An event arrives when a consumer of the stream has it."""
    nats = Nats(world)
    if note is not ignore:
        drain(nats.reader()(10**9), note)
    return nats.sink


def latency(world, make_sink):
    """Returns p50 and p99 in ms, from an event's timestamp to its arrival."""
    arrivals = []
    sink = make_sink(world, f"{make_sink.__name__}-latency", lambda body: arrivals.append((time.time_ns(), body)))
    publisher = world.publisher(*sink("--from", world.now()))
    wait_for("a first event", lambda: world.pay(1) or arrivals)
    started = time.time_ns()
    count = load(world, SECONDS)["transfers_acknowledged"]

    def delays():
        stamps = (
            (at, int(stamp)) for at, body in list(arrivals) for stamp in re.findall(rb'"cursor":"\d+-(\d+)"', body)
        )
        found = sorted((at - stamp) / 1e6 for at, stamp in stamps if stamp > started)
        return len(found) >= count and found

    found = wait_for("all events", delays)
    publisher.stop()
    return found[len(found) // 2], found[len(found) * 99 // 100]


def catch_up(world, make_sink):
    """Returns events per second, from the publisher's start to its exit, when the sink has acknowledged all."""
    sink = make_sink(world, f"{make_sink.__name__}-catch-up", ignore)
    started = time.monotonic()
    world.publisher(*sink("--from", "start", "--once")).finish()
    return BACKLOG / (time.monotonic() - started)


def dead_sink(world):
    print(f"\ndead sink, interleaved runs of {SECONDS // 2} s: payments' p50 and p99 in ms; the publisher's RSS")
    port = free_port()

    def run(name, publisher=None):
        pay, memory = load(world, SECONDS // 2)["pay"], ""
        if publisher:
            publisher.check_running()
            memory = re.search(r"VmRSS:\s*(.*)", Path(f"/proc/{publisher.child.pid}/status").read_text())[1]
        print(f"{name:14}{pay['p50_ms']:8.1f}{pay['p99_ms']:8.1f}  {memory}", flush=True)

    for _ in range(2):
        run("no publisher")
        publisher = world.publisher(*webhook(f"http://127.0.0.1:{port}/events", "--from", "start"))
        for _ in range(3):
            run("dead sink", publisher)
        publisher.stop()
    run("no publisher")


def test_catching_up_latency_and_the_cost_of_a_dead_sink():
    with Publishing(nodes=3) as world:
        sinks = {"webhook": webhook_sink, "nats": nats_sink, "exec": exec_sink}
        world.pay(BACKLOG)
        print(f"catching up with {BACKLOG:,} events: events/s")
        for name, sink in sinks.items():
            print(f"{name:14}{catch_up(world, sink):8,.0f}", flush=True)
        print(f"\ncommit to sink at {RATE} payments/s for {SECONDS} s: p50 and p99 in ms")
        for name, sink in sinks.items():
            print("{:14}{:8.1f}{:8.1f}".format(name, *latency(world, sink)), flush=True)
        dead_sink(world)
