package io.jangbu;

import java.net.URI;
import java.util.Map;

/**
 * An HTTP request that is about to be sent. It is unrelated to the attempt in {@link StepOptions}.
 *
 * @param node the node's URL, such as {@code https://seoul:7403}
 * @param method the request's method
 * @param path the request's path, without the query
 * @param number the attempt number within the request, starting at 1
 * @param headers an initially empty map; any headers that the hook adds before it returns are sent with this attempt
 */
public record Attempt(URI node, String method, String path, int number, Map<String, String> headers) {
    /** The hook for {@link Client.Builder#onAttempt}. It runs on the library's threads and must not block. */
    @FunctionalInterface
    public interface Hook {
        /** Observes an attempt. Returns what to call once when the attempt ends, or {@code null}. */
        OnEnd onAttempt(Attempt attempt);
    }

    /** A callback that is invoked when an attempt finishes. */
    @FunctionalInterface
    public interface OnEnd {
        /** Takes the HTTP status and {@code null}, or 0 and the error if there was no response. */
        void onEnd(int status, Throwable error);
    }
}
