"""Runs the commands of a guide, and compares the documents with what the binaries print and export. `test` is a
`TestCase`.
"""

import contextlib
import os
import re
import subprocess
import tempfile
from pathlib import Path

from harness import ROOT, Process


def read_guide(name):
    return (ROOT / "docs/guides" / name).read_text("utf-8")


def section(page, heading):
    """Returns the text between this heading and the next heading."""
    return re.search(rf"^#+ {re.escape(heading)}\n(.*?)(?=^##+ |\Z)", page, re.M | re.S)[1]


def commands(guide):
    """Returns the `sh` blocks as one script."""
    return "".join(re.findall(r"^```sh\n(.*?)^```", guide, re.M | re.S))


@contextlib.contextmanager
def running(script, stop, **environment):
    """Yields the `Process` of a script in a temporary home directory. At the end, the script `stop` ends what it has
    detached.
    """
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.callback(subprocess.run, ["bash", "-c", stop], cwd=home, capture_output=True)
        shell = Process(home, ["bash", "-euc", script], os.environ | dict(HOME=str(home)) | environment)
        stack.callback(shell.stop)
        yield shell


def assert_printed(test, guide, output, varying):
    """Asserts that the output has the guide's indented lines, in order. The pattern `varying` matches what differs
    between runs.
    """

    def shape(line):
        return re.sub(varying, "#", line).split()

    without_code_blocks = re.sub(r"^```.*?^```", "", guide, flags=re.M | re.S)
    # `in` consumes this iterator up to the match, so each line is searched only after the previous match.
    printed = map(shape, output.splitlines())
    for line in re.findall(r"^    (.+)", without_code_blocks, re.M):
        test.assertTrue(shape(line) in printed, f"not printed, or not in this order: {line}\n{output}")


def assert_metrics_documented(test, samples, prefix, runbooks):
    """Asserts that the reference lists exactly the metrics of these samples, and that alerts and runbooks name some and
    no others.
    """
    exported = {sample.split("{")[0] for sample in samples}

    def names_in(path):
        return set(re.findall(rf"{prefix}\w+", path.read_text("utf-8")))

    test.assertEqual(names_in(ROOT / "docs/reference/metrics.md"), exported)
    for path in (ROOT / "ops/deploy/prometheus/alerts.yaml", *runbooks):
        named = names_in(path)
        test.assertTrue(named, f"{path} names no metric")
        test.assertLessEqual(named, exported, path)
