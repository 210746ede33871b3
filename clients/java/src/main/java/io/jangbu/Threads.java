package io.jangbu;

import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;

/**
 * The daemon threads of all clients, which end after a minute without work. The JDK's common pool isn't used: the
 * application may block it.
 */
final class Threads {
    static final Executor POOL = Executors.newCachedThreadPool(Threads::daemon);
    /** Runs the tasks of the JDK's HTTP clients, so that a discarded client leaves no idle threads of its own. */
    static final Executor HTTP = Executors.newCachedThreadPool(Threads::daemon);

    /** The pause after a thread failed to start: short beside a call's timeout. */
    private static final double START_PAUSE_MS = 50;
    private static final ScheduledThreadPoolExecutor TIMER = new ScheduledThreadPoolExecutor(1, Threads::daemon);
    private static final Queue<Runnable> CALLBACKS = new ConcurrentLinkedQueue<>();
    /** Whether a thread was asked to run callbacks, and hasn't begun. */
    private static final AtomicBoolean IS_WAKING = new AtomicBoolean();

    static {
        TIMER.setRemoveOnCancelPolicy(true);
        TIMER.setKeepAliveTime(1, TimeUnit.MINUTES);
        TIMER.allowCoreThreadTimeOut(true);
    }

    private Threads() {}

    /** Returns the time of a monotonic clock, in milliseconds. */
    static double now() {
        return System.nanoTime() / 1e6;
    }

    /** Schedules a task that doesn't block. */
    static Future<?> after(double milliseconds, Runnable task) {
        return TIMER.schedule(task, (long) (milliseconds * 1e3), TimeUnit.MICROSECONDS);
    }

    /**
     * Runs the application's code, which may block. One thread runs many callbacks, and wakes a spare before each: so
     * none waits for another, and a batch of 1,000 doesn't start 1,000 threads.
     */
    static void callback(Runnable callback) {
        CALLBACKS.add(callback);
        wake();
    }

    private static void wake() {
        if (!CALLBACKS.isEmpty() && IS_WAKING.compareAndSet(false, true)) {
            startSpare();
        }
    }

    /** Asks for one more thread that runs callbacks. If none can be started, tries again after a pause. */
    private static void startSpare() {
        try {
            POOL.execute(Threads::runCallbacks);
        } catch (OutOfMemoryError noThread) {
            after(START_PAUSE_MS, Threads::startSpare);
        }
    }

    private static void runCallbacks() {
        IS_WAKING.set(false);
        for (Runnable callback = CALLBACKS.poll(); callback != null; callback = CALLBACKS.poll()) {
            wake();
            callback.run();
            Thread.interrupted(); // clears a callback's interrupt, which isn't meant for the next callback
        }
    }

    private static Thread daemon(Runnable task) {
        boolean inheritsThreadLocals = false;
        Thread thread = new Thread(null, task, "jangbu", 0, inheritsThreadLocals);
        thread.setDaemon(true);
        return thread;
    }
}
