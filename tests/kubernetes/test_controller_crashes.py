"""A release of `helm template | kubectl apply` whose controller is killed after every step, or doesn't run."""

import contextlib
import os
import re
import signal
import time
import unittest
from pathlib import Path

from kube import PATIENCE_S, Release, needs_own_cluster, pay_from_another_namespace, wait_for

#: What the controller logs after a step. It pauses for a second between two actions.
STEP = re.compile(r"enrolled a node|done: .*")

#: The logs of the controllers that were killed. A log outlasts its pod for a while.
KILLED = set()


def controller_logs(release):
    """Returns the controllers' log files on the nodes. `kubectl logs` would be too slow to catch each step."""
    return set(Path(os.environ["STATE"]).glob(f"node*/log/pods/{release.name}_jangbu-controller-*/controller/*.log"))


def kill_controller(release, log):
    """Kills the controller that writes this log. Its pod is deleted, because a kubelet delays repeated restarts."""
    _, pod, uid = log.parents[1].name.split("_")
    pid = controller_pid(uid)
    os.kill(pid, signal.SIGSTOP)
    release.kubectl("delete", "pod", pod, "--wait=false")
    os.kill(pid, signal.SIGKILL)


def controller_pid(pod_uid):
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # a process may end meanwhile
            if pod_uid in (process / "cgroup").read_text() and (process / "exe").readlink().name == "jangbu-controller":
                return int(process.name)
    raise AssertionError("the controller has ended by itself")


def kill_after_each_step(release, last_step):
    """Kills each controller after its first step, up to `last_step`. Returns those steps, one in a line."""
    steps = ""
    deadline = time.monotonic() + PATIENCE_S
    while last_step not in steps:
        assert time.monotonic() < deadline, f"timed out waiting for the step {last_step!r}, after:\n{steps}"
        for log in controller_logs(release) - KILLED:
            if step := first_step(log):
                kill_controller(release, log)
                KILLED.add(log)
                steps += step[0] + "\n"
        time.sleep(0.02)
    return steps


def first_step(log):
    with contextlib.suppress(FileNotFoundError):  # the log of a deleted pod
        return STEP.search(log.read_text())


@needs_own_cluster("it follows the log files on the nodes, to catch each step")
class ControllerCrashes(unittest.TestCase):
    """The tests share one release, whose controller was killed after each step of the bootstrap."""

    @classmethod
    def setUpClass(cls):
        release = cls.release = cls.enterClassContext(Release("crashes"))
        cls.manifest = release.helm("template")
        with release.explaining_failure():
            release.apply(cls.manifest)
            cls.bootstrap_steps = kill_after_each_step(release, "record cluster id")
            release.kubectl("rollout", "status", "deploy/jangbu-toolbox", f"--timeout={PATIENCE_S}s")
            cls.initial_members = release.members()

    def test_an_interrupted_bootstrap_gives_three_voters(self):
        self.assertRegex(self.bootstrap_steps, "(?s)enrolled.*Bootstrapping.*bootstrap a cluster.*record")
        self.assertEqual(self.initial_members, {1: True, 2: True, 3: True})
        with self.release.under_load("applying the manifest again"):
            self.assertEqual(self.release.helm("template"), self.manifest)
            self.release.apply(self.manifest)
            pay_from_another_namespace(self.release)

    def test_an_interrupted_replacement_leaves_no_stray_member(self):
        release = self.release
        with release.under_load("a replacement with a crashing controller"):
            release.kubectl("delete", "pvc", "data-jangbu-2", "--wait=false")
            steps = kill_after_each_step(release, "remove node 2")
        self.assertRegex(steps, "(?s)evict pod jangbu-2.*enrolled.*add node 4.*promote node 4 to voter.*remove node 2")
        self.assertEqual(release.members(), {1: True, 3: True, 4: True})

    def test_voters_restart_without_the_controller(self):
        release = self.release
        release.kubectl("scale", "deploy/jangbu-controller", "--replicas=0")
        self.addCleanup(release.kubectl, "scale", "deploy/jangbu-controller", "--replicas=1")
        wait_for("the end of the controller", lambda: not release.pods("controller"))
        members = release.members()
        with release.under_load("deleting all voters' pods without a controller", is_outage=True):
            release.kubectl("delete", "pod", "jangbu-1", "jangbu-2", "jangbu-3")
        self.assertEqual(release.members(), members)
