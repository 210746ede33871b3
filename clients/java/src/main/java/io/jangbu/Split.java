package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * An account that receives part of an {@link Item}: a fixed amount, a share or the remainder.
 *
 * @param code the code of the split's leg
 */
public record Split(BigInteger accountId, int code, BigInteger amount, String share, boolean rest) {
    /** Returns a split that receives a fixed amount. */
    public static Split amount(BigInteger accountId, int code, BigInteger amount) {
        return new Split(accountId, code, amount, null, false);
    }

    public static Split amount(BigInteger accountId, int code, long amount) {
        return amount(accountId, code, BigInteger.valueOf(amount));
    }

    /**
     * Returns a split that receives a fraction of the item's amount, such as {@code "19/119"}, rounded down. For tax on
     * an invoice, pass the exact amount instead.
     */
    public static Split share(BigInteger accountId, int code, String share) {
        return new Split(accountId, code, null, share, false);
    }

    /** Returns a split that receives the remainder after the other splits. It must be the last split. */
    public static Split rest(BigInteger accountId, int code) {
        return new Split(accountId, code, null, null, true);
    }

    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("account_id", Records.decimal(path + ".account_id", accountId));
        fields.put("code", Records.checkNumber(path + ".code", code, 16));
        if (amount != null) {
            fields.put("amount", Records.decimal(path + ".amount", amount));
        }
        if (share != null) {
            fields.put("share", share);
        }
        if (rest) {
            fields.put("rest", true);
        }
        return fields;
    }
}
