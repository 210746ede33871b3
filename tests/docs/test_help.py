"""Generates the pages of docs/reference/help. The page of `jangbu` itself comes from a test in ops/cli/src/cli.rs."""

import os
import re
import subprocess
import unittest

from harness import ROOT

PROGRAMS = ["jangbud", "jangbu-publish", "jangbu-tlog", "jangbu-fraud", "jangbu-vouchers", "jangbu-controller"]
UPDATE = "UPDATE_GOLDENFILES=1 pytest tests/docs -k help"


def sections(*command):
    """Yields the help of a command and of all its subcommands, as Markdown."""
    # The help shows the values of environment variables, and fits itself to the terminal.
    environment = {"PATH": os.environ["PATH"], "COLUMNS": "100"}
    text = subprocess.check_output(
        [*command, "--help"], env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, encoding="utf-8"
    )
    text = re.sub(r" +$", "", text, flags=re.M)
    yield f"```text\n{text.strip()}\n```\n"
    listing = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"^  (\S+)", listing, re.M):
        if name != "help":
            yield f"## {' '.join(command)} {name}\n"
            yield from sections(*command, name)


class Help(unittest.TestCase):
    def test_the_reference_has_the_help_of_each_program(self):
        for program in PROGRAMS:
            head = f"# `{program}`\n\nGenerated from the help texts by `{UPDATE}`; don't edit.\n"
            text = "\n".join([head, *sections(program)])
            page = ROOT / f"docs/reference/help/{program}.md"
            if os.environ.get("UPDATE_GOLDENFILES") == "1":
                page.write_text(text, "utf-8")
            self.assertEqual(page.read_text("utf-8"), text, f"{page} is stale: run {UPDATE}")
