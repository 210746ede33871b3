package io.jangbu;

import java.math.BigInteger;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/**
 * A transfer of money from the debit account to the credit account. What isn't set is {@code null} or 0. The fields
 * from {@code timestamp} on are the ledger's.
 *
 * @param id your idempotency key: choose and store it before the first attempt ({@link Client#nextId})
 * @param amount in the ledger's smallest unit; required, except to void and in a control transfer. To post or refund
 *     all: {@link #ALL}
 * @param code free for your use, above 0: the kind of transfer
 * @param flags such as {@code pending}, {@code post_pending_transfer}, {@code void_pending_transfer}, {@code linked},
 *     {@code refund}. A control transfer has {@code freezing}, {@code unfreezing} or {@code setting_limit}, and acts on
 *     its debit account
 * @param pendingId the transfer to post, void or refund
 * @param timeout seconds until a pending transfer expires; 0: never
 * @param userData128 with the flag {@code setting_limit}: the new limit, which is required and may be 0
 * @param reference such as an order number, to find the transfer by; up to 64 bytes of UTF-8, not unique, not inherited
 * @param memo a description for people; up to 255 bytes of UTF-8
 * @param timestamp nanoseconds since 1970; yours to set only with the flag {@code imported}
 * @param pending what became of a pending transfer, when it is looked up alone
 * @param refunded of a refundable transfer, when it is looked up alone: the sum of all its refunds
 * @param refunds with {@code refunded}: the newest 100 refunds, newest first
 * @param balanceAfter in an account's statement: its balance after this transfer
 */
public record Transfer(
        BigInteger id, BigInteger debitAccountId, BigInteger creditAccountId, BigInteger amount, long ledger, int code,
        List<String> flags, BigInteger pendingId, long timeout, BigInteger userData128, BigInteger userData64,
        long userData32, String reference, String memo, long timestamp, Hold pending, BigInteger refunded,
        List<Transfer> refunds, BigInteger balanceAfter) {

    /** As the amount of a post or a refund: all that is left. 2^128 - 1. */
    public static final BigInteger ALL = BigInteger.ONE.shiftLeft(128).subtract(BigInteger.ONE);

    /**
     * What became of a pending transfer.
     *
     * @param state {@code open}, {@code posted}, {@code voided} or {@code expired}
     * @param by the transfer that posted or voided it
     * @param amount what was posted
     * @param expiresAt nanoseconds since 1970
     */
    public record Hold(String state, BigInteger by, BigInteger amount, long expiresAt) {}

    public static Builder builder(BigInteger id) {
        return new Builder().set("id", id);
    }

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
        return builder(id).pendingId(originalId).ledger(ledger).amount(amount).flags("refund");
    }

    public static Builder refund(BigInteger id, BigInteger originalId, long ledger, long amount) {
        return refund(id, originalId, ledger, BigInteger.valueOf(amount));
    }

    /** A chain, for {@link Client#createTransfers}: all succeed or none. Sets {@code linked} on all but the last. */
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
        Set<String> linked = new LinkedHashSet<>(flags == null ? List.of() : flags);
        linked.add("linked");
        return new Transfer(
                id, debitAccountId, creditAccountId, amount, ledger, code, List.copyOf(linked), pendingId, timeout,
                userData128, userData64, userData32, reference, memo, timestamp, pending, refunded, refunds,
                balanceAfter);
    }

    boolean has(String flag) {
        return flags != null && flags.contains(flag);
    }

    public static final class Builder extends EventBuilder<Builder> {
        private Builder() {}

        public Builder debitAccountId(BigInteger id) {
            return set("debit_account_id", id);
        }

        public Builder creditAccountId(BigInteger id) {
            return set("credit_account_id", id);
        }

        public Builder amount(BigInteger amount) {
            return set("amount", amount);
        }

        public Builder amount(long amount) {
            return amount(BigInteger.valueOf(amount));
        }

        public Builder pendingId(BigInteger id) {
            return set("pending_id", id);
        }

        public Builder timeout(long seconds) {
            return set("timeout", seconds);
        }

        public Transfer build() {
            return Records.fromJson(Transfer.class, fields);
        }
    }
}
