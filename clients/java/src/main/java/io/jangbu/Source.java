package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * An account that pays for an {@link Item}. It pays whatever the preceding sources didn't cover, up to its limits.
 *
 * @param max the maximum amount that the account pays, or {@code null}
 * @param upToBalance whether the account pays at most its available balance
 * @param accountName the name of an account, instead of {@code accountId}, or {@code null}
 */
public record Source(BigInteger accountId, BigInteger max, boolean upToBalance, String accountName) {
    public Source(BigInteger accountId, BigInteger max, boolean upToBalance) {
        this(accountId, max, upToBalance, null);
    }

    /**
     * Returns a source that pays the entire outstanding amount. The step is refused if that exceeds the account's
     * limit.
     */
    public static Source of(BigInteger accountId) {
        return new Source(accountId, null, false);
    }

    public static Source of(String account) {
        return new Source(null, null, false, Records.checkDeclaredName("account_id", account));
    }

    /** Returns a source that pays up to its available balance, leaving the remainder to the next source. */
    public static Source upToBalance(BigInteger accountId) {
        return new Source(accountId, null, true);
    }

    public static Source upToBalance(String account) {
        return new Source(null, null, true, Records.checkDeclaredName("account_id", account));
    }

    /** Returns a copy that pays at most this amount. */
    public Source withMax(long max) {
        return new Source(accountId, BigInteger.valueOf(max), upToBalance, accountName);
    }

    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("account_id", Records.idOrName(path + ".account_id", accountId, accountName));
        if (max != null) {
            fields.put("max", Records.decimal(path + ".max", max));
        }
        if (upToBalance) {
            fields.put("up_to_balance", true);
        }
        return fields;
    }
}
