// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The result of one step of a transaction. An absent field is {@code null}, 0 or an empty list.
 *
 * @param ledger The ledger of the transaction and of all its accounts.
 * @param transactionId The application's id for the transaction, which is unique within the ledger.
 * @param step The step is {@code pay}, {@code hold}, {@code capture}, {@code void} or {@code refund}.
 * @param refundId The application's id for the refund, which is unique within the transaction. Only a refund has
 *     it.
 * @param status {@code created} and {@code exists} mean that the step took effect as it was sent. {@code
 *     StepStatus} lists the other statuses.
 * @param booked Whether the step's key has legs. They may be a hold's: money has moved only if {@code state} is
 *     posted.
 * @param state The transaction's present state. It is absent if the transaction is neither paid, held nor voided.
 * @param items What the legs paid, held, captured, released or refunded for each item.
 * @param legs The transfers that are booked under the step's key, by this request or by an earlier one. Present
 *     only if the step had {@code include_legs}.
 * @param refusal The stored refusal. With {@code attempt_already_refused} it is the earlier refusal.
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
        StepRefusal refusal) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }

    // These members are copied from clients/java/members/StepResult.java.in.

    /** Returns the amount that the step has paid, held, captured, released or refunded, by the name of each item. */
    public Map<String, BigInteger> amounts() {
        Map<String, BigInteger> amounts = new LinkedHashMap<>();
        items.forEach(item -> amounts.put(item.name(), item.amount()));
        return amounts;
    }

    // The copied members end here.
}
