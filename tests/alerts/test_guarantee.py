"""Tests the guarantee in docs/operating/monitoring.md: health and alerts agree with what an application experiences.

The durations in the nodes and in the rules are the shipped ones, so an incident takes several minutes. All rows
therefore run at the same time, each with its own cluster, and with its own job in one Prometheus server.
"""

import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import incidents
from deployment import Deployment, Prometheus
from harness import ROOT, wait_for

#: The time within which a fault must be reported.
GUARANTEE_S = 180
#: How long a fault continues after its node has died. This is longer than any rule's `keep_firing_for`.
AFTER_DEATH_S = 140
#: The time limit for alerts to clear after the repair.
CLEAR_S = 240
POLL_S = 3


@dataclass
class Row:
    incident: Callable
    #: The outcome of more than a tenth of the application's calls during the fault. With `ok`, no call may fail.
    application_sees: str
    #: A pattern for a problem that `jangbu cluster health` must report. Without one, the command must pass.
    problem: str | None = None
    #: All critical alerts that must fire, each with a pattern for the cause in its summary. No others may fire.
    pages: dict[str, str] = field(default_factory=dict)
    nodes: int = 1
    options: Sequence = ()
    #: After the repair, `jangbu cluster health` must stop reporting failing writes once this many payments in a row
    #: have succeeded.
    payments_to_recover: int = 0


ROWS = [
    Row(
        incidents.expired_client_certificate,
        application_sees="NotAllowed",
        problem="`shop` is locked out",
        pages=dict(JangbuClientLockedOut="expired"),
        nodes=3,
    ),
    Row(
        incidents.expired_token,
        application_sees="NotAllowed",
        problem="`token:short-lived` is locked out",
        pages=dict(JangbuClientLockedOut="expired"),
    ),
    Row(
        incidents.changed_oidc_key,
        application_sees="Unavailable",
        problem="`oidc:trial:checkout` is locked out",
        pages=dict(JangbuClientLockedOut="invalid_token"),
        options=["--oidc", ROOT / "tests/oidc/oidc.toml"],
    ),
    Row(
        incidents.full_disk,
        application_sees="ok",
        problem="node 3: .*disk|isn't responding",
        pages=dict(JangbuDiskFilling="node 3 .* disk space left"),
        nodes=3,
    ),
    Row(
        incidents.expiring_node_certificates,
        application_sees="ok",
        problem="certificate",
        pages=dict(JangbuCertificateExpires="node 1 .* expires in"),
        nodes=3,
    ),
    Row(
        incidents.stopped_bucket,
        application_sees="ok",
        problem="the continuous backup at s3://books/main",
        pages=dict(JangbuBackupBehind="can't store"),
        nodes=3,
    ),
    Row(
        incidents.killed_backup,
        application_sees="ok",
        problem="the continuous backup at .*/backups",
        pages=dict(JangbuBackupBehind="isn't running"),
    ),
    Row(
        incidents.lost_quorum,
        application_sees="Unavailable",
        problem="there is no leader",
        pages=dict(JangbuNoLeader="no leader", JangbuWritesFailing="unavailable"),
        nodes=3,
        payments_to_recover=12,
    ),
    Row(
        incidents.lasting_overload,
        application_sees="Overloaded",
        problem="of the write requests are failing",
        pages=dict(JangbuWritesFailing="overloaded"),
        options=incidents.RATE_LIMIT,
    ),
    Row(
        incidents.suspended_writes,
        application_sees="Unavailable",
        problem="writes are suspended",
        pages=dict(JangbuWritesSuspended="suspended"),
    ),
    Row(
        incidents.small_application_at_its_quota,
        application_sees="ok",
        problem="`token:small` is locked out",
        pages=dict(JangbuClientLockedOut="quota_exceeded"),
    ),
    Row(
        incidents.jumped_clock,
        application_sees="ok",
        problem="the clock of node 1 has jumped",
        pages=dict(JangbuClockDrift="has jumped"),
    ),
    # These incidents must page nobody.
    Row(incidents.short_overload, application_sees="ok", options=incidents.RATE_LIMIT),
    Row(incidents.short_outage, application_sees="ok", nodes=3),
    Row(incidents.port_scanner, application_sees="ok"),
    Row(incidents.short_lived_certificates, application_sees="ok"),
    Row(incidents.revoked_token, application_sees="NotAllowed"),
    Row(incidents.suspended_identity, application_sees="Unavailable"),
]


def test_health_and_alerts_agree_with_what_the_application_experiences(tmp_path):
    prometheus = Prometheus(tmp_path)
    try:
        with ThreadPoolExecutor(len(ROWS)) as pool:
            runs = [pool.submit(run_row, prometheus, row) for row in ROWS]
    finally:
        prometheus.stop()

    failures = []
    for row, run in zip(ROWS, runs):
        if failure := run.exception():
            failure.add_note(f"in the incident {row.incident.__name__}")
            failures.append(failure)
    if failures:
        raise ExceptionGroup("the guarantee doesn't hold", failures)


def run_row(prometheus, row):
    with Deployment(prometheus, row.incident.__name__, row.nodes, row.options) as deployment:
        stages = row.incident(deployment)
        deployment.callback(stages.close)
        next(stages)
        deployment.wait_for_payment()
        deployment.node_reporting("jangbu_ready")
        eventually(lambda: assert_quiet(deployment), CLEAR_S)

        kill_node = next(stages)
        started = time.monotonic()
        if row.problem:
            eventually(lambda: assert_reported(deployment, row), GUARANTEE_S)
        else:
            throughout(lambda: assert_quiet(deployment), GUARANTEE_S)
        assert_experienced(Counter(deployment.outcomes_since(started)), row.application_sees)

        if kill_node:
            kill_node()
            throughout(lambda: assert_still_paging(deployment, row), AFTER_DEATH_S)
            assert_reported(deployment, row)

        next(stages, None)
        deployment.jangbu("dev", "restart")
        deployment.wait_for_payment()
        if row.payments_to_recover:
            assert_recovery_is_noticed(deployment, row.payments_to_recover)
        eventually(lambda: assert_quiet(deployment), CLEAR_S)
        assert deployment.all_pages_so_far() == row.pages.keys()


def assert_quiet(deployment):
    assert deployment.problems() == ""
    assert deployment.pages() == {}


def assert_reported(deployment, row):
    pages = deployment.pages()
    for alert, cause in row.pages.items():
        assert alert in pages, f"{alert} isn't firing; health reports: {deployment.problems()}"
        assert any(re.search(cause, summary) for summary in pages[alert]), pages
    assert re.search(row.problem, deployment.problems())


def assert_still_paging(deployment, row):
    assert deployment.pages().keys() == row.pages.keys()
    assert deployment.problems()


def assert_recovery_is_noticed(deployment, payments_count):
    now = time.monotonic()
    successes = ["ok"] * payments_count
    wait_for("payments in a row", lambda: deployment.outcomes_since(now)[-payments_count:] == successes, pause_s=0.5)
    assert "write requests are failing" not in deployment.problems()


def assert_experienced(outcomes, expected):
    assert outcomes[expected] > outcomes.total() / 10, outcomes
    if expected == "ok":
        assert outcomes.keys() == {"ok"}, outcomes


def eventually(check, seconds):
    """Repeats a check until it passes. After this many seconds, its failure is final."""
    deadline = time.monotonic() + seconds
    while time.monotonic() + POLL_S < deadline:
        try:
            return check()
        except AssertionError:
            time.sleep(POLL_S)
    check()


def throughout(check, seconds):
    """Repeats a check for this many seconds. It must pass every time."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        check()
        time.sleep(POLL_S)
