"""A pytest plugin that gives each test its own declared ledger on a throwaway node.

    def test_top_up(jangbu_ledger):
        eur = jangbu_ledger("eur.toml")

pytest loads this module through the package's entry point. The node starts when a test first requests one of the
fixtures, and serves the whole session. The `jangbu` and `jangbud` binaries must be on the PATH.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

import pytest

from ._client import Client
from ._ledger import Ledger

#: How long a command or a call may take. It is generous, because test machines are often overloaded.
_TIMEOUT_SECONDS = 60
#: The number of the first ledger. It is far above the numbers that a test is likely to choose itself.
_FIRST_LEDGER = 1_000_000


class LedgerFactory(Protocol):
    """The type of the `jangbu_ledger` fixture."""

    def __call__(self, declaration: str | os.PathLike[str]) -> Ledger: ...


@pytest.fixture(scope="session")
def jangbu_environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """Starts the throwaway node, and returns the environment variables with which a program connects to it."""
    if not shutil.which("jangbu"):
        pytest.fail("the Jangbu fixtures need the `jangbu` and `jangbud` binaries on the PATH", pytrace=False)
    directory = str(tmp_path_factory.mktemp("jangbu"))
    try:
        _jangbu({}, "dev", "start", "--nodes", "1", "--dir", directory)
        yield _jangbu({}, "dev", "env", "--dir", directory)
    finally:
        # A start that has timed out may have left a node running.
        if os.listdir(directory):
            _jangbu({}, "dev", "stop", "--remove", "--dir", directory)


@pytest.fixture(scope="session")
def jangbu_client(jangbu_environment: Mapping[str, str]) -> Iterator[Client]:
    """Returns a client of the throwaway node, which has every role in all ledgers."""
    with Client(
        jangbu_environment["JANGBU_HTTP_ENDPOINTS"].split(","),
        cluster_id=jangbu_environment["JANGBU_CLUSTER_ID"],
        ca=jangbu_environment["JANGBU_CA"],
        certificate=jangbu_environment["JANGBU_CERT"],
        key=jangbu_environment["JANGBU_KEY"],
        timeout=_TIMEOUT_SECONDS,
    ) as client:
        yield client


@pytest.fixture(scope="session")
def jangbu_ledger(jangbu_environment: Mapping[str, str], jangbu_client: Client) -> LedgerFactory:
    """Returns a function that declares a new, empty ledger from a declaration file, and returns its handle.

    The ledger gets a unique name and number instead of those in the file. The handle's `ledger` has that name.
    """
    numbers = itertools.count(_FIRST_LEDGER)

    def declare(declaration: str | os.PathLike[str]) -> Ledger:
        number = str(next(numbers))
        name = f"test_{number}"
        _jangbu(jangbu_environment, "ledger", "apply", os.fspath(declaration), "--name", name, "--number", number)
        return jangbu_client.ledger(name)

    return declare


def _jangbu(variables: Mapping[str, str], *words: str) -> Any:
    """Runs a `jangbu` command, and returns its JSON. Fails the test with the command's error message."""
    # The developer's own variables could point to a real cluster.
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("JANGBU_")}
    command = ["jangbu", *words, "--timeout", f"{_TIMEOUT_SECONDS}s", "--output", "json"]
    finished = subprocess.run(command, env={**inherited, **variables}, capture_output=True, text=True, check=False)
    if finished.returncode != 0:
        pytest.fail(f"`jangbu {' '.join(words)}` failed: {finished.stderr}{finished.stdout}", pytrace=False)
    return json.loads(finished.stdout)
