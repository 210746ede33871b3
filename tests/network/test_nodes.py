"""The connections to nodes."""

import json
import socket
import ssl

from harness import PATIENCE_S, free_port, metrics, run, wait_for
from surroundings import Case, needs_own_hosts_file

NODE_WITH_A_NAME = """
node_id = {id}
data_center = "site-{id}"
data_dir = "{directory}/data-{id}"
network = "loopback"
listen.client = "127.0.0.3:{client}"
listen.peer = "127.0.0.3:{peer}"
listen.metrics = "127.0.0.3:{metrics}"
advertise.client = "ledger.test:{client}"
advertise.peer = "ledger.test:{peer}"
tls.mode = "off"
tls.allow_insecure_remote = true
"""


class Ports(Case):
    def test_each_port_completes_a_handshake_of_tls_1_3_and_refuses_tls_1_2(self):
        def handshake(address, version_max):
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname = False
            tls.verify_mode = ssl.CERT_NONE
            tls.maximum_version = version_max
            with tls.wrap_socket(socket.create_connection(address.split(":"), PATIENCE_S)) as connection:
                return connection.version()

        for port in ("client", "peer", "api"):
            self.assertEqual(handshake(self.listen[port], ssl.TLSVersion.TLSv1_3), "TLSv1.3")
            with self.assertRaisesRegex(ssl.SSLError, "PROTOCOL_VERSION"):
                handshake(self.listen[port], ssl.TLSVersion.TLSv1_2)

    def test_curl_gets_each_early_refusal_over_http_2(self):
        reader = (self.world.directory / "all.token").read_text().strip()
        curl = ["curl", "--http2", "--cacert", self.ca, "--oauth2-bearer", reader, "--output", "/dev/null"]
        request = ["-X", "PUT", "--json", " " * 100_000 + "{}", f"https://{self.listen['api']}/v1/transfers/1"]
        for _ in range(30):
            self.assertEqual(run(*curl, "--write-out", "%{http_version} %{http_code}", *request).stdout, "2 403")

    @needs_own_hosts_file
    def test_nodes_and_commands_reach_the_second_address_of_a_name_while_the_first_is_silent(self):
        self.use_hosts_file("127.0.0.2 ledger.test\n127.0.0.3 ledger.test\n")
        nodes = [dict(id=node_id, client=free_port(), peer=free_port(), metrics=free_port()) for node_id in (1, 2, 3)]
        for node in nodes:
            self.silence("127.0.0.2", node["client"])
            self.silence("127.0.0.2", node["peer"])
            config = self.world.directory / f"node-{node['id']}.toml"
            config.write_text(NODE_WITH_A_NAME.format(directory=self.world.directory, **node))
            self.wait_until_printed(self.world.spawn(*self.wrapper, "jangbud", "--config", config), "serving")

        cluster = ["--endpoints", f"ledger.test:{nodes[0]['client']}", "--timeout", "60s"]
        self.jangbu("cluster", "init", ",".join(f"ledger.test:{node['peer']}" for node in nodes), *cluster)
        self.jangbu("account", "create", "--id", 1, "--ledger", 1, "--code", 1, *cluster)


class Tokens(Case):
    BACKUP = ["backup", "run", "backups", "--unencrypted", "--token-file", "backup.token", "-o", "json"]

    def supply_token(self, name):
        self.world.jangbu("token", "create", name, "--role", "backup", "--ledgers", "all", "--out", name)
        (self.world.directory / name).replace(self.world.directory / "backup.token")

    def metric(self, name):
        return metrics(int(self.listen["metrics"].split(":")[1]))[f'jangbu_{name}{{node="1"}}']

    def test_a_continuous_backup_waits_for_a_new_token(self):
        self.supply_token("first")
        backup = self.world.spawn("jangbu", *self.BACKUP, "--follow", "--interval", "100ms")
        self.wait_until_printed(backup, "following its log")

        self.world.jangbu("token", "revoke", "first")
        self.wait_until_printed(backup, "waiting for a new token in backup.token")
        self.jangbu(*self.BACKUP, code=5)
        self.world.pay(10)
        applied_index = self.metric("raft_applied_index")

        def has_caught_up():
            reports = [json.loads(line) for line in backup.output().splitlines() if "archived_to" in line]
            return reports[-1]["archived_to"] >= applied_index

        self.supply_token("second")
        wait_for("the payments in the backup", has_caught_up)
        backup.child.terminate()
        backup.finish()
        self.jangbu("backup", "verify", "backups")

    def test_a_backup_that_starts_with_a_revoked_token_waits_also_through_an_outage(self):
        self.supply_token("first")
        self.world.jangbu("token", "revoke", "first")
        backup = self.world.spawn("jangbu", *self.BACKUP, "--follow")
        self.wait_until_printed(backup, "waiting for a new token")

        self.world.jangbu("dev", "kill", 1)
        self.wait_until_printed(backup, "waiting: ")
        self.world.jangbu("dev", "restart")
        self.supply_token("second")
        self.wait_until_printed(backup, "following its log")
