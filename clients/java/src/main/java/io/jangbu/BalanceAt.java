// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;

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
        BigInteger balance) {}
