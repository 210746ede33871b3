package io.jangbu;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.concurrent.Executor;
import java.util.concurrent.FutureTask;
import javax.net.ssl.SSLContext;

/**
 * The connections to one node.
 *
 * <p>The JDK can't close single connections of an {@link HttpClient}. So {@link #discard} replaces the whole client,
 * and the old client is shut down when its last request has ended.
 */
final class Connections {
    /** The time limit of a warm-up request. It is well above the 10 s that a node allows for a handshake. */
    private static final long WARM_UP_MAX_MS = 30_000;

    private final TlsSource tls;
    private final String host;
    private final Duration attemptTimeout;
    /** The pool for new requests, or {@code null} until a request needs one. */
    private Pool current;
    private boolean isClosed;

    Connections(TlsSource tls, String host, Duration attemptTimeout) {
        this.tls = tls;
        this.host = host;
        this.attemptTimeout = attemptTimeout;
    }

    /** Makes the pool and its thread now, so that the next request needn't. Opens no connection. */
    synchronized void prepare() {
        SSLContext context = tls.current();
        // A connection keeps the certificate that it began with, so the pool is replaced when the files change.
        if (current != null && current.tls != context) {
            retireCurrent();
        }
        if (current == null) {
            current = new Pool(context, host, attemptTimeout);
        }
    }

    /** Returns the pool for one request. The caller must {@link #release} it. */
    synchronized Pool acquire() {
        prepare();
        current.requestCount++;
        return current;
    }

    /** Ends a request's use of the pool. */
    synchronized void release(Pool pool) {
        if (isClosed) {
            discard(pool);
        }
        pool.requestCount--;
        if (pool != current && pool.requestCount == 0) {
            pool.shutDown();
        }
    }

    /** Keeps all later requests off the connections of a pool that the caller has acquired. */
    synchronized void discard(Pool pool) {
        if (pool == current) {
            current = null;
        }
    }

    /** Closes the connections, as soon as no request uses them. */
    synchronized void close() {
        isClosed = true;
        retireCurrent();
    }

    private void retireCurrent() {
        if (current != null && current.requestCount == 0) {
            current.shutDown();
        }
        current = null;
    }

    /** An HTTP client of the JDK, with its connections. */
    static final class Pool {
        final HttpClient http;
        final SSLContext tls;
        private int requestCount;
        private final SelectorTracker selector = new SelectorTracker();
        /** The latest warm-up request, or {@code null}. */
        private FutureTask<Integer> warmUp;
        /** When a warm-up last succeeded, as a time of {@link Threads#now}. */
        private volatile double warmedUpAt = Double.NEGATIVE_INFINITY;

        private Pool(SSLContext tls, String host, Duration attemptTimeout) {
            this.tls = tls;
            http = HttpClient.newBuilder()
                    // With HTTP/2, a connection that hangs would hold up all calls.
                    .version(HttpClient.Version.HTTP_1_1)
                    // An attempt gives up earlier. This limit closes a stalled connection that is still open then.
                    .connectTimeout(attemptTimeout.plusMillis(WARM_UP_MAX_MS))
                    // The JVM's proxy settings are meant for other systems, and would otherwise apply to nodes too.
                    .proxy(HttpClient.Builder.NO_PROXY)
                    .sslContext(NamedTls.forHost(tls, host))
                    .executor(selector)
                    .build();
        }

        /**
         * Opens a connection in the background, for a node whose handshake takes longer than an attempt. The JDK keeps
         * a connection only after a response, so this requests the API's index, which changes nothing.
         */
        synchronized void warmUp(Addresses addresses, double attemptStartedAt) {
            boolean isRunning = warmUp != null && !warmUp.isDone();
            // If a connection was opened during the attempt, another request would only take it away from the retry.
            if (isRunning || warmedUpAt > attemptStartedAt) {
                return;
            }
            FutureTask<Integer> task = new FutureTask<>(() -> requestIndex(addresses));
            try {
                Threads.after(WARM_UP_MAX_MS, () -> task.cancel(true));
                Threads.HTTP.execute(task);
                warmUp = task;
            } catch (OutOfMemoryError noThread) {
                // The next attempt that times out tries again.
            }
        }

        private Integer requestIndex(Addresses addresses) throws Exception {
            URI index = addresses.choose(Threads.now() + WARM_UP_MAX_MS).resolve("/v1/");
            int status = http.send(HttpRequest.newBuilder(index).build(), BodyHandlers.discarding()).statusCode();
            warmedUpAt = Threads.now();
            return status;
        }

        private void shutDown() {
            try {
                HttpClient.class.getMethod("shutdownNow").invoke(http);
            } catch (ReflectiveOperationException beforeJava21) {
                selector.interrupt();
            }
        }
    }

    /**
     * The executor of an HTTP client, which remembers the client's selector thread. Before Java 21, only an interrupt
     * of that thread closes the connections sooner than the garbage collector does.
     */
    private static final class SelectorTracker implements Executor {
        private volatile Thread thread;

        @Override
        public void execute(Runnable task) {
            if (thread == null && Thread.currentThread().getName().endsWith("-SelectorManager")) {
                thread = Thread.currentThread();
            }
            Threads.HTTP.execute(task);
        }

        void interrupt() {
            if (thread != null) {
                thread.interrupt();
            }
        }
    }
}
