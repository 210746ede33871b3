package io.jangbu;

import java.math.BigInteger;
import java.time.Duration;
import java.util.List;
import java.util.OptionalInt;

/** The base class for all errors from a call. The subclasses differ in what the caller can do next. */
public abstract sealed class JangbuException extends RuntimeException implements Cloneable {
    /** The message without its verdict, which is the claim that the call did nothing. */
    final String detail;

    private JangbuException(String message, Throwable cause) {
        this(message, "", cause);
    }

    private JangbuException(String detail, String verdict, Throwable cause) {
        super(detail + verdict, cause);
        this.detail = detail;
    }

    /** Returns a copy with this thread's stack trace: the error arose in another thread, perhaps for several calls. */
    JangbuException copyForThisThread() {
        try {
            JangbuException copy = (JangbuException) clone();
            copy.fillInStackTrace();
            return copy;
        } catch (CloneNotSupportedException impossible) {
            throw new AssertionError(impossible);
        }
    }

    /** Names the step at {@code index} for a message, or without an index the whole call. */
    private static String described(List<StepResult> results, OptionalInt index) {
        StepResult result = results.get(index.orElse(0));
        String step = "step `" + result.step() + "` of transaction " + result.transactionId();
        if (results.size() == 1) {
            return step;
        }
        return index.isEmpty() ? "the group that begins with " + step : "steps[" + index.getAsInt() + "], " + step;
    }

    /** The request is malformed, and had no effect. Correct the field; retrying won't help. */
    public static final class InvalidRequest extends JangbuException {
        private final String field;

        InvalidRequest(String field, String message) {
            super("invalid request: " + withField(field, message), null);
            this.field = field;
        }

        private static String withField(String field, String message) {
            if (field.isEmpty() || message.startsWith(field + ":")) {
                return message;
            }
            return field + ": " + message;
        }

        public String field() {
            return field;
        }
    }

    /** The call had no effect, because the client's credentials or a cluster limit don't allow it. */
    public static final class NotAllowed extends JangbuException {
        private final String reason;

        NotAllowed(String reason, String message) {
            super("not allowed (" + reason + "): " + message, null);
            this.reason = reason;
        }

        /**
         * Returns a reason listed in docs/security.md, or {@code WRONG_CLUSTER} if a node is in a different cluster.
         */
        public String reason() {
            return reason;
        }
    }

    /** The call was refused by the ledger's rules. */
    public static sealed class Refused extends JangbuException {
        private final String status;
        private final transient List<Created> results;

        Refused(String status, String message, List<Created> results) {
            this(status, "refused (" + status + "): " + message, results, advice(status));
        }

        private Refused(String status, String message, List<Created> results, String advice) {
            super(message + "; " + advice, null);
            this.status = status;
            this.results = results;
        }

        /** Returns the refusal that a node reports, without the parts of {@code detail} that the constructor adds. */
        static Refused reported(String status, String detail) {
            List<String> advised =
                    List.of(Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN);
            if (Schema.CONFLICTING.contains(status)) {
                detail = detail.split(":", 2)[0];
            } else if (advised.contains(status)) {
                detail = "the ledger refused the request";
            }
            return new Refused(status, detail.replace(": " + status, ""), List.of());
        }

        /** Returns the first refusal status, as listed in docs/reference/ledger.md. */
        public String status() {
            return status;
        }

        /**
         * Returns a result for each event, if the call had a list of events. Events with the status {@code created} or
         * {@code exists} are in the ledger.
         */
        public List<Created> results() {
            return results;
        }

        /** Returns whether a node didn't admit the event at a limit of the cluster. */
        static boolean isAtLimit(String status) {
            return Schema.AT_LIMIT.contains(status);
        }

        /** Returns what the caller should do about a refusal with this status. */
        private static String advice(String status) {
            if (isAtLimit(status)) {
                return "retry with the same id after an operator has freed up capacity";
            }
            if (status.equals(Status.ID_ALREADY_FAILED)) {
                return "an earlier attempt with this id, possibly by this call, was refused and had no "
                        + "effect: to make a new attempt, use a new id";
            }
            if (status.equals(Status.EXCEEDS_REFUNDABLE_AMOUNT)) {
                return "the amount exceeds what is left to refund: look up the original to see what was refunded";
            }
            if (Schema.CONFLICTING.contains(status)) {
                return "the id is already used by a different record: look it up before choosing a "
                        + "new id";
            }
            if (Schema.IMPORT_REFUSALS.contains(status)) {
                return "see the import rules: docs/reference/ledger.md#importing-history";
            }
            if (status.equals(Status.EXCEEDS_CREDITS) || status.equals(Status.EXCEEDS_DEBITS)) {
                return "the available balance is insufficient, or a new limit is below the amount drawn; "
                        + "the refused operation had no effect: to make a new attempt, use a new id";
            }
            if (Schema.BURNING.contains(status)) {
                return "the refused operation had no effect: to make a new attempt, use a new id";
            }
            return "the refused operation had no effect";
        }
    }

    /** The ledger refused a step or a group of linked steps, and will refuse every retry of this attempt. */
    public static sealed class StepRefused extends Refused {
        /** These causes name a state that a transaction never leaves, so no attempt can succeed. */
        private static final List<String> FINAL_STATES =
                List.of(Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED);

        private final String cause;
        private final String item;
        private final BigInteger accountId;
        private final long timestamp;
        private final BigInteger limit;
        private final BigInteger before;
        private final BigInteger after;
        private final int nextAttempt;
        private final String state;
        private final transient OptionalInt stepIndex;
        private final transient List<StepResult> stepResults;

        StepRefused(List<StepResult> results, OptionalInt index, String cause) {
            super(results.get(0).status(), message(results, index, cause), List.of(), advice(results, index, cause));
            StepResult result = results.get(index.orElse(0));
            StepRefusal stored = result.refusal();
            this.cause = cause;
            item = stored == null ? null : stored.item();
            accountId = stored == null ? null : stored.accountId();
            timestamp = stored == null ? 0 : stored.timestamp();
            limit = stored == null ? null : stored.limit();
            before = stored == null ? null : stored.before();
            after = stored == null ? null : stored.after();
            nextAttempt = stored == null ? 0 : stored.nextAttempt();
            state = index.isEmpty() ? null : result.state();
            stepIndex = results.size() > 1 ? index : OptionalInt.empty();
            stepResults = results;
        }

        /**
         * Returns the reason why the step was refused. With {@code attempt_already_refused}, this is the status of the
         * earlier refusal.
         */
        public String cause() {
            return cause;
        }

        /** Returns the name of the item that caused the refusal, or {@code null} if not applicable. */
        public String item() {
            return item;
        }

        /** Returns the id of the account that caused the refusal, or {@code null} if not applicable. */
        public BigInteger accountId() {
            return accountId;
        }

        /** Returns the time of the refusal in nanoseconds since 1970, or 0 if the ledger didn't store a refusal. */
        public long timestamp() {
            return timestamp;
        }

        /**
         * Returns the lowest or highest value that was allowed, or {@code null} unless a bound, the account's own limit
         * or a lack of funds caused the refusal.
         */
        public BigInteger limit() {
            return limit;
        }

        /** Returns the value that {@link #limit} applies to, before the step or its group, or {@code null}. */
        public BigInteger before() {
            return before;
        }

        /** Returns the value that violated {@link #limit}, or {@code null}. */
        public BigInteger after() {
            return after;
        }

        /** Returns the attempt number to send to have the step re-evaluated, or 0 if the refusal is final. */
        public int nextAttempt() {
            return nextAttempt;
        }

        /** Returns the transaction's state, or {@code null} if it hasn't been paid, held or voided. */
        public String state() {
            return state;
        }

        /**
         * Returns the position in the group of the step that caused the refusal. {@link #item} and {@link #state}
         * describe that step. The result is empty for a single step, or if no particular step caused the refusal.
         */
        public OptionalInt stepIndex() {
            return stepIndex;
        }

        /**
         * Returns the result of each step in the call. If a result is booked, that step was booked by an earlier call.
         */
        public List<StepResult> stepResults() {
            return stepResults;
        }

        private static String message(List<StepResult> results, OptionalInt index, String cause) {
            StepRefusal stored = results.get(index.orElse(0)).refusal();
            // The transaction's state may be the cause instead of the stored refusal.
            boolean isExplained = stored != null && cause.equals(stored.cause());
            String summary = isExplained ? stored.message() : "refused (" + cause + ")";
            return summary + ": " + described(results, index);
        }

        private static String advice(List<StepResult> results, OptionalInt index, String cause) {
            StepResult result = results.get(index.orElse(0));
            if (Status.STEP_ALREADY_BOOKED.equals(cause)) {
                return "another call already booked that step, so this group can never be booked: check stepResults()";
            }
            if (results.size() > 1 && result.booked()) {
                return "the other steps in the group are booked and may have moved money: check stepResults()";
            }
            if (result.step().equals("pay") && Status.TRANSACTION_HELD.equals(cause)) {
                return "the id belongs to an open hold, so nothing has been paid: capture or void the hold";
            }
            StepRefusal stored = result.refusal();
            if (stored == null || stored.nextAttempt() == 0 || FINAL_STATES.contains(cause)) {
                return "no further attempt can succeed";
            }
            return "the refusal is stored for attempt " + stored.attempt()
                    + ": to try again, keep the id and send attempt " + stored.nextAttempt();
        }
    }

    /**
     * The transaction of a payment or hold has been voided or has expired, so that step didn't pay or reserve anything.
     * Use a new id. In a group, the other steps may have moved money: check {@link #stepResults} before you resend any
     * of them under a new id.
     */
    public static final class HoldEnded extends StepRefused {
        HoldEnded(List<StepResult> results, OptionalInt index, String cause) {
            super(results, index, cause);
        }
    }

    /**
     * An earlier call already booked this step with different arguments, or a repeated hold has already been captured.
     * This is not a subclass of {@link Refused}, because reporting it as a failure could cause the customer to pay
     * twice. Use {@link Transactions#get} to find out what was paid: the result may belong to a hold that was captured
     * for a smaller amount.
     */
    public static final class AlreadyBooked extends JangbuException {
        private final transient List<StepResult> stepResults;

        AlreadyBooked(List<StepResult> results) {
            super(message(results), null);
            stepResults = results;
        }

        private static String message(List<StepResult> results) {
            StepResult first = results.get(0);
            String step = described(results, OptionalInt.empty());
            // Only a captured hold raises this error although its body is the same.
            if (first.status().equals(Status.CREATED) || first.status().equals(Status.EXISTS)) {
                return "already captured: " + step + "; the transaction has been paid, and this call reserved nothing";
            }
            String advice = "don't book it again under a new id";
            if (results.size() == 1 && first.step().equals("capture")) {
                advice = "a tip or an extra charge needs its own transaction";
            }
            return "already booked with a different body: " + step + "; " + advice;
        }

        /** Returns what the earlier call booked for the single step, or for the first step of a group. */
        public StepResult result() {
            return stepResults.get(0);
        }

        /** Returns the booked result of each step in the call. */
        public List<StepResult> stepResults() {
            return stepResults;
        }
    }

    /**
     * The event at the cursor isn't in the cluster's history, for example because a restore removed it. Retrying won't
     * help.
     */
    public static final class HistoryChanged extends JangbuException {
        private final String lastCommon;

        HistoryChanged(String lastCommon, String message) {
            super("history changed: " + message, null);
            this.lastCommon = lastCommon;
        }

        /**
         * Returns the cursor of the last common event. Verify that you have seen this event: if an abandoned history
         * was restored, the actual last common event is earlier.
         */
        public String lastCommon() {
            return lastCommon;
        }
    }

    /** The cluster or the client's queue is overloaded, and this call had no effect. */
    public static final class Overloaded extends JangbuException {
        private final Duration retryAfter;
        private final boolean isLocal;

        Overloaded(Duration retryAfter, String message, boolean isLocal) {
            super("overloaded: " + message,
                    "; this call had no effect: retry in %d ms".formatted(retryAfter.toMillis()), null);
            this.retryAfter = retryAfter;
            this.isLocal = isLocal;
        }

        public Duration retryAfter() {
            return retryAfter;
        }

        /** Returns whether the client's own queue refused the call, rather than a node. */
        public boolean isLocal() {
            return isLocal;
        }
    }

    /** No node was able to respond in time, and this call had no effect. Retry later, with the same id. */
    public static final class Unavailable extends JangbuException {
        Unavailable(String message, Throwable cause) {
            super("unavailable: " + message, "; this call had no effect: retry later", cause);
        }
    }

    /**
     * The request may or may not have taken effect. Retry with the same ids: this resolves the outcome, and never moves
     * money twice. Retrying with a new id can move money twice.
     */
    public static final class OutcomeUnknown extends JangbuException {
        private final List<BigInteger> ids;
        private final String transactionId;

        /** {@code doubt} is the error of the attempt whose outcome is unknown. */
        OutcomeUnknown(List<BigInteger> ids, String transactionId, JangbuException doubt) {
            super("the outcome is unknown (%s): retry the call with the same id, never with a new one"
                    .formatted(doubt.detail), doubt.getCause());
            this.ids = ids;
            this.transactionId = transactionId;
        }

        public List<BigInteger> ids() {
            return ids;
        }

        /**
         * Returns the transaction id for a single step, or {@code null} for other calls. Steps have no {@link #ids}.
         */
        public String transactionId() {
            return transactionId;
        }
    }
}
