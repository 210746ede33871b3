package io.jangbu;

import java.math.BigInteger;
import java.time.Duration;
import java.util.List;
import java.util.OptionalInt;

/** The errors of a call, divided by what the caller can do next. */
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

    /** Returns the error's detail, and after it {@code addition} unless that is {@code null} or a part of it. */
    private static String detailWith(JangbuException error, String addition) {
        if (addition == null || error.detail.contains(addition)) {
            return error.detail;
        }
        return error.detail + "; " + addition;
    }

    /** Names the step at {@code index} for a message, or without an index the whole call. */
    private static String described(List<StepResult> results, OptionalInt index) {
        StepResult result = results.get(index.orElse(0));
        String step = "the step `" + result.step() + "` of the transaction " + result.transactionId();
        if (results.size() == 1) {
            return step;
        }
        return index.isEmpty() ? "the group that begins with " + step : "steps[" + index.getAsInt() + "], " + step;
    }

    /** The request is malformed, and nothing was done. Correct the field; a retry is useless. */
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

    /** The credentials or a limit of the cluster don't allow the call, and nothing was done. */
    public static final class NotAllowed extends JangbuException {
        private final String reason;

        NotAllowed(String reason, String message) {
            super("not allowed (" + reason + "): " + message, null);
            this.reason = reason;
        }

        /** Returns a reason of docs/security.md, or {@code WRONG_CLUSTER} if a node belongs to another cluster. */
        public String reason() {
            return reason;
        }
    }

    /** The rules of the ledger refuse the call. */
    public static sealed class Refused extends JangbuException {
        private final String status;
        private final transient List<Created> results;

        Refused(String status, String message, List<Created> results) {
            this(status, status, message, results, advice(status));
        }

        /** The message names {@code cause}, because the status of a refused step may be {@code exists}. */
        private Refused(String status, String cause, String message, List<Created> results, String advice) {
            super("refused (" + cause + "): " + message + "; " + advice, null);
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
                detail = "the rules of the ledger refuse it";
            }
            return new Refused(status, detail.replace(": " + status, ""), List.of());
        }

        /** Returns the first reason, as in docs/reference/ledger.md. */
        public String status() {
            return status;
        }

        /**
         * Returns a result for each event, if the call had a list of events. The events with the status {@code created}
         * or {@code exists} are in the ledger.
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
                return "when an operator has made room, repeat it with the same id";
            }
            if (status.equals(Status.ID_ALREADY_FAILED)) {
                return "an earlier attempt with this id, perhaps the first one of this call, was refused and moved "
                        + "nothing: to try again on purpose, use a new id";
            }
            if (status.equals(Status.EXCEEDS_REFUNDABLE_AMOUNT)) {
                return "less is left to refund: get the original for what is refunded already";
            }
            if (Schema.CONFLICTING.contains(status)) {
                return "the id belongs to another record, which is in the ledger: look it up before you choose a "
                        + "new id";
            }
            if (Schema.IMPORT_REFUSALS.contains(status)) {
                return "see the rules for imports: docs/reference/ledger.md#importing-history";
            }
            if (status.equals(Status.EXCEEDS_CREDITS) || status.equals(Status.EXCEEDS_DEBITS)) {
                return "the available balance doesn't cover it, or a new limit is below what is drawn; "
                        + "what was refused had no effect: to try again on purpose, use a new id";
            }
            if (Schema.BURNING.contains(status)) {
                return "what was refused had no effect: to try again on purpose, use a new id";
            }
            return "what was refused had no effect";
        }
    }

    /** The ledger refuses a step or a group of linked steps, and will refuse every repetition of this attempt. */
    public static sealed class StepRefused extends Refused {
        /** These causes name a state that a transaction never leaves, so no attempt can succeed. */
        private static final List<String> FINAL_STATES =
                List.of(Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED);

        private final String cause;
        private final String item;
        private final BigInteger accountId;
        private final int nextAttempt;
        private final String state;
        private final transient OptionalInt stepIndex;
        private final transient List<StepResult> stepResults;

        StepRefused(List<StepResult> results, OptionalInt index, String cause) {
            super(results.get(0).status(), cause, message(results, index), List.of(), advice(results, index, cause));
            StepResult result = results.get(index.orElse(0));
            StepRefusal stored = result.refusal();
            this.cause = cause;
            item = stored == null ? null : stored.item();
            accountId = stored == null ? null : stored.accountId();
            nextAttempt = stored == null ? 0 : stored.nextAttempt();
            state = index.isEmpty() ? null : result.state();
            stepIndex = results.size() > 1 ? index : OptionalInt.empty();
            stepResults = results;
        }

        /** Returns why the step is refused. With {@code attempt_already_refused}, that is the earlier status. */
        public String cause() {
            return cause;
        }

        /** Returns the name of the item if the cause lies in one item, and otherwise {@code null}. */
        public String item() {
            return item;
        }

        /** Returns the id of the account if the cause lies in one account, and otherwise {@code null}. */
        public BigInteger accountId() {
            return accountId;
        }

        /** Returns the attempt with which the step is decided again, or 0 if the refusal is final. */
        public int nextAttempt() {
            return nextAttempt;
        }

        /** Returns the transaction's state, or {@code null} if it was never paid, held or voided. */
        public String state() {
            return state;
        }

        /**
         * Returns the position in its group of the step at fault, which {@link #item} and {@link #state} describe. It
         * is empty for a lone step, and if no step is at fault.
         */
        public OptionalInt stepIndex() {
            return stepIndex;
        }

        /** Returns the result of each step of the call. If a result is booked, an earlier call has booked that step. */
        public List<StepResult> stepResults() {
            return stepResults;
        }

        private static String message(List<StepResult> results, OptionalInt index) {
            String message = described(results, index);
            StepRefusal stored = results.get(0).refusal();
            if (stored != null && stored.item() != null && !stored.item().isEmpty()) {
                message += ", item " + stored.item();
            }
            if (stored != null && stored.accountId() != null) {
                message += ", account " + stored.accountId();
            }
            return message;
        }

        private static String advice(List<StepResult> results, OptionalInt index, String cause) {
            StepResult result = results.get(index.orElse(0));
            if (Status.STEP_ALREADY_BOOKED.equals(cause)) {
                return "another call has booked that step, so this group can never be booked: look at stepResults()";
            }
            if (results.size() > 1 && result.booked()) {
                return "the other steps of the group are booked, and may have moved money: look at stepResults()";
            }
            if (result.step().equals("pay") && Status.TRANSACTION_HELD.equals(cause)) {
                return "the id belongs to an open hold, and nothing is paid: capture or void it";
            }
            StepRefusal stored = result.refusal();
            if (stored == null || stored.nextAttempt() == 0 || FINAL_STATES.contains(cause)) {
                return "no further attempt can succeed";
            }
            return "the refusal is stored for attempt " + stored.attempt() + ", and may be that of an earlier request"
                    + ": to try again on purpose, keep the id and send the attempt " + stored.nextAttempt();
        }
    }

    /**
     * A payment or hold found its transaction voided or expired, so that step pays or reserves nothing. Use a new id.
     * The other steps of a group may have moved money: look at {@link #stepResults} before you replace them.
     */
    public static final class HoldEnded extends StepRefused {
        HoldEnded(List<StepResult> results, OptionalInt index, String cause) {
            super(results, index, cause);
        }
    }

    /**
     * An earlier call has booked this step with other arguments. This is not a subclass of {@link Refused}: an
     * application that reported a failure would make its customer pay again.
     * Take what was paid from {@link Transactions#get}: the result may be that of a hold that was captured for less.
     */
    public static final class AlreadyBooked extends JangbuException {
        private final transient List<StepResult> stepResults;

        AlreadyBooked(List<StepResult> results) {
            super("already booked with another body: " + described(results, OptionalInt.empty())
                    + "; don't book it again under a new id", null);
            stepResults = results;
        }

        /** Returns what the earlier call has booked for the lone step, or for the first step of a group. */
        public StepResult result() {
            return stepResults.get(0);
        }

        /** Returns what is booked for each step of the call. */
        public List<StepResult> stepResults() {
            return stepResults;
        }
    }

    /** The cursor's event isn't in the cluster's history, as after a restore that lost it; a retry is useless. */
    public static final class HistoryChanged extends JangbuException {
        private final String lastCommon;

        HistoryChanged(String lastCommon, String message) {
            super("history changed: " + message, null);
            this.lastCommon = lastCommon;
        }

        /**
         * Returns the cursor of the last common event, unless an abandoned history was restored: check that you have
         * seen that event.
         */
        public String lastCommon() {
            return lastCommon;
        }
    }

    /** The cluster or the client's queue has more load than capacity, and this call did nothing. */
    public static final class Overloaded extends JangbuException {
        private final Duration retryAfter;

        Overloaded(Duration retryAfter, String message) {
            super("overloaded: " + message,
                    "; nothing was done by this call: retry in %d ms".formatted(retryAfter.toMillis()), null);
            this.retryAfter = retryAfter;
        }

        public Duration retryAfter() {
            return retryAfter;
        }
    }

    /** No node could answer in time, and this call did nothing. Retry later, with the same id. */
    public static final class Unavailable extends JangbuException {
        Unavailable(String message, Throwable cause) {
            super("unavailable: " + message, "; nothing was done by this call: retry later", cause);
        }
    }

    /**
     * The request may or may not have been carried out. The same call with the same ids resolves it, and never moves
     * money twice. A new id may.
     */
    public static final class OutcomeUnknown extends JangbuException {
        private final List<BigInteger> ids;
        private final String transactionId;

        /** {@code wrongCluster} is what a node of another cluster has responded, or {@code null}. */
        OutcomeUnknown(List<BigInteger> ids, String transactionId, JangbuException last, String wrongCluster) {
            super("the outcome is unknown (%s): repeat the call with the same id, never with a new one"
                    .formatted(JangbuException.detailWith(last, wrongCluster)), last.getCause());
            this.ids = ids;
            this.transactionId = transactionId;
        }

        public List<BigInteger> ids() {
            return ids;
        }

        /** Returns the id of a lone step's transaction, or {@code null} for other calls. Steps have no {@link #ids}. */
        public String transactionId() {
            return transactionId;
        }
    }
}
