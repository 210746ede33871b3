package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.Step.Key;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * Builds steps in one ledger for {@link Client#together(List)}, without sending them. This class is thread-safe.
 *
 * <p>The arguments are the same as for {@link Transactions}, where they are documented.
 */
public final class Steps {
    private final LedgerKey ledger;
    /** The fields of {@link StepOptions}, which each step gets. */
    private final Map<String, Object> details;

    public Steps(long ledger) {
        this(LedgerKey.of(ledger), Map.of());
    }

    /** Creates a builder for the declared ledger with this name. */
    public Steps(String ledger) {
        this(LedgerKey.of(ledger), Map.of());
    }

    private Steps(LedgerKey ledger, Map<String, Object> details) {
        this.ledger = ledger;
        this.details = details;
    }

    /**
     * Returns a copy whose steps use these options. An attempt number isn't allowed, as it applies to the whole group.
     */
    public Steps with(StepOptions options) {
        Steps copy = withLoneOptions(options);
        if (copy.details.containsKey("attempt")) {
            throw new InvalidRequest("attempt", "applies to the whole group: pass it to `together`");
        }
        return copy;
    }

    public Step pay(String transactionId, List<Item> items) {
        checkUnset("paid_by", "a payment");
        return new Step(new Key(ledger, transactionId, "pay", null), "", bodyWith(items), items);
    }

    public Step hold(String transactionId, List<Item> items, long timeout) {
        checkUnset("effective_at", "a hold");
        checkUnset("paid_by", "a hold");
        Map<String, Object> body = bodyWith(items);
        body.put("hold", timeout == 0 ? Map.of() : Map.of("timeout", Records.checkNumber("timeout", timeout, 32)));
        return new Step(new Key(ledger, transactionId, "hold", null), "", body, items);
    }

    public Step capture(String transactionId, List<Item> items) {
        checkUnset("paid_by", "a capture");
        return new Step(new Key(ledger, transactionId, "capture", null), "/capture", bodyWith(items), items);
    }

    public Step captureAll(String transactionId) {
        checkUnset("paid_by", "a capture");
        return new Step(new Key(ledger, transactionId, "capture", null), "/capture", bodyWithAll(), List.of());
    }

    /** Builds a void. Unlike a standalone void, a linked void is refused unless the hold is open. */
    public Step voidHold(String transactionId) {
        checkUnset("effective_at", "a void");
        checkUnset("conditions", "a void");
        checkUnset("paid_by", "a void");
        return new Step(new Key(ledger, transactionId, "void", null), "/void", details, List.of());
    }

    public Step refund(String transactionId, String refundId, List<Item> items) {
        return refundStep(transactionId, refundId, bodyWith(items), items);
    }

    public Step refundAll(String transactionId, String refundId) {
        return refundStep(transactionId, refundId, bodyWithAll(), List.of());
    }

    LedgerKey ledger() {
        return ledger;
    }

    /** Returns a copy with the options of a lone step, which may have an attempt. */
    Steps withLoneOptions(StepOptions options) {
        Map<String, Object> merged = new LinkedHashMap<>(details);
        options.addTo(merged);
        return new Steps(ledger, merged);
    }

    /** Throws if an option is set that this kind of step doesn't support. An empty list of conditions isn't set. */
    private void checkUnset(String option, String step) {
        Object value = details.get(option);
        if (value != null && !value.equals(List.of())) {
            throw new InvalidRequest(option, "is not allowed in " + step);
        }
    }

    private Map<String, Object> bodyWith(List<Item> items) {
        Map<String, Object> body = new LinkedHashMap<>(details);
        body.put("items", Records.listToJson("items", items, Item::toJson));
        return body;
    }

    private Map<String, Object> bodyWithAll() {
        Map<String, Object> body = new LinkedHashMap<>(details);
        body.put("all", true);
        return body;
    }

    private Step refundStep(String transactionId, String refundId, Map<String, ?> body, List<Item> items) {
        String route = "/refunds/" + Records.checkName("refund_id", refundId);
        return new Step(new Key(ledger, transactionId, "refund", refundId), route, body, items);
    }
}
