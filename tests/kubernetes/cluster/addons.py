"""Stand-ins for two parts of a Kubernetes that have no package: a provisioner of local volumes, and metrics-server.

control-plane.sh runs this in the state directory, and registers both by addons.yaml.
"""

import http.server
import json
import shutil
import ssl
import threading
import time
import urllib.request
from pathlib import Path

CONTROL_PLANE = "10.200.0.1"
METRICS_API = "metrics.k8s.io/v1beta1"
ADMIN_TOKEN = Path("tokens.csv").read_text().split(",")[0]
TLS = ssl.create_default_context(cafile="ca.crt")


def api(path, method="GET", body=None):
    headers = {"Authorization": f"Bearer {ADMIN_TOKEN}", "Content-Type": "application/json"}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"https://{CONTROL_PLANE}:6443/api/v1/{path}", data, headers, method=method)
    with urllib.request.urlopen(request, context=TLS, timeout=20) as response:
        return json.load(response)


def reconcile_volumes():
    """Makes a volume for each claim whose pod is scheduled, and deletes the volumes of deleted claims."""
    volumes = {volume["metadata"]["name"]: volume for volume in api("persistentvolumes")["items"]}
    for claim in api("persistentvolumeclaims")["items"]:
        name = f"local-{claim['metadata']['uid']}"
        node = claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/selected-node")
        if node and name not in volumes and "volumeName" not in claim["spec"]:
            create_volume(name, claim, node)
    for name, volume in volumes.items():
        # This label stands for the reclaim policy `Retain`, which every local volume has.
        is_retained = "retained" in volume["metadata"].get("labels", {})
        if name.startswith("local-") and volume["status"].get("phase") == "Released" and not is_retained:
            api(f"persistentvolumes/{name}", "DELETE")
            for directory in Path().glob(f"node*/lib/volumes/{name}"):
                shutil.rmtree(directory)


def create_volume(name, claim, node):
    Path(node, "lib/volumes", name).mkdir(parents=True, exist_ok=True)
    on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
    spec = {
        "capacity": claim["spec"]["resources"]["requests"],
        "accessModes": claim["spec"]["accessModes"],
        "storageClassName": "local",
        "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")},
        "local": {"path": f"/var/lib/volumes/{name}"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
    }
    api("persistentvolumes", "POST", {"metadata": {"name": name}, "spec": spec})


def pod_metrics(namespace, query):
    """Yields the CPU usage of the pods that the query selects, from their kubelets' statistics."""
    pods = api(f"namespaces/{namespace}/pods?{query}")["items"]
    uids = {pod["metadata"]["uid"] for pod in pods}
    nodes = {pod["spec"]["nodeName"] for pod in pods if "nodeName" in pod["spec"]}
    for node in nodes:
        for pod in api(f"nodes/{node}/proxy/stats/summary?only_cpu_and_memory=true")["pods"]:
            measured = [each for each in pod.get("containers") or [] if "usageNanoCores" in each.get("cpu", {})]
            if pod["podRef"]["uid"] in uids and measured:
                yield {
                    "metadata": {"name": pod["podRef"]["name"], "namespace": namespace},
                    "timestamp": measured[0]["cpu"]["time"],
                    "window": "10s",
                    "containers": [container_metrics(container) for container in measured],
                }


def container_metrics(container):
    return {"name": container["name"], "usage": {"cpu": f"{container['cpu']['usageNanoCores']}n"}}


class MetricsHandler(http.server.BaseHTTPRequestHandler):
    """Serves the part of the metrics API that a HorizontalPodAutoscaler uses."""

    def do_GET(self):
        path, _, query = self.path.partition("?")
        match path.removeprefix(f"/apis/{METRICS_API}").split("/"):
            case [""]:
                pods = {"name": "pods", "namespaced": True, "kind": "PodMetrics", "verbs": ["get", "list"]}
                self.respond(kind="APIResourceList", apiVersion="v1", groupVersion=METRICS_API, resources=[pods])
            case ["", "namespaces", namespace, "pods"]:
                self.respond(kind="PodMetricsList", apiVersion=METRICS_API, items=list(pod_metrics(namespace, query)))
            case _:
                self.send_error(404)

    def respond(self, **body):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


def main():
    server = http.server.ThreadingHTTPServer((CONTROL_PLANE, 4443), MetricsHandler)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("api.crt", "api.key")
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        try:
            reconcile_volumes()
        except OSError as error:
            print(f"the volumes weren't reconciled: {error}", flush=True)
        time.sleep(1)


if __name__ == "__main__":
    main()
