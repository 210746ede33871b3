"""Extracts the commands and files that the guides and the comments of the systemd units show."""

import re
import textwrap

from documents import section
from harness import ROOT

FENCED_BLOCK = r"^ *```\w*\n(?P<fenced>(?s:.*?))^ *```"
# Inside a list, a paragraph is indented by up to four spaces, and is told from a command by its capital letter.
INDENTED_BLOCK = r"(?<=\n\n)(?P<indented>(?: {4,}[^A-Z\s].*\n)+)"


def code_blocks(text):
    matches = re.finditer(f"{FENCED_BLOCK}|{INDENTED_BLOCK}", text, re.M)
    return [textwrap.dedent(match["fenced"] or match["indented"]) for match in matches]


def guide(page, heading):
    """Returns the code blocks of one section. Callers unpack all of them, so that a new block can't go untested."""
    return code_blocks(section((ROOT / "docs" / page).read_text("utf-8"), heading))


def unit_comment(unit):
    """Returns the indented blocks of the comment at the top of a unit."""
    comment, _, _ = (ROOT / "ops/deploy/systemd" / unit).read_text("utf-8").partition("[Unit]")
    return [re.sub(r"^#   ", "", block, flags=re.M) for block in re.findall(r"(?:^#   .*\n)+", comment, re.M)]


def replace(text, replacements):
    """Replaces the example values of a guide, each of which must occur."""
    for example, value in replacements.items():
        assert example in text, f"{example} is missing from:\n{text}"
        text = text.replace(example, str(value))
    return text


def for_node(text, id, example_id=1):
    """Adapts an example to another node: its id, its files and its host name."""
    return re.sub(rf"\b(node|node-|node |node_id = ){example_id}\b", rf"\g<1>{id}", text)
