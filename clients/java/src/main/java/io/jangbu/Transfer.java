// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;

/**
 * A transfer of money from the debit account to the credit account. Absent fields are {@code null}, 0 or empty
 * lists.
 *
 * @param id The idempotency key. The client chooses and stores it before the first attempt.
 * @param debitAccountId The account to debit, or the account that a control transfer applies to.
 * @param creditAccountId The account to credit.
 * @param amount The amount in the ledger's smallest unit. It is required, except in a void or a control transfer.
 *     In a post or a refund, 2^128 - 1 ({@code ALL} in the client libraries) means the entire remaining amount.
 * @param ledger The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or
 *     refund.
 * @param code An application-defined transfer type, as a positive number. It can be omitted in a post, void or
 *     refund.
 * @param flags The flags that determine what the transfer does, such as {@code pending}, {@code
 *     post_pending_transfer}, {@code void_pending_transfer} or {@code refund}. A control transfer has {@code
 *     freezing}, {@code unfreezing}, {@code setting_limit} or {@code closing_period}.
 * @param pendingId The pending transfer that a post or a void resolves. It must be 0 in all other transfers.
 * @param timeout The number of seconds until a pending transfer expires. 0 means no expiry.
 * @param userData128 128 bits of application-defined data. 0 means unset. It must be 0 with the {@code
 *     setting_limit} flag.
 * @param userData64 64 bits of application-defined data. 0 means unset. It must be 0 if {@code effective_at} or the
 *     {@code closing_period} flag is set.
 * @param userData32 32 bits of application-defined data. 0 means unset.
 * @param reference An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is
 *     indexed, and doesn't have to be unique. A post, void or refund doesn't inherit it.
 * @param memo A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal
 *     data in it.
 * @param timestamp When the transfer was created, in nanoseconds since 1970. A request can set it only with the
 *     {@code imported} flag.
 * @param originalId The single-phase transfer or post to refund. It must be 0 unless the {@code refund} flag is
 *     set.
 * @param limit The debit account's new overdraft limit, which may be 0. It is required with the {@code
 *     setting_limit} flag, and must be omitted otherwise.
 * @param closedUntil The time up to which the ledger's books are closed, inclusive. It must be in the past. It is
 *     required with the {@code closing_period} flag, and must be omitted otherwise.
 * @param effectiveAt The effective time of the transfer for reporting. It must be in the past, and defaults to the
 *     transfer's timestamp. Setting it adds the {@code backdated} flag. It must be omitted in a pending transfer, a
 *     void or a control transfer. A time before March 1973 is refused.
 * @param leg The transfer's position in its transaction. It is present only if the transfer was booked by a step.
 * @param pending The outcome of a pending transfer. It is present only when a single transfer is looked up.
 * @param refunded The total amount refunded, for a refundable transfer. It is present only when a single transfer
 *     is looked up.
 * @param refunds The 100 most recent refunds, newest first. They are returned together with {@code refunded}.
 * @param balanceAfter The account's balance immediately after the transfer. It is present only in an account
 *     statement.
 * @param ledgerName The name of the ledger. It is present only if the ledger is declared.
 * @param kind The kind of transfer that the ledger declares for {@code code}, if any.
 * @param debitAccountName The name of the debit account, if it has one.
 * @param creditAccountName The name of the credit account, if it has one.
 */
public record Transfer(
        BigInteger id,
        BigInteger debitAccountId,
        BigInteger creditAccountId,
        BigInteger amount,
        long ledger,
        int code,
        List<String> flags,
        BigInteger pendingId,
        long timeout,
        BigInteger userData128,
        BigInteger userData64,
        long userData32,
        String reference,
        String memo,
        long timestamp,
        BigInteger originalId,
        BigInteger limit,
        long closedUntil,
        long effectiveAt,
        Leg leg,
        Hold pending,
        BigInteger refunded,
        List<Transfer> refunds,
        BigInteger balanceAfter,
        String ledgerName,
        String kind,
        String debitAccountName,
        String creditAccountName) {

    /** Leaves out {@code ledgerName}, {@code kind}, {@code debitAccountName}, {@code creditAccountName}. */
    public Transfer(
            BigInteger id,
            BigInteger debitAccountId,
            BigInteger creditAccountId,
            BigInteger amount,
            long ledger,
            int code,
            List<String> flags,
            BigInteger pendingId,
            long timeout,
            BigInteger userData128,
            BigInteger userData64,
            long userData32,
            String reference,
            String memo,
            long timestamp,
            BigInteger originalId,
            BigInteger limit,
            long closedUntil,
            long effectiveAt,
            Leg leg,
            Hold pending,
            BigInteger refunded,
            List<Transfer> refunds,
            BigInteger balanceAfter) {
        this(id, debitAccountId, creditAccountId, amount, ledger, code, flags, pendingId, timeout, userData128,
                userData64, userData32, reference, memo, timestamp, originalId, limit, closedUntil, effectiveAt, leg,
                pending, refunded, refunds, balanceAfter, null, null, null, null);
    }

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    /**
     * The outcome of a pending transfer. Absent fields are {@code null}, 0 or empty lists.
     *
     * @param state The state: {@code open}, {@code posted}, {@code voided} or {@code expired}.
     * @param by The id of the post or void. It may be absent if the debit account has more than 4,096 debits between
     *     the pending transfer and its post or void.
     * @param amount The amount that was posted or released.
     * @param expiresAt When the transfer expires, in nanoseconds since 1970. It is absent if the transfer has no
     *     timeout.
     */
    public record Hold(
            String state,
            BigInteger by,
            BigInteger amount,
            long expiresAt) {

        /**
         * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
         * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
         */
        public Map<String, Object> toJson() {
            return Records.toJson(this);
        }
    }

    // These members are copied from clients/java/members/Transfer.java.in.

    /** The amount 2^128 - 1, which posts or refunds the entire remaining amount. */
    public static final BigInteger ALL = BigInteger.ONE.shiftLeft(128).subtract(BigInteger.ONE);

    /**
     * Reserves an amount until the hold is posted or voided, or until {@code timeout} seconds have elapsed. With a
     * timeout of 0, the hold never expires.
     */
    public static Builder hold(
            BigInteger id, BigInteger debit, BigInteger credit, BigInteger amount, long ledger, int code,
            long timeout) {
        return builder(id).debitAccountId(debit).creditAccountId(credit).amount(amount).ledger(ledger).code(code)
                .timeout(timeout).flags("pending");
    }

    public static Builder hold(
            BigInteger id, BigInteger debit, BigInteger credit, long amount, long ledger, int code, long timeout) {
        return hold(id, debit, credit, BigInteger.valueOf(amount), ledger, code, timeout);
    }

    /** Posts a hold in full. If {@link Builder#amount} sets a smaller amount, the remainder is released. */
    public static Builder post(BigInteger id, BigInteger pendingId, long ledger) {
        return builder(id).pendingId(pendingId).ledger(ledger).amount(ALL).flags("post_pending_transfer");
    }

    /** Voids a hold, which releases the entire amount. */
    public static Builder voidHold(BigInteger id, BigInteger pendingId, long ledger) {
        return builder(id).pendingId(pendingId).ledger(ledger).flags("void_pending_transfer");
    }

    /** Refunds an amount of a transfer or a post. Pass {@link #ALL} to refund the entire remaining amount. */
    public static Builder refund(BigInteger id, BigInteger originalId, long ledger, BigInteger amount) {
        return builder(id).originalId(originalId).ledger(ledger).amount(amount).flags("refund");
    }

    public static Builder refund(BigInteger id, BigInteger originalId, long ledger, long amount) {
        return refund(id, originalId, ledger, BigInteger.valueOf(amount));
    }

    /**
     * Closes a ledger's books up to and including a past time. Subsequent steps can't have an effective time in the
     * closed period. This control transfer requires the {@code account-admin} role. {@code account} and {@code against}
     * can be any two accounts in the ledger.
     */
    public static Builder closePeriod(
            BigInteger id, Instant closedUntil, BigInteger account, BigInteger against, long ledger, int code) {
        return builder(id).debitAccountId(account).creditAccountId(against).ledger(ledger).code(code)
                .closedUntil(closedUntil).flags("closing_period");
    }

    /** Returns a chain of transfers that succeed or fail together. Sets {@code linked} on all but the last. */
    public static List<Transfer> chain(Transfer... transfers) {
        return chain(List.of(transfers));
    }

    public static List<Transfer> chain(List<Transfer> transfers) {
        List<Transfer> chain = new ArrayList<>(transfers);
        for (int index = 0; index < chain.size() - 1; index++) {
            chain.set(index, chain.get(index).linked());
        }
        return List.copyOf(chain);
    }

    private Transfer linked() {
        LinkedHashSet<String> linked = new LinkedHashSet<>(flags == null ? List.of() : flags);
        linked.add("linked");
        return Records.with(this, "flags", List.copyOf(linked));
    }

    boolean has(String flag) {
        return flags != null && flags.contains(flag);
    }

    // The copied members end here.

    public static Builder builder(BigInteger id) {
        return new Builder().set("id", id);
    }

    public static final class Builder extends EventBuilder<Builder> {
        private Builder() {}

        /** The account to debit, or the account that a control transfer applies to. */
        public Builder debitAccountId(BigInteger debitAccountId) {
            return set("debit_account_id", debitAccountId);
        }

        /** The account to credit. */
        public Builder creditAccountId(BigInteger creditAccountId) {
            return set("credit_account_id", creditAccountId);
        }

        /**
         * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post
         * or a refund, 2^128 - 1 ({@code ALL} in the client libraries) means the entire remaining amount.
         */
        public Builder amount(BigInteger amount) {
            return set("amount", amount);
        }

        public Builder amount(long amount) {
            return amount(BigInteger.valueOf(amount));
        }

        /** The ledger of both accounts. A client with access to all ledgers can omit it in a post, void or refund. */
        public Builder ledger(long ledger) {
            return set("ledger", ledger);
        }

        /** An application-defined transfer type, as a positive number. It can be omitted in a post, void or refund. */
        public Builder code(int code) {
            return set("code", code);
        }

        /** The pending transfer that a post or a void resolves. It must be 0 in all other transfers. */
        public Builder pendingId(BigInteger pendingId) {
            return set("pending_id", pendingId);
        }

        /** The number of seconds until a pending transfer expires. 0 means no expiry. */
        public Builder timeout(long timeout) {
            return set("timeout", timeout);
        }

        /** 128 bits of application-defined data. 0 means unset. It must be 0 with the {@code setting_limit} flag. */
        public Builder userData128(BigInteger userData128) {
            return set("user_data_128", userData128);
        }

        /**
         * 64 bits of application-defined data. 0 means unset. It must be 0 if {@code effective_at} or the {@code
         * closing_period} flag is set.
         */
        public Builder userData64(BigInteger userData64) {
            return set("user_data_64", userData64);
        }

        /** 32 bits of application-defined data. 0 means unset. */
        public Builder userData32(long userData32) {
            return set("user_data_32", userData32);
        }

        /**
         * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
         * doesn't have to be unique. A post, void or refund doesn't inherit it.
         */
        public Builder reference(String reference) {
            return set("reference", reference);
        }

        /**
         * A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal data in
         * it.
         */
        public Builder memo(String memo) {
            return set("memo", memo);
        }

        /**
         * When the transfer was created, in nanoseconds since 1970. A request can set it only with the {@code imported}
         * flag.
         */
        public Builder timestamp(long timestamp) {
            return set("timestamp", timestamp);
        }

        public Builder timestamp(Instant timestamp) {
            return timestamp(Records.nanoseconds("timestamp", timestamp));
        }

        /** The single-phase transfer or post to refund. It must be 0 unless the {@code refund} flag is set. */
        public Builder originalId(BigInteger originalId) {
            return set("original_id", originalId);
        }

        /**
         * The debit account's new overdraft limit, which may be 0. It is required with the {@code setting_limit} flag,
         * and must be omitted otherwise.
         */
        public Builder limit(BigInteger limit) {
            return set("limit", limit);
        }

        public Builder limit(long limit) {
            return limit(BigInteger.valueOf(limit));
        }

        /**
         * The time up to which the ledger's books are closed, inclusive. It must be in the past. It is required with
         * the {@code closing_period} flag, and must be omitted otherwise.
         */
        public Builder closedUntil(long closedUntil) {
            return set("closed_until", closedUntil);
        }

        public Builder closedUntil(Instant closedUntil) {
            return closedUntil(Records.nanoseconds("closed_until", closedUntil));
        }

        /**
         * The effective time of the transfer for reporting. It must be in the past, and defaults to the transfer's
         * timestamp. Setting it adds the {@code backdated} flag. It must be omitted in a pending transfer, a void or a
         * control transfer. A time before March 1973 is refused.
         */
        public Builder effectiveAt(long effectiveAt) {
            return set("effective_at", effectiveAt);
        }

        public Builder effectiveAt(Instant effectiveAt) {
            return effectiveAt(Records.nanoseconds("effective_at", effectiveAt));
        }

        public Transfer build() {
            return Records.fromJson(Transfer.class, fields);
        }
    }
}
