package io.jangbu;

import java.io.IOException;
import java.net.InetAddress;
import java.net.SocketTimeoutException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Remembers a name's addresses, so that a slow or failed DNS server doesn't prevent a request. Thread-safe. */
final class Resolver {
    /** A lookup counts as slow after this time, which is ample for the JVM's cache or a healthy DNS server. */
    private static final double SLOW_AFTER_MS = 200;

    /** A name's addresses. {@code isFresh} means that a lookup has just succeeded, and wasn't slow. */
    record Result(List<InetAddress> addresses, boolean isFresh) {}

    private record Lookup(FutureTask<List<InetAddress>> task, double slowAt) {}

    private final Callable<InetAddress[]> system;
    private Lookup latest;
    /** The result of the last lookup that succeeded, or {@code null}. */
    private volatile List<InetAddress> known;

    /** {@code system} looks the name up, and may block. */
    Resolver(Callable<InetAddress[]> system) {
        this.system = system;
    }

    /** Starts a lookup, so that the next request needs no DNS server. Doesn't block. */
    void prepare() {
        refresh();
    }

    /**
     * Looks the name up. If that is slow or fails, returns the last addresses. Without any, blocks until {@code endsAt}
     * at most, a time of {@link Threads#now}. The lookup then continues in the background.
     */
    Result resolve(double endsAt) throws IOException {
        Lookup lookup = refresh();
        double waitEndsAt = known == null ? endsAt : Math.min(endsAt, lookup.slowAt());
        IOException failure;
        try {
            List<InetAddress> found = lookup.task().get((long) (waitEndsAt - Threads.now()), TimeUnit.MILLISECONDS);
            return new Result(found, Threads.now() < lookup.slowAt());
        } catch (ExecutionException failed) {
            failure = new IOException(failed.getCause());
        } catch (TimeoutException | InterruptedException late) {
            failure = new SocketTimeoutException("the DNS lookup timed out");
        }
        if (known == null) {
            throw failure;
        }
        return new Result(known, false);
    }

    /** Returns the running lookup, and starts one if there is none. */
    private synchronized Lookup refresh() {
        if (latest == null || latest.task().isDone()) {
            FutureTask<List<InetAddress>> task = new FutureTask<>(this::lookUp);
            try {
                Threads.HTTP.execute(task);
            } catch (OutOfMemoryError noThread) {
                task.run();
            }
            latest = new Lookup(task, Threads.now() + SLOW_AFTER_MS);
        }
        return latest;
    }

    private List<InetAddress> lookUp() throws Exception {
        InetAddress[] found = system.call();
        known = List.of(found);
        return known;
    }
}
