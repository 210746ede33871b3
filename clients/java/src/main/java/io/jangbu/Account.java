// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * An account, with the sums of its transfers. An absent field is {@code null}, 0 or an empty list.
 *
 * @param id The client chooses the id, which is unique for ever. It is neither 0 nor 2^128 - 1.
 * @param ledger The currency, asset or unit, as a number above 0. Money never moves between ledgers.
 * @param code The kind of account, as a number above 0 that the client chooses.
 * @param flags The rules of the account, such as {@code debits_must_not_exceed_credits}. Without flags, its balance
 *     has no limit. Only the ledger sets {@code frozen}.
 * @param userData128 The client may use these 128 bits freely. 0 means none.
 * @param userData64 The client may use these 64 bits freely. 0 means none.
 * @param userData32 The client may use these 32 bits freely. 0 means none.
 * @param reference The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is
 *     indexed, and needn't be unique.
 * @param memo A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out.
 * @param debitsPending The sum of the debits that pending transfers reserve.
 * @param debitsPosted The sum of the posted debits.
 * @param creditsPending The sum of the credits that pending transfers reserve.
 * @param creditsPosted The sum of the posted credits.
 * @param balance The posted credits less the posted debits, which may be negative.
 * @param limit The overdraft limit, which a transfer with the flag {@code setting_limit} sets. It is absent in
 *     change events.
 * @param author The authenticated name that created the account, such as {@code token:shop}. It is absent in change
 *     events.
 * @param timestamp When the account was created, in nanoseconds since 1970. A request sets it only with the flag
 *     {@code imported}.
 */
public record Account(
        BigInteger id,
        long ledger,
        int code,
        List<String> flags,
        BigInteger userData128,
        BigInteger userData64,
        long userData32,
        String reference,
        String memo,
        BigInteger debitsPending,
        BigInteger debitsPosted,
        BigInteger creditsPending,
        BigInteger creditsPosted,
        BigInteger balance,
        BigInteger limit,
        String author,
        long timestamp) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    public static Builder builder(BigInteger id) {
        return new Builder().set("id", id);
    }

    public static final class Builder extends EventBuilder<Builder> {
        private Builder() {}

        /** The currency, asset or unit, as a number above 0. Money never moves between ledgers. */
        public Builder ledger(long ledger) {
            return set("ledger", ledger);
        }

        /** The kind of account, as a number above 0 that the client chooses. */
        public Builder code(int code) {
            return set("code", code);
        }

        /** The client may use these 128 bits freely. 0 means none. */
        public Builder userData128(BigInteger userData128) {
            return set("user_data_128", userData128);
        }

        /** The client may use these 64 bits freely. 0 means none. */
        public Builder userData64(BigInteger userData64) {
            return set("user_data_64", userData64);
        }

        /** The client may use these 32 bits freely. 0 means none. */
        public Builder userData32(long userData32) {
            return set("user_data_32", userData32);
        }

        /**
         * The client's own name for the record, such as an order number, in up to 64 bytes of UTF-8. It is indexed, and
         * needn't be unique.
         */
        public Builder reference(String reference) {
            return set("reference", reference);
        }

        /** A description for people, in up to 255 bytes of UTF-8. It can't be erased, so keep personal data out. */
        public Builder memo(String memo) {
            return set("memo", memo);
        }

        /**
         * When the account was created, in nanoseconds since 1970. A request sets it only with the flag {@code
         * imported}.
         */
        public Builder timestamp(long timestamp) {
            return set("timestamp", timestamp);
        }

        public Builder timestamp(Instant timestamp) {
            return timestamp(Records.nanoseconds("timestamp", timestamp));
        }

        public Account build() {
            return Records.fromJson(Account.class, fields);
        }
    }
}
