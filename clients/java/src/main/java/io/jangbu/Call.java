package io.jangbu;

import io.jangbu.JangbuException.NotAllowed;
import io.jangbu.JangbuException.OutcomeUnknown;
import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
import java.math.BigInteger;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;

/**
 * An operation with its deadline and its outcome.
 *
 * <p>Invariant: a write in doubt never ends with an error that says that nothing was done ({@link #truthful}).
 */
final class Call<R, T> {
    final Operation<R, T> operation;
    final Duration timeout;
    /** By {@link Threads#now}. */
    final double endsAt;
    /** Never given to the application, so completing it runs none of its code. */
    final CompletableFuture<T> outcome = new CompletableFuture<>();
    /** The address and the response of a node of another cluster, if an attempt has met one; else {@code null}. */
    volatile String wrongCluster;

    // Guarded by the batcher's lock.
    /** Its place in the order of arrival. */
    long number;
    /** The queue that it waits in, or was sent from. */
    Batcher.Lane lane;
    /** The request that carries it now, or {@code null}. */
    Batch batch;
    /** Whether an earlier request may have carried it out. */
    boolean inDoubt;

    Call(Operation<R, T> operation, Duration timeout) {
        this.operation = operation;
        this.timeout = timeout;
        endsAt = Threads.now() + timeout.plus(operation.request().poll()).toMillis();
    }

    /** Ends the call with its own records of a response. */
    @SuppressWarnings("unchecked")
    void respond(List<?> records) {
        List<String> limits = statuses(records).filter(Refused::isAtLimit).toList();
        // A limit burns no id, so an earlier attempt may still create what this one wasn't admitted for.
        if (inDoubt && !limits.isEmpty()) {
            fail(new NotAllowed(limits.get(0).toUpperCase(Locale.ROOT), "the cluster has reached a limit"));
            return;
        }
        try {
            outcome.complete(operation.result().apply((List<R>) records));
        } catch (Refused refused) {
            fail(refused);
        }
    }

    /** Whether a limit refused every event, itself or through its chain. */
    static boolean isNotAdmitted(List<?> records) {
        return statuses(records).anyMatch(Refused::isAtLimit) && statuses(records)
                .allMatch(status -> Refused.isAtLimit(status) || status.equals(Status.LINKED_EVENT_FAILED));
    }

    private static Stream<String> statuses(List<?> records) {
        return records.stream().map(record -> record instanceof Created created ? created.status() : "");
    }

    /** Ends the call with the error of its request. A refusal by the rules resolves any doubt. */
    void fail(JangbuException error) {
        outcome.completeExceptionally(error instanceof Refused ? error : truthful(error, inDoubt));
    }

    /** The error of a call that ends before its response. */
    JangbuException errorOnLeaving(JangbuException why) {
        return truthful(why, inDoubt || (batch != null && batch.isSent()));
    }

    private JangbuException truthful(JangbuException error, boolean mayBeDone) {
        List<BigInteger> ids = operation.request().ids();
        if (mayBeDone && !ids.isEmpty()) {
            return new OutcomeUnknown(ids, error, wrongCluster);
        }
        boolean isUnserved = error instanceof Unavailable || error instanceof Overloaded;
        if (wrongCluster != null && isUnserved) {
            return new NotAllowed(Reason.WRONG_CLUSTER, wrongCluster);
        }
        return error;
    }
}
