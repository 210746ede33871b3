"""Runs the Python tests of the current directory. Every suite starts through it, by `python_suite` of tests/prepare.sh.

Tests run in several processes, because a test mostly waits. A test that fails is run once more, alone, and its name is
added to the file that RETRIED_TESTS names, for the summary of ops/test.sh.
"""

import argparse
import os
import re
import subprocess
import sys
import unittest
from multiprocessing.pool import ThreadPool

#: How many tests run at the same time. More would compete for two CPUs, and some tests bound a pause.
PROCESSES = 3


def discover(words):
    """Returns the names of the tests that contain one of the words, or of all tests if there is no word."""
    loader = unittest.TestLoader()
    names = list(names_in(loader.discover(".")))
    if loader.errors:
        sys.exit("\n".join(loader.errors))
    return [name for name in names if not words or any(word in name for word in words)]


def names_in(suite):
    for test in suite:
        if isinstance(test, unittest.TestSuite):
            yield from names_in(test)
        else:
            yield test.id()


def run(tests):
    """Runs these tests in one process, and returns the names of the tests that didn't pass."""
    command = [sys.executable, "-m", "unittest", "--verbose", *tests]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(result.stdout, flush=True)
    if result.returncode == 0:
        return []

    failed = set(re.findall(r"^(?:FAIL|ERROR): \w+ \(([\w.]+)\)", result.stdout, re.MULTILINE))
    if failed and failed <= set(tests):
        return sorted(failed)
    # The process has crashed, or has failed outside of a test. So no test is known to have passed.
    return tests


def retry(test):
    """Runs a failed test once more, and returns whether it passed."""
    print(f"{test} has failed, and runs once more", flush=True)
    with open(os.environ.get("RETRIED_TESTS", os.devnull), "a") as retried:
        print(test, file=retried)
    return not run([test])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("-k", dest="words", action="append", metavar="WORD", help="only tests with it in their name")
    tests = discover(parser.parse_args().words)
    if not tests:
        sys.exit("no test has such a name")

    shares = [tests[first::PROCESSES] for first in range(min(PROCESSES, len(tests)))]
    failed_once = [test for failed in ThreadPool(PROCESSES).map(run, shares) for test in failed]
    failed_twice = [test for test in failed_once if not retry(test)]

    for test in failed_twice:
        print(f"FAILED {test}")
    print(f"{len(tests)} tests: {len(failed_twice)} failed, {len(failed_once)} retried")
    sys.exit(1 if failed_twice else 0)


if __name__ == "__main__":
    main()
