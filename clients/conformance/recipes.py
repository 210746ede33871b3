#!/usr/bin/env python3
"""Runs the `python` and `sh` blocks of docs/guides/recipes on the real cluster, as one program, in index order."""

import os
import re
import subprocess
from pathlib import Path

from cluster import dev

RECIPES = Path(__file__).resolve().parents[2] / "docs/guides/recipes"

pages = ["README.md", *re.findall(r"^\d+\. \[.*?\]\((.*?)\)", (RECIPES / "README.md").read_text("utf-8"), re.M)]
assert sorted(pages) == sorted(page.name for page in RECIPES.glob("*.md")), "the index must list each page once"

# The shell of the tutorial, beside ./jangbu-dev.
os.chdir(Path(os.environ["CLUSTER"]).parent)
os.environ.update(dev("env"))

program = {}
for page in pages:
    text = (RECIPES / page).read_text("utf-8")
    for block in re.finditer(r"^```(python|sh)\n(.*?)^```", text, re.M | re.S):
        if block[1] == "sh":
            subprocess.run(["sh", "-ec", block[2]], check=True, stdout=subprocess.DEVNULL)
        else:
            # Blank lines in the place of the prose give a traceback the page's line numbers.
            source = "\n" * text.count("\n", 0, block.start(2)) + block[2]
            exec(compile(source, str(RECIPES / page), "exec"), program)
    print("ok", page)
