package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * An account that pays for an {@link Item}. It gives what the sources before it have left unpaid, within its bounds.
 *
 * @param max the most that the account gives, or {@code null}
 * @param upToBalance whether the account gives at most its available balance
 */
public record Source(BigInteger accountId, BigInteger max, boolean upToBalance) {
    /** Returns a source that gives all that is unpaid. The step is refused if that exceeds the account's limit. */
    public static Source of(BigInteger accountId) {
        return new Source(accountId, null, false);
    }

    /** Returns a source that gives what it has available, and leaves the rest to the next source. */
    public static Source upToBalance(BigInteger accountId) {
        return new Source(accountId, null, true);
    }

    /** Returns a copy that gives at most this amount. */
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
