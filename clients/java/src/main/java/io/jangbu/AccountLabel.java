// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * Free text that describes one account.
 *
 * @param accountId The id of the account.
 * @param text The description of the account.
 */
public record AccountLabel(
        BigInteger accountId,
        String text) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
