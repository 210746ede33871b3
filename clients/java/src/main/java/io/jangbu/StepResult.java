// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The result of one transaction step. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param ledger The ledger of the transaction and of all its accounts.
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param step The kind of step: {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. It is used only in a
 *     refund.
 * @param status {@code created} and {@code exists} mean that the step took effect as requested. See {@code
 *     StepStatus} for the other statuses.
 * @param booked Whether any legs are booked under the step's key. They may belong to a hold: money has moved only
 *     if {@code state} is posted.
 * @param state The transaction's current state. It is absent if the transaction hasn't been paid, held or voided.
 * @param items The amount paid, held, captured, released or refunded for each item.
 * @param legs The transfers booked under the step's key, by this request or an earlier one. They are present only
 *     if {@code include_legs} was set.
 * @param refusal The stored refusal. With {@code attempt_already_refused}, this is the earlier refusal.
 * @param balances The balances of the legs' accounts immediately after the step was booked. They are present only
 *     if {@code include_legs} was set.
 */
public record StepResult(
        long ledger,
        String transactionId,
        String step,
        String refundId,
        String status,
        boolean booked,
        String state,
        List<ItemAmount> items,
        List<Transfer> legs,
        StepRefusal refusal,
        List<BalanceAfter> balances) {

    /** Leaves out {@code balances}. */
    public StepResult(
            long ledger,
            String transactionId,
            String step,
            String refundId,
            String status,
            boolean booked,
            String state,
            List<ItemAmount> items,
            List<Transfer> legs,
            StepRefusal refusal) {
        this(ledger, transactionId, step, refundId, status, booked, state, items, legs, refusal, List.of());
    }

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    // These members are copied from clients/java/members/StepResult.java.in.

    /** Returns the amount that the step paid, held, captured, released or refunded, keyed by item name. */
    public Map<String, BigInteger> amounts() {
        Map<String, BigInteger> amounts = new LinkedHashMap<>();
        items.forEach(item -> amounts.put(item.name(), item.amount()));
        return amounts;
    }

    // The copied members end here.
}
