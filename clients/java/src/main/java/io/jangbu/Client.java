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
 * A client of one cluster, for all threads of an application. Retries each call on one node after another, and sends
 * concurrent steps, transfers and account lookups in batches; a call's result is what it would have been alone.
 *
 * <p>All calls block, at most for their timeout, and throw {@link JangbuException}. An interrupted one ends at once,
 * with the thread's interrupt status set. {@link #async} has the same calls as futures.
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
     * Returns a builder. {@code nodes} has the host:port of each node's {@code listen.api}; the first is preferred. An
     * address of the form {@code http://host:port} is used without TLS.
     */
    public static Builder builder(String... nodes) {
        return new Builder(List.of(nodes));
    }

    public static final class Builder {
        private final List<String> nodes;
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

        private Builder(List<String> nodes) {
            this.nodes = nodes;
        }

        /** Sets the addresses of read replicas. A read goes there first, and after any failure to the other nodes. */
        public Builder readEndpoints(String... addresses) {
            readEndpoints = List.of(addresses);
            return this;
        }

        public Builder token(String token) {
            this.token = checkedToken("token", token);
            return this;
        }

        /** Sets a reader's token for the read endpoints, which never get the client's own token. */
        public Builder readToken(String token) {
            readToken = checkedToken("readToken", token);
            return this;
        }

        /** Sets a file in place of {@link #token}. The file is read again when it changes. */
        public Builder tokenFile(Path file) {
            tokenFile = file;
            return this;
        }

        /** Sets a file in place of {@link #readToken}. The file is read again when it changes. */
        public Builder readTokenFile(Path file) {
            readTokenFile = file;
            return this;
        }

        private static String checkedToken(String setting, String token) {
            if (token != null && !token.strip().matches("[!-~]*")) {
                throw new InvalidRequest(setting, "has characters that no token has");
            }
            return token == null ? null : token.strip(); // a token's file ends with a newline
        }

        /** Sets the cluster's own CA, a PEM file. The file is read again when it changes. */
        public Builder ca(Path file) {
            ca = file;
            return this;
        }

        /** Sets a client certificate and its key, PEM files. The files are read again when they change. */
        public Builder certificate(Path certificate, Path key) {
            this.certificate = certificate;
            this.key = key;
            return this;
        }

        /** Sets the only cluster that the client may use. If left out, it is that of the first node that responds. */
        public Builder clusterId(String clusterId) {
            if (clusterId != null && !ClusterId.isValid(clusterId)) {
                throw new InvalidRequest("clusterId", "must be 32 lowercase hexadecimal digits");
            }
            this.clusterId = clusterId;
            return this;
        }

        /** Sets how long a call may take, with its time in the queue and its retries; 10 s if left out. */
        public Builder timeout(Duration timeout) {
            this.timeout = Settings.positive("timeout", timeout);
            return this;
        }

        /** Sets how long each attempt may take; 2 s if left out. */
        public Builder attemptTimeout(Duration timeout) {
            attemptTimeout = Settings.positive("attemptTimeout", timeout);
            return this;
        }

        /**
         * Sets the consistency of reads: {@code linearizable} (the default), {@code local}, or the greatest staleness
         * that a read may have, such as {@code 500ms}.
         */
        public Builder read(String consistency) {
            if (!consistency.matches("[\\w.]+")) {
                throw new InvalidRequest("read", "must be linearizable, local, or such as 500ms");
            }
            read = consistency;
            return this;
        }

        /** Sets whether concurrent steps, transfers and account lookups share requests; true if left out. */
        public Builder batching(boolean batching) {
            this.batching = batching;
            return this;
        }

        /** Sets the most batched requests in flight, separately for each kind of call; 2 if left out. */
        public Builder batchesMax(int count) {
            batchesMax = Settings.atLeast(1, "batchesMax", count);
            return this;
        }

        /** Sets the most requests in flight, and so connections to a node, besides long polls; 16 if left out. */
        public Builder connectionsMax(int count) {
            connectionsMax = Settings.atLeast(1, "connectionsMax", count);
            return this;
        }

        /**
         * Sets the most calls that wait to be sent or retried; more are {@code Overloaded}. 10,000 if left out. The
         * limit is twice as high for captures, posts, voids and control transfers.
         */
        public Builder queueMax(int count) {
            queueMax = Settings.atLeast(0, "queueMax", count);
            return this;
        }

        /**
         * Sets a hook that is called before each HTTP request, and may add headers such as {@code traceparent}. It sees
         * the caller's context only if {@link #context} is set. After an exception or an unusable header, the request
         * goes without the hook's headers, and the {@link System.Logger} {@code io.jangbu} gets a warning.
         */
        public Builder onAttempt(Attempt.Hook hook) {
            onAttempt = hook;
            return this;
        }

        /**
         * Sets how a caller's thread-local context follows its call. With OpenTelemetry, the arguments are
         * {@code Context::current, Context.root(), Context::makeCurrent}.
         *
         * @param current returns the calling thread's context, in which the call's own requests are then sent, and in
         *     which its future is completed
         * @param empty the context of a request that carries several calls
         * @param enter gives the calling thread a context, until the result is closed
         */
        public <C> Builder context(Supplier<C> current, C empty, Function<C, AutoCloseable> enter) {
            if (current == null || enter == null) {
                throw new InvalidRequest("context", "needs both functions");
            }
            context = new CallerContext<C>(current, empty, enter);
            return this;
        }

        /** Checks that a client with read endpoints has either two different tokens, or none. */
        private static void checkReadToken(String token, String readToken) {
            if (token != null && (readToken == null || readToken.isEmpty() || readToken.equals(token))) {
                throw new InvalidRequest("readToken", "must be a separate token with only the role reader, "
                        + "because a read replica could replay the client's own token at a voter");
            }
            if (readToken != null && token == null) {
                throw new InvalidRequest("readToken", "is only for a client that has a token of its own");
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
            ClusterId cluster = new ClusterId(clusterId);
            ReadEndpoints replicas = new ReadEndpoints(readEndpoints, cluster,
                    address -> new Node(Role.READ_REPLICA, address, tls, attemptTimeout, replicaToken, cluster));
            List<Node> voters = nodes.stream()
                    .map(address -> new Node(Role.VOTER, address, tls, attemptTimeout, ownToken, cluster))
                    .toList();
            Settings settings = new Settings(
                    attemptTimeout, read, batching, batchesMax, connectionsMax, queueMax, onAttempt, context);
            return new Client(new Batcher(voters, replicas, settings), new IdGenerator(), timeout);
        }
    }

    /** Returns a client whose calls return futures. It uses this client's queue and connections. */
    public AsyncClient async() {
        return new AsyncClient(batcher, timeout);
    }

    /** Returns this client with another timeout for each call. Closing either closes both. */
    public Client withTimeout(Duration timeout) {
        return new Client(batcher, ids, Settings.positive("timeout", timeout));
    }

    /**
     * Ends all calls: a write that was sent with {@code OutcomeUnknown}, the others with {@code Unavailable}. Closes
     * the connections.
     */
    @Override
    public void close() {
        batcher.close();
    }

    /** Returns a new id for an account or a transfer, above this client's earlier ones. Store it before use. */
    public BigInteger nextId() {
        return ids.next();
    }

    /** Returns the calls that pay, hold, capture, void, refund and read the transactions of a ledger. */
    public Transactions transactions(long ledger) {
        return new Transactions(this, batcher.reads, new Steps(ledger));
    }

    /**
     * Books all of the steps or none, in order, and returns their results. The call is safe to repeat. It takes 1 to
     * 127 steps that {@link Steps} has built, each of another transaction, in any ledgers.
     *
     * <p>The errors are those of a lone step. Look at their {@code stepResults()}: an earlier call may have booked some
     * steps.
     */
    public List<StepResult> together(List<Step> steps) {
        return call(StepOperations.together(steps, new StepOptions()));
    }

    /** Books a group with options, which may be {@link StepOptions#attempt} and {@link StepOptions#includeLegs}. */
    public List<StepResult> together(List<Step> steps, StepOptions options) {
        return call(StepOperations.together(steps, options));
    }

    /** Creates an account, or finds that it exists. */
    public Created createAccount(Account account) {
        return call(Writes.createAccount(account));
    }

    /** Makes a transfer, or finds that it was made: when this returns, it is in the ledger, once. */
    public Created createTransfer(Transfer transfer) {
        return call(Writes.createTransfer(transfer));
    }

    /** Creates up to 8,189 accounts with one request. If any is refused, throws {@link Refused} with all results. */
    public List<Created> createAccounts(List<Account> accounts) {
        return call(Writes.createAccounts(accounts));
    }

    /**
     * Makes up to 8,189 transfers with one request, among them chains ({@link Transfer#chain}). If any is refused,
     * throws {@link Refused} with all results: the others may be in the ledger.
     */
    public List<Created> createTransfers(List<Transfer> transfers) {
        return call(Writes.createTransfers(transfers));
    }

    /** Returns the account with its balances. */
    public Optional<Account> getAccount(BigInteger id) {
        return call(batcher.reads.getAccount(id));
    }

    /** Returns the account's posted balance as of a past time, inclusive, or nothing if it didn't exist then. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, Instant at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /** Returns the account's posted balance as of a time in nanoseconds since 1970, such as a transfer's timestamp. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, long at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /**
     * Returns the transfer. If it is a hold, {@code pending} says what became of it. If it can be refunded, {@code
     * refunded} and {@code refunds} say what was refunded.
     *
     * <p>Its absence isn't final while a request with this id may be in progress: only {@link #createTransfer} resolves
     * an unknown outcome.
     */
    public Optional<Transfer> getTransfer(BigInteger id) {
        return call(batcher.reads.getTransfer(id));
    }

    /** Returns up to 8,189 accounts in the order of {@code ids}, without those that don't exist. */
    public List<Account> lookupAccounts(List<BigInteger> ids) {
        return call(batcher.reads.lookupAccounts(ids));
    }

    /** Returns up to 8,189 transfers in the order of {@code ids}, without those that don't exist. */
    public List<Transfer> lookupTransfers(List<BigInteger> ids) {
        return call(batcher.reads.lookupTransfers(ids));
    }

    /**
     * Returns an account's statement: its transfers, each with {@code balanceAfter}.
     *
     * <p>The filters are {@code since}, {@code until}
     * (an {@link Instant}, or nanoseconds since 1970), {@code limit}, {@code reversed}, {@code side} ({@code debit} or
     * {@code credit}), {@code control} (only freezes, unfreezes, new limits and closed periods), {@code open} (only
     * open holds, newest first), and {@code posted_only} (only transfers that changed the posted balance).
     */
    public Stream<Transfer> accountTransfers(BigInteger id, Map<String, ?> filter) {
        return stream(batcher.reads.accountTransfers(id, filter), filter);
    }

    /**
     * Returns the accounts that match all filters: {@code reference} (an exact match, which is indexed), {@code
     * ledger}, {@code code}, {@code user_data_128}, {@code user_data_64}, {@code user_data_32}, {@code since} and
     * {@code until}. The map may also have {@code limit} and {@code reversed}.
     */
    public Stream<Account> queryAccounts(Map<String, ?> filter) {
        return stream(batcher.reads.queryAccounts(filter), filter);
    }

    /** Returns transfers by the same filters as accounts. */
    public Stream<Transfer> queryTransfers(Map<String, ?> filter) {
        return stream(batcher.reads.queryTransfers(filter), filter);
    }

    /**
     * Returns all changes of balances after {@code cursor} ({@code "0-0"}: from the start), in order and without gaps,
     * and then new ones as they happen. A page comes at least every 10 seconds, perhaps without events. After an error,
     * call this again with the last page's {@code cursor}, unless the error is {@code HistoryChanged}.
     *
     * @param filter {@code after} (an {@code Instant}, or nanoseconds since 1970) selects the events and chains that
     *     begin after a time (continue a read by its cursor, never by a time),
     *     and {@code ledger} those of one ledger
     */
    public Iterable<Events> events(String cursor, Map<String, ?> filter) {
        return () -> new Iterator<>() {
            private String position = cursor;

            @Override
            public boolean hasNext() {
                return true;
            }

            @Override
            public Events next() {
                Events page = call(batcher.reads.events(position, filter));
                position = page.cursor();
                return page;
            }
        };
    }

    private <R> Stream<R> stream(Operation<?, Page<R>> first, Map<String, ?> filter) {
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
            throw new Unavailable("the thread is interrupted", null);
        }
        Call<?, T> call = batcher.submit(operation, timeout);
        boolean isInterrupted = false;
        try {
            while (true) {
                try {
                    return call.outcome.get();
                } catch (InterruptedException interrupted) {
                    isInterrupted = true;
                    batcher.leave(call, new Unavailable("the thread is interrupted", interrupted));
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
