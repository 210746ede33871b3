// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The amount that a step paid, held, captured, released or refunded for one item.
 *
 * @param name The name of the item.
 * @param amount The amount in the ledger's smallest unit.
 */
public record ItemAmount(
        String name,
        BigInteger amount) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
