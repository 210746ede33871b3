package io.jangbu;

import java.lang.System.Logger.Level;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * What the application's hook has returned for one attempt.
 *
 * <p>Invariant: neither an exception of the hook nor a header from it changes a call's outcome.
 */
final class Observation {
    /** A node or a proxy refuses a request whose head is too large, so the hook's headers have these bounds. */
    private static final int HEADERS_MAX = 32;
    private static final int HEADER_BYTES_MAX = 8000;
    private static final Pattern NAME = Pattern.compile("[A-Za-z0-9!#$%&'*+.^_`|~-]+");
    private static final Pattern VALUE = Pattern.compile("[\\t -~]*");
    /** These headers decide who the caller is, or how a request and its response are read. */
    private static final Pattern RESERVED = Pattern.compile(
            "(?i)accept|accept-encoding|authorization|connection|expect|host|keep-alive|te|trailer|transfer-encoding"
                    + "|upgrade|range|(content|if|jangbu|proxy)-.*");

    Map<String, String> headers = Map.of();
    private Attempt.OnEnd onEnd;

    /** Calls the hook, and keeps its headers if all of them are usable. */
    void begin(Attempt.Hook hook, Attempt attempt) {
        try {
            onEnd = hook.onAttempt(attempt);
            Map<String, String> added = new LinkedHashMap<>(attempt.headers());
            check(added);
            headers = added;
        } catch (Throwable error) {
            warn("onAttempt failed, so the request is sent without the hook's headers", error);
        }
        Thread.interrupted(); // clears the hook's interrupt, which would end the attempt
    }

    /** Reports the attempt's end. Only the first call has an effect. */
    void end(int status, Throwable cause) {
        Attempt.OnEnd pending = onEnd;
        if (pending == null) {
            return;
        }
        onEnd = null;
        try {
            pending.onEnd(status, cause);
        } catch (Throwable error) {
            warn("the callback returned by onAttempt failed", error);
        }
    }

    /** Logs a failure of the application's code. */
    static void warn(String message, Throwable error) {
        System.getLogger("io.jangbu").log(Level.WARNING, message, error);
    }

    /** Throws if a header is unusable. The message has no header's value, which may be a secret. */
    private static void check(Map<String, String> headers) {
        int count = 0;
        int bytes = 0;
        for (Map.Entry<String, String> header : headers.entrySet()) {
            String name = header.getKey();
            String value = header.getValue();
            if (name == null || value == null || !NAME.matcher(name).matches() || !VALUE.matcher(value).matches()) {
                throw unusable(name, "is malformed");
            }
            if (RESERVED.matcher(name).matches()) {
                throw unusable(name, "is reserved by the client library");
            }
            count++;
            bytes += (name + ": " + value + "\r\n").length();
            if (count > HEADERS_MAX || bytes > HEADER_BYTES_MAX) {
                String limit = HEADERS_MAX + " headers or " + HEADER_BYTES_MAX + " bytes";
                throw unusable(name, "exceeds the limit of " + limit);
            }
        }
    }

    private static IllegalArgumentException unusable(String name, String why) {
        return new IllegalArgumentException("the header " + Json.write(String.valueOf(name)) + " " + why);
    }
}
