"""Tests the selection of suites, with a simulated clock."""

import re
from pathlib import Path

import pytest
from schedule import CI_LIMITS, Suite, load_suites, output_of, run_suites, select_optional

ROOT = Path(__file__).resolve().parents[2]


def suite(name, schedule="spare", minutes=5, setup_minutes=0, **history):
    return Suite(name, schedule, minutes, setup_minutes, [name], **history)


def passed_suite(name, passed_at, last_outcome="passed", **fields):
    return suite(name, passed_commit="old", passed_at=passed_at, last_outcome=last_outcome, **fields)


def selected(suites, mode="ci", clean_commit="new"):
    return [each.name for each in select_optional(suites, mode, clean_commit)]


class FakeRunner:
    """Passes each suite in the table's time, unless `durations` or `outcomes` has an entry for it."""

    def __init__(self, minute, durations=None, outcomes=None):
        self.minute = minute
        self.durations = durations or {}
        self.outcomes = outcomes or {}

    def elapsed_minutes(self):
        return self.minute

    def run(self, suite, timeout_minutes):
        minutes = self.durations.get(suite.name, suite.minutes)
        self.minute += min(minutes, timeout_minutes)
        return "unfinished" if minutes > timeout_minutes else self.outcomes.get(suite.name, "passed")


def started(runner, fixed, optional):
    return [result.suite.name for result in run_suites(fixed, optional, CI_LIMITS, runner)]


def test_changed_suites_come_first_and_then_the_least_recently_passed():
    suites = [
        passed_suite("recent", 30),
        passed_suite("old", 10),
        suite("never"),
        passed_suite("changed", 40, is_changed=True),
    ]
    assert selected(suites) == ["changed", "never", "old", "recent"]


def test_without_a_history_the_most_recently_edited_suite_comes_first():
    assert selected([suite("stable", committed_at=1), suite("edited", committed_at=2)]) == ["edited", "stable"]


@pytest.mark.parametrize("outcome", ["failed", "unfinished"])
def test_a_suite_that_did_not_pass_is_as_urgent_as_a_changed_suite(outcome):
    suites = [passed_suite("changed", 20, is_changed=True), passed_suite("broken", 10, outcome)]
    assert selected(suites) == ["broken", "changed"]


def test_only_due_selects_machine_dependent_suites():
    suites = [suite("lint", "fixed"), suite("go"), suite("soak", "due")]
    assert selected(suites, "ci") == ["go"]
    assert selected(suites, "due") == ["lint", "go", "soak"]


def test_a_suite_is_not_repeated_on_the_commit_that_it_has_just_passed():
    suites = [passed_suite("good", 1), passed_suite("flaky", 2, "failed")]
    assert selected(suites, clean_commit="old") == ["flaky"]
    assert selected(suites, clean_commit=None) == ["flaky", "good"]


def test_a_suite_that_might_run_past_minute_78_gives_way_to_a_shorter_one():
    optional = [suite("long", minutes=9), suite("unbuilt", setup_minutes=4), suite("short", minutes=8), suite("late")]
    assert started(FakeRunner(70), [], optional) == ["short"]


def test_a_slow_machine_starts_fewer_suites():
    runner = FakeRunner(60, durations={"default": 10})
    assert started(runner, [suite("default")], [suite("five"), suite("four", minutes=4)]) == ["default", "four"]


def test_an_uncached_setup_does_not_count_as_slowness():
    runner = FakeRunner(60, durations={"lint": 10})
    assert started(runner, [suite("lint", setup_minutes=5)], [suite("go")]) == ["lint", "go"]


def test_after_a_fixed_suite_fails_only_the_other_fixed_suites_run():
    runner = FakeRunner(0, outcomes={"default": "failed"})
    assert started(runner, [suite("default"), suite("lint")], [suite("go")]) == ["default", "lint"]


def test_a_hanging_fixed_suite_fails_within_the_time_limit():
    runner = FakeRunner(80, durations={"default": 1000})
    (result,) = run_suites([suite("default"), suite("lint")], [], CI_LIMITS, runner)
    assert result.is_failure
    assert runner.minute == 88


@pytest.mark.parametrize(("last_outcome", "is_failure"), [(None, False), ("passed", False), ("unfinished", True)])
def test_a_hanging_optional_suite_is_stopped_at_minute_83_and_fails_the_second_time(last_outcome, is_failure):
    runner = FakeRunner(20, durations={"go": 1000})
    (result,) = run_suites([], [suite("go", last_outcome=last_outcome), suite("java")], CI_LIMITS, runner)
    assert result.outcome == "unfinished"
    assert result.is_failure == is_failure
    assert runner.minute == 83


def test_the_table_lists_every_suite_with_existing_paths_and_at_most_ten_minutes(tmp_path, monkeypatch):
    monkeypatch.chdir(ROOT)
    suites = load_suites(output_of("ops/test.sh", "--list"), tmp_path / "history")
    functions = re.findall(r"^suite_(\w+)\(\)", Path("ops/test.sh").read_text(), re.MULTILINE)
    assert sorted(each.name for each in suites) == sorted(functions)
    for each in suites:
        assert each.schedule in ("fixed", "spare", "due")
        assert 0 < each.minutes <= 10
        output_of("git", "ls-files", "--error-unmatch", "--", *each.paths)
