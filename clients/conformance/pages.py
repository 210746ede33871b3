"""Reads and runs the fenced blocks of a page of the documentation."""

import os
import re
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType

ROOT = Path(__file__).resolve().parents[2]
RECIPES = ROOT / "docs/guides/recipes"


@dataclass(frozen=True)
class Block:
    language: str
    #: The code follows one blank line for each earlier line of the page, so that errors have the page's line numbers.
    text: str


def blocks(page: Path, *languages: str) -> list[Block]:
    """Returns a page's blocks in these languages, in order."""
    text = page.read_text("utf-8")
    found = []
    for block in re.finditer(r"^```(\w+)\n(.*?)^```", text, re.M | re.S):
        if block[1] in languages:
            padding = "\n" * text.count("\n", 0, block.start(2))
            found.append(Block(block[1], padding + block[2]))
    return found


def run(page: Path) -> ModuleType:
    """Applies a page's declarations and runs its code, in order. Returns the module that the Python blocks form."""
    module = ModuleType(page.stem)
    for block in blocks(page, "toml", "sh", "python"):
        if block.language == "toml":
            declare(block.text)
        elif block.language == "sh":
            subprocess.run(["sh", "-ec", block.text], check=True, stdout=subprocess.DEVNULL)
        else:
            exec(compile(block.text, str(page), "exec"), vars(module))
    return module


def declare(declaration: str, *options: str) -> None:
    """Applies a ledger's declaration to the cluster of the current shell."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
        file.write(declaration)
        file.flush()
        command = ["jangbu", "ledger", "apply", file.name, *options, "--timeout", "60s"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def use_shell(variables: Mapping[str, str]) -> None:
    """Replaces all Jangbu variables of this process, for example with those that `jangbu dev env` prints."""
    for name in list(os.environ):
        if name.startswith("JANGBU_"):
            del os.environ[name]
    os.environ.update(variables)
