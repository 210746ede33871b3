package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.time.Duration;

/**
 * The settings of a client: a copy, as its {@link Client.Builder} may be changed for another client. A record prints
 * its fields, so credentials don't belong here.
 *
 * @param clusterId the cluster's id, or {@code null} if the client can only read
 */
record Settings(
        String clusterId, Duration attemptTimeout, String read, boolean batching, int batchesMax, int connectionsMax,
        int queueMax, Attempt.Hook onAttempt, CallerContext<?> context) {

    static Duration positive(String name, Duration duration) {
        if (duration.toMillis() < 1) {
            throw new InvalidRequest(name, "must be at least 1 ms");
        }
        return duration;
    }

    static int atLeast(int least, String name, int count) {
        if (count < least) {
            throw new InvalidRequest(name, "must be at least " + least);
        }
        return count;
    }
}
