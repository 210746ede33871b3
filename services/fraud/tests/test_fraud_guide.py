"""Runs the commands of docs/guides/fraud.md, and compares the documents with what the program prints and exports."""

import unittest

from documents import assert_metrics_documented, assert_printed, commands, read_guide, running
from harness import ROOT, free_port, metrics, wait_for

GUIDE = read_guide("fraud.md")


class Guide(unittest.TestCase):
    def test_its_commands_print_what_it_says_and_the_metrics_are_documented(self):
        script = commands(GUIDE)
        # In the place of the last command: an instance that stays, with new alerts of the model.
        port, stop = free_port(), "jangbu dev stop\n"
        watch = f"exec jangbu-fraud watch --token-file freezer.token --since 30d --model model.json --metrics-listen 127.0.0.1:{port}"
        self.assertTrue(script.endswith(stop))
        with running(script.removesuffix(stop) + watch, f"cd jangbu-fraud && {stop}") as shell:
            wait_for(
                "the last instance to catch up",
                lambda: shell.check_running() or "caught up" in shell.output().partition("serving metrics")[2],
            )
            output, samples = shell.output(), metrics(port)

        assert_printed(self, GUIDE, output, varying=r"\S*\d\S{3,}")  # ids, times and sums
        self.assertIn("debit_account_frozen", output)
        assert_metrics_documented(self, samples, "jangbu_fraud_", ROOT.glob("docs/operating/runbook/JangbuFraud*.md"))
