// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.Map;

/**
 * The position of a transfer in its transaction. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param step The kind of step: {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. It is used only in a
 *     refund.
 * @param item The name of the item that the leg belongs to.
 * @param role The role: {@code source} or {@code split}. A leg that posts, voids or refunds another leg has the
 *     same role as that leg.
 * @param index The zero-based position of the leg within its step.
 * @param count The number of legs in the step.
 * @param effectiveAt The effective time of the step for reporting, in nanoseconds since 1970.
 * @param fingerprint The step's fingerprint. It is present only on the first leg.
 */
public record Leg(
        String transactionId,
        String step,
        String refundId,
        String item,
        String role,
        int index,
        int count,
        long effectiveAt,
        String fingerprint) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
