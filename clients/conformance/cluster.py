"""The real cluster that clients/test.sh has started in the directory $CLUSTER."""

import json
import os
import subprocess
from pathlib import Path


def dev(*words):
    """Runs a command of `jangbu dev`, and returns its JSON."""
    command = ["jangbu", "dev", *words, "--dir", os.environ["CLUSTER"], "--timeout", "60s", "-o", "json"]
    return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)


def declare_ledger():
    """Declares ledger 700, unless it is declared."""
    command = ["jangbu", "ledger", "apply", Path(__file__).with_name("ledger-700.toml"), "--timeout", "60s"]
    subprocess.run(command, env=os.environ | dev("env"), check=True, stdout=subprocess.DEVNULL)


NODES = [node["api"] for node in dev("start")["nodes"]]
CLUSTER_ID = dev("env")["JANGBU_CLUSTER_ID"]
#: Of a writer of ledger 700; for contract.py, of all ledgers.
SETTINGS = {
    "nodes": NODES,
    "cluster_id": CLUSTER_ID,
    "ca": os.environ["JANGBU_CA"],
    "token": os.environ["JANGBU_TOKEN"],
}
