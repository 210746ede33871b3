"""Prepares pytest for tests with real processes: finds their programs, isolates them, and stops what they leave behind.

Not here: building and installing, which ops/test.sh does; and the tests' harness, which is in tests/python.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from dataclasses import dataclass
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent
BINARIES = ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target") / "release"
#: Where tests/prepare.sh installs tools, each package in a directory of its own.
TOOLS = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "jangbu/tools"

#: How many tests run at the same time. A test mostly waits, but more would compete for two CPUs, and some tests bound
#: a pause.
WORKERS_COUNT = 3

#: Variables with these prefixes could lead a test to a real cluster, database, bucket or proxy.
FOREIGN_PREFIXES = ("JANGBU_", "PG", "AWS_", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")


@dataclass
class Needs:
    """The programs that the tests of one directory start."""

    #: The suite of ops/test.sh that installs the tools.
    suite: str
    binaries: list[str]
    tools: list[str]


CLUSTER = ["jangbu", "jangbud"]
POSTGRESQL = ["postgres", "openssl", "setpriv"]
NEEDS = {
    "clients/python/tests": Needs("python", CLUSTER, ["openssl"]),
    "examples/marketplace/tests": Needs("marketplace", CLUSTER, POSTGRESQL),
    "ops/deploy/tests": Needs("deploy", [], ["helm"]),
    "ops/migrate/tests": Needs("migration", CLUSTER, [*POSTGRESQL, "pgbouncer"]),
    "services/fraud/tests": Needs("fraud", [*CLUSTER, "jangbu-fraud", "jangbu-vouchers"], ["faketime", "taskset"]),
    "services/publish/tests": Needs(
        "publisher", [*CLUSTER, "jangbu-publish"], [*POSTGRESQL, "nats-server", "kcat", "jq", "ps"]
    ),
    "services/tlog/tests": Needs("tlog", [*CLUSTER, "jangbu-tlog"], ["go"]),
    "services/vouchers/tests/acceptance": Needs("vouchers", [*CLUSTER, "jangbu-vouchers"], ["curl", "faketime"]),
    "tests/alerts": Needs("alerts", CLUSTER, ["prometheus", "faketime", "mkfs.ext4", "openssl"]),
    "tests/docs": Needs("docs", CLUSTER, []),
    "tests/fixtures": Needs("http", [], []),
    "tests/network": Needs("cluster", CLUSTER, ["curl", "unshare"]),
}


def pytest_addoption(parser):
    parser.addoption("--full", action="store_true", help="test the publisher and the voucher service at full size")


def pytest_xdist_auto_num_workers(config):
    """With `-s`, the tests run one after the other in pytest's own process, because a worker's output isn't shown."""
    return 0 if config.getoption("capture") == "no" else WORKERS_COUNT


def pytest_sessionstart(session):
    """Prepares the environment of the main process. The workers start later, and inherit that environment."""
    config = session.config
    # SIGTERM then cleans up as Ctrl-C does.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if hasattr(config, "workerinput") or config.getoption("collectonly"):
        return

    set_variables(config)
    for directory, needs in NEEDS.items():
        if is_selected(config, ROOT / directory):
            find_programs(directory, needs)
    use_temporary_directory(config)


def set_variables(config):
    for name in list(os.environ):
        if name.upper().startswith(FOREIGN_PREFIXES):
            del os.environ[name]
    os.environ["FULL_SIZE"] = "1" if config.getoption("full") else "0"

    # The Python programs that a test starts get the test's interpreter and modules.
    interpreter_directory = Path(sys.executable).parent
    os.environ["PYTHONPATH"] = join_paths(*config.getini("pythonpath"))
    debian_servers = ["/usr/sbin", *Path("/usr/lib/postgresql").glob("*/bin")]
    os.environ["PATH"] = join_paths(BINARIES, interpreter_directory, os.environ["PATH"], *debian_servers)


def join_paths(*paths):
    return os.pathsep.join(map(str, paths))


def is_selected(config, directory):
    """Returns whether the command line names this directory, a path inside it, or a directory above it."""
    for argument in config.args:
        path = Path(argument.partition("::")[0]).resolve()
        if path.is_relative_to(directory) or directory.is_relative_to(path):
            return True
    return False


def find_programs(directory, needs):
    """Puts the tools that ops/test.sh has installed first on the PATH. Ends the run if a program is missing."""
    for binary in needs.binaries:
        if not (BINARIES / binary).exists():
            raise pytest.UsageError(f"{BINARIES / binary} isn't built: run `cargo build --release --workspace --bins`")

    for tool in needs.tools:
        for installed in [*TOOLS.glob(f"*/bin/{tool}"), *TOOLS.glob(f"*/usr/*bin/{tool}")]:
            os.environ["PATH"] = join_paths(installed.parent, os.environ["PATH"])
        if not shutil.which(tool):
            advice = f"put it on the PATH, or let `ops/test.sh {needs.suite}` install it"
            raise pytest.UsageError(f"{directory} needs {tool}: {advice}")


def use_temporary_directory(config):
    """Gives the run a temporary directory of its own. At the end, stops each cluster that a killed test left there."""
    directory = Path(tempfile.mkdtemp())
    directory.chmod(0o711)  # PostgreSQL and PgBouncer may run as another user
    os.environ["TMPDIR"] = str(directory)
    tempfile.tempdir = str(directory)

    def clean_up():
        for cluster in list(directory.rglob("cluster.toml")):
            subprocess.run(["jangbu", "dev", "stop", "--dir", cluster.parent], capture_output=True)
        shutil.rmtree(directory, ignore_errors=True)

    config.add_cleanup(clean_up)


@pytest.fixture(autouse=True)
def fail_with_subtest(monkeypatch):
    """Makes a failed `subTest` fail its test. Otherwise pytest reports only the subtest as failed, and neither
    `--reruns` nor `--last-failed` runs the test again.
    """

    @contextlib.contextmanager
    def subtest(_test, label="", **parameters):
        try:
            yield
        except Exception as error:
            error.add_note(f"in the subtest {label} {parameters or ''}")
            raise

    monkeypatch.setattr(unittest.TestCase, "subTest", subtest)


def pytest_terminal_summary(terminalreporter):
    """Adds each retried test to the file that RETRIED_TESTS names, for the summary of ops/test.sh."""
    with open(os.environ.get("RETRIED_TESTS", os.devnull), "a") as retried:
        for report in terminalreporter.getreports("rerun"):
            print(report.nodeid, file=retried)
