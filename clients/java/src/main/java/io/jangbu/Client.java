package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.Refused;
import io.jangbu.JangbuException.Unavailable;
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
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/**
 * A client of one cluster, for all threads of an application. Retries each call on one node after another, and sends
 * concurrent transfers and account lookups in batches; a call's result is what it would have been alone.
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
        private String clusterId;
        private Duration timeout = Duration.ofSeconds(10);
        private Duration attemptTimeout = Duration.ofSeconds(2);
        private String read = "linearizable";
        private boolean batching = true;
        private int batchesMax = 2;
        private int connectionsMax = 16;
        private int queueMax = 10_000;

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

        /** The only cluster that the client may use. If left out, it is that of the first node that responds. */
        public Builder clusterId(String clusterId) {
            if (clusterId != null && !ClusterId.isValid(clusterId)) {
                throw new InvalidRequest("clusterId", "must be 32 lowercase hexadecimal digits");
            }
            this.clusterId = clusterId;
            return this;
        }

        /** Of a call; 10 s if left out. */
        public Builder timeout(Duration timeout) {
            this.timeout = Settings.positive("timeout", timeout);
            return this;
        }

        /** Of each attempt; 2 s if left out. */
        public Builder attemptTimeout(Duration timeout) {
            attemptTimeout = Settings.positive("attemptTimeout", timeout);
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

        /** Whether concurrent transfers and account lookups share requests; true if left out. */
        public Builder batching(boolean batching) {
            this.batching = batching;
            return this;
        }

        /** The most batched requests in flight, of transfers and of lookups each; 2 if left out. */
        public Builder batchesMax(int count) {
            batchesMax = Settings.atLeast(1, "batchesMax", count);
            return this;
        }

        /** The most requests in flight, and so connections to a node, besides long polls; 16 if left out. */
        public Builder connectionsMax(int count) {
            connectionsMax = Settings.atLeast(1, "connectionsMax", count);
            return this;
        }

        /** The most calls that wait to be sent or retried; more are {@code Overloaded}. 10,000 if left out. */
        public Builder queueMax(int count) {
            queueMax = Settings.atLeast(0, "queueMax", count);
            return this;
        }

        public Client build() {
            if (nodes.isEmpty()) {
                throw new InvalidRequest("nodes", "is empty");
            }
            SSLContext tls = Tls.context(ca, certificate, key);
            ClusterId cluster = new ClusterId(clusterId);
            Batcher batcher = new Batcher(
                    nodes.stream().map(address -> new Node(address, tls, attemptTimeout, token, cluster)).toList(),
                    new Settings(attemptTimeout, read, batching, batchesMax, connectionsMax, queueMax));
            return new Client(batcher, new IdGenerator(), timeout);
        }
    }

    /** The same calls as futures, on this client's queue and connections. */
    public AsyncClient async() {
        return new AsyncClient(batcher, timeout);
    }

    /** The same client, with another timeout of each call. Closing either closes both. */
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

    /** A new id for an account or a transfer, above all earlier ones of this client. Store it before you use it. */
    public BigInteger nextId() {
        return ids.next();
    }

    /** Creates an account, or finds that it exists. */
    public Created createAccount(Account account) {
        return call(Writes.createAccount(account));
    }

    /** Makes a transfer, or finds that it was made: when this returns, it stands in the ledger, once. */
    public Created createTransfer(Transfer transfer) {
        return call(Writes.createTransfer(transfer));
    }

    /** Creates up to 8,189 accounts with one request. If any is refused, throws {@link Refused} with all results. */
    public List<Created> createAccounts(List<Account> accounts) {
        return call(Writes.createAccounts(accounts));
    }

    /**
     * Makes up to 8,189 transfers with one request, among them chains ({@link Transfer#chain}). If any is refused,
     * throws {@link Refused} with all results: the others may stand.
     */
    public List<Created> createTransfers(List<Transfer> transfers) {
        return call(Writes.createTransfers(transfers));
    }

    /** The account with its balances. */
    public Optional<Account> getAccount(BigInteger id) {
        return call(batcher.reads.getAccount(id));
    }

    /** The account's posted balance as of a past time, inclusive. Empty: the account didn't exist then. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, Instant at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /** The same, for nanoseconds since 1970, such as a transfer's timestamp. */
    public Optional<BalanceAt> getBalanceAt(BigInteger id, long at) {
        return call(batcher.reads.getBalanceAt(id, at));
    }

    /**
     * The transfer; of a pending one, {@code pending} says what became of it; of a refundable one, {@code refunded} and
     * {@code refunds} say what was refunded. Its absence isn't final while a request with this id may be in progress:
     * only {@link #createTransfer} resolves an unknown outcome.
     */
    public Optional<Transfer> getTransfer(BigInteger id) {
        return call(batcher.reads.getTransfer(id));
    }

    /** Up to 8,189 accounts in the order of {@code ids}, without those that don't exist. */
    public List<Account> lookupAccounts(List<BigInteger> ids) {
        return call(batcher.reads.lookupAccounts(ids));
    }

    /** Up to 8,189 transfers in the order of {@code ids}, without those that don't exist. */
    public List<Transfer> lookupTransfers(List<BigInteger> ids) {
        return call(batcher.reads.lookupTransfers(ids));
    }

    /**
     * An account's statement: its transfers, each with {@code balanceAfter}. Filters: {@code since}, {@code until}
     * (an {@link Instant}, or nanoseconds since 1970), {@code limit}, {@code reversed}, {@code side} ({@code debit} or
     * {@code credit}), {@code control} (only freezes, unfreezes and changes of a limit).
     */
    public Stream<Transfer> accountTransfers(BigInteger id, Map<String, ?> filter) {
        return stream(batcher.reads.accountTransfers(id, filter), filter);
    }

    /**
     * Accounts by {@code reference} (the whole of it; indexed), {@code ledger}, {@code code}, {@code user_data_128},
     * {@code _64}, {@code _32}, {@code since}, {@code until}; with {@code limit} and {@code reversed}.
     */
    public Stream<Account> queryAccounts(Map<String, ?> filter) {
        return stream(batcher.reads.queryAccounts(filter), filter);
    }

    /** Transfers by the same filters as accounts. */
    public Stream<Transfer> queryTransfers(Map<String, ?> filter) {
        return stream(batcher.reads.queryTransfers(filter), filter);
    }

    /**
     * All changes of balances after {@code cursor} ({@code "0-0"}: from the start), in order and without gaps, and then
     * new ones as they happen. Returns a page at least every 10 seconds, perhaps without events. After an error, call it
     * again with the last page's {@code cursor}, unless the error is {@code HistoryChanged}.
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
        Stream<R> records = Stream.iterate(
                        call(first), Objects::nonNull, page -> page.next.map(this::call).orElse(null))
                .flatMap(page -> page.records().stream());
        return filter.get("limit") instanceof Number limit ? records.limit(limit.longValue()) : records;
    }

    private <T> T call(Operation<?, T> operation) {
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
            throw ((JangbuException) failure.getCause()).here();
        } finally {
            if (isInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
