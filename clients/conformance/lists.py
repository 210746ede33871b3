#!/usr/bin/env python3
"""Compares the lists that each library copies with the node's: flags, and statuses that burn an id or report a limit."""

import json
import re
import sys
from pathlib import Path

ROOT = Path(__file__).parent / "../.."
PYTHON, TYPESCRIPT = "clients/python/src/jangbu", "clients/typescript/src"
JAVA = "clients/java/src/main/java/io/jangbu"


def find(path, pattern):
    match = re.search(pattern, (ROOT / path).read_text(encoding="utf-8"), re.DOTALL)
    return match[1] if match else sys.exit(f"{path} has no `{pattern}`: update clients/conformance/lists.py")


def statuses(pattern, variant):
    names = re.findall(variant, find("ledger/src/status.rs", pattern))
    return [re.sub(r"\B(?=[A-Z])", "_", name).lower() for name in names]


# contract.py holds the document's flags to a node's.
SCHEMAS = json.loads((ROOT / "node/src/api/http/openapi.json").read_bytes())["components"]["schemas"]
ACCOUNT, TRANSFER = (SCHEMAS[name]["properties"]["flags"]["items"]["enum"] for name in ("Account", "Transfer"))
BURNING = statuses(r"fn is_transient(.*?)}", r"Status::(\w+)")
AT_LIMIT = statuses(r"fn from_code(.*?)}", r"1_\d+ => Some\(\$type::(\w+)")

#: The node's list, a file that copies it, and the text of the copy.
COPIES = [
    (ACCOUNT, f"{PYTHON}/_records.py", r"class Account\b.*?_FLAGS = (.*?)\)"),
    (TRANSFER, f"{PYTHON}/_records.py", r"class Transfer\b.*?_FLAGS = (.*?)\)"),
    (BURNING, f"{PYTHON}/_errors.py", r"BURNING = (.*?)\)"),
    (AT_LIMIT, f"{PYTHON}/_errors.py", r"AT_LIMIT = (.*?)\)"),
    (ACCOUNT, f"{TYPESCRIPT}/records.js", r"ACCOUNT_FLAGS = (.*?);"),
    (TRANSFER, f"{TYPESCRIPT}/records.js", r"TRANSFER_FLAGS = (.*?);"),
    (TRANSFER, f"{TYPESCRIPT}/index.d.ts", r"type TransferFlag =(.*?);"),
    (BURNING, f"{TYPESCRIPT}/errors.js", r"BURNING = (.*?);"),
    (AT_LIMIT, f"{TYPESCRIPT}/errors.js", r"AT_LIMIT = (.*?);"),
    (ACCOUNT, f"{JAVA}/Records.java", r"Account.class, List.of(.*?)\)"),
    (TRANSFER, f"{JAVA}/Records.java", r"Transfer.class, List.of(.*?)\)"),
    (BURNING, f"{JAVA}/JangbuException.java", r"BURNING = (.*?);"),
    (AT_LIMIT, f"{JAVA}/JangbuException.java", r"boolean isAtLimit\(String(.*?);"),
]

for names, path, pattern in COPIES:
    if different := set(names) ^ set(re.findall(r'"(\w+)"', find(path, pattern))):
        sys.exit(f"{path}: the list `{pattern}` differs from the node's in {sorted(different)}")
print(f"{len(COPIES)} lists of the libraries are the node's")
