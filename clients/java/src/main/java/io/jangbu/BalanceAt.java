package io.jangbu;

import java.math.BigInteger;

/**
 * An account's posted sums as of a time.
 *
 * @param at nanoseconds since 1970
 * @param balance posted credits less posted debits; may be negative
 */
public record BalanceAt(
        BigInteger id, long at, BigInteger debitsPosted, BigInteger creditsPosted, BigInteger balance) {}
