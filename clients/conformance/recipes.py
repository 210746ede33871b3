#!/usr/bin/env python3
"""Runs the pages of docs/guides/recipes and docs/concepts on real clusters: `recipes.py [refund.md …]`.

A page's `toml`, `sh` and `python` blocks are a program of their own. The rows of a page's tables of postings must be
among the transfers that the page books, in the same order.

The recipes share the cluster of clients/test.sh. A concept page runs only if it calls `Client.from_env()`, and gets a
new cluster with the tutorial's ledger.

Not here: the checks of what a recipe says about refusals, replays and races (`recipe_cases.py`).
"""

import ast
import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import jangbu
import recipe_cases
from cluster import dev
from pages import RECIPES, ROOT, blocks, declare, run, use_shell

INDEX = RECIPES / "README.md"
#: This page is a file for pytest, whose fixture starts its own node.
TESTING = RECIPES / "testing.md"
#: After a refusal, these functions are called with a new transaction id, so they need no further attempt.
NEW_ID_EACH_TIME = {"payout.hold_balance", "promo-credit.sweep", "usage-credits.reserve"}


def main(selected: list[str]) -> None:
    recipes = [RECIPES / name for name in re.findall(r"^- \[.*?\]\((.*?)\)", INDEX.read_text("utf-8"), re.M)]
    assert sorted([INDEX, *recipes]) == sorted(RECIPES.glob("*.md")), "the index must list each page once"
    concepts = [page for page in sorted(ROOT.glob("docs/concepts/*.md")) if is_program(page)]
    pages = [*recipes, *concepts]
    unknown = set(selected) - {page.name for page in pages}
    assert not unknown, f"{unknown} isn't a page that can be run"

    # This is the shell of the tutorial, next to ./jangbu-dev. Its certificate has all roles in all ledgers.
    os.chdir(Path(os.environ["CLUSTER"]).parent)
    use_shell(dev("env"))
    sys.path.append(str(RECIPES))  # for cards.py
    for page in pages:
        if selected and page.name not in selected:
            continue
        if page == TESTING:
            check_with_pytest(page)
        elif page in recipes:
            check_recipe(page)
        else:
            check_concept(page)
        print("ok", page.relative_to(ROOT))


def is_program(page: Path) -> bool:
    return any("Client.from_env()" in block.text for block in blocks(page, "python"))


def check_recipe(page: Path) -> None:
    assert postings(page), f"{page.name} has no table of postings"
    with jangbu.Client.from_env() as client:
        newest = next(client.query_transfers(reversed=True, limit=1), None)
        module = run(page)
        check_postings(page, client, after=newest.timestamp if newest else 0)
    check_attempts(page)
    cases = getattr(recipe_cases, page.stem.replace("-", "_"))
    cases(module)


def check_concept(page: Path) -> None:
    with throwaway_node(), jangbu.Client.from_env() as client:
        declare(blocks(ROOT / "docs/start.md", "toml")[0].text)
        run(page)
        check_postings(page, client, after=0)


@contextmanager
def throwaway_node() -> Iterator[None]:
    """Points the variables of this process at a new cluster of one node, for the duration of a block."""
    use_shell({})
    with tempfile.TemporaryDirectory() as parent:
        options = ["--dir", f"{parent}/jangbu-dev", "--timeout", "60s", "-o", "json"]
        try:
            subprocess.check_output(["jangbu", "dev", "start", "--nodes", "1", "--plaintext", *options])
            use_shell(json.loads(subprocess.check_output(["jangbu", "dev", "env", *options])))
            yield
        finally:
            subprocess.check_output(["jangbu", "dev", "stop", *options])
    use_shell({})
    use_shell(dev("env"))


def check_with_pytest(page: Path) -> None:
    """Runs a page's tests. The library isn't installed here, so its plugin is loaded by name."""
    project = tomllib.loads((ROOT / "clients/python/pyproject.toml").read_text("utf-8"))["project"]
    [plugin] = project["entry-points"]["pytest11"].values()
    [declaration], [tests] = blocks(page, "toml"), blocks(page, "python")
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "eur.toml").write_text(declaration.text, "utf-8")
        Path(directory, "test_recipe.py").write_text(tests.text, "utf-8")
        environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        subprocess.run([sys.executable, "-m", "pytest", "-q", "-p", plugin], cwd=directory, env=environment, check=True)


def check_attempts(page: Path) -> None:
    """Checks that each function that moves money can send another attempt. Otherwise, one refusal blocks it forever."""
    for block in blocks(page, "python"):
        for function in ast.walk(ast.parse(block.text)):
            if isinstance(function, ast.FunctionDef):
                name, code = f"{page.stem}.{function.name}", ast.unparse(function)
                if re.search(r"ledger\.(pay|hold|capture|refund)\(|\.together\(", code):
                    assert "attempt=" in code or name in NEW_ID_EACH_TIME, f"{name} always sends attempt 1"


def postings(page: Path) -> list[tuple[str, ...]]:
    """Returns the rows of a page's tables of postings: the names of both accounts, and the amount."""
    tables = re.findall(r"\| debit \| credit \| amount \|.*\n.*\n((?:\|.*\n)+)", page.read_text("utf-8"))
    return [tuple(cell.strip(" `") for cell in row.split("|")[2:5]) for row in "".join(tables).splitlines()]


def check_postings(page: Path, client: jangbu.Client, after: int) -> None:
    """Checks that a page's postings are among the transfers after a timestamp, in their order."""
    booked = [
        (transfer.debit_account_name, transfer.credit_account_name, f"{transfer.amount / 100:.2f}")
        for transfer in client.query_transfers(since=after + 1)
    ]
    for posting in postings(page):
        assert posting in booked, f"{page.name} shows {posting}, but the transfers from there on are {booked}"
        booked = booked[booked.index(posting) + 1 :]


main(sys.argv[1:])
