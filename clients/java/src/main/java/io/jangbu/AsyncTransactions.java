package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * The asynchronous version of {@link Transactions}, returned by {@link AsyncClient#transactions}. See
 * {@link Transactions} for the documentation of each method.
 */
public final class AsyncTransactions {
    private final AsyncClient client;
    private final Reads reads;
    private final Steps steps;

    AsyncTransactions(AsyncClient client, Reads reads, Steps steps) {
        this.client = client;
        this.reads = reads;
        this.steps = steps;
    }

    /** Returns a copy whose steps use these options. This object isn't modified. */
    public AsyncTransactions with(StepOptions options) {
        return new AsyncTransactions(client, reads, steps.withLoneOptions(options));
    }

    public CompletableFuture<StepResult> pay(String transactionId, List<Item> items) {
        return client.start(() -> StepOperations.alone(steps.pay(transactionId, items)));
    }

    public CompletableFuture<StepResult> hold(String transactionId, List<Item> items, long timeout) {
        return client.start(() -> StepOperations.alone(steps.hold(transactionId, items, timeout)));
    }

    public CompletableFuture<StepResult> capture(String transactionId, List<Item> items) {
        return client.start(() -> StepOperations.alone(steps.capture(transactionId, items)));
    }

    public CompletableFuture<StepResult> captureAll(String transactionId) {
        return client.start(() -> StepOperations.alone(steps.captureAll(transactionId)));
    }

    public CompletableFuture<StepResult> voidHold(String transactionId) {
        return client.start(() -> StepOperations.alone(steps.voidHold(transactionId)));
    }

    public CompletableFuture<StepResult> refund(String transactionId, String refundId, List<Item> items) {
        return client.start(() -> StepOperations.alone(steps.refund(transactionId, refundId, items)));
    }

    public CompletableFuture<StepResult> refundAll(String transactionId, String refundId) {
        return client.start(() -> StepOperations.alone(steps.refundAll(transactionId, refundId)));
    }

    /** Reads all pages of a transaction. Cancelling the future doesn't abort a request that is in flight. */
    public CompletableFuture<Optional<Transaction>> get(String transactionId) {
        return client.start(() -> reads.getTransaction(steps.ledger(), transactionId)).thenCompose(this::readRest);
    }

    public CompletableFuture<Optional<StepRefusal>> getRefusal(String transactionId) {
        return client.start(() -> reads.getRefusal(steps.ledger(), transactionId));
    }

    public CompletableFuture<Account> account(String name) {
        return client.start(() -> reads.getNamedAccount(steps.ledger(), name));
    }

    public CompletableFuture<Statement> statement(String name, Map<String, ?> filter) {
        return client.start(() -> reads.statement(steps.ledger(), name, filter));
    }

    public CompletableFuture<Optional<Statement>> statement(BigInteger id, Map<String, ?> filter) {
        return client.start(() -> reads.statement(steps.ledger(), id, filter));
    }

    /** Returns the first page of the accounts of a kind. Here, {@code limit} sets the page size. */
    public CompletableFuture<Page<Account>> accounts(String kind, Map<String, ?> filter) {
        return client.start(() -> reads.accountsOfKind(steps.ledger(), kind, filter));
    }

    /** Returns a page of change events within 10 seconds, even if it is empty. Continue from its {@code cursor}. */
    public CompletableFuture<Events> events(String cursor, Map<String, ?> filter) {
        return client.start(() -> reads.events(steps.ledger(), cursor, filter));
    }

    public CompletableFuture<Created> open(String name) {
        return client.start(() -> Writes.openNamedAccount(steps.ledger(), name));
    }

    private CompletableFuture<Optional<Transaction>> readRest(Page<Transaction> page) {
        if (page.hasNext()) {
            return client.next(page).thenCompose(this::readRest);
        }
        return CompletableFuture.completedFuture(page.records().stream().findFirst());
    }
}
