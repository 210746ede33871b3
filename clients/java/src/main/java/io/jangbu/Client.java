package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
import io.jangbu.Node.Role;
import java.math.BigInteger;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Stream;

/**
 * A client for one cluster. It is thread-safe, so share it across your application. The client retries each call on
 * successive nodes, and sends concurrent steps, transfers and account lookups in batches. Batching doesn't change the
 * result of a call.
 *
 * <p>All calls block for at most their timeout, and throw {@link JangbuException} on failure. An interrupted call fails
 * immediately, with the thread's interrupt status set. {@link #async} provides the same calls as futures.
 */
public final class Client implements AutoCloseable {
    private final Batcher batcher;
    private final IdGenerator ids;
    private final Duration timeout;

    private Client(Batcher batcher, IdGenerator ids, Duration timeout) {
        this.batcher = batcher;
        this.ids = ids;
        this.timeout = timeout;
    }

    /**
     * Returns a builder. {@code nodes} lists each node's {@code listen.api} address as host:port. The first node is
     * preferred. An address of the form {@code http://host:port} is used without TLS. The only environment variable
     * that this builder reads is {@code JANGBU_CLUSTER_ID}.
     */
    public static Builder builder(String... nodes) {
        return new Builder(List.of(nodes), System.getenv());
    }

    /** Returns a client with the settings of {@link #builderFromEnv}. */
    public static Client fromEnv() {
        return builderFromEnv().build();
    }

    /**
     * Returns a builder with the settings in {@code JANGBU_HTTP_ENDPOINTS} (comma-separated), {@code JANGBU_CA},
     * {@code JANGBU_CERT}, {@code JANGBU_KEY}, {@code JANGBU_TOKEN}, {@code JANGBU_TOKEN_FILE} and
     * {@code JANGBU_CLUSTER_ID}. An empty variable counts as unset. {@code jangbu dev env} prints the variables for a
     * development cluster.
     */
    public static Builder builderFromEnv() {
        return builderFrom(System.getenv());
    }

    /** Takes the environment as an argument, because a test can't change the variables of its own process. */
    static Builder builderFrom(Map<String, String> environment) {
        List<String> nodes = Stream.of(environment.getOrDefault("JANGBU_HTTP_ENDPOINTS", "").split(","))
                .map(String::strip)
                .filter(node -> !node.isEmpty())
                .toList();
        if (nodes.isEmpty()) {
            throw new InvalidRequest("nodes", "is empty: set JANGBU_HTTP_ENDPOINTS");
        }
        Function<String, Path> file = name -> CredentialFiles.pathOf(name, variable(environment, name));
        return new Builder(nodes, environment)
                .ca(file.apply("JANGBU_CA"))
                .certificate(file.apply("JANGBU_CERT"), file.apply("JANGBU_KEY"))
                .token(variable(environment, "JANGBU_TOKEN"))
                .tokenFile(file.apply("JANGBU_TOKEN_FILE"));
    }

    /** Returns the value of an environment variable, or {@code null} if the variable is unset or empty. */
    private static String variable(Map<String, String> environment, String name) {
        String value = environment.get(name);
        return value == null || value.isEmpty() ? null : value;
    }

    public static final class Builder {
        private final List<String> nodes;
        private final String defaultClusterId;
        private List<String> readEndpoints = List.of();
        private String token;
        private Path tokenFile;
        private String readToken;
        private Path readTokenFile;
        private Path ca;
        private Path certificate;
        private Path key;
        private String clusterId;
        private Duration timeout = Duration.ofSeconds(10);
        private Duration attemptTimeout = Duration.ofSeconds(2);
        private String read = "linearizable";
        private boolean batching = true;
        private int batchesMax = 2;
        private int connectionsMax = 16;
        private int queueMax = 10_000;
        private Attempt.Hook onAttempt;
        private CallerContext<?> context = CallerContext.NONE;

        private Builder(List<String> nodes, Map<String, String> environment) {
            this.nodes = nodes;
            defaultClusterId = variable(environment, "JANGBU_CLUSTER_ID");
        }

        /**
         * Sets the addresses of read replicas. Reads are sent there first, and fall back to the other nodes after any
         * failure.
         */
        public Builder readEndpoints(String... addresses) {
            readEndpoints = List.of(addresses);
            return this;
        }

        public Builder token(String token) {
            this.token = checkedToken("token", token);
            return this;
        }

        /** Sets a reader token for the read endpoints, which never receive the client's own token. */
        public Builder readToken(String token) {
            readToken = checkedToken("readToken", token);
            return this;
        }

        /** Sets a token file to use instead of {@link #token}. The file is reloaded when it changes. */
        public Builder tokenFile(Path file) {
            tokenFile = file;
            return this;
        }

        /** Sets a token file to use instead of {@link #readToken}. The file is reloaded when it changes. */
        public Builder readTokenFile(Path file) {
            readTokenFile = file;
            return this;
        }

        private static String checkedToken(String setting, String token) {
            if (token != null && !token.strip().matches("[!-~]*")) {
                throw new InvalidRequest(setting, "contains characters that aren't valid in a token");
            }
            return token == null ? null : token.strip(); // a token's file ends with a newline
        }

        /** Sets the cluster's own CA from a PEM file. The file is reloaded when it changes. */
        public Builder ca(Path file) {
            ca = file;
            return this;
        }

        /** Sets a client certificate and its key from PEM files. The files are reloaded when they change. */
        public Builder certificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /**
         * Sets the cluster that the client is allowed to use. Defaults to the variable {@code JANGBU_CLUSTER_ID}.
         * Without an id, every write throws {@link InvalidRequest}.
         */
        public Builder clusterId(String clusterId) {
            this.clusterId = ClusterId.checked(clusterId);
            return this;
        }

        /** Sets the time limit for a call, including queueing time and retries. Defaults to 10 s. */
        public Builder timeout(Duration timeout) {
            this.timeout = Settings.positive("timeout", timeout);
            return this;
        }

        /** Sets the time limit for each attempt. Defaults to 2 s. The first gets at most a third of the timeout. */
        public Builder attemptTimeout(Duration timeout) {
            attemptTimeout = Settings.positive("attemptTimeout", timeout);
            return this;
        }

        /**
         * Sets the consistency level for reads: {@code linearizable} (the default), {@code local}, or a maximum
         * staleness, such as {@code 500ms}.
         */
        public Builder read(String consistency) {
            if (!consistency.matches("[\\w.]+")) {
                throw new InvalidRequest("read", "must be linearizable, local, or a duration such as 500ms");
            }
            read = consistency;
            return this;
        }

        /** Sets whether concurrent steps, transfers and account lookups are batched. Defaults to true. */
        public Builder batching(boolean batching) {
            this.batching = batching;
            return this;
        }

        /** Sets the maximum number of batched requests in flight for each kind of call. Defaults to 2. */
        public Builder batchesMax(int count) {
            batchesMax = Settings.atLeast(1, "batchesMax", count);
            return this;
        }

        /**
         * Sets the maximum number of requests in flight, and therefore of connections per node, excluding long polls.
         * Defaults to 16.
         */
        public Builder connectionsMax(int count) {
            connectionsMax = Settings.atLeast(1, "connectionsMax", count);
            return this;
        }

        /**
         * Sets the maximum number of calls waiting to be sent or retried. Further calls fail with {@code Overloaded}.
         * Defaults to 10,000. The limit is doubled for captures, posts, voids and control transfers.
         */
        public Builder queueMax(int count) {
            queueMax = Settings.atLeast(0, "queueMax", count);
            return this;
        }

        /**
         * Sets a hook that is called before each HTTP request, and may add headers such as {@code traceparent}. The
         * hook has access to the caller's context only if {@link #context} is set. If the hook throws or adds an
         * invalid header, the request is sent without the hook's headers, and a warning is logged to the
         * {@link System.Logger} {@code io.jangbu}.
         */
        public Builder onAttempt(Attempt.Hook hook) {
            onAttempt = hook;
            return this;
        }

        /**
         * Sets how a caller's thread-local context is propagated to its calls. With OpenTelemetry, the arguments are
         * {@code Context::current, Context.root(), Context::makeCurrent}.
         *
         * @param current returns the calling thread's context, which is used to send the call's own requests and to
         *     complete its future
         * @param empty the context of a request that carries several calls
         * @param enter makes a context current on the calling thread until the result is closed
         */
        public <C> Builder context(Supplier<C> current, C empty, Function<C, AutoCloseable> enter) {
            if (current == null || enter == null) {
                throw new InvalidRequest("context", "requires both functions");
            }
            context = new CallerContext<C>(current, empty, enter);
            return this;
        }

        /** Checks that a client with read endpoints has either two different tokens, or none. */
        private static void checkReadToken(String token, String readToken) {
            if (token != null && (readToken == null || readToken.isEmpty() || readToken.equals(token))) {
                throw new InvalidRequest("readToken", "must be a separate token with only the reader role, "
                        + "because a read replica could replay the client's own token against a voter");
            }
            if (readToken != null && token == null) {
                throw new InvalidRequest("readToken", "can be set only if the client also has its own token");
            }
        }

        public Client build() {
            if (nodes.isEmpty()) {
                throw new InvalidRequest("nodes", "is empty");
            }
            TokenSource ownToken = new TokenSource("token", token, tokenFile);
            TokenSource replicaToken = new TokenSource("readToken", readToken, readTokenFile);
            if (!readEndpoints.isEmpty()) {
                checkReadToken(ownToken.current(), replicaToken.current());
            }
            TlsSource tls = new TlsSource(ca, certificate, key);
            String cluster = clusterId != null ? clusterId : ClusterId.checked(defaultClusterId);
            ReadEndpoints replicas = new ReadEndpoints(readEndpoints,
                    address -> new Node(Role.READ_REPLICA, address, tls, attemptTimeout, replicaToken, cluster));
            List<Node> voters = nodes.stream()
                    .map(address -> new Node(Role.VOTER, address, tls, attemptTimeout, ownToken, cluster))
                    .toList();
            Settings settings = new Settings(
                    cluster, attemptTimeout, read, batching, batchesMax, connectionsMax, queueMax, onAttempt, context);
            return new Client(new Batcher(voters, replicas, settings), new IdGenerator(), timeout);
        }
    }

    /** Returns a client whose calls return futures. It uses this client's queue and connections. */
    public AsyncClient async() {
        return new AsyncClient(batcher, timeout);
    }

    /** Returns a view of this client with a different timeout for each call. Closing either one closes both. */
    public Client withTimeout(Duration timeout) {
        return new Client(batcher, ids, Settings.positive("timeout", timeout));
    }

    /**
     * Closes the connections and fails all pending calls. Writes that were already sent fail with
     * {@code OutcomeUnknown}, and all other calls fail with {@code Unavailable}.
     */
    @Override
    public void close() {
        batcher.close();
    }

    /** Returns a new account or transfer id, greater than all of this client's earlier ids. Store it before use. */
    public BigInteger nextId() {
        return ids.next();
    }

    /** Returns a handle for paying, holding, capturing, voiding, refunding and reading transactions in a ledger. */
    public Transactions transactions(long ledger) {
        return new Transactions(this, batcher.reads, new Steps(ledger));
    }

    /** Returns a handle for the transactions and the named accounts of a declared ledger, without sending a request. */
    public Transactions ledger(String name) {
        return new Transactions(this, batcher.reads, new Steps(name));
    }

    /** Returns the same handle as {@link #transactions}. */
    public Transactions ledger(long number) {
        return transactions(number);
    }

    /** Returns the declarations of the ledgers that the client can access, in the order of their numbers. */
    public List<Declaration> ledgers() {
        return call(batcher.reads.listLedgers());
    }

    /**
     * Books the steps atomically, in order, and returns their results. The call is safe to retry. It takes 1 to 127
     * steps built with {@link Steps}. Each step must belong to a different transaction, in any ledger.
     *
     * <p>The errors are the same as for a single step. Check their {@code stepResults()}: an earlier call may have
     * booked some of the steps.
     */
    public List<StepResult> together(List<Step> steps) {
        return call(StepOperations.together(steps, new StepOptions()));
    }

    /** Books a group with options. Only {@link StepOptions#attempt} and {@link StepOptions#includeLegs} are allowed. */
    public List<StepResult> together(List<Step> steps, StepOptions options) {
        return call(StepOperations.together(steps, options));
    }

    /** Creates an account. Also succeeds if the same account already exists. */
    public Created createAccount(Account account) {
        return call(Writes.createAccount(account));
    }

    /** Creates a transfer, unless it already exists. On return, the transfer has been booked exactly once. */
    public Created createTransfer(Transfer transfer) {
        return call(Writes.createTransfer(transfer));
    }

    /** Creates up to 8,189 accounts in one request. If any are refused, throws {@link Refused} with all results. */
    public List<Created> createAccounts(List<Account> accounts) {
        return call(Writes.createAccounts(accounts));
    }

    /**
     * Creates up to 8,189 transfers in one request, which may include chains ({@link Transfer#chain}). If any are
     * refused, throws {@link Refused} with all results: the other transfers may have been booked.
     */
    public List<Created> createTransfers(List<Transfer> transfers) {
        return call(Writes.createTransfers(transfers));
    }

    /** Returns the account with its balances. */
    public Optional<Account> getAccount(BigInteger id) {
        return call(batcher.reads.getAccount(id));
    }

    /**
     * Returns the account's posted balance as of a past time (inclusive), or an empty result if it didn't exist at that
     * time.
     */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, Instant at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /** Returns the account's posted balance as of a time in nanoseconds since 1970, such as a transfer's timestamp. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, long at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /**
     * Returns the transfer. If it is a hold, {@code pending} reports its outcome. If it can be refunded,
     * {@code refunded} and {@code refunds} report what has been refunded.
     *
     * <p>A not-found result isn't final while a request with this id may still be in progress: to resolve an unknown
     * outcome, retry {@link #createTransfer}.
     */
    public Optional<Transfer> getTransfer(BigInteger id) {
        return call(batcher.reads.getTransfer(id));
    }

    /** Returns up to 8,189 accounts in the order of {@code ids}. Ids that aren't found are skipped. */
    public List<Account> lookupAccounts(List<BigInteger> ids) {
        return call(batcher.reads.lookupAccounts(ids));
    }

    /** Returns up to 8,189 transfers in the order of {@code ids}. Ids that aren't found are skipped. */
    public List<Transfer> lookupTransfers(List<BigInteger> ids) {
        return call(batcher.reads.lookupTransfers(ids));
    }

    /**
     * Returns an account's statement: its transfers, each with {@code balanceAfter}.
     *
     * <p>The filters are {@code since}, {@code until} (an {@link Instant}, or nanoseconds since 1970), {@code limit},
     * {@code reversed}, {@code side} ({@code debit} or {@code credit}), {@code control} (only freezes, unfreezes, limit
     * changes and period closings), {@code open} (only open holds, newest first), and {@code posted_only} (only
     * transfers that changed the posted balance).
     */
    public Stream<Transfer> accountTransfers(BigInteger id, Map<String, ?> filter) {
        return stream(batcher.reads.accountTransfers(id, filter), filter);
    }

    /**
     * Returns the accounts that match all filters: {@code reference} (an exact match, which is indexed),
     * {@code ledger}, {@code code}, {@code user_data_128}, {@code user_data_64}, {@code user_data_32}, {@code since}
     * and {@code until}. The map may also contain {@code limit} and {@code reversed}.
     */
    public Stream<Account> queryAccounts(Map<String, ?> filter) {
        return stream(batcher.reads.queryAccounts(filter), filter);
    }

    /** Returns the transfers that match all filters. The filters are the same as for accounts. */
    public Stream<Transfer> queryTransfers(Map<String, ?> filter) {
        return stream(batcher.reads.queryTransfers(filter), filter);
    }

    /**
     * Returns all balance changes after {@code cursor} (use {@code "0-0"} to start from the beginning), in order and
     * without gaps, followed by new changes as they occur. A page is returned at least every 10 seconds, even if it is
     * empty. After an error, call this again with the last page's {@code cursor}, unless the error is
     * {@code HistoryChanged}.
     *
     * @param filter {@code after} (an {@code Instant}, or nanoseconds since 1970) selects the events and chains that
     *     begin after a time (always resume from a cursor, never from a time), and {@code ledger} restricts them to one
     *     ledger
     */
    public Iterable<Events> events(String cursor, Map<String, ?> filter) {
        return follow(cursor, position -> batcher.reads.events(position, filter));
    }

    /** Returns the pages of change events after {@code cursor}. {@code poll} makes the long poll for a position. */
    Iterable<Events> follow(String cursor, Function<String, Operation<?, Events>> poll) {
        return () -> new Iterator<>() {
            private String position = cursor;

            @Override
            public boolean hasNext() {
                return true;
            }

            @Override
            public Events next() {
                Events page = call(poll.apply(position));
                position = page.cursor();
                return page;
            }
        };
    }

    <R> Stream<R> stream(Operation<?, Page<R>> first, Map<String, ?> filter) {
        Stream<Page<R>> pages = Stream.iterate(call(first), Objects::nonNull, this::pageAfter);
        Stream<R> records = pages.flatMap(page -> page.records().stream());
        if (filter.get("limit") instanceof Number limit) {
            return records.limit(limit.longValue());
        }
        return records;
    }

    /** Reads the next page, or returns {@code null} after the last one. */
    private <R> Page<R> pageAfter(Page<R> page) {
        return page.hasNext() ? call(page.next.orElseThrow()) : null;
    }

    /**
     * Submits a call, and blocks until it ends. An interrupt ends the call, but the outcome is still read: it may be a
     * result that came first, and otherwise it tells whether the call was sent.
     */
    <T> T call(Operation<?, T> operation) {
        if (Thread.currentThread().isInterrupted()) {
            throw new Unavailable("the thread was interrupted", null);
        }
        Call<?, T> call = batcher.submit(operation, timeout);
        boolean isInterrupted = false;
        try {
            while (true) {
                try {
                    return call.outcome.get();
                } catch (InterruptedException interrupted) {
                    isInterrupted = true;
                    batcher.leave(call, new Unavailable("the thread was interrupted", interrupted));
                }
            }
        } catch (ExecutionException failure) {
            throw ((JangbuException) failure.getCause()).copyForThisThread();
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
