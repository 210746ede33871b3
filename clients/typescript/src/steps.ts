// Builds the steps of transactions, and checks their arguments.
//
// Not here: the requests and their outcomes (transactions.ts).

import { brand } from "./brand.ts";
import { InvalidRequest } from "./errors.ts";
import { type ItemJson, toConditions, toItems, toLedgerKey, toName, toWhole } from "./items.ts";
import { type LedgerKey, toAccount } from "./names.ts";
import type {
  HoldDetails, IdOrName, NamedItem, PostingDetails, RefundDetails, StepDetails, StepResult,
} from "./options.ts";
import { ALL, refuseUnknown, toText, toTime } from "./records.ts";
import { isObject } from "./stringify.ts";

export type StepKind = StepResult["step"];

/** The fields that identify a step, with their names in JSON. */
export interface StepKey extends LedgerKey {
  transaction_id: string;
  step: StepKind;
  refund_id?: string;
}

/** The JSON of a step, without its key and the options of its call. */
interface StepBody {
  items?: ItemJson[];
  all?: boolean;
  hold?: { timeout?: number };
  paid_by?: string;
  conditions?: object[];
  effective_at?: string;
  reference?: string;
  memo?: string;
}

/** A step that has been validated but not yet sent. Build it with `Steps`. Its fields are internal to the library. */
export class Step {
  static {
    brand(this, "Step");
  }

  readonly key: StepKey;
  /** The part of the URL after the transaction's path, used if the step is sent on its own. */
  readonly route: string;
  readonly body: StepBody;

  constructor(key: StepKey, route: string, fields: StepBody, details: PostingDetails<IdOrName> = {}) {
    const { conditions, effectiveAt, reference, memo, ...unknown } = checkedOptions(details);
    for (const name of ["attempt", "includeLegs", "timeoutMs", "signal"]) {
      if (name in unknown) throw new InvalidRequest(name, "applies to the whole group: pass it to `together`");
    }
    refuseUnknown(unknown);
    if (effectiveAt !== undefined && (key.step === "hold" || key.step === "void")) {
      throw new InvalidRequest("effectiveAt", `is not an option of a ${key.step}`);
    }
    if (conditions?.length && key.step === "void") throw new InvalidRequest("conditions", "is not an option of a void");
    this.key = key;
    this.route = route;
    this.body = { ...fields };
    if (conditions !== undefined) this.body.conditions = toConditions(conditions);
    if (effectiveAt !== undefined) this.body.effective_at = toTime("effective_at", effectiveAt);
    if (reference !== undefined) this.body.reference = toText("reference", reference);
    if (memo !== undefined) this.body.memo = toText("memo", memo);
  }
}

/**
 * Builds steps in one ledger for `Client.together`, without sending them. The arguments are the same as for
 * `Transactions`, except `attempt`, `includeLegs`, `timeoutMs` and `signal`, which apply to the whole group.
 */
export class Steps {
  static {
    brand(this, "Steps");
  }

  /** The ledger's number. It is 0 if the ledger was given by its name. */
  readonly ledger: number;
  readonly #ledger: LedgerKey;

  /** `ledger` is the ledger's name or number. */
  constructor(ledger: number | string) {
    this.#ledger = toLedgerKey(ledger);
    this.ledger = this.#ledger.ledger ?? 0;
  }

  pay(transactionId: string, items: readonly NamedItem[], details?: PostingDetails<IdOrName>): Step {
    return new Step(this.#key(transactionId, "pay"), "", { items: toItems(items) }, details);
  }

  hold(transactionId: string, items: readonly NamedItem[], details: HoldDetails<IdOrName> = {}): Step {
    const { timeout = 0, ...others } = checkedOptions(details);
    const hold = timeout === 0 ? {} : { timeout: toWhole("timeout", timeout, 32) };
    return new Step(this.#key(transactionId, "hold"), "", { hold, items: toItems(items) }, others);
  }

  capture(transactionId: string, items: readonly NamedItem[] | typeof ALL, details?: PostingDetails<IdOrName>): Step {
    const selection = items === ALL ? { all: true } : { items: toItems(items) };
    return new Step(this.#key(transactionId, "capture"), "/capture", selection, details);
  }

  /** Builds a void. Unlike a standalone void, a linked void is refused unless the hold is open. */
  void(transactionId: string, details?: StepDetails): Step {
    return new Step(this.#key(transactionId, "void"), "/void", {}, details);
  }

  refund(
    transactionId: string, refundId: string, amounts: Record<string, bigint> | typeof ALL,
    details: RefundDetails<IdOrName> = {},
  ): Step {
    const { paidBy, ...others } = checkedOptions(details);
    const key = { ...this.#key(transactionId, "refund"), refund_id: toName("refund_id", refundId) };
    const fields: StepBody = amounts === ALL ? { all: true } : { items: toRefundItems(amounts) };
    if (paidBy !== undefined) fields.paid_by = toAccount("paid_by", paidBy);
    return new Step(key, `/refunds/${refundId}`, fields, others);
  }

  #key(transactionId: string, step: StepKind): StepKey {
    return { ...this.#ledger, transaction_id: toName("transaction_id", transactionId), step };
  }
}

function toRefundItems(amounts: unknown): ItemJson[] {
  if (!isObject(amounts) || Symbol.iterator in amounts) {
    throw new InvalidRequest("items", "must be ALL, or an amount for each name, such as { fare: 700n }");
  }
  // The items' order is a part of the body, and a retry may have built its object in another order.
  return toItems(Object.keys(amounts).sort().map((name) => ({ name, amount: amounts[name] })));
}

/** Returns a step's options. A number in their place, such as a hold's timeout, would otherwise be ignored. */
export function checkedOptions<Options>(options: Options): Options {
  if (typeof options !== "object" || options === null) throw new InvalidRequest("options", "must be an object");
  return options;
}
