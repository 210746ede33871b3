"""The error of a call that the ledger's rules refuse, and the advice for each status.

This error carries records, so it is apart from `_errors.py`, which the records import.
"""

from __future__ import annotations

from collections.abc import Sequence

from ._errors import Error
from ._records import Created
from ._schema import AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status


class Refused(Error):
    """The rules of the ledger refuse the call. `status` is the first reason, as in docs/reference/ledger.md.

    If the call had a list of events, `results` has a result for each. The events with the status `created` or `exists`
    are in the ledger.
    """

    def __init__(self, status: str, message: str, results: Sequence[Created] = ()):
        super().__init__(f"refused ({status}): {message}; {_advice(status)}")
        self.status = status
        self.results = results


def refusal(status: str, detail: str) -> Refused:
    """Returns the refusal that a node reports, without the parts of `detail` that `Refused` says itself."""
    if status in CONFLICTING:
        detail = detail.partition(":")[0]
    elif status in (Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN):
        detail = "the rules of the ledger refuse it"
    return Refused(status, detail.replace(f": {status}", ""))


def _advice(status: str) -> str:
    """Returns what the caller should do about a refusal with this status."""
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
        return "the id belongs to another record, which is in the ledger: look it up before you choose a new id"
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
