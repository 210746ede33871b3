# Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
"""Field limits, result statuses and error reasons."""

from typing import Final

#: The bit width of each integer in a request. Above 32 bits, JSON uses strings.
BITS = {
    "id": 128,
    "ledger": 32,
    "code": 16,
    "user_data_128": 128,
    "user_data_64": 64,
    "user_data_32": 32,
    "timestamp": 64,
    "debit_account_id": 128,
    "credit_account_id": 128,
    "amount": 128,
    "pending_id": 128,
    "timeout": 32,
    "original_id": 128,
    "limit": 128,
    "closed_until": 64,
    "effective_at": 64,
}

#: The maximum length of each text field in a request, in UTF-8 bytes.
TEXT_BYTES_MAX = {
    "reference": 64,
    "memo": 255,
}

#: The fields that are decimal strings in JSON and `int` in Python.
DECIMAL_FIELDS = {
    "account_id",
    "after",
    "amount",
    "at",
    "balance",
    "balance_after",
    "before",
    "by",
    "closed_until",
    "counterparty_id",
    "credit_account_id",
    "credits_pending",
    "credits_posted",
    "debit_account_id",
    "debits_pending",
    "debits_posted",
    "effective_at",
    "expires_at",
    "id",
    "limit",
    "next_until",
    "original_id",
    "pending_id",
    "refunded",
    "revision",
    "timestamp",
    "transfer_id",
    "user_data_128",
    "user_data_64",
}

#: These statuses mean that the event wasn't admitted because the cluster has reached a limit. The id remains usable.
AT_LIMIT = (
    "quota_exceeded",
    "low_disk_space",
)

#: These statuses burn the transfer id: any later attempt with that id gets `id_already_failed`.
BURNING = (
    "debit_account_not_found",
    "credit_account_not_found",
    "pending_transfer_not_found",
    "original_not_found",
    "closed_until_must_be_past",
    "effective_at_in_future",
    "debit_account_already_closed",
    "credit_account_already_closed",
    "debit_account_frozen",
    "debit_account_not_frozen",
    "exceeds_credits",
    "exceeds_debits",
)

#: These statuses mean that the id belongs to a record with different field values.
CONFLICTING = (
    "exists_with_different_ledger",
    "exists_with_different_flags",
    "exists_with_different_pending_id",
    "exists_with_different_original_id",
    "exists_with_different_timeout",
    "exists_with_different_debit_account_id",
    "exists_with_different_credit_account_id",
    "exists_with_different_amount",
    "exists_with_different_limit",
    "exists_with_different_closed_until",
    "exists_with_different_effective_at",
    "exists_with_different_user_data_128",
    "exists_with_different_user_data_64",
    "exists_with_different_user_data_32",
    "exists_with_different_code",
    "exists_with_different_text",
)

#: These statuses mean that the event violates a rule for importing historical data.
IMPORT_REFUSALS = (
    "imported_event_expected",
    "imported_event_not_expected",
    "imported_event_timestamp_out_of_range",
    "imported_event_timestamp_must_not_advance",
    "imported_event_timestamp_must_not_regress",
    "imported_event_timestamp_must_postdate_debit_account",
    "imported_event_timestamp_must_postdate_credit_account",
    "imported_event_timeout_must_be_zero",
)


class Reason:
    """The error reasons, excluding refusals by the ledger. Future versions may add reasons."""

    MALFORMED: Final = "MALFORMED"
    NOT_FOUND: Final = "NOT_FOUND"
    OVERLOADED: Final = "OVERLOADED"
    QUOTA_EXCEEDED: Final = "QUOTA_EXCEEDED"
    LOW_DISK_SPACE: Final = "LOW_DISK_SPACE"
    HISTORY_CHANGED: Final = "HISTORY_CHANGED"
    NO_LEADER: Final = "NO_LEADER"
    NO_QUORUM: Final = "NO_QUORUM"
    STALE: Final = "STALE"
    NOT_READY: Final = "NOT_READY"
    SHUTTING_DOWN: Final = "SHUTTING_DOWN"
    FENCED: Final = "FENCED"
    READ_REPLICA: Final = "READ_REPLICA"
    SUSPENDED: Final = "SUSPENDED"
    NOT_PROPOSED: Final = "NOT_PROPOSED"
    OUTCOME_UNKNOWN: Final = "OUTCOME_UNKNOWN"
    WRONG_CLUSTER: Final = "WRONG_CLUSTER"
    NOT_A_MEMBER: Final = "NOT_A_MEMBER"
    NO_IDENTITY: Final = "NO_IDENTITY"
    IDENTITY_EXPIRED: Final = "IDENTITY_EXPIRED"
    IDENTITY_REVOKED: Final = "IDENTITY_REVOKED"
    ROLE_MISSING: Final = "ROLE_MISSING"
    LEDGER_NOT_GRANTED: Final = "LEDGER_NOT_GRANTED"
    WRONG_VERSION: Final = "WRONG_VERSION"
    REFUSED: Final = "REFUSED"
    INTERNAL: Final = "INTERNAL"


class Status:
    """The result statuses for accounts, transfers and steps."""

    ABOVE_MAX_BALANCE: Final = "above_max_balance"
    ABOVE_MAX_CREDITS: Final = "above_max_credits"
    ABOVE_MAX_DEBITS: Final = "above_max_debits"
    ACCOUNT_CHANGED: Final = "account_changed"
    ACCOUNT_HAS_NO_LIMIT: Final = "account_has_no_limit"
    ACCOUNT_NOT_FOUND: Final = "account_not_found"
    ACCOUNT_NOT_FREEZABLE: Final = "account_not_freezable"
    ACCOUNTS_MUST_BE_DIFFERENT: Final = "accounts_must_be_different"
    ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER: Final = "accounts_must_have_the_same_ledger"
    AMOUNT_MUST_BE_ZERO: Final = "amount_must_be_zero"
    ATTEMPT_ALREADY_REFUSED: Final = "attempt_already_refused"
    BELONGS_TO_TRANSACTION: Final = "belongs_to_transaction"
    BELOW_MIN_BALANCE: Final = "below_min_balance"
    CLOSED_UNTIL_MUST_ADVANCE: Final = "closed_until_must_advance"
    CLOSED_UNTIL_MUST_BE_PAST: Final = "closed_until_must_be_past"
    CLOSING_TRANSFER_MUST_BE_PENDING: Final = "closing_transfer_must_be_pending"
    CODE_MUST_NOT_BE_ZERO: Final = "code_must_not_be_zero"
    CREATED: Final = "created"
    CREDIT_ACCOUNT_ALREADY_CLOSED: Final = "credit_account_already_closed"
    CREDIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX: Final = "credit_account_id_must_not_be_int_max"
    CREDIT_ACCOUNT_ID_MUST_NOT_BE_ZERO: Final = "credit_account_id_must_not_be_zero"
    CREDIT_ACCOUNT_NOT_FOUND: Final = "credit_account_not_found"
    CREDITS_PENDING_MUST_BE_ZERO: Final = "credits_pending_must_be_zero"
    CREDITS_POSTED_MUST_BE_ZERO: Final = "credits_posted_must_be_zero"
    DEBIT_ACCOUNT_ALREADY_CLOSED: Final = "debit_account_already_closed"
    DEBIT_ACCOUNT_FROZEN: Final = "debit_account_frozen"
    DEBIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX: Final = "debit_account_id_must_not_be_int_max"
    DEBIT_ACCOUNT_ID_MUST_NOT_BE_ZERO: Final = "debit_account_id_must_not_be_zero"
    DEBIT_ACCOUNT_NOT_FOUND: Final = "debit_account_not_found"
    DEBIT_ACCOUNT_NOT_FROZEN: Final = "debit_account_not_frozen"
    DEBITS_PENDING_MUST_BE_ZERO: Final = "debits_pending_must_be_zero"
    DEBITS_POSTED_MUST_BE_ZERO: Final = "debits_posted_must_be_zero"
    EFFECTIVE_AT_BEFORE_PAYMENT: Final = "effective_at_before_payment"
    EFFECTIVE_AT_IN_FUTURE: Final = "effective_at_in_future"
    EXCEEDS_CREDITS: Final = "exceeds_credits"
    EXCEEDS_DEBITS: Final = "exceeds_debits"
    EXCEEDS_PENDING_TRANSFER_AMOUNT: Final = "exceeds_pending_transfer_amount"
    EXCEEDS_REFUNDABLE_AMOUNT: Final = "exceeds_refundable_amount"
    EXISTS: Final = "exists"
    EXISTS_WITH_DIFFERENT_AMOUNT: Final = "exists_with_different_amount"
    EXISTS_WITH_DIFFERENT_BODY: Final = "exists_with_different_body"
    EXISTS_WITH_DIFFERENT_CLOSED_UNTIL: Final = "exists_with_different_closed_until"
    EXISTS_WITH_DIFFERENT_CODE: Final = "exists_with_different_code"
    EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID: Final = "exists_with_different_credit_account_id"
    EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID: Final = "exists_with_different_debit_account_id"
    EXISTS_WITH_DIFFERENT_EFFECTIVE_AT: Final = "exists_with_different_effective_at"
    EXISTS_WITH_DIFFERENT_FLAGS: Final = "exists_with_different_flags"
    EXISTS_WITH_DIFFERENT_LEDGER: Final = "exists_with_different_ledger"
    EXISTS_WITH_DIFFERENT_LIMIT: Final = "exists_with_different_limit"
    EXISTS_WITH_DIFFERENT_ORIGINAL_ID: Final = "exists_with_different_original_id"
    EXISTS_WITH_DIFFERENT_PENDING_ID: Final = "exists_with_different_pending_id"
    EXISTS_WITH_DIFFERENT_TEXT: Final = "exists_with_different_text"
    EXISTS_WITH_DIFFERENT_TIMEOUT: Final = "exists_with_different_timeout"
    EXISTS_WITH_DIFFERENT_USER_DATA_128: Final = "exists_with_different_user_data_128"
    EXISTS_WITH_DIFFERENT_USER_DATA_32: Final = "exists_with_different_user_data_32"
    EXISTS_WITH_DIFFERENT_USER_DATA_64: Final = "exists_with_different_user_data_64"
    FLAGS_ARE_MUTUALLY_EXCLUSIVE: Final = "flags_are_mutually_exclusive"
    ID_ALREADY_FAILED: Final = "id_already_failed"
    ID_IS_RESERVED: Final = "id_is_reserved"
    ID_MUST_NOT_BE_INT_MAX: Final = "id_must_not_be_int_max"
    ID_MUST_NOT_BE_ZERO: Final = "id_must_not_be_zero"
    IMPORTED_EVENT_EXPECTED: Final = "imported_event_expected"
    IMPORTED_EVENT_NOT_EXPECTED: Final = "imported_event_not_expected"
    IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO: Final = "imported_event_timeout_must_be_zero"
    IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE: Final = "imported_event_timestamp_must_not_advance"
    IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS: Final = "imported_event_timestamp_must_not_regress"
    IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT: Final = (
        "imported_event_timestamp_must_postdate_credit_account"
    )
    IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT: Final = "imported_event_timestamp_must_postdate_debit_account"
    IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE: Final = "imported_event_timestamp_out_of_range"
    ITEM_NOT_FOUND: Final = "item_not_found"
    ITEMS_DIFFER: Final = "items_differ"
    LEDGER_MUST_NOT_BE_ZERO: Final = "ledger_must_not_be_zero"
    LINKED_EVENT_CHAIN_OPEN: Final = "linked_event_chain_open"
    LINKED_EVENT_FAILED: Final = "linked_event_failed"
    LOW_DISK_SPACE: Final = "low_disk_space"
    ORIGINAL_DIFFERS: Final = "original_differs"
    ORIGINAL_ID_MUST_BE_DIFFERENT: Final = "original_id_must_be_different"
    ORIGINAL_ID_MUST_NOT_BE_INT_MAX: Final = "original_id_must_not_be_int_max"
    ORIGINAL_ID_MUST_NOT_BE_ZERO: Final = "original_id_must_not_be_zero"
    ORIGINAL_NOT_FOUND: Final = "original_not_found"
    ORIGINAL_NOT_REFUNDABLE: Final = "original_not_refundable"
    OVERFLOWS_CREDITS: Final = "overflows_credits"
    OVERFLOWS_CREDITS_PENDING: Final = "overflows_credits_pending"
    OVERFLOWS_CREDITS_POSTED: Final = "overflows_credits_posted"
    OVERFLOWS_DEBITS: Final = "overflows_debits"
    OVERFLOWS_DEBITS_PENDING: Final = "overflows_debits_pending"
    OVERFLOWS_DEBITS_POSTED: Final = "overflows_debits_posted"
    OVERFLOWS_TIMEOUT: Final = "overflows_timeout"
    PENDING_ID_MUST_BE_DIFFERENT: Final = "pending_id_must_be_different"
    PENDING_ID_MUST_BE_ZERO: Final = "pending_id_must_be_zero"
    PENDING_ID_MUST_NOT_BE_INT_MAX: Final = "pending_id_must_not_be_int_max"
    PENDING_ID_MUST_NOT_BE_ZERO: Final = "pending_id_must_not_be_zero"
    PENDING_TRANSFER_ALREADY_POSTED: Final = "pending_transfer_already_posted"
    PENDING_TRANSFER_ALREADY_VOIDED: Final = "pending_transfer_already_voided"
    PENDING_TRANSFER_EXPIRED: Final = "pending_transfer_expired"
    PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT: Final = "pending_transfer_has_different_amount"
    PENDING_TRANSFER_HAS_DIFFERENT_CODE: Final = "pending_transfer_has_different_code"
    PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID: Final = "pending_transfer_has_different_credit_account_id"
    PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID: Final = "pending_transfer_has_different_debit_account_id"
    PENDING_TRANSFER_HAS_DIFFERENT_LEDGER: Final = "pending_transfer_has_different_ledger"
    PENDING_TRANSFER_NOT_FOUND: Final = "pending_transfer_not_found"
    PENDING_TRANSFER_NOT_PENDING: Final = "pending_transfer_not_pending"
    PERIOD_CLOSED: Final = "period_closed"
    QUOTA_EXCEEDED: Final = "quota_exceeded"
    RESERVED_FIELD: Final = "reserved_field"
    RESERVED_FLAG: Final = "reserved_flag"
    SKIPPED: Final = "skipped"
    SOURCES_INSUFFICIENT: Final = "sources_insufficient"
    SPLITS_EXCEED_AMOUNT: Final = "splits_exceed_amount"
    STEP_ALREADY_BOOKED: Final = "step_already_booked"
    TIMEOUT_RESERVED_FOR_PENDING_TRANSFER: Final = "timeout_reserved_for_pending_transfer"
    TIMESTAMP_MUST_BE_ZERO: Final = "timestamp_must_be_zero"
    TOO_MANY_LEGS: Final = "too_many_legs"
    TRANSACTION_EXPIRED: Final = "transaction_expired"
    TRANSACTION_HELD: Final = "transaction_held"
    TRANSACTION_NOT_FOUND: Final = "transaction_not_found"
    TRANSACTION_POSTED: Final = "transaction_posted"
    TRANSACTION_VOIDED: Final = "transaction_voided"
    TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS: Final = "transfer_must_have_the_same_ledger_as_accounts"
