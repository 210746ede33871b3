package io.jangbu;

import static io.jangbu.Request.check;

import io.jangbu.Connections.Pool;
import io.jangbu.Failed.Why;
import io.jangbu.JangbuException.HistoryChanged;
import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.NotAllowed;
import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URISyntaxException;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.stream.Stream;
import javax.net.ssl.SSLException;

/** A node's address. Makes one attempt of a request there, and classifies the response. */
final class Node {
    private static final String TOO_LARGE_FOR_PROXY =
            "is too large for a proxy (HTTP 413): send smaller requests with the same ids, or raise the proxy's limit";

    enum Role { VOTER, READ_REPLICA }

    final URI uri;
    private final Role role;
    private final Addresses addresses;
    private final Connections connections;
    private final TlsSource tls;
    private final TokenSource token;
    /** The cluster that each request names, or {@code null} if the client has none. */
    private final String clusterId;
    /** The longest wait for a connection. It is shorter than an attempt, so that some time is left for the response. */
    private final double connectLimitMs;
    /** Other nodes are preferred until this time of {@link Threads#now}. It is 0 while the node works. */
    volatile double avoidedUntil;

    Node(Role role, String address, TlsSource tls, Duration attemptTimeout, TokenSource token, String clusterId) {
        this.role = role;
        uri = parse(role == Role.VOTER ? "nodes" : "readEndpoints", address);
        this.tls = tls;
        this.token = token;
        this.clusterId = clusterId;
        if (token.current() != null && uri.getScheme().equals("http")) {
            throw new InvalidRequest(token.setting, "would be sent in plain text: use https");
        }
        connectLimitMs = attemptTimeout.toMillis() * 0.9;
        addresses = new Addresses(uri);
        connections = new Connections(tls, uri.getHost(), attemptTimeout);
        if (role == Role.VOTER) {
            addresses.prepare();
            connections.prepare();
        }
    }

    void close() {
        connections.close();
    }

    private static URI parse(String setting, String address) {
        String text = address.contains("://") ? address : "https://" + address;
        String message = "\"" + address + "\" must be host:port or https://host:port (a node's listen.api)";
        try {
            URI uri = new URI(text).parseServerAuthority();
            if (text.matches("https?://[^/@?#]+/?") && uri.getPort() > 0 && uri.getPort() <= 65_535) {
                return URI.create(uri.getScheme() + "://" + uri.getRawAuthority());
            }
        } catch (URISyntaxException error) {
            message += ": " + error.getReason();
        }
        throw new InvalidRequest(setting, message);
    }

    /**
     * Sends the batch: again if there is a new credential. {@code request} gives the method and the path.
     * Blocks until the response, for {@code limit} milliseconds, or until {@code abandoned} completes.
     * A silence of less than {@code fairLimit} milliseconds says nothing about the connections.
     */
    List<?> attempt(Request<?> request, Batch batch, double limit, double fairLimit, CompletableFuture<?> abandoned)
            throws Failed {
        double startedAt = Threads.now();
        double endsAt = startedAt + limit;
        double overdueAt = Threads.now() + request.poll().toMillis() + fairLimit;
        while (true) {
            String sentToken = token.current();
            Pool pool = connections.acquire();
            Observation observed = batch.observe(uri, request);
            try {
                return exchange(pool.http, request, batch, sentToken, observed, endsAt, abandoned);
            } catch (Failed failed) {
                // The error's own message would claim that nothing was done.
                observed.end(0, new IOException(failed.error.detail, failed.error.getCause()));
                if (!failed.hasReachedNode() || failed.inDoubt()) {
                    addresses.forget();
                }
                if (failed.why == Why.NO_CONNECTION_IN_TIME && uri.getScheme().equals("https")) {
                    pool.warmUp(addresses, startedAt);
                }
                boolean hasNewCredential = failed.isUnauthenticated()
                        && (!Objects.equals(token.reload(), sentToken) || tls.reload() != pool.tls);
                if (hasNewCredential && role == Role.VOTER) {
                    continue;
                }
                // What has ended one connection, such as a NAT's failover, has probably ended the idle ones too.
                if (failed.why == Why.BAD_CONNECTION || (failed.why == Why.SILENT && Threads.now() >= overdueAt)) {
                    connections.discard(pool);
                }
                throw failed;
            } catch (WrongCluster refused) {
                batch.unseal();
                if (role == Role.VOTER) {
                    batch.noteWrongCluster(uri.getAuthority() + ": " + refused.getMessage());
                }
                throw unavailable(Why.NOT_DONE, refused.getMessage(), null);
            } catch (RuntimeException | Error unexpected) {
                observed.end(0, unexpected);
                throw unexpected;
            } finally {
                connections.release(pool);
            }
        }
    }

    /** Sends the batch once. */
    private List<?> exchange(
            HttpClient http, Request<?> request, Batch batch, String sentToken,
            Observation observed, double endsAt, CompletableFuture<?> abandoned) throws Failed, WrongCluster {
        URI reachable = chooseAddress(endsAt);
        double limit = endsAt - Threads.now();
        Body body = new Body(batch);
        String requestId = Long.toHexString(ThreadLocalRandom.current().nextLong());
        HttpRequest.Builder builder = HttpRequest.newBuilder(reachable.resolve(pathWithTimeout(request, limit)))
                .method(request.method(), body)
                .header("Accept", "application/json")
                .header("Content-Type", "application/json")
                .header("jangbu-request-id", requestId);
        if (clusterId != null) {
            builder.header("jangbu-cluster-id", clusterId);
        }
        if (sentToken != null) {
            builder.header("Authorization", "Bearer " + sentToken);
        }
        observed.headers.forEach(builder::header);

        HttpResponse<String> response = send(http, builder.build(), body, limit, abandoned);
        Request<? extends List<?>> sent = body.sent();
        if (sent == null) {
            throw unavailable(Why.NO_CONNECTION, "the node responded before the request was sent", null);
        }
        // A proxy's own response has no request id.
        String echoedId = response.headers().firstValue("jangbu-request-id").orElse(requestId);
        if (!echoedId.equals(requestId)) {
            throw unavailable(Why.BAD_CONNECTION, "no response: received the response to a different request", null);
        }
        observed.end(response.statusCode(), null);
        return recordsOf(response, sent);
    }

    private URI chooseAddress(double endsAt) throws Failed {
        try {
            return addresses.choose(endsAt);
        } catch (SocketTimeoutException late) {
            throw unavailable(Why.NO_CONNECTION_IN_TIME, "timed out connecting", null);
        } catch (IOException cause) {
            throw unavailable(Why.NO_CONNECTION, "failed to connect: " + cause, cause);
        }
    }

    /** Returns the request's path, with the node's timeout unless the request is a long poll. */
    private static String pathWithTimeout(Request<?> request, double limit) {
        if (request.isLongPoll()) {
            return request.path();
        }
        // The node gives up a little earlier, so that its response arrives: it knows whether anything was done.
        long timeoutMs = Math.max(1, (long) (limit * 0.9));
        String separator = request.path().contains("?") ? "&" : "?";
        return request.path() + separator + "timeout=" + timeoutMs + "ms";
    }

    /** Returns the records in a response. Throws if it is an error, or isn't a node's response to {@code sent}. */
    private List<?> recordsOf(HttpResponse<String> response, Request<? extends List<?>> sent)
            throws Failed, WrongCluster {
        String type = response.headers().firstValue("Content-Type").orElse("").split(";")[0];
        int status = response.statusCode();
        try {
            @SuppressWarnings("unchecked")
            Map<String, Object> json = (Map<String, Object>) Objects.requireNonNull(Json.parse(response.body()));
            // A 409 or 422 with results means that every event or step was refused.
            boolean isRefusedList = (status == 409 || status == 422) && json.containsKey("results");
            if (status == 200 || status == 201 || isRefusedList) {
                return sent.parse().apply(json);
            }
            boolean isRefusal = "not_by_this_call".equals(json.get("done"));
            check(!isRefusal || !sent.isListOfSteps(), "the refusal has no results");
            // The problem of a refused step is also the step's result, whose status is in `reason`.
            if (sent.isStep() && isRefusal) {
                json.put("status", json.get("reason"));
                return sent.parse().apply(json);
            }
            check(Objects.equals(json.get("transaction_id"), sent.transactionId()),
                    "the error belongs to a different request");
            boolean hasOwnId = sent.hasAccountName() || Objects.equals(json.get("id"), sent.idInPath());
            check(hasOwnId, "the error belongs to a different request");
            Failed failed = failure(status, type, json);
            // The node has read its state, and the record isn't there. Any other 404 may be a proxy's.
            if (status == 404 && json.containsKey("read_at") && sent.absent() != null) {
                return sent.absent().apply(json);
            }
            throw failed;
        } catch (IllegalArgumentException | ClassCastException | NullPointerException cause) {
            if (status == 413) {
                throw new Failed(Why.CONTENT, new InvalidRequest("body", TOO_LARGE_FOR_PROXY));
            }
            // A proxy's own error page leaves its connection in order, and isn't worth all the other connections.
            boolean isProxyError = status >= 400 && !type.equals("application/problem+json");
            String message = "HTTP " + status + " " + type + ", which is not a valid node response to this request";
            throw unavailable(isProxyError ? Why.BROKEN : Why.BAD_CONNECTION, message, cause);
        }
    }

    /**
     * Sends an HTTP request, and blocks until the whole response has arrived. After {@code limit} milliseconds, or when
     * {@code abandoned} completes, an interrupt ends the wait.
     *
     * <p>The JDK's own timeout isn't used, because it ends with the response's first bytes. Nor is {@code sendAsync},
     * because it responds through the common pool.
     */
    private HttpResponse<String> send(
            HttpClient http, HttpRequest request, Body body, double limit, CompletableFuture<?> abandoned)
            throws Failed {
        FutureTask<HttpResponse<String>> exchange = new FutureTask<>(() -> http.send(request, BodyHandlers.ofString()));
        Future<?> timer = Threads.after(limit, () -> exchange.cancel(true));
        Future<?> connectTimer = Threads.after(connectLimitMs, () -> {
            body.close();
            if (!body.hadConnection()) {
                exchange.cancel(true);
            }
        });
        abandoned.thenRun(() -> exchange.cancel(true));
        exchange.run();
        timer.cancel(false);
        connectTimer.cancel(false);
        Thread.interrupted(); // clears the interrupt that `cancel` may have caused

        body.close();
        boolean hadConnection = body.hadConnection();
        try {
            return exchange.get();
        } catch (CancellationException | InterruptedException late) {
            if (!hadConnection) {
                throw unavailable(Why.NO_CONNECTION_IN_TIME, "timed out connecting", null);
            }
            throw unavailable(Why.SILENT, "no response within the timeout", null);
        } catch (ExecutionException failure) {
            throw transportFailure(failure.getCause(), hadConnection);
        }
    }

    /** Classifies an exception of the JDK's HTTP client by whether a node may have read the request. */
    private Failed transportFailure(Throwable cause, boolean hadConnection) {
        List<Throwable> causes = Stream.iterate(cause, Objects::nonNull, Throwable::getCause).toList();
        if (causes.stream().anyMatch(Node::showsGrpc)) {
            String message = "this is a gRPC port: use the address of the HTTP API (listen.api)";
            return unavailable(Why.NO_CONNECTION, message, null);
        }
        if (!hadConnection) {
            return unavailable(Why.NO_CONNECTION, "failed to connect: " + cause, cause);
        }
        // With this property the JDK resends a write by itself, and reports only the last failure.
        boolean mayResend = System.getProperty("jdk.httpclient.enableAllMethodRetry") != null;
        boolean isNotSent = !mayResend && causes.stream().anyMatch(Node::showsRefusedCertificate);
        return unavailable(isNotSent ? Why.NO_CONNECTION : Why.BAD_CONNECTION, "no response: " + cause, cause);
    }

    /**
     * Returns whether the node has refused the client's certificate. In TLS 1.3 it does so after the handshake, and
     * before it reads the request. The exception's class proves nothing: the JDK may report later errors as a failed
     * handshake.
     */
    private static boolean showsRefusedCertificate(Throwable error) {
        String refusal = "(?s).*Received fatal alert: \\w*(certificate|unknown_ca|handshake_failure).*";
        return error instanceof SSLException && String.valueOf(error.getMessage()).matches(refusal);
    }

    /** Returns whether the error is an ALPN refusal, or quotes an HTTP/2 SETTINGS or GOAWAY frame as status line. */
    private static boolean showsGrpc(Throwable error) {
        return String.valueOf(error.getMessage())
                .matches("(?s).*(no_application_protocol|status line(: \"|, receiving \\[)\0\0.[\4\7]\0{5}).*");
    }

    /** Classifies the problem that a node reports. */
    private Failed failure(int status, String type, Map<String, Object> problem) throws WrongCluster {
        String reason = (String) problem.get("reason");
        String done = (String) problem.get("done");
        check(type.equals("application/problem+json") && reason != null && done != null, "not a Jangbu error response");
        String message = String.valueOf(problem.getOrDefault("detail", problem.getOrDefault("title", reason)));

        // `done` is `not_by_this_call` if the ledger's rules refuse the request, and `no` if the node did nothing.
        // Any other value leaves the outcome unknown.
        if (done.equals("not_by_this_call")) {
            return new Failed(Why.CONTENT, Refused.reported(reason, message));
        }
        if (!done.equals("no")) {
            Why why = reason.equals(Reason.OUTCOME_UNKNOWN) ? Why.UNKNOWN : Why.BROKEN;
            return unavailable(why, message + " (" + reason + ")", null);
        }
        if (reason.equals(Reason.OVERLOADED)) {
            Number delay = (Number) problem.getOrDefault("retry_after_ms", Retries.PAUSE_MAX_MS);
            Why why = "tenant_lookups".equals(problem.get("limit")) ? Why.TENANT_LOOKUPS : Why.NOT_DONE;
            return new Failed(why, new Overloaded(Duration.ofMillis(delay.longValue()), message, false));
        }
        if (reason.equals(Reason.WRONG_CLUSTER)) {
            check(ClusterId.isValid((String) problem.get("cluster_id")), "not a cluster id");
            throw new WrongCluster(message);
        }
        if (reason.equals(Reason.HISTORY_CHANGED)) {
            return new Failed(Why.CALLER, new HistoryChanged((String) problem.get("last_common"), message));
        }
        if (status >= 500 || status == 429 || status == 408) {
            return unavailable(Why.NOT_DONE, message + " (" + reason + ")", null);
        }

        boolean mayBeOneEventsFault = status == 400 || status == 403 || status == 413;
        Why why = mayBeOneEventsFault ? Why.CONTENT : Why.CALLER;
        if (status == 401 || status == 403) {
            return new Failed(why, new NotAllowed(reason, message));
        }
        return new Failed(why, new InvalidRequest((String) problem.getOrDefault("field", ""), message));
    }

    private Failed unavailable(Why why, String message, Throwable cause) {
        return new Failed(why, new Unavailable(uri.getAuthority() + ": " + message, cause));
    }

    /** A node has done nothing, because the request didn't name the node's cluster. The message is the node's. */
    private static final class WrongCluster extends Exception {
        WrongCluster(String detail) {
            super(detail, null, false, false);
        }
    }
}
