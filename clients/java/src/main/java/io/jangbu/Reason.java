// Code generated from openapi.json by `python3 clients/generate`. DO NOT EDIT.
package io.jangbu;

/** The error reasons, excluding refusals by the ledger. Future versions may add reasons. */
final class Reason {
    static final String MALFORMED = "MALFORMED";
    static final String NOT_FOUND = "NOT_FOUND";
    static final String OVERLOADED = "OVERLOADED";
    static final String QUOTA_EXCEEDED = "QUOTA_EXCEEDED";
    static final String LOW_DISK_SPACE = "LOW_DISK_SPACE";
    static final String HISTORY_CHANGED = "HISTORY_CHANGED";
    static final String NO_LEADER = "NO_LEADER";
    static final String NO_QUORUM = "NO_QUORUM";
    static final String STALE = "STALE";
    static final String NOT_READY = "NOT_READY";
    static final String SHUTTING_DOWN = "SHUTTING_DOWN";
    static final String FENCED = "FENCED";
    static final String READ_REPLICA = "READ_REPLICA";
    static final String SUSPENDED = "SUSPENDED";
    static final String NOT_PROPOSED = "NOT_PROPOSED";
    static final String OUTCOME_UNKNOWN = "OUTCOME_UNKNOWN";
    static final String WRONG_CLUSTER = "WRONG_CLUSTER";
    static final String NOT_A_MEMBER = "NOT_A_MEMBER";
    static final String NO_IDENTITY = "NO_IDENTITY";
    static final String IDENTITY_EXPIRED = "IDENTITY_EXPIRED";
    static final String IDENTITY_REVOKED = "IDENTITY_REVOKED";
    static final String ROLE_MISSING = "ROLE_MISSING";
    static final String LEDGER_NOT_GRANTED = "LEDGER_NOT_GRANTED";
    static final String WRONG_VERSION = "WRONG_VERSION";
    static final String REFUSED = "REFUSED";
    static final String INTERNAL = "INTERNAL";

    private Reason() {}
}
