package io.jangbu;

import java.util.List;
import java.util.Optional;

/**
 * A handle for the transactions in one ledger, and for its named accounts. {@link Client#ledger(String)} and
 * {@link Client#transactions} return it. This class is thread-safe.
 *
 * <p>Each step is booked atomically and is safe to retry. A step throws {@link JangbuException.StepRefused} if the
 * ledger refuses it, and {@link JangbuException.AlreadyBooked} if an earlier call booked it with different arguments.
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

    /** Returns a copy whose steps use these options. This object isn't modified. */
    public Transactions with(StepOptions options) {
        return new Transactions(client, reads, steps.withLoneOptions(options));
    }

    /** Moves the funds for all items immediately. The application chooses the id, which is unique within the ledger. */
    public StepResult pay(String transactionId, List<Item> items) {
        return client.call(StepOperations.alone(steps.pay(transactionId, items)));
    }

    /**
     * Reserves the funds for the items until the hold is captured or voided, or for {@code timeout} seconds. With a
     * timeout of 0, the hold never expires. Throws {@link JangbuException.HoldEnded} if the transaction has been voided
     * or has expired.
     */
    public StepResult hold(String transactionId, List<Item> items, long timeout) {
        return client.call(StepOperations.alone(steps.hold(transactionId, items, timeout)));
    }

    /** Posts a hold. The list must include every held item with its final amount, and may add new items. */
    public StepResult capture(String transactionId, List<Item> items) {
        return client.call(StepOperations.alone(steps.capture(transactionId, items)));
    }

    /** Posts the entire held amount. */
    public StepResult captureAll(String transactionId) {
        return client.call(StepOperations.alone(steps.captureAll(transactionId)));
    }

    /** Releases a hold. If no payment or hold has been booked yet, prevents one from being booked under this id. */
    public StepResult voidHold(String transactionId) {
        return client.call(StepOperations.alone(steps.voidHold(transactionId)));
    }

    /**
     * Refunds a payment or capture, in full or in part. The refund id must be unique within the transaction. Each item
     * has only a name and an amount. A retry must list the items in the same order. Items with an amount of 0 are
     * skipped, but a refund that wouldn't move any money is refused.
     */
    public StepResult refund(String transactionId, String refundId, List<Item> items) {
        return client.call(StepOperations.alone(steps.refund(transactionId, refundId, items)));
    }

    /** Refunds the entire amount that hasn't been refunded yet. */
    public StepResult refundAll(String transactionId, String refundId) {
        return client.call(StepOperations.alone(steps.refundAll(transactionId, refundId)));
    }

    /**
     * Returns the transaction with all its steps, or an empty result if it hasn't been paid, held or voided.
     *
     * <p>A not-found result isn't final while a step may still be in progress: to resolve an unknown outcome, retry
     * that step or void the transaction.
     */
    public Optional<Transaction> get(String transactionId) {
        Page<Transaction> page = client.call(reads.getTransaction(steps.ledger(), transactionId));
        while (page.hasNext()) {
            page = client.call(page.next.orElseThrow());
        }
        return page.records().stream().findFirst();
    }

    /**
     * Returns the latest stored refusal of a transaction's payment or hold. The result is empty if there is none, or if
     * the transaction has since been paid, held or voided. The refusal of a group can't be read this way.
     */
    public Optional<StepRefusal> getRefusal(String transactionId) {
        return client.call(reads.getRefusal(steps.ledger(), transactionId));
    }

    /**
     * Returns the account with a name, such as {@code "wallet:alice"}. An account that hasn't been opened has zero
     * balances, and the timestamp 0.
     */
    public Account account(String name) {
        return client.call(reads.getNamedAccount(steps.ledger(), name));
    }

    /**
     * Opens the account with a name, and returns its id. Also succeeds if the account is open. A step opens its
     * accounts by itself, unless their kind is declared with {@code must_exist}.
     */
    public Created open(String name) {
        return client.call(Writes.openNamedAccount(steps.ledger(), name));
    }
}
