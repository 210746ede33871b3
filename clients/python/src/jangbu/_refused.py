"""The errors of a call that the ledger's rules refuse, and the advice for each status.

These errors carry records, so they are apart from `_errors.py`, which the records import.
"""

from __future__ import annotations

from collections.abc import Sequence

from ._errors import Error
from ._literals import CreateStatus, StepStatus
from ._records import Created, StepResult
from ._schema import AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status

#: These causes name a state that a transaction never leaves, so no attempt can succeed.
_FINAL_STATES = (Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED)


class Refused(Error):
    """The call was refused by the ledger's rules. `status` is the first refusal status, as listed in
    docs/reference/ledger.md.

    If the call had a list of events, `results` contains a result for each event. Events with the status `created` or
    `exists` are in the ledger.
    """

    def __init__(self, status: CreateStatus, message: str, results: Sequence[Created] = ()):
        super().__init__(f"refused ({status}): {message}; {_advice(status)}")
        self.status: CreateStatus | StepStatus = status
        self.results = results


class StepRefused(Refused):
    """The ledger refused a step or a group of linked steps, and will refuse every retry of this attempt."""

    status: StepStatus
    #: The result of each step of the call. If a result is `booked`, an earlier call has booked that step.
    results: Sequence[StepResult]  # type: ignore[assignment]

    def __init__(self, results: Sequence[StepResult], index: int | None, cause: StepStatus):
        result = results[index or 0]
        is_group = len(results) > 1
        stored = result.refusal
        #: Why the step is refused. With the status `attempt_already_refused`, this is the earlier refusal's status.
        self.cause = cause
        #: The name of the item, if the cause lies in one item.
        self.item = stored.item if stored else None
        #: The id of the account, if the cause lies in one account.
        self.account_id = stored.account_id if stored else None
        #: The name of that account, if it has one.
        self.account_name = stored.account_name if stored else None
        #: The time of the refusal, in nanoseconds since 1970.
        self.timestamp = stored.timestamp if stored else None
        #: The lowest or highest value that was allowed, if a bound, the account's own limit or a lack of funds caused
        #: the refusal.
        self.limit = stored.limit if stored else None
        #: The value that `limit` applies to, such as the account's available balance, before the step or its group.
        self.before = stored.before if stored else None
        #: The value that the account would have reached.
        self.after = stored.after if stored else None
        #: The `attempt` with which the step is decided again, or `None` if the refusal is final.
        self.next_attempt = stored.next_attempt if stored else None
        #: The transaction's state, or `None` if it was never paid, held or voided.
        self.state = None if index is None else result.state
        #: The position in its group of the step at fault, which `item` and `state` describe. It is `None` for a lone
        #: step, and if no step is at fault.
        self.step_index = index if is_group else None

        # The transaction may have ended since the stored refusal, which then no longer explains this error.
        reason = stored.message if stored and stored.cause == cause else f"refused ({cause})"
        if cause == Status.STEP_ALREADY_BOOKED:
            advice = "another call already booked that step, so this group can never be booked: check `results`"
        elif is_group and result.booked:
            advice = "the other steps in the group are booked and may have moved money: check `results`"
        elif result.step == "pay" and cause == Status.TRANSACTION_HELD:
            advice = "the id belongs to an open hold, so nothing has been paid: capture or void the hold"
        elif stored and self.next_attempt and cause not in _FINAL_STATES:
            advice = (
                f"the refusal is stored for attempt {stored.attempt}: "
                f"to try again, keep the id and send attempt {self.next_attempt}"
            )
        else:
            advice = "no further attempt can succeed"
        Error.__init__(self, f"{reason} in {_described(results, index)}; {advice}")
        self.status = result.status
        self.results = results


class HoldEnded(StepRefused):
    """The transaction of a payment or hold has been voided or has expired, so that step didn't pay or reserve anything.
    Use a new id.

    In a group, the other steps may have moved money: check `results` before you resend any of them under a new id.
    """


class AlreadyBooked(Error):
    """An earlier call already booked this step with different arguments, or this hold has already been captured.
    `result` contains what was booked.

    This is not a subclass of `Refused`, because reporting it as a failure could cause the customer to pay twice. Use
    `get` to find out what was paid: the result may belong to a hold that was captured for a smaller amount.
    """

    def __init__(self, results: Sequence[StepResult]):
        super().__init__(_already_booked_message(results))
        #: What is booked for each step of the call. `result` is the first of these results.
        self.results = results
        self.result = results[0]


def _already_booked_message(results: Sequence[StepResult]) -> str:
    subject = _described(results, None)
    first = results[0]
    is_lone = len(results) == 1
    if first.status != Status.EXISTS_WITH_DIFFERENT_BODY:
        return f"already captured: {subject}; the transaction has been paid, and this hold reserves nothing"
    if is_lone and first.step == "capture":
        advice = "a tip or an extra charge needs its own transaction"
    elif is_lone and first.step == "hold" and first.state == "posted":
        advice = "the transaction was already captured or paid, and this hold reserves nothing"
    else:
        advice = "don't book it again under a new id"
    return f"already booked with a different body: {subject}; {advice}"


def _described(results: Sequence[StepResult], index: int | None) -> str:
    """Names the step at `index` for a message, or without an index the whole call."""
    result = results[index or 0]
    step = f"step `{result.step}` of transaction {result.transaction_id}"
    if len(results) == 1:
        return step
    return f"the group that begins with {step}" if index is None else f"steps[{index}], {step}"


def refusal(status: CreateStatus, detail: str) -> Refused:
    """Returns the refusal that a node reports, without the parts of `detail` that `Refused` says itself."""
    if status in CONFLICTING:
        detail = detail.partition(":")[0]
    elif status in (Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN):
        detail = "the ledger refused the request"
    return Refused(status, detail.replace(f": {status}", ""))


def _advice(status: str) -> str:
    """Returns what the caller should do about a refusal with this status."""
    if status in AT_LIMIT:
        return "retry with the same id after an operator has freed up capacity"
    if status == Status.ID_ALREADY_FAILED:
        return (
            "an earlier attempt with this id, possibly by this call, was refused and had no effect: "
            "to make a new attempt, use a new id"
        )
    if status == Status.EXCEEDS_REFUNDABLE_AMOUNT:
        return "the amount exceeds what is left to refund: look up the original to see what was refunded"
    if status in CONFLICTING:
        return "the id is already used by a different record: look it up before choosing a new id"
    if status in IMPORT_REFUSALS:
        return "see the import rules: docs/reference/ledger.md#importing-history"
    if status in (Status.EXCEEDS_CREDITS, Status.EXCEEDS_DEBITS):
        return (
            "the available balance is insufficient, or a new limit is below the amount drawn; "
            "the refused operation had no effect: to make a new attempt, use a new id"
        )
    if status in BURNING:
        return "the refused operation had no effect: to make a new attempt, use a new id"
    return "the refused operation had no effect"
