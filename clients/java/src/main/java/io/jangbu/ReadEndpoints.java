package io.jangbu;

import static io.jangbu.Threads.now;

import io.jangbu.Failed.Why;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;

/**
 * Spreads reads over the read endpoints, which lead to read replicas. Thread-safe.
 *
 * <p>One address may be a load balancer that picks a replica for each connection. So each address stands for many
 * {@link Node}s, each with connections of its own, and reads take turns on them.
 */
final class ReadEndpoints {
    /** With fewer nodes for each address, chance would often leave one of three replicas with few reads. */
    private static final int NODES_PER_ADDRESS = 32;
    /** The longest wait for a replica. A request waits for at most a quarter of the time that it has left. */
    private static final double WAIT_MAX_MS = 250;
    /** How long a node is avoided after a failure. */
    private static final double AVOIDED_FOR_MS = 1_000;
    /**
     * After a failure, the whole address is avoided for this many times as long as the attempt took. So a caller spends
     * at most a tenth of its time on an address that hangs.
     */
    private static final int AVOIDANCE_FACTOR = 10;

    private final List<Node> nodes = new ArrayList<>();
    private final AtomicInteger turn = new AtomicInteger();

    ReadEndpoints(List<String> addresses, Function<String, Node> nodeOf) {
        for (int round = 0; round < NODES_PER_ADDRESS; round++) {
            addresses.stream().map(nodeOf).forEach(nodes::add);
        }
    }

    void close() {
        nodes.forEach(Node::close);
    }

    /** Makes at most one short attempt, and blocks meanwhile. Returns {@code null} if the voters must be asked. */
    List<?> tryRead(Request<?> request, Batch batch, double endsAt, CompletableFuture<?> abandoned) {
        if (nodes.isEmpty() || request.isWrite() || request.isLongPoll()) {
            return null;
        }
        Node node = nodes.get(Math.floorMod(turn.getAndIncrement(), nodes.size()));
        double sentAt = now();
        if (node.avoidedUntil != 0 && node.avoidedUntil > sentAt) {
            return null;
        }
        try {
            return node.attempt(request, batch, Math.min(WAIT_MAX_MS, (endsAt - sentAt) / 4), WAIT_MAX_MS, abandoned);
        } catch (Failed failed) {
            if (failed.why != Why.CONTENT && failed.why != Why.CALLER && !abandoned.isDone()) {
                noteFailure(node, now() - sentAt);
            }
            return null;
        }
    }

    /** Gives a node's turns to the voters for a while. */
    private void noteFailure(Node failed, double tookMs) {
        double addressAvoidedUntil = now() + Math.min(tookMs, WAIT_MAX_MS) * AVOIDANCE_FACTOR;
        failed.avoidedUntil = now() + AVOIDED_FOR_MS;
        for (Node node : nodes) {
            if (node.uri.equals(failed.uri)) {
                node.avoidedUntil = Math.max(node.avoidedUntil, addressAvoidedUntil);
            }
        }
    }
}
