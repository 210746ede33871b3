package io.jangbu;

import static io.jangbu.Threads.now;

import io.jangbu.Failed.Why;
import io.jangbu.JangbuException.Overloaded;
import java.time.Duration;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;

/**
 * The attempts of one request: on one node after another, until there is a response or no time left.
 *
 * <pre>
 * result                                     ─► return it
 * refused by the rules, malformed, forbidden ─► throw it
 * overloaded                                 ─► the same node, after the delay that it asks for
 * unavailable, no connection                 ─► the next node
 * of another cluster                         ─► the next node
 * cut, silent, or no response of ours        ─► the next node; the request is now in doubt
 * </pre>
 *
 * A retry has the same ids and the same content, byte for byte.
 */
final class Retries {
    /** The most attempts of a request that reach a node: one for each of a small cluster. */
    private static final int ATTEMPTS_MAX = 3;
    /** The bounds of the random pauses: the longest is about as long as an election takes. */
    private static final double PAUSE_MIN_MS = 20;
    static final long PAUSE_MAX_MS = 500;
    /** How long a failed node is avoided, on average: about as long as a restart takes. */
    private static final double AVOIDED_FOR_MS = 5_000;

    private final List<Node> nodes;
    private final Duration attemptTimeout;
    /** Whether the request carries several calls. */
    private final boolean isShared;
    private final Map<Node, Integer> tries = new HashMap<>();
    private Node node;
    private int attempts;
    /** Completed when no call waits for the response: ends the attempt or the pause. */
    final CompletableFuture<Void> abandoned = new CompletableFuture<>();
    /** Whether an attempt without a result may have been carried out. */
    boolean inDoubt;
    /** What {@link #send} threw last. */
    Failed last;
    /** After a failure: the milliseconds until {@link #send} is to be called again; 0: never. */
    double pause;
    /** No retry starts later, by {@link Threads#now}: without the time for a response it could only add doubt. */
    double retriesEndAt;

    Retries(List<Node> nodes, Duration attemptTimeout, boolean isShared) {
        this.nodes = nodes;
        this.attemptTimeout = attemptTimeout;
        this.isShared = isShared;
    }

    /**
     * Makes attempts until a result, a {@link #pause} or {@code endsAt}, the end of a call's {@code timeout}. Throws
     * the last attempt's failure.
     */
    List<?> send(Request<? extends List<?>> request, Batch batch, double endsAt, Duration timeout) throws Failed {
        retriesEndAt = endsAt - Math.min(100, timeout.toMillis() / 5);
        // With less time than this, because the call waited in the queue, silence isn't the node's fault.
        double fairLimit = Math.min(attemptTimeout.toMillis(), timeout.toMillis()) / 2.0;
        node = node == null ? pick() : node;
        pause = 0;
        while (true) {
            double limit = Math.min(attemptTimeout.plus(request.poll()).toMillis(), endsAt - now());
            tries.merge(node, 1, Integer::sum);
            if (node.avoidedUntil != 0) {
                // One request tests the node; the others stay away until it has responded.
                node.avoidedUntil = Math.max(node.avoidedUntil, now() + AVOIDED_FOR_MS);
            }
            try {
                List<?> value = node.attempt(request, batch, limit, fairLimit, abandoned);
                node.avoidedUntil = 0;
                return value;
            } catch (Failed failed) {
                if (failed.why == Why.CONTENT || failed.why == Why.CALLER) {
                    node.avoidedUntil = 0;
                    throw failed;
                }
                if (isShared && failed.why == Why.TENANT_LOOKUPS) {
                    throw new Failed(Why.CONTENT, failed.error);
                }
                attempts += failed.hasReachedNode() ? 1 : 0;
                inDoubt |= failed.inDoubt();
                double random = ThreadLocalRandom.current().nextDouble();
                if (failed.error instanceof Overloaded overloaded) {
                    // Callers that were refused together must not return together.
                    pause = overloaded.retryAfter().toMillis() * (1 + random);
                } else {
                    // At the deadline the call ends, and abandons the request, about when the attempt does.
                    boolean isCutShort = limit < fairLimit || (abandoned.isDone() && now() < retriesEndAt);
                    if (failed.why != Why.UNKNOWN && !(failed.isTimeout() && isCutShort)) {
                        node.avoidedUntil = now() + AVOIDED_FOR_MS * (0.5 + random);
                    }
                    node = pick();
                    pause = pauseAfter(tries.values().stream().mapToInt(Integer::intValue).sum() - nodes.size());
                }
                boolean isLast = attempts >= ATTEMPTS_MAX || now() + pause >= retriesEndAt || abandoned.isDone();
                if (isLast || pause > 0) {
                    pause = isLast ? 0 : pause;
                    throw failed;
                }
            }
        }
    }

    /** Of those that this request has tried least often, the first that isn't avoided. */
    private Node pick() {
        double now = now();
        Comparator<Node> byTries = Comparator.comparingInt(node -> tries.getOrDefault(node, 0));
        return nodes.stream()
                .min(byTries.thenComparingDouble(node -> Math.max(node.avoidedUntil, now)))
                .orElseThrow();
    }

    /** The random pause before the next attempt, in milliseconds: none until each node was tried once. */
    private static double pauseAfter(int retriesAfterFirstRound) {
        if (retriesAfterFirstRound < 0) {
            return 0;
        }
        double bound = Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * Math.pow(2, retriesAfterFirstRound));
        return ThreadLocalRandom.current().nextDouble() * bound;
    }
}
