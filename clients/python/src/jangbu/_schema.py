# Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
"""Field limits, result statuses and error reasons."""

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

    MALFORMED = "MALFORMED"
    NOT_FOUND = "NOT_FOUND"
    OVERLOADED = "OVERLOADED"
    QUOTA_EXCEEDED = "QUOTA_EXCEEDED"
    LOW_DISK_SPACE = "LOW_DISK_SPACE"
    HISTORY_CHANGED = "HISTORY_CHANGED"
    NO_LEADER = "NO_LEADER"
    NO_QUORUM = "NO_QUORUM"
    STALE = "STALE"
    NOT_READY = "NOT_READY"
    SHUTTING_DOWN = "SHUTTING_DOWN"
    FENCED = "FENCED"
    READ_REPLICA = "READ_REPLICA"
    SUSPENDED = "SUSPENDED"
    NOT_PROPOSED = "NOT_PROPOSED"
    OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN"
    WRONG_CLUSTER = "WRONG_CLUSTER"
    NOT_A_MEMBER = "NOT_A_MEMBER"
    NO_IDENTITY = "NO_IDENTITY"
    IDENTITY_EXPIRED = "IDENTITY_EXPIRED"
    IDENTITY_REVOKED = "IDENTITY_REVOKED"
    ROLE_MISSING = "ROLE_MISSING"
    LEDGER_NOT_GRANTED = "LEDGER_NOT_GRANTED"
    WRONG_VERSION = "WRONG_VERSION"
    REFUSED = "REFUSED"
    INTERNAL = "INTERNAL"


class Status:
    """The result statuses for accounts, transfers and steps."""

    ABOVE_MAX_BALANCE = "above_max_balance"
    ABOVE_MAX_CREDITS = "above_max_credits"
    ABOVE_MAX_DEBITS = "above_max_debits"
    ACCOUNT_CHANGED = "account_changed"
    ACCOUNT_HAS_NO_LIMIT = "account_has_no_limit"
    ACCOUNT_NOT_FOUND = "account_not_found"
    ACCOUNT_NOT_FREEZABLE = "account_not_freezable"
    ACCOUNTS_MUST_BE_DIFFERENT = "accounts_must_be_different"
    ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER = "accounts_must_have_the_same_ledger"
    AMOUNT_MUST_BE_ZERO = "amount_must_be_zero"
    ATTEMPT_ALREADY_REFUSED = "attempt_already_refused"
    BELONGS_TO_TRANSACTION = "belongs_to_transaction"
    BELOW_MIN_BALANCE = "below_min_balance"
    CLOSED_UNTIL_MUST_ADVANCE = "closed_until_must_advance"
    CLOSED_UNTIL_MUST_BE_PAST = "closed_until_must_be_past"
    CLOSING_TRANSFER_MUST_BE_PENDING = "closing_transfer_must_be_pending"
    CODE_MUST_NOT_BE_ZERO = "code_must_not_be_zero"
    CREATED = "created"
    CREDIT_ACCOUNT_ALREADY_CLOSED = "credit_account_already_closed"
    CREDIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX = "credit_account_id_must_not_be_int_max"
    CREDIT_ACCOUNT_ID_MUST_NOT_BE_ZERO = "credit_account_id_must_not_be_zero"
    CREDIT_ACCOUNT_NOT_FOUND = "credit_account_not_found"
    CREDITS_PENDING_MUST_BE_ZERO = "credits_pending_must_be_zero"
    CREDITS_POSTED_MUST_BE_ZERO = "credits_posted_must_be_zero"
    DEBIT_ACCOUNT_ALREADY_CLOSED = "debit_account_already_closed"
    DEBIT_ACCOUNT_FROZEN = "debit_account_frozen"
    DEBIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX = "debit_account_id_must_not_be_int_max"
    DEBIT_ACCOUNT_ID_MUST_NOT_BE_ZERO = "debit_account_id_must_not_be_zero"
    DEBIT_ACCOUNT_NOT_FOUND = "debit_account_not_found"
    DEBIT_ACCOUNT_NOT_FROZEN = "debit_account_not_frozen"
    DEBITS_PENDING_MUST_BE_ZERO = "debits_pending_must_be_zero"
    DEBITS_POSTED_MUST_BE_ZERO = "debits_posted_must_be_zero"
    EFFECTIVE_AT_BEFORE_PAYMENT = "effective_at_before_payment"
    EFFECTIVE_AT_IN_FUTURE = "effective_at_in_future"
    EXCEEDS_CREDITS = "exceeds_credits"
    EXCEEDS_DEBITS = "exceeds_debits"
    EXCEEDS_PENDING_TRANSFER_AMOUNT = "exceeds_pending_transfer_amount"
    EXCEEDS_REFUNDABLE_AMOUNT = "exceeds_refundable_amount"
    EXISTS = "exists"
    EXISTS_WITH_DIFFERENT_AMOUNT = "exists_with_different_amount"
    EXISTS_WITH_DIFFERENT_BODY = "exists_with_different_body"
    EXISTS_WITH_DIFFERENT_CLOSED_UNTIL = "exists_with_different_closed_until"
    EXISTS_WITH_DIFFERENT_CODE = "exists_with_different_code"
    EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID = "exists_with_different_credit_account_id"
    EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID = "exists_with_different_debit_account_id"
    EXISTS_WITH_DIFFERENT_EFFECTIVE_AT = "exists_with_different_effective_at"
    EXISTS_WITH_DIFFERENT_FLAGS = "exists_with_different_flags"
    EXISTS_WITH_DIFFERENT_LEDGER = "exists_with_different_ledger"
    EXISTS_WITH_DIFFERENT_LIMIT = "exists_with_different_limit"
    EXISTS_WITH_DIFFERENT_ORIGINAL_ID = "exists_with_different_original_id"
    EXISTS_WITH_DIFFERENT_PENDING_ID = "exists_with_different_pending_id"
    EXISTS_WITH_DIFFERENT_TEXT = "exists_with_different_text"
    EXISTS_WITH_DIFFERENT_TIMEOUT = "exists_with_different_timeout"
    EXISTS_WITH_DIFFERENT_USER_DATA_128 = "exists_with_different_user_data_128"
    EXISTS_WITH_DIFFERENT_USER_DATA_32 = "exists_with_different_user_data_32"
    EXISTS_WITH_DIFFERENT_USER_DATA_64 = "exists_with_different_user_data_64"
    FLAGS_ARE_MUTUALLY_EXCLUSIVE = "flags_are_mutually_exclusive"
    ID_ALREADY_FAILED = "id_already_failed"
    ID_IS_RESERVED = "id_is_reserved"
    ID_MUST_NOT_BE_INT_MAX = "id_must_not_be_int_max"
    ID_MUST_NOT_BE_ZERO = "id_must_not_be_zero"
    IMPORTED_EVENT_EXPECTED = "imported_event_expected"
    IMPORTED_EVENT_NOT_EXPECTED = "imported_event_not_expected"
    IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO = "imported_event_timeout_must_be_zero"
    IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE = "imported_event_timestamp_must_not_advance"
    IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS = "imported_event_timestamp_must_not_regress"
    IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT = "imported_event_timestamp_must_postdate_credit_account"
    IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT = "imported_event_timestamp_must_postdate_debit_account"
    IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE = "imported_event_timestamp_out_of_range"
    ITEM_NOT_FOUND = "item_not_found"
    ITEMS_DIFFER = "items_differ"
    LEDGER_MUST_NOT_BE_ZERO = "ledger_must_not_be_zero"
    LINKED_EVENT_CHAIN_OPEN = "linked_event_chain_open"
    LINKED_EVENT_FAILED = "linked_event_failed"
    LOW_DISK_SPACE = "low_disk_space"
    ORIGINAL_DIFFERS = "original_differs"
    ORIGINAL_ID_MUST_BE_DIFFERENT = "original_id_must_be_different"
    ORIGINAL_ID_MUST_NOT_BE_INT_MAX = "original_id_must_not_be_int_max"
    ORIGINAL_ID_MUST_NOT_BE_ZERO = "original_id_must_not_be_zero"
    ORIGINAL_NOT_FOUND = "original_not_found"
    ORIGINAL_NOT_REFUNDABLE = "original_not_refundable"
    OVERFLOWS_CREDITS = "overflows_credits"
    OVERFLOWS_CREDITS_PENDING = "overflows_credits_pending"
    OVERFLOWS_CREDITS_POSTED = "overflows_credits_posted"
    OVERFLOWS_DEBITS = "overflows_debits"
    OVERFLOWS_DEBITS_PENDING = "overflows_debits_pending"
    OVERFLOWS_DEBITS_POSTED = "overflows_debits_posted"
    OVERFLOWS_TIMEOUT = "overflows_timeout"
    PENDING_ID_MUST_BE_DIFFERENT = "pending_id_must_be_different"
    PENDING_ID_MUST_BE_ZERO = "pending_id_must_be_zero"
    PENDING_ID_MUST_NOT_BE_INT_MAX = "pending_id_must_not_be_int_max"
    PENDING_ID_MUST_NOT_BE_ZERO = "pending_id_must_not_be_zero"
    PENDING_TRANSFER_ALREADY_POSTED = "pending_transfer_already_posted"
    PENDING_TRANSFER_ALREADY_VOIDED = "pending_transfer_already_voided"
    PENDING_TRANSFER_EXPIRED = "pending_transfer_expired"
    PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT = "pending_transfer_has_different_amount"
    PENDING_TRANSFER_HAS_DIFFERENT_CODE = "pending_transfer_has_different_code"
    PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID = "pending_transfer_has_different_credit_account_id"
    PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID = "pending_transfer_has_different_debit_account_id"
    PENDING_TRANSFER_HAS_DIFFERENT_LEDGER = "pending_transfer_has_different_ledger"
    PENDING_TRANSFER_NOT_FOUND = "pending_transfer_not_found"
    PENDING_TRANSFER_NOT_PENDING = "pending_transfer_not_pending"
    PERIOD_CLOSED = "period_closed"
    QUOTA_EXCEEDED = "quota_exceeded"
    RESERVED_FIELD = "reserved_field"
    RESERVED_FLAG = "reserved_flag"
    SKIPPED = "skipped"
    SOURCES_INSUFFICIENT = "sources_insufficient"
    SPLITS_EXCEED_AMOUNT = "splits_exceed_amount"
    STEP_ALREADY_BOOKED = "step_already_booked"
    TIMEOUT_RESERVED_FOR_PENDING_TRANSFER = "timeout_reserved_for_pending_transfer"
    TIMESTAMP_MUST_BE_ZERO = "timestamp_must_be_zero"
    TOO_MANY_LEGS = "too_many_legs"
    TRANSACTION_EXPIRED = "transaction_expired"
    TRANSACTION_HELD = "transaction_held"
    TRANSACTION_NOT_FOUND = "transaction_not_found"
    TRANSACTION_POSTED = "transaction_posted"
    TRANSACTION_VOIDED = "transaction_voided"
    TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS = "transfer_must_have_the_same_ledger_as_accounts"
