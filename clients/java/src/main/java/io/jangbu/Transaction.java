// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A transaction's state, totals and steps. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param ledger The ledger of the transaction and of all its accounts.
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param state The state: {@code held}, {@code posted}, {@code voided} or {@code expired}.
 * @param items The items of the payment or capture. If there is neither, the items of the hold.
 * @param steps The steps, in booking order.
 * @param refusal If the transaction was voided after its payment or hold had been refused, the last such refusal.
 */
public record Transaction(
        long ledger,
        String transactionId,
        String state,
        List<ItemTotal> items,
        List<BookedStep> steps,
        StepRefusal refusal) {

    /** Leaves out {@code refusal}. */
    public Transaction(
            long ledger,
            String transactionId,
            String state,
            List<ItemTotal> items,
            List<BookedStep> steps) {
        this(ledger, transactionId, state, items, steps, null);
    }

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
