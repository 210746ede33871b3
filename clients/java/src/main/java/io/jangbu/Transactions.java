package io.jangbu;

import java.math.BigInteger;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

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
     * timeout of 0, the hold never expires.
     *
     * <p>The call succeeds only if the funds are reserved. It throws {@link JangbuException.HoldEnded} if the
     * transaction has been voided or has expired, and {@link JangbuException.AlreadyBooked} if it has been captured.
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
     * skipped, but a refund that wouldn't move any money is refused. See also {@link StepOptions#paidBy(String)}.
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
     * Returns one page of a named account's statement, newest first, with one line for each step or single transfer.
     * An account that hasn't been opened has an empty statement.
     *
     * <p>The filters are {@code since} and {@code until} (an {@code Instant}, or nanoseconds since 1970), and
     * {@code limit} (up to 1,000 lines, and 100 by default). To read the next page, pass the page's {@code nextUntil}
     * as {@code until}. It is 0 on the last page.
     */
    public Statement statement(String name, Map<String, ?> filter) {
        return client.call(reads.statement(steps.ledger(), name, filter));
    }

    /** Returns one page of the statement of the account with an id, or an empty result if there is no such account. */
    public Optional<Statement> statement(BigInteger id, Map<String, ?> filter) {
        return client.call(reads.statement(steps.ledger(), id, filter));
    }

    /**
     * Returns the accounts of a declared kind, such as {@code "restaurant"}, in the order in which they were opened.
     * The list isn't a snapshot: each account is read at some moment while the stream is consumed.
     *
     * <p>The filters are {@code min_balance} and {@code max_balance} (signed and inclusive), {@code since} and
     * {@code limit}.
     */
    public Stream<Account> accounts(String kind, Map<String, ?> filter) {
        return client.stream(reads.accountsOfKind(steps.ledger(), kind, filter), filter);
    }

    /** Returns the change events of this ledger, like {@link Client#events}. The only filter is {@code after}. */
    public Iterable<Events> events(String cursor, Map<String, ?> filter) {
        return client.follow(cursor, position -> reads.events(steps.ledger(), position, filter));
    }

    /**
     * Opens the account with a name, and returns its id. Also succeeds if the account is open. A step opens its
     * accounts by itself, unless their kind is declared with {@code must_exist}.
     */
    public Created open(String name) {
        return client.call(Writes.openNamedAccount(steps.ledger(), name));
    }
}
