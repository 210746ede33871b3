package io.jangbu;

import java.util.concurrent.Executor;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Carries the application's thread-local context into the library's threads: see {@link Client.Builder#context}.
 *
 * <p>The executors that it returns run a task at once, in the calling thread, even if the application's functions fail.
 */
record CallerContext<C>(Supplier<C> current, C empty, Function<C, AutoCloseable> enter) {
    static final CallerContext<Object> NONE = new CallerContext<>(() -> null, null, context -> null);

    /** Returns an executor with the context that the calling thread has now. */
    Executor capture() {
        try {
            C captured = current.get();
            return task -> runIn(captured, task);
        } catch (Throwable error) {
            Observation.warn("failed to read the caller's context, so the call runs without a context", error);
            return withoutCaller();
        }
    }

    /** Returns an executor with the empty context. An agent may have given a pool's thread any caller's context. */
    Executor withoutCaller() {
        return task -> runIn(empty, task);
    }

    private void runIn(C context, Runnable task) {
        AutoCloseable scope = null;
        try {
            scope = enter.apply(context);
        } catch (Throwable error) {
            Observation.warn("failed to enter the caller's context", error);
        }
        try {
            task.run();
        } finally {
            leave(scope);
        }
    }

    private static void leave(AutoCloseable scope) {
        try {
            if (scope != null) {
                scope.close();
            }
        } catch (Throwable error) {
            Observation.warn("failed to exit the caller's context", error);
        }
    }
}
