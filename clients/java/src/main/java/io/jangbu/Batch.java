package io.jangbu;

import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.math.BigInteger;
import java.net.URI;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;

/**
 * The calls that one request carries. Joins their events, and divides the response among them.
 *
 * <p>A batch is sealed only when there is a connection. A call that has ended by then is never sent.
 */
final class Batch {
    /** A request is never late before this time, which is longer than a write takes across a continent. */
    private static final double LATE_AFTER_MS_MIN = 500;

    /** When the calls left their lane, on the clock of {@link Threads#now}. */
    private final double startedAt = Threads.now();
    /** Whether the request started with several calls. */
    final boolean isShared;
    /** The least urgent lane of the calls. */
    private final Lane lane;
    /** Only the request's thread replaces this list, and it holds the batcher's lock meanwhile. */
    private List<Call<?, ?>> calls;
    private final Retries retries;
    /** How often the application's hook was called. Only the request's thread uses this count. */
    private int observedCount;
    /** The batcher's lock guards the fields below, so that no call ends while the batch is being sealed. */
    private final Batcher batcher;
    /** The calls whose events are in the request, in order. */
    private List<Call<?, ?>> carried;
    /** The request of the carried calls, or {@code null} until it is needed. Its method and path never change. */
    private Request<? extends List<?>> request;
    /** How often the request was sent, without the times that a node refused it for its cluster id. */
    private int sentCount;
    /** When the request's last pause was over, on the clock of {@link Threads#now}. */
    double dueAt;

    Batch(List<Call<?, ?>> calls, Retries retries, Batcher batcher) {
        this.calls = calls;
        this.retries = retries;
        this.batcher = batcher;
        isShared = calls.size() > 1;
        lane = calls.get(calls.size() - 1).lane;
        carried = calls;
    }

    List<Call<?, ?>> calls() {
        return calls;
    }

    Retries retries() {
        return retries;
    }

    /** Sends the request. Blocks until the response, a pause or the calls' latest deadline. */
    List<?> send() throws Failed {
        Call<?, ?> latest = Collections.max(calls, Comparator.comparingDouble(call -> call.endsAt));
        return retries.send(request(), this, latest.endsAt, latest.timeout);
    }

    /** Calls the application's hook, if there is one, for the request's next exchange. */
    Observation observe(URI node, Request<?> planned) {
        Observation observed = new Observation();
        Attempt.Hook hook = batcher.settings.onAttempt();
        if (hook != null) {
            observedCount++;
            String path = planned.path().split("\\?")[0];
            observed.begin(hook, new Attempt(node, planned.method(), path, observedCount, new LinkedHashMap<>()));
        }
        return observed;
    }

    /** Returns what to send now, or {@code null} if all calls have ended. The first time, drops the ended ones. */
    Request<? extends List<?>> seal() {
        synchronized (batcher) {
            List<Call<?, ?>> open = new ArrayList<>(carried);
            open.removeIf(call -> call.outcome.isDone());
            if (open.isEmpty()) {
                return null;
            }
            if (sentCount == 0 && open.size() < carried.size()) {
                carried = open;
                request = null; // `request()` makes it again, without the ended calls
            }
            sentCount++;
            return request();
        }
    }

    /** Takes back the last {@link #seal}, because the node has refused the request for its cluster id. */
    void unseal() {
        synchronized (batcher) {
            sentCount--;
        }
    }

    void noteFailure(JangbuException error) {
        batcher.noteFailure(this, error);
    }

    /** Returns whether the request has taken long enough to put the client under pressure. */
    boolean isLate() {
        double lateAfterMs = Math.max(LATE_AFTER_MS_MIN, batcher.settings.attemptTimeout().toMillis() / 4.0);
        return Threads.now() - startedAt > lateAfterMs;
    }

    /** Removes and returns the calls of more urgent lanes. The other calls get a new request. Needs the lock. */
    List<Call<?, ?>> unmix() {
        List<Call<?, ?>> urgentCalls = calls.stream().filter(call -> call.lane != lane).toList();
        if (urgentCalls.isEmpty()) {
            return urgentCalls;
        }
        for (Call<?, ?> call : calls) {
            call.inDoubt |= retries.inDoubt;
        }
        calls = calls.stream().filter(call -> call.lane == lane).toList();
        carried = calls;
        request = null;
        sentCount = 0;
        return urgentCalls;
    }

    /** Returns whether the request was sent, and so may be sent again with the events of a call that ends now. */
    boolean isSent() {
        synchronized (batcher) {
            return sentCount > 0;
        }
    }

    /** Records the error of an attempt whose outcome is unknown, which {@code OutcomeUnknown} quotes. */
    void noteDoubt(JangbuException error) {
        for (Call<?, ?> call : calls) {
            call.doubt = error;
        }
    }

    /** Records that a node belongs to another cluster, for the error of each call that ends without a result. */
    void noteWrongCluster(String message) {
        for (Call<?, ?> call : calls) {
            call.wrongCluster = message;
        }
    }

    /** Returns the request of the carried calls. A single call is sent as if unbatched. */
    private Request<? extends List<?>> request() {
        synchronized (batcher) {
            if (request == null && !isShared) {
                request = calls.get(0).operation.request();
            } else if (request == null) {
                request = joined(batcher.reads);
            }
            return request;
        }
    }

    private Request<? extends List<?>> joined(Reads reads) {
        List<Part> parts = carried.stream().map(call -> call.operation.part()).toList();
        String json = parts.stream().map(Part::json).collect(Collectors.joining(","));
        List<BigInteger> ids = parts.stream().flatMap(part -> part.ids().stream()).toList();
        return switch (kind()) {
            case CAPTURES_AND_VOIDS, OTHER_URGENT_STEPS, PAYMENTS_AND_HOLDS, REFUNDS ->
                    StepOperations.post(parts.stream().flatMap(part -> part.steps().stream()).toList(), json);
            case TRANSFERS -> Writes.post("transfers", ids, json);
            case ACCOUNT_LOOKUPS -> reads.lookup("accounts", Account.class, ids, json);
        };
    }

    /**
     * Returns each carried call's own records of the response. The results of writes are assigned by position,
     * because two calls may have the same id. Accounts are assigned by id.
     */
    Map<Call<?, ?>, List<?>> divide(List<?> records) {
        Map<Call<?, ?>, List<?>> own = new HashMap<>();
        if (!isShared) {
            own.put(calls.get(0), records);
        } else if (kind() != Kind.ACCOUNT_LOOKUPS) {
            int from = 0;
            for (Call<?, ?> call : carried) {
                int count = call.operation.part().eventCount();
                own.put(call, List.copyOf(records.subList(from, from + count)));
                from += count;
            }
        } else {
            Map<BigInteger, Object> found = new HashMap<>();
            records.forEach(account -> found.put(((Account) account).id(), account));
            for (Call<?, ?> call : carried) {
                List<BigInteger> ids = call.operation.part().ids();
                own.put(call, ids.stream().map(found::get).filter(Objects::nonNull).toList());
            }
        }
        return own;
    }

    Lane lane() {
        return lane;
    }

    private Kind kind() {
        return calls.get(0).operation.part().kind();
    }
}
