"""Errors of a call, divided by what the caller can do next. Not here: those of the rules (`_refused.py`)."""

from __future__ import annotations

from collections.abc import Sequence

from ._literals import ErrorReason


class Error(Exception):
    """The base class for all errors that a call can raise."""

    def __reduce__(self) -> tuple[object, ...]:
        # Task queues pickle errors. By default the constructor would be called with the message alone.
        return Exception.__new__, (type(self), *self.args), self.__dict__


class InvalidRequest(Error):
    """The request is malformed, and had no effect. Correct `field`; retrying won't help."""

    def __init__(self, field: str, message: str):
        message = message.removeprefix(f"{field}: ")
        super().__init__(f"invalid request: {field}: {message}" if field else f"invalid request: {message}")
        self.field = field


class NotAllowed(Error):
    """The call had no effect, because the client's credentials or a cluster limit don't allow it. `reason` is one of
    the reasons in docs/security.md, or `WRONG_CLUSTER` if a node belongs to a different cluster.
    """

    def __init__(self, reason: ErrorReason, message: str):
        super().__init__(f"not allowed ({reason}): {message}")
        self.reason = reason


class HistoryChanged(Error):
    """The event at the cursor isn't in the cluster's history, for example because a restore removed it. Retrying won't
    help.

    `last_common`: the cursor of the last common event. Verify that you have seen this event: if an abandoned history
    was restored, the actual last common event is earlier.
    """

    def __init__(self, last_common: str, message: str):
        super().__init__(f"history changed: {message}")
        self.last_common = last_common


class Overloaded(Error):
    """The cluster or the client's queue is overloaded. The call had no effect. Retry after `retry_after` seconds.

    `is_local`: whether the client's own queue refused the call, rather than a node.
    """

    def __init__(self, retry_after: float, message: str, *, is_local: bool = False):
        super().__init__(f"overloaded: {message}; this call had no effect: retry in {retry_after:g} s")
        self.detail = message
        self.retry_after = retry_after
        self.is_local = is_local


class Unavailable(Error):
    """No node was able to respond in time, and this call had no effect. Retry later, with the same id."""

    def __init__(self, message: str):
        super().__init__(f"unavailable: {message}; this call had no effect: retry later")
        self.detail = message


class OutcomeUnknown(Error):
    """The request may or may not have taken effect. Retry with the same `ids`: this resolves the outcome, and never
    moves money twice. Retrying with a new id can move money twice. For a transaction step, `transaction_id` is set
    instead of `ids`. For a group of linked steps, or the opening of a named account, neither is set.
    """

    def __init__(self, ids: Sequence[int], message: str, transaction_id: str | None = None):
        super().__init__(f"the outcome is unknown ({message}): retry the call with the same id, never with a new one")
        self.ids = ids
        self.transaction_id = transaction_id
