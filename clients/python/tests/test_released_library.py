"""The library of the released commit keeps working against today's node. It runs in a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytest_plugins = ["jangbu.pytest_plugin"]

RELEASED_COMMIT = "a9a6b231"
ROOT = Path(__file__).resolve().parents[3]

#: The client has no cluster id, so it learns the id from the node.
PROGRAM = """
import os
import jangbu

files = dict(ca=os.environ["JANGBU_CA"], certificate=os.environ["JANGBU_CERT"], key=os.environ["JANGBU_KEY"])
client = jangbu.Client(os.environ["JANGBU_HTTP_ENDPOINTS"].split(","), timeout=60, **files)
payer, payee = client.next_id(), client.next_id()
client.create_accounts([jangbu.Account(id, ledger=700, code=1) for id in (payer, payee)])
orders = client.transactions(700)
fare = [jangbu.Item("fare", 800, code=1, sources=[jangbu.Source(payer)], to=payee)]

def repeat_hold(transaction_id):
    try:
        result = orders.hold(transaction_id, fare)
        print(result.status, result.state, result.amounts)
    except jangbu.HoldEnded as ended:
        print("HoldEnded", ended.cause)

captured, voided = f"captured:{payer}", f"voided:{payer}"
orders.hold(captured, fare)
repeat_hold(captured)
orders.capture(captured, jangbu.ALL)
repeat_hold(captured)
orders.hold(voided, fare)
orders.void(voided)
repeat_hold(voided)
print(client.get_account(payee).balance)
"""


@pytest.fixture
def released_sources(tmp_path: Path) -> Path:
    git = ["git", "-C", str(ROOT)]
    if subprocess.run([*git, "cat-file", "-e", RELEASED_COMMIT], capture_output=True, check=False).returncode != 0:
        pytest.skip(f"this clone doesn't have the commit {RELEASED_COMMIT}")
    archive = subprocess.check_output([*git, "archive", RELEASED_COMMIT, "clients/python/src"])
    subprocess.run(["tar", "-x", "-C", tmp_path], input=archive, check=True)
    return tmp_path / "clients/python/src"


def test_it_learns_the_cluster_id_and_reports_the_state_of_a_repeated_hold(
    released_sources: Path, jangbu_environment: dict[str, str]
) -> None:
    variables = {**os.environ, **jangbu_environment, "PYTHONPATH": str(released_sources)}
    del variables["JANGBU_CLUSTER_ID"]
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=variables, text=True)
    assert output.splitlines() == [
        "exists held {'fare': 800}",
        "exists posted {'fare': 800}",
        "HoldEnded transaction_voided",
        "800",
    ]
