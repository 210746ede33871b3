package io.jangbu;

import static io.jangbu.Request.check;

import io.jangbu.JangbuException.AlreadyBooked;
import io.jangbu.JangbuException.HoldEnded;
import io.jangbu.JangbuException.StepRefused;
import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The operations that send the steps of one ledger's transactions, and the outcome that follows from a step's result.
 *
 * <p>Invariants
 * <ul>
 *   <li>A result counts only if it has the {@link Key} of the step that was sent.
 *   <li>A step has only the attempt that the caller has given.
 * </ul>
 *
 * @param details the fields of {@link StepOptions}, which each step gets
 */
record Steps(long ledger, Map<String, Object> details) {
    /** What identifies a step. {@code refundId} is {@code null}, except in a refund. */
    record Key(long ledger, String transactionId, String step, String refundId) {}

    Steps(long ledger) {
        this(Records.checkNumber("ledger", ledger, 32), Map.of());
    }

    Steps with(StepOptions options) {
        Map<String, Object> merged = new LinkedHashMap<>(details);
        options.addTo(merged);
        return new Steps(ledger, merged);
    }

    Operation<StepResult, StepResult> pay(String transactionId, List<Item> items) {
        return put(new Key(ledger, transactionId, "pay", null), "", bodyWith(items), items);
    }

    Operation<StepResult, StepResult> hold(String transactionId, List<Item> items, long timeout) {
        Map<String, Object> body = bodyWith(items);
        body.put("hold", timeout == 0 ? Map.of() : Map.of("timeout", Records.checkNumber("timeout", timeout, 32)));
        return put(new Key(ledger, transactionId, "hold", null), "", body, items);
    }

    Operation<StepResult, StepResult> capture(String transactionId, List<Item> items) {
        return put(new Key(ledger, transactionId, "capture", null), "/capture", bodyWith(items), items);
    }

    Operation<StepResult, StepResult> captureAll(String transactionId) {
        return put(new Key(ledger, transactionId, "capture", null), "/capture", bodyWithAll(), List.of());
    }

    Operation<StepResult, StepResult> voidHold(String transactionId) {
        return put(new Key(ledger, transactionId, "void", null), "/void", details, List.of());
    }

    Operation<StepResult, StepResult> refund(String transactionId, String refundId, List<Item> items) {
        return putRefund(transactionId, refundId, bodyWith(items), items);
    }

    Operation<StepResult, StepResult> refundAll(String transactionId, String refundId) {
        return putRefund(transactionId, refundId, bodyWithAll(), List.of());
    }

    /** Returns the request of a batch. {@code elements} has the JSON of each step, with commas between them. */
    static Request<List<StepResult>> post(List<Key> keys, String elements) {
        String body = "{\"steps\":[" + elements + "]}";
        return new Request<>("POST", "/v1/transactions", body, List.of(), json -> results(json.get("results"), keys));
    }

    /** Checks a transaction's id, and returns the transaction's path. */
    static String path(long ledger, String transactionId) {
        return "/v1/ledgers/" + ledger + "/transactions/" + Records.checkName("transaction_id", transactionId);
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

    private Operation<StepResult, StepResult> putRefund(
            String transactionId, String refundId, Map<String, ?> body, List<Item> items) {
        String route = "/refunds/" + Records.checkName("refund_id", refundId);
        return put(new Key(ledger, transactionId, "refund", refundId), route, body, items);
    }

    /**
     * Returns the operation that sends one step, and a small step perhaps in a batch. {@code route} is what follows the
     * transaction's path, and {@code items} are the items in {@code body}.
     */
    private Operation<StepResult, StepResult> put(Key key, String route, Map<String, ?> body, List<Item> items) {
        String path = path(ledger, key.transactionId()) + route;
        Request<List<StepResult>> request =
                new Request<>("PUT", path, Json.write(body), List.of(), json -> results(List.of(json), List.of(key)));
        boolean isUrgent = key.step().equals("capture") || key.step().equals("void");
        return new Operation<>(request, results -> outcome(results.get(0)), partOf(key, body, items), isUrgent);
    }

    /** Returns what a step adds to a batch, or {@code null} if the step is too large for a batch. */
    private static Part partOf(Key key, Map<String, ?> body, List<Item> items) {
        int legsCount = items.stream().mapToInt(item -> item.sources().size() + item.splits().size()).sum();
        if (legsCount > Batcher.CALL_EVENTS_MAX) {
            return null;
        }

        // In a batch, the key is a part of the step. The body is copied, because a void's body is the shared `details`.
        Map<String, Object> step = new LinkedHashMap<>(body);
        step.put("ledger", key.ledger());
        step.put("transaction_id", key.transactionId());
        step.put("step", key.step());
        if (key.refundId() != null) {
            step.put("refund_id", key.refundId());
        }
        return new Part(kindOf(key.step(), items), List.of(), Json.write(step), key);
    }

    private static Kind kindOf(String step, List<Item> items) {
        return switch (step) {
            case "pay" -> Kind.PAYMENTS;
            case "hold" -> Kind.HOLDS;
            case "refund" -> Kind.REFUNDS;
            default -> hasSources(items) ? Kind.CAPTURES_WITH_SOURCES : Kind.CAPTURES_AND_VOIDS;
        };
    }

    private static boolean hasSources(List<Item> items) {
        return items.stream().anyMatch(item -> !item.sources().isEmpty());
    }

    /** Returns the results in a response. Throws unless they have the request's keys, in the same order. */
    private static List<StepResult> results(Object json, List<Key> keys) {
        for (Object result : (List<?>) json) {
            Map<?, ?> fields = (Map<?, ?>) result;
            check(fields.get("status") != null && fields.get("booked") != null, "a result is incomplete");
        }
        List<StepResult> results = Records.listFromJson(StepResult.class, json);
        check(results.stream().map(Steps::keyOf).toList().equals(keys), "the results are of another request");
        return results;
    }

    private static Key keyOf(StepResult result) {
        return new Key(result.ledger(), result.transactionId(), result.step(), result.refundId());
    }

    /** Returns a step's result if the caller can proceed as it has planned, and otherwise throws. */
    private static StepResult outcome(StepResult result) {
        // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
        boolean isPay = result.step().equals("pay");
        boolean isPayOrHold = isPay || result.step().equals("hold");
        if (isPayOrHold && "voided".equals(result.state())) {
            throw new HoldEnded(result, Status.TRANSACTION_VOIDED);
        }
        if (isPayOrHold && "expired".equals(result.state())) {
            throw new HoldEnded(result, Status.TRANSACTION_EXPIRED);
        }
        if (isPay && "held".equals(result.state())) {
            throw new StepRefused(result, Status.TRANSACTION_HELD);
        }

        if (result.status().equals(Status.CREATED) || result.status().equals(Status.EXISTS)) {
            return result;
        }
        if (result.booked()) {
            throw new AlreadyBooked(result);
        }
        throw new StepRefused(result, result.refusal() == null ? result.status() : result.refusal().cause());
    }
}
