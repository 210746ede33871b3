// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.Map;

/**
 * An account's balances immediately after a step. Absent fields are {@code null}, 0 or empty lists.
 *
 * @param accountId The id of the account.
 * @param accountName The name of the account, if it has one.
 * @param balance Posted credits minus posted debits.
 * @param debitsPending The total debits reserved by holds.
 * @param creditsPending The total credits reserved by holds.
 */
public record BalanceAfter(
        BigInteger accountId,
        String accountName,
        BigInteger balance,
        BigInteger debitsPending,
        BigInteger creditsPending) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
