package io.jangbu;

import java.util.concurrent.atomic.AtomicReference;

/**
 * The id of the one cluster that a client uses. Each request names it, and a node of another cluster does nothing. It
 * is set once: by the application, or else by the first node that reports one. Thread-safe.
 */
final class ClusterId {
    /** What a request names until the client knows its cluster. Every node refuses it, and reports its cluster's id. */
    static final String UNKNOWN = "unknown";

    private final AtomicReference<String> id = new AtomicReference<>();

    /** {@code setting} is {@code null} if the application has chosen no cluster. */
    ClusterId(String setting) {
        id.set(setting);
    }

    static boolean isValid(String text) {
        return text != null && text.matches("[0-9a-f]{32}");
    }

    /** Returns the id, or {@link #UNKNOWN}. */
    String get() {
        String known = id.get();
        return known == null ? UNKNOWN : known;
    }

    /** Sets the id, unless it is set. */
    void learn(String reported) {
        id.compareAndSet(null, reported);
    }
}
