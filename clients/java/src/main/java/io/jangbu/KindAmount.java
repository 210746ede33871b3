// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The part of a statement line that has one kind of transfer. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param code The code of the transfers.
 * @param kind The kind of transfer that the ledger declares for {@code code}, if any.
 * @param amount Credits minus debits.
 */
public record KindAmount(
        int code,
        String kind,
        BigInteger amount) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
