package io.jangbu;

import io.jangbu.Operation.CallClass;
import io.jangbu.Operation.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;

/** The queue of the calls of one class and one kind, with their requests. The {@link Batcher}'s lock guards it. */
final class Lane {
    /** The most events of a batch: its body stays far below a node's 4 MiB. */
    private static final int BATCH_EVENTS_MAX = 1_000;

    final CallClass callClass;
    /** The kind of the lane's batches, or {@code null} if each call is sent alone. */
    final Kind kind;
    /** The calls that wait, the oldest first. */
    final TreeSet<Call<?, ?>> waiting = new TreeSet<>(Comparator.comparingLong(call -> call.number));
    /** The requests that count towards the lane's own limit. */
    final Set<Batch> inFlight = new HashSet<>();
    /** The paused requests whose pause is over, and which wait for a connection. */
    final Set<Batch> due = new LinkedHashSet<>();
    /** The detector never detects an overload unless the class is {@code NEW_WRITES}. */
    final OverloadDetector overload;
    /** Whether the lane starts no request now, because more calls are expected. */
    boolean isGathering;
    private final int inFlightMax;

    Lane(CallClass callClass, Kind kind, int inFlightMax, Duration attemptTimeout) {
        this.callClass = callClass;
        this.kind = kind;
        this.inFlightMax = inFlightMax;
        overload = new OverloadDetector(attemptTimeout);
    }

    boolean isUrgent() {
        return callClass == CallClass.URGENT_WRITES;
    }

    boolean isMixable() {
        return kind != null && kind.isMixable();
    }

    /** Returns the most events of the lane's next batch. The lane must have a kind. */
    int eventsMax() {
        return overload.batchSize(kind.hasSteps() ? StepOperations.STEPS_MAX : BATCH_EVENTS_MAX);
    }

    /** Returns whether the waiting calls of all these lanes fit in this lane's next batch. */
    boolean fitsInBatch(List<Lane> lanes) {
        int roomCount = eventsMax();
        for (Lane lane : lanes) {
            for (Call<?, ?> call : lane.waiting) {
                roomCount -= call.operation.part().eventCount();
                if (roomCount < 0) {
                    return false;
                }
            }
        }
        return true;
    }

    /** Returns whether the lane's own limit allows another request. Small batches go one at a time. */
    boolean hasRoom() {
        if (isGathering) {
            return false;
        }
        if (kind != null && overload.hasShrunk()) {
            return inFlight.isEmpty();
        }
        return inFlight.size() < inFlightMax;
    }

    /** Counts a new call, even if the queue has no room for it. */
    void noteArrival(Call<?, ?> call) {
        if (waiting.isEmpty() && inFlight.isEmpty()) {
            overload.reset(call.calledAt);
        }
        overload.noteArrival();
    }

    /** Counts the end of one of the lane's requests. */
    void noteEnd(Batch batch, boolean isServed) {
        List<Call<?, ?>> own = batch.carried().stream().filter(call -> call.lane == this).toList();
        if (callClass == CallClass.NEW_WRITES && !own.isEmpty()) {
            overload.noteEnd(Threads.now(), own.get(0).calledAt, batch.startedAt, isServed ? own.size() : 0);
        }
    }

    /** Removes and returns as many of the oldest calls as fit in the next request. At least one call must wait. */
    List<Call<?, ?>> take() {
        List<Call<?, ?>> calls = new ArrayList<>();
        if (kind == null) {
            calls.add(waiting.pollFirst());
            return calls;
        }

        int eventsMax = eventsMax();
        int eventCount = 0;
        while (!waiting.isEmpty()) {
            eventCount += waiting.first().operation.part().eventCount();
            if (!calls.isEmpty() && eventCount > eventsMax) {
                break;
            }
            calls.add(waiting.pollFirst());
        }
        return calls;
    }
}
