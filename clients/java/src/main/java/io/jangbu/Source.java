package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * An account that pays for an {@link Item}. It pays whatever the preceding sources didn't cover, up to its limits.
 *
 * @param max the maximum amount that the account pays, or {@code null}
 * @param upToBalance whether the account pays at most its available balance
 */
public record Source(BigInteger accountId, BigInteger max, boolean upToBalance) {
    /**
     * Returns a source that pays the entire outstanding amount. The step is refused if that exceeds the account's
     * limit.
     */
    public static Source of(BigInteger accountId) {
        return new Source(accountId, null, false);
    }

    /** Returns a source that pays up to its available balance, leaving the remainder to the next source. */
    public static Source upToBalance(BigInteger accountId) {
        return new Source(accountId, null, true);
    }

    /** Returns a copy that pays at most this amount. */
    public Source withMax(long max) {
        return new Source(accountId, BigInteger.valueOf(max), upToBalance);
    }

    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("account_id", Records.decimal(path + ".account_id", accountId));
        if (max != null) {
            fields.put("max", Records.decimal(path + ".max", max));
        }
        if (upToBalance) {
            fields.put("up_to_balance", true);
        }
        return fields;
    }
}
