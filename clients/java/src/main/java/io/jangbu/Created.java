// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The result of one account or transfer. An absent field is {@code null}, 0 or an empty list.
 *
 * @param id The id that the request named.
 * @param status {@code created} and {@code exists} mean that the record is in the ledger. Any other status says why
 *     it was refused.
 * @param timestamp When the record was created or refused, in nanoseconds since 1970.
 * @param amount The amount that was moved, reserved, released or refunded. Only the result of a single transfer has
 *     it.
 */
public record Created(
        BigInteger id,
        String status,
        long timestamp,
        BigInteger amount) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    // These members are copied from clients/java/members/Created.java.in.

    /** Returns whether the account or the transfer is in the ledger: the status is created or exists. */
    public boolean succeeded() {
        return Status.CREATED.equals(status) || Status.EXISTS.equals(status);
    }

    // The copied members end here.
}
