// Errors of a call, divided by what the caller can do next.

import { brand } from "./brand.ts";
import type { StepResult } from "./options.ts";
import { AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, type Reason, Status } from "./schema.ts";
import { isObject, stringifiable, withoutBigints } from "./stringify.ts";
import type { Created, Transaction } from "./types.ts";

// These causes name a state that a transaction never leaves, so no attempt can succeed.
const FINAL_STATES: Status[] = [Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED];

/** The base class for all errors from a call. The subclasses differ in what the caller can do next. */
export class JangbuError extends Error {
  static {
    brand(this, "JangbuError");
  }

  // Each class spells out its name, because a minifier renames classes.
  override name = "JangbuError";

  constructor(message?: string, options?: { cause?: unknown }) {
    super(message, options);
    // Jest's workers copy an error without its prototype, and then pass the copy to `JSON.stringify`.
    Object.defineProperty(this, "toJSON", { value: this.toJSON.bind(this), configurable: true, writable: true });
  }

  /** Returns the name, the message and the fields for `JSON.stringify`, with each bigint as a decimal string. */
  toJSON(): unknown {
    // A cause may be any object, even a circular one, so only its message is kept.
    const cause = isObject(this.cause) ? this.cause.message : this.cause;
    return withoutBigints({ ...this, message: this.message, cause });
  }
}

/** The request is malformed, and had no effect. Correct `field`; retrying won't help. */
export class InvalidRequest extends JangbuError {
  static {
    brand(this, "InvalidRequest");
  }

  override name = "InvalidRequest";
  readonly field: string;

  constructor(field: string, message: string) {
    const prefix = field && !message.startsWith(`${field}:`) ? `${field}: ` : "";
    super(`invalid request: ${prefix}${message}`);
    this.field = field;
  }
}

/**
 * The call had no effect, because the client's credentials or a cluster limit don't allow it. `reason` is one of the
 * reasons in docs/security.md, or `WRONG_CLUSTER` if a node belongs to a different cluster.
 */
export class NotAllowed extends JangbuError {
  static {
    brand(this, "NotAllowed");
  }

  override name = "NotAllowed";
  readonly reason: Reason;

  constructor(reason: Reason, message: string) {
    super(`not allowed (${reason}): ${message}`);
    this.reason = reason;
  }
}

/**
 * The call was refused by the ledger's rules. `status` is the first refusal status, as listed in
 * docs/reference/ledger.md. If the call had steps or a list of events, `results` contains a result for each of them.
 */
export class Refused<Result = Created> extends JangbuError {
  static {
    brand(this, "Refused");
  }

  override name = "Refused";
  readonly status: Status;
  readonly results: Result[];

  /** `message` replaces the text that is otherwise built from `status` and `detail`. */
  constructor(status: Status, detail: string, results: Result[] = [], message?: string) {
    super(message ?? `refused (${status}): ${detail}; ${advice(status)}`);
    this.status = status;
    this.results = stringifiable(results);
  }
}

/** The ledger refused a step or a group of linked steps, and will refuse every retry of this attempt. */
export class StepRefused extends Refused<StepResult> {
  static {
    brand(this, "StepRefused");
  }

  override name = "StepRefused";
  /** The status of the step's result. */
  override readonly status: Status;
  /** The reason why the step was refused. With `attempt_already_refused`, this is the status of the earlier refusal. */
  override readonly cause: Status;
  /** The name of the item that caused the refusal, if applicable. */
  readonly item?: string;
  /** The id of the account that caused the refusal, if applicable. */
  readonly accountId?: bigint;
  /** The name of that account, if it has one. */
  readonly accountName?: string;
  /** The time of the refusal, in nanoseconds since 1970. */
  readonly timestamp?: bigint;
  /** The lowest or highest value that was allowed, if a bound, the account's limit or a lack of funds was the cause. */
  readonly limit?: bigint;
  /** The value that `limit` applies to, such as the account's available balance, before the step or its group. */
  readonly before?: bigint;
  /** The value that the account would have reached. */
  readonly after?: bigint;
  /** The `attempt` to send to have the step re-evaluated. Not set if the refusal is final. */
  readonly nextAttempt?: number;
  /** The transaction's state. Not set if the transaction hasn't been paid, held or voided. */
  readonly state?: Transaction["state"];
  /** The position in the group of the step that caused the refusal, if any. `item` and `state` describe that step. */
  readonly stepIndex?: number;

  constructor(results: StepResult[], index: number | undefined, cause: Status) {
    const result = results[index ?? 0];
    const isGroup = results.length > 1;
    const stored = result.refusal;
    // The transaction may have ended since the stored refusal, which then no longer explains this error.
    const reason = stored?.cause === cause ? stored.message : `refused (${cause})`;
    super(cause, reason, results, `${reason} in ${described(results, index)}; ${stepAdvice(result, cause, isGroup)}`);
    this.status = result.status;
    this.cause = cause;
    this.item = stored?.item;
    this.accountId = stored?.accountId;
    this.accountName = stored?.accountName;
    this.timestamp = stored?.timestamp;
    this.limit = stored?.limit;
    this.before = stored?.before;
    this.after = stored?.after;
    this.nextAttempt = stored?.nextAttempt;
    this.state = index === undefined ? undefined : result.state;
    this.stepIndex = isGroup ? index : undefined;
  }
}

/**
 * The transaction of a payment or hold has been voided or has expired, so that step didn't pay or reserve anything. Use
 * a new id. In a group, the other steps may have moved money: check `results` before you resend any of them under a new
 * id.
 */
export class HoldEnded extends StepRefused {
  static {
    brand(this, "HoldEnded");
  }

  override name = "HoldEnded";
  declare readonly state: "voided" | "expired";
}

/**
 * An earlier call already booked this step with different arguments, or this hold has already been captured. `result`
 * contains what was booked. This is not a subclass of `Refused`, because reporting it as a failure could cause the
 * customer to pay twice. Use `get` to find out what was paid: the result may belong to a hold that was captured for a
 * smaller amount.
 */
export class AlreadyBooked extends JangbuError {
  static {
    brand(this, "AlreadyBooked");
  }

  override name = "AlreadyBooked";
  readonly result: StepResult;
  /** The booked result of each step in the call. `result` is the first of these results. */
  readonly results: StepResult[];

  constructor(results: StepResult[]) {
    super(alreadyBookedMessage(results));
    this.result = results[0];
    this.results = results;
  }
}

/** Returns what an earlier call has booked, and what the caller should do. */
function alreadyBookedMessage(results: StepResult[]): string {
  const { step, state } = results[0];
  const isAlone = results.length === 1;
  if (isAlone && step === "hold" && state === "posted") {
    return `already captured: ${described(results)} reserves nothing, because the transaction has been paid; `
      + "read the transaction to see what was paid";
  }
  const nextAction = isAlone && step === "capture"
    ? "a tip or an extra charge needs its own transaction"
    : "don't book it again under a new id";
  return `already booked with a different body: ${described(results)}; ${nextAction}`;
}

/** Names the step at `index` for a message, or without an index the whole call. */
function described(results: StepResult[], index?: number): string {
  const { step, transactionId } = results[index ?? 0];
  const name = `step \`${step}\` of transaction ${transactionId}`;
  if (results.length === 1) return name;
  return index === undefined ? `the group that begins with ${name}` : `steps[${index}], ${name}`;
}

/** Returns what the caller should do about a refused step. */
function stepAdvice({ step, booked, refusal: stored }: StepResult, cause: Status, isGroup: boolean): string {
  if (cause === Status.STEP_ALREADY_BOOKED) {
    return "another call already booked that step, so this group can never be booked: check `results`";
  }
  if (isGroup && booked) return "the other steps in the group are booked and may have moved money: check `results`";
  if (step === "pay" && cause === Status.TRANSACTION_HELD) {
    return "the id belongs to an open hold, so nothing has been paid: capture or void the hold";
  }
  if (!stored?.nextAttempt || FINAL_STATES.includes(cause)) return "no further attempt can succeed";
  return `the refusal is stored for attempt ${stored.attempt}: `
    + `to try again, keep the id and send attempt ${stored.nextAttempt}`;
}

/** Returns the refusal that a node reports, without the parts of `detail` that `Refused` says itself. */
export function refusal(status: Status, detail: string): Refused {
  if (CONFLICTING.includes(status)) return new Refused(status, detail.split(":")[0]);
  const advised: Status[] = [Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN];
  if (advised.includes(status)) return new Refused(status, "the ledger refused the request");
  return new Refused(status, detail.replace(`: ${status}`, ""));
}

/** Returns what the caller should do about a refusal with this status. */
function advice(status: Status): string {
  if (AT_LIMIT.includes(status)) return "retry with the same id after an operator has freed up capacity";
  if (status === Status.ID_ALREADY_FAILED) {
    return "an earlier attempt with this id, possibly by this call, was refused and had no effect: "
      + "to make a new attempt, use a new id";
  }
  if (status === Status.EXCEEDS_REFUNDABLE_AMOUNT) {
    return "the amount exceeds what is left to refund: look up the original to see what was refunded";
  }
  if (CONFLICTING.includes(status)) {
    return "the id is already used by a different record: look it up before choosing a new id";
  }
  if (IMPORT_REFUSALS.includes(status)) {
    return "see the import rules: docs/reference/ledger.md#importing-history";
  }
  if (status === Status.EXCEEDS_CREDITS || status === Status.EXCEEDS_DEBITS) {
    return "the available balance is insufficient, or a new limit is below the amount drawn; "
      + "the refused operation had no effect: to make a new attempt, use a new id";
  }
  if (BURNING.includes(status)) return "the refused operation had no effect: to make a new attempt, use a new id";
  return "the refused operation had no effect";
}

/**
 * The event at the cursor isn't in the cluster's history, for example because a restore removed it. Retrying won't
 * help.
 */
export class HistoryChanged extends JangbuError {
  static {
    brand(this, "HistoryChanged");
  }

  override name = "HistoryChanged";
  /**
   * The cursor of the last common event. Verify that you have seen this event: if an abandoned history was restored,
   * the actual last common event is earlier.
   */
  readonly lastCommon: string;

  constructor(lastCommon: string, message: string) {
    super(`history changed: ${message}`);
    this.lastCommon = lastCommon;
  }
}

/** The cluster or the client's queue is overloaded, and this call had no effect. */
export class Overloaded extends JangbuError {
  static {
    brand(this, "Overloaded");
  }

  override name = "Overloaded";
  readonly retryAfterMs: number;
  /** Whether the client's own queue refused the call, rather than a node. */
  readonly isLocal: boolean;
  /** The reason only, without the statement that the call had no effect. */
  readonly detail: string;

  constructor(retryAfterMs: number, message: string, { isLocal = false } = {}) {
    super(`overloaded: ${message}; this call had no effect: retry in ${retryAfterMs} ms`);
    this.detail = message;
    this.retryAfterMs = retryAfterMs;
    this.isLocal = isLocal;
  }
}

/** No node was able to respond in time, and this call had no effect. Retry later, with the same id. */
export class Unavailable extends JangbuError {
  static {
    brand(this, "Unavailable");
  }

  override name = "Unavailable";
  /** The reason only, without the statement that the call had no effect. */
  readonly detail: string;

  constructor(message: string, options?: { cause?: unknown }) {
    super(`unavailable: ${message}; this call had no effect: retry later`, options);
    this.detail = message;
  }
}

/**
 * The request may or may not have taken effect. Retry with the same `ids`: this resolves the outcome, and never moves
 * money twice.
 */
export class OutcomeUnknown extends JangbuError {
  static {
    brand(this, "OutcomeUnknown");
  }

  override name = "OutcomeUnknown";
  readonly ids: bigint[];
  /** For a step, the transaction id is set instead of `ids`. */
  readonly transactionId?: string;

  constructor(ids: bigint[], message: string, options?: { cause?: unknown; transactionId?: string }) {
    super(`the outcome is unknown (${message}): retry the call with the same id, never with a new one`, options);
    this.ids = ids;
    this.transactionId = options?.transactionId;
  }
}
