// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.Map;

/**
 * The effect of one step, or of one single transfer, on the posted balance of an account. Absent fields are {@code
 * null}, 0 or empty lists.
 *
 * @param timestamp When the step or transfer was booked, in nanoseconds since 1970.
 * @param effectiveAt The effective time for reporting, in nanoseconds since 1970.
 * @param transactionId The id of the step's transaction. It is absent for a single transfer.
 * @param step The kind of step: {@code pay}, {@code capture} or {@code refund}. It is absent for a single transfer.
 * @param refundId The id of the refund, if the step is a refund.
 * @param transferId The id of a single transfer. It is absent for a step.
 * @param reference The reference of the step or transfer.
 * @param memo The memo of the step or transfer.
 * @param counterpartyId The other account of the line's largest transfer.
 * @param counterpartyName The name of the account {@code counterparty_id}, if it has one.
 * @param amount Credits minus debits.
 * @param byKind The amount for each kind of transfer, in the order of booking. Kinds that net to zero are omitted.
 * @param balanceAfter The account's balance immediately after the step or transfer.
 */
public record Line(
        long timestamp,
        long effectiveAt,
        String transactionId,
        String step,
        String refundId,
        BigInteger transferId,
        String reference,
        String memo,
        BigInteger counterpartyId,
        String counterpartyName,
        BigInteger amount,
        List<KindAmount> byKind,
        BigInteger balanceAfter) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
