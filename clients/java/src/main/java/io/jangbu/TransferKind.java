// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.Map;

/**
 * A kind of transfer in a declared ledger, such as {@code fee}.
 *
 * @param name The name of the kind.
 * @param code The code of the kind's transfers.
 * @param label Free text that describes the kind. It may be empty.
 */
public record TransferKind(
        String name,
        int code,
        String label) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
