// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * The stored refusal of an attempt. No attempt up to this one will ever be booked. An absent field is {@code null},
 * 0 or an empty list.
 *
 * @param cause The status with which the attempt was refused.
 * @param attempt The attempt that was refused. It is absent if the refusal is final, because the transaction was
 *     voided first.
 * @param nextAttempt The attempt to send to have the step decided again. It is absent if no attempt is left.
 * @param item The name of the item, if the cause lies in one item.
 * @param accountId The account, if the cause lies in one account.
 * @param stepIndex The step because of which a group of linked steps was refused: its position in the group, from
 *     0.
 */
public record StepRefusal(
        String cause,
        int attempt,
        int nextAttempt,
        String item,
        BigInteger accountId,
        int stepIndex) {

    /**
     * Returns this record in the form of the HTTP API, for a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null}, and times of 0, are left out.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
