"""Errors of a call, divided by what the caller can do next. Not here: those of the rules (`_refused.py`)."""

from __future__ import annotations

from collections.abc import Sequence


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
    money twice. A new id may. A step of a transaction has its `transaction_id`, and no `ids`. A group of
    linked steps has neither.
    """

    def __init__(self, ids: Sequence[int], message: str, transaction_id: str | None = None):
        super().__init__(f"the outcome is unknown ({message}): repeat the call with the same id, never with a new one")
        self.ids = ids
        self.transaction_id = transaction_id
