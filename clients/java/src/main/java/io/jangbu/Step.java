package io.jangbu;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * A step that has been validated but not yet sent. Build it with {@link Steps} and send it with
 * {@link Client#together(List)}.
 */
public final class Step {
    /** What identifies a step. {@code refundId} is {@code null}, except in a refund. */
    record Key(LedgerKey ledger, String transactionId, String step, String refundId) {}

    /** What a step's result is checked against. */
    record Sent(Key key, boolean includeLegs, boolean isLinked) {
        /** {@code fields} is the step's JSON in the request. */
        Sent(Key key, Map<String, ?> fields) {
            this(key, fields.containsKey("include_legs"), fields.containsKey("linked"));
        }
    }

    final Key key;
    /** The path to which the step is sent if it is alone. */
    final String path;
    final Map<String, ?> body;
    /** The items that are in the body. */
    final List<Item> items;

    /** {@code route} is what follows the transaction's path. */
    Step(Key key, String route, Map<String, ?> body, List<Item> items) {
        this.key = key;
        this.path = key.ledger().transactionPath(key.transactionId()) + route;
        this.body = body;
        this.items = List.copyOf(items);
    }

    boolean isUrgent() {
        return key.step().equals("capture") || key.step().equals("void");
    }

    /** Returns a new map with the body and the key, which is the form of a step in a batch or a group. */
    Map<String, Object> toElement() {
        Map<String, Object> fields = new LinkedHashMap<>(body);
        if (key.ledger().name() != null) {
            fields.put("ledger_name", key.ledger().name());
        } else {
            fields.put("ledger", key.ledger().number());
        }
        fields.put("transaction_id", key.transactionId());
        fields.put("step", key.step());
        if (key.refundId() != null) {
            fields.put("refund_id", key.refundId());
        }
        return fields;
    }
}
