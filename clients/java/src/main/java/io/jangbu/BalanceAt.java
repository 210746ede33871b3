// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * An account's posted sums as of a time.
 *
 * @param id The id of the account.
 * @param at The time of the sums, in nanoseconds since 1970.
 * @param debitsPosted The sum of the posted debits.
 * @param creditsPosted The sum of the posted credits.
 * @param balance The posted credits less the posted debits, which may be negative.
 */
public record BalanceAt(
        BigInteger id,
        long at,
        BigInteger debitsPosted,
        BigInteger creditsPosted,
        BigInteger balance) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
