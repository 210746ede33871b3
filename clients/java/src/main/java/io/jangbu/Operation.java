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
    enum Kind { TRANSFERS, ACCOUNT_LOOKUPS }

    /** What a call adds to a batch. {@code json} has an array element for each id, with commas between them. */
    record Part(Kind kind, List<BigInteger> ids, String json) {}
}
