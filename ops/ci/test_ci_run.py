"""Tests .ci/run, ops/test.sh and the scheduler together, in a small repository whose suites are shell one-liners."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = [".ci/run", "ops/test.sh", "ops/prepare.sh", "ops/ci/schedule.py", "ops/ci/deadline.py", "tests/prepare.sh"]

#: Replaces the real table and suites in the copy of ops/test.sh.
FAKE_SUITES = """
SUITES="suite schedule minutes setup paths
default fixed 1 0 .
go spare 1 0 go.sh
python spare 1 0 python.sh
soak due 1 0 soak.sh"
prepare_build() { :; }
build() { :; }
suite_default() { stage default true; }
suite_go() { stage first bash go.sh; stage second bash python.sh; }
suite_python() { stage python bash python.sh; }
suite_soak() { requires "a miracle" false || return 0; }
"""

#: Runs `due` with a clock that jumps past the deadline once the suite has created the file $READY.
DUE_UNTIL_READY = """
import functools, os, sys, time
sys.path.insert(0, "ops/ci")
import deadline, schedule

class Clock:
    offset = 0
    def monotonic(self):
        return time.monotonic() + self.offset
    def sleep(self, seconds):
        time.sleep(seconds)
        if os.path.exists(os.environ["READY"]):
            self.offset = 10_000

deadline.time = Clock()
schedule.run_with_deadline = functools.partial(deadline.run_with_deadline, grace_seconds=int(os.environ["GRACE"]))
schedule.select_optional = lambda suites, *_: [suite for suite in suites if suite.name == "go"]
sys.exit(schedule.main())
"""

HANG = 'touch "$READY"; while sleep 0.1; do :; done'
LEAK_A_DAEMON_AND_A_FILE = """
(trap '' TERM; setsid sleep 600 &>/dev/null & echo $! >../daemon)
mktemp >../temporary
"""


class Repository:
    def __init__(self, directory):
        self.path = directory / "clone"
        self.checkout = directory / "cache/jangbu/checkout"
        self.history = directory / "target/suite-history"
        self.ready = directory / "ready"
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "XDG_CACHE_HOME": str(directory / "cache"),
            "CARGO_TARGET_DIR": str(self.history.parent),
            "READY": str(self.ready),
        }
        for name in SCRIPTS:
            (self.path / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.path / name)
        before, marker, after = (ROOT / "ops/test.sh").read_text().partition("usage_error() {")
        assert marker
        self.run("git", "init")
        self.commit({"ops/test.sh": before + FAKE_SUITES + marker + after, "go.sh": "true", "python.sh": "true"})

    def run(self, *command, exit_code=0):
        ended = subprocess.run(command, cwd=self.path, env=self.environment, capture_output=True, text=True)
        assert ended.returncode == exit_code, ended.stdout + ended.stderr
        return ended.stdout

    def commit(self, files):
        for name, content in files.items():
            (self.path / name).write_text(content)
        self.run("git", "add", "--all")
        self.run("git", "-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "--message=Change")

    def run_until_ready(self, exit_code, grace_seconds=0):
        self.environment["GRACE"] = str(grace_seconds)
        self.ready.unlink(missing_ok=True)
        return self.run(sys.executable, "-Bc", DUE_UNTIL_READY, "due", "--history", self.history, exit_code=exit_code)


@pytest.fixture
def repository(tmp_path):
    return Repository(tmp_path)


def test_a_broken_library_runs_first_and_fails_the_run(repository):
    good_commit = repository.run("git", "rev-parse", "--short=8", "HEAD").strip()
    repository.run(".ci/run")
    repository.commit({"python.sh": "false"})
    output = repository.run(".ci/run", exit_code=1)
    assert re.findall(r"==== minute \d+: ops/test.sh (\w+)", output) == ["default", "python", "go"]
    assert re.search(rf"python +failed +[\d.]+ +{good_commit}", output)
    assert re.search(r"soak +not run +no record", output)


def test_the_checkout_has_exactly_the_commit_and_only_changed_files_get_new_times(repository):
    def modified_at(name):
        return (repository.checkout / name).stat().st_mtime_ns

    repository.run(".ci/run")
    before = {name: modified_at(name) for name in ("ops/test.sh", "python.sh")}
    (repository.checkout / "go.sh").write_text("false")
    (repository.checkout / "stray").touch()
    repository.commit({"python.sh": "true # edited"})
    repository.run(".ci/run")
    assert not (repository.checkout / "stray").exists()
    assert modified_at("ops/test.sh") == before["ops/test.sh"]
    assert modified_at("python.sh") > before["python.sh"]


def test_a_damaged_checkout_and_a_damaged_history_do_not_fail_the_run(repository):
    repository.run(".ci/run")
    (repository.checkout / ".git/index.lock").touch()
    repository.history.write_bytes(b"1 go passed " + b"a" * 40 + b"\n\xff\0\n2 python pas")
    assert re.search(r"go +passed", repository.run(".ci/run"))


def test_uncommitted_changes_are_tested_but_not_recorded(repository):
    (repository.path / "go.sh").write_text("false")
    assert re.search(r"python +passed +[\d.]+ +no record", repository.run(".ci/run", exit_code=1))


def test_a_pass_is_not_recorded_if_a_file_changes_during_the_run(repository):
    repository.commit({"python.sh": "echo false >go.sh"})
    repository.run("ops/test.sh", "python")
    assert not repository.history.exists()


def test_a_suite_that_the_machine_cannot_run_is_skipped_but_does_not_pass(repository):
    repository.run("ops/test.sh", "soak", exit_code=77)
    assert re.search(r"soak +skipped +[\d.]+ +no record", repository.run("ops/test.sh", "due"))


def test_a_stopped_suite_leaves_nothing_behind_and_fails_the_second_time(repository, tmp_path):
    repository.commit({"go.sh": LEAK_A_DAEMON_AND_A_FILE + HANG})
    assert re.search(r"go +unfinished", repository.run_until_ready(exit_code=0))
    assert not Path("/proc", (tmp_path / "daemon").read_text().strip()).exists()
    assert not Path((tmp_path / "temporary").read_text().strip()).exists()
    assert "error: go: unfinished twice in a row" in repository.run_until_ready(exit_code=1)


def test_a_stopped_suite_runs_its_own_cleanup(repository, tmp_path):
    repository.commit({"go.sh": "trap 'touch ../cleaned' EXIT; " + HANG})
    assert re.search(r"go +unfinished", repository.run_until_ready(exit_code=0, grace_seconds=60))
    assert (tmp_path / "cleaned").exists()


def test_stopping_a_suite_does_not_hide_the_failure_of_an_earlier_stage(repository):
    repository.commit({"go.sh": "false", "python.sh": HANG})
    assert "error: go: failed" in repository.run_until_ready(exit_code=1, grace_seconds=60)
