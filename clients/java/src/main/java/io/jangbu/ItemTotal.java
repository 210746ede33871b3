// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * An item's amount, and the sum of all its refunds.
 *
 * @param name The name of the item.
 * @param amount The amount that was paid, captured or held.
 * @param refunded The sum of all refunds of the item.
 */
public record ItemTotal(
        String name,
        BigInteger amount,
        BigInteger refunded) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
