package io.jangbu;

import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * The optional fields of a step, for {@link Transactions#with} and {@link Steps#with}. Each method sets a field and
 * returns this object.
 */
public final class StepOptions {
    /** The fields that are set, as they are in JSON. */
    private final Map<String, Object> fields = new LinkedHashMap<>();

    public StepOptions() {}

    /** Sets the attempt, which is 1 by default. A refusal's {@code nextAttempt} has a refused step decided again. */
    public StepOptions attempt(int attempt) {
        return set("attempt", Records.checkNumber("attempt", attempt, 16));
    }

    /** Sets the past time at which a payment, a capture or a refund counts in reports. */
    public StepOptions effectiveAt(Instant time) {
        return set("effective_at", String.valueOf(Records.nanoseconds("effective_at", time)));
    }

    /** Sets the reference that each leg gets. */
    public StepOptions reference(String reference) {
        Records.checkText("reference", reference);
        return set("reference", reference);
    }

    /** Sets the memo that each leg gets. */
    public StepOptions memo(String memo) {
        Records.checkText("memo", memo);
        return set("memo", memo);
    }

    void addTo(Map<String, Object> details) {
        details.putAll(fields);
    }

    private StepOptions set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
