// Errors of a call, divided by what the caller can do next.

import type { StepResult } from "./options.ts";
import { AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status } from "./schema.ts";
import { isObject, stringifiable, withoutBigints } from "./stringify.ts";
import type { Created, Transaction } from "./types.ts";

// These causes name a state that a transaction never leaves, so no attempt can succeed.
const FINAL_STATES = [Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED];

/** The base of all errors of a call, divided by what the caller can do next. */
export class JangbuError extends Error {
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

/** The request is malformed, and nothing was done. Correct `field`; a retry is useless. */
export class InvalidRequest extends JangbuError {
  override name = "InvalidRequest";
  readonly field: string;

  constructor(field: string, message: string) {
    const prefix = field && !message.startsWith(`${field}:`) ? `${field}: ` : "";
    super(`invalid request: ${prefix}${message}`);
    this.field = field;
  }
}

/**
 * The credentials or a limit of the cluster don't allow the call, and nothing was done. `reason` is one of
 * docs/security.md, or `WRONG_CLUSTER` if a node belongs to another cluster than the client.
 */
export class NotAllowed extends JangbuError {
  override name = "NotAllowed";
  readonly reason: string;

  constructor(reason: string, message: string) {
    super(`not allowed (${reason}): ${message}`);
    this.reason = reason;
  }
}

/**
 * The rules of the ledger refuse the call. `status` is the first reason, as in docs/reference/ledger.md. If the call
 * had steps or a list of events, `results` has a result for each.
 */
export class Refused<Result = Created> extends JangbuError {
  override name = "Refused";
  readonly status: string;
  readonly results: Result[];

  constructor(status: string, message: string, results: Result[] = [], whatToDo = advice(status)) {
    super(`refused (${status}): ${message}; ${whatToDo}`);
    this.status = status;
    this.results = stringifiable(results);
  }
}

/** The ledger refuses a step or a group of linked steps, and will refuse every repetition of this attempt. */
export class StepRefused extends Refused<StepResult> {
  override name = "StepRefused";
  /** The status of the step's result. */
  override readonly status: string;
  /** Why the step is refused. With the status `attempt_already_refused`, this is the earlier refusal's status. */
  override readonly cause: string;
  /** The name of the item, if the cause lies in one item. */
  readonly item?: string;
  /** The id of the account, if the cause lies in one account. */
  readonly accountId?: bigint;
  /** The `attempt` with which the step is decided again, unless the refusal is final. */
  readonly nextAttempt?: number;
  /** The transaction's state, unless it was never paid, held or voided. */
  readonly state?: Transaction["state"];
  /** The position in its group of the step at fault, if any. `item` and `state` describe that step. */
  readonly stepIndex?: number;

  constructor(results: StepResult[], index: number | undefined, cause: string) {
    const result = results[index ?? 0];
    const isGroup = results.length > 1;
    const { item, accountId, nextAttempt } = result.refusal ?? {};
    let message = described(results, index);
    if (item) message += `, item ${item}`;
    if (accountId) message += `, account ${accountId}`;
    // The message names the cause, because the status may be `exists`.
    super(cause, message, results, stepAdvice(result, cause, isGroup));
    this.status = result.status;
    this.cause = cause;
    this.item = item;
    this.accountId = accountId;
    this.nextAttempt = nextAttempt;
    this.state = index === undefined ? undefined : result.state;
    this.stepIndex = isGroup ? index : undefined;
  }
}

/**
 * A payment or hold found its transaction voided or expired, so that step pays or reserves nothing. Use a new id.
 * The other steps of a group may have moved money: look at `results` before you replace them.
 */
export class HoldEnded extends StepRefused {
  override name = "HoldEnded";
  declare readonly state: "voided" | "expired";
}

/**
 * An earlier call has booked this step with other arguments, and `result` has what that call booked. This is not a
 * subclass of `Refused`: an application that reported a failure would make its customer pay again.
 * Take what was paid from `get`: the result may be that of a hold that was captured for less.
 */
export class AlreadyBooked extends JangbuError {
  override name = "AlreadyBooked";
  readonly result: StepResult;
  /** What is booked for each step of the call. `result` is the first of these results. */
  readonly results: StepResult[];

  constructor(results: StepResult[]) {
    super(`already booked with another body: ${described(results)}; don't book it again under a new id`);
    this.result = results[0];
    this.results = results;
  }
}

/** Names the step at `index` for a message, or without an index the whole call. */
function described(results: StepResult[], index?: number): string {
  const { step, transactionId } = results[index ?? 0];
  const name = `the step \`${step}\` of the transaction ${transactionId}`;
  if (results.length === 1) return name;
  return index === undefined ? `the group that begins with ${name}` : `steps[${index}], ${name}`;
}

/** Returns what the caller should do about a refused step. */
function stepAdvice({ step, booked, refusal: stored }: StepResult, cause: string, isGroup: boolean): string {
  if (cause === Status.STEP_ALREADY_BOOKED) {
    return "another call has booked that step, so this group can never be booked: look at `results`";
  }
  if (isGroup && booked) return "the other steps of the group are booked, and may have moved money: look at `results`";
  if (step === "pay" && cause === Status.TRANSACTION_HELD) {
    return "the id belongs to an open hold, and nothing is paid: capture or void it";
  }
  if (!stored?.nextAttempt || FINAL_STATES.includes(cause)) return "no further attempt can succeed";
  return `the refusal is stored for attempt ${stored.attempt}, and may be that of an earlier request: `
    + `to try again on purpose, keep the id and send the attempt ${stored.nextAttempt}`;
}

/** Returns the refusal that a node reports, without the parts of `detail` that `Refused` says itself. */
export function refusal(status: string, detail: string): Refused {
  if (CONFLICTING.includes(status)) return new Refused(status, detail.split(":")[0]);
  const advised = [Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN];
  if (advised.includes(status)) return new Refused(status, "the rules of the ledger refuse it");
  return new Refused(status, detail.replace(`: ${status}`, ""));
}

/** Returns what the caller should do about a refusal with this status. */
function advice(status: string): string {
  if (AT_LIMIT.includes(status)) return "when an operator has made room, repeat it with the same id";
  if (status === Status.ID_ALREADY_FAILED) {
    return "an earlier attempt with this id, perhaps the first one of this call, was refused and moved nothing: "
      + "to try again on purpose, use a new id";
  }
  if (status === Status.EXCEEDS_REFUNDABLE_AMOUNT) {
    return "less is left to refund: get the original for what is refunded already";
  }
  if (CONFLICTING.includes(status)) {
    return "the id belongs to another record, which is in the ledger: look it up before you choose a new id";
  }
  if (IMPORT_REFUSALS.includes(status)) {
    return "see the rules for imports: docs/reference/ledger.md#importing-history";
  }
  if (status === Status.EXCEEDS_CREDITS || status === Status.EXCEEDS_DEBITS) {
    return "the available balance doesn't cover it, or a new limit is below what is drawn; "
      + "what was refused had no effect: to try again on purpose, use a new id";
  }
  if (BURNING.includes(status)) return "what was refused had no effect: to try again on purpose, use a new id";
  return "what was refused had no effect";
}

/** The cursor's event isn't in the cluster's history, as after a restore that lost it; a retry is useless. */
export class HistoryChanged extends JangbuError {
  override name = "HistoryChanged";
  /** The cursor of the last common event, unless an abandoned history was restored: check that you have seen it. */
  readonly lastCommon: string;

  constructor(lastCommon: string, message: string) {
    super(`history changed: ${message}`);
    this.lastCommon = lastCommon;
  }
}

/** The cluster or the client's queue has more load than capacity, and this call did nothing. */
export class Overloaded extends JangbuError {
  override name = "Overloaded";
  readonly retryAfterMs: number;
  /** The reason alone, without the claim that nothing was done. */
  readonly detail: string;

  constructor(retryAfterMs: number, message: string) {
    super(`overloaded: ${message}; nothing was done by this call: retry in ${retryAfterMs} ms`);
    this.detail = message;
    this.retryAfterMs = retryAfterMs;
  }
}

/** No node could answer in time, and this call did nothing. Retry later, with the same id. */
export class Unavailable extends JangbuError {
  override name = "Unavailable";
  /** The reason alone, without the claim that nothing was done. */
  readonly detail: string;

  constructor(message: string, options?: { cause?: unknown }) {
    super(`unavailable: ${message}; nothing was done by this call: retry later`, options);
    this.detail = message;
  }
}

/**
 * The request may or may not have been carried out. The same call with the same `ids` resolves it, and never moves
 * money twice.
 */
export class OutcomeUnknown extends JangbuError {
  override name = "OutcomeUnknown";
  readonly ids: bigint[];
  /** A step has the id of its transaction, and no `ids`. */
  readonly transactionId?: string;

  constructor(ids: bigint[], message: string, options?: { cause?: unknown; transactionId?: string }) {
    super(`the outcome is unknown (${message}): repeat the call with the same id, never with a new one`, options);
    this.ids = ids;
    this.transactionId = options?.transactionId;
  }
}
