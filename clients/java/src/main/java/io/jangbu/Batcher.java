package io.jangbu;

import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Unavailable;
import io.jangbu.Operation.Part;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Future;
import java.util.function.Predicate;

/**
 * Queues the calls of a client, and sends them in a bounded number of requests, each on a thread of its own.
 *
 * <pre>
 * payments        ─► up to batchesMax requests ─┐
 * transfers       ─► up to batchesMax requests ─┤
 * account lookups ─► up to batchesMax requests ─┼─► up to connectionsMax in all, the oldest call first
 * other calls     ─► a request each            ─┤
 * resent calls    ─► a request each            ─┘   up to half of connectionsMax: they are many, and the oldest
 * long polls      ─► a request each, at once
 * </pre>
 *
 * A request that pauses before a retry has no thread and no connection. When it is due, it goes before waiting calls.
 *
 * <p>Invariants
 * <ul>
 *   <li>A call ends by its own deadline, whatever its batch does.
 *   <li>A call that ends in a queue is never sent: {@link #end} and {@link #dispatch} hold the same lock.
 *   <li>Nor is a call that ends before its request has had a connection: {@link Batch#seal} holds that lock too.
 *   <li>No code of the application runs under that lock, or in a request's thread.
 * </ul>
 */
final class Batcher {
    /** The most events or legs of a call that is batched: a larger one gains little. */
    static final int CALL_EVENTS_MAX = 16;
    /** The most events of a batch: its body stays far below a node's 4 MiB. */
    private static final int BATCH_EVENTS_MAX = 1_000;
    /** The most steps that a node takes in one request. */
    private static final int BATCH_STEPS_MAX = 127;

    /** A queue, with its requests in flight or paused. */
    static final class Lane {
        private final TreeSet<Call<?, ?>> waiting = new TreeSet<>(Comparator.comparingLong(call -> call.number));
        private final Set<Batch> started = new HashSet<>();
    }

    private final Lane payments = new Lane();
    private final Lane transfers = new Lane();
    private final Lane lookups = new Lane();
    private final Lane alone = new Lane();
    private final Lane resent = new Lane();
    private final Lane polls = new Lane();
    /** The lanes that share the connectionsMax connections. */
    private final List<Lane> pooled = List.of(payments, transfers, lookups, alone, resent);
    /** The requests that count towards connectionsMax. */
    private final Set<Batch> connected = new HashSet<>();
    /** The calls of the requests that wait for a retry. */
    private final Set<Call<?, ?>> paused = new HashSet<>();
    /** The paused requests whose pause is over, and which wait for a connection. */
    private final Set<Batch> due = new LinkedHashSet<>();
    private final List<Node> nodes;
    private final ReadEndpoints readEndpoints;
    private final Settings settings;
    final Reads reads;
    private long callCount;
    private boolean isClosed;

    Batcher(List<Node> nodes, ReadEndpoints readEndpoints, Settings settings) {
        this.nodes = nodes;
        this.readEndpoints = readEndpoints;
        this.settings = settings;
        reads = new Reads(settings.read());
    }

    /** Returns whether a call with these events is small enough for a batch. */
    static boolean isSmall(List<?> events) {
        return !events.isEmpty() && events.size() <= CALL_EVENTS_MAX;
    }

    /** Starts a call, and doesn't block. */
    <T> Call<?, T> submit(Operation<?, T> operation, Duration timeout) {
        Call<?, T> call = new Call<>(operation, timeout);
        enqueue(call);
        return call;
    }

    /** Sends a call if the bounds allow it, or else queues it. Ends it if the queue is full or the client closed. */
    private synchronized void enqueue(Call<?, ?> call) {
        call.number = callCount;
        callCount++;
        call.lane = laneOf(call.operation);
        // The timer comes first, so that nothing is sent if the timer's thread fails to start.
        Future<?> timer = Threads.after(call.endsAt - Threads.now(), () -> expire(call));
        call.outcome.whenComplete((result, error) -> timer.cancel(false));
        if (isClosed) {
            leave(call, closed());
        } else if (call.lane == polls) {
            start(List.of(call));
        } else {
            call.lane.waiting.add(call);
            // Calls that found a free connection and then paused would otherwise have no bound.
            if (paused.size() <= settings.queueMax()) {
                dispatch();
            }
            if (call.batch == null && waitingCount() > settings.queueMax()) {
                leave(call, overloaded(settings.queueMax() + " calls are waiting in the client (queueMax)"));
            }
        }
    }

    private Lane laneOf(Operation<?, ?> operation) {
        Part part = operation.part();
        if (part == null || !settings.batching()) {
            return operation.request().isLongPoll() ? polls : alone;
        }
        return switch (part.kind()) {
            case PAYMENTS -> payments;
            case TRANSFERS -> transfers;
            case ACCOUNT_LOOKUPS -> lookups;
        };
    }

    /** Ends a call before its response. */
    synchronized void leave(Call<?, ?> call, JangbuException why) {
        end(call, call.errorOnLeaving(why));
    }

    /** Ends a call with a {@link CancellationException}, whose cause tells whether the call may have been sent. */
    synchronized void cancel(Call<?, ?> call) {
        JangbuException error = call.errorOnLeaving(new Unavailable("the call was cancelled", null));
        end(call, new CancellationException(error.getMessage()).initCause(error));
    }

    /** Fails a call, and abandons its request if no other call waits for the response. */
    private void end(Call<?, ?> call, Throwable error) {
        call.outcome.completeExceptionally(error);
        call.lane.waiting.remove(call);
        if (call.batch != null && call.batch.calls().stream().allMatch(each -> each.outcome.isDone())) {
            call.batch.retries().abandoned.complete(null);
        }
    }

    private synchronized void expire(Call<?, ?> call) {
        if (call.batch == null) {
            leave(call, overloaded("the call's time ended in the client's queue"));
        } else {
            leave(call, new Unavailable("no response in time", null));
        }
    }

    /** Ends all calls, and closes the connections. */
    synchronized void close() {
        isClosed = true;
        for (Lane lane : List.of(payments, transfers, lookups, alone, resent, polls)) {
            for (Call<?, ?> call : List.copyOf(lane.waiting)) {
                leave(call, closed());
            }
            for (Batch batch : List.copyOf(lane.started)) {
                batch.calls().forEach(call -> leave(call, closed()));
            }
        }
        nodes.forEach(Node::close);
        readEndpoints.close();
    }

    /** Starts requests while the bounds allow it: first the retries that are due, then for the oldest call. */
    private void dispatch() {
        while (!isClosed && connected.size() < settings.connectionsMax()) {
            Batch retry = nextRetry();
            if (retry != null) {
                execute(retry);
                continue;
            }

            Lane lane = nextLane();
            if (lane == null) {
                return;
            }
            if (lane == alone || lane == resent) {
                start(List.of(lane.waiting.pollFirst()));
            } else {
                start(gather(lane.waiting, lane == payments ? BATCH_STEPS_MAX : BATCH_EVENTS_MAX));
            }
        }
    }

    /** Returns the first retry that is due and may start, or {@code null}. */
    private Batch nextRetry() {
        boolean mayResend = hasRoom(resent);
        for (Batch batch : due) {
            if (mayResend || batch.lane() != resent) {
                return batch;
            }
        }
        return null;
    }

    /** Returns the lane with the oldest waiting call among the lanes that have room, or {@code null}. */
    private Lane nextLane() {
        Lane oldest = null;
        for (Lane lane : pooled) {
            if (lane.waiting.isEmpty() || !hasRoom(lane)) {
                continue;
            }
            if (oldest == null || lane.waiting.first().number < oldest.waiting.first().number) {
                oldest = lane;
            }
        }
        return oldest;
    }

    /** Returns whether the lane's own limit allows another request. */
    private boolean hasRoom(Lane lane) {
        if (lane == alone) {
            return true;
        }
        if (lane == resent) {
            long resentCount = connected.stream().filter(batch -> batch.lane() == resent).count();
            return resentCount < Math.max(1, settings.connectionsMax() / 2);
        }
        return lane.started.size() < settings.batchesMax();
    }

    /** Removes and returns as many of the oldest calls as fit in one batch. */
    private static List<Call<?, ?>> gather(TreeSet<Call<?, ?>> waiting, int eventsMax) {
        List<Call<?, ?>> calls = new ArrayList<>();
        int eventCount = 0;
        while (!waiting.isEmpty()) {
            eventCount += waiting.first().operation.part().eventCount();
            if (eventCount > eventsMax) {
                break;
            }
            calls.add(waiting.pollFirst());
        }
        return calls;
    }

    private void start(List<Call<?, ?>> calls) {
        boolean isShared = calls.size() > 1;
        Batch batch = new Batch(calls, new Retries(nodes, readEndpoints, settings.attemptTimeout(), isShared), this);
        batch.lane().started.add(batch);
        if (execute(batch)) {
            // The request's thread runs already, but it can't proceed while this thread holds the lock.
            for (Call<?, ?> call : calls) {
                call.batch = batch;
            }
        }
    }

    /** Gives the request a thread and a connection. Without a thread, ends its calls and returns false. */
    private boolean execute(Batch batch) {
        unpause(batch);
        try {
            Threads.POOL.execute(() -> run(batch));
        } catch (OutOfMemoryError noThread) {
            batch.lane().started.remove(batch);
            batch.calls().forEach(call -> leave(call, overloaded("the client can't start a thread: " + noThread)));
            return false;
        }
        if (batch.lane() != polls) {
            connected.add(batch);
        }
        return true;
    }

    /** Sends a request, in the request's own thread. Then ends its calls, queues them again, or pauses the request. */
    private void run(Batch batch) {
        try {
            Map<Call<?, ?>, List<?>> records = batch.divide(batch.send());
            boolean isShared = batch.calls().size() > 1;
            // A call that a limit refused is sent again singly: the others may have taken room that they didn't use.
            Predicate<Call<?, ?>> isResent =
                    call -> isShared && records.containsKey(call) && Call.isNotAdmitted(records.get(call));
            finish(batch, isResent);
            for (Call<?, ?> call : batch.calls()) {
                if (records.containsKey(call) && !isResent.test(call)) {
                    call.respond(records.get(call));
                }
            }
        } catch (Failed failed) {
            batch.retries().lastFailure = failed;
            if (batch.retries().isRetryPlanned) {
                pause(batch);
            } else {
                fail(batch);
            }
        } catch (RuntimeException | Error unexpected) {
            batch.calls().forEach(call -> leave(call, new Unavailable("the client failed: " + unexpected, unexpected)));
            finish(batch, call -> false);
        }
    }

    /**
     * Frees the request's connection, and schedules its retry. The request is given up if the time for retries ends
     * first, or if all of its calls end.
     */
    private synchronized void pause(Batch batch) {
        if (batch.calls().size() == 1 && batch.lane() != polls && batch.lane() != resent) {
            // The cause may be this call's own, so the call stops counting towards its lane's batchesMax.
            batch.lane().started.remove(batch);
            batch.calls().get(0).lane = alone;
            alone.started.add(batch);
        }
        connected.remove(batch);
        paused.addAll(batch.calls());
        Retries retries = batch.retries();
        Future<?> resuming = Threads.after(retries.pauseMs, () -> resume(batch));
        Future<?> ending = Threads.after(retries.retriesEndAt - Threads.now(), () -> giveUp(batch));
        retries.abandoned.thenRun(() -> {
            resuming.cancel(false);
            ending.cancel(false);
            giveUp(batch);
        });
        dispatch();
    }

    /** Ends a request's pause. A long poll starts at once, and any other request waits for a connection. */
    private synchronized void resume(Batch batch) {
        if (!isPaused(batch)) {
            return;
        }
        if (batch.lane() == polls) {
            execute(batch);
        } else {
            due.add(batch);
            dispatch();
        }
    }

    /** Ends a paused request with its last failure. */
    private synchronized void giveUp(Batch batch) {
        if (isPaused(batch)) {
            unpause(batch);
            fail(batch);
        }
    }

    private boolean isPaused(Batch batch) {
        Call<?, ?> first = batch.calls().get(0);
        return first.batch == batch && paused.contains(first);
    }

    private void unpause(Batch batch) {
        batch.calls().forEach(paused::remove);
        due.remove(batch);
    }

    /** Ends a request's calls with its last failure. If one of several calls may be the cause, resends each singly. */
    private void fail(Batch batch) {
        Failed failed = batch.retries().lastFailure;
        boolean isSplit = failed.why == Failed.Why.CONTENT && batch.calls().size() > 1;
        finish(batch, call -> isSplit);
        if (!isSplit) {
            batch.calls().forEach(call -> call.fail(failed.error));
        }
    }

    /** Frees the request's connection. The calls for which {@code isResent} holds wait again, to be sent singly. */
    private synchronized void finish(Batch batch, Predicate<Call<?, ?>> isResent) {
        batch.lane().started.remove(batch);
        connected.remove(batch);
        batch.retries().abandoned.complete(null);
        for (Call<?, ?> call : batch.calls()) {
            call.inDoubt |= batch.retries().inDoubt;
            if (isResent.test(call) && !call.outcome.isDone()) {
                call.batch = null;
                call.lane = resent;
                resent.waiting.add(call);
            }
        }
        dispatch();
    }

    private int waitingCount() {
        return pooled.stream().mapToInt(lane -> lane.waiting.size()).sum() + paused.size();
    }

    private static Overloaded overloaded(String message) {
        return new Overloaded(Duration.ofMillis(Retries.PAUSE_MAX_MS), message);
    }

    private static Unavailable closed() {
        return new Unavailable("the client is closed", null);
    }
}
