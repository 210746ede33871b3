package io.jangbu;

import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * An account that receives part of an {@link Item}: a fixed amount, a share or the remainder.
 *
 * <p>Each method takes either an account's id and a code, or an account's name and a declared kind of transfer.
 *
 * @param code the code of the split's leg, or 0 if it isn't set
 * @param accountName the name of an account, instead of {@code accountId}, or {@code null}
 * @param kind a declared kind of transfer, instead of {@code code}, or {@code null}
 */
public record Split(
        BigInteger accountId, int code, BigInteger amount, String share, boolean rest, String accountName,
        String kind) {
    public Split(BigInteger accountId, int code, BigInteger amount, String share, boolean rest) {
        this(accountId, code, amount, share, rest, null, null);
    }

    /** Returns a split that receives a fixed amount. */
    public static Split amount(BigInteger accountId, int code, BigInteger amount) {
        return new Split(accountId, code, amount, null, false);
    }

    public static Split amount(BigInteger accountId, int code, long amount) {
        return amount(accountId, code, BigInteger.valueOf(amount));
    }

    public static Split amount(String account, String kind, BigInteger amount) {
        return named(account, kind, amount, null, false);
    }

    public static Split amount(String account, String kind, long amount) {
        return amount(account, kind, BigInteger.valueOf(amount));
    }

    /**
     * Returns a split that receives a fraction of the item's amount, such as {@code "19/119"}, rounded down. For tax on
     * an invoice, pass the exact amount instead.
     */
    public static Split share(BigInteger accountId, int code, String share) {
        return new Split(accountId, code, null, share, false);
    }

    public static Split share(String account, String kind, String share) {
        return named(account, kind, null, share, false);
    }

    /** Returns a split that receives the remainder after the other splits. It must be the last split. */
    public static Split rest(BigInteger accountId, int code) {
        return new Split(accountId, code, null, null, true);
    }

    public static Split rest(String account, String kind) {
        return named(account, kind, null, null, true);
    }

    private static Split named(String account, String kind, BigInteger amount, String share, boolean rest) {
        Records.checkDeclaredName("account_id", account);
        Records.checkDeclaredName("kind", kind);
        return new Split(null, 0, amount, share, rest, account, kind);
    }

    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("account_id", Records.idOrName(path + ".account_id", accountId, accountName));
        boolean isNumeric = accountName == null && kind == null;
        if (isNumeric || code != 0) {
            fields.put("code", Records.checkNumber(path + ".code", code, 16));
        }
        if (kind != null) {
            fields.put("kind", Records.checkDeclaredName(path + ".kind", kind));
        }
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
