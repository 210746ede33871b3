// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.time.Instant;
import java.util.List;
import java.util.Map;

/**
 * An account with its debit and credit totals. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param id The account id, chosen by the client. It can never be reused, and must not be 0 or 2^128 - 1.
 * @param ledger The currency, asset or unit, as a positive number. Money never moves between ledgers.
 * @param code An application-defined account type, as a positive number.
 * @param flags The account's flags, such as {@code debits_must_not_exceed_credits}. Without flags, the balance has
 *     no limit. Only the ledger can set {@code frozen}.
 * @param userData128 128 bits of application-defined data. 0 means unset.
 * @param userData64 64 bits of application-defined data. 0 means unset.
 * @param userData32 32 bits of application-defined data. 0 means unset.
 * @param reference An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is
 *     indexed, and doesn't have to be unique.
 * @param memo A human-readable description of up to 255 bytes of UTF-8. It can't be erased, so don't store personal
 *     data in it.
 * @param debitsPending The total debits reserved by pending transfers.
 * @param debitsPosted The total posted debits.
 * @param creditsPending The total credits reserved by pending transfers.
 * @param creditsPosted The total posted credits.
 * @param balance Posted credits minus posted debits. The balance may be negative.
 * @param limit The overdraft limit, set by a transfer with the {@code setting_limit} flag. It is absent in change
 *     events.
 * @param author The authenticated identity that created the account, such as {@code token:shop}. It is absent in
 *     change events.
 * @param timestamp When the account was created, in nanoseconds since 1970. A request can set it only with the
 *     {@code imported} flag.
 * @param ledgerName The name of the ledger. It is present only if the ledger is declared.
 * @param name The name of the account, such as {@code wallet:alice}, if it has one.
 * @param kind The kind of account that the ledger declares for {@code code}, if any.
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
        long timestamp,
        String ledgerName,
        String name,
        String kind) {

    /** Leaves out {@code ledgerName}, {@code name}, {@code kind}. */
    public Account(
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
        this(id, ledger, code, flags, userData128, userData64, userData32, reference, memo, debitsPending, debitsPosted,
                creditsPending, creditsPosted, balance, limit, author, timestamp, null, null, null);
    }

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    public static Builder builder(BigInteger id) {
        return new Builder().set("id", id);
    }

    public static final class Builder extends EventBuilder<Builder> {
        private Builder() {}

        /** The currency, asset or unit, as a positive number. Money never moves between ledgers. */
        public Builder ledger(long ledger) {
            return set("ledger", ledger);
        }

        /** An application-defined account type, as a positive number. */
        public Builder code(int code) {
            return set("code", code);
        }

        /** 128 bits of application-defined data. 0 means unset. */
        public Builder userData128(BigInteger userData128) {
            return set("user_data_128", userData128);
        }

        /** 64 bits of application-defined data. 0 means unset. */
        public Builder userData64(BigInteger userData64) {
            return set("user_data_64", userData64);
        }

        /** 32 bits of application-defined data. 0 means unset. */
        public Builder userData32(long userData32) {
            return set("user_data_32", userData32);
        }

        /**
         * An application-defined identifier, such as an order number, of up to 64 bytes of UTF-8. It is indexed, and
         * doesn't have to be unique.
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
         * When the account was created, in nanoseconds since 1970. A request can set it only with the {@code imported}
         * flag.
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
