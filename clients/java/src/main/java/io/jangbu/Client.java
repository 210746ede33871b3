package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.NotAllowed;
import io.jangbu.JangbuException.OutcomeUnknown;
import io.jangbu.JangbuException.Overloaded;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
import java.math.BigInteger;
import java.net.ConnectException;
import java.net.URI;
import java.net.URLEncoder;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.net.ssl.SSLHandshakeException;

/**
 * A client of one cluster, for all threads of an application. Makes each call on one node after another, until there is an
 * answer or no time left.
 *
 * <pre>
 * answer                                     ─► return it
 * refused by the rules, malformed, forbidden ─► throw it
 * overloaded                                 ─► the same node, after the delay that it asks for
 * unavailable, no connection                 ─► the next node
 * cut, silent, or no response of ours          ─► the next node; the call is now in doubt
 * </pre>
 *
 * Invariants
 * <ul>
 *   <li>A retry has the same ids and the same content, byte for byte.
 *   <li>A call in doubt never ends with an error that says that nothing was done.
 *   <li>Every call ends by its time limit.
 * </ul>
 *
 * All calls block, and throw {@link JangbuException}. An interrupted one ends at once, with the thread's interrupt
 * status set.
 */
public final class Client implements AutoCloseable {
    /** The most attempts of a call that reach a node: one for each of a small cluster. */
    private static final int ATTEMPTS_MAX = 3;
    /** The most records of one response. */
    private static final int PAGE_MAX = 8189;
    /** The bounds of the random pauses: the longest is about as long as an election takes. */
    private static final double PAUSE_MIN_MS = 20;
    private static final double PAUSE_MAX_MS = 500;
    /** How long a failed node is avoided, on average: about as long as a restart takes. */
    private static final double AVOIDED_FOR_MS = 5_000;

    private final HttpClient http;
    private final List<Node> nodes;
    private final Settings settings;
    private final IdGenerator ids = new IdGenerator();

    /** A copy, as the builder may be changed for another client. */
    private record Settings(String token, Duration timeout, Duration attemptTimeout, String read) {}

    private Client(Builder builder) {
        settings = new Settings(builder.token, builder.timeout, builder.attemptTimeout, builder.read);
        nodes = builder.nodes.stream().map(Node::new).toList();
        if (nodes.isEmpty()) {
            throw new InvalidRequest("nodes", "is empty");
        }
        if (settings.token != null && nodes.stream().anyMatch(node -> node.uri.getScheme().equals("http"))) {
            throw new InvalidRequest("token", "would be sent in plain text: use https");
        }
        http = HttpClient.newBuilder()
                // With HTTP/2, a connection that hangs would hold up all calls.
                .version(HttpClient.Version.HTTP_1_1)
                // A little earlier than the attempt, as it shows that nothing was sent.
                .connectTimeout(settings.attemptTimeout.multipliedBy(9).dividedBy(10))
                .sslContext(Tls.context(builder.ca, builder.certificate, builder.key))
                .build();
    }

    /**
     * {@code nodes}: host:port of each node's {@code listen.api}; the first is preferred. {@code http://host:port} is
     * plain text.
     */
    public static Builder builder(String... nodes) {
        return new Builder(List.of(nodes));
    }

    public static final class Builder {
        private final List<String> nodes;
        private String token;
        private Path ca;
        private Path certificate;
        private Path key;
        private Duration timeout = Duration.ofSeconds(10);
        private Duration attemptTimeout = Duration.ofSeconds(2);
        private String read = "linearizable";

        private Builder(List<String> nodes) {
            this.nodes = nodes;
        }

        public Builder token(String token) {
            if (token != null && !token.strip().matches("[!-~]*")) {
                throw new InvalidRequest("token", "has characters that no token has");
            }
            this.token = token == null ? null : token.strip(); // its file ends with a newline
            return this;
        }

        /** The cluster's own authority, a PEM file. */
        public Builder ca(Path file) {
            ca = file;
            return this;
        }

        /** A client certificate and its key, PEM files. */
        public Builder certificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /** Of a call; 10 s if left out. */
        public Builder timeout(Duration timeout) {
            this.timeout = timeout;
            return this;
        }

        /** Of each attempt; 2 s if left out. */
        public Builder attemptTimeout(Duration timeout) {
            attemptTimeout = timeout;
            return this;
        }

        /**
         * {@code linearizable} if left out, {@code local}, or the greatest staleness that a read may have, such as
         * {@code 500ms}.
         */
        public Builder read(String consistency) {
            if (!consistency.matches("[\\w.]+")) {
                throw new InvalidRequest("read", "must be linearizable, local, or such as 500ms");
            }
            read = consistency;
            return this;
        }

        public Client build() {
            return new Client(this);
        }
    }

    /** Closes the connections. Before Java 21 they end when the garbage collector finds this client. */
    @Override
    public void close() {
        if ((Object) http instanceof AutoCloseable closeable) {
            try {
                closeable.close();
            } catch (Exception impossible) {
                throw new AssertionError(impossible);
            }
        }
    }

    /** A new id for an account or a transfer, above all earlier ones of this client. Store it before you use it. */
    public BigInteger nextId() {
        return ids.next();
    }

    // --- writes

    /** Creates an account, or finds that it exists. */
    public Created createAccount(Account account) {
        return create("/v1/accounts/", account.id(), account);
    }

    /** Makes a transfer, or finds that it was made: when this returns, it stands in the ledger, once. */
    public Created createTransfer(Transfer transfer) {
        return create("/v1/transfers/", transfer.id(), transfer);
    }

    /** Creates up to 8,189 accounts with one request. If any is refused, throws {@link Refused} with all results. */
    public List<Created> createAccounts(List<Account> accounts) {
        return createAll("accounts", accounts, accounts.stream().map(Account::id).toList());
    }

    /**
     * Makes up to 8,189 transfers with one request, among them chains (flag {@code linked}). If any is refused, throws
     * {@link Refused} with all results: the others may stand.
     */
    public List<Created> createTransfers(List<Transfer> transfers) {
        return createAll("transfers", transfers, transfers.stream().map(Transfer::id).toList());
    }

    private Created create(String path, BigInteger id, Record record) {
        Map<String, Object> body = Records.toJson(record);
        body.remove("id");
        return call("PUT", path + id, body, List.of(id), Duration.ZERO, answer -> {
            Map<String, Object> withId = new HashMap<>(answer);
            withId.putIfAbsent("id", id);
            Created created = Records.fromJson(Created.class, withId);
            check(created.id().equals(id) && created.stands(), "the status is " + created.status());
            return created;
        });
    }

    private List<Created> createAll(String name, List<? extends Record> records, List<BigInteger> ids) {
        Map<String, Object> body = Map.of(name, records.stream().map(Records::toJson).toList());
        List<Created> results = call("POST", "/v1/" + name, body, ids, Duration.ZERO, answer -> {
            List<Created> created = list(answer, "results", Created.class);
            check(created.stream().map(Created::id).toList().equals(ids), "the results are of another request");
            return created;
        });
        List<Created> refused = results.stream().filter(result -> !result.stands()).toList();
        if (!refused.isEmpty()) {
            // In a chain, only one event has a reason of its own.
            Created first = refused.stream()
                    .filter(result -> !result.status().equals("linked_event_failed"))
                    .findFirst()
                    .orElse(refused.get(0));
            String message = "%s[%d], and %d of %d in all"
                    .formatted(name, results.indexOf(first), refused.size(), results.size());
            throw new Refused(first.status(), message, results);
        }
        return results;
    }

    // --- reads

    /** The account with its balances. */
    public Optional<Account> getAccount(BigInteger id) {
        return get("account", Account.class, id);
    }

    /** The account's posted balance as of a past time, inclusive. Empty: the account didn't exist then. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, Instant at) {
        BigInteger nanoseconds = BigInteger.valueOf(at.getEpochSecond())
                .multiply(BigInteger.TEN.pow(9))
                .add(BigInteger.valueOf(at.getNano()));
        String path = "/v1/accounts/" + id + "/balance?at=" + nanoseconds + "&read=" + settings.read;
        try {
            return Optional.of(read(path, null, answer -> {
                check(answer.get("balance") != null, "the balance is missing");
                return Records.fromJson(BalanceAt.class, answer);
            }));
        } catch (Absent absent) {
            return Optional.empty();
        }
    }

    /** The same, for nanoseconds since 1970, such as a transfer's timestamp. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, long at) {
        return getBalanceAt(id, Instant.EPOCH.plusNanos(at));
    }

    /**
     * The transfer; of a pending one, {@code pending} says what became of it; of a refundable one, {@code refunded} and
     * {@code refunds} say what was refunded. Its absence isn't final while a request with this id may be in progress:
     * only {@link #createTransfer} resolves an unknown outcome.
     */
    public Optional<Transfer> getTransfer(BigInteger id) {
        return get("transfer", Transfer.class, id);
    }

    /** Up to 8,189 accounts in the order of {@code ids}, without those that don't exist. */
    public List<Account> lookupAccounts(List<BigInteger> ids) {
        return lookup("accounts", Account.class, ids);
    }

    /** Up to 8,189 transfers in the order of {@code ids}, without those that don't exist. */
    public List<Transfer> lookupTransfers(List<BigInteger> ids) {
        return lookup("transfers", Transfer.class, ids);
    }

    /**
     * An account's statement: its transfers, each with {@code balanceAfter}. Filters: {@code since}, {@code until}
     * (an {@link Instant}, or nanoseconds since 1970), {@code limit}, {@code reversed}, {@code side} ({@code debit} or
     * {@code credit}), {@code control} (only freezes, unfreezes and changes of a limit).
     */
    public Stream<Transfer> accountTransfers(BigInteger id, Map<String, ?> filter) {
        return list("/v1/accounts/" + id + "/transfers", "transfers", Transfer.class, filter);
    }

    /**
     * Accounts by {@code reference} (the whole of it; indexed), {@code ledger}, {@code code}, {@code user_data_128},
     * {@code _64}, {@code _32}, {@code since}, {@code until}; with {@code limit} and {@code reversed}.
     */
    public Stream<Account> queryAccounts(Map<String, ?> filter) {
        return list("/v1/accounts", "accounts", Account.class, filter);
    }

    /** Transfers by the same filters as accounts. */
    public Stream<Transfer> queryTransfers(Map<String, ?> filter) {
        return list("/v1/transfers", "transfers", Transfer.class, filter);
    }

    /**
     * All changes of balances after the cursor {@code after}, in order and without gaps, and then new ones as they
     * happen. Returns a page at least every 10 seconds, perhaps without events. After an error, call it again with the
     * last {@code nextAfter}.
     */
    public Iterable<Events> events(long after) {
        return () -> new Iterator<>() {
            private final Duration wait = Duration.ofSeconds(10);
            private long cursor = after;

            @Override
            public boolean hasNext() {
                return true;
            }

            @Override
            public Events next() {
                String path = "/v1/events?after=" + cursor + "&wait=" + wait.toMillis() + "ms&read=" + settings.read;
                Events page = call("GET", path, null, List.of(), wait, answer -> {
                    Events events = Records.fromJson(Events.class, answer);
                    check(events.nextAfter() >= cursor, "the cursor went back");
                    return events;
                });
                cursor = page.nextAfter();
                return page;
            }
        };
    }

    private <R extends Record> Optional<R> get(String name, Class<R> type, BigInteger id) {
        try {
            return Optional.of(read("/v1/" + name + "s/" + id + "?read=" + settings.read, null, answer -> {
                check(answer.get(name) instanceof Map<?, ?> fields && fields.containsKey("id"), "the id is missing");
                Map<Object, Object> record = new HashMap<>((Map<?, ?>) answer.get(name));
                List.of("pending", "refunded", "refunds").forEach(key -> record.computeIfAbsent(key, answer::get));
                return Records.fromJson(type, record);
            }));
        } catch (Absent absent) {
            return Optional.empty();
        }
    }

    private <R extends Record> List<R> lookup(String name, Class<R> type, List<BigInteger> ids) {
        Map<String, Object> body = Map.of("ids", ids.stream().map(BigInteger::toString).toList());
        return read("/v1/" + name + "/lookup?read=" + settings.read, body, answer -> list(answer, name, type));
    }

    private record Page<R>(List<R> records, String path) {}

    private <R extends Record> Stream<R> list(String path, String name, Class<R> type, Map<String, ?> filter) {
        Map<String, Object> query = new LinkedHashMap<>(filter);
        if (filter.containsKey("reference")) {
            Records.checkText("reference", filter.get("reference"));
        }
        if (filter.get("limit") instanceof Number limit && limit.longValue() > PAGE_MAX) {
            query.put("limit", PAGE_MAX);
        }
        query.put("read", settings.read);
        String first = query.entrySet().stream()
                .map(entry -> encoded(entry.getKey()) + "=" + encoded(entry.getValue()))
                .collect(Collectors.joining("&", path + "?", ""));
        Function<String, Page<R>> fetch = url -> read(url, null, answer -> {
            String next = (String) answer.get("next");
            check(next == null || next.startsWith(path + "?"), "the next page is of another list");
            return new Page<>(list(answer, name, type), next);
        });
        Stream<R> records = Stream.iterate(
                        fetch.apply(first), Objects::nonNull, page -> page.path == null ? null : fetch.apply(page.path))
                .flatMap(page -> page.records.stream());
        return filter.get("limit") instanceof Number limit ? records.limit(limit.longValue()) : records;
    }

    private static String encoded(Object value) {
        return URLEncoder.encode("" + value, StandardCharsets.UTF_8);
    }

    private static <R extends Record> List<R> list(Map<String, Object> answer, String name, Class<R> type) {
        return ((List<?>) answer.get(name)).stream().map(each -> Records.fromJson(type, each)).toList();
    }

    private <T> T read(String path, Map<String, Object> body, Function<Map<String, Object>, T> parse) {
        return call(body == null ? "GET" : "POST", path, body, List.of(), Duration.ZERO, parse);
    }

    // --- attempts

    /** A node has read its state, and the record isn't there. Any other 404 may be a proxy's. */
    private static final class Absent extends InvalidRequest {
        Absent(String message) {
            super("id", message);
        }
    }

    private static final class Node {
        final URI uri;
        /** Other nodes are preferred until then, by {@link System#nanoTime} in milliseconds. */
        volatile double avoidedUntil;

        Node(String address) {
            String text = address.contains("://") ? address : "https://" + address;
            if (!text.matches("https?://(\\[[^\\]]+\\]|[^/:@?#]+):\\d+/?")) {
                String message = "\"" + address + "\" must be host:port or https://host:port (listen.api of a node)";
                throw new InvalidRequest("nodes", message);
            }
            uri = URI.create(text);
        }
    }

    /** An attempt that may be followed by another one. */
    private static final class Failed extends Exception {
        /** The call's error if this was the last attempt and nothing was done. */
        final JangbuException error;
        /** Whether the request may have been carried out. */
        final boolean inDoubt;
        /** Whether there was a connection. */
        final boolean reached;
        /** Whether other calls should avoid the node. */
        final boolean atFault;

        Failed(JangbuException error, boolean inDoubt, boolean reached, boolean atFault) {
            super(null, null, false, false);
            this.error = error;
            this.inDoubt = inDoubt;
            this.reached = reached;
            this.atFault = atFault;
        }
    }

    /** {@code ids}: those that a write creates. {@code wait}: how long the node may wait for news before it answers. */
    private <T> T call(
            String method, String path, Map<String, Object> body, List<BigInteger> ids, Duration wait,
            Function<Map<String, Object>, T> parse) {
        double endsAt = now() + settings.timeout.plus(wait).toMillis();
        // A retry without the time for a response could only put the call in doubt.
        double retriesEndAt = endsAt - Math.min(100, settings.timeout.toMillis() / 5);
        String data = body == null ? null : Json.write(body);
        Map<Node, Integer> tries = new HashMap<>();
        Node node = pick(tries);
        int attempts = 0;
        boolean inDoubt = false;
        while (true) {
            double limit = Math.min(settings.attemptTimeout.plus(wait).toMillis(), endsAt - now());
            tries.merge(node, 1, Integer::sum);
            double pause;
            try {
                T value = attempt(node, method, path, data, limit, !wait.isZero(), parse);
                // A limit burns no id, so the earlier attempt may still create what this one wasn't admitted for.
                if (inDoubt && isAnyAtLimit(value)) {
                    throw new OutcomeUnknown(ids, new NotAllowed("", "the cluster has reached a limit"));
                }
                return value;
            } catch (InvalidRequest | NotAllowed error) {
                throw inDoubt && !ids.isEmpty() ? new OutcomeUnknown(ids, error) : error;
            } catch (Failed failed) {
                attempts += failed.reached ? 1 : 0;
                inDoubt |= failed.inDoubt;
                double random = ThreadLocalRandom.current().nextDouble();
                if (failed.error instanceof Overloaded overloaded) {
                    // Callers that were refused together must not return together.
                    pause = overloaded.retryAfter().toMillis() * (1 + random);
                } else {
                    if (failed.atFault) {
                        node.avoidedUntil = now() + AVOIDED_FOR_MS * (0.5 + random);
                    }
                    node = pick(tries);
                    int total = tries.values().stream().mapToInt(Integer::intValue).sum();
                    pause = pauseAfter(total - nodes.size());
                }
                boolean isLast = attempts >= ATTEMPTS_MAX || now() + pause >= retriesEndAt || !sleep(pause);
                if (isLast) {
                    throw inDoubt && !ids.isEmpty() ? new OutcomeUnknown(ids, failed.error) : failed.error;
                }
            }
        }
    }

    private static boolean isAnyAtLimit(Object answer) {
        return answer instanceof List<?> results && results.stream()
                .anyMatch(each -> each instanceof Created created && Refused.isAtLimit(created.status()));
    }

    /** Of those that this call has tried least often, the first that isn't avoided. */
    private Node pick(Map<Node, Integer> tries) {
        double now = now();
        Comparator<Node> byTries = Comparator.comparingInt(node -> tries.getOrDefault(node, 0));
        return nodes.stream()
                .min(byTries.thenComparingDouble(node -> Math.max(node.avoidedUntil, now)))
                .orElseThrow();
    }

    private <T> T attempt(
            Node node, String method, String path, String data, double limit, boolean isWaiting,
            Function<Map<String, Object>, T> parse) throws Failed {
        if (node.avoidedUntil != 0) {
            // One call tests the node; the others stay away until it has answered.
            node.avoidedUntil = Math.max(node.avoidedUntil, now() + AVOIDED_FOR_MS);
        }
        // The node ends a little earlier, so that its response arrives: it knows whether anything was done.
        String timeout = (path.contains("?") ? "&" : "?") + "timeout=" + Math.max(1, (long) (limit * 0.9)) + "ms";
        HttpRequest.Builder request = HttpRequest.newBuilder(node.uri.resolve(isWaiting ? path : path + timeout))
                .method(method, data == null ? BodyPublishers.noBody() : BodyPublishers.ofString(data))
                .header("Accept", "application/json")
                .header("Content-Type", "application/json");
        if (settings.token != null) {
            request.header("Authorization", "Bearer " + settings.token);
        }
        HttpResponse<String> response = send(node, request.build(), limit);
        String type = response.headers().firstValue("Content-Type").orElse("").split(";")[0];
        T value = null;
        JangbuException error = null;
        try {
            @SuppressWarnings("unchecked")
            Map<String, Object> answer = (Map<String, Object>) Json.parse(response.body());
            int status = response.statusCode();
            // 422 with results: every event was refused.
            if (status == 200 || status == 201 || (status == 422 && answer.containsKey("results"))) {
                value = parse.apply(answer);
            } else {
                error = errorOf(node, status, type, answer);
            }
        } catch (IllegalArgumentException | ClassCastException | NullPointerException cause) {
            String message = "%s: HTTP %d %s, which is no response of a node"
                    .formatted(node.uri.getAuthority(), response.statusCode(), type);
            throw new Failed(new Unavailable(message, cause), true, true, true);
        }
        node.avoidedUntil = 0;
        if (error != null) {
            throw error;
        }
        return value;
    }

    /** The whole response within {@code limit}; a request's own timeout would end with its first bytes. */
    private HttpResponse<String> send(Node node, HttpRequest request, double limit) throws Failed {
        CompletableFuture<HttpResponse<String>> response = http.sendAsync(request, BodyHandlers.ofString());
        String address = node.uri.getAuthority();
        try {
            return response.get((long) Math.max(1, limit), TimeUnit.MILLISECONDS);
        } catch (TimeoutException cause) {
            response.cancel(true);
            throw new Failed(new Unavailable(address + ": no response in time", cause), true, true, true);
        } catch (InterruptedException cause) {
            response.cancel(true);
            Thread.currentThread().interrupt();
            throw new Failed(new Unavailable(address + ": interrupted", cause), true, true, false);
        } catch (ExecutionException failure) {
            Throwable cause = failure.getCause();
            // In TLS 1.3 a node refuses the client's certificate after the handshake, and before it reads the request;
            // it is a failed handshake nevertheless.
            boolean isNotSent = Stream.iterate(cause, Objects::nonNull, Throwable::getCause)
                    .anyMatch(each -> each instanceof ConnectException || each instanceof HttpConnectTimeoutException
                            || each instanceof SSLHandshakeException);
            throw new Failed(new Unavailable(address + ": no response: " + cause, cause), !isNotSent, !isNotSent, true);
        }
    }

    /** The error that a node reports, if it is final. */
    private static JangbuException errorOf(Node node, int status, String type, Map<String, Object> problem)
            throws Failed {
        String reason = (String) problem.get("reason");
        String done = (String) problem.get("done");
        check(type.equals("application/problem+json") && reason != null && done != null, "not a problem of ours");
        String message = String.valueOf(problem.getOrDefault("detail", problem.getOrDefault("title", reason)));
        if (done.equals("not_by_this_call")) {
            return new Refused(reason, message, List.of());
        }
        Unavailable unavailable = new Unavailable(node.uri.getAuthority() + ": " + message + " (" + reason + ")", null);
        if (!done.equals("no")) {
            throw new Failed(unavailable, true, true, !reason.equals("OUTCOME_UNKNOWN"));
        }
        if (reason.equals("OVERLOADED")) {
            Number delay = (Number) problem.getOrDefault("retry_after_ms", PAUSE_MAX_MS);
            throw new Failed(new Overloaded(Duration.ofMillis(delay.longValue()), message), false, true, false);
        }
        if (status >= 500 || status == 429 || status == 408) {
            throw new Failed(unavailable, false, true, true);
        }
        if (status == 401 || status == 403) {
            return new NotAllowed(reason, message);
        }
        return status == 404 && problem.containsKey("read_at")
                ? new Absent(message)
                : new InvalidRequest((String) problem.getOrDefault("field", ""), message);
    }

    /** Throws if a response isn't one. */
    private static void check(boolean isAnswer, String otherwise) {
        if (!isAnswer) {
            throw new IllegalArgumentException(otherwise);
        }
    }

    /** The random pause before the next attempt, in milliseconds: none until each node was tried once. */
    private static double pauseAfter(int retriesAfterFirstRound) {
        if (retriesAfterFirstRound < 0) {
            return 0;
        }
        double bound = Math.min(PAUSE_MAX_MS, PAUSE_MIN_MS * Math.pow(2, retriesAfterFirstRound));
        return ThreadLocalRandom.current().nextDouble() * bound;
    }

    /** Whether it slept to the end, and wasn't interrupted. */
    private static boolean sleep(double milliseconds) {
        try {
            Thread.sleep((long) milliseconds);
            return true;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    private static double now() {
        return System.nanoTime() / 1e6;
    }
}
