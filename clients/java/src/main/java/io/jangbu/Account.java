package io.jangbu;

import java.math.BigInteger;
import java.util.List;

/**
 * An account. What isn't set is {@code null} or 0. The fields from {@code debitsPending} on are the ledger's.
 *
 * @param ledger money never moves between ledgers
 * @param code free for your use, above 0: the kind of account
 * @param flags such as {@code debits_must_not_exceed_credits}; without flags an account has no limit. The ledger sets
 *     {@code frozen}
 * @param reference your name of the account, to find it by; up to 64 bytes of UTF-8, not unique
 * @param memo a description for people; up to 255 bytes of UTF-8
 * @param balance posted credits less posted debits; may be negative
 * @param limit the overdraft limit, which a transfer with the flag {@code setting_limit} sets; not in change events
 * @param timestamp nanoseconds since 1970; yours to set only with the flag {@code imported}
 */
public record Account(
        BigInteger id, long ledger, int code, List<String> flags, BigInteger userData128, BigInteger userData64,
        long userData32, String reference, String memo, BigInteger debitsPending, BigInteger debitsPosted,
        BigInteger creditsPending, BigInteger creditsPosted, BigInteger balance, BigInteger limit, long timestamp) {

    public static Builder builder(BigInteger id) {
        return new Builder().set("id", id);
    }

    public static final class Builder extends EventBuilder<Builder> {
        private Builder() {}

        public Account build() {
            return Records.fromJson(Account.class, fields);
        }
    }
}
