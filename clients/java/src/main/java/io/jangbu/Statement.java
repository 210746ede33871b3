// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A page of an account's statement. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param lines The lines, newest first. A step is never split between pages.
 * @param nextUntil The value of {@code until} for the next page. It is absent on the last page. A page may be short
 *     or empty even if more pages follow.
 */
public record Statement(
        List<Line> lines,
        long nextUntil) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
