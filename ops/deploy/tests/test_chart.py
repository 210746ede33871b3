"""Checks what the Helm chart renders. The tests in tests/kubernetes install it."""

import json
import re
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "ops/deploy/helm"
ALL_OPTIONS = f"--values={Path(__file__).with_name('all-options.yaml')}"


def helm_template(*options):
    command = ["helm", "template", "books", CHART, "--namespace=bank", "--kube-version=1.34.0", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def render(*options):
    """Returns the rendered objects by their kind and name."""
    result = helm_template(*options)
    assert result.returncode == 0, result.stderr
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(result.stdout) if item}


def pod_templates(objects):
    workloads = ("Deployment", "StatefulSet")
    return {name: item["spec"]["template"] for (kind, name), item in objects.items() if kind in workloads}


def containers(pod):
    return pod["spec"].get("initContainers", []) + pod["spec"]["containers"]


def node_settings(pod):
    return tomllib.loads(pod["metadata"]["annotations"]["jangbu/settings"])


class Chart(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.objects = render(ALL_OPTIONS)
        cls.pods = pod_templates(cls.objects)

    def test_two_renderings_are_equal(self):
        self.assertEqual(render(ALL_OPTIONS), self.objects)

    def test_the_values_of_each_release_are_rendered(self):
        archives = sorted((ROOT / "tests/fixtures").glob("*.tar.gz"))
        self.assertTrue(archives)
        for archive in archives:
            with self.subTest(archive.name), tempfile.TemporaryDirectory() as directory:
                subprocess.run(["tar", "-xzf", archive, "-C", directory], check=True)
                defaults = f"--values={directory}/values.yaml"
                self.assertIn("books", pod_templates(render(defaults)))

                pods = pod_templates(render(defaults, f"--values={directory}/all-options.yaml"))
                for part in ("replica", "backup", "console", "publisher"):
                    self.assertIn(f"books-{part}", pods)

    def test_optional_parts_are_off_by_default(self):
        basic = {"books", "books-controller", "books-toolbox"}
        self.assertEqual(set(pod_templates(render())), basic)
        self.assertEqual(set(pod_templates(render(f"--values={CHART}/values-small.yaml"))), basic)
        self.assertEqual(set(self.pods) - basic, {"books-replica", "books-backup", "books-console", "books-publisher"})

    def test_a_bad_value_fails_with_its_name(self):
        cases = {
            "voters.count=4": "voters.count",
            "voters.cuont=3": "cuont",
            "voters.storage.size=large": "voters.storage.size",
            "settings.limits.request_max=5": "request_max",
            "settings.tls.mode=off": "tls",
            "certificates.lifetime=soon": "certificates.lifetime",
            "certificates.lifetime=30s": "certificates.lifetime",
            "certificates.lifetime=3651d": "certificates.lifetime",
            "backup.s3=s3://a/b": "backup.enabled",
            "restore.s3=s3://a/b": "restore.enabled",
            "clients.admin.roles={root}": "clients.admin.roles",
            "replicas.min=4": "replicas.min",
            "backup.enabled=true": "backup.existingClaim",
            "restore.enabled=true,restore.s3=s3://a/b,restore.existingClaim=c": "restore.s3",
            "publisher.enabled=true": "publisher.args",
        }
        for value, name in cases.items():
            with self.subTest(value):
                result = helm_template("--set", value)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(name, result.stderr.replace("/", "."))

    def test_the_schema_has_the_settings_of_the_node(self):
        example = (ROOT / "node/jangbud.example.toml").read_text()
        settings = tomllib.loads(re.sub(r"(?m)^# (\w+ = |\[\[)", r"\1", example))
        schema = json.loads((CHART / "values.schema.json").read_text())["properties"]["settings"]["properties"]
        set_by_chart = {"node_id", "data_dir", "data_center", "listen", "advertise", "tls", "oidc"}
        self.assertEqual(set(schema), set(settings) - set_by_chart)
        for section in set(schema) - {"network"}:
            self.assertEqual(set(schema[section]["properties"]), set(settings[section]))

    def test_helm_waits_for_all_voters_and_for_a_controller_that_accepts_the_values(self):
        (toolbox,) = containers(self.pods["books-toolbox"])
        self.assertIn("5 of 5", toolbox["startupProbe"]["exec"]["command"][-1])
        (controller,) = containers(self.pods["books-controller"])
        self.assertEqual(controller["readinessProbe"]["exec"]["command"], ["test", "-e", "/tmp/ready"])
        self.assertTrue(self.objects["Service", "books-controller"]["spec"]["publishNotReadyAddresses"])

    def test_each_change_of_the_voters_starts_a_controller_that_waits_for_it(self):
        controllers = []
        for value in ("voters.count=3", "voters.count=5", "settings.limits.reads_max=5", "voters.podLabels.team=pay"):
            objects = render("--set", value)
            config = tomllib.loads(objects["ConfigMap", "books-controller"]["data"]["controller.toml"])
            annotations = objects["StatefulSet", "books"]["metadata"]["annotations"]
            self.assertEqual(config["checksum"], annotations["jangbu/checksum"])
            self.assertNotIn(pod_templates(objects)["books-controller"], controllers)
            controllers.append(pod_templates(objects)["books-controller"])

    def test_maintenance_stops_all_voters_and_no_service_leads_to_its_pods(self):
        objects = render("--set=maintenance.voters={1,3}")
        self.assertEqual(objects["StatefulSet", "books"]["spec"]["replicas"], 0)
        pod = objects["Pod", "books-maintenance-3"]
        self.assertEqual(pod["spec"]["volumes"][-1]["persistentVolumeClaim"]["claimName"], "data-books-3")
        for (kind, name), item in objects.items():
            if kind == "Service":
                self.assertFalse(item["spec"]["selector"].items() <= pod["metadata"]["labels"].items(), name)

    def test_the_controller_and_the_toolbox_can_be_placed(self):
        for part in ("controller", "toolbox"):
            objects = render(f"--set={part}.nodeSelector.pool=ledger,{part}.tolerations[0].key=ledger")
            pod = pod_templates(objects)[f"books-{part}"]["spec"]
            self.assertEqual(pod["nodeSelector"], {"pool": "ledger"})
            self.assertEqual(pod["tolerations"], [{"key": "ledger"}])

    def test_the_controller_knows_what_is_restored(self):
        config = tomllib.loads(self.objects["ConfigMap", "books-controller"]["data"]["controller.toml"])
        self.assertEqual(config["restore_source"], "old/jangbu up to 2026-11-23T09:00:00Z")

    def test_settings_keep_their_types(self):
        settings = node_settings(self.pods["books"])
        self.assertEqual(repr(settings["storage"]["filter_bytes"]), "4294967296")
        self.assertIs(settings["limits"]["overload_control"], False)

    def test_settings_restart_the_voters_and_optional_parts_do_not(self):
        def voter(*options):
            return pod_templates(render(*options))["books"]

        parts = "replicas.enabled=true,console.enabled=true,backup.enabled=true,backup.s3=s3://a/b"
        self.assertEqual(voter("--set", parts), voter())
        self.assertNotEqual(voter("--set", "settings.limits.reads_max=5"), voter())

    def test_nothing_is_secret_or_outside_the_namespace(self):
        for (kind, _), item in self.objects.items():
            self.assertNotIn(kind, ("Secret", "ClusterRole", "ClusterRoleBinding"))
            self.assertEqual(item["metadata"]["namespace"], "bank")

    def test_pods_are_restricted_and_mount_exactly_their_volumes(self):
        for name, pod in self.pods.items():
            with self.subTest(name):
                self.assertTrue(pod["spec"]["securityContext"]["runAsNonRoot"])
                mounted = set()
                for container in containers(pod):
                    self.assertEqual(container["securityContext"]["capabilities"], {"drop": ["ALL"]})
                    mounted |= {mount["name"] for mount in container["volumeMounts"]}
                claimed = {"data"} if name == "books" else set()
                self.assertEqual(mounted, {volume["name"] for volume in pod["spec"]["volumes"]} | claimed)

    def test_kubernetes_never_stops_a_second_voter(self):
        self.assertEqual(self.objects["StatefulSet", "books"]["spec"]["updateStrategy"], {"type": "OnDelete"})
        budget = self.objects["PodDisruptionBudget", "books"]["spec"]
        self.assertEqual(budget["maxUnavailable"], 1)
        self.assertEqual(budget["selector"]["matchLabels"], self.pods["books"]["metadata"]["labels"])

    def test_a_node_has_time_to_load_and_to_drain(self):
        pod = self.pods["books"]["spec"]
        self.assertNotIn("startupProbe", pod["containers"][0])
        self.assertEqual(pod["containers"][0]["livenessProbe"]["httpGet"]["path"], "/livez")
        self.assertGreaterEqual(pod["terminationGracePeriodSeconds"], 60 + 10)

    def test_only_the_ports_for_clients_are_open_to_every_pod(self):
        rules = render("--set=networkPolicy.enabled=true")["NetworkPolicy", "books-ingress"]["spec"]["ingress"]
        open_ports = [port["port"] for rule in rules if "from" not in rule for port in rule["ports"]]
        self.assertEqual(open_ports, [7400, 7403, 7480])

    def test_rules_and_dashboards_are_those_of_other_deployments(self):
        rules = yaml.safe_load((ROOT / "ops/deploy/prometheus/alerts.yaml").read_text())
        self.assertEqual(self.objects["PrometheusRule", "books-monitoring"]["spec"], rules)
        dashboards = self.objects["ConfigMap", "books-dashboards"]["data"]
        for name in ("cluster.json", "node.json"):
            expected = json.loads((ROOT / "ops/deploy/grafana" / name).read_text())
            self.assertEqual(json.loads(dashboards[f"jangbu-{name}"]), expected)


class Oidc(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.pods = pod_templates(render(ALL_OPTIONS))

    def test_the_node_gets_the_rules_in_their_order(self):
        corp, pods = node_settings(self.pods["books"])["oidc"]
        rules = [
            {"group": 'R&D "Seoul"', "roles": ["reader", "freezer"], "ledgers": [700, 4000000000]},
            {"subject": "anna", "roles": ["auditor"], "ledgers": "all"},
        ]
        self.assertEqual(corp["rules"], rules)
        self.assertEqual((corp["groups_claim"], corp["lifetime_s_max"]), ("teams", 3600))
        self.assertEqual(set(pods), {"name", "issuer", "audience", "keys_file", "rules"})

    def test_a_sidecar_writes_each_file_of_keys_and_sees_nothing_else_of_the_node(self):
        for pod in (self.pods["books"], self.pods["books-replica"]):
            _, *sidecars = pod["spec"]["containers"]
            for provider, sidecar in zip(node_settings(pod)["oidc"], sidecars, strict=True):
                self.assertEqual(sidecar["args"][:2], [provider["issuer"], f"--file={provider['keys_file']}"])
                mounts = {mount["name"]: mount.get("subPath") for mount in sidecar["volumeMounts"]}
                self.assertEqual(mounts, {"data": f"oidc-{provider['name']}", sidecar["name"]: None})
                directory = f"/var/lib/jangbu/{mounts['data']}"
                self.assertEqual(sidecar["volumeMounts"][0]["mountPath"], directory)
                self.assertEqual(Path(provider["keys_file"]).parent, Path(directory))

    def test_a_new_issuer_does_not_inherit_the_keys_on_the_volume(self):
        changed = pod_templates(render(ALL_OPTIONS, "--set=oidc.corp.issuer=https://new.example.com"))
        old, new = (node_settings(pods["books"])["oidc"][0]["keys_file"] for pods in (self.pods, changed))
        self.assertNotEqual(old, new)

    def test_the_console_signs_in_at_its_provider(self):
        (console,) = containers(self.pods["books-console"])
        expected = [
            "--oidc-issuer=https://login.example.com",
            "--oidc-client-id=console",
            "--oidc-redirect-url=https://books.example.com/",
            "--oidc-scope=teams",
            "--oidc-token=access",
            "--oidc-audience=books",
            "--oidc-client-secret-file=/etc/oidc-client/client-secret",
            "--oidc-ca=/etc/oidc-ca/ca.crt",
        ]
        self.assertEqual([word for word in console["command"] if word.startswith("--oidc")], expected)

    def test_a_bad_value_fails_with_its_name(self):
        (enrolment,) = (volume for volume in self.pods["books"]["spec"]["volumes"] if volume["name"] == "token")
        enrolment_audience = enrolment["projected"]["sources"][0]["serviceAccountToken"]["audience"]
        cases = {
            f"oidc.pods.audience={enrolment_audience}": "oidc.pods.audience",
            "oidc.pods.audience=https://kubernetes.example.com": "oidc.pods.audience",
            "oidc.pods.audience=https://kubernetes.default.svc": "oidc.pods.audience",
            "oidc.pods.jwksUrl=https://other.example.com": "oidc.pods.jwksUrl",
            "oidc.pods.rules[0].subject=system:serviceaccount:shop:*": "oidc.pods.rules[0]",
            "oidc.corp.issuer=http://login.example.com": "oidc.corp.issuer",
            "oidc.corp.issuer=https://kubernetes.example.com": "oidc.corp and oidc.pods",
            "oidc.corp.rules[1].group=audit": "oidc.corp.rules[1]",
            "oidc.corp.rules[1].roles={root}": "oidc.corp.rules.1.roles",
            "console.signIn.provider=other": "console.signIn.provider",
            "console.signIn.provider=pods": "console.signIn.provider",
            "console.signIn.redirectUrl=": "console.signIn.redirectUrl",
            "console.signIn.token=id": "console.signIn.clientId",
        }
        for value, name in cases.items():
            with self.subTest(value):
                result = helm_template(ALL_OPTIONS, "--set", value)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(name, result.stderr.replace("/", "."))
