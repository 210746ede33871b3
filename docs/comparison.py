#!/usr/bin/env python3
"""Draws docs/comparison.svg from the comparison's table in docs/benchmarks.md. It takes no arguments."""

from html import escape
from math import ceil
from pathlib import Path

DOCS = Path(__file__).parent
COLOURS = {"Jangbu": "#0b6bcb", "PostgreSQL": "#6e7781", "TigerBeetle": "#b6bec7"}
TABLE_HEADER = f"| workload | {' | '.join(COLOURS)} |"
TITLE = "Transfers or lookups per second"
SUBTITLE = "Three replicas on two shared cores, without TLS. Longer is better. Each panel has its own scale."
FOOTNOTE = "Plain: Jangbu is called without its batching library. The other systems are called as in the row above."

COLUMNS = 3

# These sizes are in pixels.
MARGIN = 20
HEADER_HEIGHT = 92
PANEL_WIDTH = 290
PANEL_HEIGHT = 112
LABEL_WIDTH = 84
LONGEST_BAR = 125
LINE_HEIGHT = 22


def read_workloads():
    """Yields each workload's name, and its rates by system."""
    blocks = (DOCS / "benchmarks.md").read_text("utf-8").split("\n\n")
    tables = [block for block in blocks if block.startswith(TABLE_HEADER)]
    if len(tables) != 1:
        raise SystemExit(f"benchmarks.md must have exactly one table that begins with {TABLE_HEADER}")
    for row in tables[0].splitlines()[2:]:
        name, *cells = (cell.strip(" *") for cell in row.strip("|").split("|"))
        yield name, {system: int(cells[column].replace(",", "")) for column, system in enumerate(COLOURS)}


def text(x, y, content, size=13, bold=False):
    weight = "bold" if bold else "normal"
    return f'<text x="{x}" y="{y}" font-size="{size}" font-weight="{weight}">{escape(content)}</text>'


def panel(x, y, name, rates):
    """Yields a workload's name and its bars. The highest rate is bold."""
    yield text(x, y, name, bold=True)
    highest = max(rates.values())
    for system, rate in rates.items():
        y += LINE_HEIGHT
        length = round(LONGEST_BAR * rate / highest)
        yield text(x, y, system)
        yield f'<rect x="{x + LABEL_WIDTH}" y="{y - 12}" width="{length}" height="15" fill="{COLOURS[system]}"/>'
        yield text(x + LABEL_WIDTH + length + 6, y, f"{rate:,}", bold=rate == highest)


def chart(workloads):
    """Yields the lines of the SVG file."""
    width = 2 * MARGIN + COLUMNS * PANEL_WIDTH
    height = HEADER_HEIGHT + ceil(len(workloads) / COLUMNS) * PANEL_HEIGHT + MARGIN
    yield f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"'
    yield '     font-family="Helvetica, Arial, sans-serif" fill="#1f2328">'
    yield '<rect width="100%" height="100%" rx="6" fill="white"/>'
    yield text(MARGIN, 32, TITLE, size=18, bold=True)
    yield text(MARGIN, 54, SUBTITLE)
    for index, (name, rates) in enumerate(workloads):
        row, column = divmod(index, COLUMNS)
        yield from panel(MARGIN + column * PANEL_WIDTH, HEADER_HEIGHT + row * PANEL_HEIGHT, name, rates)
    yield text(MARGIN, height - MARGIN, FOOTNOTE)
    yield "</svg>"


if __name__ == "__main__":
    lines = chart(list(read_workloads()))
    (DOCS / "comparison.svg").write_text("\n".join(lines) + "\n", "utf-8")
