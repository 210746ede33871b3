package io.jangbu;

import java.math.BigInteger;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * A transfer of money from the debit account to the credit account. What isn't set is {@code null} or 0. The fields
 * from {@code timestamp} on are the ledger's.
 *
 * @param id your idempotency key: choose and store it before the first attempt ({@link Client#nextId})
 * @param amount in the ledger's smallest unit; required, except to void
 * @param code free for your use, above 0: the kind of transfer
 * @param flags such as {@code pending}, {@code post_pending_transfer}, {@code void_pending_transfer}, {@code linked}
 * @param pendingId the transfer to post or void
 * @param timeout seconds until a pending transfer expires; 0: never
 * @param timestamp nanoseconds since 1970
 * @param pending what became of a pending transfer, when it is looked up alone
 * @param balanceAfter in an account's statement: its balance after this transfer
 */
public record Transfer(
        BigInteger id, BigInteger debitAccountId, BigInteger creditAccountId, BigInteger amount, long ledger, int code,
        List<String> flags, BigInteger pendingId, long timeout, BigInteger userData128, BigInteger userData64,
        long userData32, long timestamp, Hold pending, BigInteger balanceAfter) {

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
        return new Builder(id);
    }

    public static final class Builder {
        private final Map<String, Object> fields = new HashMap<>();

        private Builder(BigInteger id) {
            set("id", id);
        }

        public Builder debitAccountId(BigInteger id) {
            return set("debitAccountId", id);
        }

        public Builder creditAccountId(BigInteger id) {
            return set("creditAccountId", id);
        }

        public Builder amount(BigInteger amount) {
            return set("amount", amount);
        }

        public Builder amount(long amount) {
            return amount(BigInteger.valueOf(amount));
        }

        public Builder ledger(long ledger) {
            return set("ledger", ledger);
        }

        public Builder code(int code) {
            return set("code", code);
        }

        public Builder flags(String... flags) {
            return set("flags", List.of(flags));
        }

        public Builder pendingId(BigInteger id) {
            return set("pendingId", id);
        }

        public Builder timeout(long seconds) {
            return set("timeout", seconds);
        }

        public Builder userData128(BigInteger userData) {
            return set("userData128", userData);
        }

        public Builder userData64(BigInteger userData) {
            return set("userData64", userData);
        }

        public Builder userData32(long userData) {
            return set("userData32", userData);
        }

        public Transfer build() {
            return Records.create(Transfer.class, fields::get);
        }

        private Builder set(String name, Object value) {
            fields.put(name, value);
            return this;
        }
    }
}
