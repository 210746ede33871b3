package io.jangbu;

import io.jangbu.JangbuException.InvalidRequest;
import java.math.BigInteger;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The optional fields of a step, for {@link Transactions#with}, {@link Steps#with} and {@code together}. Each method
 * sets a field and returns this object.
 */
public final class StepOptions {
    /** The fields that are set, as they are in JSON. */
    private final Map<String, Object> fields = new LinkedHashMap<>();

    public StepOptions() {}

    /**
     * Sets the attempt number, which defaults to 1. Pass the {@code nextAttempt} from a refusal to have the refused
     * step re-evaluated.
     */
    public StepOptions attempt(int attempt) {
        return set("attempt", Records.checkNumber("attempt", attempt, 16));
    }

    /**
     * Includes the step's legs and their accounts' balances in its result, which requires an extra read on the node.
     * This option may differ between a step and its retry.
     */
    public StepOptions includeLegs() {
        return set("include_legs", true);
    }

    /**
     * Adds conditions that must be met for a payment, a hold, a capture or a refund. A void can't have conditions. A
     * retried step returns its stored result, regardless of its conditions.
     *
     * <p>Conditions from earlier calls to this method or to {@code with} are kept. A step can have up to eight in
     * total.
     */
    public StepOptions conditions(List<Condition> conditions) {
        List<Object> all = new ArrayList<>();
        if (fields.get("conditions") instanceof List<?> earlier) {
            all.addAll(earlier);
        }
        all.addAll(Records.listToJson("conditions", conditions, Condition::toJson));
        return set("conditions", all);
    }

    public StepOptions conditions(Condition... conditions) {
        return conditions(Arrays.asList(conditions));
    }

    /**
     * Makes the account with this name pay for a refund. The account pays the refunded amount to each item's {@code
     * to}, which repays the sources, and the splits return nothing. To keep a fee at the expense of {@code to}, pass
     * that account itself. Only a refund can have this option.
     */
    public StepOptions paidBy(String account) {
        return set("paid_by", Records.checkDeclaredName("paid_by", account));
    }

    /** Makes the account with this id pay for a refund, as {@link #paidBy(String)} does for a name. */
    public StepOptions paidBy(BigInteger accountId) {
        return set("paid_by", Records.decimal("paid_by", accountId));
    }

    /** Sets the past time at which a payment, a capture or a refund is effective for reporting. */
    public StepOptions effectiveAt(Instant time) {
        return set("effective_at", String.valueOf(Records.nanoseconds("effective_at", time)));
    }

    /** Sets the reference for every leg. */
    public StepOptions reference(String reference) {
        Records.checkText("reference", reference);
        return set("reference", reference);
    }

    /** Sets the memo for every leg. */
    public StepOptions memo(String memo) {
        Records.checkText("memo", memo);
        return set("memo", memo);
    }

    /** Throws unless all options apply to a whole group of linked steps. */
    void checkForGroup() {
        for (String name : fields.keySet()) {
            if (!name.equals("attempt") && !name.equals("include_legs")) {
                throw new InvalidRequest(name, "applies to individual steps: pass it to `Steps.with`");
            }
        }
    }

    /** Adds the options to a step's fields. Conditions are appended, because replacing them would lift a limit. */
    void addTo(Map<String, Object> details) {
        Object earlierConditions = details.get("conditions");
        details.putAll(fields);
        if (earlierConditions instanceof List<?> earlier && fields.get("conditions") instanceof List<?> own) {
            List<Object> conditions = new ArrayList<>(earlier);
            conditions.addAll(own);
            details.put("conditions", conditions);
        }
    }

    private StepOptions set(String name, Object value) {
        fields.put(name, value);
        return this;
    }
}
