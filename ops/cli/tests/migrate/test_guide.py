"""Runs the commands of docs/guides/migrate.md, and compares their output with the guide's. run.sh runs it."""

import os
import unittest

from documents import assert_printed, commands, read_guide, running

GUIDE = read_guide("migrate.md")
#: PostgreSQL refuses to run as root. The capability lets it reach root's directories.
AS_NOBODY = (
    "pg_ctl() { setpriv --reuid=nobody --securebits=+no_setuid_fixup --inh-caps=+dac_override --ambient-caps=+dac_override "
    'pg_ctl "$@"; }\n'
)


class Guide(unittest.TestCase):
    def test_its_commands_migrate_the_sample_bank_and_return(self):
        prelude = AS_NOBODY if os.getuid() == 0 else ""
        stop = "cd jangbu-migration && { jangbu dev stop; pg_ctl stop -D pg -m immediate; }"
        with running(prelude + commands(GUIDE), prelude + stop, LC_ALL="C") as shell:
            output = shell.finish()

        assert_printed(self, GUIDE, output, varying=r"\S*\d\S*")  # numbers and digests
        planted = "account 7: the source records 5010.00, but its transfers add up to 5000.00"
        for line in (planted, "exit code 3", "2|3|19.99", "ledgers compared: 840"):
            self.assertIn(line, output.splitlines())
