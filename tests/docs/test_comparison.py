"""Tests that the README's chart shows the table of the benchmarks."""

import re
import shutil
import subprocess
import sys

import pytest
from harness import ROOT

DOCS = ROOT / "docs"
PAGE = (DOCS / "benchmarks.md").read_text("utf-8")


def draw(directory, page):
    """Runs a copy of the script on this page."""
    script = shutil.copy(DOCS / "comparison.py", directory)
    (directory / "benchmarks.md").write_text(page, "utf-8")
    return subprocess.run([sys.executable, script], capture_output=True, text=True)


def test_the_chart_is_current(tmp_path):
    drawn = draw(tmp_path, PAGE)
    assert drawn.returncode == 0, drawn.stderr
    assert (tmp_path / "comparison.svg").read_bytes() == (DOCS / "comparison.svg").read_bytes(), "run comparison.py"


@pytest.mark.parametrize(
    ("row", "error"),
    [
        ("", "has 10 rows"),
        ("| rides | 9 (1–3) | 2 (1–3) | 2 (1–3) | 4.5 |", "outside its range"),
        ("| rides | 2,0 (1–30) | 2 (1–3) | 2 (1–3) | 10 |", "must have the form"),
        ("| rides | 2 (1–3) | 2 (1–3) | 2 (1–3) | 1.5 |", "its rates give 1.00"),
    ],
)
def test_a_damaged_table_is_refused(tmp_path, row, error):
    drawn = draw(tmp_path, re.sub(r"^\| rides, .*", row, PAGE, count=1, flags=re.M))
    assert drawn.returncode == 1
    assert error in drawn.stderr
