// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/** Record fields and flags, and status groups. */
final class Schema {
    /** The fields that a request must not set. */
    static final Map<Class<?>, List<String>> SET_BY_LEDGER = Map.ofEntries(
            Map.entry(Account.class, List.of(
                    "debits_pending",
                    "debits_posted",
                    "credits_pending",
                    "credits_posted",
                    "balance",
                    "limit",
                    "author",
                    "ledger_name",
                    "name",
                    "kind")),
            Map.entry(Transfer.class, List.of(
                    "leg",
                    "pending",
                    "refunded",
                    "refunds",
                    "balance_after",
                    "ledger_name",
                    "kind",
                    "debit_account_name",
                    "credit_account_name")));

    /** The flags of each record. */
    static final Map<Class<?>, List<String>> FLAGS = Map.ofEntries(
            Map.entry(Account.class, List.of(
                    "linked",
                    "debits_must_not_exceed_credits",
                    "credits_must_not_exceed_debits",
                    "history",
                    "imported",
                    "closed",
                    "frozen")),
            Map.entry(Transfer.class, List.of(
                    "linked",
                    "pending",
                    "post_pending_transfer",
                    "void_pending_transfer",
                    "balancing_debit",
                    "balancing_credit",
                    "closing_debit",
                    "closing_credit",
                    "imported",
                    "closing_period",
                    "unfreezing",
                    "freezing",
                    "setting_limit",
                    "refund",
                    "backdated")));

    /** The bit width of each integer in a request. Above 32 bits, JSON uses strings. */
    static final Map<String, Integer> BITS = Map.ofEntries(
            Map.entry("id", 128),
            Map.entry("ledger", 32),
            Map.entry("code", 16),
            Map.entry("user_data_128", 128),
            Map.entry("user_data_64", 64),
            Map.entry("user_data_32", 32),
            Map.entry("timestamp", 64),
            Map.entry("debit_account_id", 128),
            Map.entry("credit_account_id", 128),
            Map.entry("amount", 128),
            Map.entry("pending_id", 128),
            Map.entry("timeout", 32),
            Map.entry("original_id", 128),
            Map.entry("limit", 128),
            Map.entry("closed_until", 64),
            Map.entry("effective_at", 64));

    /** The maximum length of each text field in a request, in UTF-8 bytes. */
    static final Map<String, Integer> TEXT_BYTES_MAX = Map.ofEntries(
            Map.entry("reference", 64),
            Map.entry("memo", 255));

    /** The fields that hold nanoseconds since 1970. */
    static final List<String> TIMESTAMP_FIELDS = List.of(
            "at",
            "closed_until",
            "effective_at",
            "expires_at",
            "next_until",
            "timestamp");

    /**
     * These statuses mean that the event wasn't admitted because the cluster has reached a limit. The id remains
     * usable.
     */
    static final List<String> AT_LIMIT = List.of(
            "quota_exceeded",
            "low_disk_space");

    /** These statuses burn the transfer id: any later attempt with that id gets {@code id_already_failed}. */
    static final List<String> BURNING = List.of(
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
            "exceeds_debits");

    /** These statuses mean that the id belongs to a record with different field values. */
    static final List<String> CONFLICTING = List.of(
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
            "exists_with_different_text");

    /** These statuses mean that the event violates a rule for importing historical data. */
    static final List<String> IMPORT_REFUSALS = List.of(
            "imported_event_expected",
            "imported_event_not_expected",
            "imported_event_timestamp_out_of_range",
            "imported_event_timestamp_must_not_advance",
            "imported_event_timestamp_must_not_regress",
            "imported_event_timestamp_must_postdate_debit_account",
            "imported_event_timestamp_must_postdate_credit_account",
            "imported_event_timeout_must_be_zero");

    private Schema() {}
}
