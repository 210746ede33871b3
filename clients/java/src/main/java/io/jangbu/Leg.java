// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.Map;

/**
 * The place of a transfer in its transaction. An absent field is {@code null}, 0 or an empty list.
 *
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param step The step is {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. Only a refund has
 *     it.
 * @param item The name of the item that the leg belongs to.
 * @param role The role is {@code source} or {@code split}. A leg that posts, voids or refunds another leg has that
 *     leg's role.
 * @param index The leg's position among the legs of its step, from 0.
 * @param count The number of legs of the step.
 * @param effectiveAt The time at which the step counts in reports, in nanoseconds since 1970.
 * @param fingerprint Only the first leg has the step's fingerprint.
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
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
