// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.time.Instant;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;

/**
 * A transfer of money from the debit account to the credit account. An absent field is {@code null}, 0 or an empty
 * list.
 *
 * @param id The idempotency key. The client chooses and stores it before the first attempt.
 * @param debitAccountId The account that is debited, or that a control transfer acts on.
 * @param creditAccountId The account that is credited.
 * @param amount The amount in the ledger's smallest unit. It is required, except in a void or a control transfer.
 *     In a post or a refund, 2^128 - 1 ({@code ALL} in the libraries) means all that is left.
 * @param ledger The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void
 *     or refund.
 * @param code The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave
 *     it out.
 * @param flags What the transfer does, such as {@code pending}, {@code post_pending_transfer}, {@code
 *     void_pending_transfer} or {@code refund}. A control transfer has {@code freezing}, {@code unfreezing}, {@code
 *     setting_limit} or {@code closing_period}.
 * @param pendingId The pending transfer that a post or a void resolves. It must be 0 in other transfers.
 * @param timeout The seconds until a pending transfer expires. 0 means never.
 * @param userData128 The client may use these 128 bits freely. 0 means none. It must be 0 with the flag {@code
 *     setting_limit}.
 * @param userData64 The client may use these 64 bits freely. 0 means none. It must be 0 with {@code effective_at},
 *     and with the flag {@code closing_period}.
 * @param userData32 The client may use these 32 bits freely. 0 means none.
 * @param reference The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is
 *     indexed, and needn't be unique. A post, void or refund doesn't inherit it.
 * @param memo A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
 * @param timestamp When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag
 *     {@code imported}.
 * @param originalId The single-phase transfer or the post that a refund pays back. It must be 0 without the flag
 *     {@code refund}.
 * @param limit The debit account's new overdraft limit, which may be 0. It is required with the flag {@code
 *     setting_limit}, and must be absent without that flag.
 * @param closedUntil The past time up to which the ledger's books are closed, inclusive. It is required with the
 *     flag {@code closing_period}, and must be absent without that flag.
 * @param effectiveAt The past time at which the transfer counts in reports. The default is its timestamp. Setting
 *     it adds the flag {@code backdated}. It must be absent in a pending transfer, a void and a control transfer. A
 *     time before March 1973 is refused.
 * @param leg The transfer's place in its transaction. It is present only if a step booked the transfer.
 * @param pending What became of a pending transfer. It is present only if the transfer is looked up alone.
 * @param refunded The sum of all refunds of a refundable transfer. It is present only if the transfer is looked up
 *     alone.
 * @param refunds The newest 100 refunds, newest first. They come together with {@code refunded}.
 * @param balanceAfter The account's balance right after the transfer. It is present only in an account's statement.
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
        BigInteger balanceAfter) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    /**
     * What became of a pending transfer. An absent field is {@code null}, 0 or an empty list.
     *
     * @param state The state is {@code open}, {@code posted}, {@code voided} or {@code expired}.
     * @param by The id of the post or the void. It is absent if more than 4,096 transfers of the account lie in
     *     between.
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
         * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
         * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
         */
        public Map<String, Object> toJson() {
            return Records.toJson(this);
        }
    }

    // These members are copied from clients/java/members/Transfer.java.in.

    /** This amount, 2^128 - 1, posts or refunds all that is left. */
    public static final BigInteger ALL = BigInteger.ONE.shiftLeft(128).subtract(BigInteger.ONE);

    /** Reserves an amount until it is posted, voided, or {@code timeout} seconds have passed (0: never). */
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

    /** Posts a hold: all of it, unless {@link Builder#amount} sets less, which releases the rest. */
    public static Builder post(BigInteger id, BigInteger pendingId, long ledger) {
        return builder(id).pendingId(pendingId).ledger(ledger).amount(ALL).flags("post_pending_transfer");
    }

    /** Voids a hold: releases all of it. */
    public static Builder voidHold(BigInteger id, BigInteger pendingId, long ledger) {
        return builder(id).pendingId(pendingId).ledger(ledger).flags("void_pending_transfer");
    }

    /** Refunds an amount of a transfer or a post, or {@link #ALL} that is left of it. */
    public static Builder refund(BigInteger id, BigInteger originalId, long ledger, BigInteger amount) {
        return builder(id).originalId(originalId).ledger(ledger).amount(amount).flags("refund");
    }

    public static Builder refund(BigInteger id, BigInteger originalId, long ledger, long amount) {
        return refund(id, originalId, ledger, BigInteger.valueOf(amount));
    }

    /**
     * Closes a ledger's books up to a past time, inclusive: no later step can be effective at or before that time.
     * This control transfer needs the role {@code account-admin}. {@code account} and {@code against} are any two
     * accounts of the ledger.
     */
    public static Builder closePeriod(
            BigInteger id, Instant closedUntil, BigInteger account, BigInteger against, long ledger, int code) {
        return builder(id).debitAccountId(account).creditAccountId(against).ledger(ledger).code(code)
                .closedUntil(closedUntil).flags("closing_period");
    }

    /** Returns a chain, of which all transfers succeed or none. Sets {@code linked} on all but the last. */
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

        /** The account that is debited, or that a control transfer acts on. */
        public Builder debitAccountId(BigInteger debitAccountId) {
            return set("debit_account_id", debitAccountId);
        }

        /** The account that is credited. */
        public Builder creditAccountId(BigInteger creditAccountId) {
            return set("credit_account_id", creditAccountId);
        }

        /**
         * The amount in the ledger's smallest unit. It is required, except in a void or a control transfer. In a post
         * or a refund, 2^128 - 1 ({@code ALL} in the libraries) means all that is left.
         */
        public Builder amount(BigInteger amount) {
            return set("amount", amount);
        }

        public Builder amount(long amount) {
            return amount(BigInteger.valueOf(amount));
        }

        /**
         * The ledger of both accounts. A client that may access all ledgers can leave it out in a post, void or refund.
         */
        public Builder ledger(long ledger) {
            return set("ledger", ledger);
        }

        /**
         * The kind of transfer, as a number above 0 that the client chooses. A post, void or refund can leave it out.
         */
        public Builder code(int code) {
            return set("code", code);
        }

        /** The pending transfer that a post or a void resolves. It must be 0 in other transfers. */
        public Builder pendingId(BigInteger pendingId) {
            return set("pending_id", pendingId);
        }

        /** The seconds until a pending transfer expires. 0 means never. */
        public Builder timeout(long timeout) {
            return set("timeout", timeout);
        }

        /** The client may use these 128 bits freely. 0 means none. It must be 0 with the flag {@code setting_limit}. */
        public Builder userData128(BigInteger userData128) {
            return set("user_data_128", userData128);
        }

        /**
         * The client may use these 64 bits freely. 0 means none. It must be 0 with {@code effective_at}, and with the
         * flag {@code closing_period}.
         */
        public Builder userData64(BigInteger userData64) {
            return set("user_data_64", userData64);
        }

        /** The client may use these 32 bits freely. 0 means none. */
        public Builder userData32(long userData32) {
            return set("user_data_32", userData32);
        }

        /**
         * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
         * needn't be unique. A post, void or refund doesn't inherit it.
         */
        public Builder reference(String reference) {
            return set("reference", reference);
        }

        /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
        public Builder memo(String memo) {
            return set("memo", memo);
        }

        /**
         * When the transfer was created, in nanoseconds since 1970. A request sets it only with the flag {@code
         * imported}.
         */
        public Builder timestamp(long timestamp) {
            return set("timestamp", timestamp);
        }

        public Builder timestamp(Instant timestamp) {
            return timestamp(Records.nanoseconds("timestamp", timestamp));
        }

        /**
         * The single-phase transfer or the post that a refund pays back. It must be 0 without the flag {@code refund}.
         */
        public Builder originalId(BigInteger originalId) {
            return set("original_id", originalId);
        }

        /**
         * The debit account's new overdraft limit, which may be 0. It is required with the flag {@code setting_limit},
         * and must be absent without that flag.
         */
        public Builder limit(BigInteger limit) {
            return set("limit", limit);
        }

        public Builder limit(long limit) {
            return limit(BigInteger.valueOf(limit));
        }

        /**
         * The past time up to which the ledger's books are closed, inclusive. It is required with the flag {@code
         * closing_period}, and must be absent without that flag.
         */
        public Builder closedUntil(long closedUntil) {
            return set("closed_until", closedUntil);
        }

        public Builder closedUntil(Instant closedUntil) {
            return closedUntil(Records.nanoseconds("closed_until", closedUntil));
        }

        /**
         * The past time at which the transfer counts in reports. The default is its timestamp. Setting it adds the flag
         * {@code backdated}. It must be absent in a pending transfer, a void and a control transfer. A time before
         * March 1973 is refused.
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
