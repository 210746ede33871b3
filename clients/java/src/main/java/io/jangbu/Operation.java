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
 */
record Operation<R, T>(Request<List<R>> request, Function<List<R>, T> result, Part part) {
    enum Kind { PAYMENTS, TRANSFERS, ACCOUNT_LOOKUPS }

    /**
     * What a call adds to a batch.
     *
     * @param ids the ids of the transfers or accounts; a payment has none
     * @param json an array element for each id, with commas between them, or the payment
     * @param key the key of a payment, and otherwise {@code null}
     */
    record Part(Kind kind, List<BigInteger> ids, String json, Steps.Key key) {
        Part(Kind kind, List<BigInteger> ids, String json) {
            this(kind, ids, json, null);
        }

        int eventCount() {
            return kind == Kind.PAYMENTS ? 1 : ids.size();
        }
    }
}
