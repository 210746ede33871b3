"""Upgrades three nodes under load, rolls them back, and upgrades them again, as docs/operating/upgrade.md describes.

run.sh starts this test, and names the directories of the two builds.
"""

import json
import os
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from urllib.error import HTTPError

import pytest
from harness import PATIENCE_S, World, run, wait_for


@dataclass
class Build:
    name: str
    directory: Path
    #: Each build's load has a ledger of its own, which shows the progress of that load.
    load_ledger: int


OLD = Build("old", Path(os.environ["OLD_BINARIES"]), load_ledger=701)
NEW = Build("new", Path(os.environ["BINARIES"]), load_ledger=702)

NODES = [1, 2, 3]
#: The log is long enough for a brief restart, and so short that a node which stays away soon needs a snapshot.
SHORT_LOG = [
    "--set=storage.snapshot_after_log_bytes=1048576",
    "--set=storage.log_retention_entries=3000",
    "--set=storage.absent_voter_log_bytes=0",
]
#: How many entries each leader must replicate to all nodes.
ENTRIES_PER_LEADER = 100
#: The default deadline of a library's call. Applications would see a longer pause as an outage.
PAUSE_MS_MAX = 10_000

#: The ledger, the accounts and the amount of the holds that one build makes, and the other build captures.
LEDGER = 700
PAYER = 1
PAYEE = 2
FARE = 2000
#: The payee pays for this refund itself, so its credits don't change.
PAID_BY_REFUND = ["transaction", "refund", "held-by-old", "case-1", "--ledger", LEDGER, "--all", "--paid-by", PAYEE]

#: The first cluster version with declarations and names.
VERSION_WITH_NAMES = 3
#: The newest cluster version.
NEWEST_VERSION = 5
#: An id in the range of named accounts, which the old build doesn't reserve.
UNNAMED = (0x4A424E41 << 80) + 1
DECLARATION = f"""
name = "eur"
number = {LEDGER}
currency = "EUR"
decimals = 2

[accounts]
bank = {{ type = "asset" }}
wallet = {{ type = "liability", key = "text" }}
"""


def test_payments_continue_through_an_upgrade_and_its_rollback(cluster):
    for account in (PAYER, PAYEE):
        cluster.jangbu("account", "create", "--id", account, "--ledger", LEDGER, "--code", 1)
    cluster.jangbu("account", "create", "--id", UNNAMED, "--ledger", LEDGER, "--code", 1, "--reference", "wallet:eve")
    (cluster.directory / "eur.toml").write_text(DECLARATION)
    hold(cluster, "held-by-old")
    cluster.jangbu("load", "--transactions", "--count", 500)
    backup = cluster.spawn(*cluster.command("backup", "run", "backup", "--follow"), JANGBU_BACKUP_UNENCRYPTED="true")
    wait_for("a full backup", lambda: "following its log" in backup.output())
    loads = [Load(cluster, OLD), Load(cluster, NEW)]
    let_each_node_lead(cluster, loads)

    roll_out(cluster, NEW, loads)
    hold(cluster, "held-by-new")
    assert_names_need_finalize(cluster)
    assert_paid_by_needs_finalize(cluster)
    # The nodes remember these positions through the rollback. A node that they stop fails the next upgrade.
    positions = [cluster.data_dir(node) / "log-positions" for node in NODES]
    wait_for("the stored log positions", lambda: all(file.exists() for file in positions))
    roll_out(cluster, OLD, loads)
    capture(cluster, "held-by-new")
    roll_out(cluster, NEW, loads)
    stop_and_verify(loads)
    finish_and_restore(cluster, backup)

    loads = [Load(cluster, OLD), Load(cluster, NEW)]
    let_each_node_lead(cluster, loads)
    finalize(cluster)
    capture(cluster, "held-by-old")
    assert_names_work(cluster)
    cluster.jangbu(*PAID_BY_REFUND)
    assert_old_build_is_refused(cluster)
    let_each_node_lead(cluster, loads)
    stop_and_verify(loads)
    cluster.jangbu("verify", "--deep")

    # This call uses a token that the old build has issued.
    payee = cluster.call_api("GET", f"/v1/accounts/{PAYEE}")["account"]
    assert int(payee["credits_posted"]) == 2 * FARE
    assert int(payee["credits_pending"]) == 0


def test_a_successor_that_the_old_build_made_is_already_armed(cluster):
    if "--old-nodes-destroyed" in run(OLD.directory / "jangbu", "resume", "writes", "--help").stdout:
        pytest.skip("the old build's recoveries are pending too")
    recover_node_1(cluster, OLD)
    cluster.start_node(1, NEW)
    assert_node_2_is_superseded(cluster)


def test_the_old_build_runs_a_pending_successor_which_is_armed_after_the_upgrade(cluster):
    recover_node_1(cluster, NEW)
    cluster.start_node(1, OLD)
    cluster.repeat_until_success("resume", "writes", "--endpoints", cluster.endpoints[0])
    cluster.stop_node(1)
    cluster.start_node(1, NEW)
    assert_node_2_is_superseded(cluster)


def recover_node_1(cluster, build):
    """Stops all nodes, and recovers node 1 with this build's command."""
    for node in NODES:
        cluster.stop_node(node)
    recover = ["recover", cluster.data_dir(1), "--no-backup"]
    preview = json.loads(run(*cluster.command(*recover, build=build), code=7).stdout)
    cluster.jangbu(*recover, "--accept-data-loss-after", preview["last_index"], build=build)


def assert_node_2_is_superseded(cluster):
    cluster.start_node(2, OLD)
    assert "was superseded by cluster" in cluster.nodes.pop(2).finish(1)


def roll_out(cluster, build, loads):
    """Restarts one node after the other with this build. An upgrade and a rollback have the same steps."""
    for node in NODES:
        run(build.directory / "jangbud", "--config", cluster.config_path(node), "--check")
        cluster.jangbu("node", "drain", node)
        cluster.stop_node(node)
        if node == NODES[0]:
            # All other nodes still run the other build, so the snapshot comes from that build.
            start_from_snapshot(cluster, node, build)
        else:
            cluster.start_node(node, build)
        cluster.repeat_until_success("cluster", "health")
        let_each_node_lead(cluster, loads)
        print(f"node {node} runs the {build.name} build, and each node has led since")
    cluster.operator_build = build


def start_from_snapshot(cluster, node, build):
    """Starts a stopped node once the other nodes have purged entries that it lacks."""
    last_index = max(status["last_log_index"] for status in cluster.statuses())
    wait_for("a purge of the log", lambda: cluster.lowest("purged_index") > last_index)
    cluster.start_node(node, build)
    wait_for(f"a snapshot at node {node}", lambda: "installed a snapshot" in cluster.nodes[node].output())


def let_each_node_lead(cluster, loads):
    for node in NODES:
        wait_for(f"payments while node {node} leads", lambda: try_to_lead(cluster, node, loads))


def try_to_lead(cluster, node, loads):
    """Moves the leadership, and waits until all loads and replicas advance. Returns whether the node led throughout."""
    moved = cluster.repeat_until_success("leader", "move", node)
    for load in loads:
        load.wait_for_progress()
    last_index = max(status["last_log_index"] for status in cluster.statuses())
    wait_for("new entries at all nodes", lambda: cluster.lowest("applied_index") >= last_index + ENTRIES_PER_LEADER)
    leader = cluster.repeat_until_success("leader", "show")
    return leader["leader_id"] == node and leader["term"] == moved["term"]


def stop_and_verify(loads):
    for load in loads:
        load.stop()
    for load in loads:
        load.verify()


def finish_and_restore(cluster, backup):
    """Stops the continuous backup when it has caught up, and checks that a restore has the cluster's digest."""
    books = json.loads(cluster.jangbu("verify"))["replicas"]["replicas"][0]
    wait_for("a complete backup", lambda: archived_index(backup) >= books["log_index"])
    backup.child.terminate()
    backup.finish()

    restored = json.loads(cluster.jangbu("backup", "test-restore", "backup"))
    assert restored["digest"] == books["digest"]


def archived_index(backup):
    """Returns the last log index that the continuous backup has reported as archived."""
    backup.check_running()
    indexes = re.findall(r'"archived_to": ?(\d+)', backup.output())
    return int(indexes[-1]) if indexes else 0


def assert_names_need_finalize(cluster: "Cluster") -> None:
    refused = run(*cluster.command("ledger", "apply", "eur.toml"), cwd=cluster.directory, code=None)
    assert "jangbu upgrade finalize" in refused.stdout + refused.stderr
    with pytest.raises(HTTPError, match="jangbu upgrade finalize"):
        cluster.call_api("GET", "/v1/ledgers/eur/accounts/wallet:alice")


def assert_paid_by_needs_finalize(cluster: "Cluster") -> None:
    refused = run(*cluster.command(*PAID_BY_REFUND), cwd=cluster.directory, code=None)
    assert "jangbu upgrade finalize" in refused.stdout + refused.stderr


def assert_names_work(cluster: "Cluster") -> None:
    """Pays a named wallet, and the old build's account in the range of named ids, which has no name."""
    cluster.jangbu("ledger", "apply", "eur.toml")
    for payee in ("wallet:eve", UNNAMED):
        item = ["--amount", "5.00", "--from", "bank", "--to", payee, "--code", 1]
        cluster.jangbu("transaction", "pay", f"top-up:{payee}", "--ledger", "eur", *item)

    wallet = cluster.call_api("GET", "/v1/ledgers/eur/accounts/wallet:eve")["account"]
    assert (wallet["name"], wallet["credits_posted"]) == ("wallet:eve", "500")
    unnamed = cluster.call_api("GET", f"/v1/accounts/{UNNAMED}")["account"]
    assert (unnamed.get("name"), unnamed["credits_posted"]) == (None, "500")


def assert_old_build_is_refused(cluster: "Cluster") -> None:
    """Starts the old build on a node's directory, and then the new build, which must find the directory intact."""
    node = NODES[-1]
    cluster.jangbu("node", "drain", node)
    cluster.stop_node(node)
    refused = run(OLD.directory / "jangbud", "--config", cluster.config_path(node), *SHORT_LOG, code=None)
    expected = f"the cluster is at version {NEWEST_VERSION}, but this binary supports only up to"
    assert expected in refused.stdout + refused.stderr
    cluster.start_node(node, NEW)
    cluster.repeat_until_success("cluster", "health")


def finalize(cluster):
    status = json.loads(cluster.jangbu("upgrade", "status"))
    version = max(node["cluster_version_max"] for node in status["nodes"])
    assert status["version_before"] < VERSION_WITH_NAMES
    assert version == NEWEST_VERSION
    finalized = run(*cluster.command("upgrade", "finalize"), "--timeout", "60s", cwd=cluster.directory)
    assert str(UNNAMED) in finalized.stdout + finalized.stderr
    wait_for(f"cluster version {version} at all nodes", lambda: cluster.lowest("cluster_version") == version)
    print(f"the cluster version was {status['version_before']}, and is {version} after finalize")


def hold(cluster, transaction_id):
    item = ["--amount", FARE, "--from", PAYER, "--to", PAYEE, "--code", 1]
    cluster.jangbu("transaction", "hold", transaction_id, "--ledger", LEDGER, *item)


def capture(cluster, transaction_id):
    cluster.jangbu("transaction", "capture", transaction_id, "--ledger", LEDGER, "--all")


@pytest.fixture
def cluster(request):
    """Yields a cluster that runs the old build. After a failure, prints the end of each log."""
    with Cluster() as cluster:
        # `jangbu dev` runs one binary for all nodes, so the test starts the nodes itself.
        cluster.jangbu("dev", "stop")
        for node in NODES:
            cluster.start_node(node, OLD)
        cluster.repeat_until_success("cluster", "health")
        yield cluster
        if request.session.testsfailed:
            print(run("tail", "--lines=20", *sorted(cluster.directory.glob("*.log"))).stdout)


class Cluster(World):
    """A cluster with TLS that the old build creates, and whose nodes can run different builds."""

    def __init__(self):
        super().__init__(nodes=len(NODES))
        #: The build whose `jangbu` the operator uses.
        self.operator_build = OLD
        #: The process of each running node, by node id.
        self.nodes = {}

    def command(self, *words, build=None):
        build = build or self.operator_build
        return [build.directory / "jangbu", *map(str, words), "-o", "json"]

    def jangbu(self, *words, build=None):
        return run(*self.command(*words, build=build), "--timeout", "60s", cwd=self.directory).stdout

    def repeat_until_success(self, *words):
        """Repeats a command that fails while a node starts or catches up, and returns its result."""

        def attempt():
            self.check_nodes_running()
            done = subprocess.run(self.command(*words), cwd=self.directory, capture_output=True, timeout=PATIENCE_S)
            (self.directory / "last-attempt.log").write_bytes(done.stdout + done.stderr)
            return json.loads(done.stdout) if done.returncode == 0 else None

        return wait_for(f"the success of {words}", attempt)

    def config_path(self, node):
        return self.directory / f"jangbu-dev/node-{node}/config.toml"

    def data_dir(self, node):
        return self.directory / f"jangbu-dev/node-{node}/data"

    def spawn(self, binary, *arguments, **environment):
        """Starts a process, and asks the kernel which binary the process runs."""
        process = super().spawn(binary, *arguments, **environment)
        assert Path(f"/proc/{process.child.pid}/exe").samefile(binary)
        return process

    def start_node(self, node, build):
        self.nodes[node] = self.spawn(build.directory / "jangbud", "--config", self.config_path(node), *SHORT_LOG)

    def stop_node(self, node):
        """Stops a node as systemd does."""
        process = self.nodes.pop(node)
        process.child.terminate()
        process.finish()

    def check_nodes_running(self):
        for process in self.nodes.values():
            process.check_running()

    def statuses(self):
        """Returns the status of each running node."""
        self.check_nodes_running()
        nodes = json.loads(self.jangbu("cluster", "status"))
        statuses = [node["status"] for node in nodes if node["status"]]
        assert len(statuses) == len(self.nodes), f"a running node doesn't respond: {nodes}"
        return statuses

    def lowest(self, field):
        """Returns the lowest value that a running node has in this field of its status."""
        return min(status[field] for status in self.statuses())


class Load:
    """Payments, holds and captures from one build's `jangbu load`, with a client for each node."""

    def __init__(self, cluster, build):
        self.cluster = cluster
        self.build = build
        self.ack_log = f"{build.name}.acks"
        (cluster.directory / self.ack_log).unlink(missing_ok=True)
        workload = ["--transactions", "--two-phase", "50%", "--ledger", build.load_ledger, "--clients", len(NODES)]
        command = cluster.command("load", *workload, "--duration", "24h", "--ack-log", self.ack_log, build=build)
        self.process = cluster.spawn(*command)

    def newest_transfer(self):
        self.process.check_running()
        return self.cluster.jangbu("transfer", "list", "--ledger", self.build.load_ledger, "--reversed", "--limit", 1)

    def wait_for_progress(self):
        before = self.newest_transfer()
        wait_for(f"a step of the {self.build.name} load", lambda: self.newest_transfer() != before)

    def stop(self):
        self.process.check_running()
        self.process.child.terminate()
        self.process.finish()

    def verify(self):
        """Checks that no step of the stopped load has failed, and that each exists once. Prints the longest pause."""
        output = self.process.output()
        report = json.loads(output[output.index("{") :])  # a note about the signal precedes the report
        assert report["steps"]["refused"] == {}
        for kind in ("pay", "finish"):
            assert report[kind]["offered"] > 0
            assert report[kind]["answered"] == report[kind]["offered"], report["failures"]

        # The command fails if a step is lost, duplicated or altered, or if the replicas differ.
        verified = json.loads(self.cluster.jangbu("verify", "--acknowledged", self.ack_log, build=self.build))
        steps_count = report["steps"]["acknowledged"]
        assert verified["audit"]["acknowledged_steps"] == steps_count

        pause_ms = report["longest_pause"]["ms"]
        print(f"the {self.build.name} load: {steps_count:,} steps, none failed, longest pause {pause_ms:.0f} ms")
        assert pause_ms < PAUSE_MS_MAX
