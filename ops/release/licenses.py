#!/usr/bin/env python3
"""Prints the licences of the third-party code in the given programs, with their texts.

Run it in the repository's root.
"""

import argparse
import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path

# The C and C++ libraries that crates bundle: name, licence, files. Their other directories (tools, tests) aren't
# compiled. Where a library also offers the GPL, the other licence is chosen.
BUNDLED = {
    "rust-librocksdb-sys": [
        ("RocksDB, by Meta Platforms", "Apache-2.0", ["rocksdb/LICENSE.Apache"]),
        ("LevelDB, in RocksDB", "BSD-3-Clause", ["rocksdb/LICENSE.leveldb"]),
        (
            "PerconaFT, in RocksDB",
            "Apache-2.0",
            ["rocksdb/utilities/transactions/lock/range/range_tree/lib/COPYING.APACHEv2"],
        ),
    ],
    "aws-lc-sys": [("AWS-LC, with its third-party code", "see its text", ["aws-lc/LICENSE"])],
    "libmimalloc-sys": [("mimalloc, by Microsoft Research", "MIT", ["mimalloc/LICENSE"])],
    "lz4-sys": [("LZ4, and xxHash in it and in RocksDB", "BSD-2-Clause", ["liblz4/lib/LICENSE"])],
}
APACHE = Path("LICENSE")
MIT = """Permission is hereby granted, free of charge, to any person obtaining a copy of this software and associated
documentation files (the "Software"), to deal in the Software without restriction, including without limitation the
rights to use, copy, modify, merge, publish, distribute, sublicense, and/or sell copies of the Software, and to permit
persons to whom the Software is furnished to do so, subject to the following conditions:

The above copyright notice and this permission notice shall be included in all copies or substantial portions of the
Software.

THE SOFTWARE IS PROVIDED "AS IS", WITHOUT WARRANTY OF ANY KIND, EXPRESS OR IMPLIED, INCLUDING BUT NOT LIMITED TO THE
WARRANTIES OF MERCHANTABILITY, FITNESS FOR A PARTICULAR PURPOSE AND NONINFRINGEMENT. IN NO EVENT SHALL THE AUTHORS OR
COPYRIGHT HOLDERS BE LIABLE FOR ANY CLAIM, DAMAGES OR OTHER LIABILITY, WHETHER IN AN ACTION OF CONTRACT, TORT OR
OTHERWISE, ARISING FROM, OUT OF OR IN CONNECTION WITH THE SOFTWARE OR THE USE OR OTHER DEALINGS IN THE SOFTWARE."""


def cargo(*arguments):
    return subprocess.check_output(["cargo", *arguments, "--locked"], text=True)


def linked_crates(programs):
    """Returns the third-party crates that the programs link: not those of tests, build scripts or macros."""
    host = re.search(r"host: (.*)", cargo("-vV"))[1]
    packages = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={host}"))["packages"]
    roots = [
        f"--package={package['name']}"
        for package in packages
        if any(target["kind"] == ["bin"] and target["name"] in programs for target in package["targets"])
    ]
    tree = cargo("tree", "--edges=normal,no-proc-macro", "--prune=workspace-hack", "--prefix=none", *roots)
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    return [it for it in packages if it["source"] and (it["name"], f"v{it['version']}") in linked]


def texts_of(crate, directory):
    """Returns the crate's licence files, or the standard text if it was published without any."""
    files = directory.glob("*") if crate["name"] in BUNDLED else directory.rglob("*")
    files = sorted(
        it for it in files if it.is_file() and re.match(r"(?i)(un)?licen[cs]e|copying|copyright|notice", it.name)
    )
    if files:
        return [file.read_text() for file in files]
    if crate["license"] == "MIT":
        return [f"Copyright (c) {', '.join(crate['authors'])}\n\n{MIT}"]
    if "Apache-2.0" in crate["license"] and " AND " not in crate["license"]:
        return [APACHE.read_text()]
    raise SystemExit(f"error: {crate['name']} has no licence file: add the text of {crate['license']} to licenses.py")


def components(programs):
    yield "The Rust standard library", "MIT OR Apache-2.0", [APACHE.read_text()]
    yield "lit-html", "BSD-3-Clause", [Path("ops/console/src/web/lit-html.LICENSE").read_text()]
    if "jangbu-vouchers" in programs:
        yield "lean-qr", "MIT", [Path("services/vouchers/src/page/lean-qr.LICENSE").read_text()]
    for crate in linked_crates(programs):
        directory = Path(crate["manifest_path"]).parent
        if crate["name"].endswith("-sys") and crate["links"] and crate["name"] not in BUNDLED:
            raise SystemExit(f"error: {crate['name']} links a C library: add it to BUNDLED in licenses.py")
        yield f"{crate['name']} {crate['version']}", crate["license"] or "see its text", texts_of(crate, directory)
        for name, licence, files in BUNDLED.get(crate["name"], []):
            yield name, licence, [(directory / file).read_text() for file in files]


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("programs", nargs="+")
users = defaultdict(list)
print("Jangbu's programs contain this third-party software. The texts of the licences follow the list.\n")
for name, licence, texts in components(parser.parse_args().programs):
    print(f"{name}: {licence}")
    for text in texts:
        users[text.strip("\n")].append(name)
for text, names in users.items():
    print("", "=" * 80, *names, "-" * 80, text, sep="\n")
