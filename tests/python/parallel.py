"""Runs all tests of the current directory in several processes, since a test mostly waits. tests/prepare.sh runs it."""

import subprocess
import sys
import unittest
from multiprocessing.pool import ThreadPool

#: More would compete for two CPUs, and some tests bound a pause.
PROCESSES = 3


def names(suite):
    for test in suite:
        yield from names(test) if isinstance(test, unittest.TestSuite) else [test.id()]


def run(tests):
    command = [sys.executable, "-m", "unittest", "--verbose", *tests]
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


loader = unittest.TestLoader()
tests = list(names(loader.discover(".")))
if loader.errors:
    sys.exit("\n".join(loader.errors))
results = ThreadPool(PROCESSES).map(run, [tests[first::PROCESSES] for first in range(PROCESSES)])
for result in sorted(results, key=lambda result: result.returncode != 0):  # failures last
    print(result.stdout)
sys.exit(any(result.returncode for result in results))
