"""Runs the commands of the migration's guides, and compares their output with the guides'."""

import os
import unittest

from documents import assert_printed, commands, read_guide, running
from postgresql import KEEP_FILE_ACCESS

#: PostgreSQL refuses to run as root.
AS_NOBODY = f'pg_ctl() {{ setpriv --reuid=nobody {" ".join(KEEP_FILE_ACCESS)} pg_ctl "$@"; }}\n'


class Guide(unittest.TestCase):
    def run_commands(self, guide):
        prelude = AS_NOBODY if os.getuid() == 0 else ""
        stop = "cd jangbu-migration && { jangbu dev stop; pg_ctl stop -D pg -m immediate; }"
        with running(prelude + commands(guide), prelude + stop, LC_ALL="C") as shell:
            return shell.finish()

    def test_its_commands_migrate_the_sample_journals_and_return(self):
        guide = read_guide("migrate-journals.md")
        output = self.run_commands(guide)
        assert_printed(self, guide, output, varying="^$")
        self.assertIn("exceeds_refundable_amount", output)
        self.assertEqual(output.count("warning: transfers:"), 2, f"each assessment warns only of `reference`: {output}")

    def test_its_commands_migrate_the_sample_bank_and_return(self):
        guide = read_guide("migrate.md")
        output = self.run_commands(guide)
        assert_printed(self, guide, output, varying=r"\S*\d\S*")  # numbers and digests
        planted = "account 7: the source records 5010.00, but its transfers add up to 5000.00"
        for line in (planted, "exit code 3", "2|3|19.99", "ledgers compared: 840"):
            self.assertIn(line, output.splitlines())
