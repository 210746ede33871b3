"""Helpers for tests on the Kubernetes of run.sh: namespaces, releases of the chart, and a load.

The tests resolve the names of Services, and reach Services and pods directly. They run on the Kubernetes that run.sh
starts, or on an existing cluster. Mark a test that works only on the former with `needs_own_cluster`.

    with Release("example", {"readReplicas": {"enabled": True}}) as release:
        release.install()
        with release.under_load("a restart"):
            release.kubectl("delete", "pod", "jangbu-1")
"""

import atexit
import base64
import contextlib
import json
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest
import urllib.request
from pathlib import Path

from harness import ROOT, Process, run

if "KUBECONFIG_IS_FOR_TESTS" not in os.environ:
    raise RuntimeError("these tests would change the cluster of your current context: use tests/kubernetes/run.sh")

CHART = ROOT / "ops/deploy/helm"
#: Whether this is the Kubernetes that run.sh starts, whose processes and files the tests can see.
IS_OWN_CLUSTER = "STATE" in os.environ
LOCAL_REPOSITORY = "localhost/jangbu"
REPOSITORY = os.environ.get("REPOSITORY", LOCAL_REPOSITORY)
IMAGE = f"{REPOSITORY}:test"
#: The same image under another tag, to which a test can upgrade.
NEXT_IMAGE = f"{REPOSITORY}:next"
PULL_POLICY = "Never" if REPOSITORY == LOCAL_REPOSITORY else "IfNotPresent"
#: The image has curl outside of the PATH, because the chart must work without it.
CURL = "/opt/test/curl"
PATIENCE_S = 240

#: Exit codes of `jangbu`.
UNHEALTHY = 3
UNAVAILABLE = 4

#: The values of every release, over those of values-small.yaml.
VALUES = {
    "image": {"repository": REPOSITORY, "tag": "test", "pullPolicy": PULL_POLICY},
    "voters": {"spread": "zones"},
}

#: The security context of a container that meets the "restricted" Pod Security Standard.
RESTRICTED = {
    "runAsNonRoot": True,
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "seccompProfile": {"type": "RuntimeDefault"},
}

#: A shell script that kills the first process of the container whose id is $0. It must see the node's processes.
KILL_SCRIPT = r"""
for cgroup in $(grep -ls "$0" /proc/[0-9]*/cgroup); do
    process=${cgroup%/cgroup}
    if grep -qsE '^NSpid:.*\s1$' "$process/status"; then
        kill -KILL "${process#/proc/}"
        exit
    fi
done
echo "the container $0 has no process" >&2
exit 1
"""


def needs_own_cluster(reason):
    """Returns a decorator that skips a test or a class on an existing cluster."""
    return unittest.skipUnless(IS_OWN_CLUSTER, f"needs the Kubernetes of run.sh: {reason}")


def own_address():
    """Returns the address at which pods reach a server that a test has started."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        probe.connect(("kubernetes.default.svc", 443))  # selects a route, and sends nothing
        return probe.getsockname()[0]


@contextlib.contextmanager
def paused_dns():
    """Pauses CoreDNS, so that every lookup times out, also in the tests. Needs the Kubernetes of run.sh."""
    pid = int((Path(os.environ["STATE"]) / "dns.pid").read_text())
    lookup = ["env", "RES_OPTIONS=timeout:1 attempts:1", "getent", "ahostsv4", "kubernetes.default.svc.cluster.local."]
    wait_for("a successful lookup", lambda: run(*lookup))
    os.kill(pid, signal.SIGSTOP)
    try:
        run(*lookup, code=None)  # must fail
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


def wait_for(what, condition, patience_s=PATIENCE_S):
    """Polls until `condition` returns something true, and returns that. A failed call counts as false."""
    deadline = time.monotonic() + patience_s
    while True:
        failure = None
        try:
            if value := condition():
                return value
        except (AssertionError, OSError) as error:
            failure = error
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}") from failure
        time.sleep(1)


def is_ready(pod):
    """Returns whether a pod is ready, and isn't being deleted."""
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def metrics(pod, port=7402):
    """Returns the samples of a pod's metrics port, by name and labels."""
    assert "podIP" in pod["status"], f"{pod['metadata']['name']} has no address yet"
    url = f"http://{pod['status']['podIP']}:{port}/metrics"
    if IS_OWN_CLUSTER:
        with urllib.request.urlopen(url, timeout=10) as response:
            text = response.read().decode()
    else:
        # The cluster may enforce the chart's NetworkPolicy, so the pod itself asks.
        in_pod = ["kubectl", "--namespace", pod["metadata"]["namespace"], "exec", pod["metadata"]["name"], "--"]
        text = run(*in_pod, CURL, "--fail", "--silent", "--max-time=10", url).stdout
    samples = re.findall(r"^(\w.*) (\S+)$", text, re.M)
    return {name: float(value) for name, value in samples}


def merged(values, changes):
    """Returns `values` with `changes` laid over them, as Helm merges files of values."""
    result = dict(values)
    for key, change in changes.items():
        result[key] = merged(values.get(key, {}), change) if isinstance(change, dict) else change
    return result


class Namespace(contextlib.ExitStack):
    """A new namespace that enforces the "restricted" Pod Security Standard, and a temporary directory.

    Leaving it deletes both, and ends its processes. With KEEP_NAMESPACES=1 the namespace stays for inspection.
    """

    def __init__(self, prefix):
        super().__init__()
        self.name = f"{prefix}-{secrets.token_hex(2)}"

    def __enter__(self):
        atexit.register(self.close)  # also after an interruption
        self.directory = Path(tempfile.mkdtemp())
        self.callback(shutil.rmtree, self.directory, ignore_errors=True)
        self.kubectl("create", "namespace", self.name)
        if not os.environ.get("KEEP_NAMESPACES"):
            self.callback(self.kubectl, "delete", "namespace", self.name, "--wait=false")
        self.kubectl("label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")
        wait_for("the default service account", lambda: self.get("serviceaccount", "default"))
        return self

    def kubectl(self, *words, **options):
        """Runs kubectl in this namespace, and returns its output. The options are those of `harness.run`."""
        return run("kubectl", "--namespace", self.name, *words, **options).stdout

    def get(self, *words):
        """Returns the parsed JSON of `kubectl get`."""
        return json.loads(self.kubectl("get", *words, "--output=json"))

    def apply(self, manifest):
        """Applies a manifest, which is a dictionary or YAML text."""
        text = manifest if isinstance(manifest, str) else json.dumps(manifest)
        self.kubectl("apply", "--filename=-", input=text)

    def pods(self, component):
        """Returns the pods that have this value of the label app.kubernetes.io/component."""
        return self.get("pods", f"--selector=app.kubernetes.io/component={component}")["items"]

    def secret(self, name):
        """Returns the texts in a Secret, by key."""
        return {key: base64.b64decode(value).decode() for key, value in self.get("secret", name)["data"].items()}

    def put_secret(self, name, texts):
        self.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": texts})

    def start_pod(self, name, files, service_account="default"):
        """Starts an idle pod for `kubectl exec`, which has these texts as files in its working directory."""
        self.put_secret(name, files)
        self.start_pod_with_volume(name, {"secret": {"secretName": name}}, service_account)

    def start_pod_with_volume(self, name, volume, service_account="default"):
        """Starts an idle pod for `kubectl exec`, which has this volume as its working directory."""
        container = {
            "name": name,
            "image": IMAGE,
            "command": ["sleep", "infinity"],
            "workingDir": "/files",
            "securityContext": RESTRICTED,
            "volumeMounts": [{"name": "files", "mountPath": "/files"}],
        }
        spec = {
            "containers": [container],
            "volumes": [{"name": "files"} | volume],
            "serviceAccountName": service_account,
            "terminationGracePeriodSeconds": 1,
        }
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        wait_for(f"the pod {name}", lambda: is_ready(self.get("pod", name)))

    def kill_container(self, pod, container):
        """Sends SIGKILL to the main process of a running container, as the OOM killer would. The arguments are names.

        The pod stays, and the kubelet restarts the container. This function doesn't wait for the restart. On an
        existing cluster the signal comes some seconds late, because a pod has to start on the node first.
        """

        def running_container_id():
            status = self.get("pod", pod)["status"]
            for each in status.get("containerStatuses", []) + status.get("initContainerStatuses", []):
                if each["name"] == container and "running" in each["state"]:
                    return each["containerID"].partition("://")[2]
            raise AssertionError(f"the container {container} of the pod {pod} isn't running")

        if IS_OWN_CLUSTER:
            run("sh", "-c", KILL_SCRIPT, running_container_id())
            return
        with Namespace("node-access") as helper:
            helper.start_pod_on_node("shell", self.get("pod", pod)["spec"]["nodeName"])
            helper.kubectl("exec", "shell", "--", "sh", "-c", KILL_SCRIPT, running_container_id())

    def start_pod_on_node(self, name, node):
        """Starts an idle pod of root that sees a node's processes. This namespace is then no longer restricted."""
        self.kubectl("label", "namespace", self.name, "--overwrite", "pod-security.kubernetes.io/enforce=privileged")
        container = {
            "name": name,
            "image": IMAGE,
            "command": ["sleep", "infinity"],
            "securityContext": {"runAsUser": 0, "capabilities": {"drop": ["ALL"], "add": ["KILL"]}},
        }
        spec = {"containers": [container], "nodeName": node, "hostPID": True, "terminationGracePeriodSeconds": 1}
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        wait_for(f"the pod {name}", lambda: is_ready(self.get("pod", name)))

    def spawn(self, *command, **environment):
        """Starts a background process in the temporary directory."""
        process = Process(self.directory, command, os.environ | environment)
        self.callback(process.stop)
        return process

    @contextlib.contextmanager
    def explaining_failure(self):
        """Prints the namespace's pods, warnings and logs if the block fails."""
        try:
            yield
        except Exception:
            logs = "logs --selector=app.kubernetes.io/component --all-containers --prefix --ignore-errors --tail=15"
            for command in ("get pods,persistentvolumeclaims", "events --types=Warning", logs):
                subprocess.run(["kubectl", "--namespace", self.name, *command.split()], timeout=PATIENCE_S)
            raise


class Release(Namespace):
    """A namespace for the release `jangbu` of the chart."""

    def __init__(self, prefix, values=None):
        super().__init__(prefix)
        self.values = merged(VALUES, values or {})
        self.earlier_values = None

    @property
    def voters_count(self):
        return self.values["voters"].get("count", 3)

    @property
    def endpoints(self):
        """The voters' gRPC addresses, separated by commas."""
        return ",".join(f"jangbu-{ordinal}.{self.name}.svc:7400" for ordinal in range(1, self.voters_count + 1))

    def helm(self, verb, *words, code=0):
        """Runs `helm install`, `upgrade` or `template` with the release's values, and returns its output."""
        values = ["--values", CHART / "values-small.yaml", "--values=-"]
        command = ["helm", verb, "jangbu", CHART, "--namespace", self.name, *values, *words]
        return run(*command, input=json.dumps(self.values), code=code).stdout

    def install(self):
        """Runs `helm install --wait`, and returns its output, which includes the chart's notes."""
        with self.explaining_failure():
            return self.helm("install", "--wait", f"--timeout={PATIENCE_S}s")

    def change_values(self, changes):
        self.earlier_values = self.values
        self.values = merged(self.values, changes)

    def upgrade(self, changes):
        """Changes values by `helm upgrade`, and doesn't wait for the pods."""
        self.change_values(changes)
        self.helm("upgrade")

    def upgrade_and_wait(self, changes):
        self.change_values(changes)
        self.helm("upgrade", "--wait", f"--timeout={PATIENCE_S}s")

    def upgrade_and_fail(self, changes, timeout_s):
        """Changes values by `helm upgrade --wait`, which must fail. The objects keep the new values."""
        self.change_values(changes)
        self.helm("upgrade", "--wait", f"--timeout={timeout_s}s", code=1)

    def roll_back(self):
        """Undoes the last upgrade by `helm rollback --wait`."""
        self.values = self.earlier_values
        run("helm", "rollback", "jangbu", "--namespace", self.name, "--wait", f"--timeout={PATIENCE_S}s")

    def wait_for_controller(self):
        """Restarts the controller, and waits until it finds the cluster as the values and the Secrets describe it."""
        self.kubectl("rollout", "restart", "deploy/jangbu-controller")
        self.kubectl("rollout", "status", "deploy/jangbu-controller", f"--timeout={PATIENCE_S}s")

    def has_warning(self, reason, *phrases):
        """Returns whether the controller has reported an Event with this reason and all these phrases."""
        events = self.get("events", f"--field-selector=type=Warning,reason={reason}")["items"]
        return any(all(phrase in event["message"] for phrase in phrases) for event in events)

    def evict(self, pod):
        """Evicts a pod, as `kubectl drain` does, and waits until its successor is ready."""
        uid = self.get("pod", pod)["metadata"]["uid"]
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{self.name}/pods/{pod}/eviction"
        wait_for("the eviction", lambda: self.kubectl("create", "--raw", path, "--filename=-", input=eviction))
        wait_for("the new pod", lambda: (new := self.get("pod", pod))["metadata"]["uid"] != uid and is_ready(new))

    def jangbu(self, *words, code=0):
        """Runs `jangbu` with the admin's present certificate, and returns its parsed JSON."""
        for name, text in self.secret("jangbu-client-admin").items():
            (self.directory / name).write_text(text)
            (self.directory / name).chmod(0o600)
        access = ["--endpoints", self.endpoints, "--ca=ca.crt", "--cert=tls.crt", "--key=tls.key"]
        output = run("jangbu", *access, "--output=json", *words, code=code, cwd=self.directory).stdout
        return json.loads(output) if output else None

    def token(self, role="writer", ledgers="all"):
        """Creates a token, and returns the path of its file. The CA is in ca.crt beside it."""
        file = self.directory / f"test-{secrets.token_hex(4)}"
        self.jangbu("token", "create", file.name, "--role", role, "--ledgers", ledgers, "--out", file)
        return file

    def toolbox(self, *words):
        """Runs `jangbu` in the toolbox, as the guide does, and returns its parsed JSON."""
        return json.loads(self.kubectl("exec", "deploy/jangbu-toolbox", "--", "jangbu", "--output=json", *words))

    def members(self):
        """Returns whether each member of the cluster votes, by its id."""
        return {member["node_id"]: member["voter"] for member in self.jangbu("member", "list")["members"]}

    def controller_state(self):
        return json.loads(self.secret("jangbu-controller")["state.json"])

    def controller_metrics(self):
        running = [pod for pod in self.pods("controller") if pod["status"]["phase"] == "Running"]
        assert running, "no controller is running"
        return metrics(running[0])

    def problems_count(self, reason):
        """Returns how many problems the controller reports with this reason."""
        return self.controller_metrics().get(f'jangbu_controller_problems{{reason="{reason}"}}', 0)

    def lose_volumes(self, *pods):
        """Deletes the claims of these voters, and then their pods, as the guide does."""
        self.kubectl("delete", "pvc", *(f"data-{pod}" for pod in pods), "--wait=false")
        self.kubectl("delete", "pod", *pods, "--ignore-not-found")

    def health(self):
        """Returns the report of `jangbu cluster health`, and fails if it has a problem."""
        return self.jangbu("cluster", "health")

    def resume_writes(self, in_backup_pod=False):
        """Checks that writes are suspended, as they are after a recovery or a restore, and resumes them.

        After a recovery that has read a backup, the command must list that backup, which only the backup's pod can do.
        """
        report = self.jangbu("cluster", "health", code=UNHEALTHY)
        assert report["suspension"]["writes_suspended"], report
        self.jangbu("account", "create", "--ledger=800", "--code=1", "--timeout=2s", code=UNAVAILABLE)
        if not in_backup_pod:
            self.toolbox("resume", "writes")
            return
        token = self.toolbox("token", "create", "resume", "--role=operator", "--ledgers=all", "--expires=1h")["token"]
        in_pod = ["exec", "--stdin", "deploy/jangbu-backup", "--"]
        self.kubectl(*in_pod, "sh", "-c", "umask 077; cat > /tmp/token", input=token)
        self.kubectl(*in_pod, "jangbu", "resume", "writes", "--token-file=/tmp/token", input="")

    def wait_for_ready_voters(self):
        wait_for("ready voters", lambda: sum(map(is_ready, self.pods("voter"))) == self.voters_count)

    def wait_until_healthy(self):
        self.wait_for_ready_voters()
        wait_for("a healthy cluster", self.health)

    def verify(self, acknowledged):
        """Checks the cluster, and that it has every transfer in this log of acknowledged transfers."""
        self.jangbu("verify", "--acknowledged", acknowledged, "--timeout=60s")

    @contextlib.contextmanager
    def under_load(self, title, is_outage=False, rate=20):
        """Yields a running `Load`. Afterwards the cluster must become healthy, with no payment lost.

        No payment may fail either, unless the test causes an outage.
        """
        with self.explaining_failure(), contextlib.closing(Load(self, rate)) as load:
            yield load
            self.wait_until_healthy()
            load.wait_for_payments()
            report = load.finish()
            payments = f"{report['transfers_acknowledged']} payments in {report['seconds']:.0f} s"
            print(f"\n  {title}: {payments}, longest pause {load.longest_pause_s:.2f} s", flush=True)
            assert is_outage or not report["failures"], f"payments have failed: {report['failures']}"
            self.verify(load.acknowledged)


def pay_from_another_namespace(release):
    """Pays from a pod of a new namespace: by gRPC and by HTTP, each with a token and with a certificate."""
    payer, payee = (release.toolbox("account", "create", "--ledger=800", "--code=1")["id"] for _ in range(2))
    token = release.toolbox("token", "create", "shop", "--role=writer", "--ledgers=800")["token"]
    ca = release.get("configmap", "jangbu-ca")["data"]
    service = f"jangbu.{release.name}.svc"
    certificate = ["--cert", "tls.crt", "--key", "tls.key"]

    with Namespace("shop") as shop:
        shop.start_pod("client", release.secret("jangbu-client-admin") | ca | {"token": token})
        for credential in (["--token-file=token"], certificate):
            jangbu = ["jangbu", f"--endpoints={service}:7400", "--ca=ca.crt", *credential]
            payment = ["--from", payer, "--to", payee, "--amount=100", "--ledger=800", "--code=1"]
            shop.kubectl("exec", "client", "--", *jangbu, "transaction", "pay", secrets.token_hex(4), *payment)
        for credential in (["--oauth2-bearer", token], certificate):
            curl = [CURL, "--fail-with-body", "--cacert", "ca.crt", *credential]
            url = f"https://{service}.cluster.local:7403/v1/ledgers/800/transactions/{secrets.token_hex(4)}"
            item = {"name": "tea", "amount": "100", "code": 1, "sources": [{"account_id": payer}], "to": payee}
            shop.kubectl("exec", "client", "--", *curl, "-X", "PUT", url, "--json", json.dumps({"items": [item]}))

    transfers = release.jangbu("transfer", "list", "--ledger=800")
    assert [transfer["amount"] for transfer in transfers] == ["100"] * 4, transfers


class Load:
    """A running `jangbu load` of `rate` payments a second, for at most 20 minutes."""

    def __init__(self, release, rate=20):
        token = release.token()
        self.acknowledged = token.with_suffix(".acknowledged")
        access = ["--endpoints", release.endpoints, "--ca=ca.crt", "--token-file", token]
        shape = [f"--rate={rate}", "--clients=3", "--accounts=100", "--duration=20m", "--retry-timeout=60s"]
        self.process = release.spawn("jangbu", "load", *access, *shape, "--ack-log", self.acknowledged, "--output=json")
        self.release = release
        self.wait_for_payments()

    def wait_for_payments(self):
        """Waits until the ledger has a further payment."""

        def newest_payment():
            self.process.check_running()
            return self.release.jangbu("transfer", "list", "--ledger=700", "--reversed", "--limit=1")

        before = wait_for("a payment", newest_payment)
        wait_for("a further payment", lambda: newest_payment() != before)

    def finish(self):
        """Ends the load, and returns its report."""
        self.process.check_running()
        self.process.child.terminate()
        self.process.child.wait(PATIENCE_S)
        output = self.process.output()
        self.report, _ = json.JSONDecoder().raw_decode(output, output.index("{"))
        self.longest_pause_s = self.report["longest_pause"]["ms"] / 1000
        return self.report

    def close(self):
        self.process.stop()
