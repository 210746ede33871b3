"""Generates the libraries' records, flags, statuses and error reasons from the OpenAPI document.

`model.py` reads the document. Each language has a back end, whose `files` function returns the generated source.
`portability.py` first checks that the document is also compatible with general-purpose OpenAPI generators.
"""

import argparse
import json
import sys
from pathlib import Path

import go
import java
import model
import portability
import python
import typescript

CLIENTS = Path(__file__).resolve().parent.parent
DOCUMENT = CLIENTS.parent / "node/src/api/http/openapi.json"
BACK_ENDS = [python.files, java.files, typescript.files, go.files]


def without_duplicates(pairs: list[tuple[str, object]]) -> dict[str, object]:
    """Builds a JSON object. Python would keep the last value of a repeated key, but other parsers reject it."""
    fields = {}
    for key, value in pairs:
        if key in fields:
            raise SystemExit(f"the OpenAPI document has a duplicate key: {key}")
        fields[key] = value
    return fields


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 clients/generate", description=__doc__)
    parser.add_argument("--check", action="store_true", help="only check that the generated files are up to date")
    arguments = parser.parse_args()

    document = json.loads(DOCUMENT.read_bytes(), object_pairs_hook=without_duplicates)
    portability.check(document)
    api = model.read_api(document)
    stale = {}
    for files in BACK_ENDS:
        for name, text in files(api).items():
            path = CLIENTS / name
            if not path.exists() or path.read_text(encoding="utf-8") != text:
                stale[name] = text

    if arguments.check and stale:
        sys.exit(f"these files don't match the OpenAPI document: {', '.join(stale)}; run `{parser.prog}`")
    for name, text in stale.items():
        (CLIENTS / name).write_bytes(text.encode())
        print(f"wrote clients/{name}")


if __name__ == "__main__":
    main()
