#!/usr/bin/env python3
"""Draws docs/comparison.svg from the comparison's table in docs/benchmarks.md. It takes no arguments."""

import re
from html import escape
from math import isclose
from pathlib import Path
from typing import NamedTuple

DOCS = Path(__file__).parent
COLOURS = {"Jangbu": "#0b6bcb", "PostgreSQL": "#6e7781", "TigerBeetle": "#b6bec7"}
TABLE_HEADER = f"| workload | {' | '.join(COLOURS)} |"
TITLE = "Operations per second"
SUBTITLE = "Three replicas on two shared cores. Longer is better. Each panel has its own scale."
FOOTNOTES = [
    "Each bar shows the median of three rounds. The whiskers mark the slowest and fastest rounds.",
    "A worker has its own connection and one call in flight. Callers share clients, which batch their calls except with"
    " PostgreSQL.",
    "Checkouts use TLS, which TigerBeetle doesn't support. TigerBeetle accepts at most 64 clients.",
]

COLUMNS = 4

# These sizes are in pixels.
MARGIN = 20
HEADER_HEIGHT = 92
PANEL_WIDTH = 240
PANEL_HEIGHT = 104
LABEL_WIDTH = 80
LONGEST_BAR = 90
LINE_HEIGHT = 22


class Rate(NamedTuple):
    """Operations per second, over the rounds."""

    median: int
    lowest: int
    highest: int


def read_rate(cell):
    """Reads a cell such as `1,200 (1,100–1,350)`."""
    number = r"(\d{1,3}(?:,\d{3})*)"
    numbers = re.fullmatch(rf"{number} \({number}–{number}\)", cell)
    if not numbers:
        raise SystemExit(f"a rate in benchmarks.md must have the form `median (lowest–highest)`, not `{cell}`")
    rate = Rate(*(int(digits.replace(",", "")) for digits in numbers.groups()))
    if not rate.lowest <= rate.median <= rate.highest:
        raise SystemExit(f"the median of `{cell}` in benchmarks.md is outside its range")
    return rate


def check_ratio(name, rates, cell):
    """Compares a row's ratio, which is rounded to two digits, with the row's medians."""
    ours, *others = (rate.median for rate in rates.values())
    ratio = ours / max(others)
    if not isclose(float(cell), ratio, rel_tol=0.05):
        raise SystemExit(f"the ratio of `{name}` in benchmarks.md is {cell}, but its rates give {ratio:.2f}")


def read_workloads():
    """Yields each workload's name, and its rates by system. A dash marks a system that wasn't measured."""
    blocks = (DOCS / "benchmarks.md").read_text("utf-8").split("\n\n")
    tables = [block for block in blocks if block.startswith(TABLE_HEADER)]
    if len(tables) != 1:
        raise SystemExit(f"benchmarks.md must have exactly one table that begins with {TABLE_HEADER}")
    for row in tables[0].splitlines()[2:]:
        name, *cells = (cell.strip(" *") for cell in row.strip("|").split("|"))
        rates = {system: read_rate(cell) for system, cell in zip(COLOURS, cells) if cell != "-"}
        if len(rates) > 1:
            check_ratio(name, rates, cells[-1])
        yield name, rates


def read_panels():
    """Returns each panel's name, and its rates by system."""
    panels = list(read_workloads())
    if len(panels) % COLUMNS != 0:
        raise SystemExit(f"the table in benchmarks.md has {len(panels)} rows to draw, not a multiple of {COLUMNS}")
    return panels


def text(x, y, content, size=13, bold=False):
    weight = "bold" if bold else "normal"
    return f'<text x="{x}" y="{y}" font-size="{size}" font-weight="{weight}">{escape(content)}</text>'


def panel(x, y, name, rates):
    """Yields a workload's name and its bars. The highest median is bold."""
    yield text(x, y, name, bold=True)
    best_median = max(rate.median for rate in rates.values())
    pixels_per_operation = LONGEST_BAR / max(rate.highest for rate in rates.values())
    bar_x = x + LABEL_WIDTH
    for system, rate in rates.items():
        y += LINE_HEIGHT
        length = round(rate.median * pixels_per_operation)
        lowest_x = bar_x + round(rate.lowest * pixels_per_operation)
        highest_x = bar_x + round(rate.highest * pixels_per_operation)
        yield text(x, y, system)
        yield f'<rect x="{bar_x}" y="{y - 12}" width="{length}" height="15" fill="{COLOURS[system]}"/>'
        yield f'<path d="M{lowest_x} {y - 8} v8 m0 -4 H{highest_x} m0 -4 v8" stroke="#1f2328" fill="none"/>'
        yield text(highest_x + 6, y, f"{rate.median:,}", bold=rate.median == best_median)


def chart(workloads):
    """Yields the lines of the SVG file."""
    width = 2 * MARGIN + COLUMNS * PANEL_WIDTH
    footnotes_y = HEADER_HEIGHT + len(workloads) // COLUMNS * PANEL_HEIGHT
    height = footnotes_y + len(FOOTNOTES) * LINE_HEIGHT
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    yield '     font-family="Helvetica, Arial, sans-serif" fill="#1f2328">'
    yield '<rect width="100%" height="100%" rx="6" fill="white"/>'
    yield text(MARGIN, 32, TITLE, size=18, bold=True)
    yield text(MARGIN, 54, SUBTITLE)
    for index, (name, rates) in enumerate(workloads):
        row, column = divmod(index, COLUMNS)
        yield from panel(MARGIN + column * PANEL_WIDTH, HEADER_HEIGHT + row * PANEL_HEIGHT, name, rates)
    for index, footnote in enumerate(FOOTNOTES):
        yield text(MARGIN, footnotes_y + index * LINE_HEIGHT, footnote)
    yield "</svg>"


if __name__ == "__main__":
    lines = chart(read_panels())
    (DOCS / "comparison.svg").write_text("\n".join(lines) + "\n", "utf-8")
