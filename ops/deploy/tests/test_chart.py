"""Checks what the Helm chart renders. The tests in tests/kubernetes install it."""

import json
import re
import shutil
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "ops/deploy/helm"
ALL_OPTIONS = f"--values={Path(__file__).with_name('all-options.yaml')}"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def helm_template(*options, chart=CHART):
    command = ["helm", "template", "books", chart, "--namespace=bank", "--kube-version=1.34.0", *options]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def render(*options, chart=CHART):
    """Returns the rendered objects by their kind and name."""
    result = helm_template(*options, chart=chart)
    assert result.returncode == 0, result.stderr
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(result.stdout) if item}


def pod_templates(objects):
    workloads = ("Deployment", "StatefulSet")
    specs = {name: item["spec"] for (kind, name), item in objects.items() if kind in workloads}
    specs |= {name: item["spec"]["jobTemplate"]["spec"] for (kind, name), item in objects.items() if kind == "CronJob"}
    return {name: spec["template"] for name, spec in specs.items()}


def selects(selector, labels):
    """Returns whether a label selector matches these labels. The chart uses only the operator In."""
    expressions = selector.get("matchExpressions", [])
    has_labels = selector["matchLabels"].items() <= labels.items()
    return has_labels and all(labels.get(expression["key"]) in expression["values"] for expression in expressions)


def selected_pods(selector, pods):
    return {name for name, pod in pods.items() if selects(selector, pod["metadata"]["labels"])}


def set_json(field, value):
    return f"--set-json={field}={json.dumps(value)}"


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

    def test_optional_parts_are_off_by_default(self):
        basic = {"books", "books-controller", "books-toolbox"}
        self.assertEqual(set(pod_templates(render())), basic)
        self.assertEqual(set(pod_templates(render(f"--values={CHART}/values-small.yaml"))), basic)
        optional = {"books-replica", "books-backup", "books-full-backup", "books-console", "books-publisher"}
        self.assertEqual(set(self.pods) - basic, optional)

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
            "readReplicas.minReplicas=4": "readReplicas.minReplicas",
            "backup.enabled=true": "backup.existingClaim",
            "backup.enabled=true,backup.s3=s3://a/b": "backup.unencrypted=true",
            "backup.enabled=true,backup.s3=s3://a/b,backup.keySecret=k,backup.unencrypted=true": "can't be combined",
            "restore.enabled=true,restore.s3=s3://a/b,restore.existingClaim=c": "restore.s3",
            "publisher.enabled=true": "publisher.args",
            "backup.retention.keep=3": "backup.retention",
            "maintenance.readBackup=true": "maintenance.voters",
            "console.service.type=LoadBalancer": "console.tlsSecret",
            "console.names=x": "jangbu ledger from-names",
            "controller.service.type=LoadBalancer": "service",
            "toolbox.podLabel.a=b": "podLabel",
            "listenAddress=127.0.0.1": "listenAddress",
            "enabled=false": "condition",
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
        set_by_chart = {"node_id", "data_dir", "data_center", "avoid_leadership", "listen", "advertise", "tls", "oidc"}
        self.assertEqual(set(schema), set(settings) - set_by_chart)
        for section in set(schema) - {"network"}:
            self.assertEqual(set(schema[section]["properties"]), set(settings[section]))

    def test_helm_waits_for_all_voters_and_for_a_controller_that_accepts_the_values(self):
        (toolbox,) = containers(self.pods["books-toolbox"])
        self.assertIn("5 of 5", toolbox["startupProbe"]["exec"]["command"][-1])
        (controller,) = containers(self.pods["books-controller"])
        self.assertIn("test -e /tmp/ready", controller["readinessProbe"]["exec"]["command"][-1])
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

    def test_another_name_replaces_that_of_the_release_everywhere(self):
        values = ["--set=fullnameOverride=ledger,maintenance.voters={1},backup.enabled=true,backup.existingClaim=c"]
        values.append("--set=backup.keySecret=key")
        values += ["--set=readReplicas.enabled=true,console.enabled=true,publisher.enabled=true,publisher.args={exec}"]
        rendered = json.dumps(list(render(*values).values()))
        self.assertIn("data-ledger-1", rendered)
        self.assertNotIn("books", rendered)

    def test_maintenance_stops_all_voters_and_no_service_leads_to_its_pods(self):
        objects = render("--set=maintenance.voters={1,3}")
        self.assertEqual(objects["StatefulSet", "books"]["spec"]["replicas"], 0)
        pod = objects["Pod", "books-maintenance-3"]
        self.assertEqual(pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-books-3")
        for (kind, name), item in objects.items():
            if kind == "Service":
                self.assertFalse(item["spec"]["selector"].items() <= pod["metadata"]["labels"].items(), name)

    def test_a_bad_image_leaves_the_old_toolbox_and_nothing_else_runs_twice(self):
        toolbox = self.objects["Deployment", "books-toolbox"]["spec"]
        self.assertEqual(toolbox["strategy"]["rollingUpdate"]["maxUnavailable"], 0)
        for part in ("backup", "controller", "publisher"):
            self.assertEqual(self.objects["Deployment", f"books-{part}"]["spec"]["strategy"], {"type": "Recreate"})

    def test_the_controller_knows_what_is_restored(self):
        config = tomllib.loads(self.objects["ConfigMap", "books-controller"]["data"]["controller.toml"])
        self.assertEqual(config["restore_source"], "old/jangbu up to 2026-11-23T09:00:00Z")

    def test_only_voters_avoid_the_leadership(self):
        option = "--avoid-leadership-in=zone-c"
        self.assertIn(option, self.pods["books"]["spec"]["initContainers"][0]["command"])
        self.assertNotIn(option, self.pods["books-replica"]["spec"]["initContainers"][0]["command"])

    def test_settings_keep_their_types(self):
        settings = node_settings(self.pods["books"])
        self.assertEqual(repr(settings["storage"]["id_filter_bytes"]), "4294967296")
        self.assertIs(settings["limits"]["overload_control"], False)

    def test_settings_restart_the_voters_and_optional_parts_do_not(self):
        def voter(*options):
            return pod_templates(render(*options))["books"]

        parts = "readReplicas.enabled=true,console.enabled=true,backup.enabled=true,backup.s3=s3://a/b"
        parts += ",backup.keySecret=key"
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
        self.assertEqual(set(budget), {"selector"}, "the controller sets the number, and no upgrade may replace it")
        self.assertEqual(selected_pods(budget["selector"], self.pods), {"books"})

    def test_a_node_has_time_to_load_and_to_drain(self):
        pod = self.pods["books"]["spec"]
        self.assertNotIn("startupProbe", pod["containers"][0])
        self.assertEqual(pod["containers"][0]["livenessProbe"]["httpGet"]["path"], "/livez")
        self.assertGreaterEqual(pod["terminationGracePeriodSeconds"], 60 + 10)

    def test_only_the_ports_for_clients_are_open_to_every_pod(self):
        rules = render("--set=networkPolicy.enabled=true")["NetworkPolicy", "books-ingress"]["spec"]["ingress"]
        open_ports = [port["port"] for rule in rules if "from" not in rule for port in rule["ports"]]
        self.assertEqual(open_ports, [7400, 7403, 7480])

    def test_only_nodes_reach_the_enrolment_port(self):
        for options in (["--set=networkPolicy.enabled=false"], ["--set=networkPolicy.controller=false"]):
            with self.subTest(options):
                objects = render(ALL_OPTIONS, *options)
                policies = [item["spec"] for (kind, _), item in objects.items() if kind == "NetworkPolicy"]
                controller = self.pods["books-controller"]["metadata"]["labels"]
                (policy,) = (policy for policy in policies if selects(policy["podSelector"], controller))
                enrolment, metrics = policy["ingress"]
                self.assertEqual((enrolment["ports"], metrics["ports"]), ([{"port": 7410}], [{"port": 7402}]))
                (peer,) = enrolment["from"]
                self.assertEqual(selected_pods(peer["podSelector"], self.pods), {"books", "books-replica"})

    def test_the_default_policy_leaves_the_metrics_of_the_controller_open(self):
        self.assertIn({"ports": [{"port": 7402}]}, render()["NetworkPolicy", "books-controller"]["spec"]["ingress"])
        self.assertNotIn(("NetworkPolicy", "books-controller"), render("--set=networkPolicy.controller=false"))

    def test_rules_and_dashboards_are_those_of_other_deployments(self):
        rules = yaml.safe_load((ROOT / "ops/deploy/prometheus/alerts.yaml").read_text())
        self.assertEqual(self.objects["PrometheusRule", "books-monitoring"]["spec"], rules)
        dashboards = self.objects["ConfigMap", "books-dashboards"]["data"]
        for name in ("cluster.json", "node.json"):
            expected = json.loads((ROOT / "ops/deploy/grafana" / name).read_text())
            self.assertEqual(json.loads(dashboards[f"jangbu-{name}"]), expected)


class Platform(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.objects = render(ALL_OPTIONS)
        cls.pods = pod_templates(cls.objects)

    def test_every_pod_takes_the_settings(self):
        for name, pod in self.pods.items():
            with self.subTest(name):
                labels, spec = pod["metadata"]["labels"], pod["spec"]
                self.assertEqual((labels["tier"], labels["cost-center"]), ("ledger", "42"))
                self.assertEqual(pod["metadata"]["annotations"]["example.com/scrape"], "false")
                self.assertEqual(spec["priorityClassName"], "payments")
                self.assertEqual(spec["nodeSelector"], {"pool": "ledger"})
                self.assertEqual(spec["tolerations"], [{"key": "ledger", "operator": "Exists"}])
                term = spec["affinity"]["podAntiAffinity"][REQUIRED][-1]
                self.assertEqual(term["labelSelector"], {"matchLabels": {"noisy": "true"}})
                constraint = spec["topologySpreadConstraints"][-1]
                self.assertEqual(constraint["topologyKey"], "rack")
                self.assertEqual(selected_pods(constraint["labelSelector"], self.pods), {name})
                for container in containers(pod):
                    self.assertIn({"name": "HTTPS_PROXY", "value": "http://proxy:3128"}, container["env"])

    def test_a_setting_reaches_only_its_component(self):
        pods = pod_templates(render(ALL_OPTIONS, "--set=readReplicas.priorityClassName=low"))
        self.assertEqual([name for name in pods if pods[name] != self.pods[name]], ["books-replica"])

    def test_common_metadata_reaches_every_object_and_no_immutable_field(self):
        for key, item in self.objects.items():
            with self.subTest(key):
                self.assertEqual(item["metadata"]["labels"]["cost-center"], "42")
                self.assertEqual(item["metadata"]["annotations"]["example.com/owner"], "payments")
                self.assertNotRegex(json.dumps(item.get("spec", {}).get("selector")), "cost-center|tier")
        (claim,) = self.objects["StatefulSet", "books"]["spec"]["volumeClaimTemplates"]
        self.assertEqual((claim["apiVersion"], claim["kind"]), ("v1", "PersistentVolumeClaim"))
        self.assertEqual(claim["metadata"], {"name": "data"})

    def test_the_voters_keep_their_own_spread(self):
        own, spec = pod_templates(render())["books"]["spec"], self.pods["books"]["spec"]
        self.assertEqual(spec["topologySpreadConstraints"][:-1], own["topologySpreadConstraints"])
        terms, own_terms = (each["affinity"]["podAntiAffinity"][REQUIRED] for each in (spec, own))
        self.assertEqual(terms[:-1], own_terms)

    def test_a_conflict_with_the_chart_fails_with_its_name(self):
        zones = {"topologyKey": "topology.kubernetes.io/zone", "maxSkew": 3, "whenUnsatisfiable": "DoNotSchedule"}
        cases = [
            ("commonLabels", {"app.kubernetes.io/instance": "other"}),
            ("commonAnnotations", {"helm.sh/resource-policy": "delete"}),
            ("monitoring.labels", {"app.kubernetes.io/name": "other"}),
            ("toolbox.podLabels", {"app.kubernetes.io/component": "voter"}),
            ("voters.podLabels", {"controller-revision-hash": "1"}),
            ("voters.podLabels", {"statefulset.kubernetes.io/pod-name": "books-1"}),
            ("readReplicas.podAnnotations", {"jangbu/settings": ""}),
            ("controller.podAnnotations", {"checksum/config": "1"}),
            ("backup.extraEnv", [{"name": "JANGBU_BACKUP_KEY_FILE", "value": ""}]),
            ("voters.topologySpreadConstraints", [zones]),
        ]
        for field, value in cases:
            with self.subTest(field=field, value=value):
                result = helm_template(ALL_OPTIONS, set_json(field, value))
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(f"{field} ", result.stderr)

    def test_the_schema_accepts_exactly_the_names_that_it_describes(self):
        schema = json.loads((CHART / "values.schema.json").read_text())
        definitions = schema["definitions"]
        self.assertCountEqual(definitions["podSettingNames"]["enum"], definitions["podSettings"]["properties"])
        for part in schema["properties"].values():
            if "propertyNames" in part:
                self.assertCountEqual(part["propertyNames"]["anyOf"][0]["enum"], part["properties"])

    def test_a_service_type_exposes_only_ports_for_clients(self):
        exposed = {}
        for (kind, name), item in self.objects.items():
            if kind == "Service" and item["spec"].get("type", "ClusterIP") != "ClusterIP":
                exposed[name] = [port["port"] for port in item["spec"]["ports"]]
                self.assertEqual(item["metadata"]["annotations"]["example.com/internal"], "true")
                self.assertEqual(item["spec"]["loadBalancerSourceRanges"], ["10.0.0.0/8"])
        self.assertEqual(exposed, {"books": [7400, 7403], "books-read": [7400, 7403], "books-console": [443]})

    def test_every_listener_can_use_ipv6(self):
        self.assertNotIn("0.0.0.0:", json.dumps(self.pods))
        self.assertEqual(node_settings(self.pods["books"])["listen"]["peer"], "[::]:7401")
        self.assertEqual(node_settings(pod_templates(render())["books"])["listen"]["peer"], "0.0.0.0:7401")


class Subchart(unittest.TestCase):
    """The parent is what `helm create jangbu` generates, so its template names and labels are closest to ours."""

    @classmethod
    def setUpClass(cls):
        cls.parent = Path(cls.enterClassContext(tempfile.TemporaryDirectory())) / "jangbu"
        subprocess.run(["helm", "create", cls.parent], capture_output=True, check=True)
        shutil.copytree(CHART, cls.parent / "charts/jangbu")
        dependency = {"name": "jangbu", "version": "*", "alias": "ledger", "condition": "ledger.enabled"}
        with (cls.parent / "Chart.yaml").open("a") as file:
            yaml.safe_dump({"dependencies": [dependency]}, file)
        values = yaml.safe_load(Path(__file__).with_name("all-options.yaml").read_text())
        cls.values = cls.parent.with_name("umbrella.yaml")
        cls.values.write_text(json.dumps({"ledger": values, "global": {"region": "seoul"}}))
        cls.objects = render(f"--values={cls.values}", chart=cls.parent)

    def test_a_subchart_renders_the_same_objects(self):
        for key, item in render(ALL_OPTIONS).items():
            self.assertEqual(self.objects[key], item)

    def test_the_condition_removes_the_subchart(self):
        objects = render(f"--values={self.values}", "--set=ledger.enabled=false", chart=self.parent)
        self.assertEqual(set(pod_templates(objects)), {"books-jangbu"})

    def test_no_selector_matches_a_pod_of_the_parent(self):
        labels = pod_templates(self.objects)["books-jangbu"]["metadata"]["labels"]
        self.assertEqual(labels["app.kubernetes.io/name"], "jangbu")
        for key, item in render(ALL_OPTIONS).items():
            spec = item.get("spec", {})
            peers = [peer for rule in spec.get("ingress", []) for peer in rule.get("from", [])]
            selectors = [spec.get("selector")] + [each.get("podSelector") for each in (spec, *peers)]
            for selector in filter(None, selectors):
                if item["kind"] == "Service":
                    selector = {"matchLabels": selector}
                self.assertFalse(selects(selector, labels), key)


class Backup(unittest.TestCase):
    ON_A_CLAIM = "--set=backup.enabled=true,backup.existingClaim=backups,backup.unencrypted=true"

    @classmethod
    def setUpClass(cls):
        cls.objects = render(ALL_OPTIONS)
        cls.pods = pod_templates(cls.objects)

    def test_the_backup_has_only_the_backup_role(self):
        config = tomllib.loads(self.objects["ConfigMap", "books-controller"]["data"]["controller.toml"])
        self.assertEqual(config["clients"]["backup"], {"roles": ["backup"], "ledgers": "all"})

    def test_a_backup_is_unencrypted_only_on_request(self):
        variable = {"name": "JANGBU_BACKUP_UNENCRYPTED", "value": "true"}
        unencrypted = pod_templates(render(self.ON_A_CLAIM))
        for name in ("books-backup", "books-full-backup"):
            self.assertIn(variable, unencrypted[name]["spec"]["containers"][0]["env"])
            self.assertNotIn(variable, self.pods[name]["spec"]["containers"][0]["env"])

    def test_a_key_from_another_source_replaces_the_secret(self):
        key = set_json("backup.extraEnv", [{"name": "JANGBU_BACKUP_KEY_FILE", "value": "/vault/backup.key"}])
        render("--set=backup.enabled=true,backup.s3=s3://a/b", key)

    def test_only_the_backup_has_its_service_account(self):
        users = {name for name, pod in self.pods.items() if pod["spec"].get("serviceAccountName") == "books-backup"}
        self.assertEqual(users, {"books-backup", "books-full-backup"})
        annotations = self.objects["ServiceAccount", "books-backup"]["metadata"]["annotations"]
        self.assertEqual(annotations["example.com/role"], "write-backups")

    def test_the_backup_and_its_job_see_a_rotated_credentials_file(self):
        for name in ("books-backup", "books-full-backup"):
            spec = self.pods[name]["spec"]
            (volume,) = [volume for volume in spec["volumes"] if volume.get("secret", {}).get("secretName") == "s3"]
            # Kubernetes doesn't update a mount that has a `subPath`.
            mount = dict(name=volume["name"], mountPath="/etc/jangbu-s3", readOnly=True)
            self.assertIn(mount, spec["containers"][0]["volumeMounts"])

    def test_the_voters_have_the_identity_of_the_restore_only_during_it(self):
        annotations = self.objects["ServiceAccount", "books-voter"]["metadata"]["annotations"]
        self.assertEqual(annotations["example.com/role"], "read-backups")
        afterwards = render("--set=restore.serviceAccount.annotations.role=read-backups")
        self.assertNotIn("annotations", afterwards["ServiceAccount", "books-voter"]["metadata"])

    def test_a_maintenance_pod_takes_the_place_of_the_backup_only_if_it_reads_the_backup(self):
        maintenance = ["--set=maintenance.voters={1},backup.podLabels.egress=s3"]
        objects = render(ALL_OPTIONS, *maintenance, "--set=maintenance.readBackup=true")
        pod, backup = objects["Pod", "books-maintenance-1"], self.pods["books-backup"]["spec"]
        (container,) = containers(pod)
        self.assertEqual(pod["spec"]["serviceAccountName"], "books-backup")
        self.assertIn(("ServiceAccount", "books-backup"), objects)
        self.assertEqual(container["envFrom"], backup["containers"][0]["envFrom"])
        self.assertIn("JANGBU_BACKUP_KEY_FILE", [variable["name"] for variable in container["env"]])
        self.assertIn(backup["volumes"][-1], pod["spec"]["volumes"])
        self.assertEqual(pod["metadata"]["labels"]["egress"], "s3")
        (own_pods,) = objects["NetworkPolicy", "books-ingress"]["spec"]["ingress"][0]["from"]
        self.assertTrue(selects(own_pods["podSelector"], pod["metadata"]["labels"]))
        self.assertFalse({"books-backup", "books-full-backup"} & set(pod_templates(objects)))

        pod = render(self.ON_A_CLAIM, *maintenance)["Pod", "books-maintenance-1"]
        self.assertEqual([volume["name"] for volume in pod["spec"]["volumes"]], ["data", "tmp"])

    def test_jobs_never_overlap_and_have_a_deadline(self):
        cron_job = self.objects["CronJob", "books-full-backup"]["spec"]
        self.assertEqual((cron_job["schedule"], cron_job["timeZone"]), ("30 3 * * *", "Asia/Seoul"))
        self.assertEqual(cron_job["concurrencyPolicy"], "Forbid")
        self.assertEqual(cron_job["jobTemplate"]["spec"]["activeDeadlineSeconds"], 7200)
        self.assertNotIn(("CronJob", "books-full-backup"), render(self.ON_A_CLAIM, "--set=backup.schedule="))

    def test_a_job_prunes_only_after_a_backup_and_with_a_retention(self):
        job = self.pods["books-full-backup"]["spec"]
        (backup,), (prune,) = job["initContainers"], job["containers"]
        self.assertEqual(backup["command"], ["jangbu", "backup", "run", "s3://bank/new"])
        self.assertEqual(prune["command"][2:], ["prune", "s3://bank/new", "--keep=3", "--keep-days=30"])

        (only,) = containers(pod_templates(render(self.ON_A_CLAIM))["books-full-backup"])
        self.assertEqual(only["command"], ["jangbu", "backup", "run", "/backup/jangbu"])

    def test_a_job_runs_where_the_claim_is_attached(self):
        pods = pod_templates(render(self.ON_A_CLAIM))
        (term,) = pods["books-full-backup"]["spec"]["affinity"]["podAffinity"][REQUIRED]
        self.assertEqual(term["topologyKey"], "kubernetes.io/hostname")
        self.assertEqual(selected_pods(term["labelSelector"], pods), {"books-backup"})
        self.assertNotIn("podAffinity", self.pods["books-full-backup"]["spec"]["affinity"])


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
        self.assertEqual((corp["groups_claim"], corp["lifetime_s_max"]), ("/realm_access/roles", 3600))
        self.assertEqual(corp["authors_max"], 2_000_000)
        self.assertEqual((corp["audience_claim"], corp["subject_claim"]), ("/aud", "https://example.com/login"))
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
            "oidc.corp.issuer=https://login.microsoftonline.com/common/v2.0": "oidc.corp.issuer",
            "oidc.pods.audienceClaim=sub": "oidc.pods.audienceClaim",
            "oidc.corp.audience=*": "oidc.corp.audience",
            "oidc.corp.audienceClaim=iss": "oidc.corp.audienceClaim",
            "oidc.corp.audienceClaim=scp,oidc.corp.audience=a b": "oidc.corp.audience",
            "oidc.corp.groupsClaim=realm_access.roles": "oidc.corp.groupsClaim",
            "oidc.corp.groupsClaim=scope": "oidc.corp.rules[0].group",
            f"oidc.corp.rules[1].subject={'a' * 256}": "oidc.corp.rules[1].subject",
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
