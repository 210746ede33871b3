// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

/** The statuses in the results of accounts, transfers and steps. */
final class Status {
    static final String ACCOUNT_HAS_NO_LIMIT = "account_has_no_limit";
    static final String ACCOUNT_NOT_FOUND = "account_not_found";
    static final String ACCOUNT_NOT_FREEZABLE = "account_not_freezable";
    static final String ACCOUNTS_MUST_BE_DIFFERENT = "accounts_must_be_different";
    static final String ACCOUNTS_MUST_HAVE_THE_SAME_LEDGER = "accounts_must_have_the_same_ledger";
    static final String AMOUNT_MUST_BE_ZERO = "amount_must_be_zero";
    static final String ATTEMPT_ALREADY_REFUSED = "attempt_already_refused";
    static final String BELONGS_TO_TRANSACTION = "belongs_to_transaction";
    static final String CLOSED_UNTIL_MUST_ADVANCE = "closed_until_must_advance";
    static final String CLOSED_UNTIL_MUST_BE_PAST = "closed_until_must_be_past";
    static final String CLOSING_TRANSFER_MUST_BE_PENDING = "closing_transfer_must_be_pending";
    static final String CODE_MUST_NOT_BE_ZERO = "code_must_not_be_zero";
    static final String CREATED = "created";
    static final String CREDIT_ACCOUNT_ALREADY_CLOSED = "credit_account_already_closed";
    static final String CREDIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX = "credit_account_id_must_not_be_int_max";
    static final String CREDIT_ACCOUNT_ID_MUST_NOT_BE_ZERO = "credit_account_id_must_not_be_zero";
    static final String CREDIT_ACCOUNT_NOT_FOUND = "credit_account_not_found";
    static final String CREDITS_PENDING_MUST_BE_ZERO = "credits_pending_must_be_zero";
    static final String CREDITS_POSTED_MUST_BE_ZERO = "credits_posted_must_be_zero";
    static final String DEBIT_ACCOUNT_ALREADY_CLOSED = "debit_account_already_closed";
    static final String DEBIT_ACCOUNT_FROZEN = "debit_account_frozen";
    static final String DEBIT_ACCOUNT_ID_MUST_NOT_BE_INT_MAX = "debit_account_id_must_not_be_int_max";
    static final String DEBIT_ACCOUNT_ID_MUST_NOT_BE_ZERO = "debit_account_id_must_not_be_zero";
    static final String DEBIT_ACCOUNT_NOT_FOUND = "debit_account_not_found";
    static final String DEBIT_ACCOUNT_NOT_FROZEN = "debit_account_not_frozen";
    static final String DEBITS_PENDING_MUST_BE_ZERO = "debits_pending_must_be_zero";
    static final String DEBITS_POSTED_MUST_BE_ZERO = "debits_posted_must_be_zero";
    static final String EFFECTIVE_AT_BEFORE_PAYMENT = "effective_at_before_payment";
    static final String EFFECTIVE_AT_IN_FUTURE = "effective_at_in_future";
    static final String EXCEEDS_CREDITS = "exceeds_credits";
    static final String EXCEEDS_DEBITS = "exceeds_debits";
    static final String EXCEEDS_PENDING_TRANSFER_AMOUNT = "exceeds_pending_transfer_amount";
    static final String EXCEEDS_REFUNDABLE_AMOUNT = "exceeds_refundable_amount";
    static final String EXISTS = "exists";
    static final String EXISTS_WITH_DIFFERENT_AMOUNT = "exists_with_different_amount";
    static final String EXISTS_WITH_DIFFERENT_BODY = "exists_with_different_body";
    static final String EXISTS_WITH_DIFFERENT_CLOSED_UNTIL = "exists_with_different_closed_until";
    static final String EXISTS_WITH_DIFFERENT_CODE = "exists_with_different_code";
    static final String EXISTS_WITH_DIFFERENT_CREDIT_ACCOUNT_ID = "exists_with_different_credit_account_id";
    static final String EXISTS_WITH_DIFFERENT_DEBIT_ACCOUNT_ID = "exists_with_different_debit_account_id";
    static final String EXISTS_WITH_DIFFERENT_FLAGS = "exists_with_different_flags";
    static final String EXISTS_WITH_DIFFERENT_LEDGER = "exists_with_different_ledger";
    static final String EXISTS_WITH_DIFFERENT_LIMIT = "exists_with_different_limit";
    static final String EXISTS_WITH_DIFFERENT_ORIGINAL_ID = "exists_with_different_original_id";
    static final String EXISTS_WITH_DIFFERENT_PENDING_ID = "exists_with_different_pending_id";
    static final String EXISTS_WITH_DIFFERENT_TEXT = "exists_with_different_text";
    static final String EXISTS_WITH_DIFFERENT_TIMEOUT = "exists_with_different_timeout";
    static final String EXISTS_WITH_DIFFERENT_USER_DATA_128 = "exists_with_different_user_data_128";
    static final String EXISTS_WITH_DIFFERENT_USER_DATA_32 = "exists_with_different_user_data_32";
    static final String EXISTS_WITH_DIFFERENT_USER_DATA_64 = "exists_with_different_user_data_64";
    static final String FLAGS_ARE_MUTUALLY_EXCLUSIVE = "flags_are_mutually_exclusive";
    static final String ID_ALREADY_FAILED = "id_already_failed";
    static final String ID_IS_RESERVED = "id_is_reserved";
    static final String ID_MUST_NOT_BE_INT_MAX = "id_must_not_be_int_max";
    static final String ID_MUST_NOT_BE_ZERO = "id_must_not_be_zero";
    static final String IMPORTED_EVENT_EXPECTED = "imported_event_expected";
    static final String IMPORTED_EVENT_NOT_EXPECTED = "imported_event_not_expected";
    static final String IMPORTED_EVENT_TIMEOUT_MUST_BE_ZERO = "imported_event_timeout_must_be_zero";
    static final String IMPORTED_EVENT_TIMESTAMP_MUST_NOT_ADVANCE = "imported_event_timestamp_must_not_advance";
    static final String IMPORTED_EVENT_TIMESTAMP_MUST_NOT_REGRESS = "imported_event_timestamp_must_not_regress";
    static final String IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_CREDIT_ACCOUNT =
            "imported_event_timestamp_must_postdate_credit_account";
    static final String IMPORTED_EVENT_TIMESTAMP_MUST_POSTDATE_DEBIT_ACCOUNT =
            "imported_event_timestamp_must_postdate_debit_account";
    static final String IMPORTED_EVENT_TIMESTAMP_OUT_OF_RANGE = "imported_event_timestamp_out_of_range";
    static final String ITEM_NOT_FOUND = "item_not_found";
    static final String ITEMS_DIFFER = "items_differ";
    static final String LEDGER_MUST_NOT_BE_ZERO = "ledger_must_not_be_zero";
    static final String LINKED_EVENT_CHAIN_OPEN = "linked_event_chain_open";
    static final String LINKED_EVENT_FAILED = "linked_event_failed";
    static final String LOW_DISK_SPACE = "low_disk_space";
    static final String ORIGINAL_DIFFERS = "original_differs";
    static final String ORIGINAL_ID_MUST_BE_DIFFERENT = "original_id_must_be_different";
    static final String ORIGINAL_ID_MUST_NOT_BE_INT_MAX = "original_id_must_not_be_int_max";
    static final String ORIGINAL_ID_MUST_NOT_BE_ZERO = "original_id_must_not_be_zero";
    static final String ORIGINAL_NOT_FOUND = "original_not_found";
    static final String ORIGINAL_NOT_REFUNDABLE = "original_not_refundable";
    static final String OVERFLOWS_CREDITS = "overflows_credits";
    static final String OVERFLOWS_CREDITS_PENDING = "overflows_credits_pending";
    static final String OVERFLOWS_CREDITS_POSTED = "overflows_credits_posted";
    static final String OVERFLOWS_DEBITS = "overflows_debits";
    static final String OVERFLOWS_DEBITS_PENDING = "overflows_debits_pending";
    static final String OVERFLOWS_DEBITS_POSTED = "overflows_debits_posted";
    static final String OVERFLOWS_TIMEOUT = "overflows_timeout";
    static final String PENDING_ID_MUST_BE_DIFFERENT = "pending_id_must_be_different";
    static final String PENDING_ID_MUST_BE_ZERO = "pending_id_must_be_zero";
    static final String PENDING_ID_MUST_NOT_BE_INT_MAX = "pending_id_must_not_be_int_max";
    static final String PENDING_ID_MUST_NOT_BE_ZERO = "pending_id_must_not_be_zero";
    static final String PENDING_TRANSFER_ALREADY_POSTED = "pending_transfer_already_posted";
    static final String PENDING_TRANSFER_ALREADY_VOIDED = "pending_transfer_already_voided";
    static final String PENDING_TRANSFER_EXPIRED = "pending_transfer_expired";
    static final String PENDING_TRANSFER_HAS_DIFFERENT_AMOUNT = "pending_transfer_has_different_amount";
    static final String PENDING_TRANSFER_HAS_DIFFERENT_CODE = "pending_transfer_has_different_code";
    static final String PENDING_TRANSFER_HAS_DIFFERENT_CREDIT_ACCOUNT_ID =
            "pending_transfer_has_different_credit_account_id";
    static final String PENDING_TRANSFER_HAS_DIFFERENT_DEBIT_ACCOUNT_ID =
            "pending_transfer_has_different_debit_account_id";
    static final String PENDING_TRANSFER_HAS_DIFFERENT_LEDGER = "pending_transfer_has_different_ledger";
    static final String PENDING_TRANSFER_NOT_FOUND = "pending_transfer_not_found";
    static final String PENDING_TRANSFER_NOT_PENDING = "pending_transfer_not_pending";
    static final String PERIOD_CLOSED = "period_closed";
    static final String QUOTA_EXCEEDED = "quota_exceeded";
    static final String RESERVED_FIELD = "reserved_field";
    static final String RESERVED_FLAG = "reserved_flag";
    static final String SKIPPED = "skipped";
    static final String SOURCES_INSUFFICIENT = "sources_insufficient";
    static final String SPLITS_EXCEED_AMOUNT = "splits_exceed_amount";
    static final String STEP_ALREADY_BOOKED = "step_already_booked";
    static final String TIMEOUT_RESERVED_FOR_PENDING_TRANSFER = "timeout_reserved_for_pending_transfer";
    static final String TIMESTAMP_MUST_BE_ZERO = "timestamp_must_be_zero";
    static final String TOO_MANY_LEGS = "too_many_legs";
    static final String TRANSACTION_EXPIRED = "transaction_expired";
    static final String TRANSACTION_HELD = "transaction_held";
    static final String TRANSACTION_NOT_FOUND = "transaction_not_found";
    static final String TRANSACTION_POSTED = "transaction_posted";
    static final String TRANSACTION_VOIDED = "transaction_voided";
    static final String TRANSFER_MUST_HAVE_THE_SAME_LEDGER_AS_ACCOUNTS =
            "transfer_must_have_the_same_ledger_as_accounts";

    private Status() {}
}
