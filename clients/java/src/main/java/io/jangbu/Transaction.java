// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.util.List;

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
        List<BookedStep> steps) {}
