package io.jangbu;

import io.jangbu.Operation.CallClass;
import io.jangbu.Operation.Kind;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.NavigableSet;
import java.util.Set;
import java.util.TreeSet;

/** The queue of the calls of one class and one kind, with their requests. The {@link Batcher}'s lock guards it. */
final class Lane {
    /** The most events of a batch: its body stays far below a node's 4 MiB. */
    private static final int BATCH_EVENTS_MAX = 1_000;
    /**
     * The number of batches of a backlog, of which the last takes the oldest calls. Otherwise, workers that call again
     * after each result would overtake the other workers indefinitely.
     */
    private static final int OLDEST_FIRST_INTERVAL = 8;

    final CallClass callClass;
    /** The kind of the lane's batches, or {@code null} if each call is sent alone. */
    final Kind kind;
    /** The calls that wait, the oldest first. */
    final TreeSet<Call<?, ?>> waiting = new TreeSet<>(Comparator.comparingLong(call -> call.number));
    /** The requests that count towards the lane's own limit. */
    final Set<Batch> inFlight = new HashSet<>();
    /** The paused requests whose pause is over, and which wait for a connection. */
    final Set<Batch> due = new LinkedHashSet<>();
    private final int inFlightMax;
    /** The number of consecutive batches that left calls in the lane. */
    private int backlogBatchCount;

    Lane(CallClass callClass, Kind kind, int inFlightMax) {
        this.callClass = callClass;
        this.kind = kind;
        this.inFlightMax = inFlightMax;
    }

    boolean isUrgent() {
        return callClass == CallClass.URGENT_WRITES;
    }

    boolean isMixable() {
        return kind != null && kind.isMixable();
    }

    /** Returns the most events of a batch. The lane must have a kind. */
    int eventsMax() {
        return kind.hasSteps() ? StepOperations.STEPS_MAX : BATCH_EVENTS_MAX;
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

    /** Returns whether the lane's own limit allows another request. */
    boolean hasRoom() {
        return inFlight.size() < inFlightMax;
    }

    /**
     * Returns whether the lane gets a free connection before the other lane. The lane with fewer requests in flight
     * goes first, so that the backlog of one lane can't keep another lane's calls waiting until they are refused.
     */
    boolean precedes(Lane other) {
        if (inFlight.size() != other.inFlight.size()) {
            return inFlight.size() < other.inFlight.size();
        }
        return waiting.first().number < other.waiting.first().number;
    }

    /** Removes and returns the calls of the next request, in their order of arrival. At least one call must wait. */
    List<Call<?, ?>> take() {
        List<Call<?, ?>> calls = new ArrayList<>();
        if (kind == null) {
            calls.add(waiting.pollFirst());
            return calls;
        }

        boolean takesNewest = !isUrgent() && (backlogBatchCount + 1) % OLDEST_FIRST_INTERVAL != 0;
        NavigableSet<Call<?, ?>> candidates = takesNewest ? waiting.descendingSet() : waiting;
        int eventsMax = eventsMax();
        int eventCount = 0;
        while (!candidates.isEmpty()) {
            eventCount += candidates.first().operation.part().eventCount();
            if (!calls.isEmpty() && eventCount > eventsMax) {
                break;
            }
            calls.add(candidates.pollFirst());
        }
        if (takesNewest) {
            Collections.reverse(calls);
        }
        backlogBatchCount = waiting.isEmpty() ? 0 : backlogBatchCount + 1;
        return calls;
    }
}
