package io.jangbu;

import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Unavailable;
import io.jangbu.Operation.CallClass;
import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Executor;
import java.util.concurrent.Future;
import java.util.function.Predicate;

/**
 * Queues the calls of a client, and sends them in a bounded number of requests, each on a thread of its own.
 *
 * <pre>
 * a lane for each kind of batch ─► up to batchesMax requests ─┐
 * lanes of unbatched calls      ─► a request each            ─┼─► up to connectionsMax in all
 * the lane of resent calls      ─► a request each            ─┘
 * long polls                    ─► a request each, at once
 * </pre>
 *
 * Each {@link CallClass} has lanes of its own. A free connection goes first to urgent writes. A request that pauses
 * before a retry has no thread and no connection. When it is due, it goes before the waiting calls of the same
 * priority. The rule for a backlog is in clients/README.md, under "Overload".
 *
 * <p>A mixed request has the waiting steps of several lanes, and counts towards the limit of the least urgent lane. The
 * lanes themselves stay separate, so captures keep their own limit and are never shed.
 *
 * <p>Invariants
 * <ul>
 *   <li>A call ends by its own deadline, whatever its batch does.
 *   <li>A call that ends in a queue is never sent: {@link #end} and {@link #dispatch} hold the same lock.
 *   <li>Nor is a call that ends before its request has had a connection: {@link Batch#seal} holds that lock too.
 *   <li>No code of the application runs under that lock. Only its hook and its context run in a request's thread.
 *   <li>Only a new write that was never sent ends early, after half of its timeout.
 * </ul>
 */
final class Batcher {
    /** The most events or legs of a call that is batched: a larger one gains little. */
    static final int CALL_EVENTS_MAX = 16;

    /** The lanes that share the connectionsMax connections. A lane is added with its first call. */
    private final List<Lane> pooled = new ArrayList<>();
    /** The lane of the calls that are sent again singly, except urgent writes. */
    private final Lane resent;
    private final Lane polls;
    /** All requests that are in flight or paused. */
    private final Set<Batch> started = new HashSet<>();
    /** The requests that count towards connectionsMax. */
    private final Set<Batch> connected = new HashSet<>();
    /** The calls of the requests that wait for a retry. */
    private final Set<Call<?, ?>> paused = new HashSet<>();
    private final List<Node> nodes;
    private final ReadEndpoints readEndpoints;
    final Settings settings;
    final Reads reads;
    /** Until this time of {@link Threads#now} the client is under pressure, and starts no mixed request. */
    private double pressureEndsAt = Threads.now();
    private long callCount;
    private boolean isClosed;

    Batcher(List<Node> nodes, ReadEndpoints readEndpoints, Settings settings) {
        this.nodes = nodes;
        this.readEndpoints = readEndpoints;
        this.settings = settings;
        reads = new Reads(settings.read());
        // Resent calls are many and the oldest, so they would take all connections.
        int resentMax = Math.max(1, settings.connectionsMax() / 2);
        resent = new Lane(CallClass.OTHER_CALLS, null, resentMax);
        pooled.add(resent);
        polls = new Lane(CallClass.OTHER_CALLS, null, Integer.MAX_VALUE);
    }

    /** Returns whether a call with these events is small enough for a batch. */
    static boolean isSmall(List<?> events) {
        return !events.isEmpty() && events.size() <= CALL_EVENTS_MAX;
    }

    /** Starts a call, and doesn't block. Throws if the call is a write, and the client has no cluster id. */
    <T> Call<?, T> submit(Operation<?, T> operation, Duration timeout) {
        if (operation.request().isWrite() && settings.clusterId() == null) {
            throw ClusterId.missing();
        }
        Call<?, T> call = new Call<>(operation, timeout, settings.context().capture());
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
        if (call.lane.callClass == CallClass.NEW_WRITES) {
            Future<?> refusal = Threads.after(call.timeout.toMillis() / 2.0, () -> refuseIfUnsent(call));
            call.outcome.whenComplete((result, error) -> refusal.cancel(false));
        }
        if (isClosed) {
            leave(call, closed());
        } else if (call.lane == polls) {
            start(List.of(call));
        } else {
            call.lane.waiting.add(call);
            // Urgent writes have as much room again, so that a queue full of new holds keeps no capture out.
            long waitingMax = call.lane.isUrgent() ? 2L * settings.queueMax() : settings.queueMax();
            // Calls that found a free connection and then paused would otherwise have no bound.
            if (paused.size() <= waitingMax) {
                dispatch();
            }
            if (call.batch == null && waitingCount() > waitingMax) {
                leave(call, overloaded(waitingMax + " calls are waiting in the client (queueMax)"));
            }
        }
    }

    private Lane laneOf(Operation<?, ?> operation) {
        if (operation.request().isLongPoll()) {
            return polls;
        }
        Part part = operation.part();
        boolean isBatched = part != null && settings.batching();
        return laneOf(operation.callClass(), isBatched ? part.kind() : null);
    }

    /** Returns the lane for the calls of this class and kind, and adds the lane if they are the first. */
    private Lane laneOf(CallClass callClass, Kind kind) {
        for (Lane lane : pooled) {
            if (lane.callClass == callClass && lane.kind == kind && lane != resent) {
                return lane;
            }
        }
        int inFlightMax = kind == null ? settings.connectionsMax() : settings.batchesMax();
        Lane added = new Lane(callClass, kind, inFlightMax);
        pooled.add(added);
        return added;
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
        if (call.batch != null) {
            abandonIfUnneeded(call.batch);
        }
    }

    private static void abandonIfUnneeded(Batch batch) {
        if (batch.calls().stream().allMatch(call -> call.outcome.isDone())) {
            batch.retries().abandoned.complete(null);
        }
    }

    /** Ends a new write that is still waiting for its first request. */
    private synchronized void refuseIfUnsent(Call<?, ?> call) {
        if (call.batch == null && call.lane.callClass == CallClass.NEW_WRITES) {
            leave(call, overloaded("the call spent half of its timeout in the client's queue"));
        }
    }

    private synchronized void expire(Call<?, ?> call) {
        if (call.batch == null) {
            leave(call, overloaded("the call timed out in the client's queue"));
        } else {
            leave(call, new Unavailable("no response within the timeout", null));
        }
    }

    /** Ends all calls, and closes the connections. */
    synchronized void close() {
        isClosed = true;
        for (Lane lane : pooled) {
            for (Call<?, ?> call : List.copyOf(lane.waiting)) {
                leave(call, closed());
            }
        }
        for (Batch batch : List.copyOf(started)) {
            batch.calls().forEach(call -> leave(call, closed()));
        }
        nodes.forEach(Node::close);
        readEndpoints.close();
    }

    /** Gives out the free connections, first to urgent writes. */
    private void dispatch() {
        dispatchAmong(this::goesFirst);
        dispatchAmong(lane -> true);
    }

    /**
     * Returns whether a lane has priority. Urgent writes have it until they hold three quarters of the connections, so
     * that a job with many posts can't starve other calls.
     */
    private boolean goesFirst(Lane lane) {
        if (!lane.isUrgent()) {
            return false;
        }
        long urgentCount = connected.stream().filter(batch -> batch.lane().isUrgent()).count();
        return urgentCount < Math.max(1, settings.connectionsMax() * 3L / 4);
    }

    /** Gives free connections to some lanes: first to the retries that are due, then to waiting calls. */
    private void dispatchAmong(Predicate<Lane> isEligible) {
        while (!isClosed && connected.size() < settings.connectionsMax()) {
            Batch retry = nextRetry(isEligible);
            if (retry != null) {
                if (retry.lane() == resent) {
                    resent.inFlight.add(retry);
                }
                execute(retry);
                continue;
            }

            Lane lane = nextLane(isEligible);
            if (lane == null) {
                return;
            }
            List<Call<?, ?>> calls = new ArrayList<>();
            for (Lane sharing : lanesOfRequest(lane)) {
                calls.addAll(sharing.take());
            }
            start(calls);
        }
    }

    /** Returns the lanes that share the next request of a ready lane, the most urgent lane first. */
    private List<Lane> lanesOfRequest(Lane ready) {
        if (!ready.isMixable() || isUnderPressure()) {
            return List.of(ready);
        }
        List<Lane> lanes = pooled.stream()
                .filter(lane -> lane.isMixable() && !lane.waiting.isEmpty())
                .sorted(Comparator.comparing(lane -> lane.kind))
                .toList();
        Lane leastUrgent = lanes.get(lanes.size() - 1);
        boolean mayStart = leastUrgent.hasRoom() && !wouldOvertake(leastUrgent);
        return mayStart && leastUrgent.fitsInBatch(lanes) ? lanes : List.of(ready);
    }

    /** Returns whether a lane would take the last connection from an older call that can't be mixed. */
    private boolean wouldOvertake(Lane lane) {
        if (connected.size() + 1 < settings.connectionsMax()) {
            return false;
        }
        Lane other = nextLane(candidate -> !candidate.isMixable());
        return other != null && other.waiting.first().number < lane.waiting.first().number;
    }

    private boolean isUnderPressure() {
        return Threads.now() < pressureEndsAt;
    }

    /** Suspends mixed requests, because a request of this lane was refused or late. */
    private void notePressure(Lane lane) {
        if (lane.isMixable()) {
            pressureEndsAt = Threads.now() + settings.attemptTimeout().toMillis();
        }
    }

    /** Records a failed attempt. After an overload, or if the request is late, urgent calls return to their lanes. */
    synchronized void noteFailure(Batch batch, JangbuException error) {
        if (!(error instanceof Overloaded) && !batch.isLate()) {
            return;
        }
        notePressure(batch.lane());
        for (Call<?, ?> call : batch.unmix()) {
            if (!call.outcome.isDone()) {
                call.batch = null;
                call.lane.waiting.add(call);
            }
        }
        abandonIfUnneeded(batch);
        dispatch();
    }

    /** Returns the request that has been due for the longest time and may start, or {@code null}. */
    private Batch nextRetry(Predicate<Lane> isEligible) {
        Batch next = null;
        for (Lane lane : pooled) {
            boolean mayResume = lane != resent || lane.hasRoom();
            if (lane.due.isEmpty() || !mayResume || !isEligible.test(lane)) {
                continue;
            }
            Batch first = lane.due.iterator().next();
            if (next == null || first.dueAt < next.dueAt) {
                next = first;
            }
        }
        return next;
    }

    /** Returns the lane that is next among the eligible lanes that have waiting calls and room, or {@code null}. */
    private Lane nextLane(Predicate<Lane> isEligible) {
        Lane next = null;
        for (Lane lane : pooled) {
            if (lane.waiting.isEmpty() || !lane.hasRoom() || !isEligible.test(lane)) {
                continue;
            }
            if (next == null || lane.precedes(next)) {
                next = lane;
            }
        }
        return next;
    }

    private void start(List<Call<?, ?>> calls) {
        boolean isShared = calls.size() > 1;
        Batch batch = new Batch(calls, new Retries(nodes, readEndpoints, settings.attemptTimeout(), isShared), this);
        started.add(batch);
        batch.lane().inFlight.add(batch);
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
        // A request with several calls must appear in none of their callers' traces.
        Executor context = batch.isShared ? settings.context().withoutCaller() : batch.calls().get(0).context;
        try {
            Threads.POOL.execute(() -> context.execute(() -> run(batch)));
        } catch (OutOfMemoryError noThread) {
            forget(batch);
            batch.calls().forEach(call -> leave(call, overloaded("failed to start a thread: " + noThread)));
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
            // A call that a limit refused is sent again singly: the others may have taken room that they didn't use.
            Predicate<Call<?, ?>> isResent =
                    call -> batch.isShared && records.containsKey(call) && Call.isNotAdmitted(records.get(call));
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
        if (!batch.isShared) {
            // The cause may be this call's own, so the call stops counting towards its lane's limit.
            batch.lane().inFlight.remove(batch);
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
            batch.dueAt = Threads.now();
            batch.lane().due.add(batch);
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
        batch.lane().due.remove(batch);
    }

    /** Ends a request's calls with its last failure. If one of several calls may be the cause, resends each singly. */
    private void fail(Batch batch) {
        Failed failed = batch.retries().lastFailure;
        boolean isSplit = failed.why == Failed.Why.CONTENT && batch.isShared;
        finish(batch, call -> isSplit);
        if (!isSplit) {
            batch.calls().forEach(call -> call.fail(failed.error));
        }
    }

    /** Frees the request's connection. The calls for which {@code isResent} holds wait again, to be sent singly. */
    private synchronized void finish(Batch batch, Predicate<Call<?, ?>> isResent) {
        if (batch.isLate()) {
            notePressure(batch.lane());
        }
        forget(batch);
        batch.retries().abandoned.complete(null);
        for (Call<?, ?> call : batch.calls()) {
            call.inDoubt |= batch.retries().inDoubt;
            if (isResent.test(call) && !call.outcome.isDone()) {
                notePressure(batch.lane());
                call.batch = null;
                call.lane = call.operation.isUrgent() ? laneOf(CallClass.URGENT_WRITES, null) : resent;
                call.lane.waiting.add(call);
            }
        }
        dispatch();
    }

    /** Stops counting a request towards any limit. */
    private void forget(Batch batch) {
        started.remove(batch);
        connected.remove(batch);
        batch.lane().inFlight.remove(batch);
    }

    private int waitingCount() {
        return pooled.stream().mapToInt(lane -> lane.waiting.size()).sum() + paused.size();
    }

    private static Overloaded overloaded(String message) {
        return new Overloaded(Duration.ofMillis(Retries.PAUSE_MAX_MS), message, true);
    }

    private static Unavailable closed() {
        return new Unavailable("the client is closed", null);
    }
}
