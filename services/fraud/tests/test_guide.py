"""Runs the commands of docs/guides/fraud.md, and compares the documents with what the program prints and exports. run.sh runs it."""

import contextlib
import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

from harness import ROOT, Process, free_port, metrics, wait_for

GUIDE = (ROOT / "docs/guides/fraud.md").read_text("utf-8")


def shape(line):
    """A line without its ids, times and sums, which differ between runs."""
    return re.sub(r"\S*\d\S{3,}", "#", line).split()


class Guide(unittest.TestCase):
    def test_its_commands_print_what_it_says_and_the_metrics_are_documented(self):
        script = "".join(re.findall(r"^```sh\n(.*?)^```", GUIDE, re.M | re.S))
        # In the place of the last command: an instance that stays, with new alerts of the model.
        port, stop = free_port(), "jangbu dev stop\n"
        watch = f"exec jangbu-fraud watch --token-file freezer.token --since 30d --model model.json --metrics-listen 127.0.0.1:{port}"
        self.assertTrue(script.endswith(stop))
        with contextlib.ExitStack() as stack:
            home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            stack.callback(subprocess.run, f"cd jangbu-fraud && {stop}", shell=True, cwd=home, capture_output=True)
            shell = Process(home, ["bash", "-euc", script.removesuffix(stop) + watch], os.environ | dict(HOME=str(home)))
            stack.callback(shell.stop)
            wait_for("the last instance to catch up", lambda: shell.check_running() or "caught up" in shell.output().partition("serving metrics")[2])
            output, exported = shell.output(), {sample.split("{")[0] for sample in metrics(port)}

        printed = map(shape, output.splitlines())
        for line in re.findall(r"^    (.+)", re.sub(r"^```.*?^```", "", GUIDE, flags=re.M | re.S), re.M):
            self.assertTrue(shape(line) in printed, f"not printed, or not in this order: {line}\n{output}")
        self.assertIn("debit_account_frozen", output)

        def names_in(path):
            return set(re.findall(r"jangbu_fraud_\w+", path.read_text("utf-8")))

        self.assertEqual(names_in(ROOT / "docs/reference/metrics.md"), exported)
        for path in (ROOT / "ops/deploy/prometheus/alerts.yaml", *ROOT.glob("docs/operating/runbook/JangbuFraud*.md")):
            self.assertTrue(set() < names_in(path) <= exported, path)
