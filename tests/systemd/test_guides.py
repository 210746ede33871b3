"""An operator deploys a cluster on Debian, maintains it under load, and recovers it, by following the guides.

The commands come from the guides. This file adds what the guides describe in prose, such as editing a file, and checks
the results. Each test continues with the machines that the previous test has left.
"""

import json
import re
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

import jangbu
import pytest
from guides import for_node, guide, replace, unit_comment
from harness import ROOT, wait_for
from machines import Machine, Network
from outside import S3_ENDPOINT, Application, Providers

DEPLOY = "operating/deploy.md"
BACKUP = "operating/backup.md"
FIRST_HOSTS = ["node1.example.org", "node2.example.org", "node3.example.org"]
HEALTH = "jangbu cluster health"
TIMERS = [f"jangbu-backup-{job}@main.timer" for job in ("full", "test", "prune")]


class Site:
    """The machines of the deployment guide, and what the operator knows about them."""

    def __init__(self, network):
        self.network = network
        self.providers = Providers(network)
        self.workstation = self.new_machine("workstation", "10.0.0.2")
        self.services = self.new_machine("services", "10.0.2.1")
        self.nodes = {}
        self.cluster_id = None
        self.acknowledged_ids = []

    def new_machine(self, name, address):
        machine = Machine(self.network, name, address)
        machine.append("/etc/ssl/certs/ca-certificates.crt", self.providers.ca)
        return machine

    def add_node_machine(self, id):
        self.nodes[id] = self.new_machine(f"node{id}", f"10.0.1.{id}")

    def client(self, hosts):
        """Returns a client that authenticates with a token of the OIDC provider."""
        return jangbu.Client(
            [f"{host}:7403" for host in hosts],
            ca=str(self.workstation.path("/root/certs/client-authority.crt")),
            token=self.providers.token("checkout"),
            cluster_id=self.cluster_id,
        )

    def query(self, expression):
        """Returns the series of a Prometheus query."""
        return self.get(f"9090/api/v1/query?query={urllib.parse.quote(expression)}")["data"]["result"]

    def alerts(self):
        """Returns the labels of the alerts that have reached Alertmanager."""
        return [alert["labels"] for alert in self.get("9093/api/v2/alerts")]

    def get(self, port_and_path):
        def attempt():
            try:
                with urllib.request.urlopen(f"http://{self.services.host}:{port_and_path}", timeout=10) as response:
                    return response.read()
            except OSError:  # The server is still starting.
                return None

        return json.loads(wait_for(port_and_path, attempt))

    def print_journals(self):
        for machine in [self.services, *self.nodes.values()]:
            if machine.is_on():
                print(f"\n== {machine.name}\n{machine.attempt('journalctl --unit=jangbu* --lines=40').stdout}")


@pytest.fixture(scope="module")
def site(request):
    with Network(Path(tempfile.mkdtemp())) as network:
        site = Site(network)
        yield site
        if request.session.testsfailed:
            site.print_journals()


def test_deploy(site):
    start_cluster(site)
    with Application(site.client(FIRST_HOSTS)) as application:
        start_backup(site)
        start_sql_copy(site)
        start_monitoring(site)
        start_transparency_log(site)
        start_fraud_detection(site)
        application.wait_for_payments()
    check_deployment(site, application)

    loaded = site.services.run("systemctl list-units --all --plain 'jangbu*'")
    loaded += site.nodes[1].run("systemctl list-units --all --plain 'jangbu*'")
    shipped = {path.name for path in (ROOT / "ops/deploy/systemd").iterdir() if path.suffix in (".service", ".timer")}
    assert {re.sub(r"@\w+", "@", unit) for unit in re.findall(r"^jangbu\S+", loaded, re.M)} == shipped


def test_a_failed_timer_raises_an_alert(site):
    def failed_units():
        return [alert["name"] for alert in site.alerts() if alert["alertname"] == "JangbuTimerFailed"]

    site.services.run("mv /etc/jangbu-backup/backup.key /root")
    schedule = "/run/systemd/system/jangbu-backup-test@main.timer.d"
    site.services.run(f"mkdir {schedule}; printf '[Timer]\nOnActiveSec=0\nAccuracySec=1s' > {schedule}/now.conf")
    site.services.run("systemctl daemon-reload; systemctl restart jangbu-backup-test@main.timer")
    wait_for("the alert", lambda: failed_units() == ["jangbu-backup-test@main.service"])

    site.services.run("mv /root/backup.key /etc/jangbu-backup")
    [read_log_and_rerun] = guide(BACKUP, "A timer has failed")
    assert "JANGBU_BACKUP_KEY_FILE" in site.services.run(read_log_and_rerun)
    wait_for("the alert to resolve", lambda: not failed_units())


def test_maintenance_under_load_fails_no_payment(site):
    with Application(site.client(FIRST_HOSTS)) as application:
        renew_certificates(site)
        application.wait_for_payments()
        rotate_database_password(site)
        replace_node_2(site)
        application.wait_for_payments()
        for id, machine in site.nodes.items():
            site.workstation.run(f"jangbu node drain {id}")
            machine.reboot()
            site.workstation.retry(HEALTH)
            application.wait_for_payments()
        site.services.reboot()
        application.wait_for_payments()
    check_deployment(site, application)

    # The old host name leads to the new node, also for a client that knows no other name.
    with site.client(["node2.example.org"]) as client:
        assert client.get_account(1)
    assert site.query('jangbu_ready{instance="node2.example.org:7402", node="4"} == 1')


def test_recovery_after_two_machines_lose_power(site):
    lost_machines = [site.nodes.pop(1), site.nodes.pop(4)]
    for machine in lost_machines:
        machine.cut_power()
    wait_for("a page", lambda: any(alert["severity"] == "critical" for alert in site.alerts()))

    hosts = recover_node_3(site)
    with Application(site.client(hosts)) as application:
        for machine in lost_machines:
            machine.boot()
        for machine in lost_machines:
            machine.retry("journalctl --boot --unit=jangbud --grep=superseded")
        application.wait_for_payments()
    check_deployment(site, application)
    wait_for("the pages to resolve", lambda: all(alert["severity"] != "critical" for alert in site.alerts()))


def check_deployment(site, application):
    """Checks that all services run, and that the cluster, the SQL copy and the backup have every payment."""
    site.acknowledged_ids += application.acknowledged_ids
    count = len(site.acknowledged_ids)
    site.workstation.retry(HEALTH)
    account = json.loads(site.workstation.run("jangbu account show 2 -o json"))
    assert f'"credits_posted": "{count}"' in json.dumps(account)

    sum_of_payments = "psql books -Atc 'SELECT sum(amount) FROM jangbu.transfers WHERE ledger = 700'"
    site.services.retry(f'test "$(runuser -l postgres -c "{sum_of_payments}")" = {count}')
    # Only the continuous backup can have stored the latest payments, because no full backup has run since.
    test_restore = "systemctl start jangbu-backup-test@main; journalctl --unit=jangbu-backup-test@main"
    site.services.retry(f"{test_restore} --grep=' {count:,} events'")
    for unit in ("jangbu-tlog@write", "jangbu-fraud", *TIMERS):
        site.services.retry(f"systemctl is-active {unit}")
    for port in (7412, 7420):  # The metrics ports show that these two services haven't exited after their start.
        site.services.retry(f": < /dev/tcp/{site.services.address}/{port}")
    scraped_since_now = f"up == 1 and timestamp(up) > {time.time()}"
    wait_for("all five targets to be scraped", lambda: len(site.query(scraped_since_now)) == 5)


def start_cluster(site):
    issue, copy = guide(DEPLOY, "1. Issue the certificates")
    site.workstation.run(issue)
    for id in (1, 2, 3):
        site.add_node_machine(id)
        site.workstation.run(for_node(copy, id))
        start_node(site, id)

    form, print_id = guide(DEPLOY, "5. Form the cluster")
    *commands, check_health = form.splitlines()
    site.workstation.run("\n".join(commands))
    site.workstation.retry(check_health)
    site.cluster_id = site.workstation.run(print_id).strip()


def start_node(site, id):
    """Starts a node whose certificates are on its machine, and then connects it to the OIDC provider."""
    machine = site.nodes[id]
    [configuration] = guide(DEPLOY, "3. Configure the nodes")
    [start] = guide(DEPLOY, "4. Start the nodes")
    machine.write("/etc/jangbu/node.toml", replace(for_node(configuration, id), {"seoul": f"site-{id}"}))
    machine.run(for_node(start, id))

    fetch_keys, provider, restart = guide("operating/oidc.md", "Connect your provider")
    machine.run(fetch_keys)
    machine.retry("test -e /var/lib/jangbu-oidc/corp.json")
    machine.append("/etc/jangbu/node.toml", provider)
    machine.run(restart)


def start_backup(site):
    create_credentials, back_up_once = guide(BACKUP, "Take a backup")
    site.workstation.run(create_credentials + back_up_once)

    access_key, copy, install, variables, enable, run_jobs = guide(BACKUP, "Back up continuously")
    site.workstation.write("/root/s3-credentials", access_key)
    site.workstation.run(copy)
    site.services.run(install)
    variables = replace(variables, {"=CLUSTER_ID": f"={site.cluster_id}"})
    site.services.write("/etc/jangbu-backup/main.env", f"{variables}AWS_ENDPOINT={S3_ENDPOINT}\n")
    site.services.run(enable)
    site.services.retry("journalctl --unit=jangbu-backup-continuous@main --grep='following its log'")
    site.services.run(run_jobs)


def start_sql_copy(site):
    issue, install, variables, enable = guide(DEPLOY, "Keep an SQL copy")
    site.workstation.run(issue)
    site.services.run(install)
    variables = replace(variables, {"=CLUSTER_ID": f"={site.cluster_id}"})
    site.services.write("/etc/jangbu-publish/books/environment", variables)
    site.services.run(enable)


def start_monitoring(site):
    install, load = guide(DEPLOY, "Monitor the cluster")
    site.services.run(install + load)


def give_token(site, name, role, ledgers, path):
    """Puts a new token on the services machine, with the CA certificate in the same directory."""
    site.workstation.run(f"jangbu token create {name} --role {role} --ledgers {ledgers} --out {name}.token")
    site.services.write(path, site.workstation.path(f"/root/{name}.token").read_text())
    site.services.run(f"cp client-authority.crt {Path(path).parent}")


def start_transparency_log(site):
    variables, enable, _auditor_arguments = unit_comment("jangbu-tlog@.service")
    give_token(site, "tlog", "reader", "all", "/etc/jangbu-tlog/write/token")
    site.services.write("/etc/jangbu-tlog/write/environment", variables)
    site.services.run("jangbu-tlog keygen ledger.example/1 --out /etc/jangbu-tlog/write/log.key")
    site.services.run("jangbu-tlog saltgen --out /etc/jangbu-tlog/write/salt")
    site.services.run(enable)
    site.services.retry("test -s /var/lib/jangbu-tlog/write/checkpoint")


def start_fraud_detection(site):
    variables, enable = unit_comment("jangbu-fraud.service")
    give_token(site, "fraud", "freezer", 700, "/etc/jangbu-fraud/freezer.token")
    give_token(site, "fraud-alerts", "writer", 701, "/etc/jangbu-fraud/alerts.token")
    site.services.write("/etc/jangbu-fraud/environment", variables)
    [write_rules_and_backtest, _summary] = guide("guides/fraud.md", "3. Write a rule, and backtest it")
    write_rules, _, _ = write_rules_and_backtest.partition("jangbu-fraud backtest")
    site.services.run(f"cd /etc/jangbu-fraud; openssl rand -hex 32 > fraud.secret; {write_rules}")
    site.services.run(enable)


def renew_certificates(site):
    expiry = "jangbu_certificate_expiry_timestamp_seconds"
    old_expiry = site.query(f"max({expiry})")[0]["value"][1]
    issue, install, check = guide("security.md", "Renewing certificates")
    for id, machine in site.nodes.items():
        site.workstation.run(for_node(issue, id))
        machine.run(for_node(install, id))
        site.workstation.retry(check)
    wait_for("both listeners of each node to be renewed", lambda: len(site.query(f"{expiry} > {old_expiry}")) == 6)

    issue, install = guide("security.md", "Renew a client certificate")
    site.workstation.run(issue)
    site.services.run(install)


def rotate_database_password(site):
    """Changes the password in PostgreSQL first, so that the publisher is rejected, and must be restarted."""
    end_sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'publisher'"
    site.services.run(f"echo \"ALTER USER publisher PASSWORD 'new'; {end_sessions}\" | runuser -l postgres -c psql")
    site.services.retry("journalctl --unit=jangbu-publish@books --grep=status=5/")
    site.services.run("echo new > /etc/jangbu-publish/books/password")
    site.services.retry(f": < /dev/tcp/{site.services.address}/7410")


def replace_node_2(site):
    issue, replace_node, disable, check = guide("operating/members.md", "Replace a node, or move it to another machine")
    site.add_node_machine(4)
    site.workstation.run(issue)
    start_node(site, 4)
    site.workstation.run(replace_node)
    site.nodes.pop(2).run(disable)
    site.network.point("node2.example.org", site.nodes[4].address)
    site.workstation.retry(check)


def recover_node_3(site):
    """Follows the checklist with node 3 as the only survivor. Returns the host names of the new cluster."""
    (
        give_key,
        disable,
        preview,
        _restore,
        start,
        select_cluster,
        check_books,
        list_tokens,
        add_members,
        restart_backup,
        _back_up_without_units,
        forget_old_backup,
        resume,
    ) = guide("operating/recovery.md", "The checklist")
    survivor = site.nodes[3]
    site.workstation.run(f"scp backup.key s3-credentials root@{survivor.host}:")
    survivor.run(f"{give_key}export AWS_ENDPOINT={S3_ENDPOINT}\n{disable}")
    previewed = survivor.attempt(replace(preview, {" --compare /mnt/other": ""}))
    printed = previewed.stdout + previewed.stderr
    confirmation = re.search(r"jangbu recover .*--accept-data-loss-after \d+", printed)
    assert confirmation, printed
    report = survivor.run(f"runuser -u jangbu -- {confirmation[0]}")
    old_id, site.cluster_id = site.cluster_id, re.search(r"new cluster +(\S+)", report)[1]

    survivor.run(start)
    site.workstation.run(replace(select_cluster, {"10.0.1.5": survivor.host, "NEW_ID": site.cluster_id}))
    site.workstation.retry(check_books)
    site.workstation.run(list_tokens)

    _, copy = guide(DEPLOY, "1. Issue the certificates")
    for id in (5, 6):
        site.add_node_machine(id)
        site.workstation.run(f"jangbu cert node {id} --host node{id}.example.org\n{for_node(copy, id)}")
        start_node(site, id)
    site.workstation.run(replace(add_members, {"10.0.2.6": site.nodes[5].host, "10.0.3.6": site.nodes[6].host}))

    edits = f"s/node1.example/node5.example/; s/node2.example/node6.example/; s/{old_id}/{site.cluster_id}/"
    site.services.run(f"sed -i '{edits}; s,backup/main,backup/main-2,' /etc/jangbu-backup/main.env\n{restart_backup}")
    site.workstation.run(forget_old_backup)
    # If Prometheus restarts before it has seen a series end, it keeps alerting on that series for five minutes.
    old_lag = 'job:jangbu_continuous_backup_lag:seconds{location="s3://bank-backup/main"}'
    wait_for("the end of the old backup's lag", lambda: not site.query(old_lag), pause_s=1)
    files = "/etc/jangbu-{publish/books,tlog/write,fraud}/environment /etc/prometheus/prometheus.yml"
    site.services.run(f"sed -i '{edits}' {files}")
    site.services.run("systemctl restart jangbu-publish@books jangbu-tlog@write jangbu-fraud prometheus")
    # `resume writes` lists the old backup.
    site.workstation.run(f"export AWS_ENDPOINT={S3_ENDPOINT} AWS_SHARED_CREDENTIALS_FILE=/root/s3-credentials")
    site.workstation.retry(resume)
    return [machine.host for machine in site.nodes.values()]
