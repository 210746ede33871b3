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
 * A retry has the same ids and the same content, byte for byte, unless the batcher has divided a mixed request.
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
    private final ReadEndpoints readEndpoints;
    private final Duration attemptTimeout;
    /** Whether the request carries several calls. */
    private final boolean isShared;
    /** The number of attempts on each node, also of those that had no connection. */
    private final Map<Node, Integer> tries = new HashMap<>();
    /** The node of the current or the next attempt, or {@code null} before the first one. */
    private Node node;
    /** The number of attempts that reached a node. */
    private int attempts;
    /** This future completes when no call waits for the response any more, which ends the attempt or the pause. */
    final CompletableFuture<Void> abandoned = new CompletableFuture<>();
    /** Whether an attempt without a result may have been carried out. */
    boolean inDoubt;
    /** What {@link #send} threw last. */
    Failed lastFailure;
    /** Whether {@link #send}, which has thrown, is to be called again after {@link #pauseMs}. */
    boolean isRetryPlanned;
    /** The pause between the last attempt and the next one. */
    double pauseMs;
    /** No retry starts after this time of {@link Threads#now}: without time for a response, it could only add doubt. */
    double retriesEndAt;

    Retries(List<Node> nodes, ReadEndpoints readEndpoints, Duration attemptTimeout, boolean isShared) {
        this.nodes = nodes;
        this.readEndpoints = readEndpoints;
        this.attemptTimeout = attemptTimeout;
        this.isShared = isShared;
    }

    /**
     * Makes attempts until one has a result, and blocks meanwhile. {@code endsAt} is the deadline, at which the call's
     * {@code timeout} ends.
     *
     * <p>Throws the last attempt's failure if there is no retry, and also if the retry needs a pause. {@link
     * #isRetryPlanned} tells the two apart.
     */
    List<?> send(Request<? extends List<?>> request, Batch batch, double endsAt, Duration timeout) throws Failed {
        retriesEndAt = endsAt - Math.min(100, timeout.toMillis() / 5);
        // With less time than this, because the call waited in the queue, silence isn't the node's fault.
        double fairLimit = Math.min(attemptTimeout.toMillis(), timeout.toMillis() / 3.0) / 2;
        if (node == null) {
            // An attempt at a read endpoint doesn't count, and its error is never reported.
            List<?> fromReplica = readEndpoints.tryRead(request, batch, endsAt, abandoned);
            if (fromReplica != null) {
                return fromReplica;
            }
            node = pick();
        }
        isRetryPlanned = false;

        while (true) {
            double limit = Math.min(attemptTimeout.plus(request.poll()).toMillis(), endsAt - now());
            if (attempts == 0 && !request.isLongPoll()) {
                // A hung node must leave time for a retry.
                limit = Math.min(limit, timeout.toMillis() / 3.0);
            }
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
                    // This makes the batcher send the calls again singly.
                    throw new Failed(Why.CONTENT, failed.error);
                }
                if (failed.hasReachedNode()) {
                    attempts++;
                }
                inDoubt |= failed.inDoubt();
                if (failed.inDoubt()) {
                    batch.noteDoubt(failed.error);
                }

                boolean hadFairTime = limit >= fairLimit;
                chooseNodeAndPause(failed, hadFairTime);
                batch.noteFailure(failed.error);
                boolean isLast = attempts >= ATTEMPTS_MAX || now() + pauseMs >= retriesEndAt || abandoned.isDone();
                if (isLast) {
                    throw failed;
                }
                if (pauseMs > 0) {
                    isRetryPlanned = true;
                    throw failed;
                }
            }
        }
    }

    /** Sets the node and the pause of the next attempt. If the failure is the node's fault, that node is avoided. */
    private void chooseNodeAndPause(Failed failed, boolean hadFairTime) {
        double random = ThreadLocalRandom.current().nextDouble();
        if (failed.error instanceof Overloaded overloaded) {
            // Callers that were refused together must not return together.
            pauseMs = overloaded.retryAfter().toMillis() * (1 + random);
            return;
        }

        // A call also abandons its request at the deadline, but that doesn't excuse a silent node.
        boolean isAbandonedEarly = abandoned.isDone() && now() < retriesEndAt;
        boolean isCutShort = failed.isTimeout() && (!hadFairTime || isAbandonedEarly);
        if (failed.why != Why.UNKNOWN && !isCutShort) {
            node.avoidedUntil = now() + AVOIDED_FOR_MS * (0.5 + random);
        }

        node = pick();
        int tryCount = tries.values().stream().mapToInt(Integer::intValue).sum();
        pauseMs = pauseAfter(tryCount - nodes.size());
    }

    /** Returns the node that was tried least often. A tie goes to the first node that is avoided least long. */
    private Node pick() {
        double now = now();
        Comparator<Node> byTries = Comparator.comparingInt(node -> tries.getOrDefault(node, 0));
        return nodes.stream()
                .min(byTries.thenComparingDouble(node -> Math.max(node.avoidedUntil, now)))
                .orElseThrow();
    }

    /** Returns the random pause before the next attempt, in milliseconds: none until each node was tried once. */
    private static double pauseAfter(int retriesAfterFirstRound) {
        if (retriesAfterFirstRound < 0) {
            return 0;
        }
        double bound = Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * Math.pow(2, retriesAfterFirstRound));
        return ThreadLocalRandom.current().nextDouble() * bound;
    }
}
