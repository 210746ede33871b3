"""Selects the test suites that fit into a time limit, and runs them. Implements `ops/test.sh ci` and `ops/test.sh due`.

Optional suites that changed or didn't pass come first, then those that passed least recently. The run fails if a suite
fails, or is unfinished twice in a row. Because an optional suite doesn't run on every commit, any commit since it last
passed may have caused its failure.

The selection uses the table of ops/test.sh, and a history file in the build directory. The history has a line
`UNIX_TIME SUITE OUTCOME COMMIT` for each run in a clean checkout. ops/test.sh appends the outcomes `passed` and
`failed`, and this script appends `unfinished`. The file may be deleted at any time.

Not here: the suites themselves (ops/test.sh), and how a suite is stopped (deadline.py).
"""

import argparse
import re
import subprocess
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from deadline import run_with_deadline

#: The exit codes of ops/test.sh.
OUTCOMES = {0: "passed", 1: "failed", 77: "skipped"}


@dataclass
class Limits:
    """The time limits of a run, in minutes since its start."""

    #: An optional suite starts only if it is expected to finish by this time.
    finish_by: float
    #: An optional suite that is still running at this time is stopped.
    stop_at: float


CI_LIMITS = Limits(finish_by=78, stop_at=83)
#: A fixed suite is stopped at this minute, which leaves time to clean up within CI's 90 minutes.
FIXED_STOP_AT = 88


@dataclass
class Suite:
    """A row of the table in ops/test.sh, with the suite's history."""

    name: str
    schedule: str
    minutes: float
    setup_minutes: float
    paths: list[str]

    last_outcome: str | None = None
    passed_commit: str | None = None
    #: The Unix time of the last pass, or 0 if none is recorded.
    passed_at: int = 0
    #: Whether the suite's paths have uncommitted changes, or differ from `passed_commit`.
    is_changed: bool = False
    #: The Unix time of the last commit to the suite's paths.
    committed_at: int = 0


def select_optional(suites, mode, clean_commit):
    """Returns the suites to run while time remains, most overdue first. `mode` is `ci` or `due`."""

    def has_just_passed(suite):
        return suite.last_outcome == "passed" and suite.passed_commit == clean_commit

    def priority(suite):
        # A failure must not drop out of the next run just because its cause is outside of the suite's paths.
        is_urgent = suite.is_changed or suite.last_outcome in ("failed", "unfinished")
        return (not is_urgent, suite.passed_at, -suite.committed_at)

    schedules = ["spare"] if mode == "ci" else ["fixed", "spare", "due"]
    candidates = [suite for suite in suites if suite.schedule in schedules and not has_just_passed(suite)]
    return sorted(candidates, key=priority)


@dataclass
class Result:
    suite: Suite
    outcome: str
    minutes: float
    is_failure: bool


def run_suites(fixed, optional, limits, runner):
    """Runs the fixed suites, and if they pass, each optional suite that fits. Returns the results of those that ran."""
    results = []

    def run(suite, stop_at):
        started = runner.elapsed_minutes()
        outcome = runner.run(suite, timeout_minutes=stop_at - started)
        if suite in fixed:
            is_failure = outcome != "passed"
        elif outcome == "unfinished":
            is_failure = suite.last_outcome == "unfinished"
        else:
            is_failure = outcome == "failed"
        results.append(Result(suite, outcome, runner.elapsed_minutes() - started, is_failure))

    for suite in fixed:
        run(suite, FIXED_STOP_AT)
        if results[-1].outcome == "unfinished":
            break
    if any(result.is_failure for result in results):
        return results

    for suite in optional:
        expected_minutes = (suite.minutes + suite.setup_minutes) * slowdown(results)
        if runner.elapsed_minutes() + expected_minutes <= limits.finish_by:
            run(suite, limits.stop_at)
    return results


def slowdown(results):
    """Returns how many times slower than the table this machine has been so far. The factor is at least 1."""
    actual_minutes = 0
    expected_minutes = 0
    for result in results:
        if result.outcome != "passed":
            continue
        # Whether the setup was cached is unknown. So only time beyond the setup's allowance counts as slowness.
        excess_minutes = max(0, result.minutes - result.suite.minutes)
        expected_minutes += result.suite.minutes + min(excess_minutes, result.suite.setup_minutes)
        actual_minutes += result.minutes
    return max(1, actual_minutes / expected_minutes) if expected_minutes else 1


class Runner:
    """Runs suites with ops/test.sh, and keeps the time. The tests replace it with a fake."""

    def __init__(self, history, clean_commit, elapsed_seconds):
        self.history = history
        self.clean_commit = clean_commit
        self.started = time.monotonic() - elapsed_seconds

    def elapsed_minutes(self):
        return (time.monotonic() - self.started) / 60

    def run(self, suite, timeout_minutes):
        print(f"\n==== minute {self.elapsed_minutes():.0f}: ops/test.sh {suite.name}", flush=True)
        ended = run_with_deadline(["ops/test.sh", suite.name], timeout_minutes * 60)
        if ended.exit_code in OUTCOMES:
            return OUTCOMES[ended.exit_code]
        if not ended.was_stopped:
            return "failed"
        if self.clean_commit:
            with self.history.open("a") as history:
                print(int(time.time()), suite.name, "unfinished", self.clean_commit, file=history)
        return "unfinished"


def load_suites(table, history):
    """Parses the output of `ops/test.sh --list`, and adds what the history file and git say about each suite."""
    records = history.read_text(errors="replace") if history.exists() else ""
    suites = []
    for row in table.splitlines()[1:]:
        name, schedule, minutes, setup_minutes, *paths = row.split()
        suite = Suite(name, schedule, float(minutes), float(setup_minutes), paths)
        # A damaged line doesn't match, which at worst makes its suite run sooner.
        for unix_time, outcome, commit in re.findall(rf"^(\d+) {name} (\w+) (\w{{40,64}})$", records, re.MULTILINE):
            suite.last_outcome = outcome
            if outcome == "passed":
                suite.passed_commit = commit
                suite.passed_at = int(unix_time)
        suite.is_changed = has_changed(paths, since=suite.passed_commit or "HEAD")
        suite.committed_at = int(output_of("git", "log", "-1", "--format=%ct", "--", *paths) or 0)
        suites.append(suite)
    return suites


def has_changed(paths, since):
    """Returns whether the working tree differs from a commit in these paths. An unknown commit counts as different."""
    if output_of("git", "status", "--porcelain", "--untracked-files=normal", "--", *paths):
        return True
    return subprocess.run(["git", "diff", "--quiet", since, "--", *paths], capture_output=True).returncode != 0


def output_of(*command):
    return subprocess.check_output(command, text=True).strip()


def print_report(suites, results):
    results_by_name = {result.suite.name: result for result in results}
    row = "{:<12}{:<12}{:>7}  {}"
    print("\n" + row.format("suite", "this run", "minutes", "last passed"))
    for suite in suites:
        last_pass = "no record"
        if suite.passed_commit:
            last_pass = suite.passed_commit[:8] + time.strftime("  %Y-%m-%d %H:%M UTC", time.gmtime(suite.passed_at))
        if suite.is_changed:
            last_pass += "  (has untested changes)"
        if result := results_by_name.get(suite.name):
            print(row.format(suite.name, result.outcome, f"{result.minutes:.1f}", last_pass))
        else:
            print(row.format(suite.name, "not run", "", last_pass))

    for result in results:
        if result.is_failure:
            is_repeated = result.outcome == result.suite.last_outcome
            print(f"error: {result.suite.name}: {result.outcome}{' twice in a row' if is_repeated else ''}")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("mode", choices=["ci", "due"])
    parser.add_argument("--history", type=Path, required=True, help="the history file")
    parser.add_argument("--minutes", type=int, default=30, help="the time limit of `due`")
    parser.add_argument("--elapsed-seconds", type=int, default=0, help="the time that the run has already used")
    arguments = parser.parse_args()

    table = output_of("ops/test.sh", "--list")
    suites = load_suites(table, arguments.history)
    clean_commit = None if has_changed(["."], since="HEAD") else output_of("git", "rev-parse", "HEAD")
    optional = select_optional(suites, arguments.mode, clean_commit)
    if arguments.mode == "ci":
        fixed = [suite for suite in suites if suite.schedule == "fixed"]
        limits = CI_LIMITS
    else:
        fixed = []
        limits = Limits(finish_by=0.9 * arguments.minutes, stop_at=arguments.minutes)

    runner = Runner(arguments.history, clean_commit, arguments.elapsed_seconds)
    results = run_suites(fixed, optional, limits, runner)
    if not clean_commit:
        print("\nThe checkout has uncommitted changes, so these results weren't recorded.")
    print_report(load_suites(table, arguments.history), results)
    return 1 if any(result.is_failure for result in results) else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
