"""Errors of a call, divided by what the caller can do next."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._schema import AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status

if TYPE_CHECKING:
    from ._records import Created


class Error(Exception):
    """The base of all errors of a call."""

    def __reduce__(self) -> tuple[object, ...]:
        # Task queues pickle errors. By default the constructor would be called with the message alone.
        return Exception.__new__, (type(self), *self.args), self.__dict__


class InvalidRequest(Error):
    """The request is malformed, and nothing was done. Correct `field`; a retry is useless."""

    def __init__(self, field: str, message: str):
        message = message.removeprefix(f"{field}: ")
        super().__init__(f"invalid request: {field}: {message}" if field else f"invalid request: {message}")
        self.field = field


class NotAllowed(Error):
    """The credentials or a limit of the cluster don't allow the call, and nothing was done. `reason` is one of
    docs/security.md, or `WRONG_CLUSTER` if a node belongs to another cluster than the client.
    """

    def __init__(self, reason: str, message: str):
        super().__init__(f"not allowed ({reason}): {message}")
        self.reason = reason


class Refused(Error):
    """The rules of the ledger say no. `status` is the first reason, as in docs/reference/ledger.md.

    `results`: of a request with several events, one for each. Those `created` or `exists` stand in the ledger.
    """

    def __init__(self, status: str, message: str, results: Sequence[Created] = ()):
        super().__init__(f"refused ({status}): {message}; {_advice(status)}")
        self.status = status
        self.results = results


def refusal(status: str, detail: str) -> Refused:
    """The refusal that a node reports, without the parts of `detail` that `Refused` says itself."""
    if status in CONFLICTING:
        detail = detail.partition(":")[0]
    elif status in (Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN):
        detail = "the rules of the ledger refuse it"
    return Refused(status, detail.replace(f": {status}", ""))


def _advice(status: str) -> str:
    if status in AT_LIMIT:
        return "when an operator has made room, repeat it with the same id"
    if status == Status.ID_ALREADY_FAILED:
        return (
            "an earlier attempt with this id, perhaps the first one of this call, was refused and moved nothing: "
            "to try again on purpose, use a new id"
        )
    if status == Status.EXCEEDS_REFUNDABLE_AMOUNT:
        return "less is left to refund: get the original for what is refunded already"
    if status in CONFLICTING:
        return "the id belongs to another record, which stands in the ledger: look it up before you choose a new id"
    if status in IMPORT_REFUSALS:
        return "see the rules for imports: docs/reference/ledger.md#importing-history"
    if status in (Status.EXCEEDS_CREDITS, Status.EXCEEDS_DEBITS):
        return (
            "the available balance doesn't cover it, or a new limit is below what is drawn; "
            "what was refused had no effect: to try again on purpose, use a new id"
        )
    if status in BURNING:
        return "what was refused had no effect: to try again on purpose, use a new id"
    return "what was refused had no effect"


class HistoryChanged(Error):
    """The cursor's event isn't in the cluster's history, as after a restore that lost it; a retry is useless.

    `last_common`: the cursor of the last common event, unless an abandoned history was restored: check that you have
    seen it.
    """

    def __init__(self, last_common: str, message: str):
        super().__init__(f"history changed: {message}")
        self.last_common = last_common


class Overloaded(Error):
    """The cluster or the client's queue has more load than capacity, and this call did nothing. Retry after
    `retry_after` seconds.
    """

    def __init__(self, retry_after: float, message: str):
        super().__init__(f"overloaded: {message}; nothing was done by this call: retry in {retry_after:g} s")
        self.detail = message
        self.retry_after = retry_after


class Unavailable(Error):
    """No node could answer in time, and this call did nothing. Retry later, with the same id."""

    def __init__(self, message: str):
        super().__init__(f"unavailable: {message}; nothing was done by this call: retry later")
        self.detail = message


class OutcomeUnknown(Error):
    """The request may or may not have been carried out. The same call with the same `ids` resolves it, and never moves
    money twice. A new id may.
    """

    def __init__(self, ids: Sequence[int], message: str):
        super().__init__(f"the outcome is unknown ({message}): repeat the call with the same id, never with a new one")
        self.ids = ids
