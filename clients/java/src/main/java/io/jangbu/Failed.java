package io.jangbu;

/** An attempt without a result. */
final class Failed extends Exception {
    enum Why {
        /** The request is refused, perhaps for one of its events. It isn't retried. */
        CONTENT,
        /** The request is refused, whatever its events. It isn't retried. */
        CALLER,
        /** Nothing was sent. */
        NO_CONNECTION,
        /** Nothing was sent: the time limit ended the attempt before it had a connection. */
        NO_CONNECTION_IN_TIME,
        /** The node says that it did nothing. */
        NOT_DONE,
        /** The node did nothing, at the tenant's limit on lookups. One call can exceed it for a whole batch. */
        TENANT_LOOKUPS,
        /** The node says that it doesn't know the outcome. */
        UNKNOWN,
        /** The time limit ended the attempt after the request was sent. */
        SILENT,
        /** The connection was cut, or has delivered a response that may belong to another request. */
        BAD_CONNECTION,
        /** The node has a fault, or a proxy reports an error. */
        BROKEN
    }

    final Why why;
    /** The call's error if this was the last attempt and nothing was done. */
    final JangbuException error;

    Failed(Why why, JangbuException error) {
        // This exception never reaches the application, so it needs no stack trace.
        super(null, null, false, false);
        this.why = why;
        this.error = error;
    }

    /** Returns whether there was a connection. */
    boolean hasReachedNode() {
        return why != Why.NO_CONNECTION && why != Why.NO_CONNECTION_IN_TIME;
    }

    /** Returns whether the node has refused the credential itself, with HTTP 401. */
    boolean isUnauthenticated() {
        return why == Why.CALLER && error instanceof JangbuException.NotAllowed;
    }

    /** Returns whether the time limit ended the attempt. */
    boolean isTimeout() {
        return why == Why.SILENT || why == Why.NO_CONNECTION_IN_TIME;
    }

    /** Returns whether the request may have been carried out. */
    boolean inDoubt() {
        return why == Why.UNKNOWN || why == Why.SILENT || why == Why.BAD_CONNECTION || why == Why.BROKEN;
    }
}
