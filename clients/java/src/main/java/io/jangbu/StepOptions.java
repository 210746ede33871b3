package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * The optional fields of a step, for {@link Transactions#with}, {@link Steps#with} and {@code together}. Each method
 * sets a field and returns this object.
 */
public final class StepOptions {
    /** The fields that are set, as they are in JSON. */
    private final Map<String, Object> fields = new LinkedHashMap<>();

    public StepOptions() {}

    /** Sets the attempt, which is 1 by default. A refusal's {@code nextAttempt} has a refused step decided again. */
    public StepOptions attempt(int attempt) {
        return set("attempt", Records.checkNumber("attempt", attempt, 16));
    }

    /** Requests the step's legs in its result, which costs a read on the node. A repeated step may differ in it. */
    public StepOptions includeLegs() {
        return set("include_legs", true);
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

    /** Throws unless all options apply to a whole group of linked steps. */
    void checkForGroup() {
        for (String name : fields.keySet()) {
            if (!name.equals("attempt") && !name.equals("include_legs")) {
                throw new InvalidRequest(name, "belongs to each step: pass it to `Steps.with`");
            }
        }
    }

    void addTo(Map<String, Object> details) {
        details.putAll(fields);
    }

    private StepOptions set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
