// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A step that was booked. An absent field is {@code null}, 0 or an empty list.
 *
 * @param step The step is {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. Only a refund has
 *     it.
 * @param legs The transfers that the step booked, in order.
 */
public record BookedStep(
        String step,
        String refundId,
        List<Transfer> legs) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
