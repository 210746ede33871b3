// Errors of a call, divided by what the caller can do next.

import { AT_LIMIT, BURNING, CONFLICTING, IMPORT_REFUSALS, Status } from "./schema.js";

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
  constructor(status, message, results = []) {
    super(`refused (${status}): ${message}; ${advice(status)}`);
    this.status = status;
    this.results = results;
  }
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
  }
}
