"""Gathers the repository's Markdown files as the source of an mdBook: `collect.py DIRECTORY`.

Pages keep their paths. A source file or directory that a page links to becomes a plain HTML page, so the site doesn't
depend on where the repository is hosted.
"""

import html
import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HOME = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
IMAGES = {".svg", ".png", ".jpg"}
# Code is matched too, without a path, so that it is skipped.
LINK = re.compile(r"^```.*?^```|`[^`\n]*`|\]\((?P<path>[^():#\s]+)(?P<anchor>#[^)\s]*)?\)", re.M | re.S)


def main():
    book = Book(Path(sys.argv[1]))
    contents = Contents()
    unlisted = [str(file) for file in book.files if file.suffix == ".md" and file not in contents.pages]
    if unlisted:
        sys.exit("error: add these pages to docs/README.md, or to their directory's README.md:\n" + "\n".join(unlisted))
    for page in contents.pages:
        book.add_page(page)
    book.add_images()
    book.write(Path("SUMMARY.md"), "\n".join(contents.lines).encode())


class Contents:
    """The table of contents: the pages that docs/README.md links to, in its order and under its headings.

    A README.md among these pages is a sub-index. It adds the remaining pages of its directory that it links to.
    """

    def __init__(self):
        text = INDEX.read_text("utf-8")
        self.in_main_index = set(linked_pages(INDEX, text))
        self.pages = {HOME, INDEX}
        self.lines = [chapter(HOME), chapter(INDEX), ""]
        for line in text.splitlines():
            if line.startswith("## "):
                self.lines += ["", line.removeprefix("#"), ""]
            for page in linked_pages(INDEX, line):
                self.add(page, depth=0)

    def add(self, page, depth):
        if page in self.pages:
            return
        self.pages.add(page)
        self.lines.append(f"{'  ' * depth}- {chapter(page)}")
        if page.name == "README.md":
            for child in linked_pages(page, page.read_text("utf-8")):
                if child.is_relative_to(page.parent) and child not in self.in_main_index:
                    self.add(child, depth + 1)


class Book:
    """mdBook's source directory. It gets no file that git ignores: such a file may be a key."""

    def __init__(self, directory):
        self.directory = directory
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
        self.files = sorted(ROOT / name for name in names if (ROOT / name).is_file())

    def add_page(self, page):
        def rewrite(link):
            if not link["path"]:
                return link[0]
            return f"]({self.link(page, (page.parent / link['path']).resolve())}{link['anchor'] or ''})"

        self.write(place(page), LINK.sub(rewrite, page.read_text("utf-8")).encode())

    def add_images(self):
        for file in self.files:
            if file.suffix in IMAGES:
                self.write(place(file), file.read_bytes())

    def link(self, origin, target):
        """Adds what a link needs, and returns the link's address. check_links.py reports a missing target."""
        if target.is_dir():
            self.add_directory(target)
        elif target in self.files and target.suffix not in {".md", *IMAGES}:
            self.add_source(target, html.escape(target.read_text("utf-8", errors="replace")))
        return os.path.relpath(place(target), place(origin).parent).replace(".md", ".html")

    def add_directory(self, directory):
        files = [file for file in self.files if file.is_relative_to(directory)]
        links = [f'<a href="{self.link(directory, file)}">{file.relative_to(directory)}</a>' for file in files]
        self.add_source(directory, "\n".join(links))

    def add_source(self, path, body):
        name = path.relative_to(ROOT)
        page = f'<!doctype html><meta charset="utf-8"><title>{name}</title><h1>{name}</h1><pre>{body}</pre>'
        self.write(place(path), page.encode())

    def write(self, path, content):
        (self.directory / path).parent.mkdir(parents=True, exist_ok=True)
        (self.directory / path).write_bytes(content)


def place(path):
    """Returns where a file or directory of the repository is in the book."""
    relative = path.relative_to(ROOT)
    if path.name == "README.md":
        return relative.with_name("index.md")
    if path.suffix == ".md" or path.suffix in IMAGES:
        return relative
    # Hosts leave out hidden directories, such as .github.
    return Path(f"source/{relative}.html".replace("/.", "/_"))


def linked_pages(page, text):
    targets = [(page.parent / link["path"]).resolve() for link in LINK.finditer(text) if link["path"]]
    return [target for target in targets if target.suffix == ".md" and target.exists()]


def chapter(page):
    title = re.search(r"^# (.+)", page.read_text("utf-8"), re.M)
    if not title:
        sys.exit(f"error: {page} has no title")
    return f"[{title[1]}]({place(page)})"


if __name__ == "__main__":
    main()
