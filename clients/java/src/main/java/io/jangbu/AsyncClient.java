package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/**
 * The asynchronous version of {@link Client}, returned by {@link Client#async}. See {@link Client} for the
 * documentation of each method. Methods return futures and never block. A {@link JangbuException} completes the future
 * exceptionally instead of being thrown. Callbacks may block without delaying other calls.
 *
 * <p>Cancelling a returned future (but not a future derived from it) cancels its call. So does completing it, as
 * {@code orTimeout} does. Treat any write that is cancelled in this way as {@link JangbuException.OutcomeUnknown},
 * because the cause of a {@link CancellationException} differs between JDKs. If you use {@link #withTimeout} instead,
 * the error indicates whether the write was sent.
 */
public final class AsyncClient {
    private final Batcher batcher;
    private final Duration timeout;

    AsyncClient(Batcher batcher, Duration timeout) {
        this.batcher = batcher;
        this.timeout = timeout;
    }

    /** Returns a view of this client with a different timeout for each call. */
    public AsyncClient withTimeout(Duration timeout) {
        return new AsyncClient(batcher, Settings.positive("timeout", timeout));
    }

    public AsyncTransactions transactions(long ledger) {
        return new AsyncTransactions(this, batcher.reads, new Steps(ledger));
    }

    public AsyncTransactions ledger(String name) {
        return new AsyncTransactions(this, batcher.reads, new Steps(name));
    }

    public AsyncTransactions ledger(long number) {
        return transactions(number);
    }

    public CompletableFuture<List<Declaration>> ledgers() {
        return start(() -> batcher.reads.listLedgers());
    }

    public CompletableFuture<List<StepResult>> together(List<Step> steps) {
        return start(() -> StepOperations.together(steps, new StepOptions()));
    }

    public CompletableFuture<List<StepResult>> together(List<Step> steps, StepOptions options) {
        return start(() -> StepOperations.together(steps, options));
    }

    public CompletableFuture<Created> createAccount(Account account) {
        return start(() -> Writes.createAccount(account));
    }

    public CompletableFuture<Created> createTransfer(Transfer transfer) {
        return start(() -> Writes.createTransfer(transfer));
    }

    public CompletableFuture<List<Created>> createAccounts(List<Account> accounts) {
        return start(() -> Writes.createAccounts(accounts));
    }

    public CompletableFuture<List<Created>> createTransfers(List<Transfer> transfers) {
        return start(() -> Writes.createTransfers(transfers));
    }

    public CompletableFuture<Optional<Account>> getAccount(BigInteger id) {
        return start(() -> batcher.reads.getAccount(id));
    }

    public CompletableFuture<Optional<BalanceAt>> getBalanceAt(BigInteger id, Instant at) {
        return start(() -> batcher.reads.getBalanceAt(id, at));
    }

    public CompletableFuture<Optional<BalanceAt>> getBalanceAt(BigInteger id, long at) {
        return start(() -> batcher.reads.getBalanceAt(id, at));
    }

    public CompletableFuture<Optional<Transfer>> getTransfer(BigInteger id) {
        return start(() -> batcher.reads.getTransfer(id));
    }

    public CompletableFuture<List<Account>> lookupAccounts(List<BigInteger> ids) {
        return start(() -> batcher.reads.lookupAccounts(ids));
    }

    public CompletableFuture<List<Transfer>> lookupTransfers(List<BigInteger> ids) {
        return start(() -> batcher.reads.lookupTransfers(ids));
    }

    /** Returns the first page of a statement. Here and in queries, {@code limit} sets the page size. */
    public CompletableFuture<Page<Transfer>> accountTransfers(BigInteger id, Map<String, ?> filter) {
        return start(() -> batcher.reads.accountTransfers(id, filter));
    }

    public CompletableFuture<Page<Account>> queryAccounts(Map<String, ?> filter) {
        return start(() -> batcher.reads.queryAccounts(filter));
    }

    public CompletableFuture<Page<Transfer>> queryTransfers(Map<String, ?> filter) {
        return start(() -> batcher.reads.queryTransfers(filter));
    }

    /** Returns the page that follows a page for which {@link Page#hasNext} is true. */
    public <R> CompletableFuture<Page<R>> next(Page<R> page) {
        return start(() -> page.next.orElseThrow(() -> new InvalidRequest("page", "is the last page")));
    }

    /** Returns a page of change events within 10 seconds, even if it is empty. Continue from its {@code cursor}. */
    public CompletableFuture<Events> events(String cursor, Map<String, ?> filter) {
        return start(() -> batcher.reads.events(cursor, filter));
    }

    <T> CompletableFuture<T> start(Supplier<Operation<?, T>> operation) {
        try {
            Call<?, T> call = batcher.submit(operation.get(), timeout);
            return new CallFuture<>(batcher, call).follow();
        } catch (InvalidRequest invalid) {
            return CompletableFuture.failedFuture(invalid);
        }
    }

    /** The application's view of a call's outcome. */
    private static final class CallFuture<T> extends CompletableFuture<T> {
        private final Batcher batcher;
        private final Call<?, T> call;

        CallFuture(Batcher batcher, Call<?, T> call) {
            this.batcher = batcher;
            this.call = call;
        }

        /** Passes the call's outcome to this future, and cancels the call if the future is completed first. */
        CallFuture<T> follow() {
            // A callback's own calls, such as that for a transaction's next page, belong to the same caller.
            call.outcome.whenCompleteAsync(this::settle, task -> Threads.callback(() -> call.context.execute(task)));
            whenComplete((result, error) -> {
                if (!call.outcome.isDone()) {
                    batcher.cancel(call);
                }
            });
            return this;
        }

        /** Returns false if the call already has an outcome, in which case the future completes with that outcome. */
        @Override
        public boolean cancel(boolean mayInterruptIfRunning) {
            batcher.cancel(call);
            call.outcome.whenComplete(this::settle);
            return isCancelled();
        }

        private void settle(T result, Throwable error) {
            if (error == null) {
                complete(result);
            } else {
                completeExceptionally(error);
            }
        }
    }
}
