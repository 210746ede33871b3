package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.function.Function;

/**
 * What a call sends, and how its result is made.
 *
 * @param request what is sent if the call is alone
 * @param result makes the call's result of its records in the response, or throws its error
 * @param part what the call adds to a batch; {@code null}: it is always sent alone
 * @param isUrgent whether the call captures, posts or voids a hold, or has a control transfer such as a freeze
 */
record Operation<R, T>(Request<List<R>> request, Function<List<R>, T> result, Part part, boolean isUrgent) {
    /** Makes an operation that isn't urgent. */
    Operation(Request<List<R>> request, Function<List<R>, T> result, Part part) {
        this(request, result, part, false);
    }

    CallClass callClass() {
        if (isUrgent) {
            return CallClass.URGENT_WRITES;
        }
        return request.isWrite() ? CallClass.NEW_WRITES : CallClass.OTHER_CALLS;
    }

    /** The class decides how calls are treated when there are more calls than can be sent. */
    enum CallClass {
        /** These calls get free connections first, and have room in a full queue. */
        URGENT_WRITES,
        /** These calls are refused if they are still unsent after half of their timeout. */
        NEW_WRITES,
        /** These calls wait for their turn: reads, and new writes that were sent before and so may be in doubt. */
        OTHER_CALLS
    }

    /** The kinds of batches. A mixed request has its steps in this order. */
    enum Kind {
        /** A node admits a request first if it has only voids, and captures without sources. */
        CAPTURES_AND_VOIDS,
        /** Captures with sources, and groups with a capture or a void. */
        OTHER_URGENT_STEPS,
        PAYMENTS_AND_HOLDS,
        /** Refunds read the disk. */
        REFUNDS,
        TRANSFERS,
        ACCOUNT_LOOKUPS;

        boolean isMixable() {
            return hasSteps() && this != REFUNDS;
        }

        boolean hasSteps() {
            return this != TRANSFERS && this != ACCOUNT_LOOKUPS;
        }
    }

    /**
     * What a call adds to a batch.
     *
     * @param ids the ids of the transfers or accounts; a step has none
     * @param json an array element for each id or step, with commas between them
     * @param steps a lone step or the steps of a group; empty for other calls
     */
    record Part(Kind kind, List<BigInteger> ids, String json, List<Step.Sent> steps) {
        Part(Kind kind, List<BigInteger> ids, String json) {
            this(kind, ids, json, List.of());
        }

        int eventCount() {
            return kind.hasSteps() ? steps.size() : ids.size();
        }
    }
}
