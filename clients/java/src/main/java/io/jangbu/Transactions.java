package io.jangbu;

import java.util.List;
import java.util.Optional;

/**
 * The transactions of one ledger, which {@link Client#transactions} returns. Safe to share between threads.
 *
 * <p>Each step is booked whole or not at all, and is safe to repeat. A step throws {@link JangbuException.StepRefused}
 * if the ledger refuses it, and {@link JangbuException.AlreadyBooked} if an earlier call has booked it with other
 * arguments.
 */
public final class Transactions {
    private final Client client;
    private final Reads reads;
    private final Steps steps;

    Transactions(Client client, Reads reads, Steps steps) {
        this.client = client;
        this.reads = reads;
        this.steps = steps;
    }

    /** Returns a copy whose steps have these options. This object doesn't change. */
    public Transactions with(StepOptions options) {
        return new Transactions(client, reads, steps.withLoneOptions(options));
    }

    /** Moves the items' money at once. The id is the application's own, and is unique within the ledger. */
    public StepResult pay(String transactionId, List<Item> items) {
        return client.call(StepOperations.alone(steps.pay(transactionId, items)));
    }

    /**
     * Reserves the items' money until it is captured or voided, or for {@code timeout} seconds unless that is 0.
     * Throws {@link JangbuException.HoldEnded} if the transaction is voided or has expired.
     */
    public StepResult hold(String transactionId, List<Item> items, long timeout) {
        return client.call(StepOperations.alone(steps.hold(transactionId, items, timeout)));
    }

    /** Posts a hold. The list names every held item with its final amount, and may add new items. */
    public StepResult capture(String transactionId, List<Item> items) {
        return client.call(StepOperations.alone(steps.capture(transactionId, items)));
    }

    /** Posts all that is held. */
    public StepResult captureAll(String transactionId) {
        return client.call(StepOperations.alone(steps.captureAll(transactionId)));
    }

    /** Releases a hold. If no payment or hold is booked yet, makes sure that none ever will be. */
    public StepResult voidHold(String transactionId) {
        return client.call(StepOperations.alone(steps.voidHold(transactionId)));
    }

    /**
     * Returns money of a payment or a capture. The refund's id is unique within the transaction. Each item has only a
     * name and an amount. A retry must list the items in the same order. An item with the amount 0 is skipped, but a
     * refund that would move nothing is refused.
     */
    public StepResult refund(String transactionId, String refundId, List<Item> items) {
        return client.call(StepOperations.alone(steps.refund(transactionId, refundId, items)));
    }

    /** Returns all that isn't refunded yet. */
    public StepResult refundAll(String transactionId, String refundId) {
        return client.call(StepOperations.alone(steps.refundAll(transactionId, refundId)));
    }

    /**
     * Returns the transaction with all its steps, or nothing if it was never paid, held or voided.
     *
     * <p>Its absence isn't final while a step may be in progress: only that step or a void resolves an unknown outcome.
     */
    public Optional<Transaction> get(String transactionId) {
        Page<Transaction> page = client.call(reads.getTransaction(steps.ledger(), transactionId));
        while (page.hasNext()) {
            page = client.call(page.next.orElseThrow());
        }
        return page.records().stream().findFirst();
    }
}
