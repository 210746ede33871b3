// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.Map;

/**
 * A kind of account in a declared ledger, such as {@code wallet}.
 *
 * @param name The name of the kind.
 * @param code The code of the kind's accounts.
 * @param type The accounting type: {@code asset}, {@code liability}, {@code equity}, {@code revenue} or {@code
 *     expense}.
 * @param key The parts of a name's key, separated by colons. Each is {@code text} or {@code uuid}. It is empty if
 *     the kind has a single account.
 * @param unlimited Whether a liability, revenue or equity account may be overdrawn.
 * @param mustExist Whether the accounts must be opened explicitly, because a step doesn't open them.
 * @param numeric Whether the kind only describes numeric accounts, and can't be used in a name.
 * @param label Free text that describes the kind. It may be empty.
 */
public record AccountKind(
        String name,
        int code,
        String type,
        String key,
        boolean unlimited,
        boolean mustExist,
        boolean numeric,
        String label) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
