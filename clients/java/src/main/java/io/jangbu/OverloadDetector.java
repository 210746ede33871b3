package io.jangbu;

import java.time.Duration;

/**
 * Detects a sustained overload of one lane of new writes, and says how the lane responds to it.
 *
 * <p>Time is divided into rounds. A round lasts at least {@code lateAfterMs}, and ends only with a request.
 * The lane has fallen behind in a round if all requests ended late, and clearly more calls have arrived than were
 * served.
 *
 * <p>A long wait alone is not an overload:
 * <ul>
 *   <li>A failover is one round, however long it takes. Afterwards, more calls are served than arrive.
 *   <li>A burst of calls soon stops arriving, however long it takes to serve them.
 *   <li>Callers that wait for their results make only as many calls as are served.
 * </ul>
 *
 * <p>All times are milliseconds on the clock of {@link Threads#now}. The reasons for the rules are in
 * docs/internals/decisions/0045-client-load-shedding.md.
 */
final class OverloadDetector {
    /** This time is more than a write takes across a continent. */
    private static final double LATE_AFTER_MS_MIN = 500;
    /** This ratio leaves a margin, because calls are served in batches. */
    private static final double ARRIVALS_PER_SERVED_MAX = 1.1;
    /** Waiting calls end early only after this many rounds of falling behind. */
    private static final int ROUNDS_BEFORE_SHEDDING = 4;
    /** A small batch is a full batch halved this many times: 32 steps instead of 127. */
    private static final int HALVINGS_SMALL = 2;
    /** While even small batches take twice {@code lateAfterMs}, they are halved further, down to 8 steps. */
    private static final int HALVINGS_MAX = 4;
    /** A backlog is kept if it can be served within the time limit divided by this number. */
    private static final double BACKLOG_DIVISOR = 3;
    /** Under overload, a call may wait in its lane for its time limit divided by this number. */
    private static final double WAIT_DIVISOR = 10;

    /** The least length of a round, and the time after which a call is late and a request is slow. */
    final double lateAfterMs;
    /** Whether even the last request that ended in time took more than a third of {@code lateAfterMs}. */
    private boolean wasStrained;
    /** In how many rounds in a row the lane has fallen behind. */
    private int roundsBehind;
    /** How often the size of a full batch is halved. */
    private int halvings;

    // These fields describe the time since a request last ended in time, up to the end of the last round.
    private double inTimeAt;
    private long arrivedTotal;
    private long servedTotal;

    // The remaining fields describe the current round.
    private double startedAt;
    private long arrivedCount;
    private long servedCount;
    private boolean hasShed;

    OverloadDetector(Duration attemptTimeout) {
        lateAfterMs = Math.max(LATE_AFTER_MS_MIN, attemptTimeout.toMillis() / 4.0);
    }

    void reset(double now) {
        roundsBehind = 0;
        halvings = 0;
        inTimeAt = now;
        arrivedTotal = 0;
        servedTotal = 0;
        startRound(now);
    }

    void noteArrival() {
        arrivedCount++;
    }

    /**
     * Records the end of a request that left its lane at {@code sentAt}, and whose oldest call was made at
     * {@code calledAt}.
     */
    void noteEnd(double now, double calledAt, double sentAt, int newlyServedCount) {
        double tookMs = now - sentAt;
        if (now - calledAt <= lateAfterMs) {
            wasStrained = tookMs > lateAfterMs / 3;
            reset(now);
            return;
        }
        servedCount += newlyServedCount;
        if (now - startedAt >= lateAfterMs) {
            // Shedding goes on until the queue is short, or the backlog would outlast the overload.
            boolean isBehind = hasShed || arrivedCount > ARRIVALS_PER_SERVED_MAX * servedCount;
            roundsBehind = isBehind ? roundsBehind + 1 : 0;
            arrivedTotal += arrivedCount;
            servedTotal += servedCount;
            startRound(now);
        }
        resizeBatches(tookMs);
    }

    /** Batches shrink long before calls end early, because the full batches of many clients would time out. */
    private void resizeBatches(double tookMs) {
        // A single round may be a failover, but only an overload slows requests down before they are late.
        boolean isOverloaded = roundsBehind > 1 || (roundsBehind == 1 && wasStrained);
        // If requests are fast, the limit is the distance or the client, and small batches would only lower the rate.
        boolean isSlow = tookMs > lateAfterMs;
        if (!isOverloaded || !isSlow) {
            halvings = Math.max(0, halvings - 1);
        } else if (halvings < HALVINGS_SMALL) {
            halvings = HALVINGS_SMALL;
        } else if (tookMs > 2 * lateAfterMs) {
            halvings = Math.min(HALVINGS_MAX, halvings + 1);
        }
    }

    /** Returns whether batches are small now. */
    boolean hasShrunk() {
        return halvings > 0;
    }

    /** Returns the most events of the next batch, given the size of a full batch. */
    int batchSize(int fullSize) {
        int size = fullSize;
        for (int count = 0; count < halvings; count++) {
            size = (size + 1) / 2;
        }
        return size;
    }

    /** Returns whether a waiting call must end now. If so, the current round counts as fallen behind. */
    boolean sheds(double now, Call<?, ?> call) {
        double timeoutMs = call.timeout.toMillis();
        if (!isSustained(timeoutMs) || now - call.calledAt <= timeoutMs / WAIT_DIVISOR) {
            return false;
        }
        hasShed = true;
        return true;
    }

    /** Returns whether the overload is so long and so large that calls with this time limit must fail. */
    private boolean isSustained(double timeoutMs) {
        double lateForMs = startedAt - inTimeAt;
        // A busy client takes seconds to make a burst of calls, and serves few of them meanwhile.
        if (roundsBehind < ROUNDS_BEFORE_SHEDDING || lateForMs < timeoutMs / 2) {
            return false;
        }
        // A large backlog would delay the recovery, because new calls wait behind it.
        long backlogCount = arrivedTotal - servedTotal;
        double servedPerMs = servedTotal / lateForMs;
        return backlogCount > servedPerMs * timeoutMs / BACKLOG_DIVISOR;
    }

    private void startRound(double now) {
        startedAt = now;
        arrivedCount = 0;
        servedCount = 0;
        hasShed = false;
    }
}
