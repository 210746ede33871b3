"""Runs the first commands that a reader types. clients/conformance/recipes.py runs the README's Python."""

import re
import shlex
import unittest

from documents import commands, running
from harness import ROOT


class Examples(unittest.TestCase):
    def test_the_tutorial_prints_its_balances(self):
        page = (ROOT / "docs/start.md").read_text("utf-8")
        # The reader saves the block of Python as pay.py.
        with_file = re.sub(
            r"^```python\n(.*?)^```",
            lambda block: f"```sh\nprintf %s {shlex.quote(block[1])} >pay.py\n```",
            page,
            flags=re.M | re.S,
        )
        stop = "cd jangbu-tutorial && jangbu dev stop --remove"
        with running(commands(with_file), stop, PYTHONPATH=str(ROOT / "clients/python/src")) as shell:
            output = shell.finish()

        result = r"(\{.*\}) (wallet: .*)"
        (_, balances), repeated = re.findall(result, page)
        printed = re.findall(result, output)
        self.assertEqual(printed[1:], [repeated], output)
        # The statuses of the first run vary, because the kill may cut off a response.
        self.assertEqual(printed[0][1], balances, output)

    def test_the_readme_pays_once_across_a_failover(self):
        script = commands((ROOT / "README.md").read_text("utf-8"))
        with running(script, "jangbu dev stop --remove") as shell:
            output = shell.finish()
        payments = "\n".join(line for line in output.splitlines() if "order-1" in line)
        self.assertEqual(re.findall(r"\b(created|exists)\b", payments), ["created", "exists"], output)
