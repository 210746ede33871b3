"""Auto scaling of the voucher service and of read replicas, by real HorizontalPodAutoscalers.

The load is calibrated against one pod, so the tests don't depend on the speed of the machine or of the binaries.
"""

import json
import time
import unittest

from kube import Release, is_ready, metrics, needs_own_cluster, wait_for
from vouchers import Vouchers

REPLICA_CPU_MILLIS = 100
VALUES = {
    # A request is also a pod's weight in the CPU scheduler. With it, the other pods can't starve the voters.
    "voters": {"resources": {"requests": {"cpu": "700m"}}},
    "readReplicas": {
        "enabled": True,
        "minReplicas": 1,
        "maxReplicas": 1,
        "scaleDownStabilizationSeconds": 0,
        "resources": {"requests": {"cpu": f"{REPLICA_CPU_MILLIS}m", "memory": "256Mi"}, "limits": {"cpu": "200m"}},
    },
}

#: A rush rises to ten times its start within RISE_S, and stays at its peak for PEAK_S.
RISE_S = 100
PEAK_S = 20
#: The peak of a rush, as a multiple of what one pod of the voucher service can serve.
PEAK_PODS = 1.5
VOUCHER_PODS_MAX = 5
REPLICAS_MAX = 3
#: A rate is measured over this time.
SAMPLE_S = 8


def ready(namespace, component):
    return [pod for pod in namespace.pods(component) if is_ready(pod)]


def total(pod, *parts):
    """Returns the sum of a pod's samples that have all these parts in their name and labels."""
    return sum(value for name, value in metrics(pod).items() if all(part in name for part in parts))


def balances_read(node):
    return total(node, "jangbu_calls_total", 'method="lookup_accounts"', 'code="Ok"')


def wait_for_connections(replica):
    """Waits for so many reads at the only replica that their client has opened all of its connections."""
    before = balances_read(replica)
    wait_for("reads at the replica", lambda: balances_read(replica) > before + 100)


def rates(read_counters):
    """Returns how much each of some counters rises in a second."""
    before = read_counters()
    began = time.monotonic()
    time.sleep(SAMPLE_S)
    after = read_counters()
    return [(new - old) / (time.monotonic() - began) for old, new in zip(before, after, strict=True)]


def report(text):
    print(f"\n  {text}", end=" ", flush=True)


class Scaling(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.release = cls.enterClassContext(Release("scaling", VALUES))
        cls.release.install()
        cls.vouchers = cls.enterClassContext(Vouchers(cls.release))
        cls.vouchers.install()

    def setUp(self):
        self.allow_voucher_pods(1)
        self.set_replicas(1)
        wait_for("one pod of the voucher service", lambda: len(self.vouchers.pods("vouchers")) == 1)

    def test_added_replicas_serve_an_existing_client_and_leave_without_a_failed_call(self):
        with self.release.under_load("replicas come and go"), self.vouchers.gateway(lambda _: 50) as gateway:
            first = ready(self.release, "replica")[0]
            wait_for_connections(first)

            began = time.monotonic()
            self.set_replicas(3)
            time_left_s = 120 - (time.monotonic() - began)
            shares = wait_for("a fifth of the reads at each replica", lambda: self.fair_shares(gateway), time_left_s)
            report(f"after {time.monotonic() - began:.0f} s, the replicas serve {shares} of the reads")

            members = self.replica_ids()
            self.release.kubectl("delete", "pod", first["metadata"]["name"], "--force", "--grace-period=0")
            self.check_cluster()
            wait_for("the removal of the deleted replica", lambda: members - self.replica_ids())
            self.set_replicas(1)
        self.assertEqual(gateway.failures(), {})

    @needs_own_cluster("its timing depends on the stand-in for metrics-server")
    def test_a_tenfold_load_is_served_by_scaling_out_and_scaling_in_fails_no_call(self):
        # Every replica applies every payment. With few payments, a replica's CPU usage follows its reads.
        with self.release.under_load("two rushes", rate=2):
            start = self.capacity() * PEAK_PODS / 10
            report(f"the load rises from {start:.0f} to {10 * start:.0f} calls a second")
            fixed = self.rush("without auto scaling", start)

            self.enable_auto_scaling(start)
            scaled = self.rush("with auto scaling", start)
            peak = self.pod_counts()
            self.assertGreater(min(peak), 1, "the service and the replicas must both scale out")

            with self.vouchers.gateway(lambda _: start / 4) as quiet:
                wait_for("fewer pods of the service", lambda: len(self.vouchers.pods("vouchers")) < peak[0])
                wait_for("fewer replicas", lambda: len(self.replica_ids()) < peak[1])
            self.summarize("while scaling in", quiet)
        self.vouchers.audit()
        self.assertEqual(quiet.failures(), {})
        self.assertLess(fixed.share_ok("inquiry"), 0.98, "the rush must overload one pod")
        self.assertGreater(scaled.share_ok("inquiry"), fixed.share_ok("inquiry"))

    def check_cluster(self):
        self.release.jangbu("cluster", "health")
        self.release.jangbu("verify", "--timeout=60s")

    def replica_ids(self):
        members = self.release.jangbu("member", "list")["members"]
        return {member["node_id"] for member in members if member["read_replica"]}

    def pod_counts(self):
        return len(ready(self.vouchers, "vouchers")), len(ready(self.release, "replica"))

    def set_replicas(self, count):
        """Fixes the number of replicas, and waits until pods and members have followed."""
        self.release.upgrade({"readReplicas": {"minReplicas": count, "maxReplicas": count}})
        self.check_cluster()
        wait_for(f"{count} replicas", lambda: len(ready(self.release, "replica")) == len(self.replica_ids()) == count)

    def fair_shares(self, gateway):
        """Returns each replica's share of the gateway's inquiries as text. Fails if a share is below a fifth."""
        replicas = ready(self.release, "replica")
        inquiries, *reads = rates(lambda: [gateway.outcomes["inquiry"]["ok"], *map(balances_read, replicas)])
        shares = [rate / inquiries for rate in reads]
        self.assertEqual([share >= 1 / 5 for share in shares], [True] * 3, shares)
        return ", ".join(f"{share:.0%}" for share in shares)

    def allow_voucher_pods(self, count):
        """Sets the autoscaler's maximum, and shortens its wait before it scales in."""
        spec = {"maxReplicas": count, "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}}}
        self.vouchers.kubectl("patch", "hpa", "vouchers", "--patch", json.dumps({"spec": spec}))

    def enable_auto_scaling(self, start):
        """Lets both autoscalers add pods. A replica's target is a little above its CPU usage at the rate `start`."""
        replica = ready(self.release, "replica")[0]
        wait_for("the end of the last rush in the autoscalers' metrics", lambda: self.voucher_utilization() < 50)
        with self.vouchers.gateway(lambda _: start):
            wait_for_connections(replica)
            [cores] = rates(lambda: [total(replica, "process_cpu_seconds_total")])
        utilization = 100 * 1000 * cores / REPLICA_CPU_MILLIS
        self.release.upgrade(
            {"readReplicas": {"maxReplicas": REPLICAS_MAX, "targetCPUUtilization": round(1.2 * utilization)}}
        )
        self.allow_voucher_pods(VOUCHER_PODS_MAX)

    def voucher_utilization(self):
        status = self.vouchers.get("horizontalpodautoscalers.v1.autoscaling", "vouchers")["status"]
        self.assertIn("currentCPUUtilizationPercentage", status)
        return status["currentCPUUtilizationPercentage"]

    def capacity(self):
        """Returns the inquiries a second that the voucher service answers when it is saturated."""
        with self.vouchers.gateway(lambda _: 5_000, calls_max=200) as gateway:
            [rate] = rates(lambda: [gateway.outcomes["inquiry"]["ok"]])
        return rate

    def rush(self, title, start):
        """Runs a rush from the rate `start`, and returns its gateway."""
        before = self.balances_read_at_voters()
        with self.vouchers.gateway(lambda seconds: start * (1 + 9 * min(seconds / RISE_S, 1))) as gateway:
            time.sleep(RISE_S + PEAK_S)
        self.summarize(title, gateway)
        report(f"  lookups that the voters answered: {self.balances_read_at_voters() - before:.0f}")
        return gateway

    def balances_read_at_voters(self):
        return sum(map(balances_read, self.release.pods("voter")))

    def summarize(self, title, gateway):
        pods, replicas = self.pod_counts()
        report(f"{title}, ending with {pods} pod(s) of the service and {replicas} replica(s):")
        for kind, outcomes in gateway.outcomes.items():
            report(f"  {kind}: {gateway.share_ok(kind):.2%} successful, {dict(outcomes)}")
