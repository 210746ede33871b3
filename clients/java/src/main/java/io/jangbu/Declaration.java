// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.Map;

/**
 * The name, currency and chart of accounts of a ledger.
 *
 * @param name The name of the ledger.
 * @param number The number of the ledger.
 * @param currency The unit that the ledger counts, such as {@code EUR} or {@code points}.
 * @param decimals The number of digits after the decimal point. The API always counts minor units.
 * @param timeZone The IANA time zone of the ledger's days. It is empty if the ledger has none.
 * @param accounts The kinds of account.
 * @param transfers The kinds of transfer, which always include {@code payment}.
 * @param labels The descriptions of individual accounts.
 * @param label Free text that describes the ledger. It may be empty.
 * @param revision The number of times that the ledger was declared or changed.
 */
public record Declaration(
        String name,
        long number,
        String currency,
        int decimals,
        String timeZone,
        List<AccountKind> accounts,
        List<TransferKind> transfers,
        List<AccountLabel> labels,
        String label,
        BigInteger revision) {

    /**
     * Returns this record in the HTTP API's format, for use with a JSON library. Ids, amounts and times are decimal
     * strings, because JavaScript would round them. Fields that are {@code null} and times that are 0 are omitted.
     */
    public Map<String, Object> toJson() {
        return Records.toJson(this);
    }
}
