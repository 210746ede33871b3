"""A stand-in for a Docker engine, which runs what `docker-compose config` prints. It works only inside run.sh.

Each service runs by `buildah run`, in a network namespace on one bridge. As with Docker, services find each other by
name, and a published port leads to the service's address on the bridge, and not to its loopback address.
"""

import json
import os
import signal
import subprocess
from pathlib import Path

from harness import PATIENCE_S, ROOT, Process, run, wait_for

if "BUILDAH" not in os.environ:
    raise RuntimeError("these tests need an image and a network of their own: use tests/compose/run.sh")

BUILDAH = os.environ["BUILDAH"].splitlines()
IMAGE = "localhost/jangbu"
SUBNET = "10.201.0"
#: A container that compose.yaml doesn't have, as an application would add it.
APPLICATION = "application"


def read_services():
    config = run("docker-compose", "--file", ROOT / "compose.yaml", "config", "--format=json").stdout
    # The output is a Compose file itself, so each dollar sign is still doubled.
    return json.loads(config.replace("$$", "$"))["services"]


class Engine:
    def __init__(self, directory):
        assert os.getppid() == 1, "this would change the host's network; only run.sh may start it"
        self.directory = directory
        self.services = read_services()
        self.image = json.loads(run(*BUILDAH, "inspect", "--type=image", IMAGE).stdout)["OCIv1"]["config"]
        self.addresses = {name: f"{SUBNET}.{10 + index}" for index, name in enumerate([*self.services, APPLICATION])}
        self.processes = {}
        self.create_network()
        self.publish_ports()
        hosts = [f"--add-host={name}:{address}" for name, address in self.addresses.items()]
        for name in self.addresses:
            for container in (name, f"{name}-exec"):
                run(*BUILDAH, "from", "--pull-never", *hosts, "--name", container, IMAGE)

    def create_network(self):
        commands = ["link set lo up", "link add bridge0 up type bridge", f"address add {SUBNET}.1/24 dev bridge0"]
        for name, address in self.addresses.items():
            commands += [
                f"netns add {name}",
                f"link add {name} up master bridge0 type veth peer name eth0 netns {name}",
                f"-n {name} address add {address}/24 dev eth0",
                f"-n {name} link set eth0 up",
                f"-n {name} link set lo up",
            ]
        for command in commands:
            run("ip", *command.split())

    def publish_ports(self):
        rules = [
            f"ip daddr {port['host_ip']} tcp dport {port['published']} dnat to {self.addresses[name]}:{port['target']};"
            for name, service in self.services.items()
            for port in service.get("ports", [])
        ]
        table = f"""table ip compose {{
            chain published {{ type nat hook output priority -100; {" ".join(rules)} }}
            chain replies {{ type nat hook postrouting priority 100; ip saddr 127.0.0.1 oif bridge0 masquerade; }}
        }}"""
        run("nft", "--file=-", input=table)
        Path("/proc/sys/net/ipv4/conf/bridge0/route_localnet").write_text("1")

    def in_container(self, name, is_main=False):
        """Returns the start of a command that runs in a service's network, with its volumes and its environment.

        Other commands than the main one get a second root, because two runs of Buildah in one root race for its mounts.
        """
        container = name if is_main else f"{name}-exec"
        service = self.services.get(name, {})
        options = [f"--cap-drop={capability}" for capability in service.get("cap_drop", [])]
        for volume in service.get("volumes", []):
            options.append(f"--volume={self.volume(volume['source'])}:{volume['target']}")
        environment = [f"{key}={value}" for key, value in service.get("environment", {}).items()]
        return ["nsenter", f"--net=/run/netns/{name}", *BUILDAH, "run", *options, container, "env", *environment]

    def volume(self, name):
        """Returns a volume's directory. Docker gives a new volume the owner of the image's directory."""
        directory = self.directory / "volumes" / name
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        os.chown(directory, *map(int, self.image["User"].split(":")))
        return directory

    def execute(self, name, *command):
        """Runs a command as `docker compose exec` does, and returns its output."""
        return run(*self.in_container(name), *command).stdout

    def up(self):
        """Starts all services as `docker compose up --wait` does."""
        for name in self.services:
            self.start(name)
        for name, service in self.services.items():
            if "healthcheck" in service:
                check = [*self.in_container(name), *service["healthcheck"]["test"][1:]]
                wait_for(f"a healthy {name}", lambda: subprocess.run(check, capture_output=True).returncode == 0)

    def start(self, name):
        if name in self.processes:
            return
        service = self.services[name]
        for other, dependency in service.get("depends_on", {}).items():
            self.start(other)
            if dependency["condition"] == "service_completed_successfully":
                self.processes[other].child.wait(2 * PATIENCE_S)
                self.processes[other].finish()
        if service["entrypoint"]:
            command = service["entrypoint"] + (service["command"] or [])
        else:
            command = self.image["Entrypoint"] + (service["command"] or self.image["Cmd"])
        self.processes[name] = Process(self.directory, self.in_container(name, is_main=True) + command, os.environ)

    def kill(self, name):
        """Kills all processes of a service, and keeps its volumes."""
        for pid in run("ip", "netns", "pids", name).stdout.split():
            try:
                os.kill(int(pid), signal.SIGKILL)
            except ProcessLookupError:
                pass  # it has ended with its parent
        self.processes.pop(name).stop()
        wait_for(f"the end of {name}", lambda: not run("ip", "netns", "pids", name).stdout)

    def down(self):
        for name in list(self.processes):
            self.kill(name)

    def logs(self):
        return "".join(f"--- {name}\n{process.output()[-2000:]}" for name, process in self.processes.items())
