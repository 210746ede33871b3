// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * What a step paid, held, captured, released or refunded for one item.
 *
 * @param name The name of the item.
 * @param amount The amount in the ledger's smallest unit.
 */
public record ItemAmount(
        String name,
        BigInteger amount) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
