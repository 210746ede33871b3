"""Runs the commands of docs/guides/migrate.md, and compares their output with the guide's. run.sh runs it."""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, Process

GUIDE = (ROOT / "docs/guides/migrate.md").read_text("utf-8")
#: PostgreSQL refuses to run as root. The capability lets it reach root's directories.
AS_NOBODY = (
    "pg_ctl() { setpriv --reuid=nobody --securebits=+no_setuid_fixup --inh-caps=+dac_override --ambient-caps=+dac_override "
    'pg_ctl "$@"; }\n'
)


def shape(line):
    """A line without its numbers and digests, which differ between runs."""
    return re.sub(r"\S*\d\S*", "#", line).split()


class Guide(unittest.TestCase):
    def test_its_commands_migrate_the_sample_bank_and_return(self):
        prelude = AS_NOBODY if os.getuid() == 0 else ""
        script = prelude + "".join(re.findall(r"^```sh\n(.*?)^```", GUIDE, re.M | re.S))
        with contextlib.ExitStack() as stack:
            home = Path(tempfile.mkdtemp())
            stack.callback(shutil.rmtree, home)
            stop = prelude + "cd jangbu-migration && { jangbu dev stop; pg_ctl stop -D pg -m immediate; }"
            stack.callback(subprocess.run, ["bash", "-c", stop], cwd=home, capture_output=True)
            shell = Process(home, ["bash", "-euc", script], os.environ | dict(HOME=str(home), LC_ALL="C"))
            stack.callback(shell.stop)
            output = shell.finish()

        printed = map(shape, output.splitlines())
        for line in re.findall(r"^    (.+)", re.sub(r"^```.*?^```", "", GUIDE, flags=re.M | re.S), re.M):
            self.assertTrue(shape(line) in printed, f"not printed, or not in this order: {line}\n{output}")
        planted = "account 7: the source records 5010.00, but its transfers add up to 5000.00"
        for line in (planted, "exit code 3", "2|3|19.99", "ledgers compared: 840"):
            self.assertIn(line, output.splitlines())
