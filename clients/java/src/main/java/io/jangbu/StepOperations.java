package io.jangbu;

import static io.jangbu.Request.check;

import io.jangbu.JangbuException.AlreadyBooked;
import io.jangbu.JangbuException.HoldEnded;
import io.jangbu.JangbuException.InvalidRequest;
import io.jangbu.JangbuException.NotAllowed;
import io.jangbu.JangbuException.StepRefused;
import io.jangbu.Operation.Kind;
import io.jangbu.Operation.Part;
import io.jangbu.Step.Key;
import io.jangbu.Step.Sent;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.OptionalInt;
import java.util.StringJoiner;
import java.util.stream.IntStream;

/**
 * The operations that send a step or a group of linked steps, and the outcome that follows from the results.
 *
 * <p>Invariants
 * <ul>
 *   <li>A result counts only if it has the {@link Key} of the step that was sent.
 *   <li>A step has only the attempt that the caller has given.
 *   <li>A group of linked steps is never split between requests.
 * </ul>
 */
final class StepOperations {
    /** The most steps that a node takes in one request. */
    static final int STEPS_MAX = 127;
    /** With these statuses, all steps of a group have legs. */
    private static final List<String> BOOKED =
            List.of(Status.CREATED, Status.EXISTS, Status.EXISTS_WITH_DIFFERENT_BODY);

    private StepOperations() {}

    /** Returns the operation that sends one step, and a small step perhaps in a batch. */
    static Operation<StepResult, StepResult> alone(Step step) {
        List<Sent> sent = List.of(new Sent(step.key, step.body));
        Request<List<StepResult>> request =
                new Request<>("PUT", step.path, Json.write(step.body), List.of(), json -> results(List.of(json), sent));
        Part part = partOf(List.of(step), sent, Json.write(step.toElement()));
        return new Operation<>(request, StepOperations::loneOutcome, part, step.isUrgent());
    }

    /** Returns the operation that sends the steps as one group. */
    static Operation<StepResult, List<StepResult>> together(List<Step> steps, StepOptions options) {
        if (steps == null || steps.isEmpty() || steps.size() > STEPS_MAX) {
            throw new InvalidRequest("steps", "must be a list of 1 to " + STEPS_MAX + " steps");
        }
        options.checkForGroup();
        List<Sent> sent = new ArrayList<>();
        StringJoiner elements = new StringJoiner(",");
        for (int index = 0; index < steps.size(); index++) {
            if (steps.get(index) == null) {
                throw new InvalidRequest("steps[" + index + "]", "must not be null");
            }
            Map<String, Object> fields = steps.get(index).toElement();
            options.addTo(fields);
            if (index < steps.size() - 1) {
                fields.put("linked", true);
            }
            sent.add(new Sent(steps.get(index).key, fields));
            elements.add(Json.write(fields));
        }
        String json = elements.toString();
        Request<List<StepResult>> request = post(sent, json);
        Part part = partOf(steps, sent, json);
        return new Operation<>(request, StepOperations::outcome, part, steps.stream().anyMatch(Step::isUrgent));
    }

    /** Returns the request of a list of steps. {@code elements} has the JSON of each step, with commas between them. */
    static Request<List<StepResult>> post(List<Sent> sent, String elements) {
        String body = "{\"steps\":[" + elements + "]}";
        return new Request<>("POST", Request.STEPS_PATH, body, List.of(), json -> results(json.get("results"), sent));
    }

    /** Returns what a lone step or a group adds to a batch, or {@code null} if it is too large for a batch. */
    private static Part partOf(List<Step> steps, List<Sent> sent, String json) {
        int legsCount = 0;
        for (Step step : steps) {
            for (Item item : step.items) {
                legsCount += item.sources().size() + item.splits().size();
            }
        }
        if (Math.max(steps.size(), legsCount) > Batcher.CALL_EVENTS_MAX) {
            return null;
        }
        return new Part(kindOf(steps), List.of(), json, sent);
    }

    private static Kind kindOf(List<Step> steps) {
        if (steps.stream().anyMatch(step -> step.key.step().equals("refund"))) {
            return Kind.REFUNDS;
        }
        if (steps.stream().noneMatch(Step::isUrgent)) {
            return Kind.PAYMENTS_AND_HOLDS;
        }
        return steps.size() > 1 || hasSources(steps.get(0).items) ? Kind.OTHER_URGENT_STEPS : Kind.CAPTURES_AND_VOIDS;
    }

    private static boolean hasSources(List<Item> items) {
        return items.stream().anyMatch(item -> !item.sources().isEmpty());
    }

    /** Returns the results in a response. Throws unless they belong to the sent steps, in the same order. */
    private static List<StepResult> results(Object json, List<Sent> sent) {
        for (Object result : (List<?>) json) {
            Map<?, ?> fields = (Map<?, ?>) result;
            check(fields.get("status") != null && fields.get("booked") != null, "a result is incomplete");
        }
        List<StepResult> results = Records.listFromJson(StepResult.class, json);
        check(results.size() == sent.size(), "the results belong to a different request");
        int groupStart = 0;
        for (int index = 0; index < sent.size(); index++) {
            Sent step = sent.get(index);
            StepResult result = results.get(index);
            String ledgerName = (String) ((Map<?, ?>) ((List<?>) json).get(index)).get("ledger_name");
            check(isOf(step.key(), result, ledgerName), "the results belong to a different request");
            boolean needsLegs = step.includeLegs() && result.booked();
            check(!needsLegs || !result.legs().isEmpty(), "a result has no legs");
            if (!step.isLinked()) {
                List<StepResult> group = results.subList(groupStart, index + 1);
                check(group.size() == 1 || isOneDecision(group), "the results don't belong to a single group");
                groupStart = index + 1;
            }
        }
        return results;
    }

    private static boolean isOf(Key key, StepResult result, String ledgerName) {
        Key found = new Key(key.ledger(), result.transactionId(), result.step(), result.refundId());
        return found.equals(key) && key.ledger().is(result.ledger(), ledgerName);
    }

    /** Returns whether a group's results have one status, with which their other fields agree. */
    private static boolean isOneDecision(List<StepResult> results) {
        String status = results.get(0).status();
        if (!results.stream().map(StepResult::status).allMatch(status::equals)) {
            return false;
        }
        if (BOOKED.contains(status)) {
            return results.stream().allMatch(StepResult::booked);
        }
        if (status.equals(Status.STEP_ALREADY_BOOKED)) {
            return results.stream().anyMatch(StepResult::booked);
        }
        int index = indexAtFault(results).orElse(0);
        return index >= 0 && index < results.size();
    }

    /** Returns the result of a step that isn't in a group if the caller can proceed as planned, or else throws. */
    private static StepResult loneOutcome(List<StepResult> results) {
        StepResult result = outcome(results).get(0);
        // A captured hold reserves nothing, so a caller that proceeded would deliver again without being paid again.
        if (result.step().equals("hold") && "posted".equals(result.state())) {
            throw new AlreadyBooked(results);
        }
        return result;
    }

    /** Returns the results of a lone step or a group if the caller can proceed as planned, and otherwise throws. */
    private static List<StepResult> outcome(List<StepResult> results) {
        String status = results.get(0).status();
        if (Schema.AT_LIMIT.contains(status)) {
            throw new NotAllowed(status.toUpperCase(Locale.ROOT), "the cluster has reached a limit");
        }
        IntStream indexes = IntStream.range(0, results.size());
        if (status.equals(Status.STEP_ALREADY_BOOKED)) {
            OptionalInt bookedIndex = indexes.filter(index -> results.get(index).booked()).findFirst();
            throw new StepRefused(results, bookedIndex, status);
        }

        // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
        // In a refused group, only the state of the step at fault counts.
        boolean isBooked = results.stream().allMatch(StepResult::booked);
        OptionalInt atFault = indexAtFault(results);
        IntStream judged = isBooked ? indexes : atFault.stream();
        checkStates(results, judged.toArray());

        if (status.equals(Status.CREATED) || status.equals(Status.EXISTS)) {
            return results;
        }
        if (isBooked) {
            throw new AlreadyBooked(results);
        }
        StepRefusal refusal = results.get(0).refusal();
        throw new StepRefused(results, atFault, refusal == null ? status : refusal.cause());
    }

    /** Throws if a payment or hold at one of these positions has ended, or else if such a payment is only held. */
    private static void checkStates(List<StepResult> results, int[] indexes) {
        for (int index : indexes) {
            StepResult result = results.get(index);
            boolean isPayOrHold = result.step().equals("pay") || result.step().equals("hold");
            if (isPayOrHold && "voided".equals(result.state())) {
                throw new HoldEnded(results, OptionalInt.of(index), Status.TRANSACTION_VOIDED);
            }
            if (isPayOrHold && "expired".equals(result.state())) {
                throw new HoldEnded(results, OptionalInt.of(index), Status.TRANSACTION_EXPIRED);
            }
        }
        for (int index : indexes) {
            StepResult result = results.get(index);
            if (result.step().equals("pay") && "held".equals(result.state())) {
                throw new StepRefused(results, OptionalInt.of(index), Status.TRANSACTION_HELD);
            }
        }
    }

    /** Returns the position of the step that a group's refusal names, if any. For a lone step, it is always 0. */
    private static OptionalInt indexAtFault(List<StepResult> results) {
        if (results.size() == 1) {
            return OptionalInt.of(0);
        }
        // Only a skipped group's refusal has no index, and the record has 0 for an absent number.
        StepRefusal refusal = results.get(0).refusal();
        if (refusal == null || Status.SKIPPED.equals(refusal.cause())) {
            return OptionalInt.empty();
        }
        return OptionalInt.of(refusal.stepIndex());
    }
}
