// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A step that was booked. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param step The kind of step: {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. It is used only in a
 *     refund.
 * @param legs The transfers that the step booked, in order.
 */
public record BookedStep(
        String step,
        String refundId,
        List<Transfer> legs) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
