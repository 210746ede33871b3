package io.jangbu;

import io.jangbu.JangbuException.AlreadyBooked;
import io.jangbu.JangbuException.NotAllowed;
import io.jangbu.JangbuException.OutcomeUnknown;
import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.stream.Stream;

/**
 * An operation with its deadline and its outcome.
 *
 * <p>Invariant: a write in doubt never ends with an error that says that nothing was done ({@link #finalError}).
 */
final class Call<R, T> {
    final Operation<R, T> operation;
    final Duration timeout;
    /** This executor runs a task at once, in the caller's context. */
    final Executor context;
    /** When the call was made, on the clock of {@link Threads#now}. */
    final double calledAt;
    /** The call's deadline, on the clock of {@link Threads#now}. */
    final double endsAt;
    /** The application never gets this future, so completing it runs no code of the application. */
    final CompletableFuture<T> outcome = new CompletableFuture<>();
    /** The address and the response of a node of another cluster, if an attempt has met one; else {@code null}. */
    volatile String wrongCluster;
    /** The error of the latest attempt whose outcome is unknown, or {@code null} if no such attempt has ended. */
    volatile JangbuException doubt;

    // The batcher's lock guards the following fields.
    /** The call's position in the order of arrival. */
    long number;
    /** The queue that the call waits in, or was sent from. */
    Lane lane;
    /** The request that carries the call now, or {@code null}. */
    Batch batch;
    /** Whether an earlier request may have carried the call out. */
    boolean inDoubt;

    Call(Operation<R, T> operation, Duration timeout, Executor context) {
        this.operation = operation;
        this.timeout = timeout;
        this.context = context;
        calledAt = Threads.now();
        endsAt = calledAt + timeout.plus(operation.request().poll()).toMillis();
    }

    /** Ends the call with its own records of a response. */
    @SuppressWarnings("unchecked")
    void respond(List<?> records) {
        List<String> limits = statuses(records).filter(Refused::isAtLimit).toList();
        // A limit burns no id, so an earlier attempt may still create what this one wasn't admitted for.
        // Because of the doubt, `fail` turns this error into `OutcomeUnknown`.
        if (inDoubt && !limits.isEmpty()) {
            fail(new NotAllowed(limits.get(0).toUpperCase(Locale.ROOT), "the cluster has reached a limit"));
            return;
        }
        try {
            outcome.complete(operation.result().apply((List<R>) records));
        } catch (Refused | AlreadyBooked | NotAllowed decided) {
            outcome.completeExceptionally(decided);
        }
    }

    /** Returns whether a limit refused every event, directly or through its chain. */
    static boolean isNotAdmitted(List<?> records) {
        if (statuses(records).noneMatch(Refused::isAtLimit)) {
            return false;
        }
        return statuses(records)
                .filter(status -> !status.equals(Status.LINKED_EVENT_FAILED))
                .allMatch(Refused::isAtLimit);
    }

    /** Returns the statuses of a write's results. The records of a read have none. */
    private static Stream<String> statuses(List<?> records) {
        return records.stream().mapMulti((record, statuses) -> {
            if (record instanceof Created created) {
                statuses.accept(created.status());
            } else if (record instanceof StepResult result) {
                statuses.accept(result.status());
            }
        });
    }

    /** Ends the call with the error of its request. A refusal by the rules resolves any doubt. */
    void fail(JangbuException error) {
        outcome.completeExceptionally(error instanceof Refused ? error : finalError(error, inDoubt));
    }

    /** Returns the error of a call that ends before its response. */
    JangbuException errorOnLeaving(JangbuException why) {
        return finalError(why, inDoubt || (batch != null && batch.isSent()));
    }

    /** Returns the error that the caller gets, given whether an attempt may have been carried out. */
    private JangbuException finalError(JangbuException error, boolean mayBeDone) {
        Request<?> request = operation.request();
        if (mayBeDone && request.isWrite()) {
            // A later attempt that did nothing isn't quoted, because the caller could take that for the outcome.
            // Without such an error, the call has left during its attempt, and `error` says why.
            JangbuException quoted = doubt != null ? doubt : error;
            return new OutcomeUnknown(request.ids(), request.transactionId(), quoted);
        }
        boolean isUnserved = error instanceof Unavailable || error instanceof Overloaded;
        if (wrongCluster != null && isUnserved) {
            return new NotAllowed(Reason.WRONG_CLUSTER, wrongCluster);
        }
        return error;
    }
}
