// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A transaction's state and sums, with its steps.
 *
 * @param ledger The ledger of the transaction and of all its accounts.
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param state The state is {@code held}, {@code posted}, {@code voided} or {@code expired}.
 * @param items The items of the payment or capture, or else those of the hold.
 * @param steps The steps in the order of booking.
 */
public record Transaction(
        long ledger,
        String transactionId,
        String state,
        List<ItemTotal> items,
        List<BookedStep> steps) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
