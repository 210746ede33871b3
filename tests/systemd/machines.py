"""Debian machines that boot a real systemd under systemd-nspawn, on a private network with shared host names.

Each machine is an overlay on the root file system that run.sh creates. The tests' own process is on the same network.
"""

import contextlib
import os
import secrets
import signal
import subprocess
import time
from pathlib import Path

from harness import PATIENCE_S, Process, run, wait_for

#: The address of the tests' own process.
OWN_ADDRESS = "10.0.0.1"

#: Where systemd keeps its units: two hierarchies with cgroup v1, or one with cgroup v2.
CGROUP_HIERARCHIES = ["/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified", "/sys/fs/cgroup"]

#: Runs the script in `$1` as if in one long session: the variables that it exports are there for the next script.
SESSION = """
[ ! -e /root/.session ] || . /root/.session
cd /root
trap 'export -p > /root/.session' EXIT
eval "$1"
"""


class Network(contextlib.ExitStack):
    """A bridge, and a hosts file that stands in for DNS. Closing it powers off its machines."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.addresses = {"localhost": "127.0.0.1"}
        self.hosts_file = directory / "hosts"
        self.point("localhost", "127.0.0.1")
        run("mount", "--bind", self.hosts_file, "/etc/hosts")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge0", "up", "type", "bridge")
        run("ip", "address", "add", f"{OWN_ADDRESS}/16", "dev", "bridge0")

    def point(self, host, address):
        """Creates or changes a host name. The file is overwritten in place, so that no lookup finds it empty."""
        self.addresses[host] = address
        self.hosts_file.touch()
        with self.hosts_file.open("r+") as file:
            file.write("".join(f"{address:15} {host}\n" for host, address in self.addresses.items()))


class Machine:
    """A machine with the Debian package installed. Its host name is NAME.example.org."""

    def __init__(self, network, name, address):
        self.name = name
        self.host = f"{name}.example.org"
        self.address = address
        self.network = network
        self.directory = network.directory / name
        self.root = self.directory / "root"
        self.mount_root()
        self.connect()
        self.cgroups = self.create_cgroups()
        network.callback(self.destroy)
        self.boot()
        self.run("apt-get install /mnt/jangbu_*.deb")

    def mount_root(self):
        for directory in ("root", "upper", "work"):
            (self.directory / directory).mkdir(parents=True)
        layers = f"lowerdir={os.environ['MACHINE_ROOT']},upperdir={self.directory}/upper,workdir={self.directory}/work"
        run("mount", "-t", "overlay", "overlay", "-o", layers, self.root)
        self.write("/etc/hostname", self.name)

    def connect(self):
        run("ip", "netns", "add", self.name)
        run("ip", "link", "add", self.name, "master", "bridge0", "type", "veth", "peer", "eth0", "netns", self.name)
        run("ip", "-n", self.name, "address", "add", f"{self.address}/16", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", self.name, "link", "set", link, "up")
        self.network.point(self.host, self.address)

    def create_cgroups(self):
        """Without cgroups of its own, the machine would share each unit's cgroup with the other machines."""
        name = f"jangbu-test-{secrets.token_hex(4)}"
        cgroups = [
            Path(hierarchy, name) for hierarchy in CGROUP_HIERARCHIES if Path(hierarchy, "cgroup.procs").exists()
        ]
        for cgroup in cgroups:
            cgroup.mkdir()
        return cgroups

    def boot(self):
        run("ip", "link", "set", self.name, "up")
        join_cgroups = "".join(f"echo $$ > {cgroup}/cgroup.procs; " for cgroup in self.cgroups)
        nspawn = [
            *"systemd-nspawn --boot --register=no --keep-unit --console=passive --link-journal=no".split(),
            f"--directory={self.root}",
            f"--machine={self.name}",
            f"--network-namespace-path=/run/netns/{self.name}",
            f"--bind-ro={self.network.hosts_file}:/etc/hosts",
            f"--bind-ro={os.environ['PACKAGE_DIRECTORY']}:/mnt",
        ]
        self.nspawn = Process(self.directory, ["sh", "-ec", f'{join_cgroups} exec "$@"', "-", *nspawn], os.environ)
        self.init_pid = wait_for(f"the init process of {self.name}", self.find_init)
        self.retry("systemctl is-active multi-user.target")

    def find_init(self):
        self.nspawn.check_running()
        found = subprocess.run(["pgrep", "-x", "-P", str(self.nspawn.child.pid), "systemd"], capture_output=True)
        return found.stdout and int(found.stdout)

    def reboot(self):
        self.attempt("systemctl reboot")  # The shutdown can kill this command.
        self.nspawn.finish(code=133)  # With --keep-unit, systemd-nspawn leaves the restart to its caller.
        self.boot()

    def cut_power(self):
        """Kills all processes. The link goes down first, so that other machines don't see connections close."""
        run("ip", "link", "set", self.name, "down")
        os.kill(self.init_pid, signal.SIGKILL)
        self.nspawn.child.wait()

    def is_on(self):
        return self.nspawn.child.poll() is None

    def destroy(self):
        if self.is_on():
            self.cut_power()
        for cgroup in self.cgroups:
            for directory, _, _ in os.walk(cgroup, topdown=False):
                os.rmdir(directory)
        run("umount", self.root)

    def attempt(self, script):
        """Runs a script as root, up to its first failing command. Returns the `CompletedProcess`."""
        environment = ["env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive"]
        shell = ["bash", "-e", "-o", "pipefail", "-c", SESSION, "-", script]
        command = ["nsenter", "--all", f"--target={self.init_pid}", *environment, *shell]
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=600)

    def run(self, script):
        """Runs a script that must succeed, and returns its standard output."""
        done = self.attempt(script)
        assert done.returncode == 0, f"{self.name}: exit code {done.returncode}\n{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def retry(self, script):
        """Repeats a script until it succeeds. After the deadline, a last attempt reports why it fails."""
        deadline = time.monotonic() + PATIENCE_S
        while self.attempt(script).returncode != 0:
            if time.monotonic() > deadline:
                self.run(script)
            time.sleep(0.25)

    def path(self, path):
        """Returns where the tests' own process finds a file of this machine."""
        return self.root / path.lstrip("/")

    def write(self, path, text):
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)

    def append(self, path, text):
        self.write(path, f"{self.path(path).read_text()}\n{text}")
