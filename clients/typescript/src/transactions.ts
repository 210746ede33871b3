// The transactions of one ledger: each step's request, and the outcome that follows from its result.
//
// Invariants
// * A result counts only if it has the key of the step that was sent: its ledger, transaction id, kind and refund id.
// * A step has only the `attempt` that the caller has given.

import { Absent } from "./cluster.ts";
import { AlreadyBooked, HoldEnded, InvalidRequest, StepRefused } from "./errors.ts";
import { type ItemJson, toItems, toName, toWhole } from "./items.ts";
import type { CallOptions, HoldOptions, Item, PostingOptions, StepOptions, StepResult } from "./options.ts";
import { BATCHED_EVENTS_MAX } from "./queue.ts";
import { ALL, toText, toTime } from "./records.ts";
import { type BatchKind, type NewCall, type Request, SEND_ALONE, type Share } from "./request.ts";
import { AT_LIMIT, Status } from "./schema.ts";
import { isObject, stringifiable } from "./stringify.ts";
import type { BookedStep, Transaction } from "./types.ts";

/** Queues a call in the client, and refuses options that it doesn't know. */
type Submit = <Value>(call: NewCall<Value>, options?: CallOptions) => Promise<Value>;

type StepKind = StepResult["step"];
type StepBatches = BatchKind<StepKey, StepResult[]>;

/** The fields that identify a step, with their names in JSON. */
interface StepKey {
  ledger: number;
  transaction_id: string;
  step: StepKind;
  refund_id?: string;
}

/** The JSON of a step, without its key. */
interface StepBody {
  items?: ItemJson[];
  all?: boolean;
  hold?: { timeout?: number };
  attempt?: number;
  effective_at?: string;
  reference?: string;
  memo?: string;
}

/** A transaction with some of its steps. `next` is the path of the next page. */
interface TransactionPage extends Transaction {
  next?: string;
  readAt?: unknown;
}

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

/**
 * The transactions of one ledger. Each step is booked whole or not at all, and is safe to repeat. A step fails with
 * `StepRefused` if the ledger refuses it, and with `AlreadyBooked` if an earlier call booked it with other arguments.
 */
export class Transactions {
  readonly #ledger: number;
  readonly #read: string;
  readonly #submit: Submit;

  constructor(ledger: number, read: string, submit: Submit) {
    this.#ledger = toWhole("ledger", ledger, 32);
    this.#read = read;
    this.#submit = submit;
  }

  /** Moves the items' money at once. The id is the application's own, and is unique within the ledger. */
  async pay(transactionId: string, items: readonly Item[], options?: PostingOptions): Promise<StepResult> {
    return this.#put(this.#key(transactionId, "pay"), "", { items: toItems(items) }, options);
  }

  /** Reserves the items' money. Fails with `HoldEnded` if the transaction is voided or has expired. */
  async hold(transactionId: string, items: readonly Item[], options: HoldOptions = {}): Promise<StepResult> {
    const { timeout = 0, ...others } = checkedOptions(options);
    const hold = timeout === 0 ? {} : { timeout: toWhole("timeout", timeout, 32) };
    return this.#put(this.#key(transactionId, "hold"), "", { hold, items: toItems(items) }, others);
  }

  /** Posts a hold. `items` is `ALL`, or names every held item with its final amount, and may add new items. */
  async capture(
    transactionId: string, items: readonly Item[] | typeof ALL, options?: PostingOptions,
  ): Promise<StepResult> {
    const selection = items === ALL ? { all: true } : { items: toItems(items) };
    return this.#put(this.#key(transactionId, "capture"), "/capture", selection, options);
  }

  /** Releases a hold. If no payment or hold is booked yet, makes sure that none ever will be. */
  async void(transactionId: string, options?: StepOptions): Promise<StepResult> {
    return this.#put(this.#key(transactionId, "void"), "/void", {}, options);
  }

  /**
   * Returns money of a payment or a capture. The refund's id is unique within the transaction. `amounts` has the amount
   * for each item's name. `ALL`, for one amount or for all items, means all that is left.
   */
  async refund(
    transactionId: string, refundId: string, amounts: Record<string, bigint> | typeof ALL, options?: PostingOptions,
  ): Promise<StepResult> {
    const key = { ...this.#key(transactionId, "refund"), refund_id: toName("refund_id", refundId) };
    const selection = amounts === ALL ? { all: true } : { items: toRefundItems(amounts) };
    return this.#put(key, `/refunds/${refundId}`, selection, options);
  }

  /**
   * Returns the transaction with all its steps, or `undefined` if it was never paid, held or voided. Its absence isn't
   * final while a step may be in progress: only that step or a void resolves an unknown outcome.
   */
  async get(transactionId: string, options?: CallOptions): Promise<Transaction | undefined> {
    const path = this.#path(toName("transaction_id", transactionId));
    const parse = (response: unknown) => {
      const page = response as TransactionPage;
      const isOwn = page.ledger === this.#ledger && page.transactionId === transactionId;
      if (!isOwn || !Array.isArray(page.steps)) throw new TypeError("the page is of another transaction");
      if (page.next && !page.next.startsWith(`${path}?`)) throw new TypeError("the next page is of another list");
      return page;
    };

    const steps: BookedStep[] = [];
    let url = `${path}?read=${this.#read}`;
    try {
      while (true) {
        const request: Request<TransactionPage> = { method: "GET", path: url, transactionId, parse };
        const { next, readAt, ...page } = await this.#submit({ request }, options);
        steps.push(...page.steps);
        // The last page's state and sums include all steps.
        if (!next) return stringifiable({ ...page, steps });
        url = next;
      }
    } catch (error) {
      if (error instanceof Absent) return undefined;
      throw error;
    }
  }

  #key(transactionId: string, step: StepKind): StepKey {
    return { ledger: this.#ledger, transaction_id: toName("transaction_id", transactionId), step };
  }

  #path(transactionId: string): string {
    return `/v1/ledgers/${this.#ledger}/transactions/${transactionId}`;
  }

  /** Sends one step, and a small step perhaps in a batch. `route` is what follows the transaction's path. */
  async #put(key: StepKey, route: string, fields: StepBody, options: PostingOptions = {}): Promise<StepResult> {
    const { attempt, effectiveAt, reference, memo, ...callOptions } = checkedOptions(options);
    const body = { ...fields };
    if (attempt !== undefined) body.attempt = toWhole("attempt", attempt, 16);
    if (effectiveAt !== undefined) body.effective_at = toTime("effective_at", effectiveAt);
    if (reference !== undefined) body.reference = toText("reference", reference);
    if (memo !== undefined) body.memo = toText("memo", memo);

    const transactionId = key.transaction_id;
    const path = this.#path(transactionId) + route;
    const parse = (result: unknown) => checkedResult(result, key);
    const isUrgent = key.step === "capture" || key.step === "void";
    const request: Request<StepResult> = { method: "PUT", path, transactionId, isStep: true, body, parse };
    const call: NewCall<StepResult, StepKey, StepResult[]> = { request, isUrgent };
    const { items = [] } = body;
    if (legsCount(items) <= BATCHED_EVENTS_MAX) {
      call.batching = { kind: batchKindOf(key.step, items), events: [{ ...key, ...body }], share };
    }
    return outcomeOf(await this.#submit(call, callOptions));
  }
}

/** Returns a step's result if the caller can proceed as it has planned, and otherwise throws. */
function outcomeOf(result: StepResult): StepResult {
  // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
  const isPayOrHold = result.step === "pay" || result.step === "hold";
  const endedStatus = result.state && ENDED.get(result.state);
  if (isPayOrHold && endedStatus) throw new HoldEnded(result, endedStatus);
  if (result.step === "pay" && result.state === "held") throw new StepRefused(result, Status.TRANSACTION_HELD);
  if (result.status === Status.CREATED || result.status === Status.EXISTS) return result;
  if (result.booked) throw new AlreadyBooked(result);
  throw new StepRefused(result, result.refusal?.cause ?? result.status);
}

/** Returns a step's result with its `amounts`. Throws unless it is the result of the step with this key. */
function checkedResult(result: unknown, key: StepKey): StepResult {
  const { ledger, transactionId, step, refundId, status, booked, state, items, legs, refusal } = result as StepResult;
  const isOwnTransaction = ledger === key.ledger && transactionId === key.transaction_id;
  const isOwnStep = isOwnTransaction && step === key.step && refundId === key.refund_id;
  if (!isOwnStep) throw new TypeError("the result is of another step");
  if (typeof status !== "string" || typeof booked !== "boolean") throw new TypeError("the result is incomplete");
  const amounts = Object.fromEntries(items.map(({ name, amount }) => [name, amount]));
  return { ledger, transactionId, step, refundId, status, booked, state, items, amounts, legs, refusal };
}

function newStepBatches(): StepBatches {
  return { eventsMax: STEPS_MAX, request: stepBatch };
}

function batchKindOf(step: StepKind, items: ItemJson[]): StepBatches {
  if (step === "pay") return PAYMENT_BATCHES;
  if (step === "hold") return HOLD_BATCHES;
  if (step === "refund") return REFUND_BATCHES;
  const hasSources = items.some(({ sources = [] }) => sources.length > 0);
  return hasSources ? CAPTURE_WITH_SOURCES_BATCHES : CAPTURE_AND_VOID_BATCHES;
}

/** Returns the request for a batch of steps, each of which has its key. */
function stepBatch(steps: StepKey[]): Request<StepResult[]> {
  const parse = (response: unknown) => {
    const { results } = response as { results: unknown[] };
    if (results.length !== steps.length) throw new TypeError("the results are of another request");
    return results.map((result, index) => checkedResult(result, steps[index]));
  };
  return { method: "POST", path: "/v1/transactions", body: { steps }, parse };
}

/** Picks a step's result from its batch. The other steps may have taken room at a limit that they didn't use. */
function share(results: StepResult[], offset: number): Share<StepResult> {
  const result = results[offset];
  return AT_LIMIT.includes(result.status) ? SEND_ALONE : { value: result };
}

function legsCount(items: ItemJson[]): number {
  return items.reduce((count, { sources = [], splits = [] }) => count + sources.length + splits.length, 0);
}

function toRefundItems(amounts: unknown): ItemJson[] {
  if (!isObject(amounts) || Symbol.iterator in amounts) {
    throw new InvalidRequest("items", "must be ALL, or an amount for each name, such as { fare: 700n }");
  }
  // The items' order is a part of the body, and a retry may have built its object in another order.
  return toItems(Object.keys(amounts).sort().map((name) => ({ name, amount: amounts[name] })));
}

/** Returns a step's options. A number in their place, such as a hold's timeout, would otherwise be ignored. */
function checkedOptions<Options>(options: Options): Options {
  if (typeof options !== "object" || options === null) throw new InvalidRequest("options", "must be an object");
  return options;
}
