package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * A condition on one account in a step's ledger, for {@link StepOptions#conditions}. A condition is immutable.
 *
 * <p>The four bounds are inclusive, are given in the ledger's smallest unit, and are checked after the step's last leg.
 * {@link #unchanged} is checked before the step's first leg. A bound takes an account's id or its name.
 */
public final class Condition {
    /** Checks the value of a requirement, and returns its JSON. {@code path} names the field in an error. */
    private interface Requirement {
        Object toJson(String path);
    }

    private final BigInteger accountId;
    /** The name of the account, instead of its id, or {@code null}. */
    private final String accountName;
    /** The name of the requirement in JSON. */
    private final String name;
    private final Requirement requirement;

    private Condition(BigInteger accountId, String name, Requirement requirement) {
        this.accountId = accountId;
        this.accountName = null;
        this.name = name;
        this.requirement = requirement;
    }

    private Condition(String accountName, String name, Requirement requirement) {
        this.accountId = null;
        this.accountName = Records.checkDeclaredName("account_id", accountName);
        this.name = name;
        this.requirement = requirement;
    }

    /** Requires that the posted credits minus the posted and pending debits are at least a signed bound. */
    public static Condition minBalance(BigInteger accountId, BigInteger bound) {
        return new Condition(accountId, "min_balance", path -> signedDecimal(path, bound));
    }

    public static Condition minBalance(BigInteger accountId, long bound) {
        return minBalance(accountId, BigInteger.valueOf(bound));
    }

    public static Condition minBalance(String account, BigInteger bound) {
        return new Condition(account, "min_balance", path -> signedDecimal(path, bound));
    }

    public static Condition minBalance(String account, long bound) {
        return minBalance(account, BigInteger.valueOf(bound));
    }

    /** Requires that the posted and pending credits minus the posted debits are at most a signed bound. */
    public static Condition maxBalance(BigInteger accountId, BigInteger bound) {
        return new Condition(accountId, "max_balance", path -> signedDecimal(path, bound));
    }

    public static Condition maxBalance(BigInteger accountId, long bound) {
        return maxBalance(accountId, BigInteger.valueOf(bound));
    }

    public static Condition maxBalance(String account, BigInteger bound) {
        return new Condition(account, "max_balance", path -> signedDecimal(path, bound));
    }

    public static Condition maxBalance(String account, long bound) {
        return maxBalance(account, BigInteger.valueOf(bound));
    }

    /** Requires that the total posted and pending debits since the account was created don't exceed the bound. */
    public static Condition maxDebits(BigInteger accountId, BigInteger bound) {
        return new Condition(accountId, "max_debits", path -> Records.decimal(path, bound));
    }

    public static Condition maxDebits(BigInteger accountId, long bound) {
        return maxDebits(accountId, BigInteger.valueOf(bound));
    }

    public static Condition maxDebits(String account, BigInteger bound) {
        return new Condition(account, "max_debits", path -> Records.decimal(path, bound));
    }

    public static Condition maxDebits(String account, long bound) {
        return maxDebits(account, BigInteger.valueOf(bound));
    }

    /** Requires that the total posted and pending credits since the account was created don't exceed the bound. */
    public static Condition maxCredits(BigInteger accountId, BigInteger bound) {
        return new Condition(accountId, "max_credits", path -> Records.decimal(path, bound));
    }

    public static Condition maxCredits(BigInteger accountId, long bound) {
        return maxCredits(accountId, BigInteger.valueOf(bound));
    }

    public static Condition maxCredits(String account, BigInteger bound) {
        return new Condition(account, "max_credits", path -> Records.decimal(path, bound));
    }

    public static Condition maxCredits(String account, long bound) {
        return maxCredits(account, BigInteger.valueOf(bound));
    }

    /** Requires that an account's four totals still match those returned by {@link Client#getAccount}. */
    public static Condition unchanged(Account account) {
        if (account == null) {
            throw new InvalidRequest("account", "must not be null");
        }
        return new Condition(account.id(), "unchanged", path -> balancesToJson(path, account));
    }

    Map<String, Object> toJson(String path) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("account_id", Records.idOrName(path + ".account_id", accountId, accountName));
        fields.put(name, requirement.toJson(path + "." + name));
        return fields;
    }

    private static Map<String, Object> balancesToJson(String path, Account account) {
        Map<String, Object> fields = new LinkedHashMap<>();
        fields.put("debits_pending", Records.decimal(path + ".debits_pending", account.debitsPending()));
        fields.put("debits_posted", Records.decimal(path + ".debits_posted", account.debitsPosted()));
        fields.put("credits_pending", Records.decimal(path + ".credits_pending", account.creditsPending()));
        fields.put("credits_posted", Records.decimal(path + ".credits_posted", account.creditsPosted()));
        return fields;
    }

    private static String signedDecimal(String path, BigInteger value) {
        if (value == null || value.abs().bitLength() > 128) {
            throw new InvalidRequest(path, "must be from -(2^128 - 1) to 2^128 - 1, got " + value);
        }
        return value.toString();
    }
}
