"""The layout of source text that the back ends share. A piece of source text is a list of lines."""

import textwrap
from collections.abc import Iterable

WIDTH = 120
NOTICE = "Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT."


def file_text(lines: Iterable[str]) -> str:
    return "\n".join(lines) + "\n"


def wrapped(text: str, first_prefix: str, later_prefix: str, width: int = WIDTH) -> list[str]:
    """Breaks a text into lines, each of which begins with a prefix."""
    return textwrap.wrap(
        text, width, initial_indent=first_prefix, subsequent_indent=later_prefix, break_on_hyphens=False
    )


def doc_comment(text: str, indent: str = "") -> list[str]:
    """Returns a comment in the form that Java and TypeScript share."""
    line = f"{indent}/** {text} */"
    if len(line) <= WIDTH:
        return [line]
    return [f"{indent}/**", *wrapped(text, f"{indent} * ", f"{indent} * "), f"{indent} */"]


def quoted(values: Iterable[str]) -> list[str]:
    return [f'"{value}"' for value in values]


def camel_case(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word.capitalize() for word in others)
