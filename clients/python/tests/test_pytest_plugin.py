"""The pytest plugin, as an application's test suite uses it. clients/test.sh also tests its entry point."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

SUITE = Path(__file__).with_name("plugin_suite.py")


def run_suite(directory: Path, **variables: str) -> str:
    """Runs the suite without this repository's configuration, and returns pytest's report."""
    command = [sys.executable, "-m", "pytest", "-p", "jangbu.pytest_plugin", "--noconftest", "-c", os.devnull]
    command += ["-p", "no:cacheprovider", "--basetemp", str(directory), str(SUITE)]
    return subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False).stdout


def test_the_fixtures_ignore_the_developers_cluster_and_remove_their_node(tmp_path: Path) -> None:
    report = run_suite(tmp_path, JANGBU_CLUSTER_ID="b2" * 16, JANGBU_TOKEN="of-another-cluster")
    assert "3 passed in" in report, report
    assert not list(tmp_path.rglob("cluster.toml"))


def test_missing_binaries_are_reported(tmp_path: Path) -> None:
    assert "need the `jangbu` and `jangbud` binaries on the PATH" in run_suite(tmp_path, PATH=str(tmp_path))


def test_the_library_does_not_import_pytest() -> None:
    subprocess.run([sys.executable, "-c", "import sys, jangbu; assert 'pytest' not in sys.modules"], check=True)
