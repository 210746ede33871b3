// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;
import java.util.Map;

/**
 * A transaction's state, totals and steps.
 *
 * @param ledger The ledger of the transaction and of all its accounts.
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param state The state: {@code held}, {@code posted}, {@code voided} or {@code expired}.
 * @param items The items of the payment or capture. If there is neither, the items of the hold.
 * @param steps The steps, in booking order.
 */
public record Transaction(
        long ledger,
        String transactionId,
        String state,
        List<ItemTotal> items,
        List<BookedStep> steps) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
