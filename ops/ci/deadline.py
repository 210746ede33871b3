"""Runs a command with a deadline. At the deadline, stops the command and every process that it started.

`timeout` isn't enough, because the suites start clusters and databases outside of their process group. This process
therefore becomes a subreaper (see prctl(2)): it adopts orphans, so all of the command's processes remain its
descendants. The caller must have no other child processes.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36


@dataclass
class Ended:
    #: The command's exit code, or the negated number of the signal that killed it. `None` if it couldn't be killed.
    exit_code: int | None
    was_stopped: bool


def run_with_deadline(command, timeout_seconds, grace_seconds=45):
    """Runs a command with its own TMPDIR. After the timeout, the command has `grace_seconds` to clean up."""
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    directory = tempfile.mkdtemp()
    os.chmod(directory, 0o1777)  # like /tmp, because PostgreSQL may run as another user
    environment = {**os.environ, "TMPDIR": directory}
    # Python ignores these two signals, and the command would inherit that.
    pid = os.posix_spawnp(command[0], command, environment, setsigdef=[signal.SIGPIPE, signal.SIGXFSZ])
    exit_codes = {}

    def wait_until(condition, seconds):
        deadline = time.monotonic() + seconds
        while not condition() and time.monotonic() < deadline:
            time.sleep(0.05)
            exit_codes.update(reap_children())

    try:
        wait_until(lambda: pid in exit_codes, timeout_seconds)
    finally:
        was_stopped = pid not in exit_codes
        if was_stopped:
            # Like Ctrl-C, this spares other process groups. Some of them clean up, for example by thawing a disk.
            signal_descendants(signal.SIGTERM, process_group=os.getpgrp())
            wait_until(lambda: not descendants(), grace_seconds)
        signal_descendants(signal.SIGKILL)
        wait_until(lambda: not descendants(), seconds=10)
        subprocess.run(["rm", "-rf", "--one-file-system", directory])
    return Ended(exit_codes.get(pid), was_stopped)


def reap_children():
    """Yields the process id and the exit code of each child that has exited."""
    with contextlib.suppress(ChildProcessError):
        while True:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid == 0:
                return
            yield pid, os.waitstatus_to_exitcode(status)


def signal_descendants(signal_number, process_group=None):
    for pid in descendants():
        with contextlib.suppress(ProcessLookupError, PermissionError):
            if process_group is None or os.getpgid(pid) == process_group:
                os.kill(pid, signal_number)


def descendants():
    """Returns the ids of this process's descendants, with each parent before its children."""
    children = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):  # the process has exited
            # The format is `PID (NAME) STATE PARENT …`, and the name may contain any character.
            _state, parent, *_ = Path("/proc", pid, "stat").read_bytes().rpartition(b")")[2].split()
            children.setdefault(int(parent), []).append(int(pid))

    found = children.pop(os.getpid(), [])
    for pid in found:
        found.extend(children.pop(pid, []))
    return found
