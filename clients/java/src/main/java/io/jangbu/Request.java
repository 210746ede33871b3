package io.jangbu;

import java.math.BigInteger;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * An HTTP request, the same in each attempt.
 *
 * @param body JSON, or {@code null}
 * @param ids the ids that a write creates; empty for a read, a step of a transaction, and a named account
 * @param poll how long the node may wait for change events before it responds; zero, except in a long poll
 * @param parse reads the response, and throws if that isn't a node's response to this request
 * @param absent reads the node's error if the node finds no such record; {@code null} if that fails the call
 */
record Request<R>(
        String method, String path, String body, List<BigInteger> ids, Duration poll,
        Function<Map<String, Object>, R> parse, Function<Map<String, Object>, R> absent) {
    static final String STEPS_PATH = "/v1/transactions";
    private static final Pattern ID_IN_PATH = Pattern.compile("/v1/(?:accounts|transfers)/(\\d+)");
    private static final Pattern TRANSACTION_IN_PATH = Pattern.compile("/v1/ledgers/[^/]+/transactions/([^/?]+)");
    private static final Pattern ACCOUNT_NAME_IN_PATH = Pattern.compile("/v1/ledgers/[^/]+/accounts/");

    Request(String method, String path, String body, List<BigInteger> ids, Function<Map<String, Object>, R> parse) {
        this(method, path, body, ids, Duration.ZERO, parse, null);
    }

    boolean isLongPoll() {
        return !poll.isZero();
    }

    /** Returns the id in the path, which each error of a node names, or {@code null} if the path has none. */
    String idInPath() {
        Matcher matcher = ID_IN_PATH.matcher(path);
        return matcher.lookingAt() ? matcher.group(1) : null;
    }

    /** Returns whether the path has an account's name. An error may then name an id that only nodes know. */
    boolean hasAccountName() {
        return ACCOUNT_NAME_IN_PATH.matcher(path).lookingAt();
    }

    /** Returns the transaction in the path, which each error of a node names, or {@code null} if the path has none. */
    String transactionId() {
        Matcher matcher = TRANSACTION_IN_PATH.matcher(path);
        return matcher.lookingAt() ? matcher.group(1) : null;
    }

    boolean isStep() {
        return method.equals("PUT") && transactionId() != null;
    }

    /** Returns whether the request books a batch of steps, or a group of linked steps. */
    boolean isListOfSteps() {
        return path.equals(STEPS_PATH);
    }

    boolean isWrite() {
        return !ids.isEmpty() || method.equals("PUT") || isListOfSteps();
    }

    /** Throws if a response isn't a node's response to this request. */
    static void check(boolean isResponse, String otherwise) {
        if (!isResponse) {
            throw new IllegalArgumentException(otherwise);
        }
    }
}
