// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The stored refusal of an attempt. Neither this attempt nor any lower one will ever be booked. Absent fields are
 * {@code null}, 0 or empty lists.
 *
 * @param cause The status with which the attempt was refused.
 * @param message The refusal in one English sentence, for logs and support staff. Its wording may change, so don't
 *     parse it.
 * @param timestamp The time of the refusal.
 * @param attempt The attempt number that was refused. It is absent if the refusal is final because the transaction
 *     was voided first.
 * @param nextAttempt The attempt number to send to have the step re-evaluated. It is absent if no attempts remain.
 * @param item The name of the item that caused the refusal, if applicable.
 * @param accountId The account that caused the refusal, if applicable.
 * @param stepIndex For a group of linked steps, the zero-based position of the step that caused the refusal.
 * @param limit The lowest or highest value that was allowed. It is present, along with {@code before} and {@code
 *     after}, if a bound, the account's own limit or a lack of funds caused the refusal.
 * @param before The value that the limit applies to, such as the account's available balance, before the step or
 *     its group.
 * @param after The value that the account would have reached when the step was refused.
 * @param accountName The name of the account {@code account_id}, if it has one.
 */
public record StepRefusal(
        String cause,
        String message,
        long timestamp,
        int attempt,
        int nextAttempt,
        String item,
        BigInteger accountId,
        int stepIndex,
        BigInteger limit,
        BigInteger before,
        BigInteger after,
        String accountName) {

    /** Leaves out {@code accountName}. */
    public StepRefusal(
            String cause,
            String message,
            long timestamp,
            int attempt,
            int nextAttempt,
            String item,
            BigInteger accountId,
            int stepIndex,
            BigInteger limit,
            BigInteger before,
            BigInteger after) {
        this(cause, message, timestamp, attempt, nextAttempt, item, accountId, stepIndex, limit, before, after, null);
    }

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
