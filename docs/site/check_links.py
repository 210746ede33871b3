"""Checks that each internal link, anchor and image of a built site exists: `check_links.py DIRECTORY`."""

import sys
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and the internal links of an HTML file."""

    def __init__(self, path):
        super().__init__()
        self.anchors = set()
        self.links = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag, attrs):
        for name, value in attrs:
            if name == "id":
                self.anchors.add(value)
            elif name in ("href", "src") and tag != "base" and not urlsplit(value).scheme:
                self.links.add(value)


def broken_links(site):
    pages = {path: Page(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for link in sorted(page.links):
            address = urlsplit(link)
            target = (path.parent / unquote(address.path)).resolve() if address.path else path
            anchors = pages[target].anchors if target in pages else ()
            has_anchor = not address.fragment or unquote(address.fragment) in anchors
            if not (target.is_file() and target.is_relative_to(site) and has_anchor):
                yield f"{path.relative_to(site)}: {link}"


if __name__ == "__main__":
    broken = list(broken_links(Path(sys.argv[1]).resolve()))
    if broken:
        sys.exit("error: broken links:\n" + "\n".join(broken))
