// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The result for one account or transfer. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param id The id specified in the request.
 * @param status {@code created} and {@code exists} mean that the record is in the ledger. Any other status is the
 *     reason why it was refused.
 * @param timestamp When the record was created or refused, in nanoseconds since 1970.
 * @param amount The amount that was moved, reserved, released or refunded. It is present only when a single
 *     transfer is created.
 */
public record Created(
        BigInteger id,
        String status,
        long timestamp,
        BigInteger amount) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    // These members are copied from clients/java/members/Created.java.in.

    /** Returns whether the account or the transfer is in the ledger (the status is created or exists). */
    public boolean succeeded() {
        return Status.CREATED.equals(status) || Status.EXISTS.equals(status);
    }

    // The copied members end here.
}
