// The transactions of one ledger: each step's request, and the outcome that follows from its result.
//
// Invariants
// * A result counts only if it has the key of the step that was sent: its ledger, transaction id, kind and refund id.
// * A step has only the `attempt` that the caller has given.
//
// Not here: the documentation of the calls (index.d.ts).

import { Absent } from "./cluster.js";
import { AlreadyBooked, HoldEnded, InvalidRequest, StepRefused } from "./errors.js";
import { toItems, toName, toWhole } from "./items.js";
import { BATCHED_EVENTS_MAX, SEND_ALONE } from "./queue.js";
import { ALL, toText, toTime } from "./records.js";
import { AT_LIMIT, Status } from "./schema.js";

// The most steps that a node takes in one request.
const STEPS_MAX = 127;
// In these states, a hold reserves nothing any more. Each has the status that a capture would get.
const ENDED = new Map([["voided", Status.TRANSACTION_VOIDED], ["expired", Status.TRANSACTION_EXPIRED]]);

// Steps share a request only with steps that a node treats alike.
const PAYMENT_BATCHES = newStepBatches();
// Holds count against a quota and against the disk's reserve.
const HOLD_BATCHES = newStepBatches();
// A node admits a request first if it has only voids, and captures without sources.
const CAPTURE_AND_VOID_BATCHES = newStepBatches();
const CAPTURE_WITH_SOURCES_BATCHES = newStepBatches();
// Refunds read the disk.
const REFUND_BATCHES = newStepBatches();

export class Transactions {
  #ledger;
  #read;
  #submit;

  /** `submit(call, options)` queues a call in the client, and refuses options that it doesn't know. */
  constructor(ledger, read, submit) {
    this.#ledger = toWhole("ledger", ledger, 32);
    this.#read = read;
    this.#submit = submit;
  }

  async pay(transactionId, items, options) {
    return this.#put(this.#key(transactionId, "pay"), "", { items: toItems(items) }, options);
  }

  async hold(transactionId, items, options = {}) {
    const { timeout = 0, ...others } = checkedOptions(options);
    const hold = timeout === 0 ? {} : { timeout: toWhole("timeout", timeout, 32) };
    return this.#put(this.#key(transactionId, "hold"), "", { hold, items: toItems(items) }, others);
  }

  async capture(transactionId, items, options) {
    const selection = items === ALL ? { all: true } : { items: toItems(items) };
    return this.#put(this.#key(transactionId, "capture"), "/capture", selection, options);
  }

  async void(transactionId, options) {
    return this.#put(this.#key(transactionId, "void"), "/void", {}, options);
  }

  async refund(transactionId, refundId, amounts, options) {
    const key = { ...this.#key(transactionId, "refund"), refund_id: toName("refund_id", refundId) };
    const selection = amounts === ALL ? { all: true } : { items: toRefundItems(amounts) };
    return this.#put(key, `/refunds/${refundId}`, selection, options);
  }

  async get(transactionId, options) {
    const path = this.#path(toName("transaction_id", transactionId));
    const parse = (page) => {
      const isOwn = page.ledger === this.#ledger && page.transactionId === transactionId;
      if (!isOwn || !Array.isArray(page.steps)) throw new TypeError("the page is of another transaction");
      if (page.next && !page.next.startsWith(`${path}?`)) throw new TypeError("the next page is of another list");
      return page;
    };

    const steps = [];
    let url = `${path}?read=${this.#read}`;
    try {
      while (true) {
        const request = { method: "GET", path: url, transactionId, parse };
        const { next, readAt, ...page } = await this.#submit({ request }, options);
        steps.push(...page.steps);
        // The last page's state and sums include all steps.
        if (!next) return { ...page, steps };
        url = next;
      }
    } catch (error) {
      if (error instanceof Absent) return undefined;
      throw error;
    }
  }

  /** Returns the fields that identify a step, with their names in JSON. */
  #key(transactionId, step) {
    return { ledger: this.#ledger, transaction_id: toName("transaction_id", transactionId), step };
  }

  #path(transactionId) {
    return `/v1/ledgers/${this.#ledger}/transactions/${transactionId}`;
  }

  /** Sends one step, and a small step perhaps in a batch. `route` is what follows the transaction's path. */
  async #put(key, route, fields, options = {}) {
    const { attempt, effectiveAt, reference, memo, ...callOptions } = checkedOptions(options);
    const body = { ...fields };
    if (attempt !== undefined) body.attempt = toWhole("attempt", attempt, 16);
    if (effectiveAt !== undefined) body.effective_at = toTime("effective_at", effectiveAt);
    if (reference !== undefined) body.reference = toText("reference", reference);
    if (memo !== undefined) body.memo = toText("memo", memo);

    const transactionId = key.transaction_id;
    const path = this.#path(transactionId) + route;
    const parse = (result) => checkedResult(result, key);
    const isUrgent = key.step === "capture" || key.step === "void";
    let call = { request: { method: "PUT", path, transactionId, isStep: true, body, parse }, isUrgent };
    const { items = [] } = body;
    if (legsCount(items) <= BATCHED_EVENTS_MAX) {
      call = { ...call, batchKind: batchKindOf(key.step, items), events: [{ ...key, ...body }], share };
    }
    return outcomeOf(await this.#submit(call, callOptions));
  }
}

/** Returns a step's result if the caller can proceed as it has planned, and otherwise throws. */
function outcomeOf(result) {
  // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
  const isPayOrHold = result.step === "pay" || result.step === "hold";
  if (isPayOrHold && ENDED.has(result.state)) throw new HoldEnded(result, ENDED.get(result.state));
  if (result.step === "pay" && result.state === "held") throw new StepRefused(result, Status.TRANSACTION_HELD);
  if (result.status === Status.CREATED || result.status === Status.EXISTS) return result;
  if (result.booked) throw new AlreadyBooked(result);
  throw new StepRefused(result, result.refusal?.cause ?? result.status);
}

/** Returns a step's result with its `amounts`. Throws unless it is the result of the step with this key. */
function checkedResult({ ledger, transactionId, step, refundId, status, booked, state, items, legs, refusal }, key) {
  const isOwnTransaction = ledger === key.ledger && transactionId === key.transaction_id;
  const isOwnStep = isOwnTransaction && step === key.step && refundId === key.refund_id;
  if (!isOwnStep) throw new TypeError("the result is of another step");
  if (typeof status !== "string" || typeof booked !== "boolean") throw new TypeError("the result is incomplete");
  const amounts = Object.fromEntries(items.map(({ name, amount }) => [name, amount]));
  return { ledger, transactionId, step, refundId, status, booked, state, items, amounts, legs, refusal };
}

function newStepBatches() {
  return { eventsMax: STEPS_MAX, request: stepBatch };
}

function batchKindOf(step, items) {
  if (step === "pay") return PAYMENT_BATCHES;
  if (step === "hold") return HOLD_BATCHES;
  if (step === "refund") return REFUND_BATCHES;
  const hasSources = items.some(({ sources = [] }) => sources.length > 0);
  return hasSources ? CAPTURE_WITH_SOURCES_BATCHES : CAPTURE_AND_VOID_BATCHES;
}

/** Returns the request for a batch of steps, each of which has its key. */
function stepBatch(steps) {
  const parse = ({ results }) => {
    if (results.length !== steps.length) throw new TypeError("the results are of another request");
    return results.map((result, index) => checkedResult(result, steps[index]));
  };
  return { method: "POST", path: "/v1/transactions", body: { steps }, parse };
}

/** Picks a step's result from its batch. The other steps may have taken room at a limit that they didn't use. */
function share(results, offset) {
  const result = results[offset];
  return AT_LIMIT.includes(result.status) ? SEND_ALONE : { value: result };
}

function legsCount(items) {
  return items.reduce((count, { sources = [], splits = [] }) => count + sources.length + splits.length, 0);
}

function toRefundItems(amounts) {
  if (typeof amounts !== "object" || amounts === null || Symbol.iterator in amounts) {
    throw new InvalidRequest("items", "must be ALL, or an amount for each name, such as { fare: 700n }");
  }
  // The items' order is a part of the body, and a retry may have built its object in another order.
  return toItems(Object.keys(amounts).sort().map((name) => ({ name, amount: amounts[name] })));
}

/** Returns a step's options. A number in their place, such as a hold's timeout, would otherwise be ignored. */
function checkedOptions(options) {
  if (typeof options !== "object" || options === null) throw new InvalidRequest("options", "must be an object");
  return options;
}
