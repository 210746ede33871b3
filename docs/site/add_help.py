"""Adds a page with each program's `--help` to the book that collect.py has gathered: `add_help.py DIRECTORY BINARIES`.

The table in docs/reference/cli.md names the programs. In the book, each of these names becomes a link to its page.
"""

import re
import subprocess
import sys
from pathlib import Path

OVERVIEW = Path("docs/reference/cli.md")
PROGRAM_ROW = re.compile(r"^\| `(\S+)` \|", re.M)

# These patterns match parts of a help text. `jangbu` has several lists of commands, such as "Ledger commands:".
COMMAND_LIST = re.compile(r"^(?:Commands|\w.* commands):\n((?:  .*\n)+)", re.M)
COMMAND_NAME = re.compile(r"^  (\S+)", re.M)
USAGE_WITH_COMMAND = re.compile(r"^Usage: .* <COMMAND>$", re.M)
OPTION_WITH_DESCRIPTION = re.compile(r"^ {2,6}-.*\n(?: {7,}.*\n|\n)*", re.M)
EMPTY_SECTION = re.compile(r"^[A-Z][a-z ]*:\n(?=\S|\Z)", re.M)


def main():
    book = Path(sys.argv[1])
    binaries = Path(sys.argv[2])
    overview = (book / OVERVIEW).read_text("utf-8")
    programs = PROGRAM_ROW.findall(overview)
    if not programs:
        sys.exit(f"error: {OVERVIEW} has no table of programs")

    chapters = ""
    for name in programs:
        page = OVERVIEW.with_name(f"{name}.md")
        (book / page).write_text(Program(binaries / name).page(), "utf-8")
        chapters += f"  - [{name}]({page})\n"

    (book / OVERVIEW).write_text(PROGRAM_ROW.sub(r"| [`\1`](\1.html) |", overview), "utf-8")
    summary = book / "SUMMARY.md"
    parent = f"({OVERVIEW})\n"
    summary.write_text(summary.read_text("utf-8").replace(parent, parent + chapters), "utf-8")


class Program:
    """A built program. A `command` is the list of words after the program's name, such as ["backup", "run"]."""

    def __init__(self, path):
        if not path.exists():
            sys.exit(f"error: {path} isn't built: run `cargo build --release --workspace --bins`, or use --prose-only")
        self.path = path
        self.main_help = self.help([])

    def page(self):
        parts = [f"# `{self.path.name}`\n", code_block(self.main_help)]
        names = subcommands(self.main_help)
        if names:
            parts.append("The commands below also take the options above.\n")
        for name in names:
            parts.extend(self.sections([name]))
        return "\n".join(parts)

    def sections(self, command):
        """Yields the help of a command and of all its subcommands, as Markdown."""
        text = self.help(command)
        level = "#" * (len(command) + 1)
        yield f"{level} {self.path.name} {' '.join(command)}\n"
        yield code_block(self.without_global_options(text))
        for name in subcommands(text):
            yield from self.sections([*command, name])

    def help(self, command):
        # The help shows the values of environment variables, which may be secret, and fits itself to a terminal.
        text = subprocess.check_output(
            [self.path, *command, "--help"],
            env={"COLUMNS": "100"},
            stdin=subprocess.DEVNULL,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
        )
        return re.sub(r" +$", "", text, flags=re.M)

    def without_global_options(self, text):
        """Removes from a command's help each option that the program's main help describes in the same words."""
        global_options = [option.split() for option in OPTION_WITH_DESCRIPTION.findall(self.main_help)]
        for option in OPTION_WITH_DESCRIPTION.findall(text):
            if option.split() in global_options:
                text = text.replace(option, "")
        return EMPTY_SECTION.sub("", text)


def subcommands(text):
    """Returns the names of the subcommands that a help text lists."""
    names = COMMAND_NAME.findall("".join(COMMAND_LIST.findall(text)))
    if USAGE_WITH_COMMAND.search(text) and not names:
        sys.exit(f"error: COMMAND_LIST in {__file__} finds no commands in this help:\n{text}")
    return [name for name in names if name != "help"]


def code_block(text):
    return f"```text\n{text.strip()}\n```\n"


if __name__ == "__main__":
    main()
