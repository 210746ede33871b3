// The calls of transactions: the request of a step or a group, and the outcome that follows from its results.
//
// Invariants
// * A result counts only if it has the key of the step that was sent: its ledger, transaction id, kind and refund id.
// * A step has only the `attempt` that the caller has given.
// * A group of linked steps is never split between requests.

import { Absent } from "./cluster.ts";
import { AlreadyBooked, HoldEnded, InvalidRequest, NotAllowed, StepRefused } from "./errors.ts";
import { type ItemJson, toLedgerKey, toName, toWhole } from "./items.ts";
import { type LedgerKey, isInLedger, ledgerPath } from "./names.ts";
import type {
  AttemptOptions, CallOptions, HoldOptions, IdOrName, NamedItem, PostingOptions, RefundOptions, StepOptions, StepResult,
} from "./options.ts";
import { BATCHED_EVENTS_MAX } from "./queue.ts";
import type { ALL } from "./records.ts";
import { type BatchKind, type Batching, type Request, SEND_ALONE, type Share, type Submit } from "./request.ts";
import { AT_LIMIT, type Reason, Status } from "./schema.ts";
import { Step, type StepKey, Steps, checkedOptions } from "./steps.ts";
import { stringifiable } from "./stringify.ts";
import type { BookedStep, StepRefusal, Transaction } from "./types.ts";

/** The fields that every step of a call gets from the call's options. */
interface CallFields {
  attempt?: number;
  include_legs?: true;
}

/** The JSON of a step in a batch or a group. */
interface SentStep extends StepKey, CallFields {
  items?: ItemJson[];
  linked?: boolean;
}

type StepBatches = BatchKind<SentStep, StepResult[]>;

/** A transaction with some of its steps. `next` is the path of the next page. */
interface TransactionPage extends Transaction {
  next?: string;
  readAt?: unknown;
}

// The most steps that a node takes in one request.
const STEPS_MAX = 127;
// In these states, a hold reserves nothing any more. Each has the status that a capture would get.
const ENDED = new Map<string, Status>([
  ["voided", Status.TRANSACTION_VOIDED],
  ["expired", Status.TRANSACTION_EXPIRED],
]);
// With these statuses, all steps of a group have legs.
const BOOKED: Status[] = [Status.CREATED, Status.EXISTS, Status.EXISTS_WITH_DIFFERENT_BODY];

// Steps wait with the steps that a node treats alike.
// A node admits a request first if it has only voids, and captures without sources.
const CAPTURE_AND_VOID_BATCHES = newStepBatches({ rank: 1 });
const OTHER_URGENT_BATCHES = newStepBatches({ rank: 2 });
const PAYMENT_AND_HOLD_BATCHES = newStepBatches({ rank: 3 });
// Refunds read the disk.
const REFUND_BATCHES = newStepBatches();

/**
 * A handle for the transactions in one ledger. Each step is booked atomically and is safe to retry. A step fails with
 * `StepRefused` if the ledger refuses it, and with `AlreadyBooked` if an earlier call booked it with different
 * arguments.
 */
export class Transactions {
  readonly #ledger: LedgerKey;
  readonly #steps: Steps;
  readonly #read: string;
  readonly #submit: Submit;

  constructor(ledger: number | string, read: string, submit: Submit) {
    this.#ledger = toLedgerKey(ledger);
    this.#steps = new Steps(ledger);
    this.#read = read;
    this.#submit = submit;
  }

  /** Moves the funds for all items immediately. The application chooses the id, which is unique within the ledger. */
  async pay(
    transactionId: string, items: readonly NamedItem[], options?: PostingOptions<IdOrName>,
  ): Promise<StepResult> {
    return this.#put((details) => this.#steps.pay(transactionId, items, details), options);
  }

  /**
   * Reserves the funds for the items, and succeeds only if they are still reserved. Fails with `HoldEnded` if the
   * transaction has been voided or has expired, and with `AlreadyBooked` if it has been captured.
   */
  async hold(
    transactionId: string, items: readonly NamedItem[], options: HoldOptions<IdOrName> = {},
  ): Promise<StepResult> {
    const result = await this.#put((details) => this.#steps.hold(transactionId, items, details), options);
    // The ledger reports `exists` for a captured hold too, and the caller would deliver the goods a second time.
    if (result.state !== "held") throw new AlreadyBooked([result]);
    return result;
  }

  /** Posts a hold. `items` is `ALL`, or lists every held item with its final amount, plus any new items. */
  async capture(
    transactionId: string, items: readonly NamedItem[] | typeof ALL, options?: PostingOptions<IdOrName>,
  ): Promise<StepResult> {
    return this.#put((details) => this.#steps.capture(transactionId, items, details), options);
  }

  /** Releases a hold. If no payment or hold has been booked yet, prevents one from being booked under this id. */
  async void(transactionId: string, options?: StepOptions): Promise<StepResult> {
    return this.#put((details) => this.#steps.void(transactionId, details), options);
  }

  /**
   * Refunds a payment or capture, in full or in part. The refund id must be unique within the transaction. `amounts`
   * maps item names to amounts. Pass `ALL`, for one amount or for all items, to refund the remaining amount. Items with
   * an amount of 0 are skipped, but a refund that wouldn't move any money is refused.
   */
  async refund(
    transactionId: string, refundId: string, amounts: Record<string, bigint> | typeof ALL,
    options?: RefundOptions<IdOrName>,
  ): Promise<StepResult> {
    return this.#put((details) => this.#steps.refund(transactionId, refundId, amounts, details), options);
  }

  /**
   * Returns the transaction with all its steps, or `undefined` if it hasn't been paid, held or voided. A not-found
   * result isn't final while a step may still be in progress: to resolve an unknown outcome, retry that step or void
   * the transaction.
   */
  async get(transactionId: string, options?: CallOptions): Promise<Transaction | undefined> {
    const steps: BookedStep[] = [];
    let url: string | undefined;
    try {
      while (true) {
        const { next, readAt, ...page } = await this.#submit({ request: this.#page(transactionId, url) }, options);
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

  /**
   * Returns the latest stored refusal of a transaction's payment or hold. Returns `undefined` if there is none, or if
   * the transaction has since been paid, held or voided. The refusal of a group can't be read this way.
   */
  async getRefusal(transactionId: string, options?: CallOptions): Promise<StepRefusal | undefined> {
    try {
      await this.#submit({ request: this.#page(transactionId) }, options);
      return undefined;
    } catch (error) {
      if (error instanceof Absent) return stringifiable(error.refusal);
      throw error;
    }
  }

  /** Returns the request for a transaction's page at `url`, or by default for its first page. */
  #page(transactionId: string, url?: string): Request<TransactionPage> {
    const path = this.#path(toName("transaction_id", transactionId));
    const parse = (response: unknown) => {
      const page = response as TransactionPage;
      const isOwn = isInLedger(page, this.#ledger) && page.transactionId === transactionId;
      if (!isOwn || !Array.isArray(page.steps)) throw new TypeError("the page belongs to a different transaction");
      if (page.next && !page.next.startsWith(`${path}?`)) {
        throw new TypeError("the next page belongs to a different list");
      }
      return page;
    };
    return { method: "GET", path: url ?? `${path}?read=${this.#read}`, transactionId, parse };
  }

  #path(transactionId: string): string {
    return `${ledgerPath(this.#ledger)}/transactions/${transactionId}`;
  }

  /** Sends one step, and a small step perhaps in a batch. `build` gets the options that describe the step itself. */
  async #put(build: (details: object) => Step, options: AttemptOptions = {}): Promise<StepResult> {
    const { attempt, includeLegs, timeoutMs, signal, ...details } = checkedOptions(options);
    const { key, route, body: fields } = build(details);
    const body = { ...fields, ...callFields(attempt, includeLegs) };
    const sent = { ...key, ...body };

    const transactionId = key.transaction_id;
    const path = this.#path(transactionId) + route;
    const parse = (result: unknown) => checkedResult(result, sent);
    const isUrgent = resolvesHold(key);
    const request: Request<StepResult> = { method: "PUT", path, transactionId, isStep: true, body, parse };
    const batching = batchingOf([sent], ([result]) => result);
    const result = await this.#submit({ request, isUrgent, batching }, { timeoutMs, signal });
    checkOutcome([result]);
    return result;
  }
}

/** Sends the steps as one group. `Client.together` documents the call. */
export async function together(submit: Submit, steps: unknown, options: AttemptOptions = {}): Promise<StepResult[]> {
  const { attempt, includeLegs, ...callOptions } = checkedOptions(options);
  if (!Array.isArray(steps) || steps.length === 0 || steps.length > STEPS_MAX) {
    throw new InvalidRequest("steps", `must be an array of 1 to ${STEPS_MAX} steps`);
  }
  const members = Array.from(steps, (step: unknown, index) => {
    if (!(step instanceof Step)) throw new InvalidRequest(`steps[${index}]`, "must be a step built with `Steps`");
    const link = index < steps.length - 1 ? { linked: true } : {};
    return { ...step.key, ...step.body, ...callFields(attempt, includeLegs), ...link };
  });

  const request = { ...stepBatch(members), isGroup: true };
  const batching = batchingOf(members, (own) => own);
  const results = await submit({ request, isUrgent: members.some(resolvesHold), batching }, callOptions);
  checkOutcome(results);
  return results;
}

function callFields(attempt: unknown, includeLegs: unknown = false): CallFields {
  if (typeof includeLegs !== "boolean") throw new InvalidRequest("include_legs", "must be true or false");
  const fields: CallFields = {};
  if (attempt !== undefined) fields.attempt = toWhole("attempt", attempt, 16);
  if (includeLegs) fields.include_legs = true;
  return fields;
}

function resolvesHold(key: StepKey): boolean {
  return key.step === "capture" || key.step === "void";
}

/** Returns whether a group's results have one status, with which their other fields agree. */
function isOneDecision(results: StepResult[]): boolean {
  const { status } = results[0];
  if (results.some((result) => result.status !== status)) return false;
  if (BOOKED.includes(status)) return results.every(({ booked }) => booked);
  if (status === Status.STEP_ALREADY_BOOKED) return results.some(({ booked }) => booked);
  const index = indexAtFault(results);
  return index === undefined || (Number.isInteger(index) && index in results);
}

/** Throws the error of a lone step or of a group, unless the caller can proceed as it has planned. */
function checkOutcome(results: StepResult[]): void {
  const { status, refusal } = results[0];
  if (AT_LIMIT.includes(status)) {
    throw new NotAllowed(status.toUpperCase() as Reason, "the cluster has reached a limit");
  }
  if (status === Status.STEP_ALREADY_BOOKED) {
    const bookedIndex = results.findIndex(({ booked }) => booked);
    throw new StepRefused(results, Math.max(0, bookedIndex), status);
  }

  // The state comes first, because a caller takes `exists` and `AlreadyBooked` for paid or reserved money.
  // In a refused group, only the state of the step at fault counts.
  const isBooked = results.every(({ booked }) => booked);
  const atFault = indexAtFault(results);
  const judged = [...results.keys()].filter((index) => isBooked || index === atFault);
  for (const index of judged) {
    const { step, state } = results[index];
    const endedStatus = state && ENDED.get(state);
    if ((step === "pay" || step === "hold") && endedStatus) throw new HoldEnded(results, index, endedStatus);
  }
  for (const index of judged) {
    const { step, state } = results[index];
    if (step === "pay" && state === "held") throw new StepRefused(results, index, Status.TRANSACTION_HELD);
  }

  if (status === Status.CREATED || status === Status.EXISTS) return;
  if (isBooked) throw new AlreadyBooked(results);
  throw new StepRefused(results, atFault, refusal?.cause ?? status);
}

/** Returns the position of the step that a group's refusal names, if any. For a lone step, it is always 0. */
function indexAtFault(results: StepResult[]): number | undefined {
  return results.length === 1 ? 0 : results[0].refusal?.stepIndex;
}

/** Returns a step's result with its `amounts`. Throws unless it is the result of the step that was sent. */
function checkedResult(result: unknown, sent: SentStep): StepResult {
  const { ledger, transactionId, step, refundId, status, booked, state, items, refusal } = result as StepResult;
  const { legs = [], balances = [] } = result as Partial<StepResult>;
  const isOwnTransaction = isInLedger(result as StepResult, sent) && transactionId === sent.transaction_id;
  const isOwnStep = isOwnTransaction && step === sent.step && refundId === sent.refund_id;
  if (!isOwnStep) throw new TypeError("the result belongs to a different step");
  if (typeof status !== "string" || typeof booked !== "boolean") throw new TypeError("the result is incomplete");
  if (sent.include_legs && booked && legs.length === 0) throw new TypeError("the result has no legs");
  const amounts = Object.fromEntries(items.map(({ name, amount }) => [name, amount]));
  return { ledger, transactionId, step, refundId, status, booked, state, items, amounts, legs, balances, refusal };
}

function newStepBatches({ rank }: { rank?: number } = {}): StepBatches {
  return { eventsMax: STEPS_MAX, rank, request: stepBatch };
}

/** Describes how a lone step or a group joins a batch, unless it is too large. `valueOf` gets the call's results. */
function batchingOf<Value>(
  steps: SentStep[], valueOf: (own: StepResult[]) => Value,
): Batching<Value, SentStep, StepResult[]> | undefined {
  const legsTotal = steps.reduce((count, { items = [] }) => count + legsCount(items), 0);
  if (Math.max(steps.length, legsTotal) > BATCHED_EVENTS_MAX) return undefined;
  const share = (results: StepResult[], offset: number): Share<Value> => {
    const own = results.slice(offset, offset + steps.length);
    // The other steps may have taken room at a limit that they didn't use.
    return AT_LIMIT.includes(own[0].status) ? SEND_ALONE : { value: valueOf(own) };
  };
  return { kind: batchKindOf(steps), events: steps, share };
}

function batchKindOf(steps: SentStep[]): StepBatches {
  if (steps.some(({ step }) => step === "refund")) return REFUND_BATCHES;
  if (!steps.some(resolvesHold)) return PAYMENT_AND_HOLD_BATCHES;
  const hasSources = steps[0].items?.some(({ sources = [] }) => sources.length > 0);
  return steps.length > 1 || hasSources ? OTHER_URGENT_BATCHES : CAPTURE_AND_VOID_BATCHES;
}

/** Returns the request for a batch of steps, each of which has its key. */
function stepBatch(steps: SentStep[]): Request<StepResult[]> {
  const parse = (response: unknown) => {
    const { results } = response as { results: unknown[] };
    if (results.length !== steps.length) throw new TypeError("the results belong to a different request");
    const checked = results.map((result, index) => checkedResult(result, steps[index]));
    checkGroups(checked, steps);
    return checked;
  };
  return { method: "POST", path: "/v1/transactions", body: { steps }, parse };
}

/** Throws unless the results of each group of linked steps agree. */
function checkGroups(results: StepResult[], steps: SentStep[]): void {
  let groupStart = 0;
  for (const [index, step] of steps.entries()) {
    if (step.linked) continue;
    const group = results.slice(groupStart, index + 1);
    if (group.length > 1 && !isOneDecision(group)) throw new TypeError("the results don't belong to a single group");
    groupStart = index + 1;
  }
}

function legsCount(items: ItemJson[]): number {
  return items.reduce((count, { sources = [], splits = [] }) => count + sources.length + splits.length, 0);
}
