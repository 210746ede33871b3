"""Measures jangbu-tlog on a cluster of three nodes with TLS, with the log in a directory."""

import random
import statistics
import time

from world import Cluster, Log, World

EVENTS_COUNT = 1_000_000
SAMPLES_COUNT = 20


def seconds(work, *arguments):
    started = time.monotonic()
    work(*arguments)
    return time.monotonic() - started


def test_throughput_and_the_time_until_a_receipt():
    with World() as world:
        cluster = Cluster(world, nodes_count=3)
        log = Log(cluster)
        cluster.pay(EVENTS_COUNT)
        for command in [["write"], ["audit", "--full"]]:
            rate = EVENTS_COUNT / seconds(log.run, *command)
            assert log.checkpoint()[0] == EVENTS_COUNT
            print(f"{' '.join(command)}: {rate:,.0f} events/s over {EVENTS_COUNT:,} events")

        log.follow("write", "1s")
        log.follow("audit", "1s")
        latencies = []
        for _ in range(SAMPLES_COUNT):
            time.sleep(random.random())  # or each payment would come right after a round of the auditor
            latencies.append(seconds(log.receipts, "--transfer", cluster.pay()))
        assert len(world.verify(*(world.path / "log-receipts").iterdir())) == SAMPLES_COUNT
        print(
            "from a payment's confirmation to its cosigned receipt, with --interval 1s: "
            f"median {statistics.median(latencies):.2f} s, maximum {max(latencies):.2f} s of {SAMPLES_COUNT}"
        )
