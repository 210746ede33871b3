"""A cluster with an application that pays continuously, and the Prometheus server that watches all such clusters."""

import contextlib
import json
import os
import subprocess
import threading
import time
import tomllib
import urllib.parse
import urllib.request
import uuid

import jangbu
from harness import PATIENCE_S, ROOT, Process, World, free_port, run, wait_for

LEDGER = 700


class Prometheus(Process):
    """Evaluates the shipped rules, at the scrape interval that the guarantee requires."""

    def __init__(self, directory):
        scrape = dict(job_name="all", scrape_interval="15s", file_sd_configs=[dict(files=["jangbu-*.json"])])
        config = dict(rule_files=[str(ROOT / "ops/deploy/prometheus/alerts.yaml")], scrape_configs=[scrape])
        (directory / "prometheus.yml").write_text(json.dumps(config))
        self.address = f"127.0.0.1:{free_port()}"
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={self.address}"]
        super().__init__(directory, ["prometheus", *options], os.environ)
        wait_for("Prometheus", lambda: self.check_running() or "Server is ready" in self.output())

    def scrape(self, job, addresses):
        (self.directory / f"{job}.json").write_text(json.dumps([dict(targets=addresses, labels=dict(job=job))]))

    def get(self, path):
        with urllib.request.urlopen(f"http://{self.address}/api/v1/{path}", timeout=PATIENCE_S) as response:
            return json.load(response)["data"]

    def query(self, expression):
        """Returns the labels of each series in the result."""
        return [series["metric"] for series in self.get(f"query?query={urllib.parse.quote(expression)}")["result"]]


class Deployment(World):
    """A cluster with TLS, which Prometheus scrapes as a job of its own."""

    def __init__(self, prometheus, name, nodes, options):
        super().__init__(nodes, ["--network", "metro", *options])
        self.prometheus = prometheus
        self.job = f"jangbu-{name}"
        #: The start time of each of the application's calls, and its outcome: `ok` or the name of the error.
        self.calls = []

    def __enter__(self):
        super().__enter__()
        self.certs = self.directory / "jangbu-dev/certs"
        for account_id in (1, 2):
            self.jangbu("account", "create", "--id", account_id, "--ledger", LEDGER, "--code", 1)
        configs = self.directory.glob("jangbu-dev/node-*/config.toml")
        self.prometheus.scrape(self.job, [tomllib.loads(file.read_text())["listen"]["metrics"] for file in configs])
        return self

    def issue(self, *words, days, expires_in_s=None):
        """Runs `jangbu cert`. With `expires_in_s`, it runs so far in the past that only this much time is left."""
        age_s = 0 if expires_in_s is None else days * 86_400 - expires_in_s
        run("faketime", "-f", f"-{age_s}", "jangbu", "cert", *words, "--days", days, "--renew", "--dir", self.certs)

    def start_application(self, **credentials):
        settings = dict(ca=self.certs / "client-authority.crt", cluster_id=self.cluster_id(), timeout=5, batching=False)
        self.client = self.enter_context(jangbu.Client(self.api_addresses, **settings, **credentials))
        self.enter_context(self.paying(threads_count=1))

    @contextlib.contextmanager
    def paying(self, threads_count):
        """Makes a payment per second on each thread, until the block ends."""
        stopped = threading.Event()

        def keep_paying():
            while not stopped.wait(1):
                self.pay_once()

        threads = [threading.Thread(target=keep_paying, daemon=True) for _ in range(threads_count)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stopped.set()
            for thread in threads:
                thread.join()

    def pay_once(self):
        started = time.monotonic()
        item = jangbu.Item(amount=1, code=1, sources=[jangbu.Source(1)], to=2)
        try:
            self.client.transactions(LEDGER).pay(str(uuid.uuid4()), [item])
            self.calls.append((started, "ok"))
        except jangbu.Error as error:
            self.calls.append((started, type(error).__name__))

    def outcomes_since(self, moment):
        return [outcome for started, outcome in self.calls if started >= moment]

    def wait_for_payment(self):
        now = time.monotonic()
        wait_for("a payment", lambda: "ok" in self.outcomes_since(now), pause_s=0.5)

    def wait_for_failed_payment(self):
        now = time.monotonic()
        wait_for("a failed payment", lambda: set(self.outcomes_since(now)) - {"ok"}, pause_s=0.5)

    def problems(self):
        """Returns the problems that `jangbu cluster health` reports, as one text. It is empty if the command passes."""
        command = ["jangbu", "cluster", "health", "-o", "json"]
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=PATIENCE_S)
        problems = json.loads(done.stdout)["problems"]
        assert bool(problems) == (done.returncode != 0), done
        return "\n".join(problems)

    def pages(self):
        """Returns the summaries of the critical alerts that are firing, by the name of the alert."""
        summaries = {}
        for alert in self.prometheus.get("alerts")["alerts"]:
            labels = alert["labels"]
            if alert["state"] == "firing" and labels["job"] == self.job and labels["severity"] == "critical":
                summaries.setdefault(labels["alertname"], []).append(alert["annotations"]["summary"])
        return summaries

    def all_pages_so_far(self):
        firing = f'ALERTS{{job="{self.job}", severity="critical", alertstate="firing"}}'
        return {labels["alertname"] for labels in self.prometheus.query(f"last_over_time({firing}[1h])")}

    def node_reporting(self, metric):
        """Waits until Prometheus sees this metric above 0, and returns the id of such a node."""
        query = f'{metric}{{job="{self.job}"}} > 0'
        return int(wait_for(metric, lambda: self.prometheus.query(query), pause_s=1)[0]["node"])
