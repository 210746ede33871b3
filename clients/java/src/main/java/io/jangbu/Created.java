package io.jangbu;

import java.math.BigInteger;

/**
 * The result of one account or transfer.
 *
 * @param status {@code created} or {@code exists}: it stands in the ledger. Any other: it was refused
 * @param timestamp nanoseconds since 1970
 * @param amount of a single transfer: what was moved or reserved
 */
public record Created(BigInteger id, String status, long timestamp, BigInteger amount) {
    /** Whether it is in the ledger. */
    public boolean stands() {
        return "created".equals(status) || "exists".equals(status);
    }
}
