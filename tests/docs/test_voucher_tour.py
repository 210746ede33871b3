"""Checks that the tour of the voucher service quotes the service's source."""

import re
import unittest

from harness import ROOT

OMISSION = "// …"


def without_layout(code):
    """Removes what rustfmt changes when it wraps a line: whitespace and trailing commas."""
    return re.sub(r",(?=[)\]}])", "", "".join(code.split()))


class VoucherTour(unittest.TestCase):
    def test_each_excerpt_is_in_the_file_that_it_names(self):
        page = (ROOT / "docs/guides/vouchers.md").read_text("utf-8")
        excerpts = re.findall(r"^```rust\n// (\S+\.rs)\n(.*?)^```", page, flags=re.M | re.S)
        self.assertTrue(excerpts)
        self.assertEqual(len(excerpts), page.count("```rust"), "an excerpt doesn't begin with the name of its file")

        for file, excerpt in excerpts:
            unread = without_layout((ROOT / "services/vouchers/src" / file).read_text("utf-8"))
            for lines in excerpt.split(OMISSION):
                _, found, unread = unread.partition(without_layout(lines))
                self.assertTrue(found, f"{file} doesn't have these lines, or has them in another order:\n{lines}")
