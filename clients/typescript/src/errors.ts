// Errors of a call, divided by what the caller can do next.

import { AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status } from "./schema.js";

// These causes name a state that a transaction never leaves, so no attempt can succeed.
const FINAL_STATES = [Status.TRANSACTION_POSTED, Status.TRANSACTION_VOIDED, Status.TRANSACTION_EXPIRED];

export class JangbuError extends Error {
  constructor(message, options) {
    super(message, options);
    this.name = new.target.name;
  }
}

export class InvalidRequest extends JangbuError {
  constructor(field, message) {
    const prefix = field && !message.startsWith(`${field}:`) ? `${field}: ` : "";
    super(`invalid request: ${prefix}${message}`);
    this.field = field;
  }
}

export class NotAllowed extends JangbuError {
  constructor(reason, message) {
    super(`not allowed (${reason}): ${message}`);
    this.reason = reason;
  }
}

export class Refused extends JangbuError {
  constructor(status, message, results = [], whatToDo = advice(status)) {
    super(`refused (${status}): ${message}; ${whatToDo}`);
    this.status = status;
    this.results = results;
  }
}

export class StepRefused extends Refused {
  constructor(result, cause) {
    const { item, accountId, nextAttempt } = result.refusal ?? {};
    let message = described(result);
    if (item) message += `, item ${item}`;
    if (accountId) message += `, account ${accountId}`;
    // The message names the cause, because the status may be `exists`.
    super(cause, message, [], stepAdvice(result, cause));
    Object.assign(this, { status: result.status, cause, item, accountId, nextAttempt, state: result.state });
  }
}

export class HoldEnded extends StepRefused {}

export class AlreadyBooked extends JangbuError {
  constructor(result) {
    super(`already booked with another body: ${described(result)}; don't book it again under a new id`);
    this.result = result;
  }
}

const described = ({ step, transactionId }) => `the step \`${step}\` of the transaction ${transactionId}`;

/** Returns what the caller should do about a refused step. */
function stepAdvice({ step, refusal: stored }, cause) {
  if (step === "pay" && cause === Status.TRANSACTION_HELD) {
    return "the id belongs to an open hold, and nothing is paid: capture or void it";
  }
  if (!stored?.nextAttempt || FINAL_STATES.includes(cause)) return "no further attempt can succeed";
  return `the refusal is stored for attempt ${stored.attempt}: `
    + `to try again on purpose, keep the id and send the attempt ${stored.nextAttempt}`;
}

/** Returns the refusal that a node reports, without the parts of `detail` that `Refused` says itself. */
export function refusal(status, detail) {
  if (CONFLICTING.includes(status)) return new Refused(status, detail.split(":")[0]);
  const advised = [Status.ID_ALREADY_FAILED, Status.EXCEEDS_REFUNDABLE_AMOUNT, Status.DEBIT_ACCOUNT_FROZEN];
  if (advised.includes(status)) return new Refused(status, "the rules of the ledger refuse it");
  return new Refused(status, detail.replace(`: ${status}`, ""));
}

/** Returns what the caller should do about a refusal with this status. */
function advice(status) {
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

export class HistoryChanged extends JangbuError {
  constructor(lastCommon, message) {
    super(`history changed: ${message}`);
    this.lastCommon = lastCommon;
  }
}

export class Overloaded extends JangbuError {
  constructor(retryAfterMs, message) {
    super(`overloaded: ${message}; nothing was done by this call: retry in ${retryAfterMs} ms`);
    this.detail = message;
    this.retryAfterMs = retryAfterMs;
  }
}

export class Unavailable extends JangbuError {
  constructor(message, options) {
    super(`unavailable: ${message}; nothing was done by this call: retry later`, options);
    this.detail = message;
  }
}

export class OutcomeUnknown extends JangbuError {
  constructor(ids, message, options) {
    super(`the outcome is unknown (${message}): repeat the call with the same id, never with a new one`, options);
    this.ids = ids;
    this.transactionId = options?.transactionId;
  }
}
