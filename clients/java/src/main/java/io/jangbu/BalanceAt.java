// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * An account's posted totals as of a given time.
 *
 * @param id The id of the account.
 * @param at The time that the totals refer to, in nanoseconds since 1970.
 * @param debitsPosted The total posted debits.
 * @param creditsPosted The total posted credits.
 * @param balance Posted credits minus posted debits. The balance may be negative.
 */
public record BalanceAt(
        BigInteger id,
        long at,
        BigInteger debitsPosted,
        BigInteger creditsPosted,
        BigInteger balance) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
