package io.jangbu;

/**
 * Identifies a ledger by its number or by its name. A name is passed on to the node, which resolves it.
 *
 * @param number the ledger's number, or 0 if the key has a name
 * @param name the name of a declared ledger, or {@code null}
 */
record LedgerKey(long number, String name) {
    static LedgerKey of(long number) {
        return new LedgerKey(Records.checkNumber("ledger", number, 32), null);
    }

    static LedgerKey of(String name) {
        return new LedgerKey(0, Records.checkDeclaredName("ledger_name", name));
    }

    /** Returns whether a response with this ledger and ledger name can belong to the ledger. The name is optional. */
    boolean is(long foundNumber, String foundName) {
        if (name != null) {
            return foundName == null || foundName.equals(name);
        }
        return foundNumber == number;
    }

    /** Checks a transaction's id, and returns the transaction's path. */
    String transactionPath(String transactionId) {
        return path() + "/transactions/" + Records.checkName("transaction_id", transactionId);
    }

    /** Checks an account's name, and returns the account's path. */
    String accountPath(String accountName) {
        return path() + "/accounts/" + Records.checkDeclaredName("name", accountName);
    }

    /** Returns the ledger's name or number. */
    String inUrl() {
        return name != null ? name : Long.toString(number);
    }

    String path() {
        return "/v1/ledgers/" + inUrl();
    }
}
