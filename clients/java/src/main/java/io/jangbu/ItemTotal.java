// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * An item's amount and the total refunded.
 *
 * @param name The name of the item.
 * @param amount The amount that was paid, captured or held.
 * @param refunded The total amount refunded for the item.
 */
public record ItemTotal(
        String name,
        BigInteger amount,
        BigInteger refunded) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
