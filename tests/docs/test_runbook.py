"""Checks that the commands, messages, fields and metrics that the runbook quotes exist in the programs.

A quotation is a code span or an indented line. In a message, `…` stands for a variable part.
"""

import functools
import re
import subprocess
import unittest

from harness import ROOT

# The sources of everything that an operator runs.
SHIPPED = "clients/rust ledger lib node ops proto raft-store services".split()
SOURCE_FILE = re.compile(r"\.(rs|proto|service|tpl)$|^ops/deploy/helm/.*\.yaml$")
TEST_FILE = re.compile(r"/tests?(/|\.rs$)|/testing(/|\.rs$)")

# The commands and the texts of other systems, which aren't checked.
OTHER_COMMAND = re.compile(
    r"\b(chronyc|curl|df|dmesg|du|helm|iostat|journalctl|kubectl|ls|ping|SELECT|sudo|systemctl|tar|timedatectl)( |$)"
)
OTHER_TEXTS = {
    "chrony-wait.service",
    "DEADLINE_EXCEEDED",
    "No space left on device",
    "panicked at",
    "Read-only file system",
    "Released",
    "Start request repeated too quickly",
    "start-limit-hit",
}

PROGRAM_CALL = re.compile(r"(?:^|^survivor | -- )(jangbu|jangbud|jangbu-fraud|jangbu-publish|jangbu-tlog) (.*)")
MESSAGE = re.compile(r"[A-Za-z…][\w…',:;.-]*( [\w…',:;.()-]+)+")
NAME = re.compile(r"[A-Za-z]\w+")


def quotations():
    """Yields the name of a page and a quotation, for all pages."""
    for page in sorted((ROOT / "docs/operating/runbook").glob("*.md")):
        for span, line in re.findall(r"`([^`\n]+)`|^ {4,}(\S.*)", page.read_text("utf-8"), re.M):
            yield page.name, span or line


def shipped_source():
    """Returns the shipped source code as one text, without its comments and tests."""
    files = subprocess.check_output(["git", "ls-files", *SHIPPED], cwd=ROOT, text=True).splitlines()
    texts = []
    for file in files:
        if SOURCE_FILE.search(file) and not TEST_FILE.search(file):
            code = (ROOT / file).read_text("utf-8").partition("#[cfg(test)]\nmod tests {")[0]
            code = re.sub(r"^ *//.*", "", code, flags=re.M)
            texts.append(re.sub(r"\\\n *", "", code))  # joins the lines of a long string
    return "\n".join(texts)


@functools.cache
def help_of(*command):
    return subprocess.run([*command, "--help"], capture_output=True, text=True, check=True).stdout


class Runbook(unittest.TestCase):
    maxDiff = None

    def test_each_quoted_command_exists_with_its_options(self):
        calls = [(page, call) for page, text in quotations() if (call := PROGRAM_CALL.search(text))]
        self.assertGreater(len(calls), 50)
        for page, call in calls:
            with self.subTest(page=page, call=call[0]):
                command = [call[1]]
                words = call[2].split()
                while words and words[0] != "…" and "<COMMAND>" in help_of(*command):
                    self.assertRegex(help_of(*command), rf"(?m)^  {words[0]}\b")
                    command.append(words.pop(0))
                for option in (word for word in words if word.startswith("-")):
                    self.assertRegex(help_of(*command), rf" {option}[ ,\n]")

    def test_each_quoted_message_field_and_metric_exists(self):
        source = shipped_source()
        # The names of metrics are assembled at run time. Other tests compare this reference with what is exported.
        metrics = re.findall(r"jangbu_\w+", (ROOT / "docs/reference/metrics.md").read_text("utf-8"))
        names = {*NAME.findall(source), *metrics}
        missing = []
        for page, text in quotations():
            if PROGRAM_CALL.search(text) or OTHER_COMMAND.search(text) or text in OTHER_TEXTS or (ROOT / text).exists():
                continue
            if text.isupper() and " " in text:
                text = text.lower()  # the heading of a table's column
            if MESSAGE.fullmatch(text):
                missing += [f"{page}: {part}" for part in text.split("…") if part.strip() not in source]
            else:
                missing += [f"{page}: {name} in {text}" for name in NAME.findall(text) if name not in names]
        self.assertEqual(missing, [])
